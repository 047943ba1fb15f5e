"""Reactive faults, which are armed for a period and injected when a matching cluster event occurs.

1. Cluster events arrive in order. Each triggers every matching armed fault that has injections left. Each injection is
   a `FaultEvent` of its own, named after the planned one: `kill-in-snapshot-2.1`.
2. A triggered fault lasts for its trigger's `hold_ms`, but is healed when the planned event ends. With `until_next`, it
   is skipped if the next event comes during its delay.
3. The simulator delivers events instantly and deterministically, so a seed always triggers the same faults at the same
   times. Real clusters report events slightly late.
4. A thread that triggers a fault at a site (`nemesis.sites`) is held there until the fault is injected, or for a `hold`
   fault until it heals.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from random import Random
from typing import NamedTuple

import msgspec

from splitbrain.nemesis.live.census import Census
from splitbrain.nemesis.plan.faults import Hold, Partition
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.sites import Visit
from splitbrain.nemesis.target import ClusterEvent


class SiteHit(NamedTuple):
    """The visit of a site that triggered a fault.

    Attributes:
        pinned: an equivalent event without random choices, which this same visit would trigger.
        release: the future that holds the thread; cancelling it lets the thread continue.
    """

    visit: Visit
    pinned: FaultEvent
    release: asyncio.Future[None]


Inject = Callable[[FaultEvent, str], Awaitable[None]]
Heal = Callable[[FaultEvent], Awaitable[None]]
Leader = Callable[[], Awaitable[str | None]]


@dataclass(slots=True)
class _Armed:
    """The state of one armed fault."""

    event: FaultEvent
    when: Trigger
    random: Random | None = None  # for a trigger with a rate
    seen: int = 0  # matching events, including skipped ones
    count: int = 0  # times triggered
    next_event: asyncio.Future[None] | None = None  # with `until_next`, completed by the next matching event
    tasks: list[asyncio.Task[None]] = field(default_factory=list)


class Reactor:
    """The set of armed faults, which it triggers on cluster events and visits of sites.

    Args:
        inject: injects a fault, given the node that triggered it.
        heal: heals a fault.
        leader: returns the current leader.
        now_ms: returns the time since the start of the run.

    Attributes:
        hits: the visits that have triggered faults, by the id of the triggered event.
    """

    def __init__(self, inject: Inject, heal: Heal, leader: Leader, now_ms: Callable[[], float]) -> None:
        self._inject, self._heal, self._leader, self._now_ms = inject, heal, leader, now_ms
        self._armed: dict[str, _Armed] = {}
        self.census = Census()
        self.hits: dict[str, SiteHit] = {}

    async def arm(self, event: FaultEvent) -> None:
        """Let the fault be triggered from now on. An existing leader counts as a `leader` event."""
        assert event.when is not None, "only reactive faults are armed"
        armed = self._armed[event.id] = _Armed(event, event.when)
        if event.when.rate_hz:
            armed.random = Random(f"{event.when.seed}/{event.id}")
        if event.when.on == "leader":
            leader = await self._leader()
            if leader is not None:
                self._trigger(armed, leader)

    async def disarm(self, event: FaultEvent) -> int:
        """Stop triggering the fault, heal its active injections, and return how often it was triggered."""
        armed = self._armed.pop(event.id, None)
        if armed is None:
            return 0
        for task in armed.tasks:
            task.cancel()
        await asyncio.gather(*armed.tasks, return_exceptions=True)
        return armed.count

    async def disarm_all(self) -> None:
        for armed in tuple(self._armed.values()):
            await self.disarm(armed.event)

    def on_event(self, happened: ClusterEvent) -> None:
        """Trigger the faults that wait for this kind of event, without blocking."""
        for armed in tuple(self._armed.values()):
            if armed.when.on == happened.kind:
                self._trigger(armed, happened.node)

    def on_visit(self, visit: Visit) -> asyncio.Future[None] | None:
        """Trigger at most one fault; this is a `nemesis.sites.SiteListener`."""
        now_ms = self._now_ms()
        if not self.census.add(visit, now_ms):
            return None
        for armed in self._armed.values():
            if armed.count >= armed.when.times or not (
                armed.event.may_hit(visit.node) and _matches(armed, visit)
            ):
                continue
            if armed.random is not None and armed.random.random() >= self.census.chance(
                visit, armed.when, now_ms
            ):
                continue
            self._trigger(armed, visit.node)
            if armed.seen > armed.when.skip:
                pinned, release = self._pinned(armed, visit), asyncio.get_running_loop().create_future()
                self.hits[pinned.id] = SiteHit(visit, pinned, release)
                armed.tasks[-1].add_done_callback(lambda _, release=release: release.cancel())  # type: ignore[misc]
                return release
        return None

    def _pinned(self, armed: _Armed, visit: Visit) -> FaultEvent:
        """Return an event that exactly this visit would trigger, without random choices."""
        event, fault, when = armed.event, armed.event.fault, armed.when
        if not isinstance(fault, Partition) and fault.aim == "trigger" and len(fault.nodes) == 1:
            fault = msgspec.structs.replace(fault, aim="named", nodes=(visit.node,))
        start_ms, skip = self.census.address_of(visit)
        return msgspec.structs.replace(
            event,
            id=f"{event.id}.{armed.count}",
            fault=fault,
            start_ms=start_ms,
            stop_ms=max(event.stop_ms, int(self._now_ms() + when.delay_ms) + 2),
            when=Trigger(on="site", site=visit.site, skip=skip, hold_ms=when.hold_ms, delay_ms=when.delay_ms),
        )

    def _trigger(self, armed: _Armed, node: str) -> None:
        """Count a matching event on a node, and start an injection unless `skip` or `times` forbids it."""
        if not armed.event.may_hit(node):
            return
        if armed.next_event is not None and not armed.next_event.done():
            armed.next_event.set_result(None)
        armed.seen += 1
        if armed.seen > armed.when.skip and armed.count < armed.when.times:
            armed.count += 1
            loop = asyncio.get_running_loop()
            armed.next_event = loop.create_future() if armed.when.until_next else None
            armed.tasks.append(
                loop.create_task(self._inject_and_heal(armed, armed.count, node, armed.next_event))
            )

    async def _inject_and_heal(
        self, armed: _Armed, number: int, node: str, next_event: asyncio.Future[None] | None
    ) -> None:
        """Wait for the trigger's delay, inject the fault, keep it active for its time, and heal it."""
        when = armed.when
        await asyncio.sleep(when.delay_ms / 1000)
        if next_event is not None and next_event.done():
            return
        start_ms = int(self._now_ms())
        event = msgspec.structs.replace(
            armed.event,
            id=f"{armed.event.id}.{number}",
            start_ms=max(0, start_ms),
            stop_ms=max(0, start_ms) + max(1, int(when.hold_ms)),
            when=None,
        )
        # Heal on every path, also if the fault is disarmed in the middle of the injection.
        try:
            await self._inject(event, node)
            if event.id in self.hits and not isinstance(event.fault, Hold):
                self.hits[event.id].release.cancel()
            if next_event is None:
                await asyncio.sleep(when.hold_ms / 1000)
            else:
                await asyncio.wait([next_event], timeout=when.hold_ms / 1000)
        finally:
            await asyncio.shield(self._heal(event))


def _matches(armed: _Armed, visit: Visit) -> bool:
    """Return whether a visit counts for a trigger. A fault that names its nodes waits for one of those."""
    when, fault = armed.when, armed.event.fault
    if when.on != "site" or when.recovering not in (None, visit.is_recovering):
        return False
    if when.effects and visit.effect not in when.effects:
        return False
    if not isinstance(fault, Partition) and fault.aim == "named" and visit.node not in fault.nodes:
        return False
    names = visit.site, visit.site_without_context, visit.call
    return when.site in ("*", *names) or any(fnmatchcase(name, when.site) for name in names)
