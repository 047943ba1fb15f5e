"""Mutation testing of the search: how soon does a plain sweep find each seeded bug?

A mutant is the built-in Raft store with one deliberate bug switched on. Seeds 0, 1, ... run on one core until one
fails. That failure may come from the invariant monitor, which looks inside the nodes. A user's database has no such
monitor, so the hunt then continues without it until the history alone shows the bug. The first failure is shrunk, and
its size recorded.

An equivalent mutant changes nothing that clients may rely on, so it must survive: no run may fail. All times are CPU
times, so that a busy machine gives the same figures.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator, Sequence
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from splitbrain.harness.definition.config import Config
from splitbrain.harness.search.shrink.driver import Budget
from splitbrain.harness.search.shrink.simulated import shrink
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep.loop import run_tasks
from splitbrain.harness.store.check_kinds import check_kind

SURVIVAL_SHARE = 1 / 6  # the fraction of the budget that is spent on an equivalent mutant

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
        by: the name of the check that failed.
        command: the command that repeats the run.
    """

    seed: int
    seconds: float
    by: str
    workload: str
    command: str = ""


class HuntResult(msgspec.Struct, frozen=True):
    """The outcome for one mutant.

    Attributes:
        first: the first run that failed any check; None if none did.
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
        """The outcome in one word.

        A real bug is `dead` if it was found, else `missed`. An equivalent mutant has `survived`, or was `killed` by a
        false alarm. `failed` means that the hunt itself raised an error.
        """
        if self.trouble:
            return "failed"
        if self.is_equivalent:
            return "killed" if self.first is not None else "survived"
        return "dead" if self.first is not None else "missed"


def hunt(mutant: Mutant) -> HuntResult:
    """Run seeds until the history alone shows the bug, or the budget is spent; then shrink the first failure."""
    started_s = time.process_time()
    budget_s = mutant.budget_s * (SURVIVAL_SHARE if mutant.is_equivalent else 1)
    first: Detection | None = None
    by_history: Detection | None = None
    runs = 0
    first_failing_task: Task | None = None
    elapsed_s = first_run_s = 0.0
    # Each seed chooses random values for all settings except the bug. The runs are not stored.
    task = Task(Prepared(mutant.config, ("bug",), "search"), 0, keep=False)

    # The tasks are consumed one at a time. So each sees the current `first` and `elapsed_s`, and in the loop below
    # `task` is the one that gave the result.
    def tasks() -> Iterator[Task]:
        nonlocal task
        for seed in itertools.count():
            task = replace(
                task, seed=seed, monitors_invariants=first is None, cpu_limit_s=budget_s - elapsed_s
            )
            yield task

    for result in run_tasks(tasks()):
        seed = result.seed
        runs += 1
        before_s, elapsed_s = elapsed_s, time.process_time() - started_s
        if result.broken:  # the names of the checks that failed
            workload = task.prepared.config_of(seed).workload
            if first is None:
                first = Detection(seed, round(elapsed_s, 2), result.broken[0], workload, result.command)
                first_failing_task = task
                first_run_s = elapsed_s - before_s
            history_checks = [name for name in result.broken if not check_kind(name).needs_more_than_history]
            if history_checks:
                by_history = Detection(seed, round(elapsed_s, 2), history_checks[0], workload, result.command)
                break
        if elapsed_s >= budget_s or (mutant.is_equivalent and first is not None):
            break
    # Shrinking repeats the run, so skip it if a single run would use up its budget.
    size = (
        _shrunk_size(first_failing_task, mutant.shrink_s)
        if first_failing_task is not None and first_run_s < mutant.shrink_s
        else None
    )
    return HuntResult(mutant.name, mutant.is_equivalent, first, by_history, runs, round(elapsed_s, 2), size)


def _shrunk_size(task: Task, seconds: float) -> tuple[int, int] | None:
    """Shrink a failure, and return its numbers of operations and faults."""
    plan = task.draw()
    shrunk = shrink(plan, Budget(seconds=seconds, clock=time.process_time))
    if shrunk is None or shrunk.run is None:
        return None
    # Count only the clients' operations; their processes are numbers, unlike the nemesis.
    operations = sum(op.type == "invoke" and isinstance(op.process, int) for op in shrunk.run.ops)
    return operations, len(shrunk.case.faults)


def failed(mutant: Mutant, why: str) -> HuntResult:
    """Return the result of a hunt that raised an exception."""
    return HuntResult(mutant.name, mutant.is_equivalent, trouble=why)


def _median_size(bugs: Sequence[HuntResult]) -> tuple[int, int] | None:
    sizes = [bug.size for bug in bugs if bug.size is not None]
    if not sizes:
        return None
    operations, faults = (sorted(column)[len(sizes) // 2] for column in zip(*sizes, strict=True))
    return operations, faults


def summary(results: Sequence[HuntResult]) -> dict[str, Any]:
    """Count how many bugs were found, by which means and how soon."""
    bugs = [result for result in results if not result.is_equivalent]
    detection_times_s = sorted(result.first.seconds for result in bugs if result.first is not None)
    return {
        "bugs": len(bugs),
        "dead": len(detection_times_s),
        "by_history": sum(result.by_history is not None for result in bugs),
        "median_seconds": detection_times_s[len(detection_times_s) // 2] if detection_times_s else None,
        "slowest_seconds": detection_times_s[-1] if detection_times_s else None,
        "median_size": _median_size(bugs),
        "missed": [result.name for result in bugs if result.first is None],
        "equivalent": len(results) - len(bugs),
        "killed": [result.name for result in results if result.state == "killed"],
    }
