"""The operations of any model as columns, with one table of its steps for all keys.

Operations are of one *kind* if the model cannot tell them apart: they have the same name, argument, result and outcome,
and the same key if it reads that. States are numbered from 0, the initial one. The model, which is a `UserModel` of
`checkers.models.validation`, is asked once for each kind and state.

A kind is *plain* if `checkers.models.native_booleans` has nothing to do for it: it has no boolean, and if another kind
has one, it has no 0 or 1 either. The steps of plain kinds take the model's short path, `plain_stepper`.

Codes and labels are defined in `checkers.compiled.events`.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Numbering, Vector, full
from splitbrain.checkers.compiled.events import (
    F_SHIFT,
    FAIL,
    FALSE,
    INFO,
    INTEGER,
    LIST,
    NIL,
    OK,
    OPAQUE,
    TRUE,
    WORD_MASK,
    EventTable,
)
from splitbrain.checkers.compiled.pairing import NEVER, Pairs

_ZERO, _ONE = INTEGER, 4 + INTEGER  # the codes of 0 and 1


class StepTable:
    """One *row* for each operation, in the order of invocations.

    Attributes:
        call, ret: the order numbers of its events; `ret` is `NEVER` for an indeterminate operation.
        key: the number of its key in `keys`.
        kind: the number of its kind.
        origin: its number in `Pairs`.
        sample: for each kind, the row of its first operation.
        states: the states by their numbers.
        text_steps: the pairs of a kind and a state that led to a string or None, which the model has yet to probe.
    """

    call: Vector
    ret: Vector
    key: Vector
    kind: Vector
    origin: Vector
    sample: Vector
    keys: Numbering
    states: Any
    text_steps: Any
    _pairs: Pairs
    _table: EventTable
    _tuples: Numbering  # numbers sequences: a pair is the number of a prefix, or -1, and one more element
    _steps: Numbering  # pairs of a kind and a state
    _after: Vector  # for each of those, the next state or -1
    _numbers: Any  # a dict from each state to its number
    _has_booleans: bool
    _is_timed: bool
    _model: Any
    _plain_step: Any  # None if the model has no short path
    _recording_classes: Any
    _operation_class: Any
    _rejection_class: Any
    _freeze: Any

    def __init__(
        self,
        pairs: Pairs,
        is_timed: bool,
        model: Any,
        operation_class: Any,
        rejection_class: Any,
        freeze: Any,
    ) -> None:
        """The last three are `Operation`, `Inconsistent` and `freeze`, which a kernel cannot import."""
        self.call, self.ret, self.key, self.kind = Vector(), Vector(), Vector(), Vector()
        self.origin, self.sample, self.keys = Vector(), Vector(), Numbering()
        self._pairs, self._table, self._tuples = pairs, pairs.table, Numbering()
        self._is_timed, self._has_booleans = is_timed, False
        self._model, self._recording_classes = model, model.recording_classes
        self._plain_step = model.plain_stepper()
        self._operation_class, self._rejection_class, self._freeze = operation_class, rejection_class, freeze
        self._steps, self._after = Numbering(), Vector()

    def start(self, initial: Any) -> None:
        """Empty the table of steps, and number the states anew."""
        self._steps, self._after = Numbering(), Vector()
        self.states, self._numbers, self.text_steps = [initial], {initial: 0}, set()

    def step_count(self) -> int:
        """Return the size of the table of steps."""
        return self._after.size

    def fill(self, is_mismatch: Any, splits_keys: bool, reads_key: bool) -> bool:
        """Add all operations; return False if a value has no code.

        A failed operation is left out, unless `is_mismatch`, which may be None, accepts the place of its completion.
        """
        pairs: Pairs = self._pairs
        table: EventTable = self._table
        requests: Numbering = Numbering()
        kinds: Numbering = Numbering()
        for operation in range(pairs.invocation.size):
            invoked_at, completed_at = pairs.invocation.items[operation], pairs.completion.items[operation]
            outcome = pairs.outcome(operation)
            if outcome == FAIL and (is_mismatch is None or not is_mismatch(completed_at)):
                continue
            argument = self._value_code(table.value.items[invoked_at])
            result = self._value_code(table.value.items[completed_at] if outcome == OK else NIL)
            if OPAQUE in (argument, result):
                return False
            key = table.key.items[invoked_at]
            name = (table.label.items[invoked_at] >> F_SHIFT) & WORD_MASK
            request = requests.number(4 * name + outcome, argument)
            if reads_key:
                request = self._tuples.number(request, key)
            kind = kinds.number(request, result)
            if kind == self.sample.size:
                self.sample.append(self.call.size)
                self._has_booleans = self._has_booleans or self._holds(operation, FALSE, TRUE)
            self.call.append(pairs.rank(invoked_at))
            self.ret.append(NEVER if outcome == INFO else pairs.rank(completed_at))
            self.key.append(self.keys.number(0, key if splits_keys else NIL))
            self.kind.append(kind)
            self.origin.append(operation)
        return True

    def _holds(self, operation: int, one: int, other: int) -> bool:
        """Whether the argument or the result of an operation of `Pairs` has one of these two codes."""
        table: EventTable = self._table
        if table.holds(table.value.items[self._pairs.invocation.items[operation]], one, other):
            return True
        if self._pairs.outcome(operation) != OK:
            return False
        return table.holds(table.value.items[self._pairs.completion.items[operation]], one, other)

    def _value_code(self, code: int) -> int:
        """Return a code that only equal values share, also if they are lists; `OPAQUE` if a part has no code."""
        if code & 3 != LIST:
            return code
        number = self._tuples.number(-1, LIST)
        for n in range(self._table.length(code)):
            element = self._value_code(self._table.element(code, n))
            if element == OPAQUE:
                return OPAQUE
            number = self._tuples.number(number, element)
        return 4 * number + LIST

    def next(self, kind: int, state: int) -> int:
        """Return the state after an operation of this kind, or -1 if the model rejects it."""
        known = self._steps.find(kind, state)
        if known >= 0:
            return self._after.items[known]
        after = self._ask(kind, state)
        self._steps.number(kind, state)
        self._after.append(after)
        return after

    def _ask(self, kind: int, state: int) -> int:
        """Take a step of the model, and return the number of the next state or -1."""
        operation = self.origin.items[self.sample.items[kind]]
        label = self._table.label.items[self._pairs.invocation.items[operation]]
        f: Any = self._table.words.text((label >> F_SHIFT) & WORD_MASK)
        step: Any = self._plain_step
        make_operation: Any = self._recording_classes[f]
        if step is None or not self._is_plain(operation):
            step, make_operation = self._model.step, self._operation_class
        before: Any = self.states[state]
        after: Any = step(before, self._pairs.decode(operation, self._is_timed, make_operation, self._freeze))
        if after is before:
            return state
        if isinstance(after, self._rejection_class):
            return -1
        number: int = self._numbers.setdefault(after, len(self.states))
        if number == len(self.states):
            self.states.append(after)
        is_text: bool = after is None or isinstance(after, str)
        if is_text and number != state and f not in self._model.probed_fs:
            self.text_steps.add((kind, state))
        return number

    def _is_plain(self, operation: int) -> bool:
        if not self._has_booleans:
            return True
        return not (self._holds(operation, FALSE, TRUE) or self._holds(operation, _ZERO, _ONE))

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
