"""Recorded booleans in a user's model, where they could be confused with numbers (`checkers.models.native_booleans`).

The rule: a recorded boolean is `TRUE` or `FALSE`, which equal no number, unless the step tests that very value for
being Python's own, as ``is True`` does. If the step also compares that value with an equal number, neither form gives
the right result, and the verdict is unknown.

Python cannot intercept ``is``, so a test shows only by its effect: the step's outcome changes when `True` is replaced
by a `_Probe`, which differs from it only in identity and type.
"""

from __future__ import annotations

import copy
import enum
import operator
import sys
from collections.abc import Callable, Collection, Sequence
from functools import lru_cache, partial
from itertools import count, pairwise
from types import MemberDescriptorType, ModuleType
from typing import Any

from msgspec import Struct, structs

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import FALSE, TRUE, Bool
from splitbrain.checkers.models.effects import AmbiguousBooleanError, Inconsistent, State

_SCALARS = frozenset({int, str, float, type(None)})
_MEMBERS_MAX = 1_000_000  # of a state, at any depth
_FAILURES = (Inconsistent, Exception)
_COLLECTIONS = (tuple, frozenset, list, set)
_TESTED_AND_COMPARED = "tests a value for being a Python bool, and also compares it with a number"
#: Reads the result without counting as a read by the model.
raw_result = vars(Operation)["result"].__get__

#: The values that stand for false and for true.
_Form = tuple[Any, Any]
_RECORDED: _Form = (FALSE, TRUE)
_NATIVE: _Form = (False, True)
_Run = Callable[[Sequence[_Form]], State]


class _Probe(int):
    """Compares and prints like a `bool`, but is none."""

    equals_numbers = True
    has_met_number = False
    was_asked_for_type = False

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        self.was_asked_for_type = True
        return _Probe

    def __eq__(self, other: object) -> bool:
        is_equal = bool(self) == (bool(other) if isinstance(other, _Probe) else other)
        if is_equal and type(other) in {int, float}:
            self.has_met_number = True
            return self.equals_numbers
        return is_equal

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = int.__hash__

    def __repr__(self) -> str:
        return repr(bool(self))


class TypedProbe(_Probe):
    """Also passes ``isinstance(value, bool)``, and so reaches the comparisons behind that test."""

    __class__ = bool


class _Bit(float):
    """The number 0 or 1, which equals no boolean. Python would not ask a subclass of `int` about ``True == bit``."""

    def __eq__(self, other: object) -> bool:
        return type(other) not in {bool, _Probe, TypedProbe} and float(self) == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = float.__hash__
    __index__ = float.__int__


_BITS: _Form = (_Bit(0), _Bit(1))


