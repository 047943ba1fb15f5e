"""Makes ``is True``, ``case True`` and ``isinstance(value, bool)`` hold for recorded booleans in a user's model.

A model gets `TRUE` and `FALSE`, which equal Python's booleans but no number. They are not identical to them, so a step
that involves a boolean is run again with Python's. If the outcome differs, there are three possible causes:

    the step tests        with TRUE   with True   with `_Lookalike`   the right outcome is that with
    ``value is True``     no          yes         no                  True
    ``value is TRUE``     yes         no          no                  TRUE
    ``value == 1``        no          yes         yes                 TRUE

A third run, with a value that differs from True only in its identity and type, singles out the first cause.
"""

from __future__ import annotations

import copy
import dataclasses
import enum
from collections.abc import Callable, Collection
from functools import lru_cache
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import Bool
from splitbrain.checkers.models.effects import Inconsistent, State

_SCALARS = frozenset({int, str, float, bool, type(None)})
#: States may be large, so only a sample is searched for a stored boolean: the first 500 for each f, then every 61st.
_SEARCHED_FIRST, _SEARCHED_EVERY = 500, 61
#: Reads the result without counting as a read by the model.
_get_result = vars(Operation)["result"].__get__


class _Lookalike(enum.IntEnum):
    """Compares and prints like a `bool`, but is none."""

    FALSE = 0
    TRUE = 1

    def __eq__(self, other: object) -> bool:
        return bool(self) == other

    def __ne__(self, other: object) -> bool:
        return bool(self) != other

    def __hash__(self) -> int:
        return int(self)

    def __repr__(self) -> str:
        return repr(bool(self))

    __str__ = __repr__


class BooleanAdapter:
    """The step of a user's model, with the kind of boolean that it tests for."""

    def __init__(self, step: Callable[[State, Operation], State]) -> None:
        self._step = step
        self._stores_booleans = False
        self._update_counts: dict[str, int] = {}

    def step(self, state: State, operation: Operation) -> State | Inconsistent:
        """Return the next state, or the model's rejection."""
        after = self._step(state, operation)
        argument, result = operation.argument, _get_result(operation)
        if not (
            (type(argument) not in _SCALARS and _has_boolean(argument))
            or (type(result) not in _SCALARS and _has_boolean(result))
            or (self._stores_booleans and _has_boolean(state))
        ):
            return after
        if not self._stores_booleans and after is not state and not isinstance(after, Inconsistent):
            count = self._update_counts[operation.f] = self._update_counts.get(operation.f, 0) + 1
            is_sampled = count <= _SEARCHED_FIRST or not count % _SEARCHED_EVERY
            self._stores_booleans = is_sampled and _has_boolean(after)
        native = self._step_with(bool, state, operation)
        if _is_same(native, after) or not _is_same(self._step_with(_Lookalike, state, operation), after):
            return after
        if isinstance(native, AttributeError) and type(native.obj) is bool:  # as from ``TRUE.value``
            return after
        if isinstance(native, Exception):
            raise native
        return native

    def _step_with(self, kind: type[int], state: State, operation: Operation) -> State:
        """Return the outcome or the exception of the step, with each boolean converted to `kind`."""
        variant = replace(
            operation,
            argument=_converted(operation.argument, kind),
            result=_converted(_get_result(operation), kind),
            description=kind.__name__,  # defeats any cache in the model
        )
        try:
            return self._step(_converted(state, kind) if self._stores_booleans else state, variant)
        except Exception as error:  # noqa: BLE001 - the model need not handle this kind
            return error


def _is_same(one: State, other: State) -> bool:
    return one is other or (isinstance(one, Inconsistent) and isinstance(other, Inconsistent)) or one == other


@lru_cache(1 << 8)
def _field_names(cls: Any) -> tuple[str, ...]:
    fields = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ()
    return tuple(field.name for field in fields if field.compare)


def _members(value: Any) -> Collection[Any]:
    if isinstance(value, tuple | frozenset):
        return value
    return [getattr(value, name) for name in _field_names(value.__class__)]


def _has_boolean(value: Any) -> bool:
    if type(value) is tuple and _SCALARS.issuperset(map(type, value)):
        return False
    pending = [value]  # no recursion, since a state may be a long linked list
    for member in pending:
        kind = type(member)
        if kind in _SCALARS:
            continue
        if kind is Bool:
            return True
        pending += member if kind is tuple else _members(member)
    return False


def _converted(value: Any, kind: type[int]) -> Any:
    """Copy a value with each `Bool` as a `kind`, also inside tuples, frozensets and dataclasses."""
    if type(value) is Bool:
        return kind(bool(value))
    if type(value) in _SCALARS or _SCALARS.issuperset(map(type, _members(value))):
        return value
    members = [_converted(member, kind) for member in _members(value)]
    if isinstance(value, tuple | frozenset):
        base: Any = tuple if isinstance(value, tuple) else frozenset
        duplicate, attributes = base.__new__(type(value), members), getattr(value, "__dict__", {})
    else:
        duplicate, attributes = (
            copy.copy(value),
            dict(zip(_field_names(value.__class__), members, strict=True)),
        )
    for name, attribute in attributes.items():
        object.__setattr__(duplicate, name, attribute)
    return duplicate
