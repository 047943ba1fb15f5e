"""Streams JSON, EDN, CSV and Plume's format into columns (`checkers.history.events`), in bounded buffers.

A *scanner* is a fast path: it returns what the general reader of the format would return, or gives up. The general
reader then takes the whole file, and reads it or reports the error. A single record that the scanner skips, such as an
event of the nemesis, goes through the general reader and is added to the columns.

Extra fields are first *skimmed*: only their names are kept. That is enough for annotations, such as a server or a
latency, which cannot change a verdict, and for fields that the user ignores.

All other files go to the scanner for any layout (`interpret.scanning.layouts`): those with other fields or a mapping,
records of whole operations, and JSON arrays. It needs an integer code for every value. EDN with values that have none,
such as sets, is scanned once more, keeping the values of its extra fields.

A scanner gives up by raising `UnusualError`. The *mapping* holds the user's ``--field`` options; its ``terms`` are None
unless the file is read for a user-defined model. A `Reading` is *regular* if its events need no further interpretation.
"""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from typing import IO, Any, cast

import msgspec

from splitbrain.checkers.compiled import IS_COMPILED
from splitbrain.checkers.compiled.arrays import count_of, is_rising
from splitbrain.checkers.compiled.events import EventTable
from splitbrain.checkers.compiled.lexer import Lexer
from splitbrain.checkers.compiled.plume import PlumeScanner
from splitbrain.checkers.compiled.scanner import Scanner
from splitbrain.checkers.formats import jsonl
from splitbrain.checkers.formats.edn import read_forms
from splitbrain.checkers.formats.parsed import NO_HEADER, Header
from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.formats.table import JsonRows, ends_in_cut_row, rows_of
from splitbrain.checkers.formats.unpack import LINE_BYTES_MAX, has_line_limit
from splitbrain.checkers.history import History, Op
from splitbrain.checkers.history.assumptions import on_annotation
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.values import number
from splitbrain.checkers.interpret import native, plume, table
from splitbrain.checkers.interpret.clients import may_be_client
from splitbrain.checkers.interpret.fields import FieldMapping, has_only
from splitbrain.checkers.interpret.fields.extras import needs_interpretation
from splitbrain.checkers.interpret.fields.operands import UnusualError
from splitbrain.checkers.interpret.fields.scan_bounds import may_have_bounds
from splitbrain.checkers.interpret.fields.vocabulary import is_annotation
from splitbrain.checkers.interpret.keyed_values import PAIRS
from splitbrain.checkers.interpret.maps import add_extras, with_header
from splitbrain.checkers.interpret.order.times import column_of
from splitbrain.checkers.interpret.reading import Metadata, Reading
from splitbrain.checkers.interpret.records import FIELDS, field_of, is_client, operation, with_normal_names
from splitbrain.checkers.interpret.spans import is_known, is_span

#: Larger blocks cause page faults on every read: 256 KiB caused half as many again on a million operations.
BUFFER_BYTES = 1 << 16
_EVENTS_PER_BUFFER = 512
#: The next reader is tried once so many records, and more than a quarter of all, were not scanned.
_UNSCANNED_MAX = 1000
_EDN_MAP = re.compile(rb"(?:#[A-Za-z][\w./]*+\s*+)?\{")
#: These errors pass the file on to the next reader. The general reader reports them to the user.
_GIVING_UP = (UnusualError, ValueError, OverflowError, RecursionError, msgspec.DecodeError)
_CLOSERS = {b"[": b"]", b"(": b")"}


def scan(file: IO[bytes], form: str, where: Where, mapping: FieldMapping, order: str) -> Reading | None:
    """Read a UTF-8 stream without a byte-order mark; None if it needs the general reader."""
    start = file.tell()
    for reader in _readers(form, where, mapping, order):
        file.seek(start)
        with suppress(*_GIVING_UP):
            reading = reader.read(file)
            if isinstance(reader, _MapReader) and reading.is_complete and reader.is_in_order(reading, order):
                reading = reading.as_regular(in_place=True) or reading
            # A user-defined model needs the events as recorded, which the two fastest kinds of scanner may not keep.
            if (
                mapping.terms is None
                or not isinstance(reader, _MapReader | _PlumeReader)
                or (reading.regular and reading.is_as_recorded(uses_keys=mapping.terms.uses_keys))
            ):
                return reading
    return None