class BooleanAdapter:
    """Calls the step of a user's model by the rule above."""

    def __init__(self, step: Callable[[State, Operation], State]) -> None:
        self._step = step
        #: Whether a step has kept a recorded boolean. Until then, states need not be searched for one.
        self._stores_booleans = False
        self._run_numbers = count()

    def step(self, state: State, operation: Operation) -> State:
        argument, result = operation.argument, raw_result(operation)
        if not self._stores_booleans and (type(argument) in _SCALARS or not _count(argument, Bool)):
            if type(result) is Bool:
                return self._step_with_flag(state, operation, is_true=result is TRUE)
            if type(result) in _SCALARS:
                return self._step(state, operation)
        if self._stores_booleans:
            recorded = self._attempt(state, operation, argument, result)
            if not isinstance(recorded, Exception) and self._is_untested(state, operation, recorded):
                return recorded
        return self._step_with_booleans(state, operation)

    def _is_untested(self, state: State, operation: Operation, recorded: State) -> bool:
        """Whether the outcome is the same if all of the state's booleans are Python's own, and equal no given number.

        That spares a run for each of them. Those of the operation may also meet a number that the step computes.
        """
        try:
            own_state = _with_forms(state, _NATIVE, _BITS)
        except Exception:  # noqa: BLE001 - the state is too deep, or cannot be copied
            return False
        values = operation.argument, raw_result(operation)
        forms = [_NATIVE] * _count(values, Bool)
        patterns = (iter(_with_form(forms, n, n + 1, _RECORDED)) for n in range(len(forms)))
        for variant in (
            _with_forms(values, _NATIVE, _BITS),
            *(converted(values, Bool, one.__next__) for one in patterns),
        ):
            after = self._attempt(own_state, operation, *variant)
            if not _is_same(state if after is own_state else after, recorded):
                return False
        return True

    def _attempt(self, state: State, operation: Operation, argument: Any, result: Any) -> State:
        """Return the outcome or the exception of a step. A unique description defeats any cache in the model."""
        description = str(next(self._run_numbers))
        try:
            return self._step(
                state, structs.replace(operation, argument=argument, result=result, description=description)
            )
        except Exception as error:  # noqa: BLE001 - the model need not handle every form
            return error.with_traceback(None)

    def _step_with_flag(self, state: State, operation: Operation, *, is_true: bool) -> State:
        """Take a shortcut for the usual case: the only boolean is the result, which is neither kept nor compared."""
        probe = _Probe(is_true)
        references = sys.getrefcount(probe)
        native = self._attempt(state, operation, operation.argument, is_true)
        probed = self._attempt(state, operation, operation.argument, probe)
        is_kept = sys.getrefcount(probe) > references
        has_raised = isinstance(native, Exception) or isinstance(probed, Exception)
        if is_kept or probe.has_met_number or probe.was_asked_for_type or has_raised:
            return self._step_with_booleans(state, operation)
        return self._step(state, operation) if _is_same(native, probed) else native

    def _step_with_booleans(self, state: State, operation: Operation) -> State:
        inputs = state, (operation.argument, raw_result(operation))
        in_state = _count(state, Bool) if self._stores_booleans else 0
        in_argument, in_result = (_count(part, Bool) for part in inputs[1])
        if not (in_state or in_argument or in_result):
            return self._step(state, operation)

        def run_on(inputs: Any, forms: Sequence[_Form]) -> State:
            """Attempt the step with the n-th boolean in the n-th form."""
            next_form = iter(forms).__next__
            own_state = converted(inputs[0], Bool, next_form) if in_state else inputs[0]
            after = self._attempt(own_state, operation, *converted(inputs[1], Bool, next_form))
            return state if after is own_state else after

        boolean_count, run = in_state + in_argument + in_result, partial(run_on, inputs)
        # A comparison with a given 0 or 1 could hide the effect of a test, so look for tests with numbers that differ.
        bits = _with_bits(inputs, run_on, boolean_count)
        trial = partial(run_on, bits)
        forms, outcome = _with_comparisons_corrected(trial, boolean_count)
        is_tested = self._find_tested(trial, forms, outcome)
        if bits is not inputs and any(is_tested):
            is_tested = _without_needless_tests(run, trial, is_tested)
        after = outcome if all(is_tested) and bits is inputs else run(_forms_of(is_tested))
        if isinstance(after, TypeError) and in_state:
            # The model may calculate with flags of its own, which were converted along with the recorded ones.
            is_tested[:in_state] = [True] * in_state
            after = run(_forms_of(is_tested))
        if any(is_tested):
            _expect_no_number(run, is_tested)
        if isinstance(after, Exception):
            raise after
        if after is state or isinstance(after, Inconsistent):
            return after
        # A tested boolean of the state or the argument may be part of the next state, and must differ from 1 there.
        may_be_stored = any(is_tested[: in_state + in_argument])
        if may_be_stored and _count(after, bool):
            self._stores_booleans = True
            after = converted(after, bool, lambda: _RECORDED)
        return after

    def _find_tested(self, run: _Run, forms: list[_Form], expected: State) -> list[bool]:
        """Return, for each boolean, whether the expected outcome depends on its being Python's own. This bisects."""
        probes = _Probe(0), _Probe(1)
        references = sum(map(sys.getrefcount, probes))
        self._stores_booleans |= any(form is _RECORDED for form in forms)
        pending = [(0, len(forms))]
        while pending:
            start, end = pending.pop()
            trial = _with_form(forms, start, end, probes)
            outcome = run(trial)
            if _is_same(outcome, expected):
                forms = trial
            elif end - start > 1:
                pending += [(start, (start + end) // 2), ((start + end) // 2, end)]
            # Only something that has kept a probe can have added a reference, so most states need no search.
            held = sum(map(sys.getrefcount, probes))
            if not self._stores_booleans and held > references and not isinstance(outcome, _FAILURES):
                is_visible = _count(outcome, _Probe) > 0
                self._stores_booleans |= is_visible
                del outcome
                if not is_visible and sum(map(sys.getrefcount, probes)) < held:
                    raise AmbiguousBooleanError("keeps a recorded boolean in a state that cannot be copied")
        return [form is _NATIVE for form in forms]


def _with_form(forms: list[_Form], start: int, end: int, new: _Form) -> list[_Form]:
    return [new if start <= n < end and form is _NATIVE else form for n, form in enumerate(forms)]


def _forms_of(is_tested: Sequence[bool]) -> list[_Form]:
    return [_NATIVE if tested else _RECORDED for tested in is_tested]


def _without_needless_tests(run: _Run, run_with_bits: _Run, is_tested: list[bool]) -> list[bool]:
    """Return which booleans must be Python's own, given that they must not equal a number."""
    expected, is_tested = run_with_bits(_forms_of(is_tested)), list(is_tested)
    for position in [n for n, tested in enumerate(is_tested) if tested]:
        is_tested[position] = False  # a test may accept the recorded form too
        is_tested[position] = not _is_same(run_with_bits(_forms_of(is_tested)), expected)
    if not _is_same(run(_forms_of(is_tested)), expected):
        raise AmbiguousBooleanError(_TESTED_AND_COMPARED)
    return is_tested


def _with_comparisons_corrected(run: _Run, boolean_count: int) -> tuple[list[_Form], State]:
    """Return forms that are native except where that alone gives a wrong outcome, and their outcome.

    The test of one boolean may guard the comparison of another, so each is tried while the others are native.
    """
    forms = [_NATIVE] * boolean_count
    outcome = run(forms)
    for start, end in pairwise(range(boolean_count + 1)) if boolean_count > 1 else ():
        trial = _with_form(forms, start, end, _RECORDED)
        recorded = run(trial)
        if _is_same(recorded, outcome) or isinstance(recorded, Exception):
            continue
        if _is_same(run(_with_form(forms, start, end, (_Probe(0), _Probe(1)))), outcome):
            forms, outcome = trial, recorded
    return forms, outcome


def _expect_no_number(run: _Run, is_tested: list[bool]) -> None:
    probes = TypedProbe(0), TypedProbe(1)
    outcome = run([probes if tested else _RECORDED for tested in is_tested])
    if probes[0].has_met_number or probes[1].has_met_number:
        for probe in probes:
            probe.equals_numbers = False
        if not _is_same(outcome, run([probes if tested else _RECORDED for tested in is_tested])):
            raise AmbiguousBooleanError(_TESTED_AND_COMPARED)


def _with_bits(inputs: Any, run_on: Callable[[Any, Sequence[_Form]], State], boolean_count: int) -> Any:
    """Return the inputs with a `_Bit` for each 0 and 1; or unchanged, if the step needs those to be integers."""
    try:
        if (bits := _with_forms(inputs, _RECORDED, _BITS)) is inputs:
            return inputs
    except Exception:  # noqa: BLE001 - the state is too deep, or cannot be copied
        return inputs
    floats, native = _with_forms(inputs, _RECORDED, (0.0, 1.0)), [_NATIVE] * boolean_count
    return bits if _is_same(run_on(floats, native), run_on(inputs, native)) else inputs


def _with_forms(value: Any, booleans: _Form, numbers: _Form) -> Any:
    """Copy a value, with its recorded booleans in one form, and each 0 and 1 in another."""
    if type(value) is Bool:
        return booleans[value is TRUE]
    if type(value) in _SCALARS or type(value) is bool:
        return numbers[value == 1] if value in (0, 1) and type(value) is not bool else value
    old = members(value)
    return _with_members(value, old, [_with_forms(member, booleans, numbers) for member in old])


def _is_same(one: State, other: State) -> bool:
    if isinstance(one, _FAILURES) or isinstance(other, _FAILURES):
        return type(one) is type(other)
    return one is other or one == other


@lru_cache(1 << 8)
def _slot_names(cls: Any) -> list[str]:
    classes = (base for base in cls.__mro__ if "__slots__" in vars(base))
    return [
        name for base in classes for name, item in vars(base).items() if type(item) is MemberDescriptorType
    ]


def _attributes(value: Any) -> dict[str, Any]:
    """Return the fields of an object that compares by value."""
    cls: Any = type(value)
    if cls.__eq__ is object.__eq__ or isinstance(value, enum.Enum | ModuleType) or callable(value):
        return {}
    slots = {name: getattr(value, name) for name in _slot_names(cls) if hasattr(value, name)}
    return slots | getattr(value, "__dict__", {})


def members(value: Any) -> Collection[Any]:
    if isinstance(value, _COLLECTIONS):
        return value
    return list(value.items() if isinstance(value, dict) else _attributes(value).values())


def _count(value: Any, kind: type) -> int:
    """Count the instances of a type at any depth, without recursion: a state may be a long linked list."""
    total, pending = 0, [value]
    for member in pending:
        if type(member) is kind:
            total += 1
        elif type(member) not in _SCALARS and not _SCALARS.issuperset(map(type, parts := members(member))):
            pending += parts
            if len(pending) > _MEMBERS_MAX:
                raise AmbiguousBooleanError("keeps a recorded boolean in a state that is cyclic or too large")
    return total


def converted(value: Any, kind: type, next_form: Callable[[], _Form]) -> Any:
    """Copy a value, with each boolean of this type in the next form. Parts without one are shared."""
    if type(value) is kind:
        return next_form()[bool(value)]
    old = members(value)
    if _SCALARS.issuperset(map(type, old)):
        return value
    new = [member if type(member) in _SCALARS else converted(member, kind, next_form) for member in old]
    return _with_members(value, old, new)


def _with_members(value: Any, old: Collection[Any], new: list[Any]) -> Any:
    if all(map(operator.is_, old, new)):
        return value
    if type(value) is tuple:
        return tuple(new)
    if isinstance(value, tuple | frozenset):
        base: Any = tuple if isinstance(value, tuple) else frozenset
        duplicate, attributes = base.__new__(type(value), new), getattr(value, "__dict__", {})
    elif isinstance(value, list | set | dict):
        duplicate, attributes = type(value)(new), {}
    else:
        duplicate, attributes = copy.copy(value), dict(zip(_attributes(value), new, strict=True))
        if duplicate is value:  # it is immutable, as a `Fraction` is
            return value
    assign: Any = structs.force_setattr if isinstance(value, Struct) else object.__setattr__
    for name, attribute in attributes.items():
        assign(duplicate, name, attribute)
    return duplicate
