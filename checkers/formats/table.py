"""CSV, as spreadsheets, databases and pandas write it. A cell is JSON if it can be read as that, else a word."""

from __future__ import annotations

import csv
import io
import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import IO, Any

import msgspec

from splitbrain.checkers.compiled.rows import COMPARED, RowTranslator
from splitbrain.checkers.formats import nesting
from splitbrain.checkers.formats.unpack import LINE_BYTES_MAX
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.values import number

SEPARATORS = ",;\t|"
COMMENT_SIGNS = ("#", "//")
#: Words that stand for null in the output of some programs.
NAN_WORDS = frozenset({"NaN", "nan"})
NULL_WORDS = NAN_WORDS | {"nil", "None", "NULL", "<NA>"}
_BOOLEANS = {"True": True, "TRUE": True, "False": False, "FALSE": False}
_CELL_BYTES_MAX = 1 << 30
#: Numbers as spreadsheets write them where the comma is the decimal sign: 2,5 and 1.200 and 1.200,5.
_GROUPED = r"-?[1-9]\d{0,2}(?:\.\d{3})+"
_DECIMAL_COMMA = rf"(?:-?\d+|{_GROUPED}),\d+"
_DECIMAL_POINT = r"-?\d+\.\d+"
#: A cell with a longer exponent, such as the hexadecimal ID 12e45678, is text.
_NUMBER = re.compile(r"-?[0-9]{1,4000}(?:\.[0-9]{1,4000})?(?:[eE][+-]?[0-9]{1,2})?")
_LONG_EXPONENT = re.compile(r"-?[0-9]+(?:\.[0-9]+)?[eE][0-9]{3,}")
_NUMBER_OR_TIME = re.compile(r"[+-]?[0-9][0-9.,:/ TZ+-]*")
#: A large number as spreadsheets save it, with most of its digits lost.
ROUNDED = re.compile(r"[0-9](?:[.,][0-9]{1,6})?E\+[0-9]{2}")


