"""Mutation testing of the search: how soon does a plain sweep find each seeded bug?

Seeds 0, 1, ... run on one core until one fails. A user's database has no invariant monitor, so the hunt then continues
without it until the history alone shows the bug. The first failure is shrunk, and its size recorded.

An equivalent mutant (`breaks` is empty) changes nothing that clients may rely on, and must survive. All times are CPU
times, so that a busy machine gives the same figures.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator, Sequence
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from splitbrain.harness import plan as plans
from splitbrain.harness.campaign.loop import run_tasks
from splitbrain.harness.config import Config
from splitbrain.harness.shrink.driver import Budget
from splitbrain.harness.shrink.simulated import shrink
from splitbrain.harness.subjects.base import Task
from splitbrain.harness.subjects.cluster import config_of
from splitbrain.harness.verdict.signature import CRASH

#: The checks that need more than the history.
INTERNAL_CHECKS = frozenset({"invariants", "liveness", CRASH})
SURVIVAL_SHARE = 1 / 6  # of the budget, for mutants that are to survive it

State = Literal["dead", "missed", "survived", "killed", "failed"]


class Mutant(msgspec.Struct, frozen=True):
    """A seeded bug to search for.

    Attributes:
        is_equivalent: it breaks nothing, and must survive.
        budget_s: CPU time for the search.
        shrink_s: CPU time for shrinking; 0 skips it.
    """

    config: Config
    name: str
    is_equivalent: bool
    budget_s: float
    shrink_s: float


class Detection(msgspec.Struct, frozen=True):
    """The first run that found a bug.

    Attributes:
        seconds: CPU time up to and including that run.
        by: the check that failed.
        command: repeats the run.
    """

    seed: int
    seconds: float
    by: str
    workload: str
    command: str = ""


class HuntResult(msgspec.Struct, frozen=True):
    """The outcome for one mutant.

    Attributes:
        first: None if no run failed.
        by_history: the first run whose history alone shows the bug.
        size: the operations and faults of the shrunk first failure.
        trouble: the error, if the hunt itself failed.
    """

    name: str
    is_equivalent: bool
    first: Detection | None = None
    by_history: Detection | None = None
    runs: int = 0
    seconds: float = 0.0
    size: tuple[int, int] | None = None
    trouble: str = ""

    @property
    def state(self) -> State:
        """A bug should be dead, and an equivalent mutant should have survived."""
        if self.trouble:
            return "failed"
        if self.is_equivalent:
            return "killed" if self.first is not None else "survived"
        return "dead" if self.first is not None else "missed"


def hunt(mutant: Mutant) -> HuntResult:
    """Run seeds until the bug is found, by whatever means and by the history alone, or the budget is spent."""
    started_s = time.process_time()
    budget_s = mutant.budget_s * (SURVIVAL_SHARE if mutant.is_equivalent else 1)
    first: Detection | None = None
    by_history: Detection | None = None
    runs = 0
    failing: Task | None = None
    passed_s = first_s = 0.0
    task = Task(mutant.config, 0, keep=False, stated=("bug",))

    def tasks() -> Iterator[Task]:
        nonlocal task
        for seed in itertools.count():
            task = replace(
                task, seed=seed, monitors_invariants=first is None, cpu_limit_s=budget_s - passed_s
            )
            yield task

    for result in run_tasks(tasks()):
        seed = result.seed
        runs += 1
        before_s, passed_s = passed_s, time.process_time() - started_s
        if result.broken:
            workload = config_of(task).workload
            if first is None:
                first, failing = (
                    Detection(seed, round(passed_s, 2), result.broken[0], workload, result.command),
                    task,
                )
                first_s = passed_s - before_s
            outside = [name for name in result.broken if name not in INTERNAL_CHECKS]
            if outside:
                by_history = Detection(seed, round(passed_s, 2), outside[0], workload, result.command)
                break
        if passed_s >= budget_s or (mutant.is_equivalent and first is not None):
            break
    size = _size(failing, mutant.shrink_s) if failing is not None and first_s < mutant.shrink_s else None
    return HuntResult(mutant.name, mutant.is_equivalent, first, by_history, runs, round(passed_s, 2), size)


def _size(task: Task, seconds: float) -> tuple[int, int] | None:
    """Shrink a failure, and return its numbers of operations and faults."""
    plan = plans.draw(config_of(task), task.seed)
    shrunk = shrink(plan, Budget(seconds=seconds, clock=time.process_time))
    if shrunk is None or shrunk.run is None:
        return None
    operations = sum(op.type == "invoke" and isinstance(op.process, int) for op in shrunk.run.ops)
    return operations, len(shrunk.case.faults)


def failed(mutant: Mutant, why: str) -> HuntResult:
    """Return the result of a hunt that raised an exception."""
    return HuntResult(mutant.name, mutant.is_equivalent, trouble=why)


def _median_size(bugs: Sequence[HuntResult]) -> tuple[int, int] | None:
    sizes = [one.size for one in bugs if one.size is not None]
    if not sizes:
        return None
    operations, faults = (sorted(column)[len(sizes) // 2] for column in zip(*sizes, strict=True))
    return operations, faults


def summary(results: Sequence[HuntResult]) -> dict[str, Any]:
    """Count how many bugs were found, by which means and how soon."""
    bugs = [one for one in results if not one.is_equivalent]
    dead = sorted(one.first.seconds for one in bugs if one.first is not None)
    return {
        "bugs": len(bugs),
        "dead": len(dead),
        "by_history": sum(one.by_history is not None for one in bugs),
        "median_seconds": dead[len(dead) // 2] if dead else None,
        "slowest_seconds": dead[-1] if dead else None,
        "median_size": _median_size(bugs),
        "missed": [one.name for one in bugs if one.first is None],
        "equivalent": len(results) - len(bugs),
        "killed": [one.name for one in results if one.state == "killed"],
    }
