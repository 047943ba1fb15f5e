"""Bounds the CPU time that a run on virtual time spends after a violation.

A failed server may retry in a loop, which makes each simulated second cost a minute. The bound is on `Cluster.work`,
and not on CPU time, so that a second run ends at the same point.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from splitbrain.harness.clusters.base import Cluster

WORK_MIN = 60_000  # may always follow a violation; it takes a few CPU seconds
WORK_FACTOR = 3  # on the work of starting all nodes, and of the rest of the run at the earlier rate
POLL_S = 0.02


class WorkLimit:
    """The limit for one run."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._healthy_work = self._healthy_ns = 0

    def note_healthy(self) -> None:
        """Note that a poll has found no violation."""
        self._healthy_work, self._healthy_ns = self._cluster.work(), self._cluster.now_ns()

    async def wait_until_exceeded(
        self,
        is_violated: Callable[[], bool],
        poll: Callable[[], Awaitable[None]],
        end_s: Callable[[], float],
    ) -> None:
        """Return when the work since a violation is far beyond the usual. Call it once the cluster is open.

        Args:
            is_violated: whether a violation was found.
            poll: looks for one. It is called after much work, since regular polls may be minutes apart, and end with
                the load.
            end_s: the time at which the run should end, once it has a violation.
        """
        cluster = self._cluster
        opening_work = self._healthy_work = cluster.work()
        while not is_violated():
            await asyncio.sleep(POLL_S)
            if cluster.work() - self._healthy_work > WORK_MIN:
                await poll()
        usual_rate = (self._healthy_work - opening_work) / max(POLL_S, self._healthy_ns / 1e9)
        usual_work = (end_s() - cluster.now_ns() / 1e9) * usual_rate
        limit = self._healthy_work + max(WORK_MIN, WORK_FACTOR * (opening_work + usual_work))
        while cluster.work() < limit:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(POLL_S)