def in_columns(events: Iterator[Op]) -> Events | None:
    """Put events whose values are JSON into columns, by way of their lines; None if they are not all scanned."""
    encode = msgspec.json.Encoder(decimal_format="number").encode_lines
    with suppress(*_GIVING_UP):
        if IS_COMPILED:
            reading = _OpReader().read_buffers(lambda _size: encode(islice(events, _EVENTS_PER_BUFFER)))
            return cast("Events", reading.lines)
    return None


def _readers(form: str, where: Where, mapping: FieldMapping, order: str) -> Iterator[_Reader]:
    """Yield the scanners to try, the fastest first. Most are faster than the general reader only if compiled."""
    skims, has_standard_fields = (
        mapping.terms is None,
        not mapping.needs_records and PAIRS not in mapping.ignored,
    )
    if has_standard_fields and form == plume.FORMAT and order in {"auto", "lines"}:
        yield _PlumeReader(where)
    if has_standard_fields and form == "jsonl" and IS_COMPILED:
        yield _JsonReader(where, mapping.ignored, skims=skims)
    if has_standard_fields and form == "edn":
        yield _EdnReader(where, mapping.ignored, skims=skims)
    if form in {"edn", "jsonl", "json"} and IS_COMPILED:
        yield _LayoutReader(where, form, mapping)
    if form == "csv" and IS_COMPILED:
        yield _TableReader(where, mapping)
    if has_standard_fields and form == "edn" and mapping.terms is None:
        yield _EdnReader(where, mapping.ignored, skims=False, is_last_resort=True)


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


def _lexer(events: EventTable, form: str) -> Lexer:
    parse_string = _parse_edn_string if form == "edn" else msgspec.json.decode
    return Lexer(events, form == "edn", form in {"edn", "json"}, parse_string, number)


def _parse_edn_string(literal: bytes) -> Any:
    (text,) = read_forms(literal.decode())
    return text


class _Reader:
    """The base of all scanners, which feeds them one buffer at a time."""

    scan: Callable[[bytes, int], int]

    def __init__(self, where: Where) -> None:
        self.where = where
        self.table = EventTable()
        #: By position, the events that the general reader parsed for the scanner.
        self.encoded: dict[int, Op] = {}

    def read(self, file: IO[bytes]) -> Reading:
        return self.read_buffers(file.read)

    def read_buffers(self, read: Callable[[int], bytes]) -> Reading:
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
        return self.reading()

    def read_record(self, data: bytes, at: int) -> int:
        """Read what the scanner stopped at, and return the offset after it; -1 if the buffer cuts it off."""
        raise NotImplementedError

    def reading(self) -> Reading:
        """Return the events, once all input was scanned."""
        raise NotImplementedError


class _PlumeReader(_Reader):
    def __init__(self, where: Where) -> None:
        super().__init__(where)
        self.scanner = PlumeScanner(self.table)
        self.scan = self.scanner.scan

    def read_record(self, data: bytes, at: int) -> int:
        if data.find(b"\n", at) >= 0:
            raise UnusualError
        return -1

    def reading(self) -> Reading:
        self.scanner.finish()
        if not self.table.label.size:
            raise UnusualError
        return Reading(
            Events(self.table, {}), plume.FORMAT, where=self.where, regular=True, metadata=Metadata(initial=0)
        )


