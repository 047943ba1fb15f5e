"""Models of stores with revisions: a register, and a whole key-value store with transactions.

A *revision* is a number that the store increases with each change, as etcd does. `Operation.revision` is part of the
result: it identifies the change that the operation made or observed, and must be correct. An operation without a
revision, which includes every indeterminate one, is checked only by its value.

A read of nil means that the key is absent, and a failed compare-and-set (status ``mismatch``) that the value differed.
An indeterminate operation has the status ``info``. The models' optional methods, such as `effect` and `misfit`, are
described in `checkers.models.protocol`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, cast

from splitbrain.checkers.history import READS, SCAN, WRITES, Operation
from splitbrain.checkers.history.values import Map, freeze, show
from splitbrain.checkers.models.effects import Effect, Inconsistent, State, Use
from splitbrain.checkers.models.protocol import RegisterCode
from splitbrain.checkers.models.registers import Register
from splitbrain.checkers.models.revision_store import (
    RELATIONS,
    VALUE_CHARS,
    Record,
    Store,
    range_text,
    wrong_value,
)
from splitbrain.checkers.models.store_origin import Origin


class RegisterState(NamedTuple):
    """A value that was written at a revision from `lowest` to `highest`. The store has reached at least `store`."""

    value: Hashable
    lowest: int
    highest: float
    store: int


@dataclass(frozen=True, slots=True)
class RevisionRegister:
    """A register for each key, whose changes have increasing revisions. Gaps are allowed: other keys may fill them.

    The operations are ``read``, ``write``, ``cas`` and ``delete``. An initial value has an unknown revision of 0 or
    more. An absent key has the revision 0, or that of its delete. A failed cas, or a delete of an absent key, may
    report the store's revision instead of the key's.
    """

    start: Hashable = None
    name: str = "revision-register"
    by_key: bool = True
    uses_mismatch: bool = True
    uses_revisions: bool = True

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return Register(self.name).uses

    def initial(self) -> RegisterState:
        if self.start is None:
            # The first change may have the revision 0.
            return RegisterState(None, lowest=0, highest=0, store=-1)
        return RegisterState(self.start, lowest=0, highest=math.inf, store=0)

    def effect(self, operation: Operation) -> Effect:
        """An observation with a revision is not pure: it may reveal a revision that the state left open."""
        is_observation = operation.f in READS or operation.status == "mismatch"
        return Effect.PURE if is_observation and operation.revision is None else Effect.GENERAL

    def show_state(self, state: RegisterState) -> str:
        return f"{show(state.value, VALUE_CHARS)} at revision {range_text(state.lowest, state.highest)}"

    def code(self, operation: Operation) -> tuple[Hashable, ...] | None:
        """Return the operation in normal form, or None if the model does not support it.

        The forms are ``("read", value)``, ``("write", value)``, ``("cas", old, new)``, and ``("differs", old)`` for a
        failed cas.
        """
        f, argument = operation.f, operation.argument
        if f in READS:
            return ("read", operation.result)
        if f in WRITES:
            return ("write", argument)
        if f == "cas" and isinstance(argument, tuple) and len(argument) == 2:
            return ("differs", argument[0]) if operation.status == "mismatch" else ("cas", *argument)
        return ("write", None) if f == "delete" else None

    def misfit(self, operation: Operation) -> str | None:
        """See `checkers.models.protocol.misfit`."""
        if self.code(operation) is not None:
            return None
        if operation.f == "cas":
            return f"cas needs the pair [old, new], not {show(operation.argument)}"
        return (
            f"model {self.name} does not support the operation {operation.f!r} (it supports read, write, "
            "cas, delete)"
        )

    def step(self, state: RegisterState, operation: Operation, /) -> State | Inconsistent:
        """See `checkers.models.Model.step`."""
        code = self.code(operation)
        if code is None:
            return Inconsistent("is not an operation of this model")
        if (rejection := wrong_value(operation, state.value)) is not None:
            return rejection
        reported = None if operation.status == "info" else operation.revision
        finds_nothing = operation.f == "delete" and state.value is None
        if code[0] in {"write", "cas"} and not finds_nothing:
            return _after_change(state, code[-1], reported)
        if reported is None or (reported == 0 and state.value is None):
            return state
        return _after_observation(state, operation, reported)


#: A model of one key.
KeyModel = Register | RevisionRegister


def code_function(model: KeyModel) -> Callable[[Operation], RegisterCode | None]:
    """Return the method that gives an operation's normal form."""
    return model.code if isinstance(model, RevisionRegister) else model.register_code


def _after_observation(
    state: RegisterState, operation: Operation, reported: int
) -> RegisterState | Inconsistent:
    """Return the state after an operation that reported this revision, and left the value as it was."""
    value, lowest, highest, store = state
    if operation.f == "delete":
        if reported < store:
            return Inconsistent(f"saw revision {reported} after revision {store}")
        return RegisterState(None, reported, reported, reported)  # some stores count it as a change
    if operation.status == "mismatch" and reported >= store:
        return RegisterState(value, lowest, min(highest, reported), reported)
    if lowest <= reported <= highest:
        return RegisterState(value, reported, reported, max(store, reported))
    return Inconsistent(
        f"saw revision {reported} while the current revision was {range_text(lowest, highest)}"
    )


