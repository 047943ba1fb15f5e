"""A scanner for JSON or EDN records with arbitrary fields, whose meaning it does not know.

It fills a `checkers.compiled.layouts.Layouts`, which defines *layout* and *token*; `interpret.scanning.shapes` then
interprets each layout once. A *path* is the number of a field name, together with the field that encloses it. A *word*
is a text that belongs to the layout, such as the name of an operation, as opposed to data.

In short, a record's layout is its sequence of fields with a token for each: the value itself if it shapes the record's
meaning, and only its type if it is data. A *code* is the integer that stands for a value (`checkers.compiled.events`).
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Bytes, Numbering, Vector
from splitbrain.checkers.compiled.events import INTEGER, NIL, OPAQUE, TEXT, TextTable
from splitbrain.checkers.compiled.layouts import ANY_TEXT, GROUP, SKIMMED, Layouts
from splitbrain.checkers.compiled.lexer import (
    CLOSE_MAP,
    CLOSE_VECTOR,
    DIGIT_NINE,
    DIGIT_ZERO,
    NEWLINE,
    OPEN_MAP,
    Lexer,
)
from splitbrain.checkers.compiled.timestamps import TimeLexer

#: The traits of a field, as bits:
#: `IS_DATA`: its token is only its type. `IS_SKIMMED`: a string or number in it is discarded.
#: `IS_GROUP`: a map in it holds further fields. `HAS_NAMES`: all its texts are words.
#: `HAS_WORDS`: its texts are words if `is_word` accepts them. `HAS_TIMES`: it holds times.
IS_DATA, IS_SKIMMED, IS_GROUP, HAS_NAMES, HAS_WORDS, HAS_TIMES = 1, 2, 4, 8, 16, 32
#: What is known of a text, as bits.
_IS_TESTED, _IS_WORD = 1, 2
_NAMES_MAX = 256  # the most paths in one file


class LayoutScanner:
    """Collects the records of successive buffers.

    Args:
        lexer: the lexer for the file's format.
        is_array: whether the records are the elements of a JSON array.
        traits_of: returns the traits of a new path, given the enclosing path (or -1) and the name.
        is_word: tells whether a text in a field with `HAS_WORDS` is a word; it is called once for each text
            that has no digit.

    Attributes:
        is_closed: whether the last record was followed by the end of the array.
    """

    layouts: Layouts
    is_closed: bool
    _lexer: Lexer
    _times: TimeLexer
    _is_array: bool
    _traits_of: Any
    _is_word: Any
    _paths: Numbering  # pairs of the enclosing path and a name
    _traits: Vector  # by path
    _text_flags: Vector  # by text: `_IS_TESTED` and `_IS_WORD`
    _spellings: TextTable  # the raw bytes from a field's name up to its value, such as `"op": `
    _spelling: Vector  # for each path, its number in `_spellings`, as it was first read
    _successor: Vector  # for each path, the path that followed it last time, which predicts the next field
    _previous_path: int  # the path of the last field that was read
    _has_columns: bool  # whether the fields of a record have no names, and their positions are their paths

    def __init__(self, lexer: Lexer, is_array: bool, traits_of: Any, is_word: Any) -> None:
        self._lexer, self._is_array, self._traits_of, self._is_word = lexer, is_array, traits_of, is_word
        self.is_closed = False
        self.layouts, self._paths, self._spellings = Layouts(lexer.table), Numbering(), TextTable(())
        self._traits, self._text_flags, self._spelling, self._successor = (
            Vector(),
            Vector(),
            Vector(),
            Vector(),
        )
        self._successor.reserve(_NAMES_MAX)
        self._previous_path, self._times = 0, TimeLexer(lexer)
        self._has_columns = False

    def add_column(self, name: str) -> None:
        """Name the next column of a table whose rows come from `checkers.compiled.rows`."""
        if self._traits.size == _NAMES_MAX:
            raise OverflowError("the table has too many columns")
        self._has_columns = True
        self._paths.number(-1, self._lexer.table.code(name, 0))
        self._traits.append(self._traits_of(-1, name))
        self._spelling.append(-1)

    def scan(self, data: Bytes, start: int) -> int:
        """Read records from `start` on, and return the offset of the first one that was not read."""
        self._lexer.start(data, start)
        while True:
            start = self._lexer.next_record()
            if (
                self.is_closed
                or not self._lexer.to_map()
                or not self._read_fields(-1)
                or not self._end_record()
            ):
                self.layouts.drop_record()
                return start
            self.layouts.end_record()

    def _end_record(self) -> bool:
        """Check what follows a record: a newline in JSON lines, a comma or the closing bracket in an array."""
        byte = self._lexer.next_byte()
        if not self._is_array:
            return self._lexer.is_edn or byte == NEWLINE
        self.is_closed = byte == CLOSE_VECTOR
        return self.is_closed or self._lexer.pass_comma()

    def _read_fields(self, parent: int) -> bool:
        """Read a map and add its fields; `parent` is the map's own path, or -1 for a whole record."""
        self._lexer.at += 1
        count = 0
        while self._lexer.next_byte() != CLOSE_MAP:
            if count > 0 and not self._lexer.pass_comma():
                return False
            path = self._successor.items[self._previous_path]
            if self._has_columns and parent < 0:
                path = count
            elif not self._pass_name(path, parent):
                path = self._read_path(parent)
                if path < 0:
                    return False
                self._successor.items[self._previous_path] = path
            self._previous_path = path
            count += 1
            if not self._read_value(path):
                return False
        self._lexer.at += 1
        return True

    def _pass_name(self, path: int, parent: int) -> bool:
        """Skip to the next field's value if the field has the predicted path, which saves a lookup of its name."""
        if path == self._traits.size or self._paths.first.items[path] != parent:
            return False
        at, spelling = self._lexer.at, self._spelling.items[path]
        for n in range(self._spellings.starts.items[spelling], self._spellings.starts.items[spelling + 1]):
            if self._lexer.data[at] != self._spellings.data[n]:
                return False
            at += 1
        self._lexer.at = at
        self._lexer.next_byte()
        return True

    def _read_path(self, parent: int) -> int:
        """Move to the value of the next field, and return the number of its path, or -1."""
        start = self._lexer.at
        name = self._lexer.code(0)
        if name & 3 != TEXT or self._traits.size == _NAMES_MAX or not self._lexer.to_value():
            return -1
        path = self._paths.number(parent, name)
        if path == self._traits.size:
            self._traits.append(self._traits_of(parent, self._lexer.table.decode_value(name)))
            self._spelling.append(self._spellings.number(self._lexer.data, start, self._lexer.at))
        return path

    def _read_value(self, path: int) -> bool:
        """Read a field's value, and add the field with the token that its traits call for."""
        traits = self._traits.items[path]
        if traits & IS_GROUP != 0 and self._lexer.data[self._lexer.at] == OPEN_MAP:
            self.layouts.add_field(path, GROUP, NIL)
            return self._read_fields(path)
        if traits & IS_SKIMMED != 0 and self._lexer.skim():
            self.layouts.add_field(path, SKIMMED, NIL)
            return True
        token = self._times.read() if traits & HAS_TIMES != 0 else 0
        if token != 0:
            self.layouts.add_field(path, token, 4 * self._times.value + INTEGER)
            return True
        code = self._lexer.code(0)
        if code == OPAQUE:
            return False
        token = self._lexer.table.identity(code) if traits & IS_DATA == 0 else self.layouts.type_token(code)
        if token == ANY_TEXT and (
            traits & HAS_NAMES != 0 or (traits & HAS_WORDS != 0 and self._is_known(code >> 2))
        ):
            token = code
        self.layouts.add_field(path, token, code)
        return True

    def _is_known(self, text: int) -> bool:
        """Return whether a text is a word."""
        if text >= len(self._text_flags.items):
            self._text_flags.reserve(text + 1)
        if self._text_flags.items[text] == 0:
            self._text_flags.items[text] = _IS_TESTED
            texts: TextTable = self._lexer.table.texts
            for at in range(texts.starts.items[text], texts.starts.items[text + 1]):
                if DIGIT_ZERO <= texts.data[at] <= DIGIT_NINE:
                    return False
            if self._is_word(texts.decode(text)):
                self._text_flags.items[text] = _IS_TESTED | _IS_WORD
        return self._text_flags.items[text] & _IS_WORD != 0


use_compiled(globals())
