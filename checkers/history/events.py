"""Connects a history with its columnar form (`checkers.compiled.events`), and extracts parts of long histories.

For speed, a compiled *scanner* reads a history file into *columns*: parallel arrays of integers (`EventTable`), with no
Python object for each event. `Events` presents those columns as a sequence of `Op`. A *place* is an event's position in
that sequence, which may differ from its recorded `Op.index`.

Invocations can be paired with their completions in two ways. Pairing on columns (`pairs_of`) is fast, but gives up on
anything unusual. Pairing as objects (`History.operations`) handles every history, and reports its errors.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import repeat
from typing import Any, overload

from splitbrain.checkers.compiled import IS_COMPILED
from splitbrain.checkers.compiled.arrays import is_rising
from splitbrain.checkers.compiled.events import FAIL, EventTable
from splitbrain.checkers.compiled.pairing import Pairs
from splitbrain.checkers.history import History, Op, Operation, collector_paused, is_mismatch
from splitbrain.checkers.history.values import KEY_CHARS, freeze, show

#: The least number of events for which extracting a part of a history is faster than processing all of it.
PART_FROM = 2_000


class Events(Sequence[Op]):
    """The events that the scanner has read. Indexing decodes one event; iterating decodes and caches all of them.

    Attributes:
        table: the columns.
        encoded: by place, the events that the scanner could not parse. The slower Python reader parsed them, and they
            were then encoded into the columns.
        pairs: the cache of `pairs_of`, by whether events with equal times are concurrent.
    """

    def __init__(self, table: EventTable, encoded: dict[int, Op], decoded: list[Op] | None = None) -> None:
        table.number_keys()
        self.table = table
        self.encoded = encoded
        self._decoded = decoded
        self.pairs: dict[bool, Pairs | None] = {}

    @cached_property
    def samples(self) -> list[Op]:
        """See `History.samples`."""
        return [self[place] for place in self.table.sample_places()]

    @property
    def has_all_fields(self) -> bool:
        """Whether the columns have all fields of the clients' events."""
        return not any(type(op.process) is int for op in self.encoded.values())

    def operations(self, history: History) -> list[Operation] | None:
        """Return the operations of a history with these events, without decoding those; None if it is unusual."""
        pairs = pairs_of(history, needs_indexes=False) if self.has_all_fields else None
        if pairs is None:
            return None
        completions, is_timed = pairs.completion.column(), history.timed
        return [
            pairs.decode(number, is_timed, Operation, freeze)
            for number, outcome in enumerate(map(pairs.outcome, range(len(completions))))
            if outcome != FAIL or is_mismatch(self[completions[number]], bare=history.bare_mismatch)
        ]

    def __len__(self) -> int:
        return self.table.label.size

    @overload
    def __getitem__(self, place: int) -> Op: ...
    @overload
    def __getitem__(self, place: slice) -> list[Op]: ...
    def __getitem__(self, place: int | slice) -> Op | list[Op]:
        if self._decoded is not None:
            return self._decoded[place]
        chosen = range(len(self))[place]  # resolves negative indexes and slices, and checks the bounds
        return list(map(self._decode, chosen)) if isinstance(chosen, range) else self._decode(chosen)

    def _decode(self, place: int) -> Op:
        return self.encoded.get(place) or self.table.decode(place, Op)

    def __iter__(self) -> Iterator[Op]:
        if self._decoded is None:
            with collector_paused():
                self._decoded = (
                    self[:] if self.encoded else list(map(self.table.decode, range(len(self)), repeat(Op)))
                )
        return iter(self._decoded)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Events | list) and list(self) == list(other)

    __hash__ = None  # type: ignore[assignment]

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)  # pickle as a plain list of events

    def __repr__(self) -> str:
        return repr(list(self))


def in_columns(lines: Sequence[Op]) -> Sequence[Op]:
    """Return the same events with columns beside them, if that speeds up a check. No event changes."""
    if not IS_COMPILED or isinstance(lines, Events) or len(lines) < PART_FROM:
        return lines
    table, encoded = EventTable(), {}
    table.expect(len(lines))
    for place, op in enumerate(lines):
        if not table.encode_whole(op):
            encoded[place] = op
            if not table.encode(op):
                return lines
    if 4 * len(encoded) > len(lines) or (not is_rising(table.index.column(), 1) and _repeats_an_index(lines)):
        return lines
    return Events(table, encoded, list(lines))


