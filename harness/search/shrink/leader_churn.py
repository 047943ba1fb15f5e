"""Small random plans for leader churn (`nemesis.plan.succession`), where each election triggers the next faults.

The faults of one election are a turn, and each turn causes the election that triggers the next. Delta debugging
therefore keeps every turn up to the failure, although two or three matter. A candidate takes a few turns and renumbers
them: turns 7, 8 and 9 become 0, 1 and 2. Other nodes then win the elections, so it keeps all operations of its time
span; most of them fail, and `edits.without_failed` removes those.
"""

from __future__ import annotations

import random

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.seeds import below, pick
from splitbrain.nemesis.plan.schedule import FaultEvent

TURN_COUNTS = (1, 2, 2, 3, 3, 3, 4, 4, 5, 6)  # turns in a candidate; repeated values are drawn more often
START_MS_MAX = 150  # the latest time at which the faults begin to wait for elections
TURN_MS = (250, 400)  # the time allowed for an election and the winner's term
AFTER_MS = 300  # for clients to read what the last turn has left
FEW_NODES = 3  # half of the candidates keep only this many nodes


def turns_of(plan: Plan) -> list[list[FaultEvent]]:
    """Group the faults by the election that triggers them; empty unless the plan has leader churn.

    A fault's trigger is `when`, and `when.skip` is the number of elections that it lets pass first: its turn's number.
    """
    turns: dict[tuple[int, int], list[FaultEvent]] = {}
    for event in plan.faults:
        if event.when is not None and event.when.on == "leader" and event.when.times == 1:
            turns.setdefault((event.start_ms, event.when.skip), []).append(event)
    return [turns[key] for key in sorted(turns)] if any(skip for _, skip in turns) else []


def fewer_turns(plan: Plan, origin: Plan, rng: random.Random) -> Plan:
    """Draw a short plan from a few turns of `plan` and the first operations of `origin`, the plan before shrinking."""
    turns = turns_of(plan)
    count = min(len(turns), pick(rng, TURN_COUNTS))
    first = below(rng, len(turns) - count + 1)
    start_ms = below(rng, START_MS_MAX)
    stop_ms = start_ms + (count + 1) * pick(rng, TURN_MS)
    keep_probability = pick(rng, (1.0, 1.0, 0.7))
    # A fault that lasts until the next election (`until_next`) always stays; the others may be dropped.
    faults = [
        replace(event, start_ms=start_ms, stop_ms=stop_ms, when=replace(event.when, skip=skip))
        for skip, turn in enumerate(turns[first : first + count])
        for event in turn
        if event.when is not None and (event.when.until_next or rng.random() < keep_probability)
    ]
    if rng.random() < 0.5:  # also keep the faults that belong to no turn
        turn_fault_ids = {event.id for turn in turns for event in turn}
        faults += [
            replace(event, stop_ms=min(event.stop_ms, stop_ms))
            for event in plan.faults
            if event.id not in turn_fault_ids and event.start_ms < stop_ms
        ]
    limit_ms = stop_ms + AFTER_MS
    short = edits.keep_ops(origin, lambda op: op.at_us < limit_ms * edits.US_PER_MS)
    short = replace(short, faults=tuple(sorted(faults, key=lambda event: event.start_ms)))
    nodes = plan.nodes[:FEW_NODES] if rng.random() < 0.5 else plan.nodes
    return edits.keep_nodes(edits.with_limit_ms(short, limit_ms), nodes)
