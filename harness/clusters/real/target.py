"""Real nodes as a target of the nemesis. `nemesis.target` specifies each method.

A `set_` method puts a fault into a given state, and a `probe_` method measures whether the fault has taken effect.
*Shims* are the `LD_PRELOAD` libraries that inject clock and disk faults. `RealNode.expose` records that a fault has
affected a node, which may excuse a later crash. `restarts.note_fault` records which faults are active, for judging the
exits of nodes that have a restart policy.
"""

from __future__ import annotations

import asyncio
import functools
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, TypeVar

from splitbrain.harness.clusters.base import RefusedError
from splitbrain.harness.clusters.real.access import ACCESS
from splitbrain.harness.clusters.real.events import EventStream
from splitbrain.harness.clusters.real.faults import interposition
from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.monitor import Monitor
from splitbrain.harness.clusters.real.operator import Operator
from splitbrain.harness.clusters.real.roster import Roster
from splitbrain.harness.clusters.real.run_loop import RunLoop
from splitbrain.harness.clusters.real.supervisor import Supervisor
from splitbrain.harness.definition.drivers.base import (
    Call,
    MemberService,
)
from splitbrain.harness.store.member_requests import WIPED
from splitbrain.nemesis.linux.reach import NetworkError
from splitbrain.nemesis.target import (
    RIGHT_CLOCK,
    ClockRule,
    CrashPoint,
    CustomStep,
    CustomTraits,
    Damage,
    DiskRule,
    LinkProbe,
    Listener,
    MemberAction,
    Members,
    MemberTraits,
    Meter,
    ProcessState,
    RequestOutcome,
    Ruleset,
    Version,
)

T = TypeVar("T")

CLOCK_READ_TIMEOUT_S, CLOCK_READ_POLL_S = 3.0, 0.05


