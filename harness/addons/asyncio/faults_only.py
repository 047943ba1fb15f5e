"""The shrink pass for a test that drives a cluster: the test chooses the operations, so only faults are removed."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.run.rerun import Execute, rerun
from splitbrain.harness.search.shrink.driver import Budget, Shrinker, Step


class FaultShrinker(Shrinker[Plan, Execution]):
    """Reruns the test with fewer faults. The best run stays in the store, and all others are deleted.

    Args:
        run: runs the test with a plan in a run directory.
        directory: the store.
        tries: how often a candidate is run before it counts as passing.
    """

    def __init__(
        self,
        plan: Plan,
        budget: Budget,
        report: Callable[[Step[Plan]], None] | None = None,
        *,
        run: Execute,
        directory: Path,
        tries: int,
    ) -> None:
        super().__init__(plan, budget, report)
        self._run, self._directory, self.tries_allowed = run, directory, tries

    def reproduce(self, candidate: Plan) -> Execution | None:
        """Run a candidate; the first run that fails decides which failure the others must have."""
        with rerun(candidate, self._directory, self._run) as attempt:
            wanted = (self.best_run or attempt.execution).results.failure
            if wanted is None or not any(map(wanted.is_like, attempt.execution.results.failures or ())):
                return None
            return attempt.keep(replacing=self.best_run)

    def consider(self, candidate: Plan) -> bool:
        """Run a candidate up to `tries` times, and return whether any run reproduced the failure."""
        consider_once = super().consider
        return any(consider_once(candidate) for _ in range(self.tries_allowed))

    def search(self) -> bool:
        if not self.consider(self.best):
            return False
        self.stage = "remove faults"
        self.minimize(self.best.faults, lambda kept: replace(self.best, faults=tuple(kept)))
        return True
