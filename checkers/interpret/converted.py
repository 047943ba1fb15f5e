"""Builds a history from the operations and events that a user's converter returns (docs/convert.md).

Times are nanoseconds if they are integers, and otherwise seconds. Whole floats are nanoseconds too if one reaches 4e9,
or two are 1e7 apart. The indexes of a counterexample count the returned dicts from 0.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, repeat
from operator import attrgetter
from typing import Any, NamedTuple

from splitbrain.checkers.formats.positions import Position
from splitbrain.checkers.formats.raw_records import RawRecords
from splitbrain.checkers.history import History, HistoryError, NoHistoryError, Op, collector_paused
from splitbrain.checkers.history.events import in_columns, only_in_columns
from splitbrain.checkers.history.origin import Origin, StatementCells
from splitbrain.checkers.interpret.keyed_values import PAIRS
from splitbrain.checkers.interpret.meanings import with_stated_meanings
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.spans import client_of, scheduled_events
from splitbrain.checkers.interpret.statement_tags import may_have_statements
from splitbrain.checkers.interpret.times import NoTimeError, moments
from splitbrain.checkers.plugins.converter import (
    Converted,
    ConvertedEvent,
    ConvertedOperation,
    Converter,
    convert_records,
    load_converter,
)
from splitbrain.checkers.verdict.words import counted


class _Items:
    """The operations and events that a converter has returned for some files. An item's *number* is its index here.

    Attributes:
        numbers_by_file: the numbers of each file's items.
        has_events, has_operations: whether any item is an event, and whether any is a whole operation.
        note: counts the records.
    """

    def __init__(self, files: Mapping[str, RawRecords], function: Converter) -> None:
        self.fields: list[Converted] = []
        self.numbers_by_file: dict[str, range] = {}
        self._wheres = {name: file.where for name, file in files.items()}
        self._record_numbers = array("q")
        record_count = used_count = 0
        for name, file in files.items():
            fields, numbers, count = convert_records(
                function, file.records, partial(Position, name, file.where), file.first_advice
            )
            self.numbers_by_file[name] = range(len(self.fields), len(self.fields) + len(fields))
            self.fields += fields
            self._record_numbers.fromlist(numbers)
            record_count += count
            used_count += len(set(numbers))
        classes = set(map(type, self.fields))
        self.has_events, self.has_operations = ConvertedEvent in classes, ConvertedOperation in classes
        self.note = (
            f"the converter read {counted(record_count, 'record')} in {counted(len(files), 'file')}, and skipped "
            f"{record_count - used_count}"
        )

    def position(self, number: int) -> Position:
        """Return the position of an item's record."""
        name = next(name for name, numbers in self.numbers_by_file.items() if number in numbers)
        return Position(name, self._wheres[name], self._record_numbers[number])


class _Calls(NamedTuple):
    """For each operation, the numbers of the items that begin and end it, and its times; None if it never returned."""

    firsts: Sequence[int]
    lasts: Sequence[int]
    starts: Sequence[int]
    ends: Sequence[int | None]


@collector_paused()
def converted_history(
    files: Mapping[str, RawRecords], convert: str | Converter, source: str, order: str, mapping: FieldMapping
) -> History:
    """Convert the records of these files, which are given by name, into one history.

    Raises:
        HistoryError: the converter fails, or its results do not form a history.
    """
    if mapping.sources:
        role = mapping.sources[0].role
        raise HistoryError(
            f"--field {role} cannot be combined with --convert; let the function read that field"
        )
    items = _Items(files, load_converter(convert))
    truncations = [file.truncation for file in files.values() if file.truncation]
    if not items.fields:
        problem = f"{source}: the converter returned no operation for any record; see docs/convert.md"
        raise HistoryError(truncations[0]) if truncations else NoHistoryError(problem)
    is_timed = _uses_times(items, source, order, is_joined=len(files) > 1)
    lines = _events(items, _calls(items, is_timed=is_timed), is_timed=is_timed)
    clients = [fields.process for fields in items.fields]
    names_processes = None not in clients
    items.fields.clear()  # `locate` keeps the rest

    def locate(index: int, _type: str) -> str:
        name, where, number = items.position(index)
        return where(number) if name == source else f"{where(number)} of {name}"

    history = History(
        with_stated_meanings(lines, mapping),
        source=source,
        timed=is_timed,
        notes=(items.note, *truncations),
        truncated=bool(truncations),
        locate=locate,
    )
    history.ignored = mapping.ignored | {PAIRS}
    history.names_processes = names_processes
    cells = {}
    if may_have_statements(
        history.client_fs(), history.ignored
    ):  # a client's process may change in a transaction
        cells = {(op.index, op.type == "invoke"): StatementCells(clients[op.index]) for op in lines}
    history.origin = Origin(locator=locate, has_whole_operations=items.has_operations, statement_cells=cells)
    return history


def _uses_times(items: _Items, source: str, order: str, *, is_joined: bool) -> bool:
    """Whether the times order the items, rather than their lines. A time of 0 on every event stands for none."""
    if order == "lines" and not items.has_operations:
        return False
    if order not in {"auto", "time"}:
        raise HistoryError(
            f"{source}: --order {order} does not apply to what the converter returned; remove it"
        )
    has_times = items.has_operations or any(map(attrgetter("time"), items.fields))
    if not has_times and (is_joined or order == "time"):
        raise HistoryError(
            f"{source}: the converter returned no times to order the events by; return a `time` with each, or give "
            "--order lines if the records are in the order of events"
        )
    return has_times


