"""The order of events, which the lines of a file need not have: people sort what they export, and join logs.

Rules of this module
    1. A unique ``index`` on each line states the order, unless the times show logs that were numbered after joining.
    2. Otherwise the candidates are the order of the lines and that of the times, in which equal times are concurrent.
       An order in which a process completes what it has not invoked is no candidate.
    3. Neither is that of lines that are clearly arranged by something else: newest first, or in runs of rising times
       that share no process, key, f, type or node.
    4. If both remain and differ, the choice is an assumption. A pass in the order of the lines stands if the times
       show that the processes have different clocks.
    5. Joined logs may use the same process numbers. Where that keeps the times from being an order, a process whose
       times start again gets a new number.
    6. Joined logs may have different clocks (`checkers.interpret.clocks`). Machines do not share that of ``time_ns``,
       so a violation by those times must also be one in the order of the lines. A log that was sorted by a field has
       one clock.
    7. The logs of one test cover much the same time. If times go back only by a small part of the history, the file
       may also be one log with several clocks, so a violation by the times must also be one by the lines.
"""

from __future__ import annotations

import operator
import re
from array import array
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import groupby, pairwise
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.compiled import events
from splitbrain.checkers.compiled.arrays import Column, counting, inverse, is_rising, sort_order, take
from splitbrain.checkers.compiled.event_order import (
    alternates,
    first_fall,
    first_tie,
    is_grouped,
    split_processes,
)
from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import HistoryError, Op
from splitbrain.checkers.history.assumptions import EITHER, INVALID, Alternative, Assumption
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.interpret.clocks import assumptions_on_units, early_read, has_constant_offsets
from splitbrain.checkers.interpret.records import is_client
from splitbrain.checkers.interpret.vocabulary import may_hold_times

ORDERS = ("auto", "index", "time", "lines")
_UNUSED_FIELD = re.compile(r'the field "([^"]+)"')
#: Times that go back so often are not those of a few joined logs.
_FALLS_MIN = 3
_BY_TIME = Alternative(order="time", meaning="if all times are from one clock")
_BY_LINES = Alternative(order="lines", meaning="if each line was written when its event happened")


class Ordered(NamedTuple):
    """Events in their order.

    Attributes:
        timed: whether that is the order of their ``time_ns``.
        is_renumbered: whether their indexes were replaced with their places in the file.
        is_joined: whether they were sorted as logs that may have clocks of their own.
    """

    lines: Sequence[Op]
    timed: bool
    notes: tuple[str, ...] = ()
    assumptions: tuple[Assumption, ...] = ()
    is_renumbered: bool = False
    is_joined: bool = False


