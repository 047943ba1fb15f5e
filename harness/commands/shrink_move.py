"""The first step of `splitbrain shrink` for a failure on real time: show it on virtual time.

There an attempt takes a fraction of the time, and need not be repeated. `harness.search.reproduce.exact_form` has the
tries, and the rule on what the nodes may change.
"""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search.reproduce import exact_form, trials
from splitbrain.harness.search.reproduce.forms import Move
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.search.sweep.loop import run_tasks, unique_label
from splitbrain.harness.seeds import Streams
from splitbrain.harness.store import store

#: The tries get this share of the time for the search, and at most these seconds.
SHARE, SECONDS_MAX = 0.4, 120.0


class RealFailure(NamedTuple):
    """A failure on real time: its signature, its key if known, and its plans as in `exact_form.tries`."""

    signature: Signature
    key: Any
    best: Plan
    recorded: Plan

    def is_shown_by(self, result: Result) -> bool:
        """Whether it is the run's first failure, which is the one that a search keeps."""
        found = Signature.parse(result.signature)
        return result.is_failure and self.signature.covers(found._replace(system=self.signature.system))


class Moved(NamedTuple):
    """The outcome of the tries. If one failed, also its plan and its stored run."""

    move: Move
    plan: Plan | None = None
    run_dir: Path | None = None


def to_virtual_time(
    failure: RealFailure,
    directory: Path,
    left_s: float,
    jobs: int | None,
    show: Callable[[str], None],
    announce: Callable[[str], None],
) -> Moved:
    """Try the failure on virtual time. The store `directory` keeps the first run with each failure."""
    rng = Streams(failure.recorded.seed).stream("exact")
    tries = exact_form.tries(failure.best, failure.recorded, failure.key, rng)
    if isinstance(tries, Move):
        return Moved(tries)
    until_s = time.monotonic() + min(SHARE * left_s, SECONDS_MAX)
    started: dict[str, Task] = {}
    misses: list[Result] = []

    def start(number: int, task: Task) -> Task:
        label = unique_label(task, number)
        started[label] = replace(_stored_in(directory, task), suite=label)
        return started[label]

    def idle() -> None:
        show(f"trying the failure on {tries.cluster}: try {len(started)}")
        if time.monotonic() > until_s:
            raise TimeoutError

    tasks = itertools.takewhile(
        lambda _task: time.monotonic() < until_s,
        itertools.starmap(start, enumerate(tries.tasks)),
    )
    results = run_tasks(tasks, pool.local_workers(pool.job_count(jobs), queued=0), idle=idle)
    with contextlib.suppress(TimeoutError), contextlib.closing(results):
        for result in results:
            if failure.is_shown_by(result) and result.run_dir is not None:
                plan = trials.plan_to_save(started[result.suite], result)
                return Moved(exact_form.success(tries.cluster), plan, Path(result.run_dir))
            is_new_failure = result.is_failure and all(miss.signature != result.signature for miss in misses)
            misses.append(result)
            if result.run_dir is not None and is_new_failure:
                announce(f"a try failed in another way, and is kept in {result.run_dir}")
            elif result.run_dir is not None:
                store.discard(Path(result.run_dir))
            idle()
    return Moved(exact_form.conclusion(failure.signature.check, tries.cluster, misses))


def _stored_in(directory: Path, task: Task) -> Task:
    """Return a task whose run, if it fails, is kept in this store."""
    plan = task.plan and replace(task.plan, config=replace(task.plan.config, store=str(directory)))
    return replace(task, prepared=task.prepared.with_settings(store=str(directory)), plan=plan, keep=True)
