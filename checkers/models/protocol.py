"""The interface of a model, and the defaults of its optional parts."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from operator import attrgetter
from typing import Any, Protocol, runtime_checkable

from splitbrain.checkers.history import Operation
from splitbrain.checkers.models.effects import Effect, Inconsistent, State, Use


@runtime_checkable
class Model(Protocol):
    """A sequential specification: how a correct object behaves when operations are applied one at a time.

    A model has a `name`, an `initial` state and a pure `step` function. States must be hashable and are never
    modified in place. Optional attributes, such as `by_key` and `effect`, make checks faster; see docs/own-model.md.
    """

    @property
    def name(self) -> str:
        """The name of the model in verdicts."""
        ...

    def initial(self) -> State:
        """Return the state before the first operation. It must be hashable."""
        ...

    def step(self, state: Any, operation: Operation, /) -> State | Inconsistent:
        """Return the state after the operation, or `Inconsistent` if the operation is illegal in `state`."""
        ...


#: What a register operation is, for the algorithms that know registers: ``("read", value)``,
#: ``("write", value)``, ``("cas", old, new)`` for one that took effect, ``("differs", value)`` for a
#: compare-and-set refused because the value was another one.
RegisterCode = tuple[Hashable, ...]


def by_key(model: Model) -> bool:
    """Whether each key is an object of its own (P-compositionality); False unless the model says so."""
    return bool(getattr(model, "by_key", False)) and not hasattr(model, "partition_key")


def partition_of(model: Model) -> Callable[[Operation], Hashable]:
    """Return the function that names the independent object to which an operation belongs."""
    default = attrgetter("key") if by_key(model) else lambda _operation: None
    return getattr(model, "partition_key", default)


def uses_mismatch(model: Model) -> bool:
    """Whether ``step`` understands operations with the status ``mismatch``; False unless it says so."""
    return bool(getattr(model, "uses_mismatch", False))


def uses_revisions(model: Model) -> bool:
    """Whether ``step`` looks at the revisions that were told; False unless it says so."""
    return bool(getattr(model, "uses_revisions", False))


def uses_process(model: Model) -> bool:
    """Whether ``step`` looks at the process of an operation; False unless it says so."""
    return bool(getattr(model, "uses_process", False))


def details_of(model: Model) -> tuple[str, ...]:
    """Return the attributes of `Operation` that ``step`` looks at, other than f, argument, result and status."""
    declared = {"key": not by_key(model), "revision": uses_revisions(model), "process": uses_process(model)}
    return (*(name for name, is_used in declared.items() if is_used), *getattr(model, "details_read", ()))


def uses_of(model: Model) -> Mapping[str, Use] | None:
    """The operations that the model knows and the parts of them that it uses; None if it does not say."""
    uses = getattr(model, "uses", None)
    return uses if isinstance(uses, Mapping) else None


def effect_of(model: Model, operation: Operation) -> Effect:
    """The model's word on the operation's effect; GENERAL, which is always sound, where it is silent."""
    if operation.status == "mismatch" and not uses_revisions(model):
        return Effect.PURE
    say: Callable[[Operation], Effect] | None = getattr(model, "effect", None)
    return say(operation) if say is not None else Effect.GENERAL


def register_code(model: Model, operation: Operation) -> RegisterCode | None:
    """The operation as one of a register, or None where the model is no register."""
    say: Callable[[Operation], RegisterCode | None] | None = getattr(model, "register_code", None)
    return say(operation) if say is not None else None


def reaches_of(model: Model) -> Callable[[State, Operation], bool] | None:
    """What the model says of states that can be grown into one that an operation fits; None where it is silent."""
    return getattr(model, "reaches", None)


def misfit(model: Model, operation: Operation) -> str | None:
    """Why the model cannot speak of that operation at all, as a clause; None where it can."""
    say: Callable[[Operation], str | None] | None = getattr(model, "misfit", None)
    return say(operation) if say is not None else None
