"""The events of a history in columns (`checkers.compiled.events`), and as a sequence of `Op` on top of them."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any, overload

from splitbrain.checkers.compiled.events import EventTable
from splitbrain.checkers.compiled.pairing import Pairs
from splitbrain.checkers.history import History, Op, collector_paused
from splitbrain.checkers.values import freeze


class Events(Sequence[Op]):
    """The events that a reader has scanned. Each is decoded on demand, and all are once they are iterated.

    Attributes:
        table: the columns.
        encoded: by place, the events that the general reader added to them.
    """

    def __init__(self, table: EventTable, encoded: dict[int, Op]) -> None:
        self.table = table
        self.encoded = encoded
        self._decoded: list[Op] | None = None

    @cached_property
    def samples(self) -> list[Op]:
        """See `History.samples`."""
        return [self[place] for place in self.table.sample_places()]

    def __len__(self) -> int:
        return self.table.label.size

    @overload
    def __getitem__(self, place: int) -> Op: ...
    @overload
    def __getitem__(self, place: slice) -> list[Op]: ...
    def __getitem__(self, place: int | slice) -> Op | list[Op]:
        if self._decoded is not None:
            return self._decoded[place]
        chosen = range(len(self))[place]
        return list(map(self._decode, chosen)) if isinstance(chosen, range) else self._decode(chosen)

    def _decode(self, place: int) -> Op:
        return self.encoded.get(place) or self.table.decode(place, Op)

    def __iter__(self) -> Iterator[Op]:
        if self._decoded is None:
            with collector_paused():
                self._decoded = self[:]
        return iter(self._decoded)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Events | list) and list(self) == list(other)

    __hash__ = None  # type: ignore[assignment]

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)

    def __repr__(self) -> str:
        return repr(list(self))


def table_of(history: History) -> EventTable | None:
    """Return the columns of a history; None if an event does not fit them."""
    if isinstance(history.lines, Events):
        return history.lines.table
    table = EventTable()
    return table if all(map(table.encode, history.lines)) else None


def pairs_of(history: History) -> Pairs | None:
    """Pair a history on columns; None if it is unusual in any way, so that it must be paired as objects."""
    table = table_of(history)
    if table is None:
        return None
    pairs = Pairs(table)
    return pairs if pairs.pair(history.timed) else None


def decode_scalar(table: EventTable, code: int) -> Hashable:
    """Return the canonical form of the value that has this code."""
    return freeze(table.decode_value(code))


def part_of(history: History, places: Iterable[int]) -> History:
    """Return the history that consists of the events at these places."""
    lines = history.lines
    with collector_paused():
        return history.with_lines([lines[place] for place in sorted(places)])