def rows_of(lines: Iterable[str], separator: str, start: int, source: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the number and the cells of each row that is not empty, after the first `start` rows.

    Raises:
        HistoryError: the text is not CSV.
    """
    csv.field_size_limit(_CELL_BYTES_MAX)
    try:
        for line, row in enumerate(csv.reader(lines, delimiter=separator), 1):
            if line > start and row and (row[0].strip() or any(map(str.strip, row))):
                yield line, row
    except csv.Error as error:
        raise HistoryError(f"{source}: the file is not valid CSV ({error}); export it again") from None


def without_comments(text: str, separator: str, is_comment: Callable[[str], bool]) -> tuple[str, int]:
    """Return a table with an empty line in place of each comment, and their number.

    A quote in a comment opens no cell, and a line inside a quoted cell is no comment.
    """
    if not any(sign in text for sign in COMMENT_SIGNS):
        return text, 0
    kept: list[str] = []
    row_start = count = 0

    def lines() -> Iterator[str]:
        nonlocal count
        for line in io.StringIO(text, newline=""):
            is_skipped = len(kept) == row_start and is_comment(line)
            count += is_skipped
            kept.append("\r\n" if is_skipped else line)
            yield kept[-1]

    csv.field_size_limit(_CELL_BYTES_MAX)
    try:
        for _ in csv.reader(lines(), delimiter=separator):  # it takes no line beyond the row that it returns
            row_start = len(kept)
    except csv.Error:  # `rows_of` reports it
        return text, 0
    return "".join(kept), count


def lacks_header(rows: Sequence[Sequence[str]]) -> bool:
    """Whether the first of these rows is data: it has a number or a time, or shares cells with the others.

    >>> lacks_header([["put", "x", "1"]]), lacks_header([["op", "key"], ["put", "key"]])
    (True, False)
    """
    first, *others = rows
    if any(_NUMBER_OR_TIME.fullmatch(cell.strip()) for cell in first):
        return True
    cells = {cell for row in others if row != first for cell in enumerate(row)}
    return sum(bool(cell.strip()) and (column, cell) in cells for column, cell in enumerate(first)) > 1


def names_by_position(count: int) -> list[str]:
    """Return the names of the columns of a table without a header."""
    return [f"col{number}" for number in range(1, count + 1)]


def spaces_in_quotes(text: str, separator: str) -> Iterator[tuple[int, int, str]]:
    r"""Yield the row, the column and the text of each quoted cell that begins or ends with white space.

    >>> list(spaces_in_quotes('a ,"b" \nc," d"', ","))
    [(2, 1, ' d')]
    """
    ends = rf"{re.escape(separator)}\r\n"
    if not re.search(rf'"(?:(?<![^{ends}]")\s|(?<=\s")[ ]*(?![^{ends}]))', text):  # most tables have none
        return
    row, column = 1, 0
    for cell in re.finditer(rf'(?:"([^"]*(?:""[^"]*)*)")?[^{ends}]*(\r\n|[{ends}]|\Z)', text):
        if cell[1] and cell[1] != cell[1].strip():
            yield row, column, cell[1].replace('""', '"')
        row, column = (row, column + 1) if cell[2] == separator else (row + 1, 0)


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
    if text[0] not in '-0123456789"[{tfn' or _LONG_EXPONENT.fullmatch(text):  # nothing else begins JSON
        return text
    try:
        return _decode(text)
    except ValueError:
        return text


def number_in(text: str) -> tuple[Any, bool] | None:
    """Return the number that a cell spells, and whether that is its usual spelling; None if it spells none.

    >>> [number_in(text) for text in ("1.0", "1.10", "007", "0e12", "x")]
    [(1, True), (1.1, False), (7, False), (0, False), None]
    """
    if _NUMBER.fullmatch(text) is None:
        return None
    value = number(text)
    return value, text.removesuffix(".0") == (
        format(value, "f") if isinstance(value, Decimal) else str(value)
    )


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

    Its methods raise `ValueError` for text that only `rows_of` understands. `kinds` are as for `RowTranslator`.

    Attributes:
        null_words: those that have occurred.
        odd_numbers: the cells that are compared, and spell a number in an unusual way, with their counts.
    """

    def __init__(self, file: IO[bytes], kinds: bytes, separator: str) -> None:
        self.odd_numbers: Counter[bytes] = Counter()
        self._cached = lru_cache(1 << 10)(self._parse)
        self._file, self._rest = file, b""
        self.null_words: set[str] = set()
        #: The signs of digit grouping that have not occurred yet; None if commas separate the cells.
        self._unseen_signs = None if separator == "," else [rb",\d", rb"\.\d{3}\b"]
        words = [word.encode() for word in (*NULL_WORDS, *_BOOLEANS, "true", "false", "null")]
        self._translator = RowTranslator(kinds, ord(separator), words, self._json_of)

    def _json_of(self, cell: bytes, kind: int) -> bytes:
        if kind == COMPARED and cell.decode() != cell.decode().strip():
            raise ValueError("white space may belong to a cell")
        text, is_odd_number = self._cached(cell)
        if is_odd_number and kind == COMPARED:
            self.odd_numbers[cell] += 1
        return text

    def _parse(self, cell: bytes) -> tuple[bytes, bool]:
        text = cell.decode()
        if is_too_deep(text) or ROUNDED.fullmatch(text):
            raise ValueError("a cell is nested too deeply, or is rounded")
        value = value_of(text)
        if isinstance(value, str) and value in NULL_WORDS:
            self.null_words.add(value)
            value = None
        spelled = number_in(text.strip())
        if spelled is None or isinstance(value, str):
            return _encode(value), spelled is not None
        return cell.strip(), not spelled[1]  # with all its digits, 1e50 would be too long for the lexer

    def read(self, size: int) -> bytes:
        """Return the next lines, or nothing at the end."""
        while True:
            chunk = self._file.read(max(size, len(self._rest)))
            data = self._rest + (chunk or b"\n")
            has_sign = b"#" in data or (
                b"/" in data and b"//" in data
            )  # a search for one byte is the fastest
            if has_sign and re.search(rb"\n[ \t]*(?:#|//)", b"\n" + data):
                raise ValueError("a row may be a comment")
            if self._unseen_signs is not None:
                self._unseen_signs = [sign for sign in self._unseen_signs if not re.search(sign, data)]
                if not self._unseen_signs:
                    raise ValueError("a point may separate thousands")
            # `translate` returns the number of bytes that it consumed; an incomplete row waits for the next chunk.
            end = self._translator.translate(data)
            self._rest = data[end:]
            # At the end of the file, nothing may be left over.
            if len(self._rest) > (LINE_BYTES_MAX if chunk else 0):
                raise ValueError("a row does not end")
            lines: bytes = self._translator.output()
            if lines or not chunk:
                return lines


_decode = json.JSONDecoder(parse_float=number, parse_int=number, parse_constant=str).decode
_encode = msgspec.json.Encoder(decimal_format="number").encode
