"""Splits records into a *layout* and the codes of their fields, so that Python code interprets each layout only once.

The layout is the sequence of a record's fields, each with a *token*: the identity of its value, or only the value's
type if the field holds data. A long history has few layouts. *Codes* are defined in `checkers.compiled.events`.

An *operand* is a recipe for getting a value from each record of one layout. It is the code of a constant other than a
list, ``4 * n + LIST`` for the record's n-th field, or the result of `Layouts.composite`.

For example, ``{"op": "put", "value": 3}`` and ``{"op": "put", "value": 8}`` share the layout (op: "put", value: any
integer). A *path* is the number that identifies a field. A code is ``4 * payload + tag``, so ``code & 3`` is its tag
(`INTEGER`, `TEXT`, `LIST`) and ``code >> 2`` its payload.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import (
    Column,
    Ints,
    Numbering,
    Vector,
    column_of,
    first_of_each,
    full,
)
from splitbrain.checkers.compiled.events import (
    EMPTY_TEXT,
    FIRST_MAP,
    INTEGER,
    LIST,
    NIL,
    NODE_SHIFT,
    OPAQUE,
    TEXT,
    EventTable,
)
from splitbrain.checkers.compiled.pairing import Pairs

#: The tokens for types. None of them is the identity of a value.
ANY_MAP, ANY_INTEGER, ANY_TEXT, ANY_LIST, ANY_PAIR, ANY_FRACTION = -5, -9, -13, -17, -21, -25
#: The tokens of a map that holds further fields, and of a value that was not kept.
GROUP, SKIMMED = -29, -33
PATHS_MAX = 1 << 24
#: The fields of an operation in `OperationLayouts` have numbers below this.
_SLOTS_MAX = 1 << 12


class Layouts:
    """Records and their layouts.

    Attributes:
        prefixes: a trie of layouts. A node is the pair of ``PATHS_MAX * parent + path`` and a token; the root is -1.
        whole: numbers the layouts, as pairs of 0 and the prefix that spans a whole record.
        layout: the layout of each record.
        first_record: the first record of each layout.
        values: the codes of the fields of all records.
        starts: where each record starts in `values`, including the one that is being added.
    """

    table: EventTable
    prefixes: Numbering
    whole: Numbering
    layout: Vector
    first_record: Vector
    values: Vector
    starts: Vector
    _prefix: int  # the trie node for the fields of the current record so far
    _last_child: Vector  # a cache: at index node + 1, the child of that trie node that was used last, or -1
    _composites: Vector  # for each composite operand in turn: 1 if it is a map, its length, and its operands

    def __init__(self, table: EventTable) -> None:
        self.table, self._prefix = table, -1
        self.prefixes, self.whole = Numbering(), Numbering()
        self.layout, self.first_record, self.values, self.starts = Vector(), Vector(), Vector(), Vector()
        self._last_child, self._composites = Vector(), Vector()
        self.starts.append(0)
        self._last_child.append(-1)

    def type_token(self, code: int) -> int:
        """Return the token of data. Constants, 0 and empty values keep their identity, since they may mean "absent"."""
        if code & 3 == INTEGER:
            return code if code == INTEGER else ANY_INTEGER
        if code & 3 == TEXT:
            return code if code == 4 * EMPTY_TEXT + TEXT else ANY_TEXT
        if code & 3 == LIST:
            length = self.table.length(code)
            return self.table.identity(code) if length == 0 else ANY_PAIR if length == 2 else ANY_LIST
        if code < 0:
            return ANY_FRACTION if code & 4 == 0 else ANY_INTEGER
        return ANY_MAP if code > FIRST_MAP else code

    def add_field(self, path: int, token: int, code: int) -> None:
        """Add a field to the current record."""
        # Step to a child in the trie. Records mostly repeat, so try the cached child before the hash table.
        link, prefix = PATHS_MAX * self._prefix + path, self._last_child.items[self._prefix + 1]
        if (
            prefix < 0
            or self.prefixes.first.items[prefix] != link
            or self.prefixes.second.items[prefix] != token
        ):
            prefix = self.prefixes.number(link, token)
            self._last_child.items[self._prefix + 1] = prefix
            if prefix + 1 == self._last_child.size:
                self._last_child.append(-1)
        self._prefix = prefix
        self.values.append(code)

    def end_record(self) -> None:
        """Commit the current record."""
        layout = self.whole.number(0, self._prefix)
        if layout == self.first_record.size:
            self.first_record.append(self.layout.size)
        self.layout.append(layout)
        self.starts.append(self.values.size)
        self._prefix = -1

    def drop_record(self) -> None:
        """Discard the fields of the current record."""
        self.values.size, self._prefix = self.starts.items[self.layout.size], -1

    def example(self, layout: int) -> Column:
        """Return the codes of a layout's first record."""
        record = self.first_record.items[layout]
        return column_of(self.values.items)[self.starts.items[record] : self.starts.items[record + 1]]

    def join(self, calls: Ints, returns: Ints, layout: Column) -> None:
        """Replace the records with pairs of them, whose second may be -1. No record can be added afterwards.

        A pair holds both records' positions, counted from 1, and then their fields. `layout` has each pair's layout.
        """
        values: Vector = Vector()
        starts: Vector = Vector()
        for n in range(len(calls)):
            starts.append(values.size)
            values.append(4 * (calls[n] + 1) + INTEGER)
            values.append(4 * (returns[n] + 1) + INTEGER)
            for turn in range(1 if returns[n] < 0 else 2):
                record = calls[n] if turn == 0 else returns[n]
                for at in range(self.starts.items[record], self.starts.items[record + 1]):
                    values.append(self.values.items[at])
        starts.append(values.size)
        self.values, self.starts = values, starts
        self.layout.adopt(layout)
        self.first_record.adopt(first_of_each(layout))

    def composite(self, is_map: bool, operands: Ints) -> int:
        """Return the operand for a list of operands, or for the map whose keys and values alternate in it."""
        offset = self._composites.size
        self._composites.append(1 if is_map else 0)
        self._composites.append(len(operands))
        for n in range(len(operands)):
            self._composites.append(operands[n])
        return 4 * (-1 - offset) + LIST

    def codes(self, records: Ints, rows: Ints, operands: Ints) -> Column:
        """Return, for each n, the code that the operand ``operands[rows[n]]`` yields for record ``records[n]``."""
        out: Ints = full(len(records), 0)
        for n in range(len(out)):
            operand = operands[rows[n]]
            out[n] = operand if operand & 3 != LIST else self._evaluate(records[n], operand)
        return column_of(out)

    def _evaluate(self, record: int, operand: int) -> int:
        """Return the code of the value that an operand selects or builds from a record."""
        if operand & 3 != LIST:
            return operand
        if operand > 0:
            return self.values.items[self.starts.items[record] + (operand >> 2)]
        # A negative operand is a composite, which starts at this offset in `_composites`.
        at = -1 - (operand >> 2)
        offset = self.table.new_list(self._composites.items[at + 1])
        for n in range(self._composites.items[at + 1]):
            code = self._evaluate(record, self._composites.items[at + 2 + n])
            self.table.cells.items[offset + 1 + n] = code
        if self._composites.items[at] == 0:
            return 4 * offset + LIST
        code = self.table.map_code(4 * offset + LIST)
        if code == OPAQUE:
            raise OverflowError("the map has too many entries")
        self.table.release_cells(offset)
        return code


