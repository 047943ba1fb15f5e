"""Finds the operations that wrote given values, on columns, for the excerpts in `checkers.verdict.excerpts`.

Keys and values are given as *codes*, the integers of `checkers.compiled.events`; `OPAQUE` marks a value without one. An
operation writes its argument, the new value of a compare-and-set (cas), or the values in a transaction's steps.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Numbering, Vector
from splitbrain.checkers.compiled.events import F_SHIFT, FAIL, OPAQUE, STEP_READ, WORD_MASK, EventTable
from splitbrain.checkers.compiled.pairing import Pairs

#: For each value, this many failed writers are kept, and this many others.
WRITERS_MAX = 2


class WriterSearch:
    """Collects the first writers of some values.

    Attributes:
        operations: the writers, by their numbers in `Pairs`; one may occur several times.
    """

    operations: Vector
    _pairs: Pairs
    _wanted: Numbering  # pairs of the codes of a key and a value
    _counts: Vector  # two entries for each wanted pair: how many writers were kept that did not fail, and that failed

    def __init__(self, pairs: Pairs) -> None:
        self.operations, self._wanted, self._counts = Vector(), Numbering(), Vector()
        self._pairs = pairs

    def want(self, key: int, value: int) -> None:
        """Ask for the writers of a scalar value of a key, both as codes."""
        self._counts.reserve(2 * self._wanted.number(key, value) + 2)

    def run(self) -> bool:
        """Examine all invocations; False if a written value or its key has no code, so that a writer may be missing."""
        table: EventTable = self._pairs.table
        read, get, cas = (
            table.words.number_of("read"),
            table.words.number_of("get"),
            table.words.number_of("cas"),
        )
        for operation in range(self._pairs.invocation.size):
            place = self._pairs.invocation.items[operation]
            f = (table.label.items[place] >> F_SHIFT) & WORD_MASK
            if f in (read, get):
                continue
            value = table.value.items[place]
            if f == cas and table.length(value) == 2:
                value = table.element(value, 1)
            if not self._record_write(operation, table.key.items[place], value):
                return False
            # If the value is a transaction, examine its steps [kind, key, value] that write or append.
            for n in range(table.length(value)):
                step = table.element(value, n)
                if table.length(step) != 3 or table.step_kind(table.element(step, 0)) <= STEP_READ:
                    continue
                if not self._record_write(operation, table.element(step, 1), table.element(step, 2)):
                    return False
        return True

    def _record_write(self, operation: int, key: int, value: int) -> bool:
        """Keep the operation if the value is wanted and needs more writers; False if key or value has no code."""
        number = self._wanted.find(key, value)
        if number >= 0:
            at = 2 * number + (1 if self._pairs.outcome(operation) == FAIL else 0)
            if self._counts.items[at] < WRITERS_MAX:
                self._counts.items[at] += 1
                self.operations.append(operation)
        return OPAQUE not in (key, value)


use_compiled(globals())
