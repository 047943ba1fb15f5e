"""Turns the records of a parser into a reading, whether they are events, spans, or calls and returns.

A *record* is one JSON object, EDN map or table row, and a `Reading` holds the events before they are interpreted. An
*envelope* is a map around the list of all records. A *span* is one record for a whole operation, with its call and
return times. An *extra field* is a field of a record that `Op` lacks; its *column* holds its value for each event.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from types import NoneType
from typing import Any

from splitbrain.checkers.formats.parsed import NO_HEADER, Header, Parsed
from splitbrain.checkers.formats.positions import Position
from splitbrain.checkers.history import HistoryError, Op
from splitbrain.checkers.history.assumptions import (
    CONVERT_ADVICE,
    EITHER,
    Assumption,
)
from splitbrain.checkers.interpret.event_lists import as_operations, name_completions
from splitbrain.checkers.interpret.fields import FieldMapping, leaves
from splitbrain.checkers.interpret.fields.extras import column_for
from splitbrain.checkers.interpret.order.times import column_of, columns_in
from splitbrain.checkers.interpret.reading import Metadata, Reading
from splitbrain.checkers.interpret.recorded import move_to_values
from splitbrain.checkers.interpret.records import (
    FIELDS,
    Record,
    field_of,
    is_blank,
    operation,
    with_normal_names,
)
from splitbrain.checkers.interpret.spans import is_span, read_spans


def read_parsed(parsed: Parsed, source: str, mapping: FieldMapping) -> Reading:
    """Turn the records of a parser into events.

    Raises:
        HistoryError: a record is no operation.
    """
    inside = records_inside(parsed.records)
    if inside is None:
        reading = _read_records(parsed, source, mapping)
    else:
        reading = read_parsed(Parsed(inside, parsed.format, parsed.where_inside), source, mapping)
        reading = _with_envelope(reading, parsed.records[0], mapping)
    # In Jepsen's formats, a cas that fails without an error has found another value.
    reading = replace(reading, bare_mismatch=parsed.format in {"edn", "jepsen-log"})
    return with_header(reading, parsed.header).cut_off(parsed.truncation)


def _read_records(parsed: Parsed, source: str, mapping: FieldMapping) -> Reading:
    """Read records as spans or as events; calls and returns with IDs are first joined into spans."""
    operations = as_operations(parsed, source, mapping)
    parsed = operations or parsed._replace(records=mapping.apply(parsed.records, source))
    records = parsed.records
    try:
        if records and is_span(records[0]):
            return read_spans(records, parsed.format, source, parsed.where, mapping.terms)
        fields = [with_normal_names(record) for record in records]
        name_completions(fields)
        return read_events(parsed._replace(records=fields), source, mapping)
    except HistoryError as error:
        raise type(error)(f"{error}; {CONVERT_ADVICE}") from None


def with_header(reading: Reading, header: Header) -> Reading:
    """Override the format's defaults with the values in the header."""
    implied = reading.metadata
    metadata = Metadata(
        # If the header names a model or checkers, the format's default for the other one is dropped too.
        model=header.model or (None if header.checkers else implied.model),
        initial=implied.initial if header.initial is None else header.initial,
        checkers=header.checkers or (() if header.model else implied.checkers),
        fields=header.fields,
        is_native=header is not NO_HEADER,
    )
    unused = (Assumption(f'the field "{name}" of the header') for name in header.others)
    return replace(reading, metadata=metadata, assumptions=(*reading.assumptions, *unused))


