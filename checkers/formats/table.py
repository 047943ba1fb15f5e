"""CSV, as spreadsheets, databases and pandas write it. A cell is JSON if it can be read as that, else a word."""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import IO, Any

import msgspec

from splitbrain.checkers.compiled.rows import RowTranslator
from splitbrain.checkers.formats import nesting
from splitbrain.checkers.formats.unpack import LINE_BYTES_MAX
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.values import number

SEPARATORS = ",;\t|"
#: Words that stand for null in the output of some programs.
NULL_WORDS = frozenset({"nil", "None", "NULL", "NaN", "nan", "<NA>"})
_BOOLEANS = {"True": True, "TRUE": True, "False": False, "FALSE": False}
_CELL_BYTES_MAX = 1 << 30
#: Numbers as spreadsheets write them where the comma is the decimal sign: 2,5 and 1.200 and 1.200,5.
_GROUPED = r"-?[1-9]\d{0,2}(?:\.\d{3})+"
_DECIMAL_COMMA = rf"(?:-?\d+|{_GROUPED}),\d+"
_DECIMAL_POINT = r"-?\d+\.\d+"


def rows_of(lines: Iterable[str], separator: str, start: int, source: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the number and the cells of each row that is not empty, after the first `start` rows.

    Raises:
        HistoryError: the text is not CSV.
    """
    csv.field_size_limit(_CELL_BYTES_MAX)
    try:
        for line, row in enumerate(csv.reader(lines, delimiter=separator), 1):
            if line > start and any(map(str.strip, row)):
                yield line, row
    except csv.Error as error:
        raise HistoryError(f"{source}: the file is not valid CSV ({error}); export it again") from None


def ends_in_cut_row(text: str, rows: Sequence[Sequence[str]]) -> bool:
    """Whether a table ends inside a row; a missing newline alone is no sign of that. `rows` begin with the header."""
    if text.endswith("\n") or len(rows) < 2:
        return False
    has_open_quote = text.rpartition("\n")[2].count('"') % 2 == 1 and text.count('"') % 2 == 1
    is_short = len(rows[-1]) < len(rows[0]) and len(rows[-1]) not in map(len, rows[:-1])
    return has_open_quote or is_short


def is_too_deep(cell: str) -> bool:
    """Whether a cell holds JSON that is nested beyond the limit."""
    is_nested = len(cell) > nesting.DEPTH_MAX and cell.lstrip()[:1] in ("[", "{")
    return is_nested and nesting.too_deep_line(cell.encode()) is not None


def value_of(cell: str) -> Any:
    """Return the value of a cell; an empty one is null."""
    text = cell.strip()
    if not text:
        return None
    if text in _BOOLEANS:
        return _BOOLEANS[text]
    if text[0] not in '-0123456789"[{tfn':  # nothing else begins JSON
        return text
    try:
        return json.loads(text, parse_float=number, parse_int=number, parse_constant=str)
    except ValueError:
        return text


def remove_digit_grouping(rows: Sequence[list[str]]) -> None:
    """Rewrite ``1.200`` as ``1200``, if the table has decimal commas and no point that can only be a decimal one."""
    cells = {cell.strip() for row in rows for cell in row if "," in cell or "." in cell}
    grouped = {cell for cell in cells if re.fullmatch(rf"{_GROUPED}(?:,\d+)?", cell)}
    if (
        grouped
        and any(re.fullmatch(_DECIMAL_COMMA, cell) for cell in cells)
        and not any(re.fullmatch(_DECIMAL_POINT, cell) for cell in cells - grouped)
    ):
        for row in rows:
            row[:] = [cell.replace(".", "") if cell.strip() in grouped else cell for cell in row]


class JsonRows:
    """Reads the rows of a table as `checkers.compiled.rows` translates them. It gives `NULL_WORDS` as null.

    Its methods raise `ValueError` for text that only `rows_of` understands.
    """

    def __init__(self, file: IO[bytes], names: Sequence[str], separator: str) -> None:
        self._file, self._rest = file, b""
        self.has_null_words = False
        #: The signs of digit grouping that have not occurred yet; None if commas separate the cells.
        self._unseen_signs = None if separator == "," else [rb",\d", rb"\.\d{3}\b"]
        words = [word.encode() for word in (*NULL_WORDS, *_BOOLEANS, "true", "false", "null")]
        self._translator = RowTranslator(len(names), ord(separator), words, lru_cache(1 << 10)(self._json_of))

    def _json_of(self, cell: bytes) -> bytes:
        text = cell.decode()
        if is_too_deep(text):
            raise ValueError("a cell is nested too deeply")
        value = value_of(text)
        if isinstance(value, str) and value in NULL_WORDS:
            self.has_null_words, value = True, None
        return _encode(value)

    def read(self, size: int) -> bytes:
        """Return the next lines, or nothing at the end."""
        while True:
            chunk = self._file.read(max(size, len(self._rest)))
            data = self._rest + (chunk or b"\n")
            if self._unseen_signs is not None:
                self._unseen_signs = [sign for sign in self._unseen_signs if not re.search(sign, data)]
                if not self._unseen_signs:
                    raise ValueError("a point may separate thousands")
            # `translate` returns the number of bytes that it consumed; an incomplete row waits for the next chunk.
            self._rest = data[self._translator.translate(data) :]
            # At the end of the file, nothing may be left over.
            if len(self._rest) > (LINE_BYTES_MAX if chunk else 0):
                raise ValueError("a row does not end")
            lines: bytes = self._translator.output()
            if lines or not chunk:
                return lines


_encode = msgspec.json.Encoder(decimal_format="number").encode
