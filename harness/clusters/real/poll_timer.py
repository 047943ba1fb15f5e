"""Decides when to poll a node's role, on virtual time or in a run whose faults follow the elections.

Most servers log their elections, so output triggers a poll at once. Until that has revealed a new leader, the servers
may be silent, and are polled several times in each failover.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping

POLLS_PER_FAILOVER = 8  # of a silent server; also the long-run limit for one that logs all the time
BURST = 4  # polls that may follow each other without a pause
#: A server that logs its elections is still polled after the longer of these, in failovers and in usual intervals.
RELAXED_FAILOVERS, RELAXED_INTERVALS = 2, 4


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
        self._allowed_at_s = dict.fromkeys(has_output, 0.0)
        self._woken_by_output: set[str] = set()
        self._logs_elections = False

    async def wait(
        self, node: str, *, is_new_leader: bool, is_starting: bool = False, interval_s: float = 0.0
    ) -> None:
        """Wait for the next poll of a node.

        That of a new leader comes soon, since it confirms the claim; and so does that of a node which `is_starting`.
        `interval_s` replaces the usual interval of `POLLS_PER_FAILOVER`.
        """
        loop, has_output = asyncio.get_running_loop(), self._has_output[node]
        interval_s = interval_s or self._failover_s / POLLS_PER_FAILOVER
        if node in self._unpolled:
            self._unpolled.remove(node)
            has_output.clear()
        if is_new_leader:
            self._logs_elections = node in self._woken_by_output or has_output.is_set()
        timeout_s = interval_s
        if self._logs_elections and not (is_new_leader or is_starting):
            timeout_s = max(RELAXED_FAILOVERS * self._failover_s, RELAXED_INTERVALS * interval_s)
        self._woken_by_output.discard(node)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await has_output.wait()
            self._woken_by_output.add(node)
        allowed_at_s = max(self._allowed_at_s[node], loop.time() - BURST * interval_s)
        self._allowed_at_s[node] = allowed_at_s + interval_s
        await asyncio.sleep(max(0.0, allowed_at_s - loop.time()))
        has_output.clear()
