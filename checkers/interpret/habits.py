"""A record with its roles, and the *habits* of a recorder: what it does on some records, and so omits on others.

    the file has                                so on another record
    a write that returns its previous value     a write without a result found no value
    a read with ``found: true``                 a read without that flag found none, since Go omits false
    a write of the word "timeout"               a read of that word returns a value, and no outcome

*Padding* is the zero or the empty string that Go writes into a field that was never set.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import READS, WRITES, OpType
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.synonyms import LOOKUPS
from splitbrain.checkers.interpret.layout import Cells, Row
from splitbrain.checkers.interpret.names import word
from splitbrain.checkers.interpret.records import Records
from splitbrain.checkers.interpret.words import is_observing, is_outcome_word


class Shape(msgspec.Struct, gc=False):
    """One of `Records.shapes`. In a message, it stands for its position, such as ``line 7``.

    Attributes:
        type: ``invoke``, or the outcome that an event states; None for a whole record, or a return that states none.
        f: the name of its operation.
    """

    number: int
    where: Where
    cells: Cells
    row: Row
    type: OpType | None = None
    f: str = ""

    def __str__(self) -> str:
        return self.where(self.number)


class Entry(msgspec.Struct, gc=False):
    """The content of a record: an event or a whole operation, without its process and its times.

    Attributes:
        argument: the value of the invocation.
        result: the value of the completion.
        is_unexplained: whether it has a result of its own, which may say that it had no effect.
    """

    type: OpType
    f: str
    key: Any
    argument: Any = None
    result: Any = None
    error: str | None = None
    is_unexplained: bool = False


def is_padding(value: Any) -> bool:
    """Whether a value is 0 or the empty string."""
    return type(value) in (int, str) and not value


def is_key_alone(value: Any) -> bool:
    """Whether a value is Jepsen's ``[key, null]``."""
    return isinstance(value, list) and len(value) == 2 and value[1] is None


def is_answer(value: Any) -> bool:
    """Whether the value of a read can only be what it found."""
    return not (value is None or is_padding(value) or is_key_alone(value))


def response_of(shape: Shape) -> Any:
    """Return what a record has as its result. That of an event may be its value."""
    return shape.row.get("result", None if shape.type is None else shape.row.get("value"))


def stored_value(row: Row) -> Any:
    """Return the value that an update is given. Of several fields that may hold it, the others are padding."""
    values = [value for role in ("new", "argument", "value") if (value := row.get(role)) is not None]
    return next((value for value in values if not is_padding(value)), values[-1] if values else None)


def _has_map(shape: Shape) -> bool:
    """Whether the result of a record is a map that was taken for a response."""
    return shape.row.get("result") == {} or any(path.startswith("result.") for path in shape.cells)


class Habits:
    """The habits of one file. In a table, an empty cell is no field.

    Attributes:
        fs: the names of its operations.
        written: the words, the padding and the false among the values that it stores.
        with_results: the operations that have the field for results.
        reporting: those that return more than an acknowledgment or padding there.
        answering_beside: the lookups that have a word for an outcome there, and their data in the field for values.
        acknowledging: those that return ``OK`` or true.
        finding: those whose flag ``found`` is ever true.
        unconditional: those that are ever invoked without the field for an expected value.
        finds_zero: whether a read ever returns 0, which is then a value of its keys.
        may_pad_old: whether that field ever has a real value, or is on a cas or a read.
    """

    def __init__(self, shapes: Sequence[Shape], records: Records, *, is_whole: bool, is_table: bool) -> None:
        self.fs: set[str] = set()
        self.written: set[Hashable] = set()
        self.with_results: set[str] = set()
        self.reporting: set[str] = set()
        self.answering_beside: set[str] = set()
        self.acknowledging: set[str] = set()
        self.finding: set[str] = set()
        self.unconditional: set[str] = set()
        self.may_pad_old = self.finds_zero = False
        self.flags_writes = self.reads_padding = self.pads_writes = self.stores_maps = self.has_text_keys = (
            False
        )
        for shape in shapes:
            self.fs.add(shape.f)
            self.has_text_keys |= isinstance(shape.row.get("key"), str)
            if is_whole or shape.type == "invoke":
                self._add_request(shape.f, shape.row)
            if shape.type != "invoke":
                self._add_response(shape.f, shape.row, is_table=is_table)
                response = response_of(shape)
                if response is True or (is_outcome_word(response) and word(response) == "ok"):
                    self.acknowledging.add(shape.f)
        self.answering_beside -= self.reporting
        self.pads_writes &= self.reporting.isdisjoint(WRITES)
        self._add_swapped(shapes, records)

    @property
    def stores_padding(self) -> bool:
        """Whether 0 or the empty string is stored as a value."""
        return not self.written.isdisjoint((0, ""))

    def _add_request(self, f: str, row: Row) -> None:
        if not is_observing(f):
            self._add_stored(stored_value(row))
        if row.get("old") is None:
            self.unconditional.add(f)
        elif row["old"] or f == "cas" or is_observing(f):
            self.may_pad_old = True

    def _add_stored(self, value: Any) -> None:
        self.stores_maps |= isinstance(value, dict)
        if value is False or is_padding(value) or is_outcome_word(value):
            self.written.add(hashable(value))

    def _add_swapped(self, shapes: Sequence[Shape], records: Records) -> None:
        """Add the words and maps that a cas ``[old, new]`` stores, if a result could be one. No shape shows them."""
        pairs = [stored_value(shape.row) if shape.f == "cas" else None for shape in shapes]
        has_candidate = any(
            is_outcome_word(shape.row.get("result")) or (is_observing(shape.f) and _has_map(shape))
            for shape in shapes
        )
        if has_candidate and any(isinstance(pair, list | tuple) for pair in pairs):
            for pair in records.values(pairs):
                if (
                    isinstance(pair, list | tuple)
                    and pair
                    and isinstance(pair[-1], str | dict)
                    and pair[-1] != ""
                ):
                    self._add_stored(pair[-1])

    def _add_response(self, f: str, row: Row, *, is_table: bool) -> None:
        result = row.get("result")
        if result is not None or ("result" in row and not is_table):
            self.with_results.add(f)
        if result and result is not True and not is_outcome_word(result):
            self.reporting.add(f)
        if f in LOOKUPS and is_outcome_word(result) and is_answer(row.get("value")):
            self.answering_beside.add(f)
        answer = row.get("value") if result is None else result
        self.finds_zero |= f in READS and type(answer) is int and answer == 0
        if row.get("found") is True:
            self.finding.add(f)
        self.flags_writes |= f in WRITES and row.get("found") is not None
        if is_padding(result):
            self.pads_writes |= f in WRITES
            self.reads_padding |= f in READS