class OperationLayouts:
    """Makes a record of each operation, from its two events and their extra fields.

    The last element of a list, and the first of a pair, are fields too. Operations of one layout agree in their labels
    apart from the node, and in which of their fields are equal.

    Attributes:
        operation: the operation of each event; 0 for a *note*, an event that belongs to no client.
        row: for each event, twice its layout plus 1 for an invocation or 2 for a completion; 0 for a note.
    """

    layouts: Layouts
    operation: Column
    row: Column
    _table: EventTable
    _extras: Ints  # the code of extra field n of an event is at ``n * event count + place``
    _is_literal: Ints  # by extra field
    _literal_texts: Numbering  # the codes of the texts that are literal in any field

    def __init__(self, table: EventTable, extras: Ints, is_literal: Ints, words: Ints) -> None:
        """Take the concatenated columns of the extra fields, whether each field is literal, and the literal texts.

        A literal value is part of the layout, rather than data.
        """
        self.layouts, self._table, self._literal_texts = Layouts(table), table, Numbering()
        self._extras, self._is_literal = extras, is_literal
        self.operation, self.row = full(table.label.size, 0), full(table.label.size, 0)
        for n in range(len(words)):
            self._literal_texts.number(0, words[n])

    def fill(self, pairs: Pairs) -> None:
        """Add all operations."""
        operation: Ints = self.operation
        row: Ints = self.row
        for n in range(pairs.invocation.size):
            invocation, completion = pairs.invocation.items[n], pairs.completion.items[n]
            self._add_event(invocation)
            if completion >= 0:
                self._add_event(completion)
            self.layouts.end_record()
            operation[invocation], row[invocation] = n, 2 * self.layouts.layout.items[n] + 1
            if completion >= 0:
                operation[completion], row[completion] = n, row[invocation] + 1

    def _add_event(self, place: int) -> None:
        """Add the fields of the event at this position of the table.

        Each field has a *slot* number. The label has slot 0. The key, the value and each extra field have three
        slots each, from 1, 4 and 7 on: for the whole value, its last element, and the first element of a pair.
        """
        self.layouts.add_field(0, self._table.label.items[place] & ((1 << NODE_SHIFT) - 1), NIL)
        self._add_value(1, self._table.key.items[place], False)
        self._add_value(4, self._table.value.items[place], False)
        for n in range(len(self._is_literal)):
            self._add_value(
                7 + 3 * n, self._extras[n * self._table.label.size + place], self._is_literal[n] == 1
            )

    def _add_value(self, slot: int, code: int, is_literal: bool) -> None:
        if code == NIL:
            return
        self._add_slot(slot, code, is_literal)
        length = self._table.length(code)
        if length > 0:
            self._add_slot(slot + 1, self._table.element(code, length - 1), False)
        if length == 2:
            self._add_slot(slot + 2, self._table.element(code, 0), False)

    def _add_slot(self, slot: int, code: int, is_literal: bool) -> None:
        """Add a field whose path encodes both its slot and the first earlier field with an equal value."""
        if code == NIL:
            return
        values: Vector = self.layouts.values
        first_equal = start = self.layouts.starts.items[self.layouts.layout.size]
        while first_equal < values.size and values.items[first_equal] != code:
            if code & 3 == LIST and self._table.is_same(values.items[first_equal], code):
                break
            first_equal += 1
        is_literal = is_literal or (code & 3 == TEXT and self._literal_texts.find(0, code) >= 0)
        token = self._table.identity(code) if is_literal else self.layouts.type_token(code)
        self.layouts.add_field(_SLOTS_MAX * (first_equal - start) + slot, token, code)


