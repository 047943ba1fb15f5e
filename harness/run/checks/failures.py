"""Derives the `Failure` values of a run from its checks, or quickly from its history alone.

The first failure gives the run its signature, the short text that identifies a failure across runs.
"""

from __future__ import annotations

import itertools
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import replace

from splitbrain.checkers import Budget, Model, Op, Verdict
from splitbrain.checkers.linear.scans import TORN_SCAN
from splitbrain.checkers.models import Register
from splitbrain.checkers.verdict.words import with_model
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history.final_state import load_end_of, verdicts_by_anomaly
from splitbrain.harness.run.checks.history.linearizable import (
    checker_failure,
    failure_at,
    judge_run,
    model_anomalies,
)
from splitbrain.harness.run.checks.history.stale_reads import with_stale_read
from splitbrain.harness.run.checks.signature import anomaly_of, by_relevance
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.failure import Failure, names_anomaly
from splitbrain.nemesis.plan.faults import Hold

# How many states ("configurations") the linearizability search may visit for each key. The first limit is for the
# thousands of candidates of a shrinker, the second for a stored history that is checked once.
CONFIGURATIONS_MAX, STORED_CONFIGURATIONS_MAX = 3_000, 2_000_000


def failures_of(checks: Sequence[Check], ops: Sequence[Op], record: RunRecord) -> tuple[Failure, ...]:
    """Return the failures of all checks that show a bug. The first is that of the run's signature."""
    return tuple(
        _with_cause(with_stale_read(failure, ops), ops, record)
        for check in by_relevance(checks)
        if check.shows_bug
        for failure in _of_check(check, ops, record)
    )


def _of_check(check: Check, ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    if check.failure:  # a check of the history has located its own failure
        yield check.failure
    else:
        for failure in _outside_history(check, ops, record):
            yield replace(failure, index=bisect_right(ops, failure.time_ns, key=lambda op: op.time_ns))
    yield from check.other_failures


def _outside_history(check: Check, ops: Sequence[Op], record: RunRecord) -> list[Failure]:
    """Return the first failure of each anomaly of a check that names no operation, without their indexes."""
    # By default the failure is at the end of the run, and is named after its check.
    default = Failure(
        key=None,
        index=0,
        time_ns=ops[-1].time_ns if ops else record.end_ns,
        what=check.name,
        anomaly=anomaly_of(check),
        check=check.name,
        reason=_reason(check),
        nodes=tuple(check.details.get("nodes", ())),
    )
    by_anomaly: dict[str, Failure] = {}
    for failure in judge.locate(check, default, ops, record):
        by_anomaly.setdefault(failure.anomaly, failure)
    return list(by_anomaly.values()) or [default]


def _reason(check: Check) -> str:
    """Return the first message of a check in one line."""
    if not check.lines:
        return ""
    first, *rest = check.lines[0].strip().split("\n")
    # Of a message with a node's last output, the last line usually names the error.
    return f"{first} ... {rest[-1].strip()}" if rest else first


def _with_cause(failure: Failure, ops: Sequence[Op], record: RunRecord) -> Failure:
    """Set `cause_ns`, unless a fault overlaps the operations that prove the failure."""
    if failure.update is not None:
        return replace(failure, cause_ns=ops[failure.update].time_ns)
    if failure.nodes and (kill_ns := record.fatal_kill_ns(failure.nodes[0], failure.time_ns)) is not None:
        return replace(failure, cause_ns=kill_ns)
    earlier = [
        (fault.started_ns, failure.time_ns if fault.stopped_ns is None else fault.stopped_ns)
        for fault in record.faults
        if fault.started_ns is not None
        and fault.started_ns <= failure.time_ns
        and not (
            failure.nodes and isinstance(fault.event.fault, Hold) and fault.reached.isdisjoint(failure.nodes)
        )
    ]
    if not earlier or (failure.operations and any(stop_ns >= failure.start_ns for _, stop_ns in earlier)):
        return failure
    return replace(failure, cause_ns=max(start_ns for start_ns, _ in earlier))


def evidence_of(failure: Failure) -> tuple[str, ...]:
    """Describe one of a check's `other_failures`; its lines may prove only the first."""
    if not check_kind(failure.check).has_model:
        return f"invalid: {failure.check} check failed ({failure.anomaly})", f"  {failure.reason}"
    cited = ", ".join(f"[{index}]" for index in failure.operations)
    return (
        f"invalid: not linearizable ({failure.anomaly}) {with_model(failure.what)}",
        f"  {failure.reason}",
        f"  the operations invoked at the history indexes {cited} have no valid order",
    )


def violations_of(
    ops: Sequence[Op],
    config: Config,
    *,
    configurations: int = CONFIGURATIONS_MAX,
    anomaly: str = "",
    final_index: int | None = None,
) -> tuple[Failure, ...]:
    """Return the failures of the model, then those of each checker. The first one gives the run's signature.

    With `anomaly`, the failures of each are those of that kind, if it has any. `final_index` is where the final reads
    begin, if the run has recorded that.
    """
    components = resolve(config)
    load_end = load_end_of(ops, config, final_index)
    failures: list[Failure] = []
    if components.model is not None:
        failures += find_violations(
            ops,
            components.model,
            configurations=configurations,
            load_end_ns=load_end.time_ns,
            anomaly=anomaly,
        )
    for call in components.checkers:
        verdict, _ = judge_run(ops, call, detail="verdict")
        if verdict.valid == "invalid" and ops:
            verdicts = verdicts_by_anomaly(ops, call, verdict, load_end.first_index)
            verdict = _with_anomaly(verdicts, anomaly)
            failure = checker_failure(ops, call.name, verdict)
            # One failure for each completion that reveals a violation (`verdict.at`), or else the general one.
            failures += [
                replace(failure, key=ops[index].key, index=index, time_ns=ops[index].time_ns)
                for index in verdict.at
            ] or [failure]
    return tuple(failures)


def _with_anomaly(verdicts: Iterator[Verdict], anomaly: str) -> Verdict:
    """Return the first verdict with this anomaly, or else the very first. Later ones cost further checks."""
    first = next(verdicts)
    if not anomaly:
        return first
    for verdict in itertools.chain([first], verdicts):
        if any(names_anomaly(anomaly, name) for name in verdict.named_anomalies[:1]):
            return verdict
    return first


def find_violations(
    ops: Sequence[Op],
    model: Model,
    *,
    configurations: int = CONFIGURATIONS_MAX,
    load_end_ns: int | None = None,
    anomaly: str = "",
) -> tuple[Failure, ...]:
    """Return the first violation of each key that shows this anomaly, or else that of the run's signature."""
    verdict, history = judge_run(ops, model, budget=Budget(configurations=configurations), detail="verdict")
    if history is None:
        return ()
    anomalies = model_anomalies(
        ops, history, model, verdict, configurations, load_end_ns, is_thorough=_may_be_hidden(anomaly, model)
    ).anomalies
    wanted = [found for found in anomalies if names_anomaly(anomaly, found.name)]
    wanted = wanted or [found for found in anomalies if found.name == anomalies[0].name]
    return tuple(failure_at(found, ops, model) for found in wanted)


def _may_be_hidden(anomaly: str, model: Model) -> bool:
    """Whether only a thorough search finds this anomaly behind another; a shrinker's candidates are many."""
    return anomaly == TORN_SCAN or bool(anomaly and not isinstance(model, Register))
