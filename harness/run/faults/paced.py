"""Injects and heals faults on unmodified servers, where each step takes a while.

`pace` shifts the faults, and skips one that could only come after the end of the load. Those of `episodes` wait
instead until the cluster has recovered from the episode before.
"""

from __future__ import annotations

import asyncio
from functools import partial

from splitbrain.harness.definition.plan import timing_of
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.faults.episodes import Episodes
from splitbrain.harness.run.faults.injector import NS_PER_MS, Injector
from splitbrain.harness.run.faults.pace import ApplicationPace, Pace
from splitbrain.harness.run.faults.roles import Roles
from splitbrain.harness.run.probes.recovery import wait_under_load
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.schedule import quiet_at_end_ms


async def perform(run: RunContext, injector: Injector, roles: Roles) -> None:
    async def start(record: FaultRecord) -> None:
        if run.plan.maps_leaders and record.event.leader is not None:
            record.event = roles.aim(record.event, injector.leader or await run.cluster.leader())
        await injector.start(record)

    def silent_ms() -> float:
        since_ns = run.recorder.unanswered_ns
        return 0.0 if since_ns is None else injector.now_ms() - since_ns / NS_PER_MS

    timing, limit_ms = timing_of(run.plan.config), run.limit_ns / NS_PER_MS
    until_ms = limit_ms - quiet_at_end_ms(limit_ms)
    # A plan that was written by hand has no restart time, and may need its faults to come during an outage.
    pace_class = ApplicationPace if run.plan.is_application and timing and timing.restart_ms else Pace
    pace = pace_class(start, injector.stop, injector.now_ms, silent_ms, injector.wait_for_proof, timing)
    others = [record for record in injector.faults if not record.event.episode]
    if len(others) == len(injector.faults):
        await pace.perform(others, until_ms)
        return

    episodes = Episodes(
        start=start,
        stop=injector.stop,
        is_triggered=lambda record: injector.reactor.is_triggered(record.event),
        give_up_waiting=lambda records: (
            run.plan.has_deadlines and injector.reactor.give_up_waiting(record.event for record in records)
        ),
        wait_for_members=injector.nemesis.wait_for_members,
        wait_for_recovery=partial(wait_under_load, run, injector.nemesis),
        now_ms=injector.now_ms,
        end_ms=max(until_ms, *(record.event.stop_ms for record in injector.faults)),
    )
    paced = asyncio.create_task(pace.perform(others, until_ms))
    try:
        await episodes.perform([record for record in injector.faults if record.event.episode])
        await paced
    finally:
        paced.cancel()
        await asyncio.wait([paced])
