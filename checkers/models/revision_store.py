"""The behaviour of a store like etcd, for the model ``revision-kv``.

Rules
    1. An operation that changes any keys increments the store's revision once, and reports that revision.
    2. A read reports the revision of its key's last change, or 0 if the key is absent.
    3. A transaction that changes nothing reports the store's revision.
    4. A failed cas, or a delete of an absent key, reports either of those two.
    5. All conditions of a transaction, including nested ones, are evaluated before its commands.
    6. If an operation depends on an unknown (`checkers.models.store_origin`), it has an outcome for each answer.

In etcd, a condition on the value of an absent key is always false. Other stores take that value for null, so that
``!=`` holds. The model accepts either behaviour, but not both in one history. A comparison with null tests for absence.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Hashable, Iterator
from typing import Any, NamedTuple

from splitbrain.checkers.history import READS, SCAN, Operation
from splitbrain.checkers.history.scans import PRESENT
from splitbrain.checkers.history.values import KEY_CHARS, Map, freeze, show
from splitbrain.checkers.models.effects import Inconsistent
from splitbrain.checkers.models.store_origin import (
    ABSENT_IS_NULL,
    START_REVISION,
    FrozenDict,
    Origin,
    Range,
    Unknown,
    split,
)

VALUE_CHARS = 48  # the most characters of a value in a message
RELATIONS: dict[Hashable, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}


class Number(NamedTuple):
    """A revision or a version: `offset`, plus the unknown if there is one."""

    unknown: Unknown | None
    offset: int = 0

    def bounds(self, origin: Origin) -> tuple[float, float]:
        if self.unknown is None:
            return self.offset, self.offset
        lowest, highest, _ = origin[self.unknown]
        if self.unknown.name in {"create", "mod"}:
            highest = min(highest, origin[START_REVISION].highest)
        return lowest + self.offset, highest + self.offset


class Record(NamedTuple):
    """A key's value, the revisions of its creation and its last change, and the number of puts since its creation."""

    value: Hashable
    create: Number
    mod: Number
    version: Number


_ZERO = Number(None)
_ABSENT = Record(None, _ZERO, _ZERO, _ZERO)


class Store(NamedTuple):
    """One state of the store, after `changes` increments of its revision."""

    changes: int
    records: FrozenDict[Hashable, Record]
    origin: Origin

    @classmethod
    def holding(cls, values: Map, origin: Origin) -> Store:
        records = FrozenDict[Hashable, Record]()
        for key, value in values:
            unknowns = Unknown("create", key), Unknown("mod", key), Unknown("version", key)
            records[key] = Record(value, *map(Number, unknowns))
        return cls(0, records, origin if origin or not values else Origin({START_REVISION: Range(0)}))

    def outcomes(self, operation: Operation) -> Iterator[Store | Inconsistent]:
        """Yield the next state or the rejection, for each case that the operation distinguishes (rule 6)."""
        origins = [self.origin]
        while origins:
            try:
                yield Execution(self, origins.pop()).apply(operation)
            except _UndeterminedError as cases:
                origins += cases.args

    def text(self) -> str:
        values = show(freeze({key: record.value for key, record in self.records.items()}), VALUE_CHARS)
        return f"{values} at revision {range_text(*Number(START_REVISION, self.changes).bounds(self.origin))}"


def range_text(lowest: float, highest: float) -> str:
    if highest == math.inf:
        return f"{max(lowest, 0)} or more"
    return str(lowest) if lowest == highest else f"{lowest} to {highest}"


def wrong_value(operation: Operation, value: Hashable) -> Inconsistent | None:
    """Return why a read or a cas cannot have found this value, or None."""
    if operation.f in READS:
        verb, expected = "read", value if operation.status == "info" else operation.result
    elif operation.f == "cas":
        verb, expected = "expected", operation.argument[0]
    else:
        return None
    if (value != expected) == (operation.status == "mismatch"):
        return None
    actual = show(value, VALUE_CHARS)
    if operation.status == "mismatch":
        return Inconsistent(f"failed its comparison although the value was the expected {actual}")
    return Inconsistent(f"{verb} {show(expected, VALUE_CHARS)} while the value was {actual}")


def wrong_listing(key: str, seen: Hashable, value: Hashable) -> Inconsistent | None:
    """Return why a scan cannot have seen this for a key with this value, or None."""
    if value is None if seen is PRESENT else seen != value:
        return Inconsistent(f"saw {show(seen)} for key {show(key, KEY_CHARS)}, and not {show(value)}")
    return None


class _UndeterminedError(Exception):
    """A comparison may go either way. The arguments are the origins in which it is false and true."""


