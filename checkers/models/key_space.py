"""All registers as one object, so that a scan sees one state. Each step copies it, which suits short histories."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers.history import DELETE_RANGE, SCAN, Operation
from splitbrain.checkers.history.scans import Scan
from splitbrain.checkers.models.effects import Effect, Inconsistent, State
from splitbrain.checkers.models.revision_store import wrong_listing
from splitbrain.checkers.models.revisions import KeyModel, RegisterState, RevisionRegister


@dataclass(frozen=True, slots=True)
class KeySpace:
    """The registers with these keys. A state has one entry for each, in the same order; a scan's result is a `Scan`."""

    register: KeyModel
    keys: tuple[str, ...]
    uses_mismatch: bool = True

    @property
    def name(self) -> str:
        return self.register.name

    @property
    def uses_revisions(self) -> bool:
        return isinstance(self.register, RevisionRegister)

    def initial(self) -> State:
        return (self.register.initial(),) * len(self.keys)

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        if operation.f == DELETE_RANGE:
            return Effect.GENERAL
        is_pure = operation.f == SCAN or self.register.effect(operation) is Effect.PURE
        return Effect.PURE if is_pure else Effect.GENERAL

    def step(self, state: tuple[Any, ...], operation: Operation, /) -> State | Inconsistent:
        """See `Model.step`."""
        if operation.f == SCAN:
            return self._scan(state, operation.result)
        if operation.f == DELETE_RANGE:  # only of registers without revisions
            is_deleted = map(operation.argument.covers, self.keys)
            return tuple(None if deleted else value for deleted, value in zip(is_deleted, state, strict=True))
        position = self.keys.index(operation.key)
        value = self.register.step(state[position], operation)
        return (
            value if isinstance(value, Inconsistent) else (*state[:position], value, *state[position + 1 :])
        )

    def _scan(self, state: tuple[Hashable, ...], scan: Scan) -> State | Inconsistent:
        for key, held in zip(self.keys, state, strict=True):
            value = held.value if isinstance(held, RegisterState) else held
            rejection = wrong_listing(key, scan.listed.get(key), value if scan.covers(key) else None)
            if rejection is not None:
                return rejection
        return state
