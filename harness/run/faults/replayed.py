"""Injects and heals all faults of a recorded run on unmodified servers, in their recorded order.

A step that is behind schedule still waits for half of the recorded pause after the step before it. In a recording, the
clock stops for a slow step, and for an election that is later than it was.
"""

from __future__ import annotations

from functools import partial

from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.faults.exact import LATE_MS_MAX, steps_of
from splitbrain.harness.run.faults.injector import NS_PER_MS, Injector
from splitbrain.harness.run.faults.roles import Roles

#: A recording waits this long for a slow injection or heal, and for an election at least this long.
STEP_WAIT_MS, ELECTION_WAIT_MS = 10_000, 4_000
ELECTION_WAIT_FACTOR = 3  # on the time that the election took in the recorded run


async def client_nodes(run: RunContext, injector: Injector, roles: Roles) -> tuple[str, ...]:
    """Reorder the clients' nodes, so that the clients of the first recorded leader use the current one."""
    if recorded := next((record.event.leader for record in injector.faults if record.event.leader), None):
        roles.follow(recorded, injector.leader or await run.cluster.leader())
    mapped = roles.counterparts(run.client_nodes)
    return mapped if set(mapped) == set(run.client_nodes) else run.client_nodes


async def perform(run: RunContext, injector: Injector, roles: Roles) -> None:
    clock, previous_planned_ms, last_step_ms = run.clock, 0, 0.0
    for at_ms, is_injection, record in steps_of(injector.faults):
        earliest_ms = last_step_ms + (at_ms - previous_planned_ms) / 2
        await clock.sleep_until(int(1000 * max(at_ms, earliest_ms)))
        previous_planned_ms, last_step_ms = at_ms, injector.now_ms() - clock.stopped_us / 1000
        if is_injection:
            record.is_late = last_step_ms > max(run.limit_ns / NS_PER_MS, at_ms + LATE_MS_MAX)
        if record.is_late:
            continue
        if run.plan.is_recording:
            clock.add_barrier("step", max(0.0, at_ms + LATE_MS_MAX / 2 - last_step_ms), STEP_WAIT_MS)
        election = f"election after {record.event.id}"
        if is_injection:
            record.event = roles.aim(record.event, injector.leader)
            if (failover_ms := record.event.failover_ms) is not None:
                clock.add_barrier(
                    election, failover_ms, max(ELECTION_WAIT_MS, ELECTION_WAIT_FACTOR * failover_ms)
                )
                injector.on_leader_change.append(partial(clock.remove_barrier, election))
            await injector.start(record)
        else:
            clock.remove_barrier(election)
            await injector.wait_for_proof(record)
            await injector.stop(record)
        clock.remove_barrier("step")
    if late := sum(record.is_late for record in injector.faults):
        injector.problems.append(
            f"the replay could not inject {late} of its faults before the load ended; run it on a less busy machine"
        )
