"""The loop that runs seeds, in this process or on workers.

A `Task` describes one run: a configuration and a seed. Running it gives a `Result`. A campaign is one configuration
under many seeds, with one overall verdict (`harness.search.sweep.tally`).
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import math
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from msgspec.structs import replace

from splitbrain.harness.definition.config.requirements import for_single_run
from splitbrain.harness.definition.config.situations import OPENING_CHECKS, OPENING_SEEDS, SLOW_DISKS_CHECK
from splitbrain.harness.process.interrupts import postponed
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import DISAGREEMENT, Result, Task, error_result
from splitbrain.harness.search.subjects.starved_runs import StarvedRun, replacements
from splitbrain.harness.search.subjects.stored_failures import StoredFailures
from splitbrain.harness.search.sweep.futility import GIVEN_UP_AFTER
from splitbrain.harness.search.sweep.proof_budget import ProofBudget
from splitbrain.harness.search.sweep.tally import Required, Tally
from splitbrain.harness.search.sweep.time_budget import QUICK_S, TimeBudget

STORED_MAX = 100  # run directories of one campaign; later failures are listed with their seeds
REPEATED_MAX = 2  # failures of each signature that run a second time, to check that they replay exactly

Work = Callable[[Task], Result]
OnStored = Callable[[Result], None]


class Workers(Protocol):
    """Local processes (`pool.Workers`) or a Dask cluster."""

    @property
    def is_local(self) -> bool:
        """Whether the workers write directly into this machine's store."""

    def results(
        self,
        tasks: Iterable[Task],
        *,
        work: Work,
        failed: Callable[[Task, str], Result],
        idle: Callable[[], None],
    ) -> Generator[Result, None, None]:
        """Run `work` on each task, and yield one result for each, in any order.

        `failed` builds the result of a task that raised or whose worker died; `idle` is called while no result arrives.
        """


@dataclass(slots=True)
class Campaign:
    """One configuration under many seeds.

    Attributes:
        task: the template of all tasks. Its seed is replaced, and its `keep` (whether to store a run) is turned off
            once `STORED_MAX` runs are stored.
        is_single_run: the user asked for one particular seed, so the rules for many seeds do not apply.
        stops_at_failure: start no run after one has failed. Seeds start in order, so the lowest failing one is found.
        until_s: start no seed after this many seconds. Unless it is 0, at least one seed runs.
        counted: returns a result as the tally is to count it, such as without its accepted bugs.
        tally: the results so far, and their verdict.
    """

    task: Task
    is_single_run: bool = False
    stops_at_failure: bool = False
    until_s: float | None = None
    counted: Callable[[Result], Result] = lambda result: result
    tally: Tally = field(init=False)
    _budget: TimeBudget = field(init=False)
    _highest_seed: int = field(init=False, default=0)
    _earlier_starved: dict[tuple[str, int], StarvedRun] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        self._budget = TimeBudget(time.monotonic() + self.until_s if self.until_s else math.inf)
        prepared = self.task.prepared
        self.tally = Tally(Required.of(prepared.config, prepared.explicit), lambda: self.task.prepared)
        if self.is_single_run:
            config = for_single_run(prepared.config, prepared.explicit)
            self.task = replace(self.task, prepared=replace(prepared, config=config))
            self.tally.required = self.tally.required._replace(faults=(), properties=False)

    def run(
        self,
        seeds: Iterable[int],
        workers: Workers | None = None,
        *,
        work: Work = run_task,
        idle: Callable[[], None] = lambda: None,
        only_check: str = "",
        on_stored: OnStored = lambda _result: None,
        keeps: Callable[[Result], bool] = lambda _result: True,
    ) -> Generator[Result, None, None]:
        """Run the remaining basic checks, or only one, and the seeds. Count and yield the results that it `keeps`.

        While there is time, a starved check runs once more, and a new seed takes the place of a starved one.
        """
        wanted = starved = replaced = 0

        def wanted_seeds() -> Iterator[int]:
            nonlocal wanted
            for seed in seeds:
                wanted += 1
                yield seed

        def results_of(tasks: Iterator[Task]) -> Iterator[Result]:
            nonlocal starved
            results = run_tasks(self._budget.timed(tasks), workers, work=work, idle=idle, on_stored=on_stored)
            with contextlib.closing(results):
                for result in results:
                    self._budget.observe(result)
                    if keeps(result):
                        starved += self.counted(result).is_starved and not result.basic_check
                        yield self.add(result)

        checklist = self.tally.checklist
        checks = [task for task in checklist.open(self.task) if only_check in ("", task.basic_check)]
        yield from results_of(self._tasks(checks, wanted_seeds()))
        if self.is_single_run or only_check:
            return
        if checks := [
            task for task in checks if task.basic_check in checklist.starved - checklist.results.keys()
        ]:
            yield from results_of(self._tasks(checks, ()))
        while missing := replacements(starved, wanted) - replaced:
            replaced += missing
            new_seeds = range(self._highest_seed + 1, self._highest_seed + 1 + missing)
            yield from results_of(self._seed_tasks(new_seeds, needs_first=False))

    def resume(self, results: Sequence[Result]) -> None:
        """Count the results of an earlier command. A starved one stands only until its run has been made again."""
        for result in sorted(results, key=lambda result: not self.counted(result).is_starved):
            self.add(result)
            if self.counted(result).is_starved:
                self._earlier_starved[result.basic_check, result.seed] = self.tally.starved.runs[-1]

    def add(self, result: Result) -> Result:
        """Count a result, and return it."""
        counted = self.counted(result)
        if counted.is_counted or counted.is_starved:
            if earlier := self._earlier_starved.pop((result.basic_check, result.seed), None):
                self.tally.starved.runs.remove(earlier)
        self._highest_seed = max(self._highest_seed, result.seed)
        self.tally.add(counted)
        return result

    @property
    def _is_stopped(self) -> bool:
        return bool(self.tally.checker_error) or (self.stops_at_failure and self.tally.has_failure)

    @property
    def _has_time(self) -> bool:
        return self.until_s != 0 and self._budget.left_s > 0

    def _tasks(self, checks: Sequence[Task], seeds: Iterable[int]) -> Iterator[Task]:
        """Yield the tasks that fit the budget. On real time a seed takes as long as all checks, so they come first."""
        timely_checks = (
            self._budget.fitted(check)
            for check in checks
            if self._has_time and not self._is_stopped and self._budget.fits(check)
        )
        timely_seeds = self._seed_tasks(seeds)
        if self.task.config.cluster_kind.is_traced:
            has_slow_disks = any(check.basic_check == SLOW_DISKS_CHECK for check in checks)
            yield from itertools.islice(timely_checks, OPENING_CHECKS + has_slow_disks)
            yield from itertools.islice(timely_seeds, OPENING_SEEDS)
        yield from timely_checks
        yield from timely_seeds

    def _seed_tasks(self, seeds: Iterable[int], *, needs_first: bool = True) -> Iterator[Task]:
        for number, seed in enumerate(seeds):
            is_first = needs_first and number == 0 and self.until_s != 0
            if self._is_stopped:
                return
            # A resumed sweep first tries again.
            if number >= GIVEN_UP_AFTER and self.tally.give_up_if_futile():
                return
            if not (is_first or self._has_time):
                return
            task = replace(
                self.task,
                seed=seed,
                keep=self.task.keep and self.tally.stored < STORED_MAX,
                covered_sites=self.tally.sites.covered(),
            )
            if not (is_first or self._budget.left_s > QUICK_S or self._budget.fits(task)):
                return
            # A resumed sweep has its verdict, so no seed of a given length may outlast the budget.
            is_required = is_first and not (task.has_given_length and self.tally.seeds)
            yield self._budget.fitted(
                task, is_required=is_required, required_faults=self.tally.required.faults
            )