class RealTarget:
    """Passes each fault and probe to the part of the cluster that performs it."""

    def __init__(self, machines: Machines, loop: RunLoop) -> None:
        self.machines = machines
        self.nodes: Sequence[str] = tuple(machines.nodes)
        self.access = ACCESS[machines.service.access](machines)
        self.events = EventStream(machines.service, machines.nodes, loop)
        self.supervisor = Supervisor(machines, self.events, loop.now_ns)
        self.monitor = Monitor(machines, self.access, self.supervisor, self.events, loop.now_ns)
        self.operator = Operator(machines, self.access)
        self.roster = Roster(machines, self.access, self.monitor, self.events)
        # The nodes to kill at their next membership change.
        self._crash_at_membership_change: set[str] = set()

    @property
    def client_nodes(self) -> Sequence[str]:
        return self.monitor.readiness.client_nodes

    def subscribe(self, listener: Listener) -> None:
        self.events.listeners.append(listener)

    def watch_output(self, listener: Callable[[str], None]) -> None:
        self.events.output_listeners.append(listener)

    def watch_disturbances(self, listener: Callable[[str, bool], None]) -> None:
        self.events.disturbance_listeners.append(listener)

    # -- network

    async def set_network(self, rules: Ruleset) -> None:
        self.supervisor.restarts.note_fault("network", is_active=bool(rules.flows))
        if (network := self.machines.network) is not None:
            async with self.machines.network_lock:
                await self._on_all_machines(functools.partial(network.apply, rules))

    async def _on_all_machines(self, call: Callable[[], Awaitable[T]]) -> T:
        """Make a network call on all machines, and repeat it if it failed because a node has just exited."""
        for _ in self.nodes:  # each retry needs another node to have exited
            previously_up = [name for name, node in self.machines.nodes.items() if node.is_up]
            try:
                return await call()
            except NetworkError:
                # If all those nodes are still up, no exit explains the error.
                if all(await asyncio.gather(*map(self.supervisor.is_up, previously_up))):
                    raise
        return await call()

    async def probe_link(self, src: str, dst: str, count: int = 1, port: int = 0) -> LinkProbe:
        return await self.machines.probe_link(src, dst, count, port)

    async def probe_met(self) -> Mapping[Meter, int]:
        return self.machines.packets_met()

    # -- processes

    async def kill(self, node: str) -> None:
        await self.supervisor.kill(node)

    async def start(self, node: str) -> None:
        if await self.supervisor.start(node):
            self.monitor.versions.started(node)
            self.operator.note_restart()

    async def shut_down(self, node: str) -> None:
        await self.supervisor.shut_down(node, self.machines.specs[node].stop_grace_s)

    async def pause(self, node: str) -> None:
        await self.supervisor.pause(node)

    async def resume(self, node: str) -> None:
        await self.supervisor.resume(node)

    async def set_slowness(self, node: str, factor: float) -> None:
        self.supervisor.restarts.note_fault("slow", node, is_active=factor != 1)
        await self.supervisor.slowness.set(node, factor)

    async def set_crash_point(self, node: str, point: CrashPoint | None) -> None:
        # The harness itself performs a crash at a membership change; the disk shim performs all others.
        if point == "membership":
            self._crash_at_membership_change.add(node)
        else:
            self._crash_at_membership_change.discard(node)
        if self.machines.shims is not None:
            await self.machines.shims.set_crash_point(node, None if point == "membership" else point)

    async def _on_membership_change(self, node: str) -> None:
        if node in self._crash_at_membership_change:
            self._crash_at_membership_change.discard(node)
            await self.kill(node)
            self.events.publish(node, "crashed", {"point": "membership"})

    async def probe_process(self, node: str) -> ProcessState:
        if self.machines.nodes[node].is_finished:
            raise RefusedError(f"{node} is a job that has finished")
        return await self.machines.state(node) if await self.supervisor.is_up(node) else "down"

    # -- clocks and disks

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        if self.machines.shims is not None:
            await self.machines.shims.set_clock(node, rule)
        await self.supervisor.note_clock(node, is_skewed=rule != RIGHT_CLOCK)

    async def probe_clock(self, node: str) -> float:
        if not self.machines.service.is_bundled:  # our own server is known to use the shim
            await self._wait_for_clock_read(node)
        return await self.machines.wall_ahead_ms(node)

    async def _wait_for_clock_read(self, node: str) -> None:
        """Wait until the server itself has read the shifted clock, or raise `RefusedError`."""
        # First look for a program that uses neither the clock shim nor a tracer, and so cannot see the shift.
        if program := await asyncio.to_thread(
            lambda: interposition.first_bypassing(
                interposition.untraced(self.machines.pids(node)), "libsbclock"
            )
        ):
            raise RefusedError(
                f"{program} of {node} reads the time directly from the kernel, which bypasses the LD_PRELOAD shim"
            )
        deadline_s = time.monotonic() + CLOCK_READ_TIMEOUT_S
        assert self.machines.shims is not None, "clocks are probed only where they are changed"
        while not await self.machines.shims.has_read_clock(node):
            if time.monotonic() > deadline_s:
                raise RefusedError(f"no program of {node} has read the shifted clock since then")
            await asyncio.sleep(CLOCK_READ_POLL_S)

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        await self.supervisor.set_disk(node, rule)

    async def damage_disk(self, node: str, damage: Damage) -> str:
        async with self.machines.fuse.changing_files(node):
            change = await self.machines.damage_disk(node, damage)
        self.machines.nodes[node].expose("damaged-data")
        return change

    async def wipe(self, node: str) -> None:
        async with self.machines.fuse.changing_files(node):
            await self.machines.wipe(node)
        wiped = self.machines.nodes[node]
        wiped.is_wiped, wiped.wiped_after = True, len(wiped.incarnations)
        wiped.possible_removals = 0  # a removal excuses no exit of the new node
        self.events.record(node, WIPED)

    async def probe_troubles(self, node: str) -> Mapping[str, int]:
        """Return how often each disk fault, and the slowdown, have taken effect on a node."""
        disk_counts = await self.supervisor.disks[node].counts()
        stops = self.supervisor.slowness.held  # by node: how often the slowdown has stopped it
        return disk_counts | ({"slow": stops[node]} if node in stops else {})

    # -- upgrades and user-defined faults

    async def set_version(self, node: str, version: Version) -> None:
        await self.supervisor.shut_down(node)
        self.machines.nodes[node].is_upgraded = version == "new"
        self.monitor.versions.switch(node)

    async def probe_version(self, node: str) -> tuple[str | None, str | None]:
        return await self.monitor.versions.change_of(node)

    def custom_traits(self, name: str) -> CustomTraits:
        return self.machines.service.faults[name].traits

    async def call_custom(self, name: str, step: CustomStep, node: str, arguments: Mapping[str, Any]) -> bool:
        method = self.machines.service.faults[name]
        if step == "inject" and (method.traits.stops or method.is_destructive):
            await self.supervisor.is_up(node)  # record an earlier exit now, or this fault would excuse it
            self.machines.nodes[node].expose("damaged-data" if method.is_destructive else "shutdown")
        restarts, kind = self.supervisor.restarts, f"custom {name}"
        restarts.note_fault(kind, node, is_active=True)
        self.events.note_disturbance(node)  # the method may restart a server that the supervisor does not see
        try:
            return await self.access.fault(name, step, node, arguments)
        finally:
            self.events.note_disturbance(node)
            # A fault that has an undo step stays active until that step. Any other ends with its call.
            restarts.note_fault(kind, node, is_active=method.traits.has_undo and step != "undo")

    # -- leaders and members

    async def leader(self) -> str | None:
        return await self.monitor.leader()

    async def primaries(self) -> Sequence[str]:
        return await self.monitor.primaries()

    @property
    def member_traits(self) -> MemberTraits | None:
        return self.machines.service.member_traits

    async def request_change(self, action: MemberAction, node: str, via: str) -> RequestOutcome:
        await self.supervisor.is_up(node)  # an earlier exit must be judged by the earlier requests
        return await self.roster.request(action, node, via)

    async def voters(self, node: str) -> Sequence[str] | None:
        return await self.roster.voters(node)

    async def members(self) -> Members | None:
        if self.roster.is_readable:
            return await self.roster.members()
        statuses = await self.monitor.statuses()
        leader = self.monitor.claims.leader(statuses)
        return None if leader is None else self._membership().members(statuses[leader])

    async def change_members(self, voters: Sequence[str], learners: Sequence[str] = ()) -> None:
        await self._call_leader(self._membership().change_members(voters, learners))

    async def transfer(self, node: str) -> None:
        await self._call_leader(self._membership().transfer(node))

    def _membership(self) -> MemberService:
        if self.machines.service.membership is None:
            raise RefusedError("this system does not support membership changes")
        return self.machines.service.membership

    async def _call_leader(self, call: Call) -> None:
        if (leader := await self.leader()) is None:
            raise RefusedError("nobody leads")
        await self.access.call(leader, call)
