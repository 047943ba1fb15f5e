"""Reruns a failure of the virtual cluster on a real cluster, to see whether it also happens on the real Linux kernel.

The virtual cluster runs real server programs on simulated time and a simulated network. A try is one rerun on the
real cluster. The result never changes the failure's state: a real cluster may need thousands of runs to meet the same
timing.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.search.reproduce import trials
from splitbrain.harness.search.reproduce.corpus import FailureRecord, Saved
from splitbrain.harness.search.reproduce.forms import FormState, Move
from splitbrain.harness.search.shrink import cut
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.store.files import PLAN
from splitbrain.harness.store.performed import performed

TRIES_MAX = 5
OUT_OF_TIME = "not tried on a real cluster: the budget ran out"


def cluster_for(saved: Saved) -> str:
    """Return the kind of real cluster that can run the failure's local programs, image or Compose file."""
    return trials.destinations(saved.plan.config)[0]


def task_of(saved: Saved, run_dir: str | None) -> Task:
    """Return the task of one try.

    `run_dir` is the failing virtual run, if it was stored. Each fault then hits the nodes that have the same roles
    (leader or follower) as its targets had in that run.
    """
    plan = saved.first_plan  # a shrunk plan needs exact timing, which a real cluster lacks
    if run_dir is not None:
        plan = performed(plans.read(Path(run_dir, PLAN), allow_code=True), Path(run_dir))
        plan = cut.of_run(plan, Path(run_dir))
    moved = trials.moved(plan, cluster_for(saved))
    trials.require_no_wider_access(plan.config, moved.config)
    return trials.task_of(replace(moved, is_confined=moved.config.cluster_kind.programs == "machine"))


def is_settled(failure: FailureRecord, results: Sequence[Result]) -> bool:
    """Return whether the tries are over: `TRIES_MAX` were made, or one of them failed in any way."""
    return len(results) >= TRIES_MAX or any(
        result.broken or failure.signature_in(result) for result in results
    )


def conclusion(saved: Saved, results: Sequence[Result]) -> Move:
    """Return the result of the tries. In a clean try, the failed check passed."""
    failure, cluster = saved.failure, f"the real cluster {cluster_for(saved)}"
    if any(map(failure.signature_in, results)):
        return Move(FormState.REPRODUCED, f"also fails on {cluster}, at try {len(results)}")
    if other := next((result for result in results if result.is_failure), None):
        return Move(FormState.NOT_REPRODUCED, f"fails in a different way on {cluster}: {other.signature}")
    if clean := sum(trials.is_clean(result, failure.check) for result in results):
        tries = counted(clean, "try", "tries")
        return Move(
            FormState.NOT_REPRODUCED, f"not reproduced in {tries} on {cluster}, which does not rule it out"
        )
    return Move(
        FormState.UNTRIED, f"no verdict on {cluster}: {results[-1].reason}" if results else OUT_OF_TIME
    )
