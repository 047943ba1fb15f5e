"""Events whose returns do not repeat their calls, such as Porcupine's: ``{"Kind": true, "Id": 7, "Value": ...}``.

A call and the return with its ID become one record of a whole operation (`checkers.interpret.spans`). Its times are
those of the events, or else their places in the file.

The *kind* of an event says whether it is a call or a return. A *row* is a record with normalized field names. A *place*
is the position of an event or record in its list, counted from 0. The *mapping* holds the user's ``--field`` options.
"""

from __future__ import annotations

from array import array
from collections.abc import Collection, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import READS, HistoryError, is_transaction
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.values import show
from splitbrain.checkers.interpret.fields import FieldMapping, word
from splitbrain.checkers.interpret.fields.span_fields import (
    ANSWERS,
    CLIENTS,
    NAMES,
    REQUESTS,
    RESPONSES,
    name_field,
)
from splitbrain.checkers.interpret.order.times import Column, NoTimeError, columns_in, moments
from splitbrain.checkers.interpret.records import OUTCOMES, Record, field_of
from splitbrain.checkers.interpret.spans import is_span

_IDS = ("id", "op_id", "opid", "request_id", "req_id", "call_id")
_KINDS = ("type", "kind", "event")
#: Porcupine's kind of an event is a boolean.
_CALLS = frozenset({"call", "callevent", "invoke", "start", "begin", "request", "false", "0"})
_RETURNS = frozenset({"return", "returnevent", "ret", "end", "response", "true", "1"})
#: Go writes zeros into these fields of a return.
_CALL_FIELDS = frozenset({*CLIENTS, *NAMES, *REQUESTS, "key", "value"})
#: Whether records form an event list is decided from so many at the start.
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
            event["f"] = None if is_transaction(event.get("value")) else f


def has_id(names: Collection[str]) -> bool:
    """Whether one of these fields may identify an operation."""
    return any(name in names for name in _IDS)


def is_return(row: Record) -> bool:
    """Whether the row of a table is the return of a call."""
    return has_id(row) and any(
        word(row.get(name)) in (_RETURNS | OUTCOMES.keys()) - _CALLS for name in _KINDS
    )


def may_be_event_list(names: Collection[str]) -> bool:
    """Whether these are the columns of such a list."""
    return all(any(name in names for name in group) for group in (_IDS, _KINDS, ANSWERS))


def as_operations(parsed: Parsed, source: str, mapping: FieldMapping) -> Parsed | None:
    """Join calls and returns, and apply the mapping; None if the records are no such list.

    Raises:
        HistoryError: the IDs do not pair.
    """
    event_mapping, operation_mapping = _split_mapping(mapping)
    fields = _pairing_fields(
        [_normalized(event_mapping.renamed(record)) for record in parsed.records[:_SAMPLE]]
    )
    if fields is None:
        return None
    rows = list(map(_normalized, event_mapping.apply(parsed.records, source)))
    # `fields` holds the name of the ID field, and that of the kind field.
    identifiers = [hashable(row.get(fields[0])) for row in rows]
    is_call = [word(row.get(fields[1])) in _CALLS for row in rows]
    calls, returns = paired(identifiers, is_call, lambda place: f"{source}: {parsed.where(place)}")
    times = _take_times(rows, parsed, source)
    records = [
        _operation(rows[call], None if ret < 0 else rows[ret], fields, (times[call], times[ret]))
        for call, ret in zip(calls, returns, strict=True)
    ]
    return Parsed(
        operation_mapping.apply(records, source), parsed.format, lambda place: parsed.where(calls[place])
    )


class Templates:
    """The counterpart of `as_operations` for the fast reader (`checkers.interpret.scanning.layouts`).

    That reader groups records of the same shape, and passes one example of each shape.

    Attributes:
        fields: the names of the ID and of the kind; None if the records are no event list.
    """

    def __init__(self, records: Sequence[Record], mapping: FieldMapping) -> None:
        self._outer, self._inner = _split_mapping(mapping)
        self._rows = list(map(_normalized, self._outer.apply(records, "")))
        self.fields = _pairing_fields(self._rows)

    def has_times(self) -> bool:
        """Whether an event has a time or an index."""
        return any(columns_in(row) or row.keys() & {"time_ns", "index"} for row in self._rows)

    def identifiers_and_calls(self) -> tuple[list[Any], list[bool]]:
        """Return the ID of each record, and whether it is a call."""
        assert self.fields is not None, "it is an event list"
        identifier, kind = self.fields
        return [row[identifier] for row in self._rows], [word(row[kind]) in _CALLS for row in self._rows]

    def operations(self, pairs: Sequence[Sequence[Record]], times: Sequence[Any]) -> Sequence[Record]:
        """Return the record of each call and its return, if it has one."""
        assert self.fields is not None, "it is an event list"
        rows = iter(map(_normalized, self._outer.apply([record for pair in pairs for record in pair], "")))
        records = [
            _operation(next(rows), next(rows) if pair[1:] else None, self.fields, times) for pair in pairs
        ]
        return self._inner.apply(records, "")


