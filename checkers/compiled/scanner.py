"""Scans JSON lines, EDN maps and Jepsen's logs directly into an `EventTable`, without creating Python objects.

It reads only client events whose values `checkers.compiled.lexer` supports. It stops before any other record, which
`checkers.interpret.scanning` then passes to the general reader, and before a record that the buffer cuts off. To *skim*
a field is to validate its value and record its name, without storing the value.

`checkers.compiled.events` defines the terms. A *code* is the integer that stands for a value (`OPAQUE` if there is
none). A *label* packs an event's type, its flags and three *words*: the numbers of its f, error and node.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Bytes, Vector
from splitbrain.checkers.compiled.events import (
    ERROR_SHIFT,
    F_SHIFT,
    FAIL,
    FALSE,
    FINAL,
    HAS_REVISION,
    INFO,
    INVOKE,
    NIL,
    NO_WORD,
    NODE_SHIFT,
    OK,
    OPAQUE,
    TEXT,
    TRUE,
    WORD_MASK,
    EventTable,
)
from splitbrain.checkers.compiled.lexer import (
    CARRIAGE_RETURN,
    CLOSE_MAP,
    COLON,
    COMMA,
    NEWLINE,
    NO_INTEGER,
    OPEN_MAP,
    QUOTE,
    SPACE,
    TAB,
    Lexer,
)

#: Field names and event types, with their bytes packed into an integer, as `Lexer.name` returns them.
_INDEX, _TIME, _TIME_NS, _PROCESS, _TYPE, _F = map(
    int.from_bytes, b"index time time_ns process type f".split()
)
_KEY, _VALUE, _ERROR, _NODE, _REVISION = map(int.from_bytes, b"key value error node revision".split())
_FINAL, _INVOKE, _OK, _FAIL, _INFO = map(int.from_bytes, b"final invoke ok fail info".split())

#: A bit for each field, to detect missing and repeated ones.
_HAS_INDEX, _HAS_TIME, _HAS_PROCESS, _HAS_TYPE, _HAS_F, _HAS_KEY = 1, 2, 4, 8, 16, 32
_HAS_VALUE, _HAS_ERROR, _HAS_NODE, _HAS_REVISION, _HAS_FINAL, _HAS_EXTRA = 64, 128, 256, 512, 1024, 2048
_REQUIRED = _HAS_PROCESS | _HAS_TYPE | _HAS_F

#: Limits of skimming: the distinct fields of a file, and the fields of a nested map.
_PATHS_MAX, _NESTED_MAX = 60, 8


class Scanner:
    """Appends the events of successive buffers to a table.

    Args:
        lexer: the lexer for the file's format.
        may_skim: takes the number of a new one of `paths`, and tells whether its values cannot matter.

    Attributes:
        indexed: the number of events with an index. An event without one gets its position.
        timed: the number of events with a time.
        paths: for each distinct skimmed field, the number of the enclosing field or -1, and the code of its name.
        seen: a bit for each of `paths` that an event had.
        filled: a bit for each of `paths` that had a value other than null or a map.
    """

    indexed: int
    timed: int
    paths: Vector
    seen: int
    filled: int
    _may_skim: Any
    _logger: Bytes
    _skimmable: int  # a bit for each of `paths` that `_may_skim` has accepted
    _seen_paths: int  # a bit for each of `paths` that the current record has
    _filled_paths: int  # the current record's contribution to `filled`
    _table: EventTable
    _is_edn: bool
    _lexer: Lexer
    # The fields of the current record.
    _index: int
    _time: int
    _process: int
    _label: int
    _key: int
    _value: int
    _revision: int

    def __init__(self, lexer: Lexer, may_skim: Any) -> None:
        self.indexed = self.timed = self.seen = self.filled = self._skimmable = 0
        self.paths, self._may_skim = Vector(), may_skim
        self._lexer, self._table, self._is_edn = lexer, lexer.table, lexer.is_edn

    def scan(self, data: Bytes, start: int) -> int:
        """Read records from `start` on, and return the offset of the first one that was not read."""
        self._lexer.start(data, start)
        while True:
            start, cell_count = self._lexer.next_record(), self._table.cells.size
            if not self._read_record():
                # Undo what the incomplete record added.
                self._table.release_cells(cell_count)
                return start

    def scan_log(self, data: Bytes, start: int, logger: Bytes) -> int:
        """Like `scan`, for the lines of a Jepsen log that have an event without an error.

        `logger` is the text with which their prefix ends; it is empty if they have no prefix.
        """
        self._logger = logger
        while True:
            self._lexer.start(data, start)
            cell_count = self._table.cells.size
            if not self._read_log_line(data):
                self._table.release_cells(cell_count)
                return start
            start = self._lexer.at + 1

    def _read_log_line(self, data: Bytes) -> bool:
        """Read ``PROCESS :type :f value`` after the prefix, and stop at the newline."""
        if len(self._logger) > 0 and not self._pass_logger(data):
            return False
        process = self._lexer.integer()
        if process < 0 or not self._pass_blanks(data) or data[self._lexer.at] != COLON:
            return False
        self._label = 0
        if self._read_label_field(_TYPE) == 0 or not self._pass_blanks(data) or data[self._lexer.at] != COLON:
            return False
        if self._read_label_field(_F) == 0 or not self._pass_blanks(data):
            return False
        start = self._lexer.at
        value = self._lexer.code(0)
        if value == OPAQUE:
            return False
        for at in range(start, self._lexer.at):
            if data[at] == NEWLINE:
                return False
        self._pass_blanks(data)
        self._lexer.at += 1 if data[self._lexer.at] == CARRIAGE_RETURN else 0
        if data[self._lexer.at] != NEWLINE:
            return False
        self._table.add(self._table.label.size, 0, process, self._label, NIL, value)
        return True

    def _pass_blanks(self, data: Bytes) -> bool:
        """Skip spaces and tabs, and return whether there were any."""
        start = self._lexer.at
        while data[self._lexer.at] in (SPACE, TAB):
            self._lexer.at += 1
        return self._lexer.at > start

    def _pass_logger(self, data: Bytes) -> bool:
        """Move past the logger, if it begins a word, after ASCII in which no word begins with a colon."""
        at = self._lexer.at
        while data[at] != COLON:
            length = 0
            while length < len(self._logger) and data[at + length] == self._logger[length]:
                length += 1
            if length == len(self._logger) and data[at + length] == SPACE:
                self._lexer.at = at + length
                return self._pass_blanks(data)
            while SPACE < data[at] < 127:
                at += 1
            if data[at] not in (SPACE, TAB):
                return False
            at += 1
        return False

    def _read_record(self) -> bool:
        """Read one record and append its event; return False if it is unsupported or cut off."""
        if not self._lexer.to_map():
            return False
        self._lexer.at += 1
        table: EventTable = self._table
        self._index = table.label.size
        self._time = self._label = self._key = self._value = seen_fields = 0
        self._seen_paths = self._filled_paths = 0
        while True:
            field_bit = self._read_field()
            if field_bit == 0 or field_bit & seen_fields != 0:
                return False
            seen_fields |= field_bit & ~_HAS_EXTRA  # unknown fields share one bit, so they may repeat
            byte = self._lexer.next_byte()
            if byte == CLOSE_MAP:
                break
            if not self._is_edn:
                if byte != COMMA:
                    return False
                self._lexer.at += 1
        self._lexer.at += 1
        if seen_fields & _REQUIRED != _REQUIRED or (not self._is_edn and self._lexer.next_byte() != NEWLINE):
            return False
        self.seen |= self._seen_paths
        self.filled |= self._filled_paths
        self.indexed += seen_fields & _HAS_INDEX  # `_HAS_INDEX` is 1
        self.timed += 1 if seen_fields & _HAS_TIME != 0 else 0
        if self._label & HAS_REVISION != 0:
            table.revision.reserve(table.label.size + 1)
            table.revision.items[table.label.size] = self._revision
        table.add(self._index, self._time, self._process, self._label, self._key, self._value)
        return True

    def _read_field(self) -> int:
        """Read a name and its value; return the field's `_HAS_` bit, or 0 if the field cannot be read."""
        self._lexer.next_byte()
        start = self._lexer.at
        name = self._lexer.name()
        end = self._lexer.at
        if name < 0 or not self._lexer.to_value():
            return 0
        if name == _INDEX:
            self._index = self._lexer.integer()
            return 0 if self._index == NO_INTEGER else _HAS_INDEX
        if name == (_TIME if self._is_edn else _TIME_NS):
            self._time = self._lexer.integer()
            return 0 if self._time == NO_INTEGER else _HAS_TIME
        if name == _PROCESS:
            self._process = self._lexer.integer()
            return 0 if self._process == NO_INTEGER else _HAS_PROCESS
        if name == _VALUE:
            self._value = self._lexer.code(0)
            return 0 if self._value == OPAQUE else _HAS_VALUE
        if name == _KEY:
            self._key = self._lexer.code(0)
            return 0 if self._key == OPAQUE else _HAS_KEY
        if name in (_TYPE, _F, _ERROR, _NODE, _REVISION, _FINAL):
            return self._read_label_field(name)
        return _HAS_EXTRA if self._skim(-1, start, end) else 0

    def _skim(self, parent: int, start: int, end: int) -> bool:
        """Skip the value of the field whose name lies between these offsets, and record its path."""
        quote_width = 0 if self._is_edn else 1
        name = 4 * self._table.texts.number(self._lexer.data, start + quote_width, end - quote_width) + TEXT
        # Look the field up in `paths`, which has two entries for each path. `bit` is ``1 << path``.
        path, bit = 0, 1
        while 2 * path < self.paths.size:
            if self.paths.items[2 * path] == parent and self.paths.items[2 * path + 1] == name:
                break
            path += 1
            bit *= 2
        if path == _PATHS_MAX or self._seen_paths & bit != 0:
            return False
        if 2 * path == self.paths.size:
            self.paths.append(parent)
            self.paths.append(name)
            self._skimmable |= bit if self._may_skim(path) else 0
        if self._skimmable & bit == 0:
            return False
        self._seen_paths |= bit
        byte = self._lexer.data[self._lexer.at]
        if byte == OPEN_MAP:
            return parent < 0 and self._skim_map(path)
        self._filled_paths |= bit
        if self._lexer.skim():
            return True
        value = self._lexer.code(0)
        if value == NIL:
            self._filled_paths ^= bit
        return value != OPAQUE

    def _skim_map(self, path: int) -> bool:
        """Skim the fields of a nested map, which is the value of the field `path`."""
        self._lexer.at += 1
        count = 0
        while self._lexer.next_byte() != CLOSE_MAP:
            if count > 0 and not self._lexer.pass_comma():
                return False
            count += 1
            start = self._lexer.at
            if count > _NESTED_MAX or self._lexer.name() < 0:
                return False
            end = self._lexer.at
            if not self._lexer.to_value() or not self._skim(path, start, end):
                return False
        self._lexer.at += 1
        return True

    def _read_label_field(self, name: int) -> int:
        """Read the value of a field that belongs to the label; return the field's bit, or 0."""
        if name == _TYPE:
            word = self._lexer.name()
            if word not in (_INVOKE, _OK, _FAIL, _INFO):
                return 0
            self._label |= (
                INVOKE if word == _INVOKE else OK if word == _OK else FAIL if word == _FAIL else INFO
            )
            return _HAS_TYPE
        if name == _REVISION:
            self._revision = self._lexer.integer()
            self._label |= HAS_REVISION
            return 0 if self._revision == NO_INTEGER else _HAS_REVISION
        if name == _FINAL:
            flag = self._lexer.constant()
            self._label |= FINAL if flag == TRUE else 0
            return _HAS_FINAL if flag in (TRUE, FALSE) else 0
        word = self._read_word()
        if word < 0 or word > WORD_MASK or (word == NO_WORD and name == _F):
            return 0
        self._label |= word << (F_SHIFT if name == _F else ERROR_SHIFT if name == _ERROR else NODE_SHIFT)
        return _HAS_F if name == _F else _HAS_ERROR if name == _ERROR else _HAS_NODE

    def _read_word(self) -> int:
        """Read null, or a word that needs no trimming, and return its number, or -1."""
        if self._lexer.data[self._lexer.at] not in (QUOTE, COLON):
            return NO_WORD if self._lexer.constant() == NIL else -1
        start = self._lexer.at + 1
        end = self._lexer.text_end()
        if end <= start or self._lexer.data[start] in (SPACE, COLON) or self._lexer.data[end - 1] == SPACE:
            return -1
        return self._table.words.number(self._lexer.data, start, end)


use_compiled(globals())