def _after_change(
    state: RegisterState, value: Hashable, reported: int | None
) -> RegisterState | Inconsistent:
    """Return the state after a change to this value, at this revision if it is known."""
    if reported is None:
        return RegisterState(value, state.store + 1, math.inf, state.store + 1)
    if reported > state.store:
        return RegisterState(value, reported, reported, reported)
    return Inconsistent(f"created revision {reported} after revision {state.store}")


@dataclass(frozen=True, slots=True)
class RevisionKv:
    """A whole store like etcd, with one revision that every modifying operation increments.

    ``get``, ``put``, ``delete`` and ``cas`` act on the operation's key. The argument of ``txn`` is
    ``{"compare": [[key, target, relation, operand], ...], "then": [...], "else": [...]}``, with

    - the targets ``value``, ``create``, ``mod`` and ``version``;
    - the relations ``=``, ``!=``, ``<`` and ``>``;
    - the commands ``["get", key]``, ``["put", key, value]``, ``["delete", key]`` and ``["txn", {...}]``.

    All conditions, including nested ones, are evaluated on the state before the transaction. The result is
    ``{"succeeded": bool, "results": [...]}``: a get gives the value, a put null, a delete the number of removed keys.

    `checkers.models.revision_store` says which revision an operation reports. The history must contain every
    operation that changes the store. A state is the tuple of all stores that the operations so far allow.

    Attributes:
        start: the initial values by key.
        origin: what is known about the revisions before the history; by default, nothing.
        has_rewritten_scans: whether it takes the scans that `checkers.linear.store_scans` makes.
    """

    start: Map = Map()  # noqa: RUF009  (immutable)
    name: str = "revision-kv"
    uses_mismatch: bool = True
    uses_revisions: bool = True
    origin: Origin = field(default_factory=Origin)
    has_rewritten_scans: bool = False

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {**Register(self.name).uses, "txn": Use.BOTH}

    def initial(self) -> tuple[Store, ...]:
        return (Store.holding(self.start, self.origin),)

    def effect(self, operation: Operation) -> Effect:
        # After transactions, stores may differ in their values, so even a read without a revision may rule some out.
        is_pure = operation.f == SCAN or (operation.f in READS and operation.status == "info")
        return Effect.PURE if is_pure else Effect.GENERAL

    def show_state(self, state: tuple[Store, ...]) -> str:
        return state[0].text() + (" (or similar)" if len(state) > 1 else "")

    def misfit(self, operation: Operation) -> str | None:
        """See `checkers.models.protocol.misfit`."""
        f, argument = operation.f, operation.argument
        if f == "cas" and not (isinstance(argument, tuple) and len(argument) == 2):
            return f"cas needs the pair [old, new], not {show(argument)}"
        if f == "txn":
            return _bad_txn(argument)
        if f in READS | WRITES or f in {"cas", "delete"} or (f == SCAN and self.has_rewritten_scans):
            return None
        return (
            f"model {self.name} does not support the operation {f!r} (it supports get, put, delete, cas, txn)"
        )

    def step(self, state: Any, operation: Operation, /) -> State | Inconsistent:
        """See `checkers.models.Model.step`."""
        outcomes = [outcome for store in state for outcome in store.outcomes(operation)]
        stores = tuple(outcome for outcome in outcomes if isinstance(outcome, Store))
        return tuple(dict.fromkeys(stores)) if len(stores) > 1 else stores or outcomes[0]


#: The length of each command of a transaction, including its name.
_COMMAND_LENGTHS = {"get": 2, "delete": 2, "put": 3, "txn": 2}


def _bad_txn(txn: Hashable) -> str | None:
    """Return a clause that says why this is not a valid transaction, or None if it is one."""
    if not isinstance(txn, Map) or not {key for key, _ in txn} <= {"compare", "then", "else"}:
        return f'txn needs {{"compare": [...], "then": [...], "else": [...]}}, not {show(txn)}'
    parts = cast("dict[str, Any]", dict(txn))
    for name, part in parts.items():
        if not isinstance(part, tuple) or not all(isinstance(item, tuple) for item in part):
            return f"{name} of txn must be a list of lists, not {show(part)}"
    for compare in parts.get("compare", ()):
        if len(compare) != 4 or compare[1] not in Record._fields or compare[2] not in RELATIONS:
            return f"a condition must be [key, target, relation, operand], not {show(compare)}"
    for command in (*parts.get("then", ()), *parts.get("else", ())):
        if len(command) != _COMMAND_LENGTHS.get(command[0] if command else ""):
            return f"a command must be get, put, delete or txn with its arguments, not {show(command)}"
        nested_problem = _bad_txn(command[1]) if command[0] == "txn" else None
        if nested_problem is not None:
            return nested_problem
    return None


def _kv(initial: Any) -> RevisionKv:
    if initial is not None and not isinstance(initial, Mapping):
        raise ValueError(
            f"initial value {show(freeze(initial))} of revision-kv is not an object: give values by key"
        )
    return RevisionKv(cast("Map", freeze(dict(initial or {}))))


#: Models by name, from an initial value.
REVISION_MODELS: dict[str, Callable[[Any], RevisionRegister | RevisionKv]] = {
    "revision-kv": _kv,
    "revision-register": lambda initial: RevisionRegister(freeze(initial)),
}
