"""Reads histories from tables: CSV with a header, as spreadsheets, databases and pandas write it.

A *record* is a row as a dict from column names to values. The *mapping* holds the user's ``--field`` options. A *span*
is one record for a whole operation, with its call and return times.

Rules of this module
    1. The separator is the one that splits the header into known field names. Lines above the header, empty rows and
       the repeated headers of concatenated tables are skipped.
    2. Words such as ``nil`` and ``NULL`` are null, unless an operation writes exactly that word.
    3. A last row without a newline is truncated if it has an open quote, or lacks cells as no other row does.
"""

from __future__ import annotations

import csv
import io
import itertools
from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.formats import nesting
from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.formats.table import (
    NULL_WORDS,
    SEPARATORS,
    ends_in_cut_row,
    is_too_deep,
    remove_digit_grouping,
    rows_of,
    value_of,
)
from splitbrain.checkers.formats.unpack import text_of
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.assumptions import CONVERT_ADVICE
from splitbrain.checkers.interpret.event_lists import is_return, may_be_event_list
from splitbrain.checkers.interpret.fields import NO_MAPPING, FieldMapping
from splitbrain.checkers.interpret.fields.field_table import VALUE_RETURNING
from splitbrain.checkers.interpret.fields.span_fields import ARGUMENTS, NAMES, REQUESTS, find, name_field
from splitbrain.checkers.interpret.records import FIELDS, TYPES, Record, field_of
from splitbrain.checkers.interpret.spans import is_known, is_span
from splitbrain.checkers.verdict.words import counted

_HEADER_LINES = 20  # the header is sought among so many lines
_KNOWN_FIELDS_MIN = 3  # known fields in a header


def header_of(text: str, mapping: FieldMapping = NO_MAPPING) -> tuple[int, str] | None:
    """Return the header's line, counted from 0, and its separator; None if the text is no table of operations."""
    for place, line in enumerate(text.split("\n", _HEADER_LINES)[:_HEADER_LINES]):
        for separator in SEPARATORS:
            roles = {source.path: source.role for source in mapping.sources}
            names = [roles.get(name, name) for name in names_in(line, separator)]
            known = FIELDS.intersection(names)
            has_events = len(known) >= _KNOWN_FIELDS_MIN and "type" in known and bool(known & {"f", "value"})
            # The header may be that of events, of calls and returns with IDs, or of spans.
            if (
                has_events
                or may_be_event_list(names)
                or (len(set(names)) > _KNOWN_FIELDS_MIN and is_span(dict.fromkeys(names, "")))
            ):
                return place, separator
    return None


def missing_roles(text: str, mapping: FieldMapping) -> str:
    """Say which columns the header in the first line lacks; "" if that line is no header."""
    first, _, rest = text.lstrip().partition("\n")
    separator = max(SEPARATORS, key=first.count)
    names = names_in(first, separator)
    is_header = len(names) >= _KNOWN_FIELDS_MIN and all(
        name.replace(".", "_").isidentifier() for name in names
    )
    if not is_header or is_row(first) or len(names_in(rest.partition("\n")[0], separator)) != len(names):
        return ""

    roles = {source.path: source.role for source in mapping.sources}
    known = [roles.get(name, name) for name in names]
    missing = []
    if set(NAMES).isdisjoint(known):
        missing.append("the name of the operation (f)")
    if "type" not in known and not is_span(dict.fromkeys(known, "")):
        missing.append(
            "the times of its call and return (start and end), or else the type of each event (type)"
        )
    if not missing:
        return ""
    return (
        f"the table's header ({', '.join(names)[:200]}) has no column for {', and none for '.join(missing)}"
    )


def is_row(line: str) -> bool:
    """Whether the line may be a row of a table of operations: one of its cells is a type."""
    rows = (line.split(separator) for separator in SEPARATORS)
    return any(
        len(row) >= _KNOWN_FIELDS_MIN and TYPES.keys() & {cell.strip(' ":') for cell in row} for row in rows
    )


def names_in(line: str, separator: str) -> list[str]:
    """Return the names of the columns, if the line is a header."""
    if separator not in line:
        return []
    try:
        return [field_of(name) for name in next(csv.reader([line], delimiter=separator), [])]
    except csv.Error:  # as in a binary file
        return []


