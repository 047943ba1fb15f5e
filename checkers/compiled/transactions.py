"""Converts paired events into transaction columns: the fast counterpart of `checkers.transactions.columns.columns_of`.

It supports keys and values that are integers or strings, with each value written once. For anything else it returns
False, and the checker falls back on objects, where the case is handled or reported.

A *step* is a micro-operation, and a *version* is the result of one write to a key. The `EventTable` holds each key and
value as an integer *code*, whose low two bits (``code & 3``) give its type, such as `INTEGER` or `TEXT`.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Numbering, Vector, column_of, full
from splitbrain.checkers.compiled.events import (
    INFO as INFO_EVENT,
)
from splitbrain.checkers.compiled.events import INTEGER, NIL, OPAQUE, STEP_APPEND, STEP_READ, TEXT, EventTable
from splitbrain.checkers.compiled.events import (
    OK as OK_EVENT,
)
from splitbrain.checkers.compiled.pairing import Pairs
from splitbrain.checkers.compiled.passes import FAIL, INFO, INITIAL, NEVER, NO_WRITER, OK, READ, WRITE


class TransactionColumns:
    """The columns of `checkers.transactions.columns.Columns`; `keys` numbers the codes of keys."""

    status: Vector
    call: Vector
    ret: Vector
    process: Vector
    op_start: Vector
    op_kind: Vector
    op_key: Vector
    op_at: Vector
    op_size: Vector
    elements: Vector
    writer_of: Vector
    is_last_write: Vector
    keys: Numbering
    versions: Numbering  # pairs of a key's number and a value's code
    _table: EventTable
    _write: int
    _initial: int
    _latest: Vector  # 1 + the last version of each key

    def __init__(self, table: EventTable, write: int, initial: int) -> None:
        """`write` is `STEP_WRITE` or `STEP_APPEND`, and `initial` the code of a register's initial value."""
        self.status, self.call, self.ret, self.process = Vector(), Vector(), Vector(), Vector()
        self.op_start, self.op_kind, self.op_key, self.op_at = Vector(), Vector(), Vector(), Vector()
        self.op_size, self.elements, self.writer_of, self.is_last_write = (
            Vector(),
            Vector(),
            Vector(),
            Vector(),
        )
        self.keys, self.versions, self._latest = Numbering(), Numbering(), Vector()
        self._table, self._write, self._initial = table, write, initial

    def fill(self, pairs: Pairs) -> bool:
        """Add all transactions; return False if one is unsupported."""
        table: EventTable = self._table
        processes: Numbering = Numbering()
        self._allocate(pairs)
        self.op_start.append(0)
        for t in range(pairs.invocation.size):
            invocation, completion, outcome = (
                pairs.invocation.items[t],
                pairs.completion.items[t],
                pairs.outcome(t),
            )
            steps = table.value.items[completion if outcome == OK_EVENT else invocation]
            if table.key.items[invocation] != NIL or table.length(steps) < 0:
                return False
            if not self._repeats_steps(table.value.items[invocation], steps):
                return False
            first_version = self.writer_of.size
            for n in range(table.length(steps)):
                if not self._add_step(t, table.element(steps, n), outcome == OK_EVENT, first_version):
                    return False
            self.status.append(OK if outcome == OK_EVENT else INFO if outcome == INFO_EVENT else FAIL)
            self.call.append(pairs.rank(invocation))
            self.ret.append(NEVER if outcome == INFO_EVENT else pairs.rank(completion))
            self.process.append(processes.number(0, table.process.items[invocation]))
            self.op_start.append(self.op_kind.size)
        for op in range(self.op_kind.size):
            if self.op_kind.items[op] == READ and not self._resolve_read(op):
                return False
        return True

    def _repeats_steps(self, invoked: int, steps: int) -> bool:
        """Whether a completion has each step of its invocation, at the same position."""
        table: EventTable = self._table
        for n in range(table.length(invoked) if invoked != steps else 0):
            step = table.element(invoked, n)
            if table.length(step) < 2:
                continue
            is_read = table.step_kind(table.element(step, 0)) == STEP_READ
            if n >= table.length(steps) or table.length(table.element(steps, n)) != 3:
                return False
            for part in range(2 if is_read else min(3, table.length(step))):
                if table.element(step, part) != table.element(table.element(steps, n), part):
                    return False
        return invoked != OPAQUE

    def _allocate(self, pairs: Pairs) -> None:
        count, steps = pairs.invocation.size, 0
        for t in range(count):
            steps += max(0, self._table.length(self._table.value.items[pairs.invocation.items[t]]))
        self.status.allocate(count)
        self.call.allocate(count)
        self.ret.allocate(count)
        self.process.allocate(count)
        self.op_start.allocate(count + 1)
        self.op_kind.allocate(steps)
        self.op_key.allocate(steps)
        self.op_at.allocate(steps)

    def _add_step(self, t: int, step: int, is_committed: bool, first_version: int) -> bool:
        """Add a micro-operation. A read keeps the code of its value until all versions are known."""
        table: EventTable = self._table
        if table.length(step) != 3:
            return False
        kind, key_code, value = (
            table.step_kind(table.element(step, 0)),
            table.element(step, 1),
            table.element(step, 2),
        )
        if key_code & 3 not in (INTEGER, TEXT) or kind not in (STEP_READ, self._write):
            return False
        if kind == STEP_READ and not is_committed:
            return True
        key = self.keys.number(0, key_code)
        if kind != STEP_READ:
            if value & 3 not in (INTEGER, TEXT) or (kind != STEP_APPEND and value == self._initial):
                return False
            value = self.versions.number(key, value)
            # `value` is now a version number; an old one means a repeated value.
            if value < self.writer_of.size:
                return False
            self.writer_of.append(t)
            self.is_last_write.append(1)
            self._latest.reserve(key + 1)
            if self._latest.items[key] > first_version:
                self.is_last_write.items[self._latest.items[key] - 1] = 0
            self._latest.items[key] = value + 1
        self.op_kind.append(READ if kind == STEP_READ else WRITE)
        self.op_key.append(key)
        self.op_at.append(value)
        if self._write == STEP_APPEND:
            self.op_size.append(0)
        return True

    def _resolve_read(self, op: int) -> bool:
        """Replace a read's value by the version or versions that it names; return False if it is unsupported."""
        key, value = self.op_key.items[op], self.op_at.items[op]
        if self._write != STEP_APPEND:
            is_initial = value in (NIL, self._initial)
            self.op_at.items[op] = INITIAL if is_initial else self._version(key, value)
            return is_initial or value & 3 in (INTEGER, TEXT)
        length = 0 if value == NIL else self._table.length(value)
        self.op_at.items[op], self.op_size.items[op] = self.elements.size, length
        for n in range(length):
            element = self._table.element(value, n)
            if element & 3 not in (INTEGER, TEXT):
                return False
            self.elements.append(self._version(key, element))
        return length >= 0

    def _version(self, key: int, value: int) -> int:
        version = self.versions.find(key, value)
        return NO_WRITER if version < 0 else version


def transactions_of_steps(op_start: Ints, steps: Ints) -> Column:
    """Return the transaction that each micro-operation belongs to, and -1 for -1."""
    out: Ints = full(len(steps), -1)
    for n in range(len(steps)):
        low, high = 0, len(op_start) - 1
        while steps[n] >= 0 and low < high:
            out[n] = (low + high) // 2
            if op_start[out[n] + 1] <= steps[n]:
                low = out[n] + 1
            elif op_start[out[n]] > steps[n]:
                high = out[n]
            else:
                break
    return column_of(out)


use_compiled(globals())
