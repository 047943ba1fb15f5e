"""The scanners for plain events, in JSON lines, EDN and Jepsen's logs. They parse an odd record by itself."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import IO, Any

import msgspec

from splitbrain.checkers.compiled.arrays import counting, inverse
from splitbrain.checkers.compiled.scanner import Scanner
from splitbrain.checkers.formats import jepsen, jsonl, nesting
from splitbrain.checkers.formats.edn import read_forms
from splitbrain.checkers.history import History, Op
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.origin import Origin
from splitbrain.checkers.interpret.clients import may_be_client
from splitbrain.checkers.interpret.layout import Layout, cells_of
from splitbrain.checkers.interpret.names import field_of
from splitbrain.checkers.interpret.order import EventOrder
from splitbrain.checkers.interpret.plain_events import layout_of, needs_rules, plain_event
from splitbrain.checkers.interpret.reader import Reading
from splitbrain.checkers.interpret.records import UnusualError
from splitbrain.checkers.interpret.scanning.buffers import File, Reader, last_line, lexer_for
from splitbrain.checkers.interpret.statement_tags import may_have_statements
from splitbrain.checkers.interpret.words import is_nemesis

#: The next reader is tried once so many records, and more than a quarter of all, were not scanned.
_UNSCANNED_MAX = 1000
_EDN_MAP = re.compile(rb"(?:#[A-Za-z][\w./]*+\s*+)?\{")
_CLOSERS = {b"[": b"]", b"(": b")"}


class PlainReader(Reader):
    """The scanner for plain events, in JSON lines or EDN. As the last resort, it parses any number of odd records."""

    def __init__(self, file: File, *, is_last_resort: bool = False) -> None:
        super().__init__()
        self.file, self.is_last_resort = file, is_last_resort
        self.lexer = lexer_for(self.table, "jsonl" if file.form == "jsonl" else "edn")
        self.scanner = Scanner(self.lexer, self._may_skim)
        self.scan = self.scanner.scan
        self.is_edn = file.form != "jsonl"
        self.closer = b""  # of the list or vector around the maps
        #: By position, the events that were parsed for the scanner.
        self.encoded: dict[int, Op] = {}
        #: The path of each field that the scanner has met, and the ignored fields of the parsed events.
        self._paths: list[str] = []
        self._annotations: dict[str, None] = {}
        self._layouts: dict[tuple[str, ...], Layout] = {}

    def _start(self, stream: IO[bytes]) -> tuple[Reading, Callable[[int], bytes]]:
        return (self.file.reading(), stream.read) if self.is_edn else self.file.json_lines(stream)

    def read(self, stream: IO[bytes]) -> History:
        self.reading, read = self._start(stream)
        self.is_jepsen = self.is_edn or self.reading.is_native
        self.read_buffers(read)
        count, scanner = self.table.label.size, self.scanner
        if not count or self.closer or not {scanner.indexed, scanner.timed} <= {0, count}:
            raise UnusualError
        events = Events(self.table, self.encoded)
        if may_have_statements({op.f for op in events.samples}, self.reading.mapping.ignored):
            raise UnusualError
        for op in events.samples:
            if may_be_client(op):
                raise UnusualError
            if not self.reading.is_as_recorded and needs_rules(op, is_jepsen=self.is_jepsen):
                raise UnusualError
        self.reading.unread_fields |= self._unread_fields()
        return self._history(events)

    def _unread_fields(self) -> set[str]:
        """Return the top-level fields that had a value which was not read, unless the user ignores them."""
        paths = list(self._annotations)
        for bit, path in enumerate(self._paths):
            if not self.scanner.seen >> bit & 1 or self._is_ignored(path):
                continue
            if self.scanner.filled >> bit & 1 or self._is_in_a_value(path):
                paths.append(path)
        return {path.partition(".")[0] for path in paths}

    def _history(self, events: Events) -> History:
        old = self.table
        ordering = EventOrder(
            index=old.index.column() if self.scanner.indexed else None,
            time=old.time.column() if self.scanner.timed else None,
            process=old.process.column(),
            label=old.label.column(),
            has_own_clock=not self.is_edn,
            is_jepsen=self.is_edn,
            questions=self.reading.questions,
        )
        index, time, locator = self.reading.settle(ordering)
        if ordering.places is not None or ordering.has_new_indexes:
            order = counting(0, len(index)) if ordering.places is None else ordering.places
            places = inverse(order)
            moved = {
                places[place]: msgspec.structs.replace(
                    op,
                    index=index[place],
                    process=ordering.process[place] if type(op.process) is int else op.process,
                )
                for place, op in self.encoded.items()
            }
            events = Events(old.reordered(order, index, time, ordering.process), dict(sorted(moved.items())))
        self.reading.origin = Origin(name_field="f", result_field="value")
        self.reading.keep_open_cell(self._layout(("value",)), index[-1])
        return self.reading.history(events, locator)

    def _is_ignored(self, path: str) -> bool:
        return not self.file.mapping.ignored.isdisjoint((path, path.partition(".")[0]))

    def _is_in_a_value(self, path: str) -> bool:
        """Whether a field is the member of a map that counts as one value, and so is not null if the member is."""
        outer, dot, inner = path.partition(".")
        return bool(dot) and outer in cells_of({outer: {inner: None}}, self.file.mapping, self.file.source)

    def _layout(self, paths: tuple[str, ...]) -> Layout:
        if paths not in self._layouts:
            self._layouts[paths] = layout_of(paths, self.file.mapping)
        return self._layouts[paths]

    def _may_skim(self, number: int) -> bool:
        """Whether the values of the scanner's newest field cannot matter."""
        # The column is flat: for each field, its parent's number (-1 at the top level), then the code of its name.
        parent, code = self.scanner.paths.column()[2 * number : 2 * number + 2].tolist()
        name = field_of(self.table.decode_value(code))
        path = name if parent < 0 else f"{self._paths[parent]}.{name}"
        self._paths.append(path)
        layout = self._layout((path,))
        return (
            self._is_ignored(path) or path in layout.annotations or (self.is_edn and path in layout.unknown)
        )

    def read_record(self, data: bytes, at: int) -> int:
        if not self.is_edn:
            end = data.find(b"\n", at)
            if end >= 0:
                nesting.check_json_lines(data[at:end], "")
                self._add(jsonl.any_decoder.decode(data[at:end]))
            return end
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
            self._add(record)
        return end

    def _add(self, record: Any) -> None:
        """Add an event that the scanner has left to the parser."""
        place = self.table.label.size
        is_too_slow = len(self.encoded) > max(_UNSCANNED_MAX, place // 4)
        if not isinstance(record, dict) or (is_too_slow and not self.is_last_resort):
            raise UnusualError
        cells = cells_of(record, self.file.mapping, self.file.source)
        layout = self._layout(tuple(path for path, cell in cells.items() if cell is not None))
        op, time = plain_event(layout, cells, place), cells.get("time" if self.is_edn else "time_ns")
        if op is None or layout.has("time") != (type(time) is int):
            raise UnusualError
        if layout.unknown and not self.is_edn:
            raise UnusualError
        if not is_nemesis(op.process):
            for path in (*layout.annotations, *layout.unknown):
                if cells[path] != {}:
                    self._annotations[path] = None
        self.encoded[place] = msgspec.structs.replace(op, time_ns=time or 0)
        self.scanner.indexed += layout.has("index")
        self.scanner.timed += layout.has("time")
        if not self.table.encode(self.encoded[place]):
            raise UnusualError


class LogReader(PlainReader):
    """The scanner for a Jepsen log. It parses any number of other lines."""

    def __init__(self, file: File) -> None:
        super().__init__(file, is_last_resort=True)
        self.scan = self._scan
        self._lines = jepsen.LogLines()
        self._skipped = 0

    def _scan(self, data: bytes, start: int) -> int:
        if self._lines.logger is None:  # the parser reads up to the first event, which shows the logger
            return start
        return self.scanner.scan_log(data, start, self._lines.logger.encode())

    def _start(self, stream: IO[bytes]) -> tuple[Reading, Callable[[int], bytes]]:
        tail = last_line(stream)
        log = jepsen.parse_log(tail, "") if tail else None  # without a newline, it may be cut
        if log is not None and log.truncation:
            raise UnusualError
        return self.file.reading(open_cell=log.open_cell if log else None), stream.read

    def read_record(self, data: bytes, at: int) -> int:
        end = data.find(b"\n", at) + 1
        line = data[at:end].decode()
        if (row := self._lines.row(line)) is not None:
            self._add(dict(zip(jepsen.COLUMNS, row, strict=True)))
        elif line.strip():
            self._skipped += 1
        return end or -1

    def _history(self, events: Events) -> History:
        self.reading.skip_lines(self._skipped)
        return super()._history(events)
