"""Gives a user's model Python's own booleans, for as long as the data cannot confuse them with 0 and 1.

In Python ``False == 0``, so a read of 0 would pass for a stored false. A *bit* is the number 0 or 1. The data is
*confusable* as soon as one of these holds:

1. Some argument has a boolean, and some result has a bit.
2. One position in the states has held both a boolean and a bit. The search would merge two such states.
3. A step compares a boolean with an equal bit. To see that, the step is repeated with a `TypedProbe` for the boolean.
   If the step raises an error for a probe, any bit in an operation or a state counts.

The check then starts again by the rule of `checkers.models.booleans`. That rule also serves the models that were
written for `TRUE` and `FALSE`.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import count
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import FALSE, TRUE, Bool
from splitbrain.checkers.models.boolean_constants import names_recorded_booleans
from splitbrain.checkers.models.booleans import BooleanAdapter, TypedProbe, converted, members, raw_result
from splitbrain.checkers.models.effects import ConfusableError, Inconsistent, State

_NATIVE = (False, True)
_WITHOUT_BITS = frozenset({bool, str, type(None)})
_LEAVES = _WITHOUT_BITS | {int, float}
_CACHED_VALUES = 1 << 12
#: Up to this many booleans of a value are probed one by one, since the test of one may guard the use of another.
_PROBED_ALONE_MAX = 4
#: So many states are examined before the first boolean occurs; most histories never have one.
_EARLY_STATES_MAX = 500
#: Rule 2 examines this many members of a state, breadth-first.
_MEMBERS_MAX = 1_000


class _Values(Struct, frozen=True):
    """The argument and the result of an operation that has a boolean or a bit, with Python's booleans.

    Attributes:
        tag: a description for the operation, so that a cache in the model tells its booleans from bits.
        probed_arguments, probed_results: copies with probes in place of booleans; empty if there are none.
    """

    argument: Any
    result: Any
    tag: str
    probed_arguments: tuple[Any, ...]
    probed_results: tuple[Any, ...]
    has_bit_argument: bool
    has_bit_result: bool


class NativeBooleans:
    """Calls the step of a user's model by the rules above."""

    def __init__(self, step: Callable[[State, Operation], State]) -> None:
        self._step = step
        self._fallback = BooleanAdapter(step) if names_recorded_booleans(step) else None
        self._probes = TypedProbe(0), TypedProbe(1)
        self._examined = lru_cache(_CACHED_VALUES)(self._examine)
        #: Unique descriptions for operations, which defeat any cache in the model.
        self._tags = map(str, count())
        self._has_booleans = self._has_boolean_argument = self._has_bit_result = False
        self._rejects_probes = False
        self._early_states = 0
        self._boolean_positions: set[Hashable] = set()
        self._bit_positions: set[Hashable] = set()
        #: The member types of tuples without bits that rule 2 has examined.
        self._known_shapes: set[tuple[type, ...]] = set()
        self._numberless_state: State = ()  # the latest such tuple, which is usually stepped next

    def step(self, state: State, operation: Operation) -> State:
        """Call the step for a trial, whose made-up values say nothing about the data."""
        if self._fallback is not None:
            return self._fallback.step(state, operation)
        argument, result = converted((operation.argument, raw_result(operation)), Bool, lambda: _NATIVE)
        if argument is operation.argument and result is raw_result(operation):
            return self._step(state, operation)
        try:
            return self._step(state, replace(operation, argument=argument, result=result))
        except AttributeError:  # such as ``flag.value``
            return self._step(state, operation)

    def checked_step(self, state: State, operation: Operation) -> State:
        """Call the step for a search.

        Raises:
            ConfusableError: this step shows that the data is confusable.
        """
        if self._fallback is not None:
            return self._fallback.step(state, operation)
        values = self._examined(operation.argument, raw_result(operation))
        try:
            if values is None:
                return self._step(state, operation)
            if self._has_booleans:
                return self._step_with_values(state, operation, values)
            after = self._step(state, operation)
        except AttributeError:
            if self._has_booleans:  # such as ``flag.value``
                raise self._fall_back() from None
            raise
        if values.has_bit_argument and self._early_states < _EARLY_STATES_MAX:
            self._early_states += 1
            self._note_positions(after)
        return after

    def replayed_step(self, state: State, operation: Operation) -> State:
        """Call the step with a state and values that `checked_step` has already had."""
        if self._fallback is not None:
            return self._fallback.step(state, operation)
        if self._has_booleans and (values := self._examined(operation.argument, operation.result)):
            operation = replace(
                operation, argument=values.argument, result=values.result, description=values.tag
            )
        return self._step(state, operation)

    def is_own_boolean(self, state: State, operation: Operation) -> bool:
        """Whether a next state that is or starts with a boolean is the model's own, and not a recorded value.

        Raises:
            ConfusableError: recorded booleans are involved, but the step does not just pass one on.
        """
        if self._fallback is not None or not self._has_booleans:
            return True
        with suppress(Exception):
            after = self._step(
                converted(state, bool, lambda: (FALSE, TRUE)),
                replace(operation, description=next(self._tags)),
            )
            if type(after[0] if isinstance(after, tuple) else after) is Bool:
                return False
        raise self._fall_back()

    def _fall_back(self) -> ConfusableError:
        self._fallback = BooleanAdapter(self._step)
        return ConfusableError()

    def _examine(self, argument: Any, result: Any) -> _Values | None:
        """Return the forms of recorded values; None if they have no boolean and no bit."""
        pending = [argument, result]
        for part in pending:
            if isinstance(part, tuple):
                pending += part
            elif type(part) is Bool or part in (0, 1):
                break
        else:
            return None
        probed_arguments, has_bit_argument = self._probed(argument)
        probed_results, has_bit_result = self._probed(result)
        if probed_arguments or probed_results:
            self._has_booleans = True
            argument, result = converted((argument, result), Bool, lambda: _NATIVE)
        return _Values(
            argument,
            result,
            next(self._tags),
            probed_arguments,
            probed_results,
            has_bit_argument,
            has_bit_result,
        )

    def _probed(self, value: Any) -> tuple[tuple[Any, ...], bool]:
        """Return the copies of a value with probes, and whether it has a bit."""
        boolean_count, has_bit, pending = 0, False, [value]
        for part in pending:
            if type(part) is Bool:
                boolean_count += 1
            elif isinstance(part, tuple):
                pending += part
            elif part in (0, 1):
                has_bit = True
        if not boolean_count:
            return (), has_bit
        patterns: list[list[tuple[int, int]]] = [[self._probes] * boolean_count]
        if 1 < boolean_count <= _PROBED_ALONE_MAX:
            places = range(boolean_count)
            patterns = [[self._probes if n == probed else _NATIVE for n in places] for probed in places]
        return tuple(converted(value, Bool, iter(pattern).__next__) for pattern in patterns), has_bit

    def _step_with_values(self, state: State, operation: Operation, values: _Values) -> State:
        given, returned = values.argument, values.result
        after = self._step(state, replace(operation, argument=given, result=returned, description=values.tag))
        has_bit = values.has_bit_argument or values.has_bit_result
        self._has_bit_result |= values.has_bit_result
        for form in values.probed_results:
            self._probe(state, operation, given, form)
        if values.probed_arguments:
            if not self._has_boolean_argument:
                self._has_boolean_argument = True
                self._note_positions(state)
            if has_bit or not (state is self._numberless_state or _lacks_numbers(state)):
                for form in values.probed_arguments:
                    self._probe(state, operation, form, returned)
        if after is not state and not isinstance(after, Inconsistent):
            self._note_positions(after)
        if has_bit and self._boolean_positions:
            self._probe(self._with_probes(state), operation, given, returned)
        false, true = self._probes
        if (
            false.has_met_number
            or true.has_met_number
            or (self._has_boolean_argument and self._has_bit_result)
            or (self._rejects_probes and (has_bit or self._bit_positions))
        ):
            raise self._fall_back()
        return after

    def _probe(self, state: State, operation: Operation, argument: Any, result: Any) -> None:
        try:
            self._step(
                state, replace(operation, argument=argument, result=result, description=next(self._tags))
            )
        except Exception:  # noqa: BLE001 - the step did not reach its comparisons
            self._rejects_probes = True

    def _with_probes(self, state: State) -> State:
        if type(state) is tuple and _LEAVES.issuperset(map(type, state)):
            return tuple([self._probes[part] if type(part) is bool else part for part in state])
        try:
            probed: State = converted(state, bool, lambda: self._probes)
        except Exception:  # noqa: BLE001 - the state is too deep, or cannot be copied
            raise self._fall_back() from None
        return probed

    def _note_positions(self, state: State) -> None:
        """Apply rule 2 to a state."""
        shape = tuple(map(type, state)) if type(state) is tuple else None
        if shape in self._known_shapes:
            self._numberless_state = state
            return
        if shape is not None and _WITHOUT_BITS.issuperset(shape) and len(self._known_shapes) < _CACHED_VALUES:
            self._known_shapes.add(shape)
        for position, leaf in _leaves(state):
            if type(leaf) is bool:
                self._boolean_positions.add(position)
            elif leaf in (0, 1):
                self._bit_positions.add(position)
        if self._has_booleans and not self._boolean_positions.isdisjoint(self._bit_positions):
            raise self._fall_back()


def _lacks_numbers(state: State) -> bool:
    return type(state) is tuple and _WITHOUT_BITS.issuperset(map(type, state))


def _leaves(state: State) -> Iterator[tuple[Hashable, Any]]:
    """Yield the scalars of a state with their positions. The members of a set share one position."""
    pending: list[tuple[Hashable, Any]] = [((), state)]
    for position, part in pending:
        if type(part) in _LEAVES:
            yield position, part
        elif len(pending) < _MEMBERS_MAX:
            is_set = isinstance(part, frozenset | set)
            pending += (((position, None if is_set else n), member) for n, member in enumerate(members(part)))
