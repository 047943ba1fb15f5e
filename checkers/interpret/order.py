"""The order of events, where the lines of a file stand in another one.

People sort what they export: by process, by key, newest first. The order of a history is real time, so lines are put
back into it where the file says what it is.

Rules of this module
    1. An ``index`` that each line has, each another one, is the order.
    2. Else times are, where the lines were clearly sorted by something else: the times fall from line to line, or the
       lines stand in blocks of one process, key, f, type or node and times rise within each block. Equal times are
       then concurrent.
    3. Times are not believed where a process would complete what it has not begun, and the lines have no such fault.
    4. Else the order of the lines is. Times that go back a little here and there are of several clocks.
    5. Where some lines have no time, the order of the lines is, and a note says so. It is refused where rule 2 says of
       the other lines that they were sorted by something else.
"""

from __future__ import annotations

import itertools
import operator
from collections.abc import Callable, Sequence
from typing import NamedTuple

import msgspec

from splitbrain.checkers.history import HistoryError, Op
from splitbrain.checkers.history.values import freeze

ORDERS = ("auto", "index", "time", "lines")
_COLUMNS = ("process", "key", "f", "type", "node")


class Ordered(NamedTuple):
    """Lines in the order of events; whether it is that of their ``time_ns``; a note where they were moved."""

    lines: Sequence[Op]
    by_time: bool = False
    note: str = ""


def in_order(
    lines: Sequence[Op],
    times: Callable[[], Sequence[int | None]],
    *,
    numbered: bool,
    order: str,
    source: str,
    where: Callable[[int], str],
) -> Ordered:
    """The lines in the order of events.

    Args:
        lines: as they stood in the file.
        times: gives one for each, None for a line that has none; called only where times may count.
        numbered: whether each line had an index.
        order: one of `ORDERS`.
        source: name of the file, for messages.
        where: what to call the line of a place in messages.

    Raises:
        HistoryError: what the order was to be taken from is not there.
    """
    if order not in ORDERS:
        raise HistoryError(f"{source}: unknown order {order!r}: use one of {', '.join(ORDERS)}")
    if order == "lines" or len(lines) < 2:
        return Ordered(lines)
    numbers = [op.index for op in lines] if numbered else []
    if numbers and numbers[0] == numbers[1] and len(set(numbers)) == 1:
        # Some programs write 0 or -1 where there is none.
        lines = [msgspec.structs.replace(op, index=place) for place, op in enumerate(lines)]
        numbers = []
    if order in {"auto", "index"} and numbers:
        if _rises(numbers):
            return Ordered(lines)
        if len(set(numbers)) == len(lines):
            return Ordered(_sorted(lines, numbers), note=_note(numbers, "index", source))
    told = [] if order == "index" else _with_notes(lines, times())
    known = [time for time in told if time is not None]
    if order == "index" or (order == "time" and len(known) < len(lines)):
        raise HistoryError(f"{source}: not every line has a unique {order}: choose another --order")
    if not known:
        return Ordered(lines)
    if len(known) < len(lines):
        return _by_lines(lines, told, source, where)
    return _by_time(lines, known, source, always=order == "time")


def _with_notes(lines: Sequence[Op], times: Sequence[int | None]) -> Sequence[int | None]:
    """The times, where a line that is no client's and has none gets that of the line before it."""
    if None not in times:
        return times
    told = list(times)
    last = next((time for time in times if time is not None), None)
    for place, op in enumerate(lines):
        if told[place] is None and _is_note(op):
            told[place] = last
        last = last if told[place] is None else told[place]
    return told


def _is_note(op: Op) -> bool:
    """Whether the line is nobody's operation; a process that was left out is an empty name here."""
    return type(op.process) is str and op.process != ""


def _by_lines(
    lines: Sequence[Op], times: Sequence[int | None], source: str, where: Callable[[int], str]
) -> Ordered:
    """By rule 5."""
    timed = [
        (op, time) for op, time in zip(lines, times, strict=True) if time is not None and not _is_note(op)
    ]
    ops, known = [op for op, _ in timed], [time for _, time in timed]
    without = where(times.index(None))
    sorted_ = not _rises(known) and _sorted_by_another(ops, known)
    if sorted_ and (_alternates(_sorted(ops, known)) or not _alternates(ops)):  # else by rule 3
        one, other = next(pair for pair in itertools.pairwise(known) if pair[0] > pair[1])
        raise HistoryError(
            f"{source}: the lines are not in time order (time {one} comes before time {other}) and "
            f"cannot be sorted, because {without} has no time; give each line a time, or use --order "
            "lines to keep the file's order"
        )
    missing = sum(time is None for time in times)
    return Ordered(
        lines,
        note=f"{source}: events were taken in line order, because the time is missing on {missing} of "
        f"{len(lines)} lines (first on {without})",
    )


def _by_time(lines: Sequence[Op], times: Sequence[int], source: str, *, always: bool) -> Ordered:
    """By rules 2 to 4."""
    if _rises(times) or not (always or _sorted_by_another(lines, times)):
        return Ordered(lines)
    note, stood = _note(times, "time", source), lines
    if _rises(times[::-1]):
        lines, times = lines[::-1], times[::-1]
    timed = [
        op if op.time_ns == time else msgspec.structs.replace(op, time_ns=time)
        for op, time in zip(lines, times, strict=True)
    ]
    moved = _sorted(timed, times)
    if not always and not _alternates(moved) and _alternates(stood):
        return Ordered(stood)
    return Ordered(moved, by_time=True, note=note)


def _alternates(lines: Sequence[Op]) -> bool:
    """Whether each process completes what it has begun before it begins the next."""
    begun: set[int | str] = set()
    for op in lines:
        if type(op.process) is not int:
            continue
        if (op.type == "invoke") == (op.process in begun):
            return False
        begun ^= {op.process}
    return True


def _sorted(lines: Sequence[Op], keys: Sequence[int]) -> Sequence[Op]:
    return [lines[n] for n in sorted(range(len(keys)), key=keys.__getitem__)]


def _note(keys: Sequence[int], name: str, source: str) -> str:
    place = next(n for n, (one, other) in enumerate(itertools.pairwise(keys), 1) if one > other)
    return (
        f"{source}: events were sorted by {name}, because the file has them out of order (it lists {name} "
        f"{keys[place - 1]} above {name} {keys[place]}); use --order lines to keep the file's "
        "order"
    )


def _rises(keys: Sequence[int]) -> bool:
    return all(map(operator.le, keys, itertools.islice(keys, 1, None)))


def _sorted_by_another(lines: Sequence[Op], times: Sequence[int]) -> bool:
    """Whether the lines were sorted by something else than their times, which do not rise."""
    return _rises(times[::-1]) or any(_in_blocks(lines, times, column) for column in _COLUMNS)


def _in_blocks(lines: Sequence[Op], times: Sequence[int], column: str) -> bool:
    """Whether equal values of the column stand together, in more than one block, with rising times in each."""
    seen = set()
    get = operator.attrgetter(column)
    for value, block in itertools.groupby(range(len(lines)), key=lambda n: freeze(get(lines[n]))):
        places = list(block)
        if value in seen or not _rises(times[places[0] : places[-1] + 1]):
            return False
        seen.add(value)
    return len(seen) > 1
