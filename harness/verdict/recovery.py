"""Whether real nodes recovered after all faults were healed: every node is ready, and reads and writes succeed."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from splitbrain.harness.record.facts import REMOVES_REMEDY, Recovery, RunRecord
from splitbrain.harness.record.refused_calls import possible_refusals, quoted_in
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.run_checks import refusal_check

CHECK = "recovery"
REMEDY = "if the system only needs more time, raise ready_timeout_s in its adapter"


def check_recovery(record: RunRecord, never_succeeded: Collection[str] = ()) -> tuple[Check, ...]:
    """Check the recovery. If it failed after a crash or a failed heal, return no check: `harness` reports the cause."""
    recovery = record.recovery
    if recovery is None:
        return ()
    unready = recovery.unready_members if recovery.has_intact_majority(record.nodes) else {}
    deadline_text = f"{recovery.timeout_s:g} s after all faults were healed"
    if unready:
        anomaly, lines = "node not ready", [f"{deadline_text}: {why}" for why in unready.values()]
    elif recovery.read_error is not None:
        anomaly, lines = "reads fail", [f"after all faults were healed, the {recovery.read_error}"]
    elif recovery.stuck_majority:
        anomaly, lines = "majority cannot serve", _stuck_majority_lines(recovery)
    elif recovery.write_error is not None:
        anomaly, lines = (
            "writes fail",
            [f"{deadline_text}, no write had succeeded (last error: {recovery.write_error})"],
        )
    else:
        return (Check(CHECK, "valid", tuple(_notes(recovery, never_succeeded))),)
    if record.crashes or not recovery.is_healed:
        return ()
    if node := next((node for node in recovery.stuck_majority[1:] if node in recovery.maybe_removed), None):
        doubt = f"the fault {recovery.maybe_removed[node]} may have removed {node}; {REMOVES_REMEDY}"
        return (Check(CHECK, "unknown", (lines[0], doubt), code="not-recovered"),)
    errors = [*unready.values()] or [recovery.read_error or recovery.write_error or ""]
    calls_by_error = [quoted_in(error, possible_refusals(record.facts)) for error in errors]
    if all(calls_by_error):
        return (refusal_check(CHECK, calls_by_error[0], lines, nodes=[*unready]),)
    return (
        Check(
            CHECK, "invalid", (*lines, *recovery.stacks, REMEDY), {"anomaly": anomaly, "nodes": [*unready]}
        ),
    )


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


def _stuck_majority_lines(recovery: Recovery) -> list[str]:
    """The first node of the majority was the leader, and any that has served in another one has recovered."""
    nodes = recovery.stuck_majority
    suspects = [node for node in nodes[1:] if node not in recovery.served_in_majority]
    return [
        (
            f"{' or '.join(suspects)} did not recover: after all faults were healed, the majority "
            f"{', '.join(sorted(nodes))} accepted no write without the other nodes "
            f"(last error: {recovery.write_error}); if the system needs more than a majority, set "
            "serves_with_majority = False in its adapter"
        ),
    ]
