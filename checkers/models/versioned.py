"""The key-value store of MIT's 6.5840 labs, where a put names the version that it replaces.

Semantics
    1. An absent key has version 0. A put is applied iff it names the current version, which it then increments.
    2. ``versioned-put`` has the argument ``[value, version]``. Its result is true if it was applied, false if it was
       rejected, and ``"maybe"`` if the client retried the request and could not tell.
    3. ``get`` returns ``[value, version]``, or null for an absent key. A version of null is not checked.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import FALSE, freeze, show
from splitbrain.checkers.models.effects import Effect, Inconsistent, State, Use

PUT = "versioned-put"
_VALUE_CHARS = 40  # the most characters of a value in a message


@dataclass(frozen=True, slots=True)
class VersionedKv:
    """A versioned register for each key. The state is the pair of its value and its version."""

    name: str = "versioned-kv"
    by_key: bool = True

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {"get": Use.RESULT, PUT: Use.BOTH}

    def initial(self) -> State:
        """Return the state of an absent key."""
        return (None, 0)

    def effect(self, operation: Operation) -> Effect:
        """Declare reads and rejected puts pure."""
        return Effect.PURE if operation.f == "get" or operation.result is FALSE else Effect.GENERAL

    def misfit(self, operation: Operation) -> str | None:
        """Return why the operation does not belong to this model, or None if it does."""
        if operation.f not in self.uses:
            remedy = "use --field version=FIELD to name the field that holds a put's version"
            return (
                f"model {self.name} does not support the operation {operation.f!r} (it supports get, "
                f"{PUT}; {remedy})"
            )
        pair = _value_and_version(operation)
        if not isinstance(pair, tuple) or len(pair) != 2 or not isinstance(pair[1], int | None):
            return f"{operation.f} needs [value, version], not {show(pair, _VALUE_CHARS)}"
        return None

    def step(self, state: tuple[Hashable, int], operation: Operation, /) -> State | Inconsistent:
        """Apply a ``get`` or a put."""
        pair = _value_and_version(operation)
        value, version = pair
        current_value, current_version = state
        if operation.f == "get":
            is_absent = current_version == 0 and value in (None, "")  # Go returns "" for an absent key
            if (value == current_value or is_absent) and version in (None, current_version):
                return state
            return Inconsistent(
                f"returned {show(pair, _VALUE_CHARS)} while the value and version were {show(state, _VALUE_CHARS)}"
            )
        if operation.result is FALSE:  # the put was rejected, so its version must have been wrong
            return (
                Inconsistent(f"failed its comparison although the version was the expected {version}")
                if version == current_version
                else state
            )
        if version == current_version:
            return (value, version + 1)
        if operation.status == "info" or operation.result == "maybe":  # the put may have been rejected
            return state
        return Inconsistent(f"expected version {version} while the version was {current_version}")


def _value_and_version(operation: Operation) -> Any:
    """Return the value and version that a put names or a get returned."""
    pair = operation.argument if operation.f == PUT else operation.result
    return (None, 0) if pair is None and operation.f != PUT else pair


def versioned_kv(initial: Any) -> VersionedKv:
    """Make the model.

    Raises:
        ValueError: an initial value is given.
    """
    if initial is not None:
        raise ValueError(
            "model versioned-kv takes no initial value, because keys start absent; remove "
            f"{show(freeze(initial), _VALUE_CHARS)}"
        )
    return VersionedKv()