class _LayoutReader(_Reader):
    """The scanner for records of any layout."""

    def __init__(self, where: Where, form: str, mapping: FieldMapping) -> None:
        from splitbrain.checkers.interpret.scanning.layouts import ScannedRecords  # noqa: PLC0415 - most files do not need it

        super().__init__(where)
        self.form = form
        self.lexer = _lexer(self.table, form)
        self.records = ScannedRecords(self.lexer, form, mapping)
        self.scan = self.records.scan
        self.brackets = b""  # around the records, as far as they were read
        self.count_at_bracket = 0

    def read(self, file: IO[bytes]) -> Reading:
        header = _read_header(file) if self.form == "jsonl" else NO_HEADER
        return with_header(super().read(file), header)

    def read_record(self, data: bytes, at: int) -> int:
        first, count = data[at : at + 1], len(self.records)
        if first == b";" and self.form == "edn":
            return data.find(b"\n", at)
        # Accept one bracket before the first record, and one more after records; `reading` checks that they match.
        if first in b"[]()" and len(self.brackets) == (count > 0):
            self.brackets, self.count_at_bracket = self.brackets + first, count
            return at + 1
        end = self.lexer.map_end(at)
        if end >= 0 and data[end:-1].strip():  # else the buffer may have cut off the record or its separator
            raise UnusualError
        return -1

    def reading(self) -> Reading:
        scanner = self.records.scanner
        # JSON needs a closed array, EDN may have a vector or a list, and the other formats have no brackets.
        allowed = {"json": [b"[]"] * scanner.is_closed, "edn": [b"", b"[]", b"()"]}.get(self.form, [b""])
        # No record may follow the closing bracket.
        if self.brackets not in allowed or self.count_at_bracket not in {0, len(self.records)}:
            raise UnusualError
        return self.records.reading(self.where)


class _TableReader(_LayoutReader):
    """The scanner for CSV, whose rows are translated to JSON."""

    def __init__(self, where: Where, mapping: FieldMapping) -> None:
        super().__init__(where, "csv", mapping)
        self.mapping = mapping

    def read(self, file: IO[bytes]) -> Reading:
        start = file.tell()
        first_buffer = file.read(BUFFER_BYTES)
        header_position = table.header_of(first_buffer.decode(errors="replace"), self.mapping)
        if header_position is None:
            raise UnusualError
        buffer_count = file.seek(0, io.SEEK_END) // BUFFER_BYTES
        file.seek(start)
        # The position is the header's line number and its separator.
        head, separator = (
            [file.readline(BUFFER_BYTES).decode() for _ in range(header_position[0] + 1)],
            header_position[1],
        )
        names = table.names_in(head[-1], separator)
        has_unusual_header = any(
            line.count('"') % 2 or "\r" in line.rstrip() or not line.endswith("\n") for line in head
        )
        if has_unusual_header or len(set(names)) < len(names) or not self._ends_whole(file, names, separator):
            raise UnusualError
        scanner = self.records.scanner
        for name in names:
            scanner.add_column(name)
        # Room for about all cells saves the copies of growing.
        scanner.layouts.values.allocate(buffer_count * first_buffer.count(separator.encode()))
        rows = JsonRows(file, names, separator)
        reading = self.read_buffers(rows.read)
        # A word such as NULL was read as null. If a write has it, it may be a real value.
        # With a user-defined model, the events do not show that, because other fields take the place of a null value.
        if rows.has_null_words and self.mapping.terms:
            raise UnusualError
        samples = History(reading.lines).samples if rows.has_null_words else ()
        if any(op.type == "invoke" and op.value is None and table.may_write(op.f) for op in samples):
            raise UnusualError
        return reading

    @staticmethod
    def _ends_whole(file: IO[bytes], names: list[str], separator: str) -> bool:
        """Whether the last row plainly has all its cells. The file position is kept."""
        start = file.tell()
        file.seek(max(start, file.seek(0, io.SEEK_END) - BUFFER_BYTES))
        tail = file.read().rpartition(b"\n")[2].decode()
        file.seek(start)
        rows = [row for _, row in rows_of([tail], separator, 0, "")]
        return not ends_in_cut_row(tail, [names, *rows])


