"""Finds the circumstances of each bug in a cluster's run. One that is not evident is left out."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import READS, SCAN
from splitbrain.checkers.linear.anomalies import NEVER_WRITTEN, STALE_READ
from splitbrain.checkers.linear.scans import TORN_SCAN
from splitbrain.checkers.linear.subtraction import without_observations
from splitbrain.checkers.workloads.revisions import check_revisions
from splitbrain.harness.clusters.real.log_patterns import MATCHES_MAX
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.report.timeline.roles import STARTUP_S, NodeRoles, Role
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.failures import evidence_of
from splitbrain.harness.run.checks.history.linearizable import ModelCheck
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search.subjects.base import CRASH_SIGNATURE, EVIDENCE_LINES, Result
from splitbrain.harness.search.subjects.lost_values import are_values_lost
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.circumstance import Circumstance
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.node_events import NodeEvent, leaderships

PANIC_TO_EXIT_S = 5.0  # the longest time between a panic and the exit that it causes


def with_circumstances(
    result: Result,
    checks: Sequence[Check],
    failures: Sequence[Failure],
    ops: Sequence[Op],
    events: Sequence[NodeEvent],
) -> Result:
    """Add the circumstances and the evidence of each signature. They cover the first violation of every key."""
    symptoms = [
        *failures,
        *(symptom for check in checks if isinstance(check, ModelCheck) for symptom in check.symptoms),
    ]
    roles, calm_until_s = NodeRoles(ops, events), _calm_until_s(ops, events)
    has_one_bug = len(result.by_bug()) == 1
    broken = [check_kind(name) for name in result.broken]
    is_echoed = any(kind.has_model for kind in broken) and any(kind.checks_revisions for kind in broken)
    of_updates = _anomalies_of_updates(checks, symptoms, ops, events) if is_echoed else []

    def of_symptom(symptom: Failure) -> Iterator[Circumstance]:
        if symptom.time_ns / 1e9 >= calm_until_s:
            yield Circumstance.AFTER_FAULT
        elif has_one_bug or not symptom.inside:  # all failures inside the nodes have the time of the first
            yield Circumstance.NO_FAULT
        yield from _role_of(symptom, roles)

    def of_signature(signature: str) -> Iterator[Circumstance]:
        if calm_until_s == math.inf:
            yield Circumstance.NO_FAULT
        if signature.startswith(CRASH_SIGNATURE) and _has_crash_without_panic(events):
            yield Circumstance.WITHOUT_PANIC
        if Signature.parse(signature).anomaly == STALE_READ and are_values_lost(checks, ops, events):
            yield Circumstance.LOST_VALUE
        if Signature.parse(signature)[:2] in of_updates:
            yield Circumstance.WITHOUT_READS
        for symptom in filter(Signature.parse(signature).names, symptoms):
            yield from of_symptom(symptom)

    details = replace(
        result.bug_details,
        circumstances={text: tuple(sorted(set(of_signature(text)))) for text in result.signatures},
        other_evidence={
            text: lines
            for text in result.bug_details.other_signatures
            if (lines := _evidence(Signature.parse(text), checks))
        },
    )
    return replace(result, bug_details=details)


def _anomalies_of_updates(
    checks: Sequence[Check], symptoms: Sequence[Failure], ops: Sequence[Op], events: Sequence[NodeEvent]
) -> list[tuple[str, str]]:
    """If only reads violate the model, return the anomalies of revisions that remain without any read."""
    names = {symptom.anomaly for symptom in symptoms if check_kind(symptom.check).has_model}
    if not names <= {STALE_READ, NEVER_WRITTEN, TORN_SCAN} or (
        STALE_READ in names and are_values_lost(checks, ops, events)
    ):
        return []
    history = History.of(ops)
    reads = {o.invoke_index for o in history.operations if o.f in (*READS, SCAN) or o.status == "mismatch"}
    verdict = check_revisions(without_observations(history, reads))
    return [(verdict.checker, name) for name in verdict.anomalies]


def _evidence(signature: Signature, checks: Sequence[Check]) -> tuple[str, ...]:
    """Return the lines that prove one of a run's further signatures."""
    for check in (check for check in checks if short(check.name) == signature.check):
        other = next(
            (failure for failure in check.other_failures if failure.anomaly == signature.anomaly), None
        )
        return evidence_of(other) if other else check.lines[: EVIDENCE_LINES["invalid"]]
    return ()


def _role_of(symptom: Failure, roles: NodeRoles) -> Iterator[Circumstance]:
    """Yield the role of the node that gave a wrong answer, which only the check of a model identifies."""
    role = roles.of_failure(symptom) if check_kind(symptom.check).has_model else None
    if role in (Role.LEADER, Role.OLD_LEADER):
        yield Circumstance.LEADER
    elif role is Role.OTHER and not roles.is_near_election(symptom.time_ns / 1e9):
        yield Circumstance.FOLLOWER


def _calm_until_s(ops: Sequence[Op], events: Sequence[NodeEvent]) -> float:
    """Return the time of the first fault or election. A busy machine can cause an election, too."""
    faults_s = (
        op.time_ns / 1e9 for op in ops if not isinstance(op.process, int) and op.f.startswith("start-")
    )
    elections_s = (period.start_s for period in leaderships(events)[1:] if period.start_s > STARTUP_S)
    return min(next(faults_s, math.inf), next(elections_s, math.inf))


def _has_crash_without_panic(events: Sequence[NodeEvent]) -> bool:
    panics = [event for event in events if event.event == "panic"]
    for crash in (event for event in events if event.event == "exited" and not event.fields.get("excuse")):
        delays_s = [abs(crash.at_s - panic.at_s) for panic in panics if panic.node == crash.node]
        if len(delays_s) < MATCHES_MAX and min(delays_s, default=math.inf) > PANIC_TO_EXIT_S:
            return True
    return False
