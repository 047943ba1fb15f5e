"""Translates CSV rows into JSON maps without names, such as ``{1,"put",null}``, for the layout scanner.

Each cell gets the value that `checkers.formats.table.value_of` would give it.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Buffer, Bytes, Numbering
from splitbrain.checkers.compiled.lexer import (
    BACKSLASH,
    CARRIAGE_RETURN,
    CLOSE_MAP,
    CLOSE_VECTOR,
    COMMA,
    DIGIT_NINE,
    DIGIT_ZERO,
    MINUS,
    NEWLINE,
    OPEN_MAP,
    OPEN_VECTOR,
    POINT,
    QUOTE,
    SPACE,
)

#: The last printable ASCII byte, and the longest cell whose bytes can be packed into one integer.
_ASCII_MAX, _PACKED_BYTES_MAX = 126, 7
#: The kinds of columns. In one whose cells are `COMPARED`, a decimal that ends in 0 goes to ``json_of``, since another
#: text may be the same number; so does a cell with spaces at an end. In one that is `BLANKED`, each cell becomes 1,
#: unless it is empty or special.
COPIED, COMPARED, BLANKED = 0, 1, 2


class RowTranslator:
    """A translator of successive buffers of one CSV file.

    Args:
        kinds: for each named column, `COPIED`, `COMPARED` or `BLANKED`.
        separator: the byte between cells.
        words: the short cells that have a special meaning, and so are not plain text.
        json_of: a function that translates those, and any other cell that is neither plain text nor plain JSON.
            It also gets the kind of the column.
    """

    _kinds: Bytes
    _separator: int
    _special_cells: Numbering  # the special cells, each packed into an integer
    _json_of: Any
    _null: Bytes
    _is_numeric: Buffer  # for each byte, whether it can be part of a number
    _buffer: Any  # the JSON output
    _out: Buffer  # a typed view of `_buffer`
    _out_size: int  # the number of bytes written to the output
    _cell_buffer: Any  # the bytearray of which `_cell` is a view
    _cell: Buffer  # the current cell, without its quotes
    _cell_length: int  # the length of the current cell

    def __init__(self, kinds: Bytes, separator: int, words: Any, json_of: Any) -> None:
        self._kinds, self._separator, self._json_of = kinds, separator, json_of
        self._special_cells, self._null, self._is_numeric = Numbering(), b"null", bytearray(256)
        for n in range(len(words)):
            self._special_cells.number(0, int.from_bytes(words[n], "big"))
        for byte in b"0123456789+-.eE":
            self._is_numeric[byte] = 1
        self._buffer = bytearray()
        self._out = self._buffer

    def translate(self, data: Bytes) -> int:
        """Translate the complete rows, and return the offset after them."""
        self._cell_buffer = bytearray(len(data))
        self._cell = self._cell_buffer
        self._out_size = start = 0
        while True:
            size = self._out_size
            end = self._row(data, start)
            if end < 0:
                self._out_size = size
                return start
            start = end

    def output(self) -> Any:
        """Return the lines of the last translation."""
        return bytes(self._buffer[: self._out_size])

    def _row(self, data: Bytes, at: int) -> int:
        """Translate a row and return the offset after it, or -1 if the buffer cuts it off."""
        row_start, column, has_content = self._out_size, 0, False
        while column == 0 or data[at - 1] != NEWLINE:
            at = self._read_cell(data, at)
            if at < 0:
                return -1
            first, end = 0, self._cell_length
            while first < end and self._cell[first] == SPACE:
                first += 1
            while first < end and self._cell[end - 1] == SPACE:
                end -= 1
            has_content = has_content or first < end
            # Cells beyond the last named column are dropped.
            if column < len(self._kinds):
                self._put(COMMA if column > 0 else OPEN_MAP)
                if self._kinds[column] == COMPARED and end - first < self._cell_length:
                    self._put_by_callback(0, self._cell_length, COMPARED)
                else:
                    self._put_cell(first, end, self._kinds[column])
            column += 1
        self._put(CLOSE_MAP)
        self._put(NEWLINE)
        # A row of empty cells produces no line.
        if not has_content:
            self._out_size = row_start
        return at

    def _read_cell(self, data: Bytes, at: int) -> int:
        """Copy a cell and return the offset after its separator, or -1 if the buffer cuts it off."""
        length, end = 0, len(data)
        if at < end and data[at] == QUOTE:
            at += 1
            # Inside quotes, a doubled quote stands for one quote.
            while at + 1 < end and (data[at] != QUOTE or data[at + 1] == QUOTE):
                self._cell[length] = data[at]
                length += 1
                at += 2 if data[at] == QUOTE else 1
            at += 1
        while at < end and data[at] != self._separator and data[at] != NEWLINE:
            if data[at] != CARRIAGE_RETURN:
                self._cell[length] = data[at]
                length += 1
            elif at + 1 < end and data[at + 1] not in (NEWLINE, CARRIAGE_RETURN):
                raise ValueError("a row ends without a newline")
            at += 1
        self._cell_length = length
        return at + 1 if at < end else -1

    def _put(self, byte: int) -> None:
        if self._out_size == len(self._out):
            self._enlarge()
        self._out[self._out_size] = byte
        self._out_size += 1

    def _copy(self, first: int, end: int) -> None:
        """Write ``_cell[first:end]`` as it is."""
        offset = self._out_size - first
        while offset + end > len(self._out):
            self._enlarge()
        for n in range(first, end):
            self._out[offset + n] = self._cell[n]
        self._out_size = offset + end

    def _enlarge(self) -> None:
        # Allocate a new buffer: a bytearray cannot grow while a view of it exists.
        self._buffer = self._buffer + bytes(len(self._out) + 1)
        self._out = self._buffer

    def _put_cell(self, first: int, end: int, kind: int) -> None:
        """Write ``_cell[first:end]`` as a JSON value."""
        if first == end:
            for n in range(len(self._null)):
                self._put(self._null[n])
        elif kind == BLANKED and not self._is_special(first, end):
            self._put(DIGIT_ZERO + 1)
        elif self._is_decimal(first, end, kind) or self._is_one_list(first, end):
            self._copy(first, end)
        elif self._is_plain_text(first, end):
            self._put(QUOTE)
            self._copy(first, end)
            self._put(QUOTE)
        else:
            self._put_by_callback(first, end, kind)

    def _put_by_callback(self, first: int, end: int, kind: int) -> None:
        text: Bytes = self._json_of(bytes(self._cell_buffer[first:end]), kind)
        for n in range(len(text)):
            self._put(text[n])

    def _is_decimal(self, first: int, end: int, kind: int) -> bool:
        """Whether the cell is a JSON number without an exponent."""
        is_negative = self._cell[first] == MINUS
        first += 1 if is_negative else 0
        point = end
        for n in range(first, end):
            if self._cell[n] == POINT and point == end and first < n < end - 1:
                point = n
            elif not DIGIT_ZERO <= self._cell[n] <= DIGIT_NINE:
                return False
        may_equal_other_text = point < end - 2 or (
            is_negative and self._cell[first] == DIGIT_ZERO
        )  # 1.10, -0
        if kind == COMPARED and self._cell[end - 1] == DIGIT_ZERO and may_equal_other_text:
            return False
        return first < end and (self._cell[first] != DIGIT_ZERO or point == first + 1)

    def _is_one_list(self, first: int, end: int) -> bool:
        """Whether the cell's first bracket closes at its end. The scanner stops if the rest is not JSON."""
        depth, is_in_string = 0, False
        for n in range(first, end):
            byte = self._cell[n]
            if byte == BACKSLASH or byte < SPACE:
                return False
            if byte == QUOTE:
                is_in_string = not is_in_string
            elif not is_in_string and byte in (OPEN_VECTOR, CLOSE_VECTOR):
                depth += 1 if byte == OPEN_VECTOR else -1
            if depth <= 0:
                return first < n == end - 1
        return False

    def _is_plain_text(self, first: int, end: int) -> bool:
        """Whether the cell becomes a JSON string just by quoting: it needs no escapes and has no other meaning."""
        may_be_number = self._cell[first] <= DIGIT_NINE
        for n in range(first, end):
            byte = self._cell[n]
            if not SPACE <= byte <= _ASCII_MAX or byte in (QUOTE, BACKSLASH):
                return False
            may_be_number = may_be_number and self._is_numeric[byte] == 1
        return not (
            may_be_number or self._is_special(first, end) or self._cell[first] in (OPEN_VECTOR, OPEN_MAP)
        )

    def _is_special(self, first: int, end: int) -> bool:
        """Whether the cell is one of the `words`."""
        if end - first > _PACKED_BYTES_MAX:
            return False
        packed = 0
        for n in range(first, end):
            packed = (packed << 8) | self._cell[n]
        return self._special_cells.find(0, packed) >= 0


use_compiled(globals())
