"""The operations of any model as columns, with one table of its steps for all keys.

Operations are of one *kind* if the model cannot tell them apart: they have the same name, argument, result and outcome,
and the same key if it reads that. States are numbered by the caller. The model is asked once for each kind and state.
Codes and labels are defined in `checkers.compiled.events`.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Numbering, Vector, full
from splitbrain.checkers.compiled.events import (
    F_SHIFT,
    FAIL,
    INFO,
    LIST,
    NIL,
    OK,
    OPAQUE,
    WORD_MASK,
    EventTable,
)
from splitbrain.checkers.compiled.pairing import NEVER, Pairs


class StepTable:
    """One *row* for each operation, in the order of invocations.

    Attributes:
        call, ret: the order numbers of its events; `ret` is `NEVER` for an indeterminate operation.
        key: the number of its key in `keys`.
        kind: the number of its kind.
        origin: its number in `Pairs`.
        sample: for each kind, the row of its first operation.
    """

    call: Vector
    ret: Vector
    key: Vector
    kind: Vector
    origin: Vector
    sample: Vector
    keys: Numbering
    _table: EventTable
    _tuples: Numbering  # numbers sequences: a pair is the number of a prefix, or -1, and one more element
    _steps: Numbering  # pairs of a kind and a state
    _after: Vector  # for each of those, the next state or -1
    _ask: Any

    def __init__(self, table: EventTable, ask: Any) -> None:
        """`ask` takes a kind and a state, and returns the next state or -1."""
        self.call, self.ret, self.key, self.kind = Vector(), Vector(), Vector(), Vector()
        self.origin, self.sample, self.keys = Vector(), Vector(), Numbering()
        self._table, self._tuples, self._ask = table, Numbering(), ask
        self.forget_steps()

    def forget_steps(self) -> None:
        """Empty the table of steps, so that states can be numbered anew."""
        self._steps, self._after = Numbering(), Vector()

    def step_count(self) -> int:
        """Return the size of the table of steps."""
        return self._after.size

    def fill(self, pairs: Pairs, is_mismatch: Any, splits_keys: bool, reads_key: bool) -> bool:
        """Add all operations; return False if a value has no code.

        A failed operation is left out, unless `is_mismatch`, which may be None, accepts the place of its completion.
        """
        table: EventTable = self._table
        kinds: Numbering = Numbering()
        for operation in range(pairs.invocation.size):
            invoked_at, completed_at = pairs.invocation.items[operation], pairs.completion.items[operation]
            outcome = pairs.outcome(operation)
            if outcome == FAIL and (is_mismatch is None or not is_mismatch(completed_at)):
                continue
            argument = self._value_number(table.value.items[invoked_at])
            result = self._value_number(table.value.items[completed_at] if outcome == OK else NIL)
            if argument < 0 or result < 0:
                return False
            key = table.key.items[invoked_at]
            name = (table.label.items[invoked_at] >> F_SHIFT) & WORD_MASK
            request = self._tuples.number(argument, 4 * name + outcome)
            if reads_key:
                request = self._tuples.number(request, key)
            kind = kinds.number(request, result)
            if kind == self.sample.size:
                self.sample.append(self.call.size)
            self.call.append(pairs.rank(invoked_at))
            self.ret.append(NEVER if outcome == INFO else pairs.rank(completed_at))
            self.key.append(self.keys.number(0, key if splits_keys else NIL))
            self.kind.append(kind)
            self.origin.append(operation)
        return True

    def _value_number(self, code: int) -> int:
        """Return a number that only equal values share, also if they are lists; -1 for a value without a code."""
        if code == OPAQUE:
            return -1
        if code & 3 != LIST:
            return self._tuples.number(-1, code)
        number = self._tuples.number(-1, LIST)
        for n in range(self._table.length(code)):
            element = self._value_number(self._table.element(code, n))
            if element < 0:
                return -1
            number = self._tuples.number(number, element)
        return number

    def next(self, kind: int, state: int) -> int:
        """Return the state after an operation of this kind, or -1 if the model rejects it."""
        known = self._steps.find(kind, state)
        if known >= 0:
            return self._after.items[known]
        after: int = self._ask(kind, state)
        self._steps.number(kind, state)
        self._after.append(after)
        return after

    def states_along(self, rows: Ints, order: Ints) -> Column:
        """Verify an order of positions in `rows`, from the state 0. Return its states, or none if it is wrong.

        This shares only the steps with the search.
        """
        states: Vector = Vector()
        states.append(0)
        is_placed: Ints = full(len(rows), 0)
        latest_call, state = -1, 0
        for n in range(len(order)):
            row = rows[order[n]]
            state = self.next(self.kind.items[row], state)
            if state < 0 or is_placed[order[n]] or self.ret.items[row] < latest_call:
                return full(0, 0)
            is_placed[order[n]] = 1
            latest_call = max(latest_call, self.call.items[row])
            states.append(state)
        for n in range(len(rows)):
            if not is_placed[n] and self.ret.items[rows[n]] != NEVER:
                return full(0, 0)
        return states.column()


use_compiled(globals())
