"""Observations of each revision in the responses of an etcd history, indexed for `checkers.etcd.replay`.

A *revision* is etcd's counter of changes to the store. A key's *modification revision* is the revision at which it last
changed. An *acknowledged* operation got a successful response; an *indeterminate* one got none, and may or may not have
taken effect. A *lease* is a handle whose revocation deletes the keys that are attached to it.
"""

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
        sightings_by_mod_revision: for each modification revision, one sighting of each key and value.
        last_revision: the highest revision that a response proves to exist.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.writers: dict[int, Operation] = {}
        self.observers: dict[int, list[Operation]] = {}
        self.indeterminate: list[Operation] = []
        self.indeterminate_by_key: dict[str, list[Operation]] = {}
        self.indeterminate_grants: list[Operation] = []
        self.sightings_by_mod_revision: dict[int, dict[tuple[str, Content | None], Sighting]] = {}
        self.last_revision = max([FIRST_REVISION, *map(proven_revision, operations)])
        # For each key, the revisions of its acknowledged changes.
        self._acknowledged_changes: dict[str, list[int]] = {}
        self._leased_keys: set[str] = set()  # keys that may have been attached to a lease
        for operation in operations:
            self._add(operation)
        for revisions in self._acknowledged_changes.values():
            revisions.sort()
        # `RunningMaximum` finds the highest score below a position. With revisions and return times both negated, it
        # finds the earliest return at or above a revision.
        self._earliest_returns = RunningMaximum(
            (-proven_revision(op), -returned_at(op), op) for op in operations if proven_revision(op)
        )
        # For each key and modification revision, the sighting that shows the key unchanged for longest.
        longest: dict[str, dict[int, Sighting]] = {}
        for sighting in (sighting for op in operations for sighting in _sightings(op)):
            key, content, mod_revision, revision, _ = sighting
            self.sightings_by_mod_revision.setdefault(mod_revision, {}).setdefault((key, content), sighting)
            by_mod_revision = longest.setdefault(key, {})
            if mod_revision not in by_mod_revision or by_mod_revision[mod_revision].revision < revision:
                by_mod_revision[mod_revision] = sighting
        # For each key, its modification revisions in ascending order, and for each of those the sighting with the
        # highest store revision among the sightings up to that modification revision.
        self._unchanged = {
            key: (
                sorted(by_mod_revision),
                list(
                    accumulate(
                        (by_mod_revision[modified_at] for modified_at in sorted(by_mod_revision)),
                        _later_sighting,
                    )
                ),
            )
            for key, by_mod_revision in longest.items()
        }

    def _add(self, operation: Operation) -> None:
        request = operation.request
        if request.txn:
            commands = (*request.txn.branch(is_failure=False), *request.txn.branch(is_failure=True))
            self._leased_keys.update(command.put.key for command in commands if command.put.lease)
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
                self._acknowledged_changes.setdefault(key, []).append(operation.revision)
        elif operation.revision:
            self.observers.setdefault(_observed_revision(operation), []).append(operation)

    def first_to_reach(self, revision: int) -> Operation | None:
        """Return the first operation to complete at that revision or a later one."""
        return self._earliest_returns.before(1 - revision)[1]

    def proof_of_no_change(self, key: str, revision: int) -> Sighting | None:
        """Return a sighting that proves that the key did not change at this revision, or None.

        Such a sighting shows an earlier modification revision while the store was at this revision or a later one.
        """
        mod_revisions, sightings = self._unchanged.get(key, ((), ()))
        count = bisect_left(mod_revisions, revision)
        return sightings[count - 1] if count and sightings[count - 1].revision >= revision else None

    def last_acknowledged(self, key: str, revision: int) -> int:
        """Return the last revision, at most `revision`, at which an acknowledged transaction changed the key."""
        revisions = self._acknowledged_changes.get(key, ())
        count = bisect_right(revisions, revision)
        return revisions[count - 1] if count else FIRST_REVISION

    def is_determinate(self, key: str) -> bool:
        """Whether only acknowledged transactions can have changed the key."""
        return key not in self.indeterminate_by_key and key not in self._leased_keys


def _later_sighting(one: Sighting, other: Sighting) -> Sighting:
    return other if other.revision > one.revision else one


def _observed_revision(operation: Operation) -> int:
    """Return the revision that an operation read: the one that it asked for, or else the one in its response."""
    read = operation.request.range
    return read.revision if read and read.revision > 0 else operation.revision


def _sightings(operation: Operation) -> Iterator[Sighting]:
    """Yield the keys that an operation saw before it changed anything itself."""
    request, response = operation.request, operation.response
    if not operation.revision:
        return
    # A transaction that writes reports the revision that it created, so it saw the revision before that.
    revision = _observed_revision(operation) - bool(operation.changed_keys())
    for read, result in _reads(operation):
        for pair in result.kvs or ():
            if pair.mod_revision:
                content = None if read.keys_only else pair.value.content
                yield Sighting(pair.key, content, pair.mod_revision, revision, operation)
    # A condition on a modification revision that held is a sighting too, without a value.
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
