"""The scanner for records of whole operations, in JSON or EDN. It knows nothing of what their fields mean.

It splits each record into a *layout* and the codes of its values. The layout is the sequence of the record's fields,
each with a *token*: the code of its value, or only the value's type if the field holds data. A long file has few
layouts. `checkers.formats.span_layouts` interprets each once, and the scanner then makes the events of all records.

An *operand* says where the records of one layout have a value: it is the code of a constant, or ``4 * n + LIST`` for
the record's n-th field.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Bytes, Column, Ints, Numbering, Vector, column_of, full
from splitbrain.checkers.compiled.events import (
    EMPTY_TEXT,
    FIRST_MAP,
    HAS_REVISION,
    INFO,
    INTEGER,
    INTEGER_MAX,
    LIST,
    NIL,
    OPAQUE,
    TEXT,
    EventTable,
)
from splitbrain.checkers.compiled.lexer import CLOSE_MAP, CLOSE_VECTOR, NEWLINE, OPEN_MAP, Lexer
from splitbrain.checkers.compiled.span_order import NO_RETURN, Schedule

#: Traits of a field, as bits: its token is only a type; a number without a code is kept as its text; a map in it holds
#: further fields.
IS_DATA, IS_MEASURE, IS_GROUP = 1, 2, 4
#: The tokens that are no codes. The first four are ``4 * (code & 3) + LIST``.
ANY_MAP, ANY_INTEGER, ANY_TEXT, ANY_LIST, GROUP = 3, 7, 11, 15, 19
PATHS_MAX = 256
#: The row of an event in a template: its label, and operands. If `_SECOND` is not `OPAQUE`, the value is a pair.
_LABEL, _KEY, _VALUE, _SECOND, _REVISION, _ROW_SIZE = 0, 1, 2, 3, 4, 5


class SpanScanner:
    """Collects the records of successive buffers.

    Args:
        lexer: for the file's format.
        is_array: whether the records are the elements of a JSON array.
        traits_of: is called once for each new path, with the path around it or -1, and its name.

    Attributes:
        prefixes: of layouts. Each is ``PATHS_MAX * shorter + path`` and a token; the empty prefix is -1.
        layouts: of 0 and a prefix that is a whole record.
        layout: of each record.
        is_closed: whether the last record was followed by the end of the array.
    """

    prefixes: Numbering
    layouts: Numbering
    layout: Vector
    is_closed: bool
    _lexer: Lexer
    _is_array: bool
    _traits_of: Any
    _paths: Numbering  # of the path around it, and its name
    _traits: Vector
    _values: Vector
    _starts: Vector  # of each record among `_values`
    _prefix: int

    def __init__(self, lexer: Lexer, is_array: bool, traits_of: Any) -> None:
        self._lexer, self._is_array, self._traits_of, self.is_closed = lexer, is_array, traits_of, False
        self.prefixes, self.layouts, self._paths = Numbering(), Numbering(), Numbering()
        self.layout, self._traits, self._values, self._starts = Vector(), Vector(), Vector(), Vector()

    def scan(self, data: Bytes, start: int) -> int:
        """Read records from `start` on, and return the offset of the first one that was not read."""
        self._lexer.start(data, start)
        while True:
            start, first, self._prefix = self._lexer.next_record(), self._values.size, -1
            if self.is_closed or data[start] != OPEN_MAP or not self._fields(-1) or not self._end_record():
                self._values.size = first
                return start
            self._starts.append(first)
            self.layout.append(self.layouts.number(0, self._prefix))

    def _end_record(self) -> bool:
        byte = self._lexer.next_byte()
        if not self._is_array:
            return self._lexer.is_edn or byte == NEWLINE
        self.is_closed = byte == CLOSE_VECTOR
        return self.is_closed or self._lexer.pass_comma()

    def _fields(self, parent: int) -> bool:
        self._lexer.at += 1
        first = self._values.size
        while self._lexer.next_byte() != CLOSE_MAP:
            if self._values.size > first and not self._lexer.pass_comma():
                return False
            path = self._path(parent)
            if path < 0 or not self._lexer.to_value() or not self._value(path):
                return False
        self._lexer.at += 1
        return True

    def _path(self, parent: int) -> int:
        """Read the name of a field, and return the number of its path, or -1."""
        name = self._lexer.code(0)
        if name & 3 != TEXT or self._traits.size == PATHS_MAX:
            return -1
        path = self._paths.number(parent, name)
        if path == self._traits.size:
            self._traits.append(self._traits_of(parent, self._lexer.table.decode_value(name)))
        return path

    def _value(self, path: int) -> bool:
        traits, start = self._traits.items[path], self._lexer.at
        if traits & IS_GROUP != 0 and self._lexer.data[start] == OPEN_MAP:
            self._add(path, GROUP, NIL)
            return self._fields(path)
        code = self._lexer.code(0)
        if code == OPAQUE:
            self._lexer.at = start
            if traits & IS_MEASURE == 0 or not self._lexer.skim_number():
                return False
            code = 4 * self._lexer.table.texts.number(self._lexer.data, start, self._lexer.at) + TEXT
        if traits & IS_DATA == 0:
            self._add(path, code, code)
            return code & 3 != LIST
        # Constants, 0 and the empty text stay in the layout, since they may mean that there is no value.
        is_literal: bool = code in (INTEGER, 4 * EMPTY_TEXT + TEXT) or (code & 3 == 0 and code < FIRST_MAP)
        self._add(path, code if is_literal else 4 * (code & 3) + LIST, code)
        return True

    def _add(self, path: int, token: int, code: int) -> None:
        self._prefix = self.prefixes.number(PATHS_MAX * self._prefix + path, token)
        self._values.append(code)

    def _operand(self, place: int, operand: int) -> int:
        return (
            self._values.items[self._starts.items[place] + (operand >> 2)] if operand & 3 == LIST else operand
        )

    def codes(self, operands: Ints) -> Column:
        """Return a code for each record, given an operand for each layout."""
        out: Ints = full(self.layout.size, 0)
        for place in range(len(out)):
            out[place] = self._operand(place, operands[self.layout.items[place]])
        return column_of(out)

    def codes_at(self, places: Ints, operand: int) -> Column:
        """Return the codes of an operand in some records of one layout."""
        out: Ints = full(len(places), 0)
        for n in range(len(out)):
            out[n] = self._operand(places[n], operand)
        return column_of(out)

    def add_events(self, schedule: Schedule, process: Ints, ret: Ints, templates: Ints) -> Column:
        """Fill the lexer's table, and return the rows of the templates in the order of their first use.

        The `templates` have two rows for each layout: for its invocation and for its completion.
        """
        table: EventTable = self._lexer.table
        events: Ints = schedule.events
        times: Ints = schedule.times
        used: Numbering = Numbering()
        table.expect(len(events))
        for n in range(len(events)):
            place = events[n] >> 1
            row = 2 * self.layout.items[place] + (events[n] & 1)
            used.number(0, row)
            at = _ROW_SIZE * row
            label, value = templates[at + _LABEL], self._operand(place, templates[at + _VALUE])
            if row & 1 == 1 and ret[place] == NO_RETURN:
                label |= INFO
            if templates[at + _SECOND] != OPAQUE:
                offset = table.new_list(2)
                table.cells.items[offset + 1] = value
                table.cells.items[offset + 2] = self._operand(place, templates[at + _SECOND])
                value = 4 * offset + LIST
            if templates[at + _REVISION] != NIL:
                label |= HAS_REVISION
                table.revision.reserve(n + 1)
                table.revision.items[n] = self._operand(place, templates[at + _REVISION]) >> 2
            table.add(
                place, times[n], process[place], label, self._operand(place, templates[at + _KEY]), value
            )
        return used.second.column()


def decode_plain_times(call: Ints, ret: Ints, unit: int) -> bool:
    """Turn the codes of times into nanoseconds in place, if all are integers and no return precedes its call."""
    limit = INTEGER_MAX // unit
    for n in range(len(call)):
        end = call[n] if ret[n] == NIL else ret[n]
        if call[n] & 3 != INTEGER or end & 3 != INTEGER or not 0 <= call[n] >> 2 <= end >> 2 <= limit:
            return False
    for n in range(len(call)):
        call[n] = unit * (call[n] >> 2)
        ret[n] = NO_RETURN if ret[n] == NIL else unit * (ret[n] >> 2)
    return True


def number_in_place(codes: Ints) -> Column:
    """Replace each code with its index among the distinct ones, and return those."""
    distinct: Numbering = Numbering()
    for n in range(len(codes)):
        codes[n] = distinct.number(0, codes[n])
    return distinct.second.column()


use_compiled(globals())
