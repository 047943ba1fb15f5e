"""The check `stats`: every kind of operation must succeed at least once.

A history in which every write failed is linearizable, but has tested nothing. So it is unknown. So is a
run in which nothing succeeded until the load was over, and one of a workload whose checker could not have failed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.checkers.history import History, Op
from splitbrain.checkers.verdict.unknown import TOO_LITTLE
from splitbrain.checkers.workloads.stats import client_errors, counts, explain_no_success, never_succeeded
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.run.checks.adapters.refusals import refusal_check
from splitbrain.harness.run.checks.base import Check, merged, weak_passes
from splitbrain.harness.run.checks.figures import Figures
from splitbrain.harness.run.checks.findings import NoSuccess
from splitbrain.harness.run.checks.progress.request_counts import Attempts, Requests
from splitbrain.harness.store.refused_calls import possible_refusals, quoted_in
from splitbrain.nemesis.excuses import RARE_OPERATION, Grant

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "stats"


def evaluate(run: FinishedRun) -> Iterator[Check]:
    stats = run.once(stats_of)
    if stats.valid == "valid" and merged(run.checks) == "valid" and not run.record.is_test_driven:
        if why := _why_unobserved(run.checks):
            stats = Check(CHECK, "unknown", (why,), code="nothing-to-check")
    if stats.code in TOO_LITTLE and run.record.cpu_samples:
        from splitbrain.harness.run.checks.progress.starvation import starvation_of  # noqa: PLC0415 - not for a scenario

        starvation = run.once(starvation_of)
        stats = starvation.excused(stats, [starvation.of_load(run.config.time_limit_s)])
    yield stats


def count(run: FinishedRun) -> Iterator[Figures]:
    from splitbrain.harness.run.checks.progress.request_errors import isolated_errors  # noqa: PLC0415 - not for a scenario

    yield attempts_in(run.checks)
    if run.record.profile:
        successes = dict(Counter(op.f for op in run.ops if op.type == "ok"))
        # A user's test chooses its own operations.
        yield Requests(successes, {} if run.record.is_test_driven else isolated_errors(run.ops, run.config))


def attempts_in(checks: Sequence[Check]) -> Attempts:
    details = next((check.details for check in checks if check.name == CHECK), {})
    return Attempts(details.get("never_succeeded", {}))


def _why_unobserved(checks: Sequence[Check]) -> str:
    """Say why a broken system would have passed the checks of the history too; "" if it would not."""
    if warnings := weak_passes(checks):
        return warnings[0].removeprefix("weak pass: ")
    for check in checks:
        if (reads := check.details.get("reads")) and not reads["saw_write"]:
            return "no read saw a recorded write; check that updates reach the system, and test for longer"
    return ""


def stats_of(run: FinishedRun) -> Check:
    # These modules load all workloads, which a scenario does not need.
    from splitbrain.harness.run.checks.progress.availability import lasting_fault_note  # noqa: PLC0415
    from splitbrain.harness.run.checks.progress.request_errors import required_operations  # noqa: PLC0415

    required = required_operations(run.ops, run.config)  # without the kinds that need not succeed
    # The nodes' errors, and the system calls that the harness refused, may explain why a kind never did.
    load_ns = min(run.record.end_ns, round(1e9 * run.config.time_limit_s))
    note = lasting_fault_note(run.record.faults, load_ns)
    load = [op for op in run.ops[: run.record.final_index] if isinstance(op.process, int)]
    if run.record.faults and not run.record.is_test_driven:  # the last heal may release waiting requests
        load = [op for op in load if op.type != "ok" or op.time_ns <= load_ns]
    if load and not any(op.type == "ok" for op in load) and any(op.type == "ok" for op in run.ops):
        required = load
        note = "; ".join(
            filter(None, ["operations succeeded only after the time limit, and those do not count", note])
        )
    check = check_operations(required, run.record.node_errors, possible_refusals(run.record.facts), note)
    if (
        check.valid == "valid"
        and len(required) < len(run.ops)
        and never_succeeded(counts(History.of(run.ops)))
    ):
        return replace(check, excuses=(Grant(RARE_OPERATION),))
    return check


def check_operations(
    ops: Sequence[Op], node_errors: str = "", refused_calls: Sequence[str] = (), fault_note: str = ""
) -> Check:
    """Return a valid check if each kind of operation, such as "write", has succeeded; else an unknown one.

    Three things may explain why a kind never did: `node_errors`, the exceptions that the nodes logged;
    `refused_calls`, the system calls that the harness failed because it cannot simulate them; and a lasting fault.
    """
    history = History.of(ops)
    outcomes_by_kind = counts(history)  # for each kind, how often it had each outcome
    # The cause is a sentence, in which `mask` hides credentials. It is empty if all is well.
    cause = explain_no_success(history, outcomes_by_kind, node_errors, mask)
    if not cause:
        return Check(CHECK, "valid")
    attempts = never_succeeded(outcomes_by_kind)  # for each such kind, how often it was tried
    errors = f"{client_errors(history, attempts)}\n{node_errors}"
    # If an error is that of a refused call, such as ENOSYS, the harness is to blame.
    if calls := quoted_in(errors, refused_calls):
        return refusal_check(CHECK, calls, [cause], never_succeeded=attempts)
    if fault_note:
        cause = f"{cause}; {fault_note}"
    total = sum(sum(outcomes.values()) for outcomes in outcomes_by_kind.values())
    return Check.of(CHECK, "unknown", [NoSuccess(total, cause)], never_succeeded=attempts)
