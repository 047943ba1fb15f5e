"""Polls all nodes for digests of their data, during a run and at its end, so that the replicas can be compared.

A digest belongs to a *position* in the system's history, such as a log index, and only digests of the same position can
be compared. So all nodes are polled at once. The pause between rounds grows with the cost of a digest, so that
expensive digests do not slow the workload down. At the end, the nodes are polled until all that respond are at the same
position, for at most `SETTLE_S`. A node that is then clearly behind gets the system's own time limit to move on.
"""

from __future__ import annotations

import asyncio
import statistics
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from splitbrain.harness.clusters.real.run_loop import cancel
from splitbrain.harness.definition.drivers.base import Digests
from splitbrain.harness.store.replica_progress import LATER_POSITIONS_MIN, Lag, ReplicaProgress
from splitbrain.harness.store.replicas import Replicas
from splitbrain.nemesis.excuses import Excuse

INTERVAL_S = 2.0  # between rounds, if digests are cheap
# A new leader may overwrite a divergence, so a system that fails over within this time is polled once per failover.
QUICK_FAILOVER_S = 1.0
INTERVAL_S_MIN = 0.5
PAUSE_FACTOR = 50  # a pause is at least this many times the cost of a digest
COST_SAMPLES = 3  # a node's cost is the quickest of so many polls, since a stall can delay any one of them
SETTLE_S = 5.0
SETTLE_PAUSE_S, SETTLE_PAUSE_GROWTH = 0.1, 1.3
#: After a fault that may have removed it, a node is polled quickly for this long, before another fault can stop it.
OBSERVATION_S, OBSERVATION_PAUSE_S = 2.0, 0.1

#: Returns a node's digests, an error message of the adapter, or None without a response. It has its own timeout.
Ask = Callable[[str], Awaitable[Digests | str | None]]
#: Attempts one write that stays out of the history.
Write = Callable[[], Awaitable[object]]