def first_occurrences(table: EventTable, codes: Ints, count_max: int) -> Column:
    """Return the index at which each distinct value occurs first, for at most `count_max` values."""
    distinct: Numbering = Numbering()
    indexes: Vector = Vector()
    for n in range(len(codes)):
        if indexes.size == count_max:
            break
        if distinct.number(0, table.identity(codes[n])) == indexes.size:
            indexes.append(n)
    return indexes.column()


def distinct_texts(codes: Ints) -> Column:
    """Return the codes of the distinct texts among some codes."""
    distinct: Numbering = Numbering()
    for n in range(len(codes)):
        if codes[n] & 3 == TEXT:
            distinct.number(0, codes[n])
    return distinct.second.column()


def decode_integers(codes: Ints) -> bool:
    """Turn codes into their integers in place, and null into 0; False if one is neither."""
    for n in range(len(codes)):
        if codes[n] != NIL and codes[n] & 3 != INTEGER:
            return False
        codes[n] >>= 2
    return True


def with_bits_flipped(values: Ints, rows: Ints, masks: Ints) -> Column:
    """Return each value with the bits of its row's mask flipped."""
    out: Ints = full(len(values), 0)
    for n in range(len(out)):
        out[n] = values[n] ^ masks[rows[n]]
    return column_of(out)


use_compiled(globals())
