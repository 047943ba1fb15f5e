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
    OPAQUE,
    TEXT,
    EventTable,
)

#: The tokens for types. None of them is the identity of a value. `KEY_ALONE` is Jepsen's ``[key, null]``.
ANY_MAP, ANY_INTEGER, ANY_TEXT, ANY_LIST, KEY_ALONE, ANY_FRACTION = -5, -9, -13, -17, -21, -25
#: The tokens of a map that holds further fields, and of a value that was not kept.
GROUP, SKIMMED = -29, -33
PATHS_MAX = 1 << 24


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
            if length == 2 and self.table.element(code, 1) == NIL:
                return KEY_ALONE
            return self.table.identity(code) if length == 0 else ANY_LIST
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


def decode_integers(codes: Ints) -> bool:
    """Turn codes into their integers in place, and null into 0; False if one is neither."""
    for n in range(len(codes)):
        if codes[n] != NIL and codes[n] & 3 != INTEGER:
            return False
        codes[n] >>= 2
    return True


use_compiled(globals())
