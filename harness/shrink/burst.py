"""Small random plans whose operations all arrive at once, with faults just before or after.

In a large run, clients wait for a leader, and then their requests arrive together. Messages overtake each other and
logs differ by a few entries: the worst moment for the next fault. Merely removing clients and operations from the
failing plan (the origin) loses that moment, so this module builds it on purpose, as a candidate for the shrinker:

    partition  |------------------|
    operations                  |||
    kill leader                    |----------|
"""

from __future__ import annotations

import random

from msgspec.structs import replace

from splitbrain.harness.config.seeds import below, pick
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.shrink import edits
from splitbrain.harness.shrink.fault_window import (
    FAULTS_MAX,
    NODES_MIN,
    OPS_MAX,
    RECOVERIES_S,
    final_ops,
    sample,
)
from splitbrain.nemesis.plan.faults import Fault, Latency, wants_leader
from splitbrain.nemesis.plan.schedule import FaultEvent

# One value is drawn from each tuple.
BEFORE_MS = (20, 60, 150, 400)  # how long before the burst an early fault starts
# How soon after the burst an early fault ends, or a late fault starts.
SOON_MS = (0, 1, 2, 5, 10, 20, 50, 150)
LENGTHS_MS = (20, 100, 300, 600, 1_200)  # of a late fault
JITTERS_MS = (2.0, 10.0, 50.0)  # of a latency fault
TAIL_MS = (0, 30, 100, 300)  # from the end of the last fault to the end of the plan
BURST_AT_MS = 450  # when the burst begins, before the idle start of the plan is cut off
BURST_US = 2_000  # the length of the burst
OPS_MIN = 3
LEADER_PROBABILITY = 0.6  # that a fault after the burst targets the leader


def burst(origin: Plan, rng: random.Random) -> Plan:
    """Draw a plan from a few of the origin's operations and faults."""
    ops = _operations(origin, rng)
    count = 1 + below(rng, FAULTS_MAX)
    drawn = [_fault(origin, number, rng) for number in range(count)] if origin.faults else []
    faults = tuple(sorted(drawn, key=lambda event: event.start_ms))
    first_ms = min([BURST_AT_MS, *(event.start_ms for event in faults)])
    end_ms = max([BURST_AT_MS, *(event.stop_ms for event in faults)]) + pick(rng, TAIL_MS)
    config = replace(origin.config, recovery_s=pick(rng, RECOVERIES_S))
    plan = replace(origin, ops=ops, faults=faults, final=final_ops(origin, ops, rng), config=config)
    plan = edits.cut_off_start(edits.with_limit_ms(plan, end_ms), first_ms)
    if len(plan.nodes) > NODES_MIN and rng.random() < 0.6:
        plan = edits.keep_nodes(plan, sample(plan.nodes, NODES_MIN, rng))
    return plan


def _operations(origin: Plan, rng: random.Random) -> tuple[PlannedOp, ...]:
    """Take consecutive operations, of one key or of all, and move them into the burst."""
    key = pick(rng, origin.ops).key if origin.ops else None
    eligible = [op for op in origin.ops if op.key == key] if rng.random() < 0.6 else list(origin.ops)
    count = min(len(eligible), OPS_MIN + below(rng, OPS_MAX - OPS_MIN + 1))
    start = below(rng, len(eligible) - count + 1)
    at_us = sorted(BURST_AT_MS * 1000 + below(rng, BURST_US) for _ in range(count))
    return tuple(replace(op, at_us=at) for op, at in zip(eligible[start : start + count], at_us, strict=True))


def _fault(origin: Plan, number: int, rng: random.Random) -> FaultEvent:
    """Draw one of the origin's faults, and time it to end or to start just after the burst."""
    event = pick(rng, origin.faults)
    if rng.random() < 0.5:  # an early fault, like the partition in the module's diagram
        start_ms, stop_ms = BURST_AT_MS - pick(rng, BEFORE_MS), BURST_AT_MS + pick(rng, SOON_MS) + 1
    else:  # a late fault, like the kill
        start_ms = BURST_AT_MS + pick(rng, SOON_MS)
        stop_ms = start_ms + pick(rng, LENGTHS_MS)
        leader_faults = [fault_event for fault_event in origin.faults if wants_leader(fault_event.fault)]
        if leader_faults and rng.random() < LEADER_PROBABILITY:
            event = pick(rng, leader_faults)
    fault = _with_jitter(event.fault, rng) if rng.random() < 0.5 else event.fault
    return replace(event, id=f"{event.id}-{number}", start_ms=start_ms, stop_ms=stop_ms, fault=fault)


def _with_jitter(fault: Fault, rng: random.Random) -> Fault:
    if not isinstance(fault, Latency):
        return fault
    jitter_ms = pick(rng, JITTERS_MS)
    return replace(fault, delay_ms=min(fault.delay_ms, jitter_ms), jitter_ms=jitter_ms)
