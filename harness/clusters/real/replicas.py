"""Polls all nodes for digests of their data, during a run and at its end, so that the replicas can be compared.

A digest belongs to a *position* in the system's history, such as a log index, and only digests of the same position can
be compared. So all nodes are polled at once. The pause between rounds grows with the time that a round takes, so that
expensive digests do not slow the workload down. At the end, the nodes are polled until all that respond are at the same
position, for at most `SETTLE_S`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from splitbrain.harness.record.replicas import Replicas
from splitbrain.harness.systems.base import Digests

INTERVAL_S = 2.0  # the shortest pause between rounds
PAUSE_FACTOR = 50  # a pause is at least this many times as long as the round before it
SETTLE_S, SETTLE_PAUSE_S = 5.0, 0.1

#: Returns a node's digests, an error message of the adapter, or None without a response. It has its own timeout.
Ask = Callable[[str], Awaitable[Digests | str | None]]


class ReplicaWatch:
    """The polls of one run. `replicas` compares their digests, and `is_broken` once it has found a difference."""

    def __init__(self, nodes: Sequence[str], ask: Ask, now_ns: Callable[[], int]) -> None:
        self.replicas = Replicas()
        self._nodes = nodes
        self._ask = ask
        self._now_ns = now_ns
        self._has_any_digest = False  # from any node

    async def watch(self) -> None:
        """Poll until cancelled, or until the replicas differ."""
        while not self.replicas.is_broken:
            began_s = asyncio.get_running_loop().time()
            await self._ask_all()
            await asyncio.sleep(max(INTERVAL_S, PAUSE_FACTOR * (asyncio.get_running_loop().time() - began_s)))

    async def settle(self) -> None:
        """Poll until the nodes have converged; call it after the load has ended and all faults are healed."""
        deadline_s = asyncio.get_running_loop().time() + SETTLE_S
        while asyncio.get_running_loop().time() < deadline_s and not self.replicas.is_broken:
            reported = await self._ask_all()
            # A node lists its current position first.
            current_positions = {next(iter(digests)) for digests in reported}
            if len(reported) > 1 and len(current_positions) == 1:
                return
            if not self._has_any_digest:  # these servers report no digests
                return
            await asyncio.sleep(SETTLE_PAUSE_S)

    async def _ask_all(self) -> list[Digests]:
        """Poll all nodes once, and return the digests of those that reported any."""
        answers = await asyncio.gather(*map(self._ask, self._nodes))
        reported = []
        for node, answer in zip(self._nodes, answers, strict=True):
            if isinstance(answer, str):
                self.replicas.last_error = f"{node}: {answer}"
            elif answer:
                self.replicas.take(node, answer, self._now_ns())
                reported.append(answer)
                self._has_any_digest = True
        return reported