class ReplicaWatch:
    """The polls of one run. `replicas` compares their digests, and `is_broken` once it has found a difference."""

    keeps_going = False  # whether to wait for nodes that are behind, even if replicas differ

    def __init__(
        self,
        nodes: Sequence[str],
        ask: Ask,
        now_ns: Callable[[], int],
        failover_s: float | None = None,
        has_active_fault: Callable[[], bool] = lambda: False,
    ) -> None:
        self.replicas = Replicas()
        self._progress = ReplicaProgress()
        self._nodes = nodes
        self._ask = ask
        self._now_ns = now_ns
        self._has_active_fault = has_active_fault
        self._has_any_digest = False  # from any node
        self._durations_s: dict[str, deque[float]] = {}  # of each node's latest polls outside faults
        self._positions_since_fault: dict[str, set[str]] = {}  # by node; see `observe_after_fault`
        self._interval_s = INTERVAL_S
        if failover_s and failover_s < QUICK_FAILOVER_S:
            self._interval_s = max(INTERVAL_S_MIN, failover_s)

    async def watch(self) -> None:
        """Poll until cancelled, or until the replicas differ. A round skips the nodes whose polls are in flight."""
        polls: dict[str, asyncio.Task[Any]] = {}
        try:
            while not self.replicas.is_broken:
                for node in self._nodes:
                    if node in polls and polls[node].done():
                        polls.pop(node).result()  # raises the poll's exception
                    if node not in polls:
                        polls[node] = asyncio.create_task(self._poll(node))
                await asyncio.sleep(max(self._interval_s, PAUSE_FACTOR * self._cost_s()))
        finally:
            await cancel(*polls.values())

    def _cost_s(self) -> float:
        """Return the time that a typical node needs for a digest."""
        costs_s = [min(durations_s) for durations_s in self._durations_s.values()]
        return statistics.median_low(costs_s or [0.0])

    async def observe_after_fault(self, node: str) -> None:
        """Find out whether a node still replicates after a fault that may have removed it from the cluster."""
        self._positions_since_fault[node] = set()
        for _ in range(round(OBSERVATION_S / OBSERVATION_PAUSE_S)):
            await self._poll(node)
            if self.has_replicated_since_fault(node):
                return
            await asyncio.sleep(OBSERVATION_PAUSE_S)

    def has_replicated_since_fault(self, node: str) -> bool:
        """Whether the node has moved more often than the entries in flight at its removal would explain."""
        return len(self._positions_since_fault.get(node, ())) >= LATER_POSITIONS_MIN

    @property
    def _is_decided(self) -> bool:
        return self.replicas.is_broken and not self.keeps_going

    async def settle(self) -> bool:
        """Poll until the nodes have converged, after the last heal; return False if they are still apart."""
        for pause_s in growing_pauses_s(SETTLE_S):
            await asyncio.sleep(pause_s)
            positions = await self._poll_all()
            self.replicas.silent = tuple(node for node in self._progress.nodes() if node not in positions)
            has_converged = len(positions) > 1 and len(set(positions.values())) == 1
            if has_converged or not self._has_any_digest or self._is_decided:
                return True
        return False

    async def keep_up(self, nodes: Collection[str], leader: str) -> bool:
        """Under load, return whether each of these nodes that reports positions is at the leader's, or is moving."""
        before = await self._poll_all()
        behind = [
            node
            for node in self._progress.nodes()
            if node in nodes and before.get(node) != before.get(leader)
        ]
        if not behind:
            return True
        await asyncio.sleep(SETTLE_PAUSE_S)
        after = await self._poll_all()
        return all(node in before and node in after and before[node] != after[node] for node in behind)

    async def level_with(self, nodes: Collection[str]) -> set[str]:
        """Return the nodes that are now at the same position as one of these. A difference is recorded as usual."""
        positions = await self._poll_all()
        reached = {positions[node] for node in nodes if node in positions}
        return {node for node, position in positions.items() if position in reached}

    async def wait_for_laggards(
        self,
        groups: Collection[Sequence[str]],
        leaders: Sequence[str],
        timeout_s: float,
        write: Write | None = None,
        excuses: Mapping[str, Excuse | None] | None = None,
    ) -> None:
        """Wait until each node that is behind has moved, however little; record the others in `replicas.lags`.

        Args:
            groups: the nodes to compare, by role.
            leaders: the current leader of each shard; none in a leaderless system.
            timeout_s: how long a node may stay at its position.
            write: called between rounds, for systems whose replicas notice a gap only at the next write.
            excuses: why a node may stay behind, if it may. It remains a reference for the others.
        """
        excuses = excuses or {}
        if write is not None:
            await self._advance(groups, leaders, write)
        lags = self._lags(groups, leaders)
        self.replicas.excused_lags = {lag.node: why for lag in lags if (why := excuses.get(lag.node))}
        lags = [lag for lag in lags if not excuses.get(lag.node)]
        positions: dict[str, str] = {}
        for pause_s in growing_pauses_s(timeout_s):
            await asyncio.sleep(pause_s)
            positions = await self._poll_all()
            lags = [lag for lag in map(self._progress.remaining, lags) if lag is not None]
            if not lags or self._is_decided:
                return
            if write is not None:
                await write()
        # A silent node may have moved.
        self.replicas.lags = tuple(lag for lag in lags if lag.node in positions)
        self.replicas.silent = tuple(node for node in self._progress.nodes() if node not in positions)
        self.replicas.lag_timeout_s = timeout_s

    def _lags(self, groups: Collection[Sequence[str]], leaders: Sequence[str]) -> list[Lag]:
        return [lag for group in groups for lag in self._progress.lags(group, leaders)]

    async def _advance(self, groups: Collection[Sequence[str]], leaders: Sequence[str], write: Write) -> None:
        """Write until each node has moved or is behind.

        A node that was wiped or restarted late may be at an old position that no poll has seen. That looks like the
        newest one, until the others move on.
        """
        unmoved = await self._poll_all()
        for _ in range((LATER_POSITIONS_MIN + 1) * len(self._nodes)):  # writes go to each node in turn
            if unmoved.keys() <= {lag.node for lag in self._lags(groups, leaders)}:
                return
            await write()
            await asyncio.sleep(SETTLE_PAUSE_S)
            positions = await self._poll_all()
            unmoved = {node: at for node, at in unmoved.items() if positions.get(node) == at}

    async def _poll_all(self) -> dict[str, str]:
        """Return the current position of each node that reports one."""
        positions = await asyncio.gather(*map(self._poll, self._nodes))
        return {node: at for node, at in zip(self._nodes, positions, strict=True) if at is not None}

    async def _poll(self, node: str) -> str | None:
        """Record a node's digests, and return its current position if it reports one."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        began_in_fault = self._has_active_fault()
        response = await self._ask(node)
        if isinstance(response, str):
            self.replicas.last_error = f"{node}: {response}"
            return None
        if response is not None and not began_in_fault and not self._has_active_fault():
            self._durations_s.setdefault(node, deque([0.0], COST_SAMPLES)).append(loop.time() - began_s)
        if not response:
            return None
        self._has_any_digest = True
        self.replicas.take(node, response, self._now_ns())
        self._progress.take(node, list(response))
        position = next(iter(response))
        if node in self._positions_since_fault and not began_in_fault:  # a fault may delay the last entries
            self._positions_since_fault[node].add(position)
        return position


def growing_pauses_s(timeout_s: float) -> Iterator[float]:
    """Yield the pause before each round: none before the first, and the last one ends at the timeout."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + timeout_s
    yield 0.0
    pause_s = SETTLE_PAUSE_S
    while (left_s := deadline_s - loop.time()) > pause_s:
        yield pause_s
        pause_s *= SETTLE_PAUSE_GROWTH
    if left_s > 0:
        yield left_s
