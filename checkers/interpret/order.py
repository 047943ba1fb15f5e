"""Decides the order of events. The lines of a file need not have it, because users sort exports and join logs.

Rules of this module
    1. A unique ``index`` on each line states the order, unless the times show logs that were numbered after joining.
    2. Otherwise the candidates are the order of the lines and that of the times, in which equal times are concurrent.
       An order in which a process completes what it has not invoked is ruled out.
    3. The order of the lines is also ruled out if the newest is first, or if they were sorted by a field: each key, f,
       type or node has one run of rising times, and the times of a process go back.
    4. Whole logs may stand end to end: each process has one run of rising times. The order of the lines is then ruled
       out if the logs ran together, or if only that order has an early read (`checkers.interpret.clocks`).
    5. Joined logs may use the same process numbers. Where that keeps the times from being an order, a process whose
       times start again gets a new number. One program that was started twice leaves such a file too, so only an early
       read rules out the order of its lines.
    6. In one log that several processes share, the order of the times is ruled out if only that has an early read.
    7. If both orders remain, the choice is an assumption, and the verdicts must agree.
    8. Machines do not share the clock of ``time_ns``, so a violation by those times in the logs of several machines
       must also be one in the order of the lines.
"""

from __future__ import annotations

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
from splitbrain.checkers.interpret.clocks import (
    assumption_on,
    assumptions_on_units,
    early_read,
    has_early_read,
    ran_together,
)
from splitbrain.checkers.interpret.records import is_client
from splitbrain.checkers.interpret.vocabulary import may_hold_times

