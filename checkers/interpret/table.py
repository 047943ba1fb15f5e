"""Histories as tables: CSV with a header, as spreadsheets, databases and pandas write it.

Rules of this module
    1. The separator is the one that makes the header's names ours; lines above the header and empty rows are passed
       over.
    2. A cell is JSON where it can be read as that, else a word; an empty one is null. ``nil``, ``None``, ``NULL`` and
       ``NaN`` are null too, unless somebody wrote just that word.
    3. A last row without a newline may have lost its end. It counts only where it has as many cells as another one, and
       its value is closed by a bracket or is known from before, and no longer one begins with it.
"""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from splitbrain.checkers.formats import nesting
from splitbrain.checkers.formats.unpack import text_of
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.values import number
from splitbrain.checkers.interpret.fields import NO_MAPPING, FieldMapping
from splitbrain.checkers.interpret.maps import read_maps
from splitbrain.checkers.interpret.reading import Reading
from splitbrain.checkers.interpret.records import FIELDS, TYPES, field_of
from splitbrain.checkers.interpret.spans import is_known, is_span
from splitbrain.checkers.interpret.suggestions import suggest_layout
from splitbrain.checkers.verdict.words import counted

_SEPARATORS = ",;\t|"
_HEADER_LINES = 20
_NEEDED = 3
_NOTHING = frozenset({"nil", "None", "NULL", "NaN", "nan", "<NA>"})
_CELL_BYTES_MAX = 1 << 30


def header_of(text: str, mapping: FieldMapping = NO_MAPPING) -> tuple[int, str] | None:
    """The line of the header, from 0, and its separator; None where the text is no table of operations."""
    for place, line in enumerate(text.split("\n", _HEADER_LINES)[:_HEADER_LINES]):
        for separator in _SEPARATORS:
            roles = {source.path: source.role for source in mapping.sources}
            names = [roles.get(name, name) for name in _names(line, separator)]
            ours = FIELDS.intersection(names)
            events = len(ours) >= _NEEDED and "type" in ours and bool(ours & {"f", "value"})
            if events or (len(set(names)) > _NEEDED and is_span(dict.fromkeys(names, ""))):
                return place, separator
    return None


def suggest_columns(text: str) -> list[str]:
    """Suggest a mapping for a table whose header has names of its own."""
    head = text.split("\n")[:-1]
    separator = max(_SEPARATORS, key=head[0].count) if head else ","
    try:
        rows = list(csv.reader(head, delimiter=separator))
    except csv.Error:
        return []
    return suggest_layout(_records(list(map(field_of, rows[0])), rows[1:])) if rows else []


def is_row(line: str) -> bool:
    """Whether the line may be a row of a table of operations: one of its cells is a type."""
    rows = (line.split(separator) for separator in _SEPARATORS)
    return any(len(row) >= _NEEDED and TYPES.keys() & {cell.strip(' ":') for cell in row} for row in rows)


def _names(line: str, separator: str) -> list[str]:
    if separator not in line:
        return []
    try:
        return [field_of(name) for name in next(csv.reader([line], delimiter=separator), [])]
    except csv.Error:  # as in a binary file
        return []


