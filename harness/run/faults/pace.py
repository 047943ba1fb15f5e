"""Times the faults on real nodes, where an injection takes a while and the system needs time to recover.

Faults are due on the *plan clock*. It follows the run's clock, but stops during an *outage*, when no client gets a
response, and afterwards runs faster until it has caught up. This keeps the faults spaced out. If all the faults that
were delayed by an outage came at once, they would cause the next outage.

Rules
    1. Each kind of fault has its own *lane*, a task that performs its events in order. A slow kill delays only kills.
    2. Behind schedule, faults and the pauses between them get shorter, so that all fit into the remaining time. Only a
       fault that would come after the end is skipped.
    3. During an outage and shortly after it, no fault is injected; active faults heal as planned. The clock stops for
       at most `PATIENCE_MS`, so that a system that never recovers is still tested.
    4. A fault lasts at least as long as it took to inject, and until a probe has confirmed that it is active.
    5. If the system's failover and restart times (`Timing`) were known when the plan was made, the plan already leaves
       time for each recovery. Then only an outage longer than a recovery stops the clock. Such a plan's faults are
       shortened only by the end of the run, because a shorter fault would heal before the failover.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.faults import Stop
from splitbrain.nemesis.plan.targeting import OUTAGES
from splitbrain.nemesis.plan.timing import Timing

OUTAGE_MS = 1_500.0  # a time without any response that is longer than this is an outage
OUTAGE_SHARE = 0.1  # in a short run, the threshold is this share of the run's length instead
REST_MS = 1_000.0  # how long the plan clock stays stopped after an outage
PATIENCE_MS = 15_000.0  # the longest stop of the plan clock for one outage
PATIENCE_RECOVERIES = 4.0  # the same limit in recovery times; the longer of the two applies
APPLICATION_PATIENCE_MS = 60_000.0  # replaces `PATIENCE_MS` in `ApplicationPace`
#: An application's faults wait while outages make up more than this share of the run so far. It is well below the share
#: at which a run is judged to have tested too little.
OUTAGE_TOTAL_SHARE_MAX = 0.65
HELD_MS_MIN = 50.0  # the shortest time for which a fault is active
PAUSE_MS_MIN = 100.0  # between two faults of a lane, if the plan has a pause there
POLL_S = 0.02
TOLERANCE_MS = 0.01  # a time that is this close counts as reached
CATCH_UP_SPEED = 1.5  # of a plan clock that is behind; it catches up early, because more outages may follow
BEHIND_MS = 100.0  # the lag from which the plan clock counts as behind

Step = Callable[[FaultRecord], Awaitable[None]]


class Pace:
    """Performs planned faults on a cluster of real nodes.

    Args:
        start: injects a fault.
        stop: heals it.
        now_ms: the time of the run.
        silent_ms: how long clients have been waiting without any response.
        wait_for_probe: returns once an active fault has been probed.
        timing: the recovery times for which the plan was drawn.
    """

    def __init__(
        self,
        start: Step,
        stop: Step,
        now_ms: Callable[[], float],
        silent_ms: Callable[[], float],
        wait_for_probe: Step,
        timing: Timing | None = None,
    ) -> None:
        self._recovery_ms = timing.recovery_ms if timing is not None else 0.0
        self._start, self._stop, self._wait_for_probe = start, stop, wait_for_probe
        self._now_ms = now_ms
        self._silent_ms = silent_ms
        self._planned_end_ms = 0.0  # when the last fault is planned to heal
        self._end_ms = 0.0  # when it must have healed, even if it was delayed
        self._plan_clock_ms = self._ticked_ms = 0.0  # the plan clock, and the run's time at its last update
        self._is_stopped = False  # whether the plan clock is stopped

    async def perform(self, records: Sequence[FaultRecord], until_ms: float = 0.0) -> None:
        """Inject and heal the faults. If this is cancelled, no task is left that could still inject one.

        Args:
            records: the planned faults.
            until_ms: delayed faults may run until then, even if the plan ends earlier.
        """
        self._planned_end_ms = max((record.event.stop_ms for record in records), default=0)
        self._end_ms = max(self._planned_end_ms, until_ms)
        self._plan_clock_ms = self._ticked_ms = self._now_ms()
        tasks = [asyncio.create_task(self._perform_lane(lane)) for lane in lanes(records, self._lane_name)]
        outage_ms = max(min(OUTAGE_MS, OUTAGE_SHARE * self._end_ms), self._recovery_ms)
        outage_watcher = asyncio.create_task(self._watch_outages(outage_ms))
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in (outage_watcher, *tasks):
                task.cancel()
            await asyncio.gather(outage_watcher, *tasks, return_exceptions=True)

    async def _perform_lane(self, lane: Sequence[FaultRecord]) -> None:
        planned_heal_ms = healed_ms = 0.0  # when the previous fault was planned to heal, and when it did
        for record in lane:
            event = record.event
            await self._wait_for(record, healed_ms, event.start_ms - planned_heal_ms)
            record.is_late = self._now_ms() > max(self._end_ms - HELD_MS_MIN, event.start_ms + HELD_MS_MIN)
            if record.is_late:
                continue
            # Choose how long to hold the fault: shorter if behind schedule (rule 2), unless rule 5 applies.
            began_ms = self._now_ms()
            held_ms = (event.stop_ms - event.start_ms) / self._speed(event.start_ms, began_ms)
            if self._recovery_ms:
                held_ms = min(event.stop_ms - event.start_ms, self._end_ms - began_ms)
            await self._start(record)
            # A graceful stop waits for its grace period, which does not count as time to inject.
            injection_ms = 0.0 if isinstance(event.fault, Stop) else self._now_ms() - began_ms
            # Hold it that long, but after the injection at least as long again as the injection took (rule 4).
            await self._sleep_until(
                max(began_ms + held_ms, self._now_ms() + max(injection_ms, min(held_ms, HELD_MS_MIN)))
            )
            await self._wait_for_probe(record)
            await self._stop(record)
            planned_heal_ms, healed_ms = event.stop_ms, self._now_ms()

    def _lane_name(self, record: FaultRecord) -> str:
        return record.kind

    async def _wait_for(self, record: FaultRecord, healed_ms: float, gap_ms: float) -> None:
        """Wait until a fault is due, given the last heal in its lane and the planned gap after that."""
        await self._sleep_until(healed_ms + min(PAUSE_MS_MIN, gap_ms))
        await self._wait_for_plan_time(record.event.start_ms)

    def _speed(self, from_ms: float, now_ms: float) -> float:
        """Return the speed that the plan clock needs at its time `from_ms`, to catch up and to finish in time."""
        catching_up = CATCH_UP_SPEED if now_ms - from_ms > BEHIND_MS else 1.0
        return max(catching_up, (self._planned_end_ms - from_ms) / max(1.0, self._end_ms - now_ms))

    def _tick(self) -> None:
        """Advance the plan clock to the present."""
        now_ms = self._now_ms()
        if not self._is_stopped:
            elapsed_ms = (now_ms - self._ticked_ms) * self._speed(self._plan_clock_ms, self._ticked_ms)
            self._plan_clock_ms = min(now_ms, self._plan_clock_ms + elapsed_ms)
        self._ticked_ms = now_ms

    async def _wait_for_plan_time(self, at_ms: float) -> None:
        """Wait until the plan clock is running and has reached this time, or until the time for faults is over."""
        while True:
            self._tick()
            wait_ms = at_ms - self._plan_clock_ms
            if (wait_ms < TOLERANCE_MS and not self._is_stopped) or self._now_ms() >= self._end_ms:
                return
            speed = self._speed(self._plan_clock_ms, self._ticked_ms)
            await asyncio.sleep(POLL_S if self._is_stopped else max(wait_ms / speed, TOLERANCE_MS) / 1000)

    async def _watch_outages(self, outage_ms: float) -> None:
        """Detect outages, and stop the plan clock during them."""
        resume_ms = stopped_ms = 0.0  # when faults may resume; how long the clock has been stopped
        while True:
            self._tick()
            now_ms, is_outage = self._now_ms(), self._silent_ms() > outage_ms
            if is_outage:
                resume_ms = now_ms + min(REST_MS, outage_ms)
            patience_ms = max(PATIENCE_MS, PATIENCE_RECOVERIES * self._recovery_ms)
            self._is_stopped = now_ms < resume_ms and stopped_ms < patience_ms
            if self._is_stopped:
                stopped_ms += POLL_S * 1000
            elif not is_outage:
                stopped_ms = 0.0
            await asyncio.sleep(POLL_S)

    async def _sleep_until(self, at_ms: float) -> None:
        if (wait_ms := at_ms - self._now_ms()) > 0:
            await asyncio.sleep(wait_ms / 1000)


class ApplicationPace(Pace):
    """The pace for an application: a system of roles that depend on each other, such as an API and its database.

    An application is expected to stop responding while one of its roles is down, so the plan clock is not used. Outages
    that were planned one after another never overlap. The first fault of each kind does not wait for a recovery. Later
    ones wait while the application is not responding, or while it has been down for most of the run so far. Faults that
    no longer fit into the run are skipped.
    """

    _outage_total_ms = 0.0  # the total time in outages so far
    _injected_kinds: frozenset[str] = frozenset()  # the kinds of fault that were injected at least once

    def _lane_name(self, record: FaultRecord) -> str:
        # All kinds of fault that take a role out of service (`OUTAGES`) share the lane "", so they cannot overlap.
        # A kind may name its target after a colon, as in "kill:db".
        return "" if record.kind.partition(":")[0] in OUTAGES else record.kind

    async def _wait_for(self, record: FaultRecord, healed_ms: float, gap_ms: float) -> None:
        # Keep at least half of the planned gap. Then let the application recover, for a limited time.
        await self._sleep_until(min(self._end_ms, max(record.event.start_ms, healed_ms + gap_ms / 2)))
        until_ms = min(
            self._end_ms,
            self._now_ms() + max(APPLICATION_PATIENCE_MS, PATIENCE_RECOVERIES * self._recovery_ms),
        )
        while record.kind in self._injected_kinds and self._now_ms() < until_ms and self._needs_rest():  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        self._injected_kinds |= {record.kind}

    def _needs_rest(self) -> bool:
        return (
            self._silent_ms() > OUTAGE_MS or self._outage_total_ms > OUTAGE_TOTAL_SHARE_MAX * self._now_ms()
        )

    async def _watch_outages(self, outage_ms: float) -> None:
        """Add up the time that the application spends in outages."""
        del outage_ms
        counted_ms = 0.0  # the time of the run up to which outages have been added
        while True:
            if (silent_ms := self._silent_ms()) > OUTAGE_MS:
                self._outage_total_ms += min(silent_ms, self._now_ms() - counted_ms)
                counted_ms = self._now_ms()
            await asyncio.sleep(POLL_S)


def lanes(
    records: Sequence[FaultRecord], name_of: Callable[[FaultRecord], str] = lambda record: record.kind
) -> list[list[FaultRecord]]:
    """Group the faults into lanes by `name_of`, in order of time. Faults that overlap get separate lanes."""
    all_lanes: list[list[FaultRecord]] = []
    for record in sorted(records, key=lambda item: item.event.start_ms):
        fitting_lanes = (
            lane
            for lane in all_lanes
            if name_of(lane[-1]) == name_of(record) and lane[-1].event.stop_ms <= record.event.start_ms
        )
        if (lane := next(fitting_lanes, None)) is not None:
            lane.append(record)
        else:
            all_lanes.append([record])
    return all_lanes
