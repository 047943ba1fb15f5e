"""The scanner that reads JSON lines and EDN maps straight into an `EventTable`.

It reads only the common case: the events of clients, with values made of integers, ASCII strings without escapes,
keywords, constants and lists. It stops before any other record, and before one that the buffer cuts off;
`checkers.formats.scanning` reads that record with the general reader, or fetches more. A buffer ends with a zero byte,
which no rule accepts.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Bytes, Vector
from splitbrain.checkers.compiled.events import (
    DEPTH_MAX,
    ERROR_SHIFT,
    F_SHIFT,
    FAIL,
    FALSE,
    FINAL,
    HAS_REVISION,
    INFO,
    INTEGER,
    INTEGER_MAX,
    INVOKE,
    LIST,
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

_TAB, _NEWLINE, _RETURN, _SPACE, _QUOTE, _HASH, _COMMA, _MINUS = b'\t\n\r "#,-'
_ZERO, _NINE, _COLON, _SEMICOLON, _BACKSLASH, _LETTER_A, _LETTER_Z = b"09:;\\az"
_OPEN_LIST, _CLOSE_LIST, _OPEN_VECTOR, _CLOSE_VECTOR, _OPEN_MAP, _CLOSE_MAP = b"()[]{}"
_POINT = ord(".")

#: Names of at most eight ASCII characters, as integers.
_INDEX, _TIME, _TIME_NS, _PROCESS, _TYPE, _F = map(
    int.from_bytes, b"index time time_ns process type f".split()
)
_KEY, _VALUE, _ERROR, _NODE, _REVISION = map(int.from_bytes, b"key value error node revision".split())
_FINAL, _INVOKE, _OK, _FAIL, _INFO = map(int.from_bytes, b"final invoke ok fail info".split())
_NULL, _NIL, _TRUE, _FALSE = map(int.from_bytes, b"null nil true false".split())

_HAS_INDEX, _HAS_TIME, _HAS_PROCESS, _HAS_TYPE, _HAS_F, _HAS_KEY = 1, 2, 4, 8, 16, 32
_HAS_VALUE, _HAS_ERROR, _HAS_NODE, _HAS_REVISION, _HAS_FINAL, _HAS_EXTRA = 64, 128, 256, 512, 1024, 2048
_REQUIRED = _HAS_PROCESS | _HAS_TYPE | _HAS_F

#: Classes of bytes, as bits.
_IN_STRING, _IN_KEYWORD, _ENDS_ATOM, _BLANK = 1, 2, 4, 8
_NO_INTEGER = -((1 << 63) - 1)
_LAST_BEFORE_OVERFLOW = 9 * 10**17
#: Limits of skimming: the distinct fields of a file, the fields of a nested map, and consecutive digits.
_PATHS_MAX, _NESTED_MAX, _DIGITS_MAX = 60, 8, 30


def _byte_classes(is_edn: bool) -> Any:
    classes: Any = bytearray(256)
    for byte in range(_SPACE, 127):
        classes[byte] = 0 if byte in (_QUOTE, _BACKSLASH) else _IN_STRING
        if chr(byte).isalnum() or chr(byte) in "_-.?!*+/<>=":
            classes[byte] |= _IN_KEYWORD
    for byte in b" \t\r\n,]})":
        classes[byte] |= _ENDS_ATOM
    blanks: Bytes = b" \t\r\n," if is_edn else b" \t\r"
    for n in range(len(blanks)):
        classes[blanks[n]] |= _BLANK
    return classes


class Scanner:
    """Appends the events of successive buffers to a table.

    Attributes:
        indexed: the number of events with an index. One without gets its place.
        timed: the number of events with a time.
        extras: for each other field of an EDN map, the event's place and the codes of the name and the value.
        skims: whether the values of other fields are only validated. They may then be decimals and flat maps too.
        paths: for each distinct skimmed field, the number of the field around it or -1, and the code of its name.
        filled: a bit for each of `paths` that had a value other than null or a map.
    """

    indexed: int
    timed: int
    extras: Vector
    skims: bool
    paths: Vector
    filled: int
    _seen_paths: int  # of the current record, as bits
    _filled_paths: int
    _table: EventTable
    _is_edn: bool
    _classes: Bytes
    _tag: Bytes
    _data: Bytes
    _at: int
    _stack: Vector  # the elements of the lists that are open
    _index: int
    _time: int
    _process: int
    _label: int
    _key: int
    _value: int
    _revision: int

    def __init__(self, table: EventTable, is_edn: bool, skims: bool) -> None:
        self.indexed = self.timed = self.filled = 0
        self.skims = skims
        self.paths = Vector()
        self.extras = Vector()
        self._table = table
        self._is_edn = is_edn
        self._classes = _byte_classes(is_edn)
        self._tag = b"#jepsen.history.Op"
        self._stack = Vector()

    def scan(self, data: Bytes, start: int) -> int:
        """Read records from `start` on, and return the offset of the first one that was not read."""
        self._data = data
        self._at = start
        while True:
            while self._next_byte() == _NEWLINE:
                self._at += 1
            start, cells, extras = self._at, self._table.cells.size, self.extras.size
            if not self._record():
                self._table.cells.size, self.extras.size, self._stack.size = cells, extras, 0
                return start

    def map_end(self, start: int) -> int:
        """Return the offset after the EDN map that begins at or after `start`, or -1 if the buffer ends first."""
        depth, at, end = 0, start, len(self._data) - 1
        while at < end:
            byte = self._data[at]
            at += 2 if byte == _BACKSLASH else 1
            if byte == _QUOTE:
                while at < end and self._data[at] != _QUOTE:
                    at += 2 if self._data[at] == _BACKSLASH else 1
                at += 1
            elif byte == _SEMICOLON:
                while at < end and self._data[at] != _NEWLINE:
                    at += 1
            elif byte == _OPEN_MAP:
                depth += 1
            elif byte == _CLOSE_MAP:
                depth -= 1
                if depth <= 0:
                    return at
        return -1

    def _next_byte(self) -> int:
        """Skip blanks, and return the byte after them."""
        at = self._at
        while self._classes[self._data[at]] & _BLANK != 0:
            at += 1
        self._at = at
        return self._data[at]

    def _record(self) -> bool:
        if self._is_edn and self._data[self._at] == _HASH:
            for n in range(len(self._tag)):
                if self._data[self._at] != self._tag[n]:
                    return False
                self._at += 1
        if self._data[self._at] != _OPEN_MAP:
            return False
        self._at += 1
        table: EventTable = self._table
        self._index = table.label.size
        self._time = self._label = self._key = self._value = seen = 0
        self._seen_paths = self._filled_paths = 0
        while True:
            field = self._field()
            if field == 0 or field & seen != 0:
                return False
            seen |= field & ~_HAS_EXTRA
            byte = self._next_byte()
            if byte == _CLOSE_MAP:
                break
            if not self._is_edn:
                if byte != _COMMA:
                    return False
                self._at += 1
        self._at += 1
        if seen & _REQUIRED != _REQUIRED or (not self._is_edn and self._next_byte() != _NEWLINE):
            return False
        self.filled |= self._filled_paths
        self.indexed += seen & _HAS_INDEX
        self.timed += 1 if seen & _HAS_TIME != 0 else 0
        if self._label & HAS_REVISION != 0:
            table.revision.reserve(table.label.size + 1)
            table.revision.items[table.label.size] = self._revision
        table.add(self._index, self._time, self._process, self._label, self._key, self._value)
        return True

    def _field(self) -> int:
        """Read a name and its value; return the field's bit, or 0."""
        self._next_byte()
        start = self._at
        name = self._name()
        end = self._at
        if name < 0 or not self._to_value():
            return 0
        if name == _INDEX:
            self._index = self._integer()
            return 0 if self._index == _NO_INTEGER else _HAS_INDEX
        if name == (_TIME if self._is_edn else _TIME_NS):
            self._time = self._integer()
            return 0 if self._time == _NO_INTEGER else _HAS_TIME
        if name == _PROCESS:
            self._process = self._integer()
            return 0 if self._process == _NO_INTEGER else _HAS_PROCESS
        if name == _VALUE:
            self._value = self._code(0)
            return 0 if self._value == OPAQUE else _HAS_VALUE
        if name == _KEY:
            self._key = self._code(0)
            return 0 if self._key == OPAQUE else _HAS_KEY
        if name in (_TYPE, _F, _ERROR, _NODE, _REVISION, _FINAL):
            return self._label_field(name)
        if self.skims:
            return _HAS_EXTRA if self._skim(-1, start, end) else 0
        value = self._code(0) if self._is_edn else OPAQUE
        if value == OPAQUE:
            return 0
        self.extras.append(self._table.label.size)
        self.extras.append(4 * self._table.texts.number(self._data, start, end) + TEXT)
        self.extras.append(value)
        return _HAS_EXTRA

    def _to_value(self) -> bool:
        """Move from the end of a name to its value."""
        if not self._is_edn:
            if self._next_byte() != _COLON:
                return False
            self._at += 1
        self._next_byte()
        return True

    def _skim(self, parent: int, start: int, end: int) -> bool:
        """Pass the value of the field whose name lies between two offsets, and note its path."""
        quote = 0 if self._is_edn else 1
        name = 4 * self._table.texts.number(self._data, start + quote, end - quote) + TEXT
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
        self._seen_paths |= bit
        byte = self._data[self._at]
        if byte == _OPEN_MAP:
            return parent < 0 and self._skim_map(path)
        self._filled_paths |= bit
        if byte == _QUOTE:
            return self._text_end() >= 0
        if _ZERO <= byte <= _NINE or byte == _MINUS:
            return self._skim_number()
        value = self._code(0)
        if value == NIL:
            self._filled_paths ^= bit
        return value != OPAQUE

    def _skim_map(self, path: int) -> bool:
        self._at += 1
        count = 0
        while self._next_byte() != _CLOSE_MAP:
            if count > 0 and not self._is_edn:
                if self._data[self._at] != _COMMA:
                    return False
                self._at += 1
                self._next_byte()
            count += 1
            start = self._at
            if count > _NESTED_MAX or self._name() < 0:
                return False
            end = self._at
            if not self._to_value() or not self._skim(path, start, end):
                return False
        self._at += 1
        return True

    def _skim_number(self) -> bool:
        if self._data[self._at] == _MINUS:
            self._at += 1
        if self._data[self._at] == _ZERO:
            self._at += 1
        elif not self._skim_digits():
            return False
        if self._data[self._at] == _POINT:
            self._at += 1
            if not self._skim_digits():
                return False
        return self._classes[self._data[self._at]] & _ENDS_ATOM != 0

    def _skim_digits(self) -> bool:
        start = self._at
        while _ZERO <= self._data[self._at] <= _NINE:
            self._at += 1
        return start < self._at <= start + _DIGITS_MAX

    def _label_field(self, name: int) -> int:
        """Read the value of a field that belongs to the label; return the field's bit, or 0."""
        if name == _TYPE:
            word = self._name()
            if word not in (_INVOKE, _OK, _FAIL, _INFO):
                return 0
            self._label |= (
                INVOKE if word == _INVOKE else OK if word == _OK else FAIL if word == _FAIL else INFO
            )
            return _HAS_TYPE
        if name == _REVISION:
            self._revision = self._integer()
            self._label |= HAS_REVISION
            return 0 if self._revision == _NO_INTEGER else _HAS_REVISION
        if name == _FINAL:
            flag = self._constant()
            self._label |= FINAL if flag == TRUE else 0
            return _HAS_FINAL if flag in (TRUE, FALSE) else 0
        word = self._word()
        if word < 0 or word > WORD_MASK or (word == NO_WORD and name == _F):
            return 0
        self._label |= word << (F_SHIFT if name == _F else ERROR_SHIFT if name == _ERROR else NODE_SHIFT)
        return _HAS_F if name == _F else _HAS_ERROR if name == _ERROR else _HAS_NODE

    def _name(self) -> int:
        """Read a keyword of EDN or a string of JSON as an integer: 0 if it is too long for that, -1 if it is none."""
        at = self._at
        if self._data[at] != (_COLON if self._is_edn else _QUOTE):
            return -1
        at += 1
        start, name = at, 0
        while self._classes[self._data[at]] & _IN_KEYWORD != 0:
            name = ((name & ((1 << 55) - 1)) << 8) | self._data[at]
            at += 1
        is_closed = (
            self._classes[self._data[at]] & _ENDS_ATOM != 0 if self._is_edn else self._data[at] == _QUOTE
        )
        if not is_closed or at == start:
            return -1
        self._at = at if self._is_edn else at + 1
        return name if at - start <= 8 else 0

    def _text_end(self) -> int:
        """Read a string or a keyword, and return the end of its text, or -1."""
        at = self._at + 1
        if self._data[self._at] == _QUOTE:
            while self._classes[self._data[at]] & _IN_STRING != 0:
                at += 1
            self._at = at + 1
            return at if self._data[at] == _QUOTE else -1
        return self._at if self._is_edn and self._name() >= 0 else -1

    def _word(self) -> int:
        """Read null, or a word that needs no trimming, and return its number, or -1."""
        if self._data[self._at] not in (_QUOTE, _COLON):
            return NO_WORD if self._constant() == NIL else -1
        start = self._at + 1
        end = self._text_end()
        if end <= start or self._data[start] in (_SPACE, _COLON) or self._data[end - 1] == _SPACE:
            return -1
        return self._table.words.number(self._data, start, end)

    def _integer(self) -> int:
        """Read an integer in its canonical spelling, or return `_NO_INTEGER`."""
        at = self._at
        is_negative = self._data[at] == _MINUS
        if is_negative:
            at += 1
        start, value, byte = at, 0, self._data[at]
        while _ZERO <= byte <= _NINE and value <= _LAST_BEFORE_OVERFLOW:
            value = 10 * value + byte - _ZERO
            at += 1
            byte = self._data[at]
        if at == start or self._classes[byte] & _ENDS_ATOM == 0:
            return _NO_INTEGER
        if self._data[start] == _ZERO and (is_negative or at > start + 1):
            return _NO_INTEGER
        self._at = at
        return -value if is_negative else value

    def _constant(self) -> int:
        at, name = self._at, 0
        while _LETTER_A <= self._data[at] <= _LETTER_Z and at < self._at + 6:
            name = (name << 8) | self._data[at]
            at += 1
        self._at = at
        if self._classes[self._data[at]] & _ENDS_ATOM == 0:
            return OPAQUE
        if name == (_NIL if self._is_edn else _NULL):
            return NIL
        return TRUE if name == _TRUE else FALSE if name == _FALSE else OPAQUE

    def _code(self, depth: int) -> int:
        """Read a value, and return its code, or `OPAQUE`."""
        byte = self._data[self._at]
        if _ZERO <= byte <= _NINE or byte == _MINUS:
            value = self._integer()
            return 4 * value + INTEGER if -INTEGER_MAX <= value <= INTEGER_MAX else OPAQUE
        if byte in (_QUOTE, _COLON):
            start = self._at + (1 if byte == _QUOTE else 0)  # a keyword keeps its colon
            end = self._text_end()
            return OPAQUE if end < 0 else 4 * self._table.texts.number(self._data, start, end) + TEXT
        if byte == _OPEN_VECTOR or (byte == _OPEN_LIST and self._is_edn):
            closer = _CLOSE_VECTOR if byte == _OPEN_VECTOR else _CLOSE_LIST
            return self._list(closer, depth + 1) if depth < DEPTH_MAX else OPAQUE
        return self._constant()

    def _list(self, closer: int, depth: int) -> int:
        first = self._stack.size
        self._at += 1
        while self._next_byte() != closer:
            if not self._is_edn and self._stack.size > first:
                if self._data[self._at] != _COMMA:
                    return OPAQUE
                self._at += 1
                self._next_byte()
            element = self._code(depth)
            if element == OPAQUE:
                return OPAQUE
            self._stack.append(element)
        self._at += 1
        offset = self._table.new_list(self._stack.size - first)
        for n in range(self._stack.size - first):
            self._table.cells.items[offset + 1 + n] = self._stack.items[first + n]
        self._stack.size = first
        return 4 * offset + LIST


use_compiled(globals())
