"""Models of stores with revisions: a register, and a whole key-value store with transactions.

A *revision* is a number that the store increases with each change, as etcd does. `Operation.revision` is part of the
result: it identifies the change that the operation made or observed, and must be correct. An operation without a
revision, which includes every indeterminate one, is checked only by its value.

A read of nil means that the key is absent, and a failed compare-and-set (status ``mismatch``) that the value differed.
An indeterminate operation has the status ``info``. The models' optional methods, such as `effect` and `misfit`, are
described in `checkers.models.protocol`.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

from splitbrain.checkers.history import READS, WRITES, Operation
from splitbrain.checkers.history.values import Map, freeze, show
from splitbrain.checkers.models.effects import Effect, Inconsistent, State, Use
from splitbrain.checkers.models.registers import Register

_VALUE_CHARS = 48  # the most characters of a value in a message

#: The value, the last known revision, and the number of *hidden* changes since then, whose revisions are unknown.
#: For example, ``("x", 7, 2)`` means that the value is "x" and its revision is 9 or more.
RegisterState = tuple[Hashable, int, int]


@dataclass(frozen=True, slots=True)
class RevisionRegister:
    """A register for each key, whose changes have increasing revisions. Gaps are allowed: other keys may fill them.

    The operations are ``read``, ``write``, ``cas`` and ``delete``. An initial value has an unknown revision of 0 or
    more, and an initially absent key has revision 0.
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
        # An initial value counts as one hidden change after revision -1, so its revision may be any number from 0 on.
        return (None, 0, 0) if self.start is None else (self.start, -1, 1)

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`. A read with a revision is not pure: it may reveal the revision of a hidden change."""
        has_no_revision = operation.revision is None or operation.status == "info"
        return Effect.PURE if operation.f in READS and has_no_revision else Effect.GENERAL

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
        """See `checkers.models.misfit`."""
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
        value = state[0]
        reported = None if operation.status == "info" else operation.revision
        # Check the value first, and then the revision.
        if code[0] == "differs" and value == code[1]:
            return Inconsistent(
                f"failed its comparison although the value was the expected {show(value, _VALUE_CHARS)}"
            )
        if code[0] in {"read", "cas"} and value != code[1]:
            verb = "read" if code[0] == "read" else "expected"
            return Inconsistent(
                f"{verb} {show(code[1], _VALUE_CHARS)} while the value was {show(value, _VALUE_CHARS)}"
            )
        if code[0] in {"read", "differs"}:
            return _after_read(state, reported)
        if operation.f == "delete" and value is None and reported is None:
            return state  # deleting an absent key is not a change
        return _after_change(state, code[-1], reported)


def _after_read(state: RegisterState, reported: int | None) -> RegisterState | Inconsistent:
    """Return the state after an operation that observed this revision, if any, and changed nothing."""
    value, revision, hidden = state
    if reported is None or (not hidden and reported == revision):
        return state
    # Each hidden change raised the revision by at least one. The read now reveals where they ended.
    if hidden and reported >= revision + hidden:
        return value, reported, 0
    return Inconsistent(
        f"saw revision {reported} while the current revision was {_revision_text(revision, hidden)}"
    )


def _after_change(
    state: RegisterState, value: Hashable, reported: int | None
) -> RegisterState | Inconsistent:
    """Return the state after a change to this value, at this revision if it is known."""
    # The first change of an absent key may have the revision 0.
    _, revision, hidden = (None, -1, 0) if state == (None, 0, 0) else state
    if reported is None:
        return value, revision, hidden + 1
    if reported > revision + hidden:
        return value, reported, 0
    return Inconsistent(f"created revision {reported} after revision {_revision_text(revision, hidden)}")


def _revision_text(revision: int, hidden: int) -> str:
    return f"{revision + hidden} or more" if hidden else str(revision)


#: A key's value, the revisions of its creation and its last change, and the number of changes since its creation.
_Record = tuple[Hashable, int, int, int]
_ABSENT: _Record = (None, 0, 0, 0)
#: For each target of a transaction's condition, the position of that field in a `_Record`.
_TARGETS = {"value": 0, "create": 1, "mod": 2, "version": 3}
_RELATIONS: dict[Hashable, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}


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

    An operation reports the revision of its own change. If it changed nothing, it reports that of the last change of
    its key, or for ``txn`` of the store. The history must contain every operation that changes the store.

    Attributes:
        start: the initial values by key.
        start_revision: the revision of the store before the history; see `candidates`.
        key_revisions: the revisions of the initial values by key, where they are not 0.
    """

    start: Map = Map()  # noqa: RUF009  (immutable)
    name: str = "revision-kv"
    uses_mismatch: bool = True
    uses_revisions: bool = True
    start_revision: int = 0
    key_revisions: Map = Map()  # noqa: RUF009  (immutable)

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {**Register(self.name).uses, "txn": Use.BOTH}

    def initial(self) -> State:
        """Return the store's revision and its records by key."""
        known = dict(self.key_revisions)
        records = ((key, (value, known.get(key, 0), known.get(key, 0), 1)) for key, value in self.start)
        return self.start_revision, Map(records)

    def candidates(self, operations: Sequence[Operation]) -> list[RevisionKv]:
        """Return this model with each choice of initial revisions that the operations leave possible.

        Leaving them open in the state would let a read change it, and the search relies on pure reads.
        """
        reports = sorted((op for op in operations if op.revision is not None), key=_revision)
        values, first_reports = dict(self.start), {op.key: op for op in reversed(reports)}
        of_initial_values = {
            key: _revision(op)
            for key, op in first_reports.items()
            if key in values and (op.status == "mismatch" or (op.f in READS and op.result == values[key]))
        }
        # An update of unknown revision may have made any of those revisions, and then all higher ones too.
        models = []
        for limit in sorted({0, *of_initial_values.values()}, reverse=True):
            known = {key: revision for key, revision in of_initial_values.items() if revision <= limit}
            later = (op for op in reports if _surely_changes(op) or op.revision != known.get(op.key, 0))
            first = next(later, None)
            models += [
                replace(self, start_revision=revision, key_revisions=Map(known.items()))
                for revision in ([limit] if first is None else _revisions_before(first, operations))
                if revision >= (limit if known else -1)
            ]
        if any(op.revision == 0 and op.f in READS and op.result != values.get(op.key) for op in reports):
            models.append(replace(self, start_revision=-1))  # such an update may have made revision 0
        return list(dict.fromkeys(models)) or [self]

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        return Effect.PURE if operation.f in READS else Effect.GENERAL

    def misfit(self, operation: Operation) -> str | None:
        """See `checkers.models.misfit`."""
        f, argument = operation.f, operation.argument
        if f == "cas" and not (isinstance(argument, tuple) and len(argument) == 2):
            return f"cas needs the pair [old, new], not {show(argument)}"
        if f == "txn":
            return _bad_txn(argument)
        if f in READS | WRITES or f in {"cas", "delete"}:
            return None
        return (
            f"model {self.name} does not support the operation {f!r} (it supports get, put, delete, cas, txn)"
        )

    def step(self, state: Any, operation: Operation, /) -> State | Inconsistent:
        """See `checkers.models.Model.step`."""
        store = _Store(*state)
        rejection = _KV_STEPS.get(operation.f, _on_write)(store, operation)
        if rejection is None and operation.status != "info" and operation.revision is not None:
            expected_revision = store.revision if operation.f == "txn" else store.last_change(operation.key)
            if operation.revision != expected_revision:
                rejection = f"returned revision {operation.revision} while the current revision was {expected_revision}"
        return store.state() if rejection is None else Inconsistent(rejection)


def _revision(operation: Operation) -> int:
    return operation.revision or 0


def _surely_changes(operation: Operation) -> bool:
    return operation.status == "ok" and (operation.f in WRITES or operation.f == "cas")


def _revisions_before(first: Operation, operations: Sequence[Operation]) -> list[int]:
    """Return the revisions at which a store may have started, given the operation with its lowest new revision."""
    hidden = sum(
        op.revision is None and op.f not in READS and op.status != "mismatch" and op.call < (first.ret or 0)
        for op in operations
    )
    highest = _revision(first) if first.f == "txn" else _revision(first) - 1  # a txn may change nothing
    lowest = max(_revision(first) - 1 - hidden, -1)
    # New stores start at 0 or 1, so those are tried first.
    return sorted(range(highest, lowest - 1, -1), key=lambda revision: revision not in {0, 1})


class _Store:
    """A mutable copy of the state, to which one operation is applied."""

    def __init__(self, revision: int, records: Map) -> None:
        self.before = revision  # the revision before this operation, all of whose changes get `before` + 1
        self.revision = revision
        self.records: dict[Hashable, _Record] = dict(records)
        self._deleted: set[Hashable] = set()  # by this operation

    def value(self, key: Hashable) -> Hashable:
        return self.records.get(key, _ABSENT)[0]

    def last_change(self, key: Hashable) -> int:
        _, _, modified, _ = self.records.get(key, _ABSENT)
        return self.revision if key in self._deleted else modified

    def put(self, key: Hashable, value: Hashable) -> None:
        self.revision = self.before + 1
        _, create, _, version = self.records.get(key, _ABSENT)
        # Version 0 means that the key is absent, so this put creates it.
        self.records[key] = (value, create if version else self.revision, self.revision, version + 1)

    def delete(self, key: Hashable) -> int:
        if self.records.pop(key, None) is None:
            return 0
        self.revision = self.before + 1
        self._deleted.add(key)
        return 1

    def holds(self, compare: Any) -> bool:
        """Whether a transaction's condition is true."""
        key, target, relation, operand = compare
        actual = self.records.get(key, _ABSENT)[_TARGETS[target]]
        try:
            return _RELATIONS[relation](actual, operand)
        except TypeError:  # values of different types are unordered
            return False

    def state(self) -> State:
        return self.revision, Map(sorted(self.records.items(), key=lambda pair: show(pair[0])))


def _on_read(store: _Store, operation: Operation) -> str | None:
    current_value = store.value(operation.key)
    if operation.status == "info" or operation.result == current_value:
        return None
    return (
        f"read {show(operation.result, _VALUE_CHARS)} while the value was {show(current_value, _VALUE_CHARS)}"
    )


def _on_write(store: _Store, operation: Operation) -> str | None:
    store.put(operation.key, operation.argument)
    return None


def _on_delete(store: _Store, operation: Operation) -> str | None:
    store.delete(operation.key)
    return None


def _on_cas(store: _Store, operation: Operation) -> str | None:
    old, new = cast("tuple[Hashable, Hashable]", operation.argument)
    current_value = store.value(operation.key)
    if operation.status == "mismatch":
        return (
            f"failed its comparison although the value was the expected {show(current_value, _VALUE_CHARS)}"
            if current_value == old
            else None
        )
    if current_value != old:
        return f"expected {show(old, _VALUE_CHARS)} while the value was {show(current_value, _VALUE_CHARS)}"
    store.put(operation.key, new)
    return None


def _on_txn(store: _Store, operation: Operation) -> str | None:
    result = freeze(_run(store, _decide(store, operation.argument)))
    # A transaction whose result is unknown, or was not recorded, may have returned anything.
    if operation.status == "info" or operation.result in (None, result):
        return None
    return f"returned {show(operation.result, _VALUE_CHARS)} instead of {show(result, _VALUE_CHARS)}"


#: Each handler applies an operation to the store, and returns why its result is impossible, or None. Writes, which are
#: not listed, go to `_on_write`.
_KV_STEPS: dict[str, Callable[[_Store, Operation], str | None]] = {
    "read": _on_read,
    "get": _on_read,
    "delete": _on_delete,
    "cas": _on_cas,
    "txn": _on_txn,
}


def _decide(store: _Store, txn: Any) -> tuple[bool, list[Any]]:
    """Evaluate a transaction's conditions, and return whether they hold and the commands of the branch to run.

    A nested transaction is evaluated now too, before anything changes, and becomes ``("txn", (holds, commands))``.
    """
    parts = dict(txn)
    succeeded = all(map(store.holds, parts.get("compare", ())))
    commands = parts.get("then" if succeeded else "else", ())
    return succeeded, [
        ("txn", _decide(store, command[1])) if command[0] == "txn" else command for command in commands
    ]


def _run(store: _Store, decided: tuple[bool, list[Any]]) -> dict[str, Any]:
    """Execute the commands that `_decide` chose, and return the transaction's result."""
    succeeded, commands = decided
    results: list[Any] = []
    for name, *arguments in commands:
        if name == "put":
            store.put(*arguments)
            results.append(None)
        elif name == "txn":
            results.append(_run(store, arguments[0]))
        else:
            results.append(store.value(arguments[0]) if name == "get" else store.delete(arguments[0]))
    return {"succeeded": succeeded, "results": results}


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
        if len(compare) != 4 or compare[1] not in _TARGETS or compare[2] not in _RELATIONS:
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