class FileOrder:
    """Events as they stand in a file, as objects or in columns.

    Args:
        numbered: whether each has an index.
        timed: whether each has a ``time_ns``.
    """

    def __init__(
        self, lines: Sequence[Op], source: str, where: Where, *, numbered: bool, timed: bool
    ) -> None:
        self._lines, self._source, self._where = lines, source, where
        self._numbered, self._timed = numbered, timed
        self._table = lines.table if isinstance(lines, Events) else None

    def ordered(self, order: str, read_times: Callable[[], Sequence[int | None]]) -> Ordered:
        """Apply the rules of the module, or the order that the user chose.

        Raises:
            HistoryError: the file lacks what that order needs.
        """
        if order not in ORDERS:
            raise HistoryError(f"{self._source}: unknown order {order!r}: use one of {', '.join(ORDERS)}")
        if len(self._lines) < 2:
            return Ordered(self._lines, self._timed)
        if order == "lines":
            return self._unmoved()._replace(
                timed=self._timed and is_rising(_comparable(self._field("time_ns")), 0)
            )
        if order != "time" and self._numbered and not self._repeats_indexes:
            ordered = self._by_index()
            is_open = order == "auto" and not ordered.notes and not self._timed
            return ordered._replace(assumptions=self._on_index(read_times)) if is_open else ordered
        if order == "index" and self._numbered and is_rising(self._indexes, 0):
            return self._unmoved()
        times = () if order == "index" else self._field("time_ns") if self._timed else read_times()
        times = _with_notes(self._lines, times)
        known = times if isinstance(times, array) else [time for time in times if time is not None]
        if len(known) == len(self._lines):
            ordered = self._by_time(known, is_chosen=order == "time")
            return ordered._replace(assumptions=(*ordered.assumptions, *assumptions_on_units(known)))
        if order != "auto":
            raise HistoryError(f"{self._source}: not every line has a unique {order}: choose another --order")
        return self._partly_timed(times) if known else self._unmoved()

    def _field(self, name: str) -> Sequence[int]:
        if self._table is None:
            return [getattr(op, name) for op in self._lines]
        return (self._table.index if name == "index" else self._table.time).column()

    @cached_property
    def _indexes(self) -> Column:
        return _comparable(self._field("index"))

    @cached_property
    def _repeats_indexes(self) -> bool:
        if not self._numbered or is_rising(self._indexes, 1):
            return False
        return not is_rising(take(self._indexes, sort_order(self._indexes)), 1)

    @cached_property
    def _processes(self) -> Column:
        if self._table is not None:
            return self._table.process.column()
        return _codes(op.process if type(op.process) is int else 0 for op in self._lines)

    @cached_property
    def _labels(self) -> Column:
        if self._table is not None:
            return self._table.label.column()
        return array(
            "q",
            (
                events.NOTE
                if type(op.process) is not int
                else events.INVOKE
                if op.type == "invoke"
                else events.OK
                for op in self._lines
            ),
        )

    def _places(self) -> Column:
        return counting(0, len(self._lines))

    def _unmoved(self, *assumptions: Assumption) -> Ordered:
        if not self._repeats_indexes:
            return Ordered(self._lines, self._timed, (), assumptions)
        if assumptions or min(self._indexes) == max(
            self._indexes
        ):  # some programs write 0 or -1 for no index
            return self._moved(self._places(), self._field("time_ns"))._replace(assumptions=assumptions)
        return Ordered(list(self._lines), self._timed)  # pairing objects reports the repetition

    def _moved(self, order: Column, times: Sequence[int], split: Column | None = None) -> Ordered:
        """Return the events in another order, with these times, and with the processes of rule 5 if there are any."""
        indexes = self._places() if self._repeats_indexes else self._field("index")
        shift = 0
        if split is not None and self._table is None:
            shift = max(op.process if type(op.process) is int else 0 for op in self._lines) - max(
                self._processes
            )

        def moved(place: int) -> Op:
            op = self._lines[place]
            process = (
                op.process
                if split is None or split[place] == self._processes[place]
                else split[place] + shift
            )
            return replace(op, index=indexes[place], time_ns=times[place], process=process)

        lines: Sequence[Op]
        if isinstance(self._lines, Events) and isinstance(times, array) and isinstance(indexes, array):
            table = self._lines.table.reordered(order, indexes, times, split or self._processes)
            places = inverse(order) if self._lines.encoded else order
            lines = Events(
                table, dict(sorted((places[place], moved(place)) for place in self._lines.encoded))
            )
        else:
            lines = list(map(moved, order))
        return Ordered(lines, self._timed, is_renumbered=self._repeats_indexes)

    def _by_index(self) -> Ordered:
        fall = first_fall(self._indexes)
        if fall < 0:
            return self._unmoved()
        moved = self._moved(sort_order(self._indexes), self._field("time_ns"))
        return moved._replace(notes=(self._note("index", self._field("index"), fall),))

    def _on_index(self, read_times: Callable[[], Sequence[int | None]]) -> tuple[Assumption, ...]:
        try:
            times: Any = _with_notes(self._lines, read_times())
        except HistoryError:  # the index does not need them
            return ()
        if not times or (not isinstance(times, array) and None in times):
            return ()
        keys = _comparable(times)
        if (fall := first_fall(keys)) < 0 or not self._is_grouped(keys):
            return ()
        return (
            Assumption(
                _subject(times, fall), EITHER, (_BY_TIME,), "--order index", "was taken from the index"
            ),
        )

    def _note(self, name: str, keys: Sequence[int], fall: int) -> str:
        return (
            f"{self._source}: events were sorted by {name}, because the file has them out of order (it lists {name} "
            f"{keys[fall - 1]} above {name} {keys[fall]}); use --order lines to keep the file's order"
        )

    def _by_time(self, times: Sequence[int], *, is_chosen: bool) -> Ordered:
        keys = _comparable(times)
        fall = first_fall(keys)
        if fall < 0 and is_chosen and (self._repeats_indexes or not self._timed):
            return self._moved(self._places(), times)._replace(timed=True)
        if fall < 0:
            return self._unmoved(*self._on_ties(keys, times))
        is_reversed = is_rising(keys[::-1], 0)
        order = self._places()[::-1] if is_reversed else sort_order(keys)
        times_pair, split = self._pairing(order, keys)
        lines_pair = alternates(self._places(), self._processes, self._labels)
        subject = _subject(times, fall)
        if lines_pair and not times_pair and not is_chosen:
            chosen = "was taken from the lines, because by its times a process would complete what it has not invoked"
            overturns: tuple[str, ...] = EITHER if self._has_seam(keys) else ()
            remedy = f"correct the times, or give {_BY_LINES.option} {_BY_LINES.meaning}"
            return self._unmoved(Assumption(subject, overturns, (), remedy, chosen))
        is_clear = is_chosen or (times_pair and not lines_pair)
        is_clear = is_clear or (split is None and (is_reversed or self._is_grouped(keys)))
        if not is_clear and not self._timed:
            verdicts = INVALID if self._has_skew(keys, order, times) else EITHER
            return self._unmoved(
                Assumption(subject, verdicts, (_BY_TIME,), _BY_LINES.option, "was taken from the lines")
            )
        is_joined = not (is_chosen or is_reversed or self._is_in_blocks(keys))
        may_be_skewed = is_joined and lines_pair and (self._timed or self._has_only_short_falls(keys))
        overturns = EITHER if not is_clear else INVALID if may_be_skewed else ()
        doubt = Assumption(subject, overturns, (_BY_LINES,), _BY_TIME.option, "was taken from the times")
        notes = [] if is_chosen else [self._note("time", times, fall)]
        notes += [] if split is None else ["a process whose times start again got a new number from there on"]
        moved = self._moved(order, times, split)
        return moved._replace(
            timed=True, notes=tuple(notes), assumptions=(doubt,) if overturns else (), is_joined=is_joined
        )

    def _has_skew(self, keys: Column, order: Column, times: Sequence[int]) -> bool:
        """Whether the times go back because one log has several clocks; `order` is that of the times."""
        if sum(map(operator.gt, keys, keys[1:])) >= _FALLS_MIN and early_read(
            self._moved(order, times).lines
        ):
            return True
        places = self._client_places
        return has_constant_offsets(take(self._processes, places), take(keys, places))

    def _has_only_short_falls(self, keys: Column) -> bool:
        """Whether the times of clients never go back by half of the history's duration (rule 7)."""
        times = take(keys, self._client_places)
        fall: int = max(map(operator.sub, times, times[1:]), default=0)
        return fall > 0 and 2 * fall < max(times) - min(times)

    def _has_seam(self, keys: Column) -> bool:
        """Whether the times go back at a line that no process has events on both sides of, as between two logs."""
        clients = [place for place, label in enumerate(self._labels) if not label & events.NOTE]
        last, horizon = {self._processes[place]: place for place in clients}, -1
        for place, following in pairwise(clients):
            horizon = max(horizon, last[self._processes[place]])
            if horizon == place and keys[following] < keys[place]:
                return True
        return False

    def _pairing(self, order: Column, keys: Column) -> tuple[bool, Column | None]:
        """Return whether the events pair in the order of their times, and the processes if that needs rule 5."""
        if alternates(order, self._processes, self._labels):
            return True, None
        split = split_processes(keys, self._processes, self._labels, max(self._processes) + 1)
        return (True, split) if alternates(order, split, self._labels) else (False, None)

    def _on_ties(self, keys: Column, times: Sequence[int]) -> Iterator[Assumption]:
        """The order of the lines is the stricter one, so a pass under it holds for both."""
        if self._timed or keys[0] == keys[-1] or is_rising(keys, 1):
            return
        if (tie := first_tie(keys, self._processes, self._labels)) >= 0:
            yield Assumption(
                f"the order of events with equal times (such as {times[tie]})",
                INVALID,
                (Alternative(order="time", meaning="if such events are concurrent"),),
                _BY_LINES.option,
                "was taken from the lines",
            )

    @cached_property
    def _client_places(self) -> Column:
        lines = self._lines
        if not isinstance(lines, Events):
            return array("q", (place for place, op in enumerate(lines) if is_client(op)))
        notes = {place for place, op in lines.encoded.items() if not is_client(op)}
        return array("q", (n for n in range(len(lines)) if n not in notes)) if notes else self._places()

    def _groupings(self) -> Iterator[tuple[Column, int]]:
        """Yield each field of rule 3 for the events of clients, as a column and a mask."""
        places, table = self._client_places, self._table
        if table is None:
            for name in ("process", "key", "f", "type", "node"):
                yield _codes(freeze(getattr(self._lines[place], name)) for place in places), -1
            return
        yield take(self._processes, places), -1
        labels = take(self._labels, places)
        yield labels, events.WORD_MASK << events.F_SHIFT
        yield labels, events.TYPE_MASK
        yield labels, events.WORD_MASK << events.NODE_SHIFT
        yield array("q", map(table.identity, take(table.key.column(), places))), -1

    def _is_grouped(self, keys: Column) -> bool:
        """Apply rule 3 to the events of clients."""
        times = take(keys, self._client_places)
        return not is_rising(times, 0) and any(is_grouped(times, *field) for field in self._groupings())

    def _is_in_blocks(self, keys: Column) -> bool:
        """Whether the lines were sorted by a field, so that each of its values has one block of rising times."""
        times = take(keys, self._client_places)
        return any(is_grouped(times, *field) and _stands_in_blocks(*field) for field in self._groupings())

    def _partly_timed(self, times: Sequence[int | None]) -> Ordered:
        """Keep the order of the lines, unless the lines that have a time show that it is another one."""
        timed = [
            (op, time)
            for op, time in zip(self._lines, times, strict=True)
            if time is not None and is_client(op)
        ]
        known, without = [time for _, time in timed], self._where(times.index(None))
        part = FileOrder([op for op, _ in timed], self._source, self._where, numbered=False, timed=False)
        found = part.ordered("auto", lambda: known)
        if found.timed or any(one.overturns == EITHER for one in found.assumptions):
            fall = first_fall(_comparable(known))
            raise HistoryError(
                f"{self._source}: the lines are not in time order (time {known[fall - 1]} comes before time "
                f"{known[fall]}) and cannot be sorted, because {without} has no time; give each line a time, or use "
                "--order lines to keep the file's order"
            )
        note = (
            f"{self._source}: events were taken in line order, because the time is missing on {times.count(None)} of "
            f"{len(times)} lines (first on {without})"
        )
        return self._unmoved()._replace(notes=(note,))


