"""Derives the `Failure` values of a run from its checks, or quickly from its history alone.

The first failure gives the run its signature, the short text that identifies a failure across runs.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import replace

from splitbrain.checkers import Budget, Model, Op
from splitbrain.harness.config import Config
from splitbrain.harness.plan.components import resolve
from splitbrain.harness.record.facts import FaultRecord, RunRecord
from splitbrain.harness.record.failure import CRASH, INVARIANT, LIVENESS, Failure
from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.linearizable import (
    ModelCheck,
    actual_load_end_ns,
    checker_failure,
    failure_at,
    judge_run,
    model_failures,
)
from splitbrain.harness.verdict.signature import anomaly_of, by_relevance

# How many states ("configurations") the linearizability search may visit for each key. The first limit is for the
# thousands of candidates of a shrinker, the second for a stored history that is checked once.
CONFIGURATIONS_MAX, STORED_CONFIGURATIONS_MAX = 3_000, 2_000_000
#: The checks that fail at `RunRecord.violated_ns`. Others without a location fail at the end of the run.
_TIMED_CHECKS = ("invariants", "logs", "replicas")


def failures_of(checks: Sequence[Check], ops: Sequence[Op], record: RunRecord) -> tuple[Failure, ...]:
    """Return the failures of all checks that show a bug. The first is that of the run's signature."""
    return tuple(
        _with_cause(failure, record.faults)
        for check in by_relevance(checks)
        if check.shows_bug
        for failure in _of_check(check, ops, record)
    )


def _of_check(check: Check, ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    yield from [check.failure] if check.failure else _outside_history(check, ops, record)
    if isinstance(check, ModelCheck):
        yield from check.other_failures


def _outside_history(check: Check, ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    """Yield the failures of a check that names no operation."""
    # By default the failure is at the end of the run, and is named after its check.
    time_ns = ops[-1].time_ns if ops else record.end_ns
    what = check.name
    if check.name == "harness":
        # It shows a bug only if a node crashed, that is, exited without a fault as excuse.
        crash_times_ns = (node_exit.at_ns for node_exit in record.exits if node_exit.excuse is None)
        time_ns, what = next(crash_times_ns, time_ns), CRASH
    elif check.name in _TIMED_CHECKS and record.violated_ns is not None:
        time_ns = record.violated_ns
    elif check.name == LIVENESS and "deadline_s" in check.details:
        time_ns = min(time_ns, round(check.details["deadline_s"] * 1e9))
    index = bisect_right(ops, time_ns, key=lambda op: op.time_ns)
    failure = Failure(None, index, time_ns, what, anomaly_of(check), check.name)
    invariants = [finding for finding in check.findings if isinstance(finding, InvariantViolation)]
    for broken in invariants:
        yield replace(
            failure, what=INVARIANT + broken.invariant, anomaly=broken.anomaly(), reason=broken.headline()
        )
    if not invariants:
        # Of a message with a node's last output, the last line usually names the error.
        first, *rest = next(iter(check.lines), "").strip().split("\n")
        yield replace(failure, reason=f"{first} ... {rest[-1].strip()}" if rest else first)


def _with_cause(failure: Failure, faults: Sequence[FaultRecord]) -> Failure:
    """Take the last fault before the failure as its cause, unless a fault overlaps the operations that prove it."""
    earlier = [
        (fault.started_ns, failure.time_ns if fault.stopped_ns is None else fault.stopped_ns)
        for fault in faults
        if fault.started_ns is not None and fault.started_ns <= failure.time_ns
    ]
    if not earlier or (failure.operations and any(stop_ns >= failure.start_ns for _, stop_ns in earlier)):
        return failure
    return replace(failure, cause_ns=max(start_ns for start_ns, _ in earlier))


def evidence_of(failure: Failure) -> tuple[str, ...]:
    """Describe one of a model's `other_failures`; the lines of its check prove only the first."""
    cited = ", ".join(f"[{index}]" for index in failure.operations)
    return (
        f"invalid: not linearizable ({failure.anomaly}) with model {failure.what}",
        f"  {failure.reason}",
        f"  the operations invoked at the history indexes {cited} have no valid order",
    )


def violations_of(
    ops: Sequence[Op], config: Config, *, configurations: int = CONFIGURATIONS_MAX, anomaly: str = ""
) -> tuple[Failure, ...]:
    """Return the failures of the model, then those of each checker. The first one gives the run's signature.

    With `anomaly`, the model's failures are those of that kind, if it has any.
    """
    components = resolve(config)
    failures: list[Failure] = []
    if components.model is not None:
        load_end_ns = actual_load_end_ns(ops, int(config.time_limit_s * 1e9), config.recovery_s)
        failures += find_violations(
            ops, components.model, configurations=configurations, load_end_ns=load_end_ns, anomaly=anomaly
        )
    for call in components.checkers:
        verdict, _ = judge_run(ops, call, detail="verdict")
        if verdict.valid == "invalid" and ops:
            failure = checker_failure(ops, call.name, verdict)
            # One failure for each completion that reveals a violation (`verdict.at`), or else the general one.
            failures += [
                replace(failure, key=ops[index].key, index=index, time_ns=ops[index].time_ns)
                for index in verdict.at
            ] or [failure]
    return tuple(failures)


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
    failures, anomalies = model_failures(ops, history, model, verdict, configurations, load_end_ns)
    return tuple(failure_at(found, ops, model) for found in anomalies if found.name == anomaly) or failures
