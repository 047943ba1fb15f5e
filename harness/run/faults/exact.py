"""Injects and heals faults at their planned times, as the simulator can."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from splitbrain.harness.run.faults.injector import Injector
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.schedule import FaultEvent

LATE_MS_MAX = 250  # a fault that is at most this late is still injected, even if it must be healed at once


async def perform(injector: Injector, sleep_until: Callable[[int], Awaitable[None]]) -> None:
    for at_ms, is_injection, record in steps_of(injector.faults):
        await sleep_until(at_ms * 1000)
        if is_injection:
            record.is_late = _is_late(record.event, injector.now_ms())
        if record.is_late:
            continue
        if is_injection:
            await injector.start(record)
        else:
            await injector.stop(record)


def steps_of(faults: Sequence[FaultRecord]) -> list[tuple[int, int, FaultRecord]]:
    """Return (time, 1 to inject or 0 to heal, fault) in order; at equal times a heal comes first."""
    steps = [(record.event.start_ms, 1, record) for record in faults]
    steps += [(record.event.stop_ms, 0, record) for record in faults]
    return sorted(steps, key=lambda step: step[:2])


def _is_late(event: FaultEvent, now_ms: float) -> bool:
    """Whether a fault's whole interval has passed, and its start is more than `LATE_MS_MAX` overdue."""
    return event.stop_ms > event.start_ms and now_ms >= max(event.stop_ms, event.start_ms + LATE_MS_MAX)
