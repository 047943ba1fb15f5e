"""Models of locks that have an owner: plain, reentrant, and with fencing tokens.

Semantics
    1. The owner of an operation is its argument, or its process if it has no argument. Only the holder may release.
    2. A reentrant lock may be acquired again by its holder, and is free after as many releases.
    3. A fenced lock returns a token from each ``acquire``, which is higher than all earlier ones. A holder that
       acquires again gets the same token. A ``release`` may give the token in place of the owner.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.models.effects import Inconsistent, State, Use

_VALUE_CHARS = 40  # the most characters of a value in a message


class LockState(NamedTuple):
    """The state of one lock.

    Attributes:
        holder: the owner that the holder gave as the argument of its ``acquire``; None if it gave none.
        process: the holder's process, if it gave no argument.
        holds: how many releases make the lock free; 0 if it is free.
        token: the holder's token; None if the lock is free, or if the outcome of the ``acquire`` is unknown.
        highest: the highest token that is known to have been granted.
    """

    holder: Hashable = None
    process: int | None = None
    holds: int = 0
    token: int | None = None
    highest: int | None = None

    def describe(self) -> str:
        """Name the holder."""
        return f"process {self.process}" if self.holder is None else show(self.holder, _VALUE_CHARS)


@dataclass(frozen=True, slots=True)
class OwnedLock:
    """A lock for each key, with the semantics in the module docstring."""

    name: str
    is_reentrant: bool = False
    is_fenced: bool = False
    by_key: bool = True
    uses_process: bool = True

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {"acquire": Use.BOTH if self.is_fenced else Use.ARGUMENT, "release": Use.ARGUMENT}

    def initial(self) -> State:
        """Return a free lock."""
        return LockState()

    def misfit(self, operation: Operation) -> str | None:
        """Return why the operation does not belong to this model, or None if it does."""
        if operation.f not in self.uses:
            return f"model {self.name} does not support the operation {operation.f!r} (it supports acquire, release)"
        is_granted = operation.f == "acquire" and operation.status == "ok"
        if self.is_fenced and is_granted and type(operation.result) is not int:
            return f"acquire must return an integer token, not {show(operation.result, _VALUE_CHARS)}"
        return None

    def step(self, state: LockState, operation: Operation, /) -> State | Inconsistent:
        """Apply an ``acquire`` or a ``release``."""
        return (
            self._acquire(state, operation) if operation.f == "acquire" else self._release(state, operation)
        )

    def _acquire(self, state: LockState, operation: Operation) -> State | Inconsistent:
        holder = operation.argument
        process = operation.process if holder is None else None
        token = operation.result if self.is_fenced and type(operation.result) is int else None
        # A held lock can be acquired only if it is reentrant, and only by its holder.
        if state.holds and not (self.is_reentrant and (holder, process) == (state.holder, state.process)):
            return Inconsistent(f"acquired the lock while {state.describe()} held it")
        # Either the lock is not fenced, or the acquire is indeterminate and its token is unknown.
        if token is None:
            return LockState(holder, process, state.holds + 1, state.token, state.highest)
        if state.token is not None and token != state.token:
            return Inconsistent(f"got the token {token} while it held the lock with token {state.token}")
        if state.token is None and state.highest is not None and token <= state.highest:
            return Inconsistent(f"got the token {token} after token {state.highest} had been granted")
        return LockState(holder, process, state.holds + 1, token, token)

    def _release(self, state: LockState, operation: Operation) -> State | Inconsistent:
        if not state.holds:
            return Inconsistent("released the lock while it was free")
        if not self._is_holder(state, operation):
            return Inconsistent(f"released the lock while {state.describe()} held it")
        return state._replace(holds=state.holds - 1) if state.holds > 1 else LockState(highest=state.highest)

    def _is_holder(self, state: LockState, operation: Operation) -> bool:
        """Whether a release comes from the holder, identified by its argument (an owner or a token) or its process."""
        owner_or_token = operation.argument
        # A release without an argument can be rejected only if the holder is identified by its process too.
        if owner_or_token is None:
            return state.process in (None, operation.process)
        if self.is_fenced and type(owner_or_token) is int and owner_or_token != state.holder:
            # The argument is a token. If the holder's token is unknown, it may be any that is higher than all known
            # ones.
            is_higher = state.highest is None or owner_or_token > state.highest
            return owner_or_token == state.token or (state.token is None and is_higher)
        return owner_or_token == state.holder or (state.holder is None and state.process == operation.process)


def _factory(name: str, *, is_reentrant: bool = False, is_fenced: bool = False) -> Callable[[Any], OwnedLock]:
    def make(initial: Any) -> OwnedLock:
        if initial is not None:
            raise ValueError(
                f"model {name} takes no initial value, because the lock starts free; remove "
                f"{show(freeze(initial), _VALUE_CHARS)}"
            )
        return OwnedLock(name, is_reentrant, is_fenced)

    return make


LOCKS = {
    "owned-mutex": _factory("owned-mutex"),
    "reentrant-mutex": _factory("reentrant-mutex", is_reentrant=True),
    "fenced-mutex": _factory("fenced-mutex", is_fenced=True),
    "reentrant-fenced-mutex": _factory("reentrant-fenced-mutex", is_reentrant=True, is_fenced=True),
}
