"""A saved failure, run against the system of today: does the check that failed pass?

The smallest form of a failure is often so small that its run has no verdict as a whole: no client does anything in it,
or some kind of operation never succeeds. What was wrong is looked at all the same.

Rules of this module
    1. Unknown is never a pass. Only the very check that failed counts, and only where the harness did all that the plan
       asks for.
    2. What clients were told is no evidence where no client was told anything. An invariant of nodes needs no client.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from splitbrain.harness.plan import Plan
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.sweep.one import Result, Task, plan_of, run_one
from splitbrain.harness.verdict.checks import Check

INSIDE = "invariants"  # the check that looks into the nodes
HARNESS = "harness"


def run_again(failed: Mapping[str, str], task: Task) -> Result:
    """What became of a saved failure; valid where the check that failed passes.

    Args:
        failed: the name of that check, by the suite of the task.
        task: what to run.
    """
    result = run_one(task)
    plan = plan_of(task)
    if result.valid != "unknown" or result.broken or not plan.config.repeats_itself:
        return result
    try:
        checks, answers = _checks_of(plan)
    except Exception:  # noqa: BLE001 - the result says it already
        return result
    if not passes(checks, failed[task.suite], answers):
        return result
    return msgspec.structs.replace(result, valid="valid", signature="", evidence=())


def passes(checks: Sequence[Check], name: str, answers: int) -> bool:
    """Whether that check says that all is well, of a run in which clients got so many answers."""
    valid = {check.name: check.valid for check in checks}
    return (
        "invalid" not in valid.values()
        and valid.get(name) == valid.get(HARNESS) == "valid"
        and (name == INSIDE or answers > 0)
    )


def _checks_of(plan: Plan) -> tuple[Sequence[Check], int]:
    """All checks of a simulated run, which repeats itself, and how many answers clients got."""
    run = run_in_memory(plan)
    return run.checks(), run.recorder.count("ok")