class _MapReader(_Reader):
    """The base of the scanners for events with the standard field names, in JSON lines or EDN."""

    def __init__(self, where: Where, form: str, ignored: frozenset[str], *, skims: bool) -> None:
        super().__init__(where)
        self.lexer = _lexer(self.table, form)
        self.scanner = Scanner(self.lexer, skims)
        self.scan = self._scan
        #: `Scanner.filled` when it was last examined: a bit for each skimmed field that has had a value.
        self._filled = 0
        self._ignored = ignored
        #: The paths of the annotations and ignored fields on the events of clients.
        self.annotations: dict[str, None] = {}

    def _scan(self, data: bytes, start: int) -> int:
        end = self.scanner.scan(data, start)
        if self.scanner.filled != self._filled:  # give up early
            self._filled = self.scanner.filled
            self.note_skimmed()
        return end

    def _is_ignored(self, path: str) -> bool:
        return not self._ignored.isdisjoint((path, path.partition(".")[0]))

    def note_skimmed(self) -> None:
        """Add the skimmed fields to `annotations`, or raise `UnusualError` if their values may matter."""
        # The column is flat: for each field, its parent's number (-1 at the top level), then the code of its name.
        pairs = iter(self.scanner.paths.column().tolist())
        paths: list[str] = []
        for bit, (parent, code) in enumerate(zip(pairs, pairs, strict=True)):
            name = field_of(self.table.decode_value(code))
            path = name if parent < 0 else f"{paths[parent]}.{name}"
            # An exception counts even if it is a map without values.
            is_filled = self.scanner.filled >> bit & 1 or path == "exception"
            if (
                path in paths
                or is_known(path)
                or (is_filled and not (is_annotation(path) or self._is_ignored(path)))
            ):
                raise UnusualError
            paths.append(path)
            if is_filled:
                self.annotations.setdefault(path)

    def add(self, op: Op, *, has_index: bool, has_time: bool) -> None:
        """Add an event that the general reader has read."""
        self.encoded[self.table.label.size] = op
        self.scanner.indexed += has_index
        self.scanner.timed += has_time
        if not self.table.encode(op):
            raise UnusualError

    def is_too_slow(self) -> bool:
        """Whether so many records were not scanned that another reader is faster."""
        return len(self.encoded) > max(_UNSCANNED_MAX, self.table.label.size // 4)

    def events(self) -> Events:
        count = self.table.label.size
        if not count or self.scanner.indexed not in {0, count}:
            raise UnusualError
        return Events(self.table, self.encoded)

    def is_in_order(self, reading: Reading, order: str) -> bool:
        """Whether `checkers.interpret.order` would leave the events as they are, without an assumption."""
        times = self.table.time.column()
        agrees_with_times = not self.scanner.timed or is_rising(times, 0 if reading.timed else 1)
        # Whether the indexes decide the order.
        is_stated = order == "auto" and reading.numbered and (reading.timed or is_rising(times, 0))
        return (
            order in {"auto", "lines"}
            and is_rising(self.table.index.column(), 1)
            and (is_stated or agrees_with_times)
        )

    def complete(self, reading: Reading, events: Events) -> Reading | None:
        """Return the reading, if nothing is left to interpret but the order and the keys in values."""
        samples, has_times = events.samples, self.scanner.timed == len(events)
        # Give up if only some events have a time and none an index, if a client has a name instead of a number, or if
        # there are no invocations.
        if (
            (self.scanner.timed and not has_times and not self.scanner.indexed)
            or any(type(op.process) is not int and (is_client(op) or may_be_client(op)) for op in samples)
            or not any(op.type == "invoke" and is_client(op) for op in samples)
        ):
            return None
        if self.scanner.paths.size:
            self.note_skimmed()
            unused = tuple(on_annotation(path) for path in self.annotations if not self._is_ignored(path))
            reading = replace(reading, assumptions=unused, is_skimmed=True)
        times = self.table.time.column() if has_times and reading.format == "edn" else None
        reading = replace(reading, times=times, numbered=self.scanner.indexed > 0, is_complete=True)
        return (
            None if needs_interpretation(samples) or may_have_bounds(self.annotations, samples) else reading
        )


class _JsonReader(_MapReader):
    def __init__(self, where: Where, ignored: frozenset[str], *, skims: bool) -> None:
        super().__init__(where, "jsonl", ignored, skims=skims)
        self.header = NO_HEADER

    def read(self, file: IO[bytes]) -> Reading:
        self.header = _read_header(file)
        return super().read(file)

    def read_record(self, data: bytes, at: int) -> int:
        end = data.find(b"\n", at)
        if end < 0:
            return -1
        decoded = native.decode_usual_line(data[at:end], self.table.label.size, self.annotations.keys())
        if decoded is None or self.is_too_slow():
            raise UnusualError
        op, has_index, has_time = decoded
        self.add(op, has_index=has_index, has_time=has_time)
        return end

    def reading(self) -> Reading:
        events = self.events()
        is_timed = count_of(self.table.time.column(), 0) < len(events)
        reading = self.complete(Reading(events, "jsonl", where=self.where, timed=is_timed), events)
        if reading is None or self.scanner.timed not in {0, len(events)}:
            raise UnusualError
        return with_header(reading, self.header)


class _OpReader(_Reader):
    """The scanner for the lines of events that are already interpreted."""

    def __init__(self) -> None:
        super().__init__("event {}".format)
        self.scan = Scanner(_lexer(self.table, "jsonl"), False).scan

    def read_record(self, data: bytes, at: int) -> int:
        if data.find(b"\n", at) >= 0:
            raise UnusualError
        return -1

    def reading(self) -> Reading:
        return Reading(Events(self.table, {}), "memory")


class _EdnReader(_MapReader):
    def __init__(
        self, where: Where, ignored: frozenset[str], *, skims: bool, is_last_resort: bool = False
    ) -> None:
        super().__init__(where, "edn", ignored, skims=skims)
        self.is_last_resort = is_last_resort
        self.closer = b""  # of the list or vector around the maps
        self.extras: dict[int, dict[str, Any]] = {}

    def read_record(self, data: bytes, at: int) -> int:
        first = data[at : at + 1]
        if first == b";":
            return data.find(b"\n", at)
        if first == self.closer or (first in _CLOSERS and not self.closer):
            self.closer = _CLOSERS.get(first, b"")
            return at + 1
        if not _EDN_MAP.match(data, at):
            if len(data) - at > 100:  # else the buffer may have cut off a tag
                raise UnusualError
            return -1
        end = self.lexer.map_end(at)
        if end >= 0:
            (record,) = read_forms(data[at:end].decode())
            self._add_record(record)
        return end

    def _add_record(self, record: Any) -> None:
        if not isinstance(record, dict) or (self.is_too_slow() and not self.is_last_resort):
            raise UnusualError
        place, fields = self.table.label.size, with_normal_names(record)
        if "time_ns" in fields or any(type(fields.get(name, 0)) is not int for name in ("index", "time")):
            raise UnusualError
        self.add(operation(fields, place, ""), has_index="index" in fields, has_time="time" in fields)
        if not has_only(fields, FIELDS, self.annotations.keys()):
            self.extras[place] = fields

    def _collect_extras(self) -> None:
        """Add the other fields of the scanned records to `extras`."""
        # The column is flat: an event's position, the code of a field's name, and the code of its value.
        triples = iter(self.scanner.extras.column())
        decode = self.table.decode_value
        names: dict[int, str] = {}
        for place, name, value in zip(triples, triples, triples, strict=True):
            field = names.get(name) or names.setdefault(name, field_of(decode(name)))
            if field in FIELDS or field in self.extras.setdefault(place, {}):
                raise UnusualError
            self.extras[place][field] = decode(value)

    def reading(self) -> Reading:
        events = self.events()
        self._collect_extras()
        names = set().union(*self.extras.values()) - FIELDS
        # Give up if the list is not closed, or if the extra fields hold times or make the records whole operations.
        if self.closer or any(map(column_of, names)) or is_span(dict.fromkeys(names | {"time"})):
            raise UnusualError
        reading = Reading(events, "edn", where=self.where, bare_mismatch=True)
        only_non_clients_have_extras = all(
            place in self.encoded and not is_client(events[place]) for place in self.extras
        )
        complete = self.complete(reading, events) if only_non_clients_have_extras else None
        if complete is not None:
            return complete
        if not self.is_last_resort or self.scanner.timed not in {0, len(events)}:
            raise UnusualError
        # The last resort: return objects, with their extra fields left to be interpreted.
        extras: dict[str, list[Any]] = {}
        for place in sorted(self.extras):
            add_extras(extras, self.extras[place], place, len(events))
        times = self.table.time.column().tolist() if self.scanner.timed else [None] * len(events)
        return replace(
            reading, lines=list(events), times=times, numbered=self.scanner.indexed > 0, extras=extras
        )
