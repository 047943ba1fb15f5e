"""The shared parts of scanners: the options of their file, their lexer, and the loop that feeds them buffers."""

from __future__ import annotations

import io
from collections.abc import Callable
from typing import IO, Any, NamedTuple

import msgspec

from splitbrain.checkers.compiled.events import EventTable
from splitbrain.checkers.compiled.lexer import Lexer
from splitbrain.checkers.formats import jsonl
from splitbrain.checkers.formats.edn import read_forms
from splitbrain.checkers.formats.parsed import Header, Parsed
from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.formats.unpack import LINE_BYTES_MAX, has_line_limit
from splitbrain.checkers.history.values import number
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.reader import Reading
from splitbrain.checkers.interpret.records import UnusualError

#: Larger blocks cause page faults on every read: 256 KiB caused half as many again on a million operations.
BUFFER_BYTES = 1 << 16


class File(NamedTuple):
    """A file that is yet to be read. `order` and `mapping` are the user's options."""

    form: str
    source: str
    where: Where
    order: str
    mapping: FieldMapping

    def reading(self, **facts: Any) -> Reading:
        """Begin to read the file. `facts` are further attributes of `Parsed`."""
        return Reading(Parsed((), self.form, self.where, **facts), self.source, self.order, self.mapping)

    def json_lines(self, stream: IO[bytes]) -> tuple[Reading, Callable[[int], bytes]]:
        """Begin to read JSON lines. Also return a function that reads their text, up to a last line that is cut."""
        start = stream.tell()
        header = _read_header(stream)
        tail = last_line(stream)
        if not tail or not jsonl.is_cut(tail):
            return self.reading(header=header), stream.read
        if len(tail) >= BUFFER_BYTES:
            raise UnusualError
        body = stream.tell()
        end = stream.seek(0, io.SEEK_END) - len(tail)
        stream.seek(body)
        line_count = sum(chunk.count(b"\n") for chunk in iter(lambda: stream.read(BUFFER_BYTES), b""))
        stream.seek(body)
        note = jsonl.truncation_note(tail, 1 if body == start else 2, line_count, self.source)
        return self.reading(header=header, truncation=note), lambda size: stream.read(
            min(size, end - stream.tell())
        )


def _read_header(file: IO[bytes]) -> Header:
    """Read the header of JSON lines, if there is one, and leave the file positioned after it."""
    start = file.tell()
    first = file.readline(BUFFER_BYTES)
    header, _, first_line = jsonl.split_header(first, "")
    # `first_line` is where the records begin, so 1 means that there is no header.
    if first_line == 1:
        file.seek(start)
    elif not first.endswith(b"\n"):
        raise UnusualError
    return header


def lexer_for(events: EventTable, form: str) -> Lexer:
    parse_string = _parse_edn_string if form == "edn" else msgspec.json.decode
    return Lexer(events, form == "edn", form in {"edn", "json"}, parse_string, number)


def _parse_edn_string(literal: bytes) -> Any:
    (text,) = read_forms(literal.decode())
    return text


class Reader:
    """The base of all scanners, which feeds them one buffer at a time."""

    scan: Callable[[bytes, int], int]

    def __init__(self) -> None:
        self.table = EventTable()

    def read_buffers(self, read: Callable[[int], bytes]) -> None:
        """Scan all input. A record that a buffer cuts off is carried over, in `rest`, to the next buffer."""
        first_chunk, rest, is_last = b"", b"", False
        # The scanner consumes blanks and whole records, so `rest` may be shorter than the line.
        line_bytes = 0
        while not is_last:
            if len(rest) > LINE_BYTES_MAX:
                raise UnusualError
            chunk = read(max(BUFFER_BYTES, len(rest)))
            first_chunk, is_last, newline = first_chunk or chunk, not chunk, chunk.find(b"\n")
            line_bytes += len(chunk) if newline < 0 else newline
            if line_bytes > LINE_BYTES_MAX and has_line_limit(first_chunk):
                raise UnusualError
            if newline >= 0:
                line_bytes = len(chunk) - 1 - chunk.rfind(b"\n")
            # A final newline ends the last record, and the zero byte marks the end of the buffer for the scanner.
            data = b"".join((rest, chunk or b"\n", b"\0"))
            at = self.scan(data, 0)
            while (end := self.read_record(data, at)) >= 0:
                at = self.scan(data, end)
            rest = data[at:-1]
        if rest:
            raise UnusualError

    def read_record(self, data: bytes, at: int) -> int:
        """Read what the scanner stopped at, and return the offset after it; -1 if the buffer cuts it off."""
        if data.find(b"\n", at) >= 0:
            raise UnusualError
        return -1


def last_line(file: IO[bytes]) -> bytes:
    """Return what follows the last newline of a file, up to the size of a buffer. The position is kept."""
    start = file.tell()
    file.seek(max(start, file.seek(0, io.SEEK_END) - BUFFER_BYTES))
    tail = file.read().rpartition(b"\n")[2]
    file.seek(start)
    return tail
