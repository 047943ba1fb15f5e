"""The shrink passes for a scenario (an asyncio test in the simulator): fewer faults, then shorter ones.

The test chooses its own operations, so only its faults (`Ran.events`) can be changed. The seed stays.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from msgspec.structs import replace

from splitbrain.harness.addons.asyncio.scenario.execute import Ran
from splitbrain.harness.addons.asyncio.scenario.faults import FaultPlan
from splitbrain.harness.run.checks.signature import signature
from splitbrain.harness.search.shrink.driver import Budget, Shrinker

RUNS_MAX = 300
SHORTEST_MS = 10


class FaultShrinker(Shrinker[FaultPlan, Ran]):
    """Shrinks the faults of a failing run within `seconds` of CPU time; `rerun` runs its seed with other faults."""

    best_run: Ran

    def __init__(self, failed: Ran, rerun: Callable[[FaultPlan], Ran], seconds: float) -> None:
        super().__init__(failed.events, Budget(seconds, RUNS_MAX, time.process_time))
        self._rerun = rerun
        self.record(failed.events, failed)

    def reproduce(self, candidate: FaultPlan) -> Ran | None:
        """Run the seed with these faults; return the run if it has the same verdict and failure signature."""
        run, best = self._rerun(candidate), self.best_run
        return (
            run
            if (run.valid, signature(run.checks, "")) == (best.valid, signature(best.checks, ""))
            else None
        )

    def search(self) -> bool:
        """Remove faults, then halve the duration of each for as long as the failure stays."""
        self.minimize(self.best, tuple)
        for index in range(len(self.best)):
            while self._halve(index):
                pass
        return True

    def _halve(self, index: int) -> bool:
        fault = self.best[index]
        length_ms = (fault.stop_ms - fault.start_ms) // 2
        shorter = replace(fault, stop_ms=fault.start_ms + length_ms)
        return length_ms >= SHORTEST_MS and self.consider(
            (*self.best[:index], shorter, *self.best[index + 1 :])
        )
