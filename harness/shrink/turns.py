"""Guesses for plans whose faults follow the elections (`nemesis.plan.succession`).

Theory of operation
    Each turn brings about the election that the next one waits for. Leave one out, and none of the later ones happens;
    so delta debugging keeps all turns up to the failure, of which two or three matter. A guess takes a few turns and
    numbers them anew. Other nodes win the elections then, so it has all operations that the whole plan has in so much
    time. Most of those are refused, and easy to leave out afterwards (`edits.without_failed`).
"""

from __future__ import annotations

import random

import msgspec

from splitbrain.harness.plan import Plan
from splitbrain.harness.seeds import below, pick
from splitbrain.harness.shrink import edits
from splitbrain.nemesis.plan.schedule import FaultEvent

replace = msgspec.structs.replace

COUNTS = (1, 2, 2, 3, 3, 3, 4, 4, 5, 6)
START_MS_MAX = 150
TURN_MS = (250, 400)  # an election, and its winner's time in office
AFTER_MS = 300  # for clients to read what the last turn has left
FEW_NODES = 3


def turns_of(plan: Plan) -> list[list[FaultEvent]]:
    """The faults that wait for one election, in order; none unless some of them wait for a later one."""
    turns: dict[tuple[int, int], list[FaultEvent]] = {}
    for event in plan.faults:
        if event.when is not None and event.when.on == "leader" and event.when.times == 1:
            turns.setdefault((event.start_ms, event.when.skip), []).append(event)
    return [turns[key] for key in sorted(turns)] if any(skip for _, skip in turns) else []


def fewer_turns(plan: Plan, origin: Plan, rng: random.Random) -> Plan:
    """Some turns of a plan that has such, as the first ones of a short run with the origin's operations."""
    turns = turns_of(plan)
    count = min(len(turns), pick(rng, COUNTS))
    first = below(rng, len(turns) - count + 1)
    start_ms = below(rng, START_MS_MAX)
    stop_ms = start_ms + (count + 1) * pick(rng, TURN_MS)
    keep = pick(rng, (1.0, 1.0, 0.7))
    faults = [
        replace(event, start_ms=start_ms, stop_ms=stop_ms, when=replace(event.when, skip=skip))
        for skip, turn in enumerate(turns[first : first + count])
        for event in turn
        if event.when is not None and (event.when.until_next or rng.random() < keep)
    ]
    if rng.random() < 0.5:
        of_turns = {event.id for turn in turns for event in turn}
        faults += [
            replace(event, stop_ms=min(event.stop_ms, stop_ms))
            for event in plan.faults
            if event.id not in of_turns and event.start_ms < stop_ms
        ]
    limit_ms = stop_ms + AFTER_MS
    short = edits.keep_ops(origin, lambda op: op.at_us < limit_ms * edits.US_PER_MS)
    short = replace(short, faults=tuple(sorted(faults, key=lambda event: event.start_ms)))
    nodes = plan.nodes[:FEW_NODES] if rng.random() < 0.5 else plan.nodes
    return edits.keep_nodes(edits.with_limit_ms(short, limit_ms), nodes)