def _stands_in_blocks(column: Column, mask: int) -> bool:
    seen = set()
    for value, _ in groupby(column, mask.__and__):
        if value in seen:
            return False
        seen.add(value)
    return len(seen) > 1


def _subject(times: Sequence[int], fall: int) -> str:
    return f"the order of events (time {times[fall]} stands below time {times[fall - 1]})"


def assumptions_on_times(unused: Iterable[Assumption]) -> Iterator[Assumption]:
    """For a file without times or indexes, yield the assumption that none of its unused fields holds times."""
    names = (match[1] for one in unused if (match := _UNUSED_FIELD.match(one.subject)))
    others = tuple(replace(_BY_TIME, fields=(f"time={name}",)) for name in names if may_hold_times(name))
    if others:
        yield Assumption("the order of events", EITHER, others, _BY_LINES.option, "was taken from the lines")


def _comparable(values: Sequence[int]) -> Column:
    """Return the values as a column, or their ranks if they do not fit into 64 bits."""
    try:
        return values if isinstance(values, array) else array("q", values)
    except OverflowError:
        ranks = {value: rank for rank, value in enumerate(sorted(set(values)))}
        return array("q", map(ranks.__getitem__, values))


def _codes(values: Iterable[Hashable]) -> Column:
    codes: dict[Hashable, int] = {}
    return array("q", (codes.setdefault(value, len(codes)) for value in values))


def _with_notes(lines: Sequence[Op], times: Sequence[int | None]) -> Sequence[int | None]:
    """The times, where a line that is no client's and has none gets that of the line before it."""
    if isinstance(times, array) or None not in times:
        return times
    told = list(times)
    last = next((time for time in times if time is not None), None)
    for place, op in enumerate(lines):
        if told[place] is None and not is_client(op):
            told[place] = last
        last = last if told[place] is None else told[place]
    return told
