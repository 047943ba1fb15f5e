"""Cuts a plan soon after its failure. That needs no search, so it comes before any other run of the plan.

For example, a read at 5.6 s proves a lost update, in a load of 227 s:

    0 s       5.6 s    8 s                                227 s
    |-- load and faults |-- more load and faults ---------| heal, settle, final reads      the whole plan
    |-- load and faults | heal, settle, final reads                                        the cut plan

On virtual time, the second run of a failure tries the cut (`harness.subjects.exactness`). If that shows every failure
again, the first run's results record it (`Facts.cut`), and all later work on that run starts from `of_run`. If not,
they have no cut, and the plan stays whole. A failure that only the final reads show is proved at the very end, so it
gives no time at which to cut.

Runs on real time stop at their violation anyway, and the simulator's shrinker cuts at the very event.
"""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.plan import Plan
from splitbrain.harness.record.cluster_facts import Cut
from splitbrain.harness.record.performed import final_of_used_keys
from splitbrain.harness.record.results import find_results
from splitbrain.harness.shrink import edits

SLACK_FACTOR, SLACK_MS = 1.25, 1_000  # a run with other timing may reach the failure later
LENGTH_SHARE_MAX = 0.9  # a cut that keeps a larger fraction of the load is not worth a run


def end_ms_after(failure_ns: int) -> int:
    """Return when the load can end, if a failure is proved at this time.

    >>> end_ms_after(5_600_000_000)
    8000
    """
    return round(failure_ns / 1_000_000 * SLACK_FACTOR) + SLACK_MS


def at(plan: Plan, end_ms: int) -> Plan:
    """Drop the operations and faults from this time on. The phases after the load stay, for the keys that are left."""
    if end_ms >= edits.limit_ms(plan):
        return plan
    shorter = edits.until(plan, end_ms)
    # A deadline may have ended the load of the stored run, which matters only if that was before the cut.
    load_end_ms = plan.load_end_ms if plan.load_end_ms is not None and plan.load_end_ms < end_ms else None
    return replace(shorter, final=final_of_used_keys(plan, shorter.ops), load_end_ms=load_end_ms)


def recorded_in(run_dir: Path) -> Cut | None:
    """Return the cut with which a stored run has failed again; None if it has none."""
    results = find_results(run_dir)
    return None if results is None else results.facts.cut


def of_run(plan: Plan, run_dir: Path) -> Plan:
    """Return a stored run's plan without the end that its failures do not need."""
    recorded = recorded_in(run_dir)
    return plan if recorded is None else at(plan, recorded.end_ms)
