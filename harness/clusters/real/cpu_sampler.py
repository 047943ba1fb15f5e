"""Samples the CPU usage of the nodes and of our own processes, during a run on real time."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Callable

from splitbrain.harness.clusters.real.access import AdapterAccess, NodeAccess
from splitbrain.harness.clusters.real.host.cpu_meter import CpuMeter
from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.store.cpu_usage import CLIENTS, HARNESS, CpuSample, CpuUsage
from splitbrain.nemesis.linux import tree

INTERVAL_S = 0.5
COST_SHARE = 0.01  # of a core; servers with hundreds of threads are sampled less often


class CpuSampler:
    """The sampler of one run. It has no `samples` unless `follow` is called."""

    def __init__(self, machines: Machines, access: NodeAccess, now_ns: Callable[[], int]) -> None:
        self.samples: list[CpuSample] = []
        self._machines, self._now_ns = machines, now_ns
        self._clients = access.clients if isinstance(access, AdapterAccess) else None
        self._meters = {name: CpuMeter() for name in (*machines.nodes, CLIENTS)}
        self._meters[HARNESS] = CpuMeter(counts_children=False)  # local nodes are its children
        self._visible_nodes: set[str] = set()
        self._sampled_s: float | None = None
        self._lock = threading.Lock()  # a cancelled `follow` may have left its thread running

    async def follow(self) -> None:
        """Take samples until the task is cancelled."""
        while True:
            cost_s = await asyncio.to_thread(self._sample)
            await asyncio.sleep(max(INTERVAL_S, cost_s / COST_SHARE))

    async def finish(self) -> None:
        """Take the last sample, before the nodes are stopped."""
        if self._sampled_s is not None:
            await asyncio.to_thread(self._sample)

    def _sample(self) -> float:
        """Add the time since the last call to `samples`, and return the CPU time that this took."""
        with self._lock:
            started_s, now_s = time.thread_time(), self._now_ns() / 1e9
            usage: dict[str, CpuUsage | None] = {}
            for name, pids in self._processes().items():
                usage[name] = None if pids is None else self._meters[name].read(pids, now_s)
            if self._sampled_s is not None and now_s > self._sampled_s:
                self.samples.append(CpuSample(self._sampled_s, now_s, usage))
            self._sampled_s = now_s
            return time.thread_time() - started_s

    def _processes(self) -> dict[str, list[int] | None]:
        """Return the processes of each group; None if they are not visible from here."""
        groups: dict[str, list[int] | None] = {HARNESS: [os.getpid()]}
        for name, node in self._machines.nodes.items():
            if (pid := self._machines.first_pid(name)) is not None:
                self._visible_nodes.add(name)
                groups[name] = tree.members(pid)
            elif name in self._visible_nodes or not node.is_up:  # it has no process now
                groups[name] = []
            else:
                groups[name] = None
        if self._clients is not None and (pid := self._clients.pid) is not None:
            groups[CLIENTS] = None if self._machines.has_client_container else tree.members(pid)
        return groups
