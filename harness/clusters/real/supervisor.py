"""Starts, kills and pauses the processes of real nodes, and notices their exits. Every method is idempotent."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable

from splitbrain.harness.clusters.real.assertions import ServerAssertions
from splitbrain.harness.clusters.real.disks import Disk
from splitbrain.harness.clusters.real.events import EventStream
from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.slowness import SlowProcesses
from splitbrain.nemesis.node_exits import Cause, NodeExit
from splitbrain.nemesis.target import DiskRule

SHUTDOWN_TIMEOUT_S, SHUTDOWN_POLL_S = 3.0, 0.01


class Supervisor:
    """The processes of one run.

    Attributes:
        exits: of the processes that ended although `kill` was not called.
    """

    def __init__(self, machines: Machines, events: EventStream, now_ns: Callable[[], int]) -> None:
        self.exits: list[NodeExit] = []
        self.disks = {name: Disk(machines, node, now_ns) for name, node in machines.nodes.items()}
        self.assertions = ServerAssertions(machines)
        self.slowness = SlowProcesses(self._may_run, machines.send_signal)
        self._machines, self._nodes, self._events, self._now_ns = machines, machines.nodes, events, now_ns
        self._skewed: set[str] = set()  # the nodes whose clocks are wrong
        self._stopped_by_skew: set[str] = set()

    async def is_up(self, name: str) -> bool:
        """Return whether a node's process runs; an exit is recorded once."""
        node = self._nodes[name]
        incarnation = len(node.incarnations)
        if not node.is_up or (status := await self._machines.exit_status(name)) is None:
            return node.is_up
        await self.disks[name].note_exposure()
        if (node.is_up, len(node.incarnations)) == (True, incarnation):  # else another task got there first
            node.is_up = False
            self.disks[name].process_ended()
            output = node.log_tail() + self._machines.limits.told()
            message = f"{name} ended with {status}, last output: {output}"
            cause: Cause = (
                "clock-skew" if node.has_logged(self._machines.service.clock_exit_message) else "status"
            )
            is_restarting = not node.incarnations[-1].was_ready and any(
                one.was_ready for one in node.incarnations
            )
            self.exits.append(
                NodeExit(
                    name,
                    incarnation,
                    cause,
                    message,
                    node.faults_at(),
                    self._now_ns(),
                    error=output,
                    is_failed_restart=is_restarting,
                )
            )
            if self.exits[-1].excuse == "clock-skew":
                self._stopped_by_skew.add(name)
        return node.is_up

    async def note_clock(self, name: str, *, is_skewed: bool) -> None:
        """Record a change of a node's clock. Any node may exit over it, since none can know whose clock is wrong."""
        if not self._machines.service.clock_exit_message:
            return
        (self._skewed.add if is_skewed else self._skewed.discard)(name)
        for node in self._nodes.values() if is_skewed else ():
            node.expose("clock-skew")
        await self.restart_after_skew()

    async def restart_after_skew(self) -> None:
        """Start the nodes that exited over clock skew, if all clocks are right again."""
        for name in () if self._skewed else self._nodes:
            if not await self.is_up(name) and name in self._stopped_by_skew:
                await self.launch(name)

    async def _may_run(self, name: str) -> bool:
        return not self._nodes[name].is_paused and await self.is_up(name)

    async def launch(self, name: str) -> None:
        """Start a node that is down."""
        node, disk = self._nodes[name], self.disks[name]
        self._stopped_by_skew.discard(name)
        await disk.note_exposure()
        await self.assertions.collect(name)
        node.begin_incarnation()
        if self._skewed:
            node.expose("clock-skew")
        await disk.before_start()
        self._events.starting(name)
        await self._machines.start(name)
        node.is_up = True

    async def start_afresh(self, reset: Callable[[str], Awaitable[None]]) -> None:
        """Before the cluster is ready: kill, reset and start all nodes, and forget their exits."""
        await asyncio.gather(*map(self.kill, self._nodes))
        await asyncio.gather(*map(reset, self._nodes))
        self.exits.clear()
        await asyncio.gather(*map(self.launch, self._nodes))

    async def kill(self, name: str) -> None:
        """Send SIGKILL. Unsynced writes survive in the kernel, unless a power loss is active."""
        node, disk = self._nodes[name], self.disks[name]
        if await self.is_up(name):
            node.is_up = False
            await disk.before_kill()
            node.is_paused = False
            await self._machines.kill(name)
            self._events.record(name, "killed")
            disk.process_ended()
        self._stopped_by_skew.discard(name)
        await disk.lose_if_due()

    async def set_disk(self, name: str, rule: DiskRule) -> None:
        """Change a node's disk. A node that has outlived dropped writes is killed; the heal then restarts it."""
        disk = self.disks[name]
        previous = disk.rule
        await disk.set_rule(rule, self.is_up)
        if await disk.needs_restart(previous):
            await self.kill(name)

    async def shut_down(self, name: str) -> None:
        """Send SIGTERM, and wait up to `SHUTDOWN_TIMEOUT_S` for the exit."""
        if await self._may_run(name):
            self._nodes[name].expose("shutdown")
            await self._machines.send_signal(name, signal.SIGTERM)
            await self._machines.send_signal(
                name, signal.SIGCONT
            )  # a signal to a tree of processes stops them first
            deadline_s = asyncio.get_running_loop().time() + SHUTDOWN_TIMEOUT_S
            while await self.is_up(name) and asyncio.get_running_loop().time() < deadline_s:  # noqa: ASYNC110 - another process
                await asyncio.sleep(SHUTDOWN_POLL_S)

    async def pause(self, name: str) -> None:
        """Send SIGSTOP."""
        if await self.is_up(name):
            self._nodes[name].is_paused = True
            await self._machines.send_signal(name, signal.SIGSTOP)
            await self._machines.fuse.paused(name)

    async def resume(self, name: str) -> None:
        """Send SIGCONT."""
        self._nodes[name].is_paused = False
        if await self.is_up(name):
            await self._machines.send_signal(name, signal.SIGCONT)
