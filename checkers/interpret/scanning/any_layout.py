"""The scanners for records of any layout, in JSON, EDN and tables. They give the reader one record of each shape."""

from __future__ import annotations

import io
import re
from collections import Counter
from typing import IO

import msgspec

from splitbrain.checkers.compiled.events import is_json
from splitbrain.checkers.formats import jsonl, nesting
from splitbrain.checkers.formats.parsed import NAN
from splitbrain.checkers.formats.table import (
    NAN_WORDS,
    JsonRows,
    ends_in_cut_row,
    number_in,
    rows_of,
    value_of,
)
from splitbrain.checkers.history import AmbiguousHistoryError, History
from splitbrain.checkers.interpret import table
from splitbrain.checkers.interpret.nans import STORED_NANS, replaced
from splitbrain.checkers.interpret.reader import Reading
from splitbrain.checkers.interpret.records import UnusualError
from splitbrain.checkers.interpret.scanning import buffers
from splitbrain.checkers.interpret.scanning.buffers import File, Reader, last_line, lexer_for
from splitbrain.checkers.interpret.scanning.shapes import ScannedRecords

_LINE_END, _ELEMENT_END = re.compile(rb"[ \t\r]*\n"), re.compile(rb"[ \t\r\n]*[,\]]")


class LayoutReader(Reader):
    """The scanner for records of any layout."""

    def __init__(self, file: File) -> None:
        super().__init__()
        self.file, self.form = file, file.form
        self.lexer = lexer_for(self.table, file.form)
        self.records = ScannedRecords(self.lexer, file.form, file.mapping)
        self.scan = self.records.scan
        self.brackets = b""  # around the records, as far as they were read
        self.count_at_bracket = 0

    def read(self, stream: IO[bytes]) -> History:
        reading, read = (
            self.file.json_lines(stream) if self.form == "jsonl" else (self.file.reading(), stream.read)
        )
        self.read_buffers(read)
        return self._history(reading)

    def read_record(self, data: bytes, at: int) -> int:
        first, count = data[at : at + 1], len(self.records)
        if first == b";" and self.form == "edn":
            return data.find(b"\n", at)
        # Accept one bracket before the first record, and one more after records; `_history` checks that they match.
        if first in b"[]()" and len(self.brackets) == (count > 0):
            self.brackets, self.count_at_bracket = self.brackets + first, count
            return at + 1
        end = self.lexer.map_end(at)
        # With nothing after it, the buffer may have cut off the record or its separator.
        if end >= 0 and data[end:-1].strip(b" \t\r" if self.form == "jsonl" else None):
            return self._scan_odd_record(data, at, end)
        return -1

    def _scan_odd_record(self, data: bytes, at: int, end: int) -> int:
        """Parse a JSON record, and scan it with a text in place of each value that would be discarded anyway."""
        is_line, text = self.form == "jsonl", data[at:end]
        separator = (_LINE_END if is_line else _ELEMENT_END).match(data, end)
        if self.form not in ("jsonl", "json") or separator is None or (is_line and b"\n" in text):
            raise UnusualError
        nesting.check_json(b"[%s]" % text, "")
        record, count = jsonl.object_on(text, 0, ""), len(self.records)
        for name, value in record.items():
            if value not in (None, {}) and self.records.is_skimmed(name):
                record[name] = None if value is NAN else "?"
        if replaced(record, None) != record or not is_json(record, nesting.DEPTH_MAX):
            raise UnusualError
        self.scan(msgspec.json.encode(record) + separator[0] + b"\0", 0)
        if len(self.records) == count:
            raise UnusualError
        return separator.end() - separator[0].endswith(b"]")

    def _history(self, reading: Reading) -> History:
        scanner = self.records.scanner
        # JSON needs a closed array, EDN may have a vector or a list, and the other formats have no brackets.
        allowed = {"json": [b"[]"] * scanner.is_closed, "edn": [b"", b"[]", b"()"]}.get(self.form, [b""])
        # No record may follow the closing bracket.
        if self.brackets not in allowed or self.count_at_bracket not in {0, len(self.records)}:
            raise UnusualError
        self.records.finish(reading.parsed)
        history = reading.read(self.records)
        for column in (
            scanner.layouts.values,
            scanner.layouts.starts,
        ):  # cycles would keep them during the check
            column.allocate(0)
        return history


