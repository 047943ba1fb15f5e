"""Splits a file of any layout into the records that a user's converter gets (docs/convert.md)."""

from __future__ import annotations

import io
import json
from array import array
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, islice, repeat
from pathlib import PurePath
from typing import Any, NamedTuple

from splitbrain.checkers.formats import edn, jsonl, nesting, table
from splitbrain.checkers.formats.positions import Where, line_of_record
from splitbrain.checkers.formats.stores import without_compression
from splitbrain.checkers.formats.unpack import Text, text_of
from splitbrain.checkers.history import HistoryError

_FORMATS_BY_SUFFIX = {
    ".jsonl": "jsonl",
    ".ndjson": "jsonl",
    ".json": "json",
    ".edn": "edn",
    ".csv": "csv",
    ".tsv": "csv",
}
#: So many rows show whether the first one is a header.
_COMPARED_ROWS = 20
_HEADER_ADVICE = (
    "; if this row is the header, rename each column whose name is a number or a time, or recurs in its cells"
)


class RawRecords(NamedTuple):
    """The records of one file.

    Attributes:
        records: may be read only once. Reading raises `HistoryError` at a malformed row of a table.
        where: names the line of a record that has been read.
        truncation: a note if the end of the file is missing, else "".
        first_advice: ends the message if the converter fails on the first record.
    """

    records: Iterable[Any]
    where: Where
    truncation: str = ""
    first_advice: str = ""


def split_records(text: Text, file_format: str, name: str) -> RawRecords:
    """Return the records of a file. The format ``auto`` follows from its name, and never from its contents.

    Raises:
        HistoryError: the file does not have that format.
    """
    if file_format == "auto":
        suffix = PurePath(without_compression(name)).suffix.lower()
        file_format = _FORMATS_BY_SUFFIX.get(suffix, "text")
    if file_format not in _SPLITTERS:
        raise HistoryError(
            f"{name}: --convert cannot read the format {file_format!r}: use auto, {', '.join(_SPLITTERS)}"
        )
    split = _SPLITTERS[file_format](text.data, name)
    return split._replace(truncation=f"{name}: the file is truncated") if text.cut else split


def _malformed(name: str, problem: str) -> HistoryError:
    return HistoryError(
        f"{name}: {problem}; correct it, or give --format text to convert each line as a string"
    )


def _nonblank_lines(text: str, truncation: str) -> RawRecords:
    lines = {number: line.rstrip("\r") for number, line in enumerate(text.split("\n"), 1) if line.strip()}
    numbers = list(lines)
    return RawRecords(list(lines.values()), lambda position: f"line {numbers[position]}", truncation)


def _split_text(data: bytes, name: str) -> RawRecords:
    return _nonblank_lines(text_of(data, name), "")


def _split_json_lines(data: bytes, name: str) -> RawRecords:
    data, truncation = jsonl.drop_cut_line(data, 1, name)
    nesting.check_json_lines(data, name)
    lines = _nonblank_lines(text_of(data, name), truncation)
    decoder = json.JSONDecoder(**jsonl.tolerant_options(None))
    records = []
    for position, line in enumerate(lines.records):
        try:
            records.append(decoder.decode(line))
        except ValueError:
            raise _malformed(name, f"{lines.where(position)} is not JSON: {line[:60]!r}") from None
    return lines._replace(records=records)


def _split_json(data: bytes, name: str) -> RawRecords:
    nesting.check_json(data, name)
    records = list(jsonl.top_level_values(text_of(data, name), name))
    return RawRecords(records, partial(jsonl.line_in_json, data))


def _split_edn(data: bytes, name: str) -> RawRecords:
    text = text_of(data, name)
    try:
        records = list(edn.read_forms(text))
    except edn.EdnError as error:
        raise _malformed(name, str(error)) from None
    start = 0
    if len(records) == 1 and isinstance(records[0], list):
        records = records[0]
        start = next(edn.form_offsets(text)) + 1
    return RawRecords(records, lambda position: line_of_record(text, edn.form_offsets(text, start), position))


def _split_table(data: bytes, name: str) -> RawRecords:
    text = text_of(data, name)
    separator = max(table.SEPARATORS, key=text.lstrip().partition("\n")[0].count)
    rows = table.rows_of(io.StringIO(text, newline=""), separator, 0, name)
    truncation = ""
    if not text.endswith("\n"):
        all_rows = list(rows)
        if table.ends_in_cut_row(text, [row for _, row in all_rows]):
            all_rows.pop()
            truncation = f"{name}: the last row is truncated, so it was not checked"
        rows = iter(all_rows)
    first_rows = list(islice(rows, _COMPARED_ROWS))
    header = first_rows[0][1] if first_rows else []
    lacks_header = bool(first_rows) and table.lacks_header([row for _, row in first_rows])
    if not lacks_header and len(set(header)) < len(header):
        raise _malformed(name, f"the header names the column {max(header, key=header.count)!r} twice")
    numbers = array("q")

    def cells() -> Iterator[list[str]]:
        for number, row in chain(first_rows if lacks_header else first_rows[1:], rows):
            if len(row) != len(header):
                raise _malformed(name, f"row {number} does not have the {len(header)} cells of the header")
            numbers.append(number)
            yield row + row if lacks_header else row

    # A first row that looks like data may be a header after all, so each cell then has both names.
    names = [*header, *table.names_by_position(len(header))] if lacks_header else header
    records: Iterator[dict[str, str]] = map(dict, map(zip, repeat(names), cells()))
    advice = _HEADER_ADVICE if lacks_header else ""
    return RawRecords(records, lambda position: f"row {numbers[position]}", truncation, advice)


_SPLITTERS: dict[str, Callable[[bytes, str], RawRecords]] = {
    "jsonl": _split_json_lines,
    "json": _split_json,
    "edn": _split_edn,
    "csv": _split_table,
    "text": _split_text,
}
