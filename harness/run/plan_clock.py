"""The clock by which a plan's operations and faults start.

It is the cluster's clock, except in the replay of a recording (`Plan.is_recording`). There it stops while the cluster
is behind the recorded run, so that a slower machine meets each operation and fault in the same situation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

US_PER_S = 1_000_000
POLL_US = 5_000
STOPPED_US_MAX = 60 * US_PER_S  # in one run


class PlanClock:
    """A clock that cannot pass a barrier."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._stopped_us = 0
        #: By name: the barrier's time, and the total of stopped time at which it gives way.
        self._barriers: dict[str, tuple[int, int]] = {}

    @property
    def stopped_us(self) -> int:
        """How far it is behind the cluster's clock."""
        for at_us, stopped_us_max in self._barriers.values():
            self._stopped_us = max(self._stopped_us, min(self._now_ns() // 1000 - at_us, stopped_us_max))
        return self._stopped_us

    def now_us(self) -> int:
        stopped_us = self.stopped_us
        return self._now_ns() // 1000 - stopped_us

    def add_barrier(self, name: str, after_ms: float, wait_ms_max: float) -> None:
        """Stop the clock `after_ms` from now, until the barrier is removed or `wait_ms_max` has passed."""
        stopped_us_max = min(self.stopped_us + round(1000 * wait_ms_max), STOPPED_US_MAX)
        self._barriers[name] = self.now_us() + round(1000 * after_ms), stopped_us_max

    def remove_barrier(self, name: str) -> None:
        self._stopped_us = self.stopped_us
        self._barriers.pop(name, None)

    async def sleep_until(self, at_us: int) -> None:
        """Wait until that time; return at once if it has passed."""
        wait_us_min = 0
        while (wait_us := at_us - self.now_us()) > 0:
            stopped_us = self._stopped_us
            await asyncio.sleep(max(wait_us, wait_us_min) / US_PER_S)
            if self.stopped_us == stopped_us:
                return
            wait_us_min = POLL_US