def read_events(parsed: Parsed, source: str, mapping: FieldMapping) -> Reading:
    """Turn records that are single events, mapped and with normalized names, into a reading. It changes them."""
    records: Any = parsed.records
    form, where = parsed.format, parsed.where
    if mapping.terms is not None:
        move_to_values(records, mapping.terms, form)
    times, unit = _times(records)
    # If some times are not integers, those that are integers are not nanoseconds either.
    if not all(type(record.get("time")) in {int, NoneType} for record in records):
        for record in records:
            record.pop("time", None)
    lines: list[Op] = []
    for place, record in enumerate(records):
        try:
            lines.append(operation(record, place, Position(source, where, place)))
        except HistoryError as error:
            # Prefer the parser's message, which is more exact, unless the mapping has changed the record.
            raise (None if mapping.needs_records else parsed.syntax_error(place)) or error from None
    numbered = not any(is_blank(record.get("index")) for record in records)
    times_ns = [None if is_blank(time) else time for time in (record.get("time_ns") for record in records)]
    reading = Reading(
        lines, form, times=times, unit=unit, where=where, numbered=numbered, extras=_extras_of(records)
    )
    return _with_own_times(reading, times_ns, source)


def _extras_of(records: Sequence[Record]) -> dict[str, list[Any]]:
    columns: dict[str, list[Any]] = {}
    for place, record in enumerate(records):
        if not record.keys() <= FIELDS:
            add_extras(columns, record, place, len(records))
    return columns


def add_extras(columns: dict[str, list[Any]], record: Record, place: int, count: int) -> None:
    """Put the extra fields of one record into columns of `count` lines."""
    for raw_name, value in record.items():
        name = field_of(raw_name)
        if value is None or name in FIELDS:
            continue
        is_nested = isinstance(value, dict) and name not in {"result", "exception"}
        for path, inner in leaves({name: value}) if is_nested else ((name, value),):
            # Skip fields that hold times (`column_of`).
            if path in columns or column_of(path) is None:
                column_for(columns, path, count)[place] = inner


def _with_envelope(reading: Reading, envelope: Record, mapping: FieldMapping) -> Reading:
    """Use the initial value of a file that is one map around its operations, and report its other fields."""
    # All fields but the list of operations.
    fields = {
        field_of(name): value for name, value in envelope.items() if not isinstance(value, list) or not value
    }
    initial = fields.pop("initial", None)
    unused = [
        Assumption(
            f"the top-level field {name}",
            # A field such as `initial_state` could overturn either verdict; the others are only reported.
            EITHER if name.startswith("init") else (),
            remedy=f"give its value with --initial, and add --field ignore={name}",
        )
        for name in fields
        if name not in mapping.ignored
    ]
    metadata = reading.metadata if initial is None else replace(reading.metadata, initial=initial)
    return replace(reading, metadata=metadata, assumptions=(*reading.assumptions, *unused))


def _times(records: Sequence[dict[str, Any]]) -> tuple[list[Any], int]:
    """Return the values and the unit of the first time column that is not empty."""
    names: set[str] = set()
    for record in records:
        names.update(record)
    for column in columns_in(names):
        times = [record.get(column.name) for record in records]
        if any(not is_blank(time) for time in times):
            return times, column.unit
    return [None] * len(records), 0


def records_inside(records: Sequence[Record]) -> Sequence[Record] | None:
    """Return the operations of a file that is one map around them, as in ``{"history": [...]}``; otherwise None."""
    if len(records) != 1 or any(field_of(name) == "type" for name in records[0]):
        return None
    lists = [value for value in records[0].values() if isinstance(value, list) and value]
    if len(lists) != 1 or not all(isinstance(member, dict) for member in lists[0]):
        return None
    return lists[0]


def _with_own_times(reading: Reading, times_ns: Sequence[Any], source: str) -> Reading:
    """Mark the reading as timed if its events have ``time_ns``.

    Raises:
        HistoryError: only some events have it.
    """
    missing = sum(time is None for time in times_ns)
    if 0 < missing < len(times_ns):
        first = reading.where(next(place for place, time in enumerate(times_ns) if time is None))
        raise HistoryError(
            f"{source}: time_ns is missing on {missing} of {len(times_ns)} lines (first on {first}); "
            "give it on all lines or on none"
        )
    return reading if missing else replace(reading, timed=any(op.time_ns for op in reading.lines))
