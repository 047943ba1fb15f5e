"""Random mutations: remove a large part of a plan, and jitter the times of the rest.

Some bugs need a coincidence of messages, which any removal destroys, so delta debugging stops at hundreds of operations
of which few matter. The same steps a few milliseconds earlier or later may hit that coincidence again, with the same
seed. A lost write shows only when it is read, so a mutation may also add final reads, which run after the load; they
are cut off again if they are not needed.

`below(rng, n)` draws from `range(n)`, and `between` draws a float.
"""

from __future__ import annotations

import random
from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.seeds import below, between

# The choices for the largest shift of a step (an operation or a fault).
JITTERS_MS = (0.5, 2.0, 10.0, 40.0, 150.0)
# The probability of keeping only a window around one fault. It is higher for a plan with more than `LARGE_OPS`
# operations, because only a window of such a plan is cheap to run.
WINDOW_PROBABILITY, WINDOW_PROBABILITY_LARGE = 0.5, 0.9
LARGE_OPS = 300
BEFORE_MS = (20, 50, 100, 200, 500, 1_000, 3_000, 8_000)  # choices for the window's extent before the fault
AFTER_MS = (0, 20, 100, 500, 1_500)  # and after it
SLACK_MS = 300  # added to the time limit, so that operations that were shifted later still start
FINAL_KEYS_MAX = 6  # final reads are added only to a plan with at most this many keys
RECOVERY_S_MAX = 0.5  # the wait before those reads


def mutate(plan: Plan, rng: random.Random, keep_fraction: float) -> Plan | None:
    """Draw a smaller plan that keeps about the fraction `keep_fraction`; None if nothing was removed."""
    if plan.faults and rng.random() < (
        WINDOW_PROBABILITY_LARGE if len(plan.ops) > LARGE_OPS else WINDOW_PROBABILITY
    ):
        smaller = _around_one_fault(plan, rng)
    else:
        mutations = (
            _thin_out, _without_a_range, _fewer_faults, _fewer_keys, _fewer_workers, _closer_together, _joined_faults,
            _fewer_nodes,
        )  # fmt: skip
        smaller = mutations[below(rng, len(mutations))](plan, rng, keep_fraction)
    if _size(smaller) >= _size(plan) and smaller.config.time_limit_s >= plan.config.time_limit_s:
        return None
    # Usually also jitter the times, and add final reads as long as the result is still smaller.
    if rng.random() < 0.8:
        smaller = _jittered(smaller, rng)
    if rng.random() < 0.7:
        with_reads = _with_final_reads(smaller)
        if _size(with_reads) < _size(plan):
            return with_reads
    return smaller


def _size(plan: Plan) -> int:
    return edits.size(plan) + len(plan.nodes)


def _around_one_fault(plan: Plan, rng: random.Random) -> Plan:
    """Keep the steps around the injection or heal of one fault, where most failures happen."""
    event = plan.faults[below(rng, len(plan.faults))]
    moment_ms = event.start_ms if rng.random() < 0.7 else event.stop_ms
    start_ms = max(0, moment_ms - BEFORE_MS[below(rng, len(BEFORE_MS))])
    stop_ms = moment_ms + AFTER_MS[below(rng, len(AFTER_MS))]
    ops = tuple(op for op in plan.ops if start_ms * 1000 <= op.at_us <= stop_ms * 1000)
    faults = tuple(other for other in plan.faults if other.start_ms <= stop_ms and other.stop_ms >= start_ms)
    window = replace(plan, ops=ops, faults=faults)
    last_ms = max(other.stop_ms for other in faults)
    window = edits.with_limit_ms(window, min(edits.limit_ms(plan), max(stop_ms, last_ms)))
    return edits.cut_off_start(window, start_ms)


def _thin_out(plan: Plan, rng: random.Random, keep_fraction: float) -> Plan:
    return replace(plan, ops=tuple(op for op in plan.ops if rng.random() < keep_fraction))


def _without_a_range(plan: Plan, rng: random.Random, keep_fraction: float) -> Plan:
    """Remove a run of consecutive operations."""
    count = len(plan.ops)
    removed_count = max(1, int(count * (1 - keep_fraction)))
    start = below(rng, max(1, count - removed_count + 1))
    return replace(plan, ops=plan.ops[:start] + plan.ops[start + removed_count :])