class TableReader(LayoutReader):
    """The scanner for CSV, whose rows are translated to JSON."""

    def read(self, file: IO[bytes]) -> History:
        mapping = self.file.mapping
        start = file.tell()
        first_buffer = file.read(buffers.BUFFER_BYTES)
        header_position = table.header_of(first_buffer.decode(errors="replace"), mapping)
        if header_position is None:
            raise UnusualError
        buffer_count = file.seek(0, io.SEEK_END) // buffers.BUFFER_BYTES
        file.seek(start)
        # The position is the header's line number and its separator.
        head, separator = (
            [file.readline(buffers.BUFFER_BYTES).decode() for _ in range(header_position[0] + 1)],
            header_position[1],
        )
        names = table.names_in(head[-1], separator)
        has_unusual_header = any(
            line.count('"') % 2 or "\r" in line.rstrip() or not line.endswith("\n") for line in head
        )
        if has_unusual_header or len(set(names)) < len(names):
            raise UnusualError
        table.expect_usable_head(head, separator, mapping, self.file.source)
        body = file.tell()
        open_cell = _open_cell(file, names, separator)
        scanner = self.records.scanner
        for name in names:
            scanner.add_column(name)
        # Room for about all cells saves the copies of growing.
        scanner.layouts.values.allocate(buffer_count * first_buffer.count(separator.encode()))
        rows = JsonRows(file, table.kinds_of(names, mapping), separator)
        self.read_buffers(rows.read)
        self._expect_distinct(rows.odd_numbers)
        if rows.null_words & NAN_WORDS:
            file.seek(body)
            if rows.null_words - NAN_WORDS or _has_empty_cell(
                file, separator, len(names)
            ):  # NaN may be a value
                raise UnusualError
        # A word such as NULL was read as null. If a write has it, it may be a real value.
        # With a user-defined model, the events do not show that, because other fields take the place of a null value.
        try:
            history = self._history(
                self.file.reading(open_cell=open_cell, comment_count=table.titles_in(head, separator))
            )
        except AmbiguousHistoryError:
            if rows.null_words:
                raise UnusualError from None
            raise
        is_null_written = any(
            op.type == "invoke" and op.value is None and table.may_write(op.f) for op in history.samples
        )
        if rows.null_words and (is_null_written or mapping.terms or STORED_NANS in mapping.ignored):
            raise UnusualError
        return history

    def _expect_distinct(self, odd_numbers: Counter[bytes]) -> None:
        """Give up if another cell may be the same number as one of these, which spell theirs in an unusual way."""
        expected: dict[int, int] = {}  # by the code of a number, how often these cells have it
        for cell, count in odd_numbers.items():
            text = cell.decode().strip()
            code = self.table.number_code((number_in(text) or (0,))[0])
            if code in expected:
                raise UnusualError
            expected[code] = 0 if isinstance(value_of(text), str) else count
        codes = self.records.scanner.layouts.values.column() if expected else ()
        if Counter(filter(expected.__contains__, codes)) - Counter(expected):
            raise UnusualError


def _has_empty_cell(file: IO[bytes], separator: str, width: int) -> bool:
    """Whether a row of the rest of a table may have an empty, null or missing cell."""
    for line in file:
        cells = [cell.strip(' "\r\n') for cell in line.decode().split(separator)]
        if len(cells) != width or "" in cells or "null" in cells:
            return True
    return False


def _open_cell(file: IO[bytes], names: list[str], separator: str) -> tuple[str, str] | None:
    """Return `Parsed.open_cell` for a table, and give up if its last row may lack cells."""
    tail = last_line(file).decode()
    rows = [row for _, row in rows_of([tail], separator, 0, "")]
    if ends_in_cut_row(tail, [names, *rows]):
        raise UnusualError
    return table.open_cell(tail, names, rows)
