"""The interface of a model, and accessors for its optional attributes.

A model is a sequential specification of an object, such as a register or a queue. Only `Model`'s three members are
required. Each function below reads one optional attribute, and supplies the default if the model lacks it. The status
``mismatch`` marks a compare-and-set that failed because the value differed.
"""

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


#: The normal form of a register operation, for the specialized algorithms: ``("read", value)``, ``("write", value)``,
#: ``("cas", old, new)`` for a successful compare-and-set, or ``("differs", value)`` for one that found another value.
#: ``("read",)`` is a read that is legal in every state.
RegisterCode = tuple[Hashable, ...]


def by_key(model: Model) -> bool:
    """Whether each `Operation.key` is an independent object that can be checked separately; False by default.

    A model that defines ``partition_key`` splits its operations by that function instead.
    """
    return bool(getattr(model, "by_key", False)) and not hasattr(model, "partition_key")


def partition_of(model: Model) -> Callable[[Operation], Hashable]:
    """Return the function that names the independent object to which an operation belongs."""
    default = attrgetter("key") if by_key(model) else lambda _operation: None
    return getattr(model, "partition_key", default)


def uses_mismatch(model: Model) -> bool:
    """Whether ``step`` handles operations with the status ``mismatch``; False by default."""
    return bool(getattr(model, "uses_mismatch", False))


def uses_revisions(model: Model) -> bool:
    """Whether ``step`` reads `Operation.revision`; False by default."""
    return bool(getattr(model, "uses_revisions", False))


def uses_process(model: Model) -> bool:
    """Whether ``step`` reads `Operation.process`; False by default."""
    return bool(getattr(model, "uses_process", False))


def details_of(model: Model) -> tuple[str, ...]:
    """Return the attributes of `Operation` that ``step`` reads, other than f, argument, result and status."""
    declared = {"key": not by_key(model), "revision": uses_revisions(model), "process": uses_process(model)}
    return (*(name for name, is_used in declared.items() if is_used), *getattr(model, "details_read", ()))


def uses_of(model: Model) -> Mapping[str, Use] | None:
    """Return the model's operations with the parts of each that it reads; None if it does not declare them."""
    uses = getattr(model, "uses", None)
    return uses if isinstance(uses, Mapping) else None


def effect_of(model: Model, operation: Operation) -> Effect:
    """Return the effect that the model declares for the operation. The default, `GENERAL`, is always sound."""
    # A failed compare-and-set changes nothing. But with revisions, it may reveal one that the state must record.
    if operation.status == "mismatch" and not uses_revisions(model):
        return Effect.PURE
    method: Callable[[Operation], Effect] | None = getattr(model, "effect", None)
    return method(operation) if method is not None else Effect.GENERAL


def register_code(model: Model, operation: Operation) -> RegisterCode | None:
    """Return the operation's `RegisterCode`, or None if the model is not a register."""
    method: Callable[[Operation], RegisterCode | None] | None = getattr(model, "register_code", None)
    return method(operation) if method is not None else None


def reaches_of(model: Model) -> Callable[[State, Operation], bool] | None:
    """Return an append-only model's test of whether a state can grow into one that accepts an operation, or None."""
    return getattr(model, "reaches", None)


def misfit(model: Model, operation: Operation) -> str | None:
    """Return a clause that says why the operation does not belong to the model, or None if it does."""
    method: Callable[[Operation], str | None] | None = getattr(model, "misfit", None)
    return method(operation) if method is not None else None
