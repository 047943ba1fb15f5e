"""Runs a plan once more for a search or a comparison, in a run directory that is removed unless the caller keeps it."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run.execute import Execution, execute
from splitbrain.harness.run.progress import Progress, QuietProgress
from splitbrain.harness.store import store

Execute = Callable[[Plan, Path, Progress], Execution]
#: Runs plans in a store, several at a time, and yields each stored run with the position of its plan.
Reruns = Callable[[Iterable[Plan], Path], Iterator[tuple[int, Execution]]]


@dataclass(slots=True)
class Attempt:
    """A finished rerun."""

    execution: Execution
    is_kept: bool = False

    def keep(self, *, replacing: Execution | None = None) -> Execution:
        """Leave this run in the store, and remove the one that it replaces."""
        self.is_kept = True
        if replacing is not None:
            store.discard(replacing.run_dir)
        return self.execution


@contextlib.contextmanager
def rerun(plan: Plan, directory: Path | None = None, run: Execute | None = None) -> Iterator[Attempt]:
    """Run a plan in the store `directory`, or in a temporary one. Raise `KeyboardInterrupt` after Ctrl-C."""
    with contextlib.ExitStack() as stack:
        run_dir = store.create(directory or Path(stack.enter_context(scratch.temporary("rerun"))), plan)
        attempt = None
        try:
            attempt = Attempt((run or _execute)(plan, run_dir, QuietProgress()))
            if attempt.execution.results.interrupted:
                raise KeyboardInterrupt
            yield attempt
        finally:
            if attempt is None or not attempt.is_kept:
                store.discard(run_dir)


def _execute(plan: Plan, run_dir: Path, progress: Progress) -> Execution:
    return execute(plan, resolve(plan.config), run_dir, progress)


def stored_rerun(plan: Plan, directory: Path, run: Execute | None = None) -> Execution:
    """Like `rerun`, but the run stays in the store unless it was interrupted."""
    with rerun(plan, directory, run) as attempt:
        return attempt.keep()