def _fewer_faults(plan: Plan, rng: random.Random, keep_fraction: float) -> Plan:
    kept = [event.id for event in plan.faults if rng.random() < keep_fraction]
    return edits.keep_faults(plan, kept)


def _fewer_keys(plan: Plan, rng: random.Random, keep_fraction: float) -> Plan:
    keys = dict.fromkeys(op.key for op in (*plan.ops, *plan.final))
    return edits.keep_keys(plan, [key for key in keys if rng.random() < keep_fraction])


def _fewer_workers(plan: Plan, rng: random.Random, keep_fraction: float) -> Plan:
    workers = [worker for worker in range(plan.config.concurrency) if rng.random() < keep_fraction]
    return edits.keep_ops(plan, lambda op: op.worker in workers)


def _fewer_nodes(plan: Plan, rng: random.Random, _keep_fraction: float) -> Plan:
    """Remove one node, unless it is the only one."""
    removed_index = below(rng, len(plan.nodes))
    return edits.keep_nodes(
        plan,
        [node for index, node in enumerate(plan.nodes) if index != removed_index or len(plan.nodes) == 1],
    )


def _joined_faults(plan: Plan, rng: random.Random, _keep_fraction: float) -> Plan:
    """Merge two faults of one kind into one that spans both."""
    pairs = [
        (first, second)
        for index, first in enumerate(plan.faults)
        for second in plan.faults[index + 1 :]
        if type(first.fault) is type(second.fault)
    ]
    if not pairs:
        return plan
    first, second = pairs[below(rng, len(pairs))]
    fault = first.fault if rng.random() < 0.5 else second.fault
    joined = replace(first, fault=fault, stop_ms=max(first.stop_ms, second.stop_ms))
    faults = tuple(joined if event is first else event for event in plan.faults if event is not second)
    return replace(plan, faults=faults)


def _closer_together(plan: Plan, rng: random.Random, keep_fraction: float) -> Plan:
    """Cut off the start, or close a gap."""
    times = edits.instants_ms(plan)
    at_ms = times[below(rng, len(times) - 1)]
    if rng.random() < 0.5:
        return edits.cut_off_start(plan, at_ms)
    later = [time for time in times if time > at_ms]
    return edits.shorten_gap(plan, at_ms, max(1, int((later[0] - at_ms) * (1 - keep_fraction))))


def _jittered(plan: Plan, rng: random.Random) -> Plan:
    shift_max_ms = JITTERS_MS[below(rng, len(JITTERS_MS))]
    ops = _jittered_ops(plan.ops, rng, shift_max_ms)
    faults = []
    for event in plan.faults:
        start_ms = max(0, event.start_ms + round(between(rng, -shift_max_ms, shift_max_ms)))
        stop_ms = max(start_ms + 1, event.stop_ms + round(between(rng, -shift_max_ms, shift_max_ms)))
        faults.append(replace(event, start_ms=start_ms, stop_ms=stop_ms))
    limit_ms = edits.limit_ms(plan) + SLACK_MS
    return edits.with_limit_ms(replace(plan, ops=ops, faults=tuple(faults)), limit_ms)


def _jittered_ops(ops: Sequence[PlannedOp], rng: random.Random, shift_max_ms: float) -> tuple[PlannedOp, ...]:
    shift_max_us = shift_max_ms * 1000
    moved = [
        replace(op, at_us=max(0, op.at_us + int(between(rng, -shift_max_us, shift_max_us)))) for op in ops
    ]
    return tuple(sorted(moved, key=lambda op: op.at_us))


def _with_final_reads(plan: Plan) -> Plan:
    """Add a final read for each remaining key, if there are few."""
    keys = list(dict.fromkeys(op.key for op in plan.ops))
    if len(keys) > FINAL_KEYS_MAX or not all(op.f in ("read", "write", "cas") for op in plan.ops):
        return plan
    final = tuple(PlannedOp(0, i % plan.config.concurrency, "read", key) for i, key in enumerate(keys))
    config = replace(plan.config, recovery_s=min(plan.config.recovery_s, RECOVERY_S_MAX))
    return replace(plan, final=final, config=config)
