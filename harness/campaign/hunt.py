"""How soon the search finds each seeded bug: the measure of the search itself.

Theory of operation
    For each bug the seeds 0, 1, ... are run as a plain sweep runs them, on one core, until a run is invalid. What found
    it is the detector. A user's own database has no invariants that could be watched, only the history of its clients;
    so the hunt goes on until the checks of a history alone say invalid, and has both figures. From the first failure on
    nobody looks into the nodes any more, which leaves time for more runs. The first failure is then made smaller for a
    while, and its size noted.

    A catalogue may have mutants that break nothing (`breaks` is empty): what they do otherwise nobody may rely on. They
    show that the detectors do not call everything a bug, and must survive.

Rules of this module
    1. Times are of the processor, so that a busy machine finds bugs as soon as an idle one.
    2. A run without a verdict finds nothing, but for one in which a node died by itself.
    3. The run that is under way when the budget is spent is interrupted, and judged by what it has recorded.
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

#: Checks that look into nodes, or at time; all others need nothing but what clients saw.
INSIDE = frozenset({"invariants", "liveness", CRASH})
SURVIVAL_SHARE = 1 / 6  # of the budget, for mutants that are to survive it

State = Literal["dead", "missed", "survived", "killed", "failed"]


class Prey(msgspec.Struct, frozen=True):
    """A bug to be found.

    Attributes:
        is_equivalent: it breaks nothing, and is to survive.
        budget_s: processor time for the search.
        shrink_s: and for making the failure smaller; 0 for no such attempt.
    """

    config: Config
    name: str
    is_equivalent: bool
    budget_s: float
    shrink_s: float


class Find(msgspec.Struct, frozen=True):
    """The first run that found something.

    Attributes:
        seed: of that run; the seeds before it found nothing.
        seconds: processor time up to then.
        by: the check that said so.
        workload: what clients did.
        command: repeats the run.
    """

    seed: int
    seconds: float
    by: str
    workload: str
    command: str = ""


class Trophy(msgspec.Struct, frozen=True):
    """What became of a bug.

    Attributes:
        first: the first run that was invalid; None where none was.
        by_history: the first one whose history alone shows it.
        runs: how many there were.
        size: operations and faults that were left of the first failure.
        trouble: why the hunt could not be made.
    """

    name: str
    is_equivalent: bool
    first: Find | None = None
    by_history: Find | None = None
    runs: int = 0
    seconds: float = 0.0
    size: tuple[int, int] | None = None
    trouble: str = ""

    @property
    def state(self) -> State:
        """In a word: bugs are to be dead, and what is none is to have survived."""
        if self.trouble:
            return "failed"
        if self.is_equivalent:
            return "killed" if self.first is not None else "survived"
        return "dead" if self.first is not None else "missed"


def hunt(prey: Prey) -> Trophy:
    """Run seeds until the bug is found, by whatever means and by the history alone, or the budget is spent."""
    started_s = time.process_time()
    budget_s = prey.budget_s * (SURVIVAL_SHARE if prey.is_equivalent else 1)
    first: Find | None = None
    by_history: Find | None = None
    runs = 0
    failing: Task | None = None
    passed_s = first_s = 0.0
    task = Task(prey.config, 0, keep=False, stated=("bug",))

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
                    Find(seed, round(passed_s, 2), result.broken[0], workload, result.command),
                    task,
                )
                first_s = passed_s - before_s
            outside = [name for name in result.broken if name not in INSIDE]
            if outside:
                by_history = Find(seed, round(passed_s, 2), outside[0], workload, result.command)
                break
        if passed_s >= budget_s or (prey.is_equivalent and first is not None):
            break
    size = _size(failing, prey.shrink_s) if failing is not None and first_s < prey.shrink_s else None
    return Trophy(prey.name, prey.is_equivalent, first, by_history, runs, round(passed_s, 2), size)


def _size(task: Task, seconds: float) -> tuple[int, int] | None:
    """Operations that clients still perform, and faults."""
    plan = plans.draw(config_of(task), task.seed)
    shrunk = shrink(plan, Budget(seconds=seconds, clock=time.process_time))
    if shrunk is None or shrunk.run is None:
        return None
    asked = sum(op.type == "invoke" and isinstance(op.process, int) for op in shrunk.run.ops)
    return asked, len(shrunk.case.faults)


def failed(prey: Prey, why: str) -> Trophy:
    """The outcome of a hunt that could not be made."""
    return Trophy(prey.name, prey.is_equivalent, trouble=why)


def _median_size(bugs: Sequence[Trophy]) -> tuple[int, int] | None:
    """Operations and faults left, each the median of the failures that were made smaller."""
    sizes = [one.size for one in bugs if one.size is not None]
    if not sizes:
        return None
    operations, faults = (sorted(column)[len(sizes) // 2] for column in zip(*sizes, strict=True))
    return operations, faults


def summary(trophies: Sequence[Trophy]) -> dict[str, Any]:
    """Of all bugs: how many were found, by what, and how soon."""
    bugs = [one for one in trophies if not one.is_equivalent]
    dead = sorted(one.first.seconds for one in bugs if one.first is not None)
    return {
        "bugs": len(bugs),
        "dead": len(dead),
        "by_history": sum(one.by_history is not None for one in bugs),
        "median_seconds": dead[len(dead) // 2] if dead else None,
        "slowest_seconds": dead[-1] if dead else None,
        "median_size": _median_size(bugs),
        "missed": [one.name for one in bugs if one.first is None],
        "equivalent": len(trophies) - len(bugs),
        "killed": [one.name for one in trophies if one.state == "killed"],
    }