def _times(items: _Items) -> tuple[list[int], list[int]]:
    """Return the start and end of each item on one scale. They are equal for an item with only one time."""
    written: list[Any] = []
    for number, fields in enumerate(items.fields):
        if isinstance(fields, ConvertedOperation):
            written += fields.start, fields.start if fields.end is None else fields.end
        elif fields.time is None:
            raise HistoryError(
                f"{items.position(number)}: the converter returned no `time`; give all events one, or none"
            )
        else:
            written += fields.time, fields.time
    try:
        times = [time or 0 for time in moments(written)]
    except NoTimeError as error:
        raise HistoryError(
            f"{items.position(error.place // 2)} {error}; return all times in one form"
        ) from None
    return times[::2], times[1::2]


def _calls(items: _Items, *, is_timed: bool) -> _Calls:
    """Return the operations, each file's in the order of time."""
    all_numbers = range(len(items.fields))
    starts, ends = _times(items) if is_timed else (all_numbers, all_numbers)
    in_order = [sorted(numbers, key=ends.__getitem__) for numbers in items.numbers_by_file.values()]
    for numbers in in_order:
        numbers.sort(key=starts.__getitem__)  # stable, so equal starts stay in the order of their ends
    if items.has_events:
        firsts, lasts = _paired(items, in_order)
    else:
        firsts = lasts = list(chain.from_iterable(in_order))
    calls = _Calls(firsts, lasts, [starts[first] for first in firsts], [ends[last] for last in lasts])
    return calls._replace(ends=list(_checked_ends(items, calls)))


def _paired(items: _Items, files: Sequence[Sequence[int]]) -> tuple[list[int], list[int]]:
    """Pair the events by process, one file after another, so that files may reuse processes."""
    firsts, lasts = list[int](), list[int]()
    pending: dict[object, int] = {}  # the invocation of each process
    for numbers in files:
        first_of_file = min(numbers, default=0)
        for number in numbers:
            fields = items.fields[number]
            if type(fields) is ConvertedOperation:
                firsts.append(number)
                lasts.append(number)
                continue
            earlier = pending.pop(fields.process, None)
            if fields.type != "invoke":
                firsts.append(_invocation_of(items, number, earlier))
                lasts.append(number)
                continue
            if earlier is not None and earlier >= first_of_file:
                raise HistoryError(
                    f"{items.position(number)}: process {fields.process} invokes {fields.f} while its operation from "
                    f"{items.position(earlier)} is pending; return a completion for that, or another process"
                )
            if earlier is not None:
                firsts.append(earlier)
                lasts.append(earlier)
            pending[fields.process] = number
    return [*firsts, *pending.values()], [*lasts, *pending.values()]


def _invocation_of(items: _Items, completion: int, pending: int | None) -> int:
    fields = items.fields[completion]
    if pending is None:
        raise HistoryError(
            f"{items.position(completion)}: process {fields.process} has no pending invocation to complete; return "
            "one before it, or return a whole operation with `start` and `end`"
        )
    invoked = items.fields[pending]
    if fields.f not in (None, invoked.f) or fields.key not in (None, invoked.key):
        raise HistoryError(
            f"{items.position(completion)}: the `f` or `key` differs from that of the invocation at "
            f"{items.position(pending)}; give concurrent operations different processes"
        )
    return pending


def _checked_ends(items: _Items, calls: _Calls) -> Iterator[int | None]:
    """Yield the end of each operation, or None if it never returned."""
    for last, start, end in zip(calls.lasts, calls.starts, calls.ends, strict=True):
        fields = items.fields[last]
        if fields.end is None if type(fields) is ConvertedOperation else fields.type == "invoke":
            yield None
        elif end is not None and end < start:
            raise HistoryError(
                f"{items.position(last)}: the operation ends before it starts; correct its times, or give None as the "
                "`end` if it never returned"
            )
        else:
            yield end


def _events(items: _Items, calls: _Calls, *, is_timed: bool) -> Sequence[Op]:
    """Return the events in order. The index of each is the number of its item."""
    first_numbers, last_numbers = calls.firsts, calls.lasts
    firsts = [items.fields[number] for number in first_numbers]
    lasts = [items.fields[number] for number in last_numbers] if items.has_events else firsts
    names = list(map(attrgetter("process"), firsts))
    clients = {name: client_of(name) for name in set(names)}
    events, times, processes = scheduled_events(
        map(clients.__getitem__, names), calls.starts, calls.ends, [last.type == "info" for last in lasts]
    )

    def lines() -> Iterator[Op]:
        for event, time in zip(events, times if is_timed else repeat(0), strict=False):
            call = event >> 1
            first: Any = firsts[call]
            last = lasts[call]
            final = first.final or last.final
            if event & 1:
                yield Op(
                    last_numbers[call], time, processes[call], "info" if last.type == "invoke" else last.type,
                    first.f, first.key, last.result, last.error or None, last.node, last.revision, final,
                )  # fmt: skip
            else:
                yield Op(
                    first_numbers[call], time, processes[call], "invoke",
                    first.f, first.key, first.value, None, first.node, None, final,
                )  # fmt: skip

    return only_in_columns(lines(), len(events)) or in_columns(list(lines()))