def parse_table(data: bytes, source: str, mapping: FieldMapping = NO_MAPPING) -> Parsed:
    """Return the records of a table.

    Raises:
        HistoryError: it has no header, or is malformed.
    """
    text = text_of(data, source)
    header_position = header_of(text, mapping)
    if header_position is None:
        if problem := missing_roles(text, mapping):
            raise HistoryError(f"{source}: {problem}; {CONVERT_ADVICE}")
        raise HistoryError(
            f"{source}: the table has no header row with process, type, f and value; add a first row "
            "with these column names"
        )
    header_line, separator = header_position
    rows = list(rows_of(io.StringIO(text, newline=""), separator, header_line, source))
    if not rows:
        raise HistoryError(f"{source}: the CSV file has a quote that is never closed; export it again")
    header = rows[0][1]
    names, rows = list(map(field_of, header)), [(line, row) for line, row in rows if row != header]
    truncation = ""
    if len(rows) > 1 and ends_in_cut_row(text, [header, *(row for _, row in rows)]):
        rows.pop()
        truncation = (
            f"{source}: the last row is truncated, so only the {counted(len(rows), 'complete row')} before it "
            "could be checked"
        )
    for line, row in rows:
        if any(map(is_too_deep, row)):
            raise nesting.too_deep(source, line)
    names = _without_duplicates(names, rows, source)
    cells = [row for _, row in rows]
    if separator != ",":
        remove_digit_grouping(cells)
    records = _records(names, cells, mapping)
    numbers = [line for line, _ in rows]
    return Parsed(records, "csv", lambda header_line: f"row {numbers[header_line]}", truncation=truncation)


def row_in_table(data: bytes, mapping: FieldMapping, place: int) -> str:
    """Return the position, such as ``row 7``, of the record number `place` (from 0)."""
    text = text_of(data, "")
    start, separator = header_of(text, mapping) or (0, ",")
    rows = rows_of(io.StringIO(text, newline=""), separator, start + 1, "")
    return f"row {next(itertools.islice(rows, place, None))[0]}"


def _without_duplicates(
    names: Sequence[str], rows: Sequence[tuple[int, Sequence[str]]], source: str
) -> list[str]:
    """Blank the name of a repeated column that is empty, or equal to the other one.

    Raises:
        HistoryError: two columns of one name have different values.
    """
    unique = list(names)
    for column, name in enumerate(names):
        first_column = unique.index(name)
        if first_column == column or not is_known(name):
            continue
        # For each row: its number, its cell in the first column of this name, and its cell in the repeated one.
        cells = [
            (number, *(row[n].strip() if n < len(row) else "" for n in (first_column, column)))
            for number, row in rows
        ]
        conflict = next((cell for cell in cells if cell[1] != cell[2]), None)
        if conflict is None or not any(cell[2] for cell in cells):
            unique[column] = ""
        elif not any(cell[1] for cell in cells):
            unique[first_column] = ""
        else:
            number, first, second = conflict
            raise HistoryError(
                f"{source}: the column {name} appears twice, and row {number} has {first!r} in one and {second!r} in "
                "the other: remove or rename one of them"
            )
    return unique


def _records(
    names: Sequence[str], rows: Sequence[Sequence[str]], mapping: FieldMapping = NO_MAPPING
) -> list[dict[str, Any]]:
    """Turn rows of cells into records, with null for the words of rule 2."""
    records = [{name: value_of(cell) for name, cell in zip(names, row, strict=False)} for row in rows]
    with_null_words = (record for record in records if any(map(_is_null_word, record.values())))
    # Rule 2: the words for null that some operation writes, and that therefore stay text.
    written = {
        renamed["value"]
        for renamed in map(mapping.renamed, with_null_words)
        if _is_null_word(renamed.get("value")) and _writes_value(renamed)
    }
    for record in records:
        for name, value in record.items():
            if _is_null_word(value) and value not in written:
                record[name] = None
    return records


def _is_null_word(value: Any) -> bool:
    return isinstance(value, str) and value in NULL_WORDS


def _writes_value(record: Record) -> bool:
    """Whether the ``value`` of a record is the argument of an operation that may store it."""
    is_invocation = field_of(str(record.get("type", "invoke"))) == "invoke" and not is_return(record)
    is_argument = find(record, REQUESTS, ARGUMENTS)[0] == "value"
    return is_invocation and is_argument and may_write(field_of(name_field(record)[1]))


def may_write(f: str) -> bool:
    """Whether an operation may store its argument, so that a word for null in its place is a text."""
    return f not in VALUE_RETURNING and f not in {
        "select",
        "scan",
        "delete",
        "cas",
        "acquire",
        "release",
        "lock",
        "unlock",
    }
