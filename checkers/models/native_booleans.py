"""Gives a user's model Python's own booleans, for as long as the data cannot confuse them with 0 and 1.

A *model* is a specification, whose *step* function returns the state after an operation. A search calls it many times.
A history holds the *recorded* booleans `TRUE` and `FALSE`, of the class `Bool`, which equal no number. Users expect the
*native* ones, but in Python ``False == 0``.

Take a register whose step tests ``operation.result == state``:

    write false, read -> false    the step gets False both times, and the history passes
    write false, read -> 0        False would pass for 0, so the check starts again with FALSE, and the history fails

Call the numbers 0 and 1 *bits*. The data is *confusable* as soon as one of three rules holds:

1. Some argument has a boolean, and some result has a bit, as in the second line above.
2. One position in the states has held both a boolean and a bit. The search would take ``("a", True)`` and ``("a", 1)``
   for the same state. See `checkers.models.boolean_positions`.
3. A step compares a boolean with an equal bit. To see that, the step is repeated with a *probe* in place of the
   boolean: an object that acts like it, but notes such a comparison. If the step raises an error for a probe, its
   comparisons cannot be seen. Then any bit in an operation or a state makes the data confusable. See
   `checkers.models.boolean_probes`.

The check then starts again with the *fallback*, `BooleanAdapter`. That is a slower way to call the step, which keeps
booleans and bits apart. It also serves the models that were written for `TRUE` and `FALSE`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from itertools import count
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import FALSE, TRUE, Bool
from splitbrain.checkers.models.boolean_constants import names_recorded_booleans
from splitbrain.checkers.models.boolean_positions import Positions, lacks_numbers
from splitbrain.checkers.models.boolean_probes import NATIVE, probed_copies, probed_state
from splitbrain.checkers.models.booleans import BooleanAdapter, TypedProbe, converted, raw_result
from splitbrain.checkers.models.effects import ConfusableError, Inconsistent, State

_CACHED_VALUES = 1 << 12
#: Until the first boolean occurs, rule 2 examines only this many states, since most histories never have one.
_EARLY_STATES_MAX = 500


class _Values(Struct, frozen=True):
    """The argument and the result of an operation that has a boolean or a bit, with Python's booleans.

    Attributes:
        tag: a unique text for the operation's `description`. Without it, ``write True`` would equal ``write 1``, and a
            model that caches its steps would mix them up.
        probed_arguments, probed_results: copies with probes in place of booleans; empty if there are none.
        has_bit_argument, has_bit_result: whether that value has a bit, at any depth.
    """

    argument: Any
    result: Any
    tag: str
    probed_arguments: tuple[Any, ...]
    probed_results: tuple[Any, ...]
    has_bit_argument: bool
    has_bit_result: bool


class NativeBooleans:
    """Calls the step of a user's model with native booleans, and switches to the fallback if the data is confusable."""

    def __init__(self, step: Callable[[State, Operation], State]) -> None:
        self._step = step
        #: Once this is set, it takes every step. That is from the start if the step's code names `TRUE` or `FALSE`.
        self._fallback = BooleanAdapter(step) if names_recorded_booleans(step) else None
        self._probes = TypedProbe(0), TypedProbe(1)  # a form, like `NATIVE`
        self._cached_examine = lru_cache(_CACHED_VALUES)(self._examine)
        #: The tags "0", "1", ... An operation with a new tag equals no earlier one, so no cache in the model has it.
        self._tags = map(str, count())
        self._has_booleans = False  # whether any operation so far had one
        # For rule 1: whether any argument has had a boolean, and whether any result since the first boolean had a bit.
        self._has_boolean_argument = False
        self._has_bit_result = False
        # For rule 3: whether the step has raised an error for a probe.
        self._rejects_probes = False
        # For rule 2: how many states were examined before the first boolean, and the positions of each type so far.
        self._early_states = 0
        self._positions = Positions()

    @property
    def uses_fallback(self) -> bool:
        """Whether `BooleanAdapter` takes every step."""
        return self._fallback is not None

    def step(self, state: State, operation: Operation) -> State:
        """Call the step with native booleans, and test no rule.

        This is for callers that make up states or operations, which say nothing about the history's data.
        """
        if self._fallback is not None:
            return self._fallback.step(state, operation)
        # Some callers watch whether the model reads `operation.result`. `raw_result` gets it without their noticing.
        argument, result = converted((operation.argument, raw_result(operation)), Bool, lambda: NATIVE)
        if argument is operation.argument and result is raw_result(operation):  # it has no boolean
            return self._step(state, operation)
        try:
            return self._step(state, replace(operation, argument=argument, result=result))
        except AttributeError:  # the step uses a member that only `Bool` has, as in ``flag.value``
            # Repeat it with the recorded booleans.
            return self._step(state, operation)

    def checked_step(self, state: State, operation: Operation) -> State:
        """Call the step for a search, and test the three rules.

        Raises:
            ConfusableError: this step shows that the data is confusable.
        """
        if self._fallback is not None:
            return self._fallback.step(state, operation)
        values = self._cached_examine(operation.argument, raw_result(operation))
        try:
            if values is None:  # it has neither a boolean nor a bit
                return self._step(state, operation)
            if self._has_booleans:  # `_examine` has met a boolean, in this operation or an earlier one
                return self._step_with_values(state, operation, values)
            after = self._step(state, operation)
        except AttributeError:
            if self._has_booleans:  # the step may use a member that only `Bool` has
                raise self._fall_back() from None
            raise
        # No boolean has occurred yet. Record where the new state has bits, in case one appears there later (rule 2).
        if values.has_bit_argument and self._early_states < _EARLY_STATES_MAX:
            self._early_states += 1
            self._positions.note(after)
        return after

    def replayed_step(self, state: State, operation: Operation) -> State:
        """Repeat a step that `checked_step` has already made. The rules need no second test."""
        if self._fallback is not None:
            return self._fallback.step(state, operation)
        if self._has_booleans:
            values = self._cached_examine(operation.argument, operation.result)
            if values is not None:
                operation = replace(
                    operation, argument=values.argument, result=values.result, description=values.tag
                )
        return self._step(state, operation)

    def is_own_boolean(self, state: State, operation: Operation) -> bool:
        """Whether the model itself made the boolean that this step returns, alone or first in a tuple.

        The caller asks because ``return True`` or ``return ok, state`` may be meant as a verdict, and not as a state.
        The answer is True if the history has had no boolean, or if the fallback is in use. It is False if the step only
        passes on a boolean of the history, as a register does for ``write true``.

        Raises:
            ConfusableError: recorded booleans are involved, but the step does not just pass one on.
        """
        if self._fallback is not None or not self._has_booleans:
            return True
        # Repeat the step with recorded booleans. If one of those comes out, the step has only passed it on.
        with suppress(Exception):
            recorded_state = converted(state, bool, lambda: (FALSE, TRUE))
            after = self._step(recorded_state, replace(operation, description=next(self._tags)))
            first = after[0] if isinstance(after, tuple) else after
            if type(first) is Bool:
                return False
        raise self._fall_back()

    def _fall_back(self) -> ConfusableError:
        """Switch to the fallback, and return the error that makes the check start again."""
        self._fallback = BooleanAdapter(self._step)
        return ConfusableError()

    def _examine(self, argument: Any, result: Any) -> _Values | None:
        """Return the native and the probed copies of recorded values; None if they have no boolean and no bit.

        If they have a boolean, this also sets `_has_booleans`.
        """
        pending = [argument, result]
        for part in pending:  # grows while it is iterated
            if isinstance(part, tuple):
                pending += part
            elif type(part) is Bool or part in (0, 1):
                break
        else:  # neither was found
            return None
        probed_arguments, has_bit_argument = probed_copies(argument, self._probes)
        probed_results, has_bit_result = probed_copies(result, self._probes)
        if probed_arguments or probed_results:
            self._has_booleans = True
            argument, result = converted((argument, result), Bool, lambda: NATIVE)
        tag = next(self._tags)
        return _Values(
            argument, result, tag, probed_arguments, probed_results, has_bit_argument, has_bit_result
        )

    def _step_with_values(self, state: State, operation: Operation, values: _Values) -> State:
        """Return the state after a step with native booleans, and repeat the step with probes to test the three rules.

        Raises:
            ConfusableError: one of them holds.
        """
        argument, result, positions = values.argument, values.result, self._positions
        after = self._step(
            state, replace(operation, argument=argument, result=result, description=values.tag)
        )
        has_bit = values.has_bit_argument or values.has_bit_result
        self._has_bit_result |= values.has_bit_result

        # Probe the booleans of the result.
        for probed_result in values.probed_results:
            self._probe(state, operation, argument, probed_result)

        # Probe those of the argument, unless neither the operation nor the state has a bit for them to meet.
        if values.probed_arguments:
            if not self._has_boolean_argument:
                self._has_boolean_argument = True
                # Rule 2 may have skipped this state, since no boolean had occurred.
                if positions.note(state):
                    raise self._fall_back()
            if has_bit or not (state is positions.numberless_state or lacks_numbers(state)):
                for probed_argument in values.probed_arguments:
                    self._probe(state, operation, probed_argument, result)

        is_new_state = after is not state and not isinstance(after, Inconsistent)
        if is_new_state and positions.note(after):  # rule 2
            raise self._fall_back()

        # Probe the booleans of the state, which may meet a bit of the operation.
        if has_bit and positions.of_booleans:
            self._probe(self._with_probes(state), operation, argument, result)

        if self._has_boolean_argument and self._has_bit_result:  # rule 1
            raise self._fall_back()
        false_probe, true_probe = self._probes
        if false_probe.has_met_number or true_probe.has_met_number:  # rule 3
            raise self._fall_back()
        if self._rejects_probes and (has_bit or positions.of_bits):  # rule 3, after an error
            raise self._fall_back()
        return after

    def _probe(self, state: State, operation: Operation, argument: Any, result: Any) -> None:
        """Repeat a step with values that hold probes. They note their comparisons; the next state is dropped."""
        try:
            self._step(
                state, replace(operation, argument=argument, result=result, description=next(self._tags))
            )
        except Exception:  # noqa: BLE001 - the step did not reach its comparisons
            self._rejects_probes = True

    def _with_probes(self, state: State) -> State:
        """Return a copy of the state with a probe for each boolean."""
        try:
            return probed_state(state, self._probes)
        except Exception:  # noqa: BLE001 - the state is too deep, or cannot be copied
            raise self._fall_back() from None
