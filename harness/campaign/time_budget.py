"""Fits runs of real servers into the time that a night or a sweep has left.

A run's wall time is estimated from its time limit, and from what earlier runs of the same system and cluster took. On
real time those show an *overhead*: the start, the final reads and the check. On virtual time they show a *speed*. What
only the first run paid for, such as unpacking an image, is forgotten with the second.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from splitbrain.harness.config import Config
from splitbrain.harness.errors import SplitbrainError
from splitbrain.harness.subjects.base import Result, Task

QUICK_S = 10.0  # a run that takes no longer always fits
OVERHEAD_S = 5.0  # is assumed before the first run, beside the recovery pause
#: The overhead or speed is the best of so many recent runs.
RUNS_REMEMBERED = 3
SHORTENED_S_MIN = 5.0
SHORTENED_SLOTS_MIN = 2  # so that at least one fault and its recovery fit


class TimeBudget:
    """The time until `end_s` on the monotonic clock. Simulated runs always fit."""

    def __init__(self, end_s: float = math.inf) -> None:
        self.end_s, self._has_warned = end_s, False
        self._in_flight: dict[tuple[str, str, int], tuple[Config, float]] = {}
        self._costs: defaultdict[object, deque[float]] = defaultdict(lambda: deque(maxlen=RUNS_REMEMBERED))

    @property
    def left_s(self) -> float:
        return self.end_s - time.monotonic()

    def until(self, end_s: float) -> TimeBudget:
        """Return a budget with another end, which shares what this one learns."""
        budget = TimeBudget(end_s)
        budget._costs = self._costs
        return budget

    def timed(self, tasks: Iterable[Task]) -> Iterator[Task]:
        """Yield the tasks, and note when each begins, for `observe`."""
        for task in tasks:
            if self.end_s < math.inf and (config := _config_of(task)) is not None:
                self._in_flight[task.suite, task.basic_check, task.seed] = config, time.monotonic()
            yield task

    def observe(self, result: Result) -> None:
        """Learn from the result of a task of `timed`. A run that failed or ended early shows only a least cost."""
        if (begun := self._in_flight.pop((result.suite, result.basic_check, result.seed), None)) is None:
            return
        config, started_s = begun
        limit_s, wall_s = config.time_limit_s, time.monotonic() - started_s
        cost = wall_s / limit_s if config.cluster_kind.has_virtual_time else max(0.0, wall_s - limit_s)
        if result.valid == "valid" or cost > self._cost(config):
            self._costs[_key(config)].append(cost)

    def seconds_of(self, task: Task) -> float:
        """Return the expected wall time of a task; 0 if nothing is known."""
        if (config := _config_of(task)) is None:
            return 0.0
        cost = self._cost(config)
        return (
            cost * config.time_limit_s if config.cluster_kind.has_virtual_time else cost + config.time_limit_s
        )

    def fits(self, task: Task, beside_s: float = 0.0) -> bool:
        """Return whether a task should end in time, together with other work that takes `beside_s`."""
        seconds = self.seconds_of(task) if self.end_s < math.inf else 0.0
        return seconds <= QUICK_S or seconds + beside_s <= self.left_s

    def fitted(self, task: Task, *, is_required: bool = False) -> Task | None:
        """Return the task, or else a shorter run of its seed; None if too little time is left.

        A task that `is_required` is then made as short as it can be. A basic check, a given plan, and a time limit
        that the user gave are never shortened.
        """
        if self.fits(task) or (config := _config_of(task)) is None:
            return task
        if task.plan is not None or task.basic_check or "time_limit_s" in task.prepared.explicit:
            return task if is_required else None
        cost = self._cost(config)
        limit_s = self.left_s / cost if config.cluster_kind.has_virtual_time else self.left_s - cost
        shortest_s = _shortest_s(config)
        if limit_s < shortest_s and not is_required:
            return None
        limit_s = min(config.time_limit_s, math.floor(max(limit_s, shortest_s)))
        explicit = (*task.prepared.explicit, "time_limit_s")
        shorter = replace(
            task, prepared=replace(task.prepared.with_settings(time_limit_s=limit_s), explicit=explicit)
        )
        if self.seconds_of(shorter) >= self.seconds_of(task):  # its kind of run has a length of its own
            return task if is_required else None
        return shorter

    def new_warning(self, checks: Iterable[Task], seed: Task, jobs: int = 1) -> str:
        """Say if the time that is left cannot hold one run, or all basic checks; otherwise, or a second time, ""."""
        if self.end_s == math.inf or self._has_warned:
            return ""
        warning = self._warning(checks, seed, jobs)
        self._has_warned = bool(warning)
        return warning

    def _warning(self, checks: Iterable[Task], seed: Task, jobs: int) -> str:
        left = f"{max(0.0, self.left_s):.0f} s of the budget are left"
        shortest = self.fitted(seed, is_required=True) or seed
        if (run_s := self.seconds_of(shortest)) > max(QUICK_S, self.left_s + 1):
            return (
                f"warning: {left}, but one run takes about {run_s:.0f} s; it runs anyway, so raise the budget"
            )
        # Before its speed is known, a virtual run counts with its start alone.
        checks_s = sum(self.seconds_of(check) or OVERHEAD_S for check in checks) / jobs
        if checks_s > max(QUICK_S, self.left_s):
            return f"warning: {left}, but the basic checks take about {checks_s:.0f} s; raise the budget to run all"
        return ""

    def _cost(self, config: Config) -> float:
        default = 0.0 if config.cluster_kind.has_virtual_time else OVERHEAD_S + config.recovery_s
        return min(self._costs[_key(config)], default=default)


def _config_of(task: Task) -> Config | None:
    """Return the settings of a task's run; None unless it has real servers and lasts as long as its time limit."""
    if task.config.cluster_kind.is_simulated or task.config.scenario is not None:
        return None
    try:
        return task.plan.config if task.plan is not None else task.prepared.config_of(task.seed)
    except SplitbrainError:  # the run will report it
        return None


def _key(config: Config) -> object:
    return config.system, config.cluster, config.image, config.binaries


def _shortest_s(config: Config) -> float:
    from splitbrain.harness.plan import timing_of  # noqa: PLC0415 - a scenario needs no plans

    timing = timing_of(config)
    return max(SHORTENED_S_MIN, math.ceil(SHORTENED_SLOTS_MIN * timing.slot_ms / 1000) if timing else 0.0)
