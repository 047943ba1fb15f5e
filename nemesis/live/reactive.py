"""Reactive faults: injected when the cluster does something, while they are armed.

Rules of this module
    1. What the cluster does comes in as `ClusterEvent`s, in order. Every armed fault with that trigger is set off,
       as long as it may be, each time as an event of its own, named after the planned one: `kill-in-snapshot-2.1`.
    2. A fault that was set off holds for as long as its trigger says, but is healed when the planned one ends.
       One that the next event ends is left out if that event comes within its delay.
    3. In the simulator events come at the very moment in the order of the run, so the same seed sets off the same
       faults at the same times. Real clusters tell of what happened a moment later.
    4. A thread that triggers a fault at a site stays there until the fault is injected, or for a `hold` until it heals.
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
    """The visit that triggered a fault. `pinned` is an event that this visit would trigger without chance."""

    visit: Visit
    pinned: FaultEvent
    release: asyncio.Future[None]


Inject = Callable[[FaultEvent, str], Awaitable[None]]
Heal = Callable[[FaultEvent], Awaitable[None]]
Leader = Callable[[], Awaitable[str | None]]


@dataclass(slots=True)
class _Armed:
    event: FaultEvent
    when: Trigger
    random: Random | None = None  # for a trigger with a rate
    seen: int = 0
    count: int = 0
    next_came: asyncio.Future[None] | None = None  # for a fault that the next event ends
    tasks: list[asyncio.Task[None]] = field(default_factory=list)


class Reactor:
    """Arms, sets off and disarms.

    Args:
        inject: puts a fault in force, set off by a node.
        heal: takes it out of force.
        leader: who leads.
        now_ms: time of the run.

    Attributes:
        hits: by the id of the event that each has triggered.
    """

    def __init__(self, inject: Inject, heal: Heal, leader: Leader, now_ms: Callable[[], float]) -> None:
        self._inject, self._heal, self._leader, self._now_ms = inject, heal, leader, now_ms
        self._armed: dict[str, _Armed] = {}
        self.census = Census()
        self.hits: dict[str, SiteHit] = {}

    async def arm(self, event: FaultEvent) -> None:
        """From now on the fault may be set off."""
        assert event.when is not None, "only reactive faults are armed"
        armed = self._armed[event.id] = _Armed(event, event.when)
        if event.when.rate_hz:
            armed.random = Random(f"{event.when.seed}/{event.id}")
        if event.when.on == "leader":
            leader = await self._leader()
            if leader is not None:
                self._set_off(armed, leader)

    async def disarm(self, event: FaultEvent) -> int:
        """The fault may no longer be set off, and is healed where it is in force; how often it was set off."""
        armed = self._armed.pop(event.id, None)
        if armed is None:
            return 0
        for task in armed.tasks:
            task.cancel()
        await asyncio.gather(*armed.tasks, return_exceptions=True)
        return armed.count

    async def disarm_all(self) -> None:
        """The same for all."""
        for armed in tuple(self._armed.values()):
            await self.disarm(armed.event)

    def on_event(self, happened: ClusterEvent) -> None:
        """The cluster did something. Returns at once."""
        for armed in tuple(self._armed.values()):
            if armed.when.on == happened.kind:
                self._set_off(armed, happened.node)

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
            self._set_off(armed, visit.node)
            if armed.seen > armed.when.skip:
                pinned, release = self._pinned(armed, visit), asyncio.get_running_loop().create_future()
                self.hits[pinned.id] = SiteHit(visit, pinned, release)
                armed.tasks[-1].add_done_callback(lambda _, release=release: release.cancel())  # type: ignore[misc]
                return release
        return None

    def _pinned(self, armed: _Armed, visit: Visit) -> FaultEvent:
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

    def _set_off(self, armed: _Armed, node: str) -> None:
        if not armed.event.may_hit(node):
            return
        if armed.next_came is not None and not armed.next_came.done():
            armed.next_came.set_result(None)
        armed.seen += 1
        if armed.seen > armed.when.skip and armed.count < armed.when.times:
            armed.count += 1
            loop = asyncio.get_running_loop()
            armed.next_came = loop.create_future() if armed.when.until_next else None
            armed.tasks.append(loop.create_task(self._hold(armed, armed.count, node, armed.next_came)))

    async def _hold(
        self, armed: _Armed, number: int, node: str, next_came: asyncio.Future[None] | None
    ) -> None:
        when = armed.when
        await asyncio.sleep(when.delay_ms / 1000)
        if next_came is not None and next_came.done():
            return
        start_ms = int(self._now_ms())
        event = msgspec.structs.replace(
            armed.event,
            id=f"{armed.event.id}.{number}",
            start_ms=max(0, start_ms),
            stop_ms=max(0, start_ms) + max(1, int(when.hold_ms)),
            when=None,
        )
        # From here on it is healed on every way out, also when it is disarmed in the middle of the injection.
        try:
            await self._inject(event, node)
            if event.id in self.hits and not isinstance(event.fault, Hold):
                self.hits[event.id].release.cancel()
            if next_came is None:
                await asyncio.sleep(when.hold_ms / 1000)
            else:
                await asyncio.wait([next_came], timeout=when.hold_ms / 1000)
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