def only_in_columns(lines: Iterable[Op], count: int) -> Events | None:
    """Like `in_columns`, but keep no `Op`; None unless all fit. No two invocations may share an index."""
    if not IS_COMPILED or count < PART_FROM:
        return None
    table = EventTable()
    table.expect(count)
    return Events(table, {}) if all(map(table.encode_whole, lines)) else None


def table_of(history: History) -> EventTable | None:
    """Return the columns of a history; None if an event does not fit them."""
    if isinstance(history.lines, Events):
        return history.lines.table
    table = EventTable()
    return table if all(map(table.encode, history.lines)) else None


def prefers_columns(history: History) -> bool:
    """Whether pairing on columns is faster than on objects.

    It is, unless this installation runs its kernels as plain Python and the events have yet to be put into columns.
    """
    return IS_COMPILED or isinstance(history.lines, Events)


def pairs_of(history: History, *, needs_indexes: bool = True) -> Pairs | None:
    """Pair a history on columns; None if it is unusual in any way, so that it must be paired as objects.

    Normally the events' indexes must strictly increase. A caller that names events only by their places can unset
    `needs_indexes`. That also admits files with one record for each operation, whose two events share an index.
    """
    if history.ordered_clients:  # the columns cannot express a special order among events with equal times
        return None
    cache = history.lines.pairs if isinstance(history.lines, Events) else {}
    by_time = history.timed and not history.is_line_order
    if by_time not in cache:
        table = table_of(history)
        pairs = None if table is None else Pairs(table)
        cache[by_time] = pairs if pairs is not None and pairs.pair(by_time) else None
    pairs = cache[by_time]
    if pairs is None or is_rising(pairs.table.index.column(), 1):  # strictly increasing indexes are unique
        return pairs
    return None if needs_indexes or _repeats_an_index(history.lines) else pairs


def _repeats_an_index(lines: Sequence[Op]) -> bool:
    """Whether two invocations share an index, which pairing on objects reports. Scanners never leave such events."""
    invoked = [] if isinstance(lines, Events) else [op.index for op in lines if op.type == "invoke"]
    return len(set(invoked)) < len(invoked)


def decode_scalar(table: EventTable, code: int) -> Hashable:
    """Return the canonical form of the value that has this code."""
    return freeze(table.decode_value(code))


def part_of(history: History, places: Iterable[int]) -> History:
    """Return the history that consists of the events at these places."""
    lines = history.lines
    with collector_paused():
        return history.with_lines([lines[place] for place in sorted(places)])


def part_with_keys(history: History, names: Collection[str]) -> History:
    """Return a history that has all operations on the keys with these names, as in `Verdict.failing_keys`.

    The whole history is returned if it is short, if it cannot be paired on columns, or if no key matches.
    """
    places = places_with_keys(history, names)
    return history if places is None else part_of(history, places)


def places_with_keys(history: History, names: Collection[str]) -> Sequence[int] | None:
    """Return the places of the events in `part_with_keys`, unsorted; None if that is the whole history."""
    pairs = pairs_of(history, needs_indexes=False) if names and len(history) >= PART_FROM else None
    if pairs is None:
        return None
    all_codes, wanted = pairs.key_codes(), set(names)
    codes = array(
        "q", (code for code in all_codes if show(decode_scalar(pairs.table, code), KEY_CHARS) in wanted)
    )
    return pairs.places(pairs.with_keys(codes)) if 0 < len(codes) < len(all_codes) else None


def part_before(history: History, indexes: Collection[int], operations: int) -> tuple[History, int] | None:
    """Extract the time span that ends when the operations invoked at these indexes have returned.

    The span starts `operations` invocations before the last of them.

    Returns:
        All operations that may take effect in the span, and the index of its first invocation. None if the history
        cannot be paired on columns, or none of those operations returns.
    """
    pairs = pairs_of(history)
    if pairs is None:
        return None
    # For each operation, the places of its two events; a completion's place is negative if there is none.
    invocations, completions = pairs.invocation.column(), pairs.completion.column()
    index_by_place = pairs.table.index.column()
    # Convert each index to a place, and that place to the number of the operation that was invoked there.
    operation_numbers = [bisect_left(invocations, bisect_left(index_by_place, index)) for index in indexes]
    # An event's rank is its position in real-time order.
    return_ranks = [
        pairs.rank(completions[n]) for n in operation_numbers if n < len(completions) and completions[n] >= 0
    ]
    if not return_ranks:
        return None
    last_operation = min(max(operation_numbers), len(invocations) - 1)
    start_place = invocations[max(0, last_operation - operations)]
    in_span = pairs.overlapping(pairs.rank(start_place), max(return_ranks))
    return part_of(history, pairs.places(in_span)), index_by_place[start_place]
