"""Whether real nodes recovered after all faults were healed: every node is ready, and reads and writes succeed.

`nemesis.excuses` has the cases in which they need not. Writes are not probed if all are conditional, as with locks.

The result is only unknown if the error is a programming error in the adapter, or the machine starved the run. So are
failing final reads, if a fault destroyed data, or no such read succeeded in the whole run.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.checkers import Op
from splitbrain.harness.definition.drivers import adapter_errors
from splitbrain.harness.run.checks.adapters.refusals import refusal_check
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.progress.availability import last_successful_update
from splitbrain.harness.run.checks.progress.liveness import progress_of
from splitbrain.harness.run.checks.progress.starvation import starvation_of
from splitbrain.harness.run.checks.progress.stats import stats_of
from splitbrain.harness.store.facts import REMOVES_REMEDY, Recovery, RunRecord
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.refused_calls import possible_refusals, quoted_in
from splitbrain.nemesis.excuses import DAMAGED_CLUSTER, SECOND_ATTEMPT, SILENT_FOLLOWER, Grant

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "recovery"
REMEDY = "if the system only needs more time, raise ready_timeout_s in its adapter"
#: A restarted node that has had this many times as long as the whole cluster needed to start is not merely slow.
STARTUPS_MAX = 5


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    # These come from other checks. They are asked only when needed, so that a mistake there hides no failure here.
    def never_succeeded() -> Collection[str]:
        return tuple(run.once(stats_of).details.get("never_succeeded", ()))

    def node_lines(kind: str) -> Sequence[str]:
        return run.once(progress_of).lines_since_success(kind)

    checks = check_recovery(run.record, never_succeeded, node_lines)
    if checks and checks[0].valid == "invalid" and run.record.cpu_samples:
        starvation = run.once(starvation_of)
        return (starvation.excused(checks[0], starvation.of_recovery()),)
    return checks


def check_recovery(
    record: RunRecord,
    never_succeeded: Callable[[], Collection[str]] = lambda: (),
    node_lines: Callable[[str], Sequence[str]] = lambda _kind: (),
) -> tuple[Check, ...]:
    """Check the recovery. If it failed after a crash or a failed heal, return no check: `harness` reports the cause.

    `never_succeeded` gives the kinds of operation without any success. `node_lines` says what each node did since the
    last successful "read" or "update".
    """
    recovery = record.recovery
    if recovery is None:
        return ()
    unready = _unready(recovery, record.nodes)
    deadline_text = f"{recovery.timeout_s:g} s after all faults were healed"
    if unready:
        anomaly, lines = "node not ready", [f"{deadline_text}: {why}" for why in unready.values()]
    elif recovery.read_error is not None:
        anomaly, lines = (
            "reads fail",
            [f"after all faults were healed, the {recovery.read_error}", *node_lines("read")],
        )
    elif recovery.stuck_majority:
        anomaly, lines = "majority cannot serve", _stuck_majority_lines(recovery)
    elif recovery.write_error is not None:
        anomaly, lines = (
            "writes fail",
            [
                f"{deadline_text}, no write had succeeded (last error: {recovery.write_error})",
                *node_lines("update"),
            ],
        )
    else:
        notes = tuple(_notes(recovery, never_succeeded()))
        return (Check(CHECK, "valid", notes, excuses=tuple(_used_excuses(recovery, record))),)
    if record.crashes or not recovery.is_healed:
        return ()
    if node := next((node for node in recovery.stuck_majority[1:] if node in recovery.maybe_removed), None):
        doubt = f"the fault {recovery.maybe_removed[node]} may have removed {node}; {REMOVES_REMEDY}"
        return (Check(CHECK, "unknown", (lines[0], doubt), code="not-recovered"),)
    errors = [*unready.values()] or [recovery.read_error or recovery.write_error or ""]
    if adapter_errors.find(recovery.operator_error):  # the cluster may only be waiting for that step
        errors = [recovery.operator_error]
    if (unknown := _blamed_on_test(errors, record, lines, [*unready])) is not None:
        return (unknown,)
    details = {"anomaly": anomaly, "nodes": [*unready] or _suspects(recovery)}
    advice = next(filter(None, (_failed_restart(node, record) for node in unready)), REMEDY)
    return (Check(CHECK, "invalid", (*lines, *recovery.stacks, advice), details),)


def _failed_restart(node: str, record: RunRecord) -> str:
    """Return a line on a node that has had ample time since its restart; else ""."""
    starts_s = record.starts_s(node)
    if record.fatal_kill_ns(node, record.end_ns) is None:
        return ""
    startup_s, waited_s = -starts_s[0], record.end_ns / 1e9 - starts_s[-1]
    if waited_s < STARTUPS_MAX * startup_s:
        return ""
    return (
        f"{node} was not ready in the {waited_s:.0f} s since its restart, although the new cluster needed only "
        f"{startup_s:.1f} s; its output is in nodes/{node}.log"
    )


def _unready(recovery: Recovery, nodes: Sequence[str]) -> dict[str, str]:
    """Return the nodes that had to be ready, and were not. An error in the adapter hides no failure of the server."""
    unready = recovery.unready_members if recovery.has_intact_majority(nodes) else {}
    of_server = {node: why for node, why in unready.items() if not adapter_errors.find(why)}
    return of_server if of_server or recovery.read_error else unready


def _blamed_on_test(
    errors: Sequence[str], record: RunRecord, lines: Sequence[str], nodes: list[str]
) -> Check | None:
    """Return the result if the adapter or the harness has caused all these errors."""
    if all(mistakes := [*map(adapter_errors.find, errors)]):
        line = adapter_errors.explanation("the recovery", mistakes[0])
        return Check(CHECK, "unknown", (line,), code=adapter_errors.CODE)
    calls_by_error = [quoted_in(error, possible_refusals(record.facts)) for error in errors]
    return refusal_check(CHECK, calls_by_error[0], lines, nodes=nodes) if all(calls_by_error) else None


def _used_excuses(recovery: Recovery, record: RunRecord) -> Iterator[Grant]:
    for node in recovery.unready:
        yield Grant(recovery.excuse_for(node) or DAMAGED_CLUSTER, (node,))
    for nodes in recovery.slow_majorities:
        yield Grant(SECOND_ATTEMPT, nodes)
    if record.follower_wait.seconds:  # or else they were within the adapter's own limit
        for late in recovery.late_majorities:
            yield Grant(SILENT_FOLLOWER, late.members)


def _notes(recovery: Recovery, never_succeeded: Collection[str]) -> Iterator[str]:
    if never_succeeded:
        yield f"recovery was not tested for operations that never succeeded: {', '.join(never_succeeded)}"
    if recovery.voters and recovery.removed:
        yield f"recovery was not tested for the nodes that were not added back: {', '.join(recovery.removed)}"
    for nodes in recovery.slow_majorities:
        yield (
            f"the bare majority {', '.join(sorted(nodes))} accepted a write only at the second attempt; "
            "one of these nodes may have been stuck until the first attempt forced an election"
        )


def _suspects(recovery: Recovery) -> list[str]:
    """The first node of a stuck majority was the leader, and any that has served in another one has recovered."""
    return [node for node in recovery.stuck_majority[1:] if node not in recovery.served_in_majority]


def _stuck_majority_lines(recovery: Recovery) -> list[str]:
    nodes, suspects = recovery.stuck_majority, _suspects(recovery)
    return [
        (
            f"{' or '.join(suspects)} did not recover: after all faults were healed, the majority "
            f"{', '.join(sorted(nodes))} accepted no write without the other nodes "
            f"(last error: {recovery.write_error}); if the system needs more than a majority, set "
            "serves_with_majority = False in its adapter"
        ),
    ]


def locate(_check: Check, default: Failure, ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    """If no node is blamed, the whole cluster has stopped serving. Then name the operation at which that began."""
    if default.nodes:
        yield default
    else:
        yield replace(default, update=_onset(ops, record))


def _onset(ops: Sequence[Op], record: RunRecord) -> int | None:
    """Return the last successful update. If no fault follows it, return the first operation with the final error."""
    success = last_successful_update(ops)
    errors = [op for op in ops if op.error and isinstance(op.process, int)]
    ends_ns = [fault.stopped_ns or record.end_ns for fault in record.faults if fault.started_ns is not None]
    if success is None or not errors or not ends_ns:
        return success
    if ops[success].time_ns <= max(ends_ns):
        return success
    # Updates succeeded after all faults, so only a part of the data is affected, such as one key.
    final = errors[-1]
    first = next(op for op in ops if (op.key, op.error) == (final.key, final.error))
    for op in reversed(ops[: first.index]):  # go back from that completion to its invocation
        if op.process == first.process:
            return op.index
    return success
