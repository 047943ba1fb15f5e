"""All registers as one object, so that a scan sees one state. Each step copies it, which suits short histories."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass

from splitbrain.checkers.history import SCAN, Operation
from splitbrain.checkers.history.scans import PRESENT, Scan
from splitbrain.checkers.history.values import KEY_CHARS, show
from splitbrain.checkers.models.effects import Effect, Inconsistent, State
from splitbrain.checkers.models.registers import Register


@dataclass(frozen=True, slots=True)
class KeySpace:
    """The registers with these keys. A state has their values, in the same order; a scan's result is a `Scan`."""

    register: Register
    keys: tuple[str, ...]
    uses_mismatch: bool = True

    @property
    def name(self) -> str:
        return self.register.name

    def initial(self) -> State:
        return (self.register.start,) * len(self.keys)

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        is_pure = operation.f == SCAN or self.register.effect(operation) is Effect.PURE
        return Effect.PURE if is_pure else Effect.GENERAL

    def step(self, state: tuple[Hashable, ...], operation: Operation, /) -> State | Inconsistent:
        """See `Model.step`."""
        if operation.f == SCAN:
            return self._scan(state, operation.result)
        position = self.keys.index(operation.key)
        value = self.register.step(state[position], operation)
        return (
            value if isinstance(value, Inconsistent) else (*state[:position], value, *state[position + 1 :])
        )

    def _scan(self, state: tuple[Hashable, ...], scan: Scan) -> State | Inconsistent:
        for key, value in zip(self.keys, state, strict=True):
            seen, expected = scan.listed.get(key), value if scan.covers(key) else None
            if expected is None if seen is PRESENT else seen != expected:
                return Inconsistent(
                    f"saw {show(seen)} for key {show(key, KEY_CHARS)}, and not {show(expected)}"
                )
        return state
