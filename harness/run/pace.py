"""The pace of faults on real nodes, where each takes a while to be there, and the system a while to recover.

Rules of this module
    1. Each kind of fault goes its own way through its events: a kill that takes long holds up nothing else.
    2. What is behind its time makes faults and pauses shorter, so that all that were planned come, within the time that
       there is for them. Only what would come after that is left out.
    3. While the system answers nobody no further fault is injected, nor for a while after. What is in force heals as
       planned. That lasts `PATIENCE_MS` at most: a system that never recovers is to be found, not spared.
    4. A fault lasts as long as it took to inject, at least, and until `look` has seen it.
    5. A plan that was drawn for the system's `Timing` already leaves time for each recovery. Only a longer outage stops
       its clock, and its faults are never shortened: they would end before the failover.

Theory of operation
    Events come at times of the plan. Its clock is that of the run, but stands still while the system is given time, and
    then goes faster until it is on time again. So kinds keep their distance from each other:
    if all that had waited came at once, it would be the next outage.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from splitbrain.harness.record.facts import FaultRecord
from splitbrain.nemesis.plan.faults import Stop
from splitbrain.nemesis.plan.targeting import OUTAGES
from splitbrain.nemesis.plan.timing import Timing

OUTAGE_MS = 1_500.0  # without an answer for so long, the system is given time
OUTAGE_SHARE = 0.1  # of the time of all faults: in a short run it is given time sooner
REST_MS = 1_000.0  # after the first answer
PATIENCE_MS = 15_000.0
PATIENCE = 4.0  # in recovery times, if that is longer
APPLICATION_PATIENCE_MS = 60_000.0
OUT_SHARE_MAX = 0.65  # well below the share at which a run has tested too little
HELD_MS_MIN = 50.0
PAUSE_MS_MIN = 100.0  # between two of a kind, where the plan has one
POLL_S = 0.02
CLOSE_MS = 0.01  # to a time is there
CATCH_UP = 1.5  # times as fast goes what is behind: there may be more outages to come
BEHIND_MS = 100.0

Step = Callable[[FaultRecord], Awaitable[None]]


class Pace:
    """Performs planned faults on a cluster of real nodes.

    Args:
        start: injects a fault.
        stop: heals it.
        now_ms: the time of the run.
        silent_ms: how long clients have been waiting without any answer.
        look: returns once enough was seen of a fault in force.
        timing: the recovery times for which the plan was drawn.
    """

    def __init__(
        self,
        start: Step,
        stop: Step,
        now_ms: Callable[[], float],
        silent_ms: Callable[[], float],
        look: Step,
        timing: Timing | None = None,
    ) -> None:
        self._recovery_ms = timing.recovery_ms if timing is not None else 0.0
        self._start, self._stop, self._look = start, stop, look
        self._now_ms = now_ms
        self._silent_ms = silent_ms
        self._planned_ms = self._end_ms = 0.0  # when the last fault was to heal, and when it has to
        self._clock = self._seen_ms = 0.0  # the time of the plan, and of the run when it was that
        self._stands = False

    async def perform(self, records: Sequence[FaultRecord], until_ms: float = 0.0) -> None:
        """All of them; cancelled, it leaves nothing behind that would still inject.

        Args:
            records: the planned faults.
            until_ms: what is behind its time may come up to then, though the plan ends earlier.
        """
        self._planned_ms = max((record.event.stop_ms for record in records), default=0)
        self._end_ms = max(self._planned_ms, until_ms)
        self._clock = self._seen_ms = self._now_ms()
        tasks = [asyncio.create_task(self._go(lane)) for lane in lanes(records, self._lane_name)]
        outage_ms = max(min(OUTAGE_MS, OUTAGE_SHARE * self._end_ms), self._recovery_ms)
        watch = asyncio.create_task(self._watch(outage_ms))
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in (watch, *tasks):
                task.cancel()
            await asyncio.gather(watch, *tasks, return_exceptions=True)

    async def _go(self, lane: Sequence[FaultRecord]) -> None:
        planned_ms = healed_ms = 0.0  # when the one before was to heal, and did
        for record in lane:
            event = record.event
            await self._wait_for(record, healed_ms, event.start_ms - planned_ms)
            record.is_late = self._now_ms() > max(self._end_ms - HELD_MS_MIN, event.start_ms + HELD_MS_MIN)
            if record.is_late:
                continue
            began_ms = self._now_ms()
            held_ms = (event.stop_ms - event.start_ms) / self._speed(event.start_ms, began_ms)
            if self._recovery_ms:
                held_ms = min(event.stop_ms - event.start_ms, self._end_ms - began_ms)
            await self._start(record)
            took_ms = (
                0.0 if isinstance(event.fault, Stop) else self._now_ms() - began_ms
            )  # not its grace period
            await self._until(
                max(began_ms + held_ms, self._now_ms() + max(took_ms, min(held_ms, HELD_MS_MIN)))
            )
            await self._look(record)
            await self._stop(record)
            planned_ms, healed_ms = event.stop_ms, self._now_ms()

    def _lane_name(self, record: FaultRecord) -> str:
        return record.kind

    async def _wait_for(self, record: FaultRecord, healed_ms: float, gap_ms: float) -> None:
        """Wait until a fault is due, given the last heal in its lane and the planned gap after that."""
        await self._until(healed_ms + min(PAUSE_MS_MIN, gap_ms))
        await self._turn(record.event.start_ms)

    def _speed(self, from_ms: float, now_ms: float) -> float:
        """How much faster than planned the plan goes from a time of it on: to be on time again, and over in time."""
        catching_up = CATCH_UP if now_ms - from_ms > BEHIND_MS else 1.0
        return max(catching_up, (self._planned_ms - from_ms) / max(1.0, self._end_ms - now_ms))

    def _tick(self) -> None:
        """Bring the clock of the plan up to now."""
        now_ms = self._now_ms()
        if not self._stands:
            gone_ms = (now_ms - self._seen_ms) * self._speed(self._clock, self._seen_ms)
            self._clock = min(now_ms, self._clock + gone_ms)
        self._seen_ms = now_ms

    async def _turn(self, at_ms: float) -> None:
        """Wait for a time of the plan while its clock goes, or for the end of the time that there is."""
        while True:
            self._tick()
            wait_ms = at_ms - self._clock
            if (wait_ms < CLOSE_MS and not self._stands) or self._now_ms() >= self._end_ms:
                return
            speed = self._speed(self._clock, self._seen_ms)
            await asyncio.sleep(POLL_S if self._stands else max(wait_ms / speed, CLOSE_MS) / 1000)

    async def _watch(self, outage_ms: float) -> None:
        """Sees outages, and stops the clock for them."""
        whole_from_ms = stood_ms = 0.0  # when the system may be disturbed again; how long that was waited for
        while True:
            self._tick()
            now_ms, is_out = self._now_ms(), self._silent_ms() > outage_ms
            if is_out:
                whole_from_ms = now_ms + min(REST_MS, outage_ms)
            self._stands = now_ms < whole_from_ms and stood_ms < max(
                PATIENCE_MS, PATIENCE * self._recovery_ms
            )
            if self._stands:
                stood_ms += POLL_S * 1000
            elif not is_out:
                stood_ms = 0.0
            await asyncio.sleep(POLL_S)

    async def _until(self, at_ms: float) -> None:
        if (wait_ms := at_ms - self._now_ms()) > 0:
            await asyncio.sleep(wait_ms / 1000)


class ApplicationPace(Pace):
    """The pace of an application, which is expected to be silent while one of its roles is out.

    Outages that were planned one after another never overlap. Except for the first of each kind, a fault waits while
    the application is silent, or has been for most of the run. What no longer fits into the run is left out.
    """

    _out_ms = 0.0  # the time without answers so far
    _begun: frozenset[str] = frozenset()

    def _lane_name(self, record: FaultRecord) -> str:
        return "" if record.kind.partition(":")[0] in OUTAGES else record.kind

    async def _wait_for(self, record: FaultRecord, healed_ms: float, gap_ms: float) -> None:
        await self._until(min(self._end_ms, max(record.event.start_ms, healed_ms + gap_ms / 2)))
        until_ms = min(
            self._end_ms, self._now_ms() + max(APPLICATION_PATIENCE_MS, PATIENCE * self._recovery_ms)
        )
        while record.kind in self._begun and self._now_ms() < until_ms and self._needs_rest():  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        self._begun |= {record.kind}

    def _needs_rest(self) -> bool:
        return self._silent_ms() > OUTAGE_MS or self._out_ms > OUT_SHARE_MAX * self._now_ms()

    async def _watch(self, outage_ms: float) -> None:
        del outage_ms
        counted_ms = 0.0
        while True:
            if (silent_ms := self._silent_ms()) > OUTAGE_MS:
                self._out_ms += min(silent_ms, self._now_ms() - counted_ms)
                counted_ms = self._now_ms()
            await asyncio.sleep(POLL_S)


def lanes(
    records: Sequence[FaultRecord], name_of: Callable[[FaultRecord], str] = lambda record: record.kind
) -> list[list[FaultRecord]]:
    """The events of each kind in their order; those of a plan by hand that overlap go side by side."""
    found: list[list[FaultRecord]] = []
    for record in sorted(records, key=lambda one: one.event.start_ms):
        free = (
            lane
            for lane in found
            if name_of(lane[-1]) == name_of(record) and lane[-1].event.stop_ms <= record.event.start_ms
        )
        if (lane := next(free, None)) is not None:
            lane.append(record)
        else:
            found.append([record])
    return found