def run_tasks(
    tasks: Iterable[Task],
    workers: Workers | None = None,
    *,
    work: Work = run_task,
    idle: Callable[[], None] = lambda: None,
    on_stored: OnStored = lambda _result: None,
) -> Generator[Result, None, None]:
    """Yield results as they arrive. A disagreement of the checkers, or an error in the user's, ends the loop.

    Args:
        tasks: consumed lazily, as workers become free.
        workers: None runs the tasks in this process.
        work: runs one task.
        idle: called about twice a second while the workers are busy.
        on_stored: called then with each failure that a local worker has stored, while its task runs it again.
    """
    stored: Counter[str] = Counter()  # failures, by signature
    proofs: dict[str, ProofBudget] = defaultdict(ProofBudget)  # by suite

    def with_experience(task: Task) -> Task:
        repeated = (text for text, count in stored.items() if count >= REPEATED_MAX)
        budget = proofs[_suite_in(task.suite)]
        return replace(
            task,
            known_signatures=(*task.known_signatures, *repeated),
            # That check finds a missing sync only through its proof, so it must not pass without one.
            may_prove=budget.has_time or task.basic_check == SLOW_DISKS_CHECK,
            harmless_suspicions=budget.harmless_kinds(),
        )

    tasks = map(with_experience, _with_determinism_checks(tasks))
    if workers is None:
        results = (work(task) for task in tasks)
    elif workers.is_local:
        results = _with_stored_failures(tasks, workers, work, idle, on_stored)
    else:
        results = workers.results(tasks, work=work, failed=error_result, idle=idle)
    with contextlib.closing(results):
        for result in results:
            proofs[_suite_in(result.suite)].observe(result)
            if result.is_failure and result.run_dir and len(stored) < STORED_MAX:
                stored.update(bug.signature for bug in result.by_bug())
            yield result
            if result.signature == DISAGREEMENT or result.checker_error:
                return


def unique_label(task: Task, number: int) -> str:
    """Return a value for `Task.suite` by which the task's result can be recognized."""
    return f"{task.suite}#{number}"


def _suite_in(label: str) -> str:
    return label.partition("#")[0]


def _with_stored_failures(
    tasks: Iterable[Task], workers: Workers, work: Work, idle: Callable[[], None], on_stored: OnStored
) -> Generator[Result, None, None]:
    """Yield the workers' results. On Ctrl-C, yield the failures that unfinished tasks have stored, and then raise it.

    Ctrl-C is postponed while the caller handles a result, so that it is always raised here.
    """
    with contextlib.closing(StoredFailures()) as stored:

        def report_and_idle() -> None:
            for result in stored.peek_all():
                on_stored(result)
            idle()

        results = workers.results(
            tasks, work=functools.partial(stored.run, work), failed=error_result, idle=report_and_idle
        )
        try:
            with contextlib.closing(results):
                for result in results:
                    with postponed():
                        yield stored.settle(result)
        except KeyboardInterrupt:
            with postponed():
                yield from stored.take_all()
            raise


def _with_determinism_checks(tasks: Iterable[Task]) -> Iterator[Task]:
    """Request a determinism check for the first task of each suite that generates its plan from a seed.

    `Task.suite` is the name of a nightly suite, or "" outside one. A task that has a `plan` runs that plan instead.
    If the program is nondeterministic, the user should learn that early: its seeds would reproduce nothing.
    """
    suites: set[str] = set()
    for task in tasks:
        is_first = task.plan is None and task.suite not in suites
        if is_first:
            suites.add(task.suite)
        yield replace(task, checks_determinism=True) if is_first else task
