"""A lexer that reads JSON and EDN values from a buffer, as the integer codes of `checkers.compiled.events`.

It handles only the common case: numbers, strings, keywords, constants, lists and small maps. A buffer must end with a
zero byte, which no rule accepts, so the loops need no test for the end.

A *code* is one integer that stands for a value: ``4 * payload + tag``, where the tag is `INTEGER`, `TEXT` or `LIST`.
`OPAQUE` is the code of anything that this lexer cannot read; the caller then falls back on the general reader. EDN is
the notation of Clojure, in which Jepsen writes its histories.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Bytes, Vector
from splitbrain.checkers.compiled.events import (
    DEPTH_MAX,
    FALSE,
    INTEGER,
    INTEGER_MAX,
    LIST,
    NIL,
    OPAQUE,
    TEXT,
    TRUE,
    EventTable,
    TextTable,
)

TAB, NEWLINE, CARRIAGE_RETURN, SPACE, QUOTE, _HASH, COMMA, MINUS = b'\t\n\r "#,-'
DIGIT_ZERO, DIGIT_NINE, COLON, _SEMICOLON, BACKSLASH, _LETTER_A, _LETTER_Z = b"09:;\\az"
_OPEN_LIST, _CLOSE_LIST, OPEN_VECTOR, CLOSE_VECTOR, OPEN_MAP, CLOSE_MAP = b"()[]{}"
POINT, PLUS, LETTER_E, _CAPITAL_E = b".+eE"

#: Short words are compared as big-endian integers of their bytes.
_NULL, _NIL, _TRUE, _FALSE = map(int.from_bytes, b"null nil true false".split())

#: Classes of bytes, as bits: allowed unescaped in a string, allowed in a keyword, ends a number or keyword, whitespace.
_IN_STRING, _IN_KEYWORD, _ENDS_ATOM, _BLANK = 1, 2, 4, 8
#: The result of `Lexer.integer` if there is no integer to read.
NO_INTEGER = -((1 << 63) - 1)
#: Up to this value, one more digit can be appended without overflowing 64 bits.
_LAST_BEFORE_OVERFLOW = 9 * 10**17
_DIGITS_MAX, _EXPONENT_DIGITS_MAX = 40, 2
_STRINGS_KEPT = 1 << 16  # with more distinct ones, few repeat


def _byte_classes(is_edn: bool, is_multiline: bool) -> Any:
    classes: Any = bytearray(256)
    for byte in range(SPACE, 127):
        classes[byte] = 0 if byte in (QUOTE, BACKSLASH) else _IN_STRING
        if chr(byte).isalnum() or chr(byte) in "_-.?!*+/<>=":
            classes[byte] |= _IN_KEYWORD
    for byte in b" \t\r\n,]})":
        classes[byte] |= _ENDS_ATOM
    blanks: Bytes = b" \t\r\n," if is_edn else b" \t\r\n" if is_multiline else b" \t\r"
    for n in range(len(blanks)):
        classes[blanks[n]] |= _BLANK
    return classes


class Lexer:
    """A cursor in a buffer: `at` is the offset of the next byte of `data`.

    Args:
        table: receives the texts, lists and maps.
        is_edn: whether the text is EDN rather than JSON.
        is_multiline: whether a newline counts as whitespace.
        parse_string: decodes the literal of a string that has escapes or is not ASCII.
        parse_number: decodes the literal of a decimal or a huge integer.
    """

    data: Bytes
    at: int
    table: EventTable
    is_edn: bool
    _classes: Bytes  # for each byte value, its class bits
    _parse_string: Any
    _parse_number: Any
    _literals: TextTable  # those that `_parse_number` has seen, and the first that `_parse_string` has
    _literal_codes: Vector  # the code of each of `_literals`
    _tag: Bytes  # the EDN tag that may precede an event's map
    _stack: Vector  # the elements of the lists and maps that are open

    def __init__(
        self, table: EventTable, is_edn: bool, is_multiline: bool, parse_string: Any, parse_number: Any
    ) -> None:
        self.table = table
        self.is_edn = is_edn
        self._classes = _byte_classes(is_edn, is_multiline)
        self._parse_string = parse_string
        self._parse_number = parse_number
        self._literals, self._literal_codes = TextTable(()), Vector()
        self._tag = b"#jepsen.history.Op"
        self._stack = Vector()

    def start(self, data: Bytes, at: int) -> None:
        """Move to an offset of a buffer."""
        self.data, self.at, self._stack.size = data, at, 0

    def next_record(self) -> int:
        """Skip blanks and newlines, and return the offset after them."""
        while self.next_byte() == NEWLINE:
            self.at += 1
        return self.at

    def pass_comma(self) -> bool:
        """Skip the comma that JSON needs between two elements, and the blanks after it; False if it is missing."""
        if not self.is_edn:
            if self.data[self.at] != COMMA:
                return False
            self.at += 1
            self.next_byte()
        return True

    def to_map(self) -> bool:
        """Skip Jepsen's tag of an event, if there is one, and return whether a map begins here."""
        if self.is_edn and self.data[self.at] == _HASH:
            for n in range(len(self._tag)):
                if self.data[self.at] != self._tag[n]:
                    return False
                self.at += 1
        return self.data[self.at] == OPEN_MAP

    def map_end(self, start: int) -> int:
        """Return the offset after the EDN map that begins at or after `start`, or -1 if the buffer ends first."""
        depth, at, end = 0, start, len(self.data) - 1
        while at < end:
            byte = self.data[at]
            at += 2 if byte == BACKSLASH else 1
            if byte == QUOTE:
                while at < end and self.data[at] != QUOTE:
                    at += 2 if self.data[at] == BACKSLASH else 1
                at += 1
            elif byte == _SEMICOLON:
                while at < end and self.data[at] != NEWLINE:
                    at += 1
            elif byte == OPEN_MAP:
                depth += 1
            elif byte == CLOSE_MAP:
                depth -= 1
                if depth <= 0:
                    return at
        return -1

    def next_byte(self) -> int:
        """Skip blanks, and return the byte after them."""
        at = self.at
        while self._classes[self.data[at]] & _BLANK != 0:
            at += 1
        self.at = at
        return self.data[at]

    def to_value(self) -> bool:
        """Move from the end of a name to its value."""
        if not self.is_edn:
            if self.next_byte() != COLON:
                return False
            self.at += 1
        self.next_byte()
        return True

    def skim(self) -> bool:
        """Skip a plain string or a number without encoding it. For any other value, stay put and return False."""
        start = self.at
        if self.text_end() >= 0 if self.data[start] == QUOTE else self._skim_number():
            return True
        self.at = start
        return False

    def _skim_number(self) -> bool:
        if self.data[self.at] == MINUS:
            self.at += 1
        if self.data[self.at] == DIGIT_ZERO:
            self.at += 1
        elif not self._skim_digits(_DIGITS_MAX):
            return False
        if self.data[self.at] == POINT:
            self.at += 1
            if not self._skim_digits(_DIGITS_MAX):
                return False
        if self.data[self.at] in (LETTER_E, _CAPITAL_E):
            self.at += 2 if self.data[self.at + 1] in (MINUS, PLUS) else 1
            if not self._skim_digits(_EXPONENT_DIGITS_MAX):
                return False
        return self._classes[self.data[self.at]] & _ENDS_ATOM != 0

    def _skim_digits(self, count_max: int) -> bool:
        start = self.at
        while DIGIT_ZERO <= self.data[self.at] <= DIGIT_NINE:
            self.at += 1
        return start < self.at <= start + count_max

    def name(self) -> int:
        """Read an EDN keyword or JSON string, packed into an integer; 0 if it exceeds 8 bytes, -1 if it is neither."""
        at = self.at
        if self.data[at] != (COLON if self.is_edn else QUOTE):
            return -1
        at += 1
        start, name = at, 0
        while self._classes[self.data[at]] & _IN_KEYWORD != 0:
            name = ((name & ((1 << 55) - 1)) << 8) | self.data[at]
            at += 1
        is_closed = self._classes[self.data[at]] & _ENDS_ATOM != 0 if self.is_edn else self.data[at] == QUOTE
        if not is_closed or at == start:
            return -1
        self.at = at if self.is_edn else at + 1
        return name if at - start <= 8 else 0

    def text_end(self) -> int:
        """Read a string or a keyword, and return the end of its text, or -1."""
        at = self.at + 1
        if self.data[self.at] == QUOTE:
            while self._classes[self.data[at]] & _IN_STRING != 0:
                at += 1
            self.at = at + 1
            return at if self.data[at] == QUOTE else -1
        return self.at if self.is_edn and self.name() >= 0 else -1

    def integer(self) -> int:
        """Read an integer in its canonical spelling, or return `NO_INTEGER`."""
        at = self.at
        is_negative = self.data[at] == MINUS
        if is_negative:
            at += 1
        start, value, byte = at, 0, self.data[at]
        while DIGIT_ZERO <= byte <= DIGIT_NINE and value <= _LAST_BEFORE_OVERFLOW:
            value = 10 * value + byte - DIGIT_ZERO
            at += 1
            byte = self.data[at]
        if at == start or self._classes[byte] & _ENDS_ATOM == 0:
            return NO_INTEGER
        if self.data[start] == DIGIT_ZERO and (is_negative or at > start + 1):
            return NO_INTEGER
        self.at = at
        return -value if is_negative else value

    def constant(self) -> int:
        """Read null or a boolean, and return its code, or `OPAQUE`."""
        at, name = self.at, 0
        while _LETTER_A <= self.data[at] <= _LETTER_Z and at < self.at + 6:
            name = (name << 8) | self.data[at]
            at += 1
        self.at = at
        if self._classes[self.data[at]] & _ENDS_ATOM == 0:
            return OPAQUE
        if name == (_NIL if self.is_edn else _NULL):
            return NIL
        return TRUE if name == _TRUE else FALSE if name == _FALSE else OPAQUE

    def code(self, depth: int) -> int:
        """Read a value, and return its code, or `OPAQUE`. `depth` is the number of lists and maps around it."""
        byte = self.data[self.at]
        if DIGIT_ZERO <= byte <= DIGIT_NINE or byte == MINUS:
            start = self.at
            value = self.integer()
            return (
                4 * value + INTEGER
                if -INTEGER_MAX <= value <= INTEGER_MAX
                else self._number_by_callback(start)
            )
        if byte in (QUOTE, COLON):
            start = self.at + (1 if byte == QUOTE else 0)  # a keyword keeps its colon
            end = self.text_end()
            if end < 0:
                return self._string_by_callback(start) if byte == QUOTE else OPAQUE
            return 4 * self.table.texts.number(self.data, start, end) + TEXT
        if byte == OPEN_MAP and depth < DEPTH_MAX:
            # Read the map as a list of keys and values, intern it, and free the list's cells unless the map is new.
            cell_count = self.table.cells.size
            value = self._read_list(CLOSE_MAP, depth + 1)
            value = OPAQUE if value == OPAQUE else self.table.map_code(value)
            self.table.release_cells(cell_count)
            return value
        if byte == OPEN_VECTOR or (byte == _OPEN_LIST and self.is_edn):
            closer = CLOSE_VECTOR if byte == OPEN_VECTOR else _CLOSE_LIST
            return self._read_list(closer, depth + 1) if depth < DEPTH_MAX else OPAQUE
        return self.constant()

    def _number_by_callback(self, start: int) -> int:
        """Return the code of a decimal or a huge integer that begins at `start`, or `OPAQUE`."""
        self.at = start
        if not self._skim_number():
            return OPAQUE
        numeral = self._literals.number(self.data, start, self.at)
        if numeral == self._literal_codes.size:
            self._literal_codes.append(
                self.table.number_code(self._parse_number(self._literals.decode(numeral)))
            )
        return self._literal_codes.items[numeral]

    def _string_by_callback(self, start: int) -> int:
        """Return the code of a string with escapes or non-ASCII bytes, whose text begins at `start`."""
        at = start
        while at < len(self.data) and self.data[at] != QUOTE:
            at += 2 if self.data[at] == BACKSLASH else 1
        if at >= len(self.data):
            return OPAQUE
        self.at = at + 1
        literal = -1
        if self._literal_codes.size < _STRINGS_KEPT:
            literal = self._literals.number(self.data, start - 1, self.at)
            if literal < self._literal_codes.size:
                return self._literal_codes.items[literal]
        code = (
            4 * self.table.texts.number_of(self._parse_string(bytes(self.data[start - 1 : self.at]))) + TEXT
        )
        if literal >= 0:
            self._literal_codes.append(code)
        return code

    def _read_list(self, closer: int, depth: int) -> int:
        """Read a list, or the keys and values of a map as one."""
        first = self._stack.size
        self.at += 1
        while self.next_byte() != closer:
            count = self._stack.size - first
            # In a map, an odd count means that a key was just read. JSON requires that key to be a string.
            if closer == CLOSE_MAP and count & 1 == 1:
                if (
                    not (self.is_edn or self._stack.items[first + count - 1] & 3 == TEXT)
                    or not self.to_value()
                ):
                    return OPAQUE
            elif count > 0 and not self.pass_comma():
                return OPAQUE
            element = self.code(depth)
            if element == OPAQUE:
                return OPAQUE
            self._stack.append(element)
        self.at += 1
        offset = self.table.new_list(self._stack.size - first)
        for n in range(self._stack.size - first):
            self.table.cells.items[offset + 1 + n] = self._stack.items[first + n]
        self._stack.size = first
        return 4 * offset + LIST


use_compiled(globals())
