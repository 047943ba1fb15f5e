"""Refutes histories of the revision models without a search.

Each test checks a *relaxation*, which allows every order that the history allows, and more. So a conflict is a
violation, and the lack of one proves nothing.

    keys      Each key is a register. A transaction counts as its reads and writes, and an update whose revision or
              effect is unknown as an indeterminate write.
    store     The whole store is one register without values, whose revisions must not repeat or go backwards.
    gaps      Each revision that no update reported needs an update of unknown revision, called in time.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise

from msgspec import structs

from splitbrain.checkers.history import READS, SCAN, Operation
from splitbrain.checkers.linear.revisions import Found, decide
from splitbrain.checkers.models.revision_store import commands_of, created_revision, writes_of
from splitbrain.checkers.models.revisions import RevisionKv, RevisionRegister
from splitbrain.checkers.verdict.words import counted


def find_conflict(operations: Sequence[Operation], model: RevisionKv | RevisionRegister) -> Found | None:
    """Return operations that contradict each other, or None."""
    if isinstance(model, RevisionRegister):
        return _within_key(operations, {operations[0].key: model.start})
    return _within_key(operations, dict(model.start)) or _across_keys(operations) or _unfilled_gap(operations)


def _within_key(operations: Sequence[Operation], initial: dict[Hashable, Hashable]) -> Found | None:
    by_key: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        for access in _accesses(operation):
            by_key.setdefault(access.key, []).append(access)
    for key, accesses in by_key.items():
        result = decide(accesses, RevisionRegister(initial.get(key)))
        if result is not None and not result.valid:
            indexes = {access.invoke_index for access in result.clash}
            return replace(result, clash=tuple(op for op in operations if op.invoke_index in indexes))
    return None


def _accesses(operation: Operation) -> Iterator[Operation]:
    """Yield the operations on single keys that stand for an operation."""
    writes, is_txn = writes_of(operation), operation.f == "txn"
    if (writes and operation.revision is None) or (is_txn and operation.result is None):
        for key, value in dict.fromkeys(writes):
            yield structs.replace(
                operation, f="put", key=key, argument=value, status="info", ret=None, revision=None
            )
    elif is_txn:
        last_values = dict(writes)
        for key, value in last_values.items():
            yield structs.replace(operation, f="put", key=key, argument=value)
        for (name, key, *_), result in commands_of(operation.argument, operation.result):
            if name == "get" and key not in last_values:
                yield structs.replace(operation, f="get", key=key, result=result, revision=None)
    elif operation.f != SCAN:
        yield operation


def _reports_store_revision(operation: Operation) -> bool:
    return bool(operation.revision) and operation.f not in READS and operation.status == "ok"


def _across_keys(operations: Sequence[Operation]) -> Found | None:
    creators: dict[int, Operation] = {}
    by_return = sorted((op for op in operations if op.revision), key=lambda op: op.ret or 0, reverse=True)
    highest: Operation | None = None  # of the operations that have returned
    for operation in filter(_reports_store_revision, operations):
        while (by_return[-1].ret or 0) < operation.call:
            returned = by_return.pop()
            highest = max(highest or returned, returned, key=_revision)
        revision, is_change = _revision(operation), created_revision(operation) is not None
        if is_change and (other := creators.setdefault(revision, operation)) is not operation:
            why = f"{_text(other)} and {_text(operation)} both created revision {revision}"
            return Found(clash=(other, operation), why=why)
        if highest is not None and revision < _revision(highest) + is_change:
            why = (
                f"{_text(highest)} returned revision {highest.revision}, but {_text(operation)}, which was called "
                f"later, {'created' if is_change else 'saw'} revision {revision}"
            )
            return Found(clash=(highest, operation), why=why)
    return None


def _unfilled_gap(operations: Sequence[Operation]) -> Found | None:
    calls = [op.call for op in operations if op.revision is None and writes_of(op)]
    updates = {_revision(op): op for op in operations if _reports_store_revision(op) and writes_of(op)}
    missing = 0
    for lower, higher in pairwise(sorted(updates)):
        missing += higher - lower - 1
        available = bisect_left(calls, updates[higher].ret or 0)
        if higher > lower + 1 and missing > available:
            why = (
                f"the revision went from {lower} in {_text(updates[lower])} to {higher} in {_text(updates[higher])}; "
                f"by then, {counted(missing, 'revision')} had been skipped, and {counted(available, 'update')} "
                "of unknown revision had begun"
            )
            return Found(clash=(updates[lower], updates[higher]), why=why)
    return None


def _revision(operation: Operation) -> int:
    return operation.revision or 0


def _text(operation: Operation) -> str:
    return (
        f"{operation.f} [{operation.invoke_index}..{operation.complete_index}] of process {operation.process}"
    )
