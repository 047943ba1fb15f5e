"""Bounds the CPU time that a run on virtual time spends after a violation.

A failed server may retry in a loop, which makes each simulated second cost a minute. The bound is on `Cluster.work`,
and not on CPU time, so that a second run ends at the same point.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

from splitbrain.harness.clusters.base import Cluster

WORK_MIN = 60_000  # may always follow a violation; it takes a few CPU seconds
WORK_FACTOR = 3  # on the work of starting all nodes, and of the rest of the run at the earlier rate
POLL_S = 0.02
RECENT_POLLS = 15  # a violation may have happened this long before it is found


async def wait_until_exceeded(
    cluster: Cluster,
    is_violated: Callable[[], bool],
    look_for_violation: Callable[[], Awaitable[None]],
    end_s: Callable[[], float],
) -> None:
    """Return when the work since a violation is far beyond the usual.

    Args:
        cluster: an open cluster.
        is_violated: whether a violation was found.
        look_for_violation: called after a burst of work, since the next regular poll may be minutes away.
        end_s: the time at which the run should end, once it has a violation.
    """
    opening_work = cluster.work()
    recent = deque([opening_work], maxlen=RECENT_POLLS)
    while not is_violated():
        await asyncio.sleep(POLL_S)
        recent.append(cluster.work())
        if recent[-1] - recent[0] > WORK_MIN:
            await look_for_violation()
    now_s = max(POLL_S, cluster.now_ns() / 1e9)
    usual_work = (end_s() - now_s) * (recent[0] - opening_work) / now_s
    while cluster.work() < recent[0] + max(WORK_MIN, WORK_FACTOR * (opening_work + usual_work)):  # noqa: ASYNC110 - virtual time
        await asyncio.sleep(POLL_S)
