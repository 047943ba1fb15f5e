"""Measures how long a system takes to fail over and to restart, on a cluster that is started for this alone.

Both times are what clients see: they end when several operations of the workload in a row are answered. The leader is
paused rather than killed, since a closed connection lets some systems react sooner than they do to a partition.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import clusters
from splitbrain.harness.clusters.log_masking import masked_afterwards
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.errors import CutShort, Interrupted, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.components import Components
from splitbrain.harness.process.interrupts import interruptible
from splitbrain.harness.record import store
from splitbrain.harness.systems.base import ClientOptions
from splitbrain.harness.systems.contract import System
from splitbrain.nemesis.plan.timing import Timing

ANSWERS_IN_A_ROW = 3
POLL_S = 0.05
#: How long a new cluster may take to answer the workload. If it does not, only the nodes' own status is measured.
FIRST_ANSWER_S = 5.0


def measure(plan: Plan, components: Components, adapter: System) -> Timing:
    """Start the plan's cluster and measure the times that its configuration lacks.

    A system without another leader after `System.ready_timeout_s` counts as one without failover.

    Raises:
        SetupError: the cluster does not start. Its logs are kept, and the message names them.
    """
    failover_s, restart_s = _on_new_cluster(plan, components, adapter)
    if failover_s is None:  # it did not survive the restart
        config = replace(plan.config, restart_s=restart_s)
        failover_s, _ = _on_new_cluster(replace(plan, config=config), components, adapter)
    if failover_s is None:
        raise SetupError(
            f"the failover time of {adapter.name} cannot be measured: it stopped answering without a fault; give "
            "--failover and --restart"
        )
    return Timing(1000 * failover_s, 1000 * restart_s)


def _on_new_cluster(plan: Plan, components: Components, adapter: System) -> tuple[float | None, float]:
    run_dir = store.create(Path(plan.config.store), plan)
    cluster = clusters.make_cluster(plan, components.system, run_dir)
    assert isinstance(cluster, RealCluster), "an adapter runs only on real nodes"
    try:
        with store.under_way(run_dir), masked_afterwards(run_dir), interruptible(cluster.interrupt):
            times = cluster.run(_Calibration(plan, components, adapter, cluster).main)
    except CutShort as error:
        raise SetupError(f"{error}; see the logs in {run_dir / 'nodes'}") from None
    except Interrupted:
        store.discard(run_dir)
        raise
    store.discard(run_dir)
    return times


class _Calibration:
    def __init__(self, plan: Plan, components: Components, adapter: System, cluster: RealCluster) -> None:
        self._plan = plan
        self._components = components
        self._adapter = adapter
        self._cluster = cluster
        self._ops = itertools.cycle(plan.ops)
        self._clients = itertools.count()
        self._uses_clients = bool(plan.ops)

    async def main(self) -> tuple[float | None, float]:
        """Return the failover time, None if the system did not survive its restart, and the restart time."""
        config, cluster = self._plan.config, self._cluster
        failover_s, restart_s = config.failover_s, config.restart_s
        await cluster.open()
        try:
            self._uses_clients = await self._served_within(cluster.nodes, FIRST_ANSWER_S) is not None
            if (
                restart_s is None
            ):  # first: a node that is still rejoining after a failover restarts more slowly
                restart_s = await self._restart_s()
            if failover_s is None:
                failover_s = await self._failover_s()
        finally:
            await cluster.close()
        return failover_s, restart_s

    async def _failover_s(self) -> float | None:
        """Return None if the cluster is not healthy to begin with."""
        cluster = self._cluster
        await cluster.recover()
        leader = await cluster.leader()
        if leader is None or await self._served_within(cluster.nodes, FIRST_ANSWER_S) is None:
            return None
        await cluster.pause(leader)
        try:
            others = [node for node in cluster.nodes if node != leader]
            return await self._served_within(others, self._adapter.ready_timeout_s) or 0.0
        finally:
            await cluster.resume(leader)

    async def _restart_s(self) -> float:
        """Return 0 for a system that does not come back: longer pauses would not help, and the run reports it."""
        cluster = self._cluster
        if "kill" in self._adapter.unfelt:
            return 0.0
        await asyncio.gather(*map(cluster.kill, cluster.nodes))
        await asyncio.gather(*map(cluster.start, cluster.nodes))
        return await self._served_within(cluster.nodes, self._adapter.ready_timeout_s) or 0.0

    async def _served_within(self, nodes: Sequence[str], limit_s: float) -> float | None:
        """Return how long it takes until there is a leader and these nodes answer clients; None after the limit."""
        started_s = asyncio.get_running_loop().time()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                while True:
                    if await self._cluster.leader() is not None and await self._is_serving(tuple(nodes)):
                        return asyncio.get_running_loop().time() - started_s
                    await asyncio.sleep(POLL_S)
        return None

    async def _is_serving(self, nodes: tuple[str, ...]) -> bool:
        if not self._uses_clients:
            return True
        components = self._components
        options = ClientOptions(
            op_timeout_ms=self._plan.config.op_timeout_ms,
            workload=components.contract,
            settings=components.settings,
        )
        name = f"c{next(self._clients)}"
        client = components.system.client(self._cluster.transport(), nodes, nodes[0], name, options)
        try:
            for op in itertools.islice(self._ops, ANSWERS_IN_A_ROW):
                outcome = await client.invoke(op.f, op.key, op.value)
                if outcome.type != "ok" and outcome.error != "mismatch":
                    return False
            return True
        finally:
            await client.close()