def _split_mapping(mapping: FieldMapping) -> tuple[FieldMapping, FieldMapping]:
    """Return the mapping of the events' fields, and that of the operations' inputs and outputs."""
    inner = tuple(source for source in mapping.sources if source.path.startswith(("input.", "output.")))
    outer = tuple(source for source in mapping.sources if source not in inner)
    return replace(mapping, sources=outer), replace(mapping, sources=inner)


def paired(identifiers: Sequence[Any], is_call: Sequence[int], where: Where) -> tuple[array[int], array[int]]:
    """Return the places of the calls, and those of their returns or -1.

    Raises:
        HistoryError: the IDs do not pair.
    """
    calls, returns = array("q"), array("q")
    pending: dict[Any, int] = {}
    for place, identifier in enumerate(identifiers):
        # A call needs an ID that is not pending, and a return needs one that is.
        if is_call[place] == (identifier in pending):
            fault = "repeats the ID of a pending call" if is_call[place] else "has the ID of no pending call"
            raise HistoryError(
                f"{where(place)} {fault}, {show(identifier, 40)}; give each call its own ID, and list it before its "
                "return"
            )
        if is_call[place]:
            pending[identifier] = len(calls)
            calls.append(place)
            returns.append(-1)
        else:
            returns[pending.pop(identifier)] = place
    return calls, returns


def _operation(call: _Row, ret: _Row | None, fields: tuple[str, str], times: Sequence[Any]) -> _Row:
    """Join a call and its return into one record. `fields` names their ID and kind, and `times` holds their times."""
    operation = _with_input({name: call[name] for name in call if name not in fields}) | {
        "call": times[0],
        "return": None,
    }
    if ret is not None:
        kind, rest = word(ret.get(fields[1])), {name: ret[name] for name in ret if name not in fields}
        # A kind such as "timeout" marks the return and also gives its outcome.
        _add_return(operation, rest | ({} if kind in _RETURNS else {"outcome": kind}), times[1])
    return operation


def _normalized(record: Record) -> _Row:
    return {field_of(name): value for name, value in record.items()}


def _pairing_fields(rows: Sequence[_Row]) -> tuple[str, str] | None:
    """Return the names of the ID and of the kind; None if there are none, or if the events pair by process."""
    identifier = next(
        (name for name in _IDS if rows and all(row.get(name) is not None for row in rows)), None
    )
    if identifier is None or all(
        "type" in row and row.get("process") is not None and word(row["type"]) in OUTCOMES for row in rows
    ):
        return None
    # A field is the kind if each of its values means a call, a return or an outcome, and some return has a call.
    for name in _KINDS:
        calls = {hashable(row[identifier]) for row in rows if word(row.get(name)) in _CALLS}
        others = [row for row in rows if word(row.get(name)) not in _CALLS]
        is_kind = all(word(row.get(name)) in _RETURNS | OUTCOMES.keys() for row in others)
        if is_kind and any(hashable(row[identifier]) in calls for row in others) and not is_span(rows[0]):
            return identifier, name
    return None


def _take_times(rows: Sequence[_Row], parsed: Parsed, source: str) -> Sequence[int | None]:
    """Remove and return the time of each event. Without distinct times, the events are numbered from 1."""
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


def _with_input(row: _Row) -> _Row:
    """Rename a map in ``value`` to ``input``, unless the event names its operation and that map is plain data."""
    value = row.get("value")
    if isinstance(value, dict) and (
        row.keys().isdisjoint(NAMES) or not _normalized(value).keys().isdisjoint(("key", "value"))
    ):
        row["input"] = row.pop("value")
    return row


def _add_return(operation: _Row, row: _Row, time: int | None) -> None:
    """Merge the fields of a return, `row`, into the record of its call."""
    if "value" in row and all(row.get(name) is None for name in RESPONSES):
        row["output" if "input" in operation else "result"] = row.pop("value")
    if field_of(name_field(operation)[1]) in READS:  # its argument must not pass for its result
        operation.pop("value", None)
    # The return's fields override the call's, except that `_CALL_FIELDS` only fill gaps.
    for name, value in row.items():
        if operation.get(name) is None or (value is not None and name not in _CALL_FIELDS):
            operation[name] = value
    operation["return"] = time
