"""Decides when to poll a node's role, in a run whose faults follow the elections.

Most servers log their elections, so output triggers a poll at once. Until that has revealed a new leader, the servers
may be silent, and are polled several times in each failover.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping

POLLS_PER_FAILOVER = 8  # of a silent server; also the long-run limit for one that logs all the time
BURST = 4  # polls that may follow each other without a pause


class PollTimer:
    """The timer of all nodes' polls. `has_output` has an event for each node, which is set when its log grows.

    With `ignores_startup_output`, what a node logged before its first poll is no evidence that it logs its elections.
    """

    def __init__(
        self,
        has_output: Mapping[str, asyncio.Event],
        failover_s: float,
        *,
        ignores_startup_output: bool = True,
    ) -> None:
        self._unpolled = set(has_output if ignores_startup_output else ())
        self._has_output, self._failover_s = has_output, failover_s
        self._interval_s = failover_s / POLLS_PER_FAILOVER
        self._allowed_at_s = dict.fromkeys(has_output, 0.0)
        self._woken_by_output: set[str] = set()
        self._logs_elections = False

    async def wait(self, node: str, *, is_new_leader: bool) -> None:
        """Wait for the next poll of a node. That of a new leader comes soon, since it confirms the claim."""
        loop, has_output = asyncio.get_running_loop(), self._has_output[node]
        if node in self._unpolled:
            self._unpolled.remove(node)
            has_output.clear()
        if is_new_leader:
            self._logs_elections = node in self._woken_by_output or has_output.is_set()
        is_relaxed = self._logs_elections and not is_new_leader
        self._woken_by_output.discard(node)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(2 * self._failover_s if is_relaxed else self._interval_s):
                await has_output.wait()
            self._woken_by_output.add(node)
        allowed_at_s = max(self._allowed_at_s[node], loop.time() - BURST * self._interval_s)
        self._allowed_at_s[node] = allowed_at_s + self._interval_s
        await asyncio.sleep(max(0.0, allowed_at_s - loop.time()))
        has_output.clear()
