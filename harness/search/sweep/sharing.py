"""Lets runs on real time share the machine, as far as it has room.

Rules
    1. The first run of a system has the machine to itself. Its median use of CPU and its peak use of memory give the
       system's *width*: how many of its runs fit at once. If that is 1, the next run is measured too, since seeds
       differ in their load. A run takes 1 / width of the machine. To start and to remove nodes takes more, so a run
       joins others only once the machine has been calm for `CALM_S`.
    2. Only runs that have their own nodes, addresses and data are shared (`clusters.registry.can_share`).
    3. If a run was starved beside others (`harness.run.checks.progress.starvation`), its width is halved. Each result
       is passed on as it is, and no run is repeated here.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import math
import statistics
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from msgspec.structs import replace

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.clusters import registry
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError, SplitbrainError
from splitbrain.harness.process import machine_load
from splitbrain.harness.process.interrupts import UNINTERRUPTED
from splitbrain.harness.process.machine_load import Load
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.run.progress import show_position
from splitbrain.harness.run.rerun import Execute, Reruns, stored_rerun
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.cluster import summarize
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep import pool, positions

WIDTH_MAX = 8  # without --jobs; Docker starts and removes containers one after another
CPU_SHARE, MEMORY_SHARE = 0.9, 0.5  # of the machine, for all runs together
CALM_SHARE, CALM_S = 0.7, 2.0  # the use of the cores, and the time since it was higher or a run has started
SAMPLE_S = 0.4
COUNTS_KEPT = 200  # of the runs in flight, which are counted about twice a second

R = TypeVar("R")  # what a worker returns


@dataclass(slots=True)
class _Run:
    """A run in flight. `first` is the load at its start, and `width` that of its system then."""

    task: Task
    width: int
    first: Load | None
    cores: list[float] = field(default_factory=list)  # in use at each sample
    free_bytes_min: float = math.inf
    is_shared: bool = False


class Sharing:
    """The `Workers` of one command for runs on real time. `jobs` is a width that the user gave; `say` tells each."""

    def __init__(self, jobs: int | None, say: Callable[[str], None]) -> None:
        self._jobs, self._say = jobs, say
        self._widths: dict[object, int] = {}  # by `_system`
        self._too_heavy: set[object] = set()  # the systems of which each measured run had to be alone
        self._running: dict[int, _Run] = {}
        self._counts_in_flight: deque[int] = deque([1], maxlen=COUNTS_KEPT)
        self._load: Load | None = None
        self._calm_since_s = 0.0

    @property
    def is_local(self) -> bool:
        """True: the workers write directly into this machine's store."""
        return True

    def width(self, config: Config) -> int:
        """Return how many runs with these settings may be in flight."""
        return self._known_width(config) or 1

    def mean_width(self, config: Config) -> float:
        """Return how many runs were lately in flight. On a busy machine that is well below their `width`."""
        return min(self.width(config), statistics.fmean(self._counts_in_flight))

    def _known_width(self, config: Config) -> int | None:
        """Return the width of a system; None until its first run has been measured."""
        system = _system(config)
        if system not in self._widths:
            if self._jobs == 1 or not registry.can_share(config, is_requested=self._jobs is not None):
                self._widths[system] = 1
            elif self._jobs is not None:
                self._widths[system] = self._jobs
        return self._widths.get(system)

    def results(
        self,
        tasks: Iterable[Task],
        *,
        work: Callable[[Task], Result],
        failed: Callable[[Task, str], Result],
        idle: Callable[[], None],
    ) -> Generator[Result, None, None]:
        """Run the tasks by the rules of the module, and yield one result for each."""
        outcomes = self._outcomes(tasks, work, failed, idle, result_of=lambda result: result)
        with contextlib.closing(outcomes):
            yield from (result for _, result in outcomes)

    def reruns(self, config: Config, run: Execute | None = None) -> Reruns | None:
        """Return the `Reruns` for plans with these settings; None if those always run one at a time."""
        if config.repeatability != "statistical" or self._known_width(config) == 1:
            return None
        return functools.partial(self._reruns, run)

    def _reruns(
        self, run: Execute | None, plans: Iterable[Plan], directory: Path
    ) -> Iterator[tuple[int, Execution]]:
        def show_oldest() -> None:
            known = (positions.read(Path(folder), one.task.suite) for one in self._running.values())
            if position := next(filter(None, known), None):
                show_position(position)

        tasks = (
            Task(Prepared(plan.config), plan.seed, plan=plan, suite=str(number))
            for number, plan in enumerate(plans)
        )
        with scratch.temporary("positions") as folder:
            outcomes = self._outcomes(
                tasks,
                work=functools.partial(_rerun, run, directory, Path(folder)),
                failed=lambda _task, why: SetupError(f"a run was lost: {why}; try --jobs 1"),
                idle=show_oldest,
                result_of=lambda outcome: summarize(_unless_error(outcome)),
            )
            with contextlib.closing(outcomes):
                yield from ((int(task.suite), _unless_error(outcome)) for task, outcome in outcomes)

    def _outcomes(
        self,
        tasks: Iterable[Task],
        work: Callable[[Task], R],
        failed: Callable[[Task, str], R],
        idle: Callable[[], None],
        result_of: Callable[[R], Result],
    ) -> Generator[tuple[Task, R], None, None]:
        def sample_and_idle() -> None:
            self._sample()
            self._counts_in_flight.append(len(self._running))
            idle()

        self._running.clear()
        results = pool.local_workers(self._jobs or WIDTH_MAX, queued=0).results(
            self._admitted(iter(tasks)),
            work=functools.partial(_numbered, work),
            failed=lambda job, why: (job[0], failed(job[1], why)),
            idle=sample_and_idle,
        )
        with contextlib.closing(results):
            for number, outcome in results:
                self._sample()
                run = self._running.pop(number)
                self._learn(run, result_of(outcome))
                yield run.task, outcome

    def _admitted(self, tasks: Iterator[Task]) -> Iterator[tuple[int, Task] | pool.Later]:
        """Yield each task once there is room for it. It is drawn as late as possible, since it has a deadline."""
        width = 1
        for number in itertools.count():
            while not self._has_room(width):
                yield pool.LATER
            if (task := next(tasks, None)) is None:
                return
            width, drawn_s = self.width(task.config), time.monotonic()
            while not self._has_room(width):
                yield pool.LATER
            if task.deadline is not None:
                left_s = max(0.0, task.deadline.seconds - (time.monotonic() - drawn_s))
                task = replace(task, deadline=task.deadline._replace(seconds=left_s))
            self._running[number] = _Run(task, width, machine_load.sample())
            self._calm_since_s = time.monotonic()
            for run in self._running.values():
                run.is_shared |= len(self._running) > 1
            yield number, task

    def _has_room(self, width: int) -> bool:
        if self._running and self._jobs is None and time.monotonic() < self._calm_since_s + CALM_S:
            return False
        widths = (max(1, min(run.width, self.width(run.task.config))) for run in self._running.values())
        return sum(1 / other for other in widths) + 1 / width <= 1.001

    def _sample(self) -> None:
        before, now = self._load, machine_load.sample()
        if now is None or (before is not None and now.at_s - before.at_s < SAMPLE_S):
            return
        self._load = now
        if before is None:
            return
        seconds = now.at_s - before.at_s
        cores, waiting = (now.busy_s - before.busy_s) / seconds, (now.waiting_s - before.waiting_s) / seconds
        share = (cores + waiting) / machine_load.cores()
        if share >= CALM_SHARE:
            self._calm_since_s = now.at_s
        for run in self._running.values():
            run.cores.append(cores)
            run.free_bytes_min = min(run.free_bytes_min, now.free_bytes)

    def _learn(self, run: _Run, result: Result) -> None:
        """Adjust the width of a finished run's system."""
        config = run.task.config
        system = _system(config)
        if result.totals.ops and (system not in self._widths or system in self._too_heavy):
            self._widths[system] = self._measured_width(run)
            if self._widths[system] == 1:
                self._too_heavy.add(system)
            else:
                self._too_heavy.discard(system)
        # Another run may have halved the width already.
        if result.is_starved and run.is_shared and self._widths.get(system) == run.width > 1:
            self._widths[system] = width = run.width // 2
            self._say(
                f"a run was starved, so {short(config.system)} now has {counted(width, 'run')} at a time"
            )

    def _measured_width(self, run: _Run) -> int:
        first, config = run.first, run.task.config
        if first is None or not run.cores:
            return 1
        cores = max(0.01, statistics.median(run.cores))
        used_bytes = max(1.0, first.free_bytes - run.free_bytes_min)
        fitting = min(CPU_SHARE * machine_load.cores() / cores, MEMORY_SHARE * first.free_bytes / used_bytes)
        width = max(1, min(WIDTH_MAX, int(fitting)))
        if width != self._widths.get(_system(config)):
            self._say(
                f"{short(config.system)} on {config.cluster}: {counted(width, 'run')} at a time, since during one "
                f"the machine used {cores:.2f} of {machine_load.cores():g} cores, "
                f"and {math.ceil(used_bytes / 1e6)} MB more; --jobs sets the number"
            )
        return width


def _numbered(work: Callable[[Task], R], job: tuple[int, Task]) -> tuple[int, R]:
    return job[0], work(job[1])


def _rerun(run: Execute | None, directory: Path, folder: Path, task: Task) -> Execution | SplitbrainError:
    """Run a task's plan in a worker. An error is returned, so that the parent can raise it."""
    with UNINTERRUPTED, positions.kept(folder, task.suite):
        try:
            return stored_rerun(task.draw(), directory, run)
        except SplitbrainError as error:
            return error


def _unless_error(outcome: Execution | SplitbrainError) -> Execution:
    if isinstance(outcome, SplitbrainError):
        raise outcome
    return outcome


def _system(config: Config) -> object:
    """Return a value that is equal for runs that need about as much."""
    return config.system, config.cluster, config.image, config.binaries, config.compose_files
