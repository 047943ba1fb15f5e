"""Replays an etcd history in the order of its revisions, and compares every response with a model of the store.

Theory of operation
    Each response names the store's revision, and each revision is one change, so the only possible linearization is
    known except for *gaps*: revisions that no acknowledged transaction created. The creator of a gap is a lease
    revocation, or an indeterminate operation that was invoked before anything at that revision or later returned.

    A depth-first search fills the gaps. Modification revisions and watch events usually leave one candidate, and the
    search is then linear. A violation that cannot depend on any choice ends it at once. If all choices fail, the
    violation at the highest revision is reported.

    `checkers.etcd.timing` must have found no violation, since the order of acknowledged operations is taken as given.

A *revision* is etcd's counter of changes to the store. An *acknowledged* operation got a successful response, and an
*indeterminate* one got none. A revision's *writer* created it, and its *observers* saw it without changing it. A
*sighting* is a response's evidence of when a key last changed. An *effect* is a key with its new value, or with None
for a deletion. ``op.call.call`` is the position of an invocation in real time, and ``op.call.span`` names it in
messages.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.etcd.observations import Observations, Sighting
from splitbrain.checkers.etcd.operations import Operation, Watch, content_text
from splitbrain.checkers.etcd.schema import (
    DELETE,
    FIRST_REVISION,
    PUT,
    Command,
    Condition,
    KeyValue,
    Range,
    Result,
    Txn,
)
from splitbrain.checkers.etcd.store import Change, Store
from splitbrain.checkers.etcd.timing import returned_at
from splitbrain.checkers.etcd.violations import Precedence, Violation
from splitbrain.checkers.etcd.watches import Deliveries, effect_text, entry_text, matches_entry, pair_text
from splitbrain.checkers.verdict.words import counted

#: How many candidates for gaps one replay may try before its result is unknown.
ATTEMPTS_MAX = 2_000_000
#: How far the checks of one revision got before they failed: no candidate fitted, a candidate contradicted a sighting,
#: or the revision had its writer and a response or watch event was wrong. A later stage explains more.
_NO_CANDIDATE, _CANDIDATE_REJECTED, _WRITER_ACCEPTED = 0, 1, 2


class BudgetError(Exception):
    """The search reached its bound; the message says where."""


@dataclass(slots=True)
class _Gap:
    """A choice point: the revision, the `Store.mark` to undo to, and the candidate writers that are left."""

    revision: int
    mark: int
    candidates: Iterator[Operation]


class Replay:
    """One search for an order that explains the history.

    Args:
        observations: the index of the operations.
        deliveries: the index of the watch events. It guides the search even if watches are not checked.
        checks_watches: whether the order must explain the watches too.
        deadline_s: the value of `now_s` at which the search gives up.
    """

    def __init__(
        self, observations: Observations, deliveries: Deliveries, *, checks_watches: bool, deadline_s: float
    ) -> None:
        self._observations, self._deliveries, self._checks_watches = observations, deliveries, checks_watches
        self._deadline_s = deadline_s
        self._last_revision = max(
            observations.last_revision,
            deliveries.furthest[0] if checks_watches and deliveries.furthest else 0,
        )
        self._store = Store()
        self._gaps: list[_Gap] = []
        #: The operation and the changes of each revision so far, from the first change on.
        self._order: list[tuple[Operation, list[Change]]] = []
        self._used_writers: set[Operation] = set()
        self._attempts_left = 0
        #: The violation to report, ranked by its revision and then by how far the checks at that revision got.
        self._deepest_violation: tuple[tuple[int, int], Violation] | None = None

    @property
    def _revision(self) -> int:
        return FIRST_REVISION + len(self._order)

    def run(self, attempts_max: int = ATTEMPTS_MAX) -> Violation | None:
        """Return why no order explains the history, or None if one does.

        Raises:
            BudgetError: the search is undecided.
        """
        self._attempts_left = attempts_max
        if violation := self._check_observers():
            return violation
        while self._revision < self._last_revision:
            revision = self._revision + 1
            if writer := self._observations.writers.get(revision):
                violation = self._advance(writer)
                if violation is None:
                    continue
                if violation.is_certain:
                    return violation
                self._record_violation(violation, (revision, _WRITER_ACCEPTED))
            else:
                self._record_violation(self._unexplained_revision(revision), (revision, _NO_CANDIDATE))
                self._gaps.append(_Gap(revision, self._store.mark(), self._candidates(revision)))
            if violation := self._fill_gap():
                return violation
        return None

    def _record_violation(self, violation: Violation, depth: tuple[int, int]) -> None:
        """Keep the violation for the report if its `depth`, a revision and a stage, is the greatest so far."""
        if self._deepest_violation is None or depth > self._deepest_violation[0]:
            self._deepest_violation = depth, violation

    def _fill_gap(self) -> Violation | None:
        """Fill the latest gap with its next fitting candidate, backtracking to earlier gaps as needed.

        Return None on success, and otherwise the violation to report.
        """
        while self._gaps:
            gap = self._gaps[-1]
            for candidate in gap.candidates:
                self._rewind(gap)
                if candidate in self._used_writers:
                    continue
                self._attempts_left -= 1
                if self._attempts_left < 0 or now_s() > self._deadline_s:
                    raise BudgetError(f"revision {gap.revision} of {self._last_revision}")
                violation = self._advance(candidate)
                if violation is None:
                    return None
                if violation.is_certain:
                    return violation
                if violation is not _NOT_A_CANDIDATE:
                    stage = _WRITER_ACCEPTED if self._revision == gap.revision else _CANDIDATE_REJECTED
                    self._record_violation(violation, (gap.revision, stage))
            self._gaps.pop()
        assert self._deepest_violation is not None, "a violation was recorded before the search backtracked"
        return self._deepest_violation[1]

    def _rewind(self, gap: _Gap) -> None:
        """Undo the gap's revision and all later ones."""
        self._store.undo(gap.mark)
        while self._revision >= gap.revision:
            self._used_writers.discard(self._order.pop()[0])

    def _invocation_bound(self, revision: int) -> float:
        """Return the position in real time before which the revision's writer must have been invoked."""
        first_response = self._observations.first_to_reach(revision)
        return returned_at(first_response) if first_response else math.inf

    def _candidates(self, revision: int) -> Iterator[Operation]:
        """Yield the operations that may have created a revision, the likeliest first."""
        observations, invoked_before = self._observations, self._invocation_bound(revision)
        # The keys that the writer must have put. If there are none, it may also be a lease revocation.
        required_keys = [key for key, _ in observations.sightings_by_mod_revision.get(revision, ())]
        effects = self._deliveries.effects(revision)
        if self._checks_watches:
            required_keys += [key for key, content in effects if content is not None]
        if not required_keys:
            observers = observations.observers.get(revision, ())
            yield from (op for op in observers if op.request.lease_revoke and op.call.call < invoked_before)
        pool = (
            observations.indeterminate_by_key.get(required_keys[0], [])
            if required_keys
            else observations.indeterminate
        )
        count = bisect_left(pool, invoked_before, key=lambda op: op.call.call)
        latest_first = (pool[index] for index in reversed(range(count)))
        # Even when watches are not checked, try the operations that match their events first.
        if effects and not self._checks_watches:
            yield from sorted(latest_first, key=lambda op: effects.keys().isdisjoint(_possible_effects(op)))
        else:
            yield from latest_first

    def _unexplained_revision(self, revision: int) -> Violation:
        """Describe a revision that nothing can have created."""
        witness: Operation | Watch | None
        claim = f"shows that the store reached revision {revision}"
        if sighting := next(
            iter(self._observations.sightings_by_mod_revision.get(revision, {}).values()), None
        ):
            witness, claim = sighting.reader, _sighting_text(sighting)
        elif self._checks_watches and (effects := self._deliveries.effects(revision)):
            effect, witness = next(iter(effects.items()))
            claim = f"received {effect_text(effect)} at revision {revision}"
        else:
            witness = self._observations.first_to_reach(revision)
            witness = witness or (self._deliveries.furthest[1] if self._deliveries.furthest else None)
        assert witness is not None, "only revisions that something proves are replayed"
        sentence = f"operation {witness.call.span} {claim}, but no operation can have created that revision"
        return Violation("unexplained revision", sentence, (witness,))

    def _advance(self, writer: Operation) -> Violation | None:
        """Let the operation create the next revision, and check everything that depends on that revision."""
        store, revision = self._store, self._revision + 1
        mark = store.mark()
        if writer.request.lease_revoke:
            store.revoke(writer.request.lease_revoke.id)
        elif writer.call.status == "ok":
            if violation := self._check_transaction(writer, revision):
                return violation
        elif writer.request.txn:
            self._apply_indeterminate(writer.request.txn, revision)
        changes = store.changes_since(mark)
        if revision not in self._observations.writers and (
            violation := self._reject_candidate(writer, revision, changes)
        ):
            return violation
        self._order.append((writer, changes))
        self._used_writers.add(writer)
        watch_violation = (
            self._deliveries.violation(revision, writer, changes) if self._checks_watches else None
        )
        return self._check_observers() or watch_violation

    def _apply_indeterminate(self, txn: Txn, revision: int) -> None:
        """Apply a transaction that has no response. It has no effect if it names a lease that does not exist."""
        store = self._store
        commands = txn.branch(is_failure=not all(map(store.holds, txn.conditions or ())))
        if any(
            step.type == PUT and step.put.lease and step.put.lease not in store.leases for step in commands
        ):
            return
        for command in commands:
            if command.type == PUT:
                store.put(command.put, revision)
            elif command.type == DELETE:
                store.delete(command.delete.key)

    def _reject_candidate(
        self, writer: Operation, revision: int, changes: Sequence[Change]
    ) -> Violation | None:
        """Reject a candidate for a gap early, if its changes contradict what reads or watches observed."""
        effects = {(change.key, change.after.content if change.after else None) for change in changes}
        puts = {(change.key, None) for change in changes if change.after}
        sightings = self._observations.sightings_by_mod_revision.get(revision, {})
        delivered = self._deliveries.effects(revision)
        # A sighting without a value only needs a put of its key; one with a value needs a put of that value.
        fits_sightings = all(item in (puts if item[1] is None else effects) for item in sightings)
        fits_watches = not (self._checks_watches and delivered and effects.isdisjoint(delivered))
        if not (changes and fits_sightings and fits_watches):
            return _NOT_A_CANDIDATE
        no_change_proof = next(
            filter(None, (self._observations.proof_of_no_change(change.key, revision) for change in changes)),
            None,
        )
        if no_change_proof is None:
            return None
        # A read shows that the key did not change. That is worth reporting only if something else shows that it did.
        witnesses: list[Operation | Watch] = [item.reader for item in sightings.values()]
        witnesses += [watch for effect, watch in delivered.items() if effect in effects]
        if not witnesses:
            return _NOT_A_CANDIDATE
        sentence = (
            f"operation {no_change_proof.reader.call.span} {_sighting_text(no_change_proof)} when the store was at "
            f"revision {no_change_proof.revision}, but operation {writer.call.span} changed that key at "
            f"revision {revision} (as operation {witnesses[0].call.span} shows)"
        )
        involved = (writer, no_change_proof.reader, witnesses[0])
        shown = Precedence(writer, witnesses[0], "saw")
        return Violation(
            "stale read", sentence, involved, (*_stale_read_cycle(writer, no_change_proof.reader), shown)
        )

    def _check_observers(self) -> Violation | None:
        """Check the operations that see the current revision without changing it, and apply their leases."""
        store, revision = self._store, self._revision
        observers = self._observations.observers.get(revision, ())
        for op in observers:
            violation = None
            if op.request.range and op.response.range:
                violation = self._check_read(op, op.request.range, op.response.range)
            elif op.request.txn:
                violation = self._check_transaction(op, revision)
            elif op.request.lease_revoke:
                for key in store.attached(op.request.lease_revoke.id):
                    claim = f"revoked lease {op.request.lease_revoke.id} without deleting its key {key}"
                    return replace(self._contradiction(op, "lease", key, claim), is_certain=False)
            if violation:
                return violation
        self._apply_leases(observers)
        return None

    def _apply_leases(self, observers: Sequence[Operation]) -> None:
        """Apply the grants and revocations of the current revision, in the order of their invocations."""
        grants = self._observations.indeterminate_grants
        if grants:
            # Assume that an indeterminate grant took effect as early as it could: at the first revision during which it
            # may have been invoked.
            earliest = self._invocation_bound(self._revision) if self._order else -1
            low, high = (
                bisect_left(grants, bound, key=lambda op: op.call.call)
                for bound in (earliest, self._invocation_bound(self._revision + 1))
            )
            grants = grants[low:high]
        steps = [(op.call.call, op) for op in (*grants, *observers) if not op.request.range]
        for _, op in sorted(steps, key=lambda step: step[0]):
            if op.request.lease_grant:
                self._store.grant(op.request.lease_grant.id)
            elif op.request.lease_revoke:
                self._store.revoke(op.request.lease_revoke.id)

    def _check_transaction(self, operation: Operation, revision: int) -> Violation | None:
        """Run an acknowledged transaction, and compare each part of its response."""
        txn, outcome = operation.request.txn, operation.response.txn
        assert txn is not None, "the caller looked"
        assert outcome is not None, "the reader rejects a response without an outcome"
        if violation := self._check_conditions(operation, txn.conditions or (), has_failed=outcome.failure):
            return violation
        commands = txn.branch(is_failure=outcome.failure)
        if len(commands) != len(outcome.results or ()):
            sentence = (
                f"operation {operation.call.span} has {counted(len(outcome.results or ()), 'result')} "
                f"for {counted(len(commands), 'command')}"
            )
            return Violation("wrong result", sentence, (operation,), is_certain=True)
        for command, result in operation.steps():
            if violation := self._check_command(operation, command, result, revision):
                return violation
        return None

    def _check_conditions(
        self, operation: Operation, conditions: Sequence[Condition], *, has_failed: bool
    ) -> Violation | None:
        """Check that the conditions are false in the model exactly if the transaction reported them false."""
        broken = [condition for condition in conditions if not self._store.holds(condition)]
        if bool(broken) == has_failed:
            return None
        if has_failed and len(conditions) != 1:
            return Violation(
                "wrong condition",
                f"transaction {operation.call.span} reported that its conditions were false, but they were true",
                (operation,),
            )
        condition = (broken or conditions)[0]
        claim = f"found its condition on {condition.key} {'false' if has_failed else 'true'}"
        violation = self._contradiction(operation, "wrong condition", condition.key, claim)
        return (
            self._with_version_certainty(violation, condition.key)
            if condition.expected_version > 0
            else violation
        )

    def _with_version_certainty(self, violation: Violation, key: str) -> Violation:
        """Set `is_certain` for a violation about a key's version.

        A version counts all earlier writes, so it is certain only if no indeterminate operation can change the key.
        """
        return replace(violation, is_certain=self._observations.is_determinate(key))

    def _check_command(
        self, operation: Operation, command: Command, result: Result, revision: int
    ) -> Violation | None:
        """Apply one command of a transaction to the model, and compare its result."""
        store = self._store
        if command.type == PUT:
            if command.put.lease and command.put.lease not in store.leases:
                sentence = (
                    f"operation {operation.call.span} attached key {command.put.key} to lease "
                    f"{command.put.lease}, which did not exist at revision {self._revision}"
                )
                return Violation("lease", sentence, (operation,))
            store.put(command.put, revision)
        elif command.type == DELETE:
            key = command.delete.key
            if result.deleted != (key in store.entries):
                return self._contradiction(
                    operation,
                    "wrong result",
                    key,
                    f"reported {result.deleted} as the number of deletions of key {key}",
                )
            store.delete(key)
        else:
            return self._check_read(operation, command.range, result)
        return None

    def _check_read(self, operation: Operation, read: Range, result: Result) -> Violation | None:
        keys, count = self._store.read(read)
        entries, pairs = self._store.entries, result.kvs or []
        for pair in pairs:
            if pair.key not in entries or not matches_entry(
                pair, entries[pair.key], keys_only=read.keys_only
            ):
                return self._wrong_value(operation, pair)
        returned = {pair.key for pair in pairs}  # a report does not record the sort order that was requested
        for key in keys:
            if key not in returned:
                return self._contradiction(operation, "missing key", key, f"did not return key {key}")
        if len(pairs) != len(keys):
            sentence = (
                f"operation {operation.call.span} returned a key twice, or a key beyond its range or limit"
            )
            return Violation("wrong range", sentence, (operation,))
        if result.count is not None and result.count != count:
            sentence = (
                f"operation {operation.call.span} counted {counted(result.count, 'key')}, but the correct "
                f"count at revision {self._revision} is {count}"
            )
            return Violation("wrong count", sentence, (operation,))
        return None

    def _wrong_value(self, operation: Operation, pair: KeyValue) -> Violation:
        """Describe a read that returned a key in another state than the model has."""
        entry = self._store.entries.get(pair.key)
        last_change = self._last_change(pair.key)
        is_stale = last_change is not None and 0 < pair.mod_revision < last_change[0]
        claim = f"read key {pair.key} as {pair_text(pair)}"
        violation = self._contradiction(
            operation, "stale read" if is_stale else "wrong value", pair.key, claim
        )
        # The read missed an acknowledged change, which no choice for a gap can excuse.
        if 0 < pair.mod_revision < self._observations.last_acknowledged(pair.key, self._revision):
            return replace(violation, is_certain=True)
        has_other_version = entry is not None and pair.version not in {0, entry.version}
        return self._with_version_certainty(violation, pair.key) if has_other_version else violation

    def _last_change(self, key: str) -> tuple[int, Operation] | None:
        """Return the last revision so far that changed the key, and its creator."""
        entry = self._store.entries.get(key)
        newest = min(entry.mod_revision, self._revision) if entry else self._revision
        for revision in range(newest, FIRST_REVISION, -1):
            writer, changes = self._order[revision - FIRST_REVISION - 1]
            if any(change.key == key for change in changes):
                return revision, writer
        return None

    def _contradiction(self, operation: Operation, name: str, key: str, claim: str) -> Violation:
        """Describe an operation that contradicts the state of a key."""
        revision, last_change = self._revision, self._last_change(key)
        entry = self._store.entries.get(key)
        state = f"at revision {revision} that key {'was' if entry is None else 'had the value'} {entry_text(entry)}"
        cause = f"; it was last changed by operation {last_change[1].call.span}" if last_change else ""
        # No choice for a gap can change the key's state if only acknowledged transactions write the key, or if one of
        # them wrote it after the latest gap.
        latest_gap = self._gaps[-1].revision if self._gaps else FIRST_REVISION
        is_certain = self._observations.is_determinate(
            key
        ) or latest_gap <= self._observations.last_acknowledged(key, revision)
        return Violation(
            name,
            f"operation {operation.call.span} {claim}, but {state}{cause}",
            (last_change[1] if last_change else None, operation),
            _stale_read_cycle(last_change[1], operation)
            if last_change and last_change[1] is not operation
            else (),
            # With a limit, whether a key is returned also depends on the keys before it.
            is_certain and not (name == "missing key" and _has_limit(operation)),
        )


#: Rejects a candidate for a gap without a violation that is worth reporting.
_NOT_A_CANDIDATE = Violation("", "", ())


def _has_limit(operation: Operation) -> bool:
    reads = [operation.request.range, *(command.range for command, _ in operation.steps())]
    return any(read is not None and read.limit > 0 for read in reads)


def _stale_read_cycle(writer: Operation, reader: Operation) -> tuple[Precedence, ...]:
    """Return the cycle of a stale read: the write has the earlier revision, but the read did not see it."""
    return Precedence(writer, reader, "revision"), Precedence(reader, writer, "missed")


def _sighting_text(sighting: Sighting) -> str:
    value = "" if sighting.content is None else f" = {content_text(sighting.content)}"
    return f"saw {sighting.key}{value} with mod revision {sighting.mod_revision}"


def _possible_effects(operation: Operation) -> Iterator[tuple[str, str | int | None]]:
    """Yield the effects that either branch of a transaction could have."""
    txn = operation.request.txn
    for command in (*txn.branch(is_failure=False), *txn.branch(is_failure=True)) if txn else ():
        if command.type == PUT:
            yield command.put.key, command.put.value.content
        elif command.type == DELETE:
            yield command.delete.key, None
