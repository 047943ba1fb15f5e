"""Performs the faults that belong to episodes (`FaultEvent.episode`), at the pace of the cluster.

Rules
    1. An episode begins when the cluster has recovered. Its faults could cause an election, which cures many a stuck
       node. So a cluster that stays stuck gets no further episode, and the checks at the end of the run find it so.
    2. After a request to remove a node, the episode's clock stops until the node has left, for at most `PATIENCE_MS`.
    3. A reactive fault stays armed until the cluster has recovered, since its trigger may be a part of that. That is
       also its deadline: an earlier injection could cure a stuck node.
    4. An episode that no longer fits into the run is skipped.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from splitbrain.harness.run.faults.pace import Step
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.faults import Membership

#: A system may refuse all changes for some seconds after a node has connected.
PATIENCE_MS = 8_000.0
POLL_S = 0.05


@dataclass(frozen=True, slots=True, kw_only=True)
class Episodes:
    """The episodes of one run.

    Attributes:
        start, stop: inject or arm a fault, and heal or disarm it.
        is_triggered: whether a reactive fault has an injection that is not healed yet.
        give_up_waiting: injects those of some reactive faults whose event has not come; returns whether it did.
        wait_for_members: returns when the members are those that the active faults ask for.
        wait_for_recovery: returns when the cluster serves, and its voters keep up unless a lasting fault cuts them off.
        end_ms: when the time for faults is over.
    """

    start: Step
    stop: Step
    is_triggered: Callable[[FaultRecord], bool]
    wait_for_members: Callable[[], Awaitable[None]]
    wait_for_recovery: Callable[[], Awaitable[None]]
    now_ms: Callable[[], float]
    end_ms: float
    give_up_waiting: Callable[[Sequence[FaultRecord]], bool] = lambda _records: False

    async def perform(self, records: Sequence[FaultRecord]) -> None:
        """Perform one episode after another, in the order of their first faults."""
        episodes = defaultdict(list)
        for record in sorted(records, key=lambda record: record.event.start_ms):
            episodes[record.event.episode].append(record)
        for position, episode in enumerate(episodes.values()):
            delay_ms = max(0.0, self.now_ms() - episode[0].event.start_ms)
            if position and max(record.event.stop_ms for record in episode) + delay_ms > self.end_ms:
                for record in episode:
                    record.is_late = True
            else:
                await self._perform_one(episode, delay_ms)

    async def _perform_one(self, episode: Sequence[FaultRecord], delay_ms: float) -> None:
        armed = [record for record in episode if record.event.when is not None]
        steps = [(record.event.start_ms, True, record) for record in episode]
        steps += [(record.event.stop_ms, False, record) for record in episode if record.event.when is None]
        for at_ms, is_injection, record in sorted(steps, key=lambda step: step[:2]):
            await asyncio.sleep(max(0.0, min(at_ms + delay_ms, self.end_ms) - self.now_ms()) / 1000)
            await (self.start(record) if is_injection else self.stop(record))
            fault = record.event.fault
            if is_injection and isinstance(fault, Membership) and fault.change in ("remove", "replace"):
                await self._wait(self.wait_for_members(), until_ms=self.now_ms() + PATIENCE_MS)
            delay_ms = max(delay_ms, self.now_ms() - at_ms)
        await self._wait(self._recover(armed), until_ms=self.end_ms)
        for record in armed:
            await self.stop(record)

    async def _recover(self, armed: Sequence[FaultRecord]) -> None:
        while True:
            while any(map(self.is_triggered, armed)):  # noqa: ASYNC110 - each injection has its own task
                await asyncio.sleep(POLL_S)
            await self.wait_for_members()
            await self.wait_for_recovery()
            if not (any(map(self.is_triggered, armed)) or self.give_up_waiting(armed)):
                return

    async def _wait(self, condition: Awaitable[None], until_ms: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(max(0.0, min(until_ms, self.end_ms) - self.now_ms()) / 1000):
                await condition
