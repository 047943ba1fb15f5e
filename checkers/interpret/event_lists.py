"""Events whose returns do not repeat their calls, such as Porcupine's: ``{"Kind": true, "Id": 7, "Value": ...}``.

A call and the return with its ID become one record of a whole operation (`checkers.interpret.spans`). Its times are
those of the events, or else their places in the file.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.history import READS, HistoryError
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.values import show
from splitbrain.checkers.interpret.fields import FieldMapping, word
from splitbrain.checkers.interpret.records import OUTCOMES, Record, field_of
from splitbrain.checkers.interpret.span_fields import ANSWERS, NAMES, REQUESTS, RESPONSES, name_field
from splitbrain.checkers.interpret.spans import CLIENTS, is_span
from splitbrain.checkers.interpret.times import Column, NoTimeError, columns_in, moments

_IDS = ("id", "op_id", "opid", "request_id", "req_id", "call_id")
_KINDS = ("type", "kind", "event")
#: Porcupine's kind of an event is a boolean.
_CALLS = frozenset({"call", "callevent", "invoke", "false", "0"})
_RETURNS = frozenset({"return", "returnevent", "ret", "true", "1"})
#: Go writes zeros into these fields of a return.
_OF_CALLS = frozenset({*CLIENTS, *NAMES, *REQUESTS, "key", "value"})
_SAMPLE = 2000

_Row = dict[str, Any]


def name_completions(events: Sequence[_Row]) -> None:
    """Give a completion without an ``f`` that of its process's invocation."""
    if all(event.get("f") is not None for event in events):
        return
    pending: dict[Any, Any] = {}
    for event in events:
        process = hashable(event.get("process"))
        if field_of(event.get("type")) == "invoke":
            pending[process] = event.get("f")
        elif (f := pending.pop(process, None)) is not None and event.get("f") is None and process is not None:
            event["f"] = f


def has_id(names: Collection[str]) -> bool:
    """Whether one of these fields may identify an operation."""
    return any(name in names for name in _IDS)


def may_be_event_list(names: Collection[str]) -> bool:
    """Whether these are the columns of such a list."""
    return all(any(name in names for name in group) for group in (_IDS, _KINDS, ANSWERS))


def as_operations(parsed: Parsed, source: str, mapping: FieldMapping) -> Parsed | None:
    """Join calls and returns, and apply the mapping; None if the records are no such list.

    Raises:
        HistoryError: the IDs do not pair.
    """
    inner = tuple(one for one in mapping.sources if one.path.startswith(("input.", "output.")))
    outer = replace(mapping, sources=tuple(one for one in mapping.sources if one not in inner))
    head = map(_row, map(outer.renamed, parsed.records[:_SAMPLE]))
    fields = _pairing_fields(list(head))
    if fields is None:
        return None
    rows = list(map(_row, outer.apply(parsed.records, source)))
    operations: dict[int, _Row] = {}
    pending: dict[Any, _Row] = {}
    for place, (row, time) in enumerate(zip(rows, _take_times(rows, parsed, source), strict=True)):
        identifier, kind = hashable(row.pop(fields[0], None)), word(row.pop(fields[1], None))
        if (kind in _CALLS) == (identifier in pending):
            fault = "repeats the ID of a pending call" if kind in _CALLS else "has the ID of no pending call"
            raise HistoryError(
                f"{source}: {parsed.where(place)} {fault}, {show(identifier, 40)}; give each call its own ID, and "
                "list it before its return"
            )
        if kind in _CALLS:
            operations[place] = pending[identifier] = _call(row) | {"call": time, "return": None}
        else:
            _add_return(pending.pop(identifier), row | ({} if kind in _RETURNS else {"type": kind}), time)
    places = list(operations)
    records = replace(mapping, sources=inner).apply(list(operations.values()), source)
    return Parsed(records, parsed.format, lambda place: parsed.where(places[place]))


def _row(record: Record) -> _Row:
    return {field_of(name): value for name, value in record.items()}


def _pairing_fields(rows: Sequence[_Row]) -> tuple[str, str] | None:
    """Return the names of the ID and of the kind, unless the events pair by their processes."""
    identifier = next(
        (name for name in _IDS if rows and all(row.get(name) is not None for row in rows)), None
    )
    if identifier is None or all(
        "type" in row and row.get("process") is not None and word(row["type"]) in OUTCOMES for row in rows
    ):
        return None
    for name in _KINDS:
        calls = {hashable(row[identifier]) for row in rows if word(row.get(name)) in _CALLS}
        others = [row for row in rows if word(row.get(name)) not in _CALLS]
        is_kind = all(word(row.get(name)) in _RETURNS | OUTCOMES.keys() for row in others)
        if is_kind and any(hashable(row[identifier]) in calls for row in others) and not is_span(rows[0]):
            return identifier, name
    return None


def _take_times(rows: Sequence[_Row], parsed: Parsed, source: str) -> Sequence[int | None]:
    columns = [Column("time_ns")] if "time_ns" in rows[0] else columns_in(rows[0]) or [Column("index")]
    try:
        times = moments([row.pop(columns[0].name, None) for row in rows], columns[0].unit)
    except NoTimeError as error:
        raise HistoryError(f"{source}: {parsed.where(error.place)} {error}: correct it") from None
    if len(set(times)) == 1:
        return range(1, len(rows) + 1)
    if None in times:
        raise HistoryError(
            f"{source}: {parsed.where(times.index(None))} has no time; give all events one, or none"
        )
    return times


def _call(row: _Row) -> _Row:
    """A value that is a map is the whole input, unless the event names its operation and key itself."""
    value = row.get("value")
    if isinstance(value, dict) and (
        row.keys().isdisjoint(NAMES) or not _row(value).keys().isdisjoint(("key", "value"))
    ):
        row["input"] = row.pop("value")
    return row


def _add_return(operation: _Row, row: _Row, time: int | None) -> None:
    if "value" in row and all(row.get(name) is None for name in RESPONSES):
        row["output" if "input" in operation else "result"] = row.pop("value")
    if field_of(name_field(operation)[1]) in READS:  # its argument must not pass for its result
        operation.pop("value", None)
    for name, value in row.items():
        if operation.get(name) is None or (value is not None and name not in _OF_CALLS):
            operation[name] = value
    operation["return"] = time