def read_table(data: bytes, source: str, mapping: FieldMapping = NO_MAPPING) -> Reading:
    """The history in a table.

    Raises:
        HistoryError: it is none; with the row.
    """
    text = text_of(data, source)
    found = header_of(text, mapping)
    if found is None:
        raise HistoryError(
            f"{source}: the table has no header row with process, type, f and value; add a first row "
            "with these column names"
        )
    place, separator = found
    csv.field_size_limit(_CELL_BYTES_MAX)
    try:
        rows = list(csv.reader(io.StringIO(text, newline=""), delimiter=separator))[place:]
    except csv.Error as error:
        raise HistoryError(f"{source}: the file is not valid CSV ({error}); export it again") from None
    if not rows:
        raise HistoryError(f"{source}: the CSV file has a quote that is never closed; export it again")
    names = [field_of(name) for name in rows[0]]
    filled = [
        (number, row) for number, row in enumerate(rows[1:], place + 2) if any(cell.strip() for cell in row)
    ]
    notes: tuple[str, ...] = ()
    if not text.endswith("\n") and len(filled) > 1 and not _is_whole(names, [row for _, row in filled]):
        filled.pop()
        lost = "the last row has no newline and may be truncated"
        notes = (
            f"{source}: {lost}, so only the {counted(len(filled), 'complete row')} before it could be checked",
        )
    for line, row in filled:
        if any(len(cell) > nesting.DEPTH_MAX and _is_too_deep(cell) for cell in row):
            raise nesting.too_deep(source, line)
    names = _each_once(names, filled, source)
    records = _records(names, [row for _, row in filled])
    reading = read_maps(records, "csv", source, lambda place: f"row {filled[place][0]}", mapping=mapping)
    return replace(reading, notes=(*reading.notes, *notes), truncated=True) if notes else reading


def _is_too_deep(cell: str) -> bool:
    return cell.lstrip()[:1] in ("[", "{") and nesting.too_deep_line(cell.encode()) is not None


def _each_once(names: Sequence[str], rows: Sequence[tuple[int, Sequence[str]]], source: str) -> list[str]:
    """The names, without that of a column that another one has as well, where one says all that both say.

    Raises:
        HistoryError: two columns of one name say different things.
    """
    once = list(names)
    for at, name in enumerate(names):
        before = once.index(name)
        if before == at or not is_known(name):
            continue
        cells = [
            (number, *(row[n].strip() if n < len(row) else "" for n in (before, at))) for number, row in rows
        ]
        other = next((cell for cell in cells if cell[1] != cell[2]), None)
        if other is None or not any(cell[2] for cell in cells):
            once[at] = ""
        elif not any(cell[1] for cell in cells):
            once[before] = ""
        else:
            number, one, two = other
            raise HistoryError(
                f"{source}: the column {name} appears twice, and row {number} has {one!r} in one and {two!r} in "
                "the other: remove or rename one of them"
            )
    return once


def _is_whole(names: Sequence[str], rows: Sequence[Sequence[str]]) -> bool:
    """Whether the last row is, by rule 3."""
    *before, last = rows
    if all(len(row) != len(last) for row in before):
        return False
    at = len(last) - 1
    if at >= len(names) or names[at] != "value" or last[at][-1:] in {"]", "}", '"'}:
        return True
    known = {row[at] for row in before if len(row) > at}
    if not last[at]:  # so that only those that ask and answer alike tell
        alike = [n for n, name in enumerate(names[:at]) if name in {"type", "f"}]
        return any(len(row) > at and not row[at] and all(row[n] == last[n] for n in alike) for row in before)
    return last[at] in known and not any(one != last[at] and one.startswith(last[at]) for one in known)


def _records(names: Sequence[str], rows: Sequence[Sequence[str]]) -> list[dict[str, Any]]:
    records = [{name: _value(cell) for name, cell in zip(names, row, strict=False)} for row in rows]
    written = {
        record.get("value") for record in records if _asks(record) and isinstance(record.get("value"), str)
    }
    for record in records:
        for name, value in record.items():
            if isinstance(value, str) and value in _NOTHING and value not in written:
                record[name] = None
    return records


def _asks(record: dict[str, Any]) -> bool:
    return str(record.get("type", "invoke")).strip().removeprefix(":").lower() == "invoke"


def _value(cell: str) -> Any:
    """By rule 2."""
    text = cell.strip()
    if not text:
        return None
    if text in {"True", "False", "TRUE", "FALSE"}:  # as pandas and spreadsheets write them
        return text[0] == "T"
    if text[0] not in '-0123456789"[{tfn':  # nothing else begins JSON
        return text
    try:
        return json.loads(text, parse_float=number, parse_int=number, parse_constant=str)
    except ValueError:
        return text