ORDERS = ("auto", "index", "time", "lines")
_UNUSED_FIELD = re.compile(r'the field "([^"]+)"')
_TOGETHER, _EARLY = "the logs cover the same period", "a value is read before it is written"
_SORTING_FIELDS = ("f", "type", "node", "key")
_LABEL_MASKS = {
    "f": events.WORD_MASK << events.F_SHIFT,
    "type": events.TYPE_MASK,
    "node": events.WORD_MASK << events.NODE_SHIFT,
}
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
        """Return the events in the order of their lines."""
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
        """Return an assumption if the times show logs that were numbered after joining (rule 1)."""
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
        """Order events that all have a time; `is_chosen` means that the user gave ``--order time``."""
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
        notes = [] if is_chosen else [self._note("time", times, fall)]
        notes += [] if split is None else ["a process whose times start again got a new number from there on"]
        by_time = self._moved(order, times, split)._replace(timed=True, notes=tuple(notes))
        if is_chosen or (is_reversed and times_pair and split is None):
            return by_time
        if not lines_pair:
            # If neither order pairs, the error should name a line of the file as it stands.
            is_sortable = times_pair or self._timed or self._is_grouped(keys)
            by_time = by_time._replace(is_joined=not self._is_grouped(keys, _SORTING_FIELDS))
            return by_time if is_sortable else self._unmoved(_lines_assumed(subject))
        return self._either_order(by_time, keys, subject, is_split=split is not None)

    def _either_order(self, by_time: Ordered, keys: Column, subject: str, *, is_split: bool) -> Ordered:
        """Apply rules 3 to 8 to events that pair in both orders."""
        places = self._client_places
        times, processes = take(keys, places), take(self._processes, places)
        restarted = take(self._split_processes(keys), places)
        is_steady = restarted == processes  # the times of no process go back
        has_whole_logs = is_grouped(times, restarted, -1)
        is_sorted = not (is_split or (has_whole_logs and is_steady)) and self._is_grouped(
            keys, _SORTING_FIELDS
        )
        if is_rising(times, 0) or (is_sorted and not is_steady):
            return by_time
        are_machines = has_whole_logs and (is_steady or self._is_grouped(keys, ("node",)))
        if are_machines and ran_together(restarted, times):
            is_doubtful = self._timed and not _stands_in_blocks(processes)  # rule 8
            assumption = _times_assumed(subject, INVALID) if is_doubtful else _times_kept(subject, _TOGETHER)
        elif has_whole_logs and not has_early_read(by_time.lines) and has_early_read(self._lines):
            assumption = _times_kept(subject, f"by the lines {_EARLY}")
        elif self._timed or is_sorted or are_machines:
            assumption = _times_assumed(subject, EITHER)
        else:
            return self._unmoved(*self._on_shared_log(by_time, subject, is_steady=is_steady))
        return by_time._replace(assumptions=(assumption,), is_joined=not is_sorted)

    def _on_shared_log(self, by_time: Ordered, subject: str, *, is_steady: bool) -> Iterator[Assumption]:
        """Yield the assumptions behind the order of the lines of a log that several processes share (rule 6)."""
        early = early_read(by_time.lines)
        is_early_by_lines = early is not None and has_early_read(self._lines)
        if early and is_steady and not is_early_by_lines:
            yield Assumption(subject, chosen=f"was taken from the lines, because by the times {_EARLY}")
        else:
            yield _lines_assumed(subject)
        if early and is_early_by_lines:  # neither order is that of the events
            yield assumption_on(early)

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
        split = self._split_processes(keys)
        return (True, split) if alternates(order, split, self._labels) else (False, None)

    def _split_processes(self, keys: Column) -> Column:
        """Return the process of each event, with a new one wherever the times of a process start again."""
        return split_processes(keys, self._processes, self._labels, max(self._processes) + 1)

    def _on_ties(self, keys: Column, times: Sequence[int]) -> Iterator[Assumption]:
        """Yield an assumption if equal times could be concurrent. The lines' order is stricter, so a pass stands."""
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

    def _grouping(self, name: str) -> tuple[Column, int]:
        """Return a field of the clients' events, as a column and the mask that selects the field in it."""
        places, table = self._client_places, self._table
        if table is None:
            return _codes(freeze(getattr(self._lines[place], name)) for place in places), -1
        if name == "process":
            return take(self._processes, places), -1
        if name == "key":
            return array("q", map(table.identity, take(table.key.column(), places))), -1
        return take(self._labels, places), _LABEL_MASKS[name]

    def _is_grouped(self, keys: Column, names: Sequence[str] = ("process", *_SORTING_FIELDS)) -> bool:
        """Whether the times of clients go back, and each value of one of these fields has one run of rising times."""
        times = take(keys, self._client_places)
        return not is_rising(times, 0) and any(is_grouped(times, *self._grouping(name)) for name in names)

    def _partly_timed(self, times: Sequence[int | None]) -> Ordered:
        """Keep the order of the lines, unless the lines that have a time show that it is another one."""
        timed = [
            (op, time)
            for op, time in zip(self._lines, times, strict=True)
            if time is not None and is_client(op)
        ]
        known, without = [time for _, time in timed], self._where(times.index(None))
        part = FileOrder([op for op, _ in timed], self._source, self._where, numbered=False, timed=False)
        ordered = part.ordered("auto", lambda: known)
        if ordered.timed or any(assumption.overturns == EITHER for assumption in ordered.assumptions):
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


def _stands_in_blocks(processes: Column) -> bool:
    """Whether the events of each process are adjacent, as in one log that was sorted by process."""
    blocks = [process for process, _ in groupby(processes)]
    return len(blocks) == len(set(blocks))


def _lines_assumed(subject: str) -> Assumption:
    return Assumption(subject, EITHER, (_BY_TIME,), _BY_LINES.option, "was taken from the lines")


def _times_assumed(subject: str, overturns: tuple[str, ...]) -> Assumption:
    return Assumption(subject, overturns, (_BY_LINES,), _BY_TIME.option, "was taken from the times")


def _times_kept(subject: str, reason: str) -> Assumption:
    """Declare the order of the times where that of the lines is ruled out, for ``--explain``."""
    return Assumption(subject, chosen=f"was taken from the times, because {reason}")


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
    """Return the times, in which a non-client event without one gets that of the line before it."""
    if isinstance(times, array) or None not in times:
        return times
    filled = list(times)
    last = next((time for time in times if time is not None), None)
    for place, op in enumerate(lines):
        if filled[place] is None and not is_client(op):
            filled[place] = last
        last = last if filled[place] is None else filled[place]
    return filled
