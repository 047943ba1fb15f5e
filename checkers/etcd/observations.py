"""Observations of each revision in the responses of an etcd history, indexed for `checkers.etcd.replay`."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from splitbrain.checkers.etcd.operations import Operation
from splitbrain.checkers.etcd.schema import DELETE, FIRST_REVISION, PUT, RANGE, Content, Range, Result
from splitbrain.checkers.etcd.timing import RunningMaximum, proven_revision, returned_at


class Sighting(NamedTuple):
    """Evidence from `reader` that, at the store's `revision`, `key` had last been changed at `mod_revision`."""

    key: str
    content: Content | None  # None if the value was not returned
    mod_revision: int
    revision: int
    reader: Operation


class Observations:
    """The operations of a history, by the revision at which they take effect.

    Attributes:
        writers: the acknowledged transaction that created each revision.
        observers: the other acknowledged operations, by the revision whose state they depend on.
        indeterminate: the operations without a response that could have created a revision, by invocation.
        indeterminate_by_key: the transactions among them, by the keys that they may write.
        indeterminate_grants: the leases that operations without a response may have granted, by invocation.
        written: for each revision, the keys that were seen with it as their modification revision.
        last: the highest revision that a response proves to exist.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.writers: dict[int, Operation] = {}
        self.observers: dict[int, list[Operation]] = {}
        self.indeterminate: list[Operation] = []
        self.indeterminate_by_key: dict[str, list[Operation]] = {}
        self.indeterminate_grants: list[Operation] = []
        self.written: dict[int, dict[tuple[str, Content | None], Sighting]] = {}
        self.last = max([FIRST_REVISION, *map(proven_revision, operations)])
        self._acknowledged: dict[str, list[int]] = {}  # by key, the revisions of its acknowledged changes
        self._leased: set[str] = set()  # keys that may have been attached to a lease
        for operation in operations:
            self._add(operation)
        for revisions in self._acknowledged.values():
            revisions.sort()
        # Negated, so that the maximum before a position is the earliest return at that revision or a later one.
        self._returns = RunningMaximum(
            (-proven_revision(op), -returned_at(op), op) for op in operations if proven_revision(op)
        )
        # For each key and modification revision, the sighting that shows the key unchanged for longest.
        longest: dict[str, dict[int, Sighting]] = {}
        for sighting in (sighting for op in operations for sighting in _sightings(op)):
            key, content, mod_revision, revision, _ = sighting
            self.written.setdefault(mod_revision, {}).setdefault((key, content), sighting)
            by_mod_revision = longest.setdefault(key, {})
            if mod_revision not in by_mod_revision or by_mod_revision[mod_revision].revision < revision:
                by_mod_revision[mod_revision] = sighting
        self._unchanged = {
            key: (
                sorted(by_mod_revision),
                list(accumulate((by_mod_revision[start] for start in sorted(by_mod_revision)), _later)),
            )
            for key, by_mod_revision in longest.items()
        }

    def _add(self, operation: Operation) -> None:
        request = operation.request
        if request.txn:
            commands = (*request.txn.branch(is_failure=False), *request.txn.branch(is_failure=True))
            self._leased.update(command.put.key for command in commands if command.put.lease)
        if operation.call.status == "info":
            if request.txn or request.lease_revoke:
                self.indeterminate.append(operation)
            for key in dict.fromkeys(request.txn.written_keys() if request.txn else ()):
                self.indeterminate_by_key.setdefault(key, []).append(operation)
            if request.lease_grant and request.lease_grant.id:
                self.indeterminate_grants.append(operation)
        elif keys := operation.changed_keys():
            self.writers[operation.revision] = operation
            for key in keys:
                self._acknowledged.setdefault(key, []).append(operation.revision)
        elif operation.revision:
            self.observers.setdefault(_observed_revision(operation), []).append(operation)

    def first_to_prove(self, revision: int) -> Operation | None:
        """Return the first operation to complete at that revision or a later one."""
        return self._returns.before(1 - revision)[1]

    def denial(self, key: str, revision: int) -> Sighting | None:
        """Return a sighting that proves that the key did not change at this revision, or None."""
        starts, sightings = self._unchanged.get(key, ((), ()))
        count = bisect_left(starts, revision)
        return sightings[count - 1] if count and sightings[count - 1].revision >= revision else None

    def last_acknowledged(self, key: str, revision: int) -> int:
        """Return the last revision up to that one at which an acknowledged transaction changed the key."""
        revisions = self._acknowledged.get(key, ())
        count = bisect_right(revisions, revision)
        return revisions[count - 1] if count else FIRST_REVISION

    def is_determinate(self, key: str) -> bool:
        """Whether only acknowledged transactions can have changed the key."""
        return key not in self.indeterminate_by_key and key not in self._leased


def _later(one: Sighting, other: Sighting) -> Sighting:
    return other if other.revision > one.revision else one


def _observed_revision(operation: Operation) -> int:
    read = operation.request.range
    return read.revision if read and read.revision > 0 else operation.revision


def _sightings(operation: Operation) -> Iterator[Sighting]:
    """Yield the keys that an operation saw before it changed anything itself."""
    request, response = operation.request, operation.response
    if not operation.revision:
        return
    revision = _observed_revision(operation) - bool(operation.changed_keys())
    for read, result in _reads(operation):
        for pair in result.kvs or ():
            if pair.mod_revision:
                content = None if read.keys_only else pair.value.content
                yield Sighting(pair.key, content, pair.mod_revision, revision, operation)
    if request.txn and response.txn and not response.txn.failure:
        for condition in request.txn.conditions or ():
            if condition.expected_revision and condition.expected_version <= 0:
                yield Sighting(condition.key, None, condition.expected_revision, revision, operation)


def _reads(operation: Operation) -> Iterator[tuple[Range, Result]]:
    """Yield the reads of an operation that come before its first change."""
    if operation.request.range and operation.response.range:
        yield operation.request.range, operation.response.range
    for command, result in operation.steps():
        if command.type == PUT or (command.type == DELETE and result.deleted):
            return
        if command.type == RANGE:
            yield command.range, result