class Execution:
    """Applies one operation to a store."""

    def __init__(self, before: Store, origin: Origin) -> None:
        self._before = before
        self._origin = origin
        self._changes = before.changes
        self._records = before.records

    def apply(self, operation: Operation) -> Store | Inconsistent:
        f, key = operation.f, operation.key
        if f == SCAN:
            return self._scan(operation.result)
        if (rejection := wrong_value(operation, self._record(key).value)) is not None:
            return rejection
        if f == "txn":
            result = self.transact(operation.argument)
            # A transaction whose result is unknown, or was not recorded, may have returned anything.
            if operation.status != "info" and operation.result not in (None, freeze(result)):
                returned, expected = show(operation.result, VALUE_CHARS), show(freeze(result), VALUE_CHARS)
                return Inconsistent(f"returned {returned} instead of {expected}")
        elif f == "delete":
            self._delete(key)
        elif f not in READS and operation.status != "mismatch":
            self._put(key, operation.argument[1] if f == "cas" else operation.argument)
        if operation.status != "info" and operation.revision is not None:
            allowed = self._reportable(operation)
            if not any(self._compare(number, "=", operation.revision) for number in allowed):
                current = range_text(*allowed[0].bounds(self._origin))
                return Inconsistent(
                    f"returned revision {operation.revision} while the current revision was {current}"
                )
        return Store(self._changes, self._records, self._origin)

    def _scan(self, result: Any) -> Store | Inconsistent:
        for key, seen in result:
            if (rejection := wrong_listing(key, seen, self._record(key).value)) is not None:
                return rejection
        return self._before

    def transact(self, txn: Map) -> dict[str, Any]:
        """Execute a transaction, and return its result."""
        succeeded = self._all_hold(txn.get("compare", ()))
        results: list[Any] = []
        for name, *arguments in txn.get("then" if succeeded else "else", ()):
            if name == "put":
                self._put(*arguments)
                results.append(None)
            elif name == "txn":
                results.append(self.transact(*arguments))
            else:
                results.append(self._record(*arguments).value if name == "get" else self._delete(*arguments))
        return {"succeeded": succeeded, "results": results}

    def _reportable(self, operation: Operation) -> list[Number]:
        """Return the revisions that the operation may report (rules 1 to 4)."""
        of_store, of_key = Number(START_REVISION, self._changes), self._record(operation.key).mod
        if operation.f == "txn" or self._changes > self._before.changes:
            return [of_store]
        return [of_key] if operation.f in READS else [of_store, of_key]

    def _record(self, key: Hashable) -> Record:
        return self._records.get(key, _ABSENT)

    def _put(self, key: Hashable, value: Hashable) -> None:
        self._changes = self._before.changes + 1
        revision, old = Number(START_REVISION, self._changes), self._record(key)
        create = revision if old is _ABSENT else old.create
        version = Number(old.version.unknown, old.version.offset + 1)
        self._records = self._records.with_item(key, Record(value, create, revision, version))

    def _delete(self, key: Hashable) -> int:
        if key not in self._records:
            return 0
        self._changes = self._before.changes + 1
        self._records = FrozenDict(self._records)
        del self._records[key]
        return 1

    def _all_hold(self, conditions: tuple[Any, ...]) -> bool:
        """Evaluate the conditions. One that is certainly false spares the cases of the others."""
        undetermined = None
        for condition in conditions:
            try:
                if not self._holds(*condition):
                    return False
            except _UndeterminedError as cases:
                undetermined = undetermined or cases.args
        if undetermined:
            raise _UndeterminedError(*undetermined)
        return True

    def _holds(self, key: Hashable, target: str, relation: str, operand: Any) -> bool:
        record = self._before.records.get(key, _ABSENT)
        if target == "value":
            try:
                holds = RELATIONS[relation](record.value, operand)
            except TypeError:  # values of different types are unordered
                return False
            if holds and record is _ABSENT and operand is not None:
                return self._compare(Number(ABSENT_IS_NULL), "=", 1)
            return holds
        if type(operand) not in {int, float}:
            return relation == "!="
        number: Number = getattr(record, target)
        # Conditions use 0 for an absent key. A present key has that revision only if a response has said so.
        if number.unknown is not None:
            self._origin = self._origin.narrowed(number.unknown, Range(1 - number.offset)) or self._origin
        return self._compare(number, relation, operand)

    def _compare(self, number: Number, relation: str, operand: float) -> bool:
        lowest, highest = number.bounds(self._origin)
        if number.unknown is None or lowest == highest:
            return RELATIONS[relation](lowest, operand)
        matching, others = split(relation, operand - number.offset)
        if_true = self._origin.narrowed(number.unknown, matching)
        if_false = self._origin.narrowed(number.unknown, others)
        if if_true is not None and if_false is not None:
            raise _UndeterminedError(if_false, if_true)
        return if_true is not None


def commands_of(txn: Map, result: Any = None) -> Iterator[tuple[tuple[Any, ...], Any]]:
    """Yield each get, put and delete that a transaction ran, with its result; without a result, all that it may run."""
    if result is None:
        pairs = [(command, None) for branch in ("then", "else") for command in txn.get(branch, ())]
    elif isinstance(result, Map) and isinstance(result.get("results"), tuple):
        commands = txn.get("then" if result.get("succeeded") else "else", ())
        pairs = list(zip(commands, result["results"], strict=False))
    else:
        pairs = []  # the model rejects such a result
    for command, own_result in pairs:
        if command[0] == "txn":
            yield from commands_of(command[1], own_result)
        else:
            yield command, own_result


def writes_of(operation: Operation) -> list[tuple[Hashable, Hashable]]:
    """Return the keys and values that an operation may have written, in order. A delete writes None."""
    f, argument = operation.f, operation.argument
    if f in READS or f == SCAN or operation.status == "mismatch":
        return []
    if f != "txn":
        return [(operation.key, None if f == "delete" else argument[1] if f == "cas" else argument)]
    return [
        (command[1], command[2] if command[0] == "put" else None)
        for command, result in commands_of(argument, operation.result)
        if command[0] == "put" or (command[0] == "delete" and result != 0)
    ]


def created_revision(operation: Operation) -> int | None:
    """Return the revision that an operation certainly created, or None. A delete may have found nothing."""
    is_uncertain = operation.f == "delete" or (operation.f == "txn" and operation.result is None)
    return None if is_uncertain or not writes_of(operation) else operation.revision


def keys_of_transaction(txn: Map) -> set[Hashable]:
    """Return the keys of all conditions and commands."""
    keys = {condition[0] for condition in txn.get("compare", ())}
    for name, subject, *_ in (*txn.get("then", ()), *txn.get("else", ())):
        keys |= keys_of_transaction(subject) if name == "txn" else {subject}
    return keys
