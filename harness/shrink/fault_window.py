"""Small random plans from a window of a failing run: a few consecutive faults, and a few operations between them.

Reducing thousands of operations step by step costs a second for each step, and the first step that disturbs the timing
loses the failure. But most failures need little: some faults in the right order, some operations, and a final read. A
plan that is small from the start runs in milliseconds, so thousands can be tried, each with jittered times.

The cause precedes the violation, usually closely. So the draw favours windows that end just before the violation, and
operations on the violation's key.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.harness.config.seeds import below, between, pick
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.record.failure import Failure
from splitbrain.harness.shrink import edits
from splitbrain.nemesis.plan.schedule import FaultEvent

# The size of a candidate.
FAULTS_MAX = 5
OPS_MAX = 9
FINALS_MAX = 3  # final operations, which run after the load and a recovery time
KEYS_MAX = 2
NODES_MIN = 3
EARLIER_PROBABILITY = 0.7  # that the window ends one more fault before the violation
# One value is drawn from each tuple.
LEAD_MS = (0, 20, 60, 150, 300)  # from the start of the window to its first fault
TAIL_MS = (0, 30, 100, 300, 800)  # from the end of its last fault to its end
GAPS_MS = (1, 5, 20, 60, 150, 300)  # what remains of a long idle gap
JITTERS_MS = (0.0, 1.0, 4.0, 15.0, 60.0)  # the largest shift of a step
RECOVERIES_S = (0.0, 0.3, 0.6, 1.2)  # the wait before the final operations


def fault_window(plan: Plan, violations: Sequence[Failure], rng: random.Random) -> Plan:
    """Draw a small plan from a window of a failing plan, whose run had these violations."""
    # Aim at one of the first three violations, preferring the earliest. `below(rng, n)` draws from range(n).
    violation = violations[min(below(rng, 3), below(rng, len(violations)))] if violations else None
    # Choose the faults, a window around them, and the operations.
    faults = _consecutive_faults(plan, violation, rng)
    start_ms = max(0, (faults[0].start_ms if faults else _end_ms(plan, violation)) - pick(rng, LEAD_MS))
    stop_ms = (max(event.stop_ms for event in faults) if faults else start_ms + 300) + pick(rng, TAIL_MS)
    ops = _operations(plan, violation, (start_ms, stop_ms), rng)
    candidate = replace(plan, ops=ops, faults=faults, final=final_ops(plan, ops, rng))
    config = replace(plan.config, recovery_s=pick(rng, RECOVERIES_S))
    candidate = edits.with_limit_ms(replace(candidate, config=config), stop_ms)
    # Move the window to the start, compress and jitter it, and sometimes remove nodes.
    candidate = _without_long_gaps(edits.cut_off_start(candidate, start_ms), rng)
    candidate = _jittered(candidate, pick(rng, JITTERS_MS), rng)
    if len(plan.nodes) > NODES_MIN and rng.random() < 0.5:
        candidate = edits.keep_nodes(candidate, sample(plan.nodes, NODES_MIN, rng))
    return candidate


def _end_ms(plan: Plan, violation: Failure | None) -> int:
    """Return the latest time that can matter: that of the violation, or the end of the load if that is earlier."""
    limit_ms = edits.limit_ms(plan)
    return min(limit_ms, violation.time_ns // 1_000_000) if violation is not None else limit_ms


def _consecutive_faults(plan: Plan, violation: Failure | None, rng: random.Random) -> tuple[FaultEvent, ...]:
    """Draw a few consecutive faults that began before the violation, and drop some of them, but never all."""
    end_ms = _end_ms(plan, violation)
    before = [event for event in plan.faults if event.start_ms <= end_ms]
    if not before:
        return ()
    last = len(before) - 1
    while last > 0 and rng.random() < EARLIER_PROBABILITY:
        last -= 1
    count = 1 + below(rng, FAULTS_MAX)
    chosen = [event for event in before[max(0, last - count + 1) : last + 1] if rng.random() < 0.85]
    return tuple(chosen or before[last : last + 1])


def _operations(
    plan: Plan, violation: Failure | None, span_ms: tuple[int, int], rng: random.Random
) -> tuple[PlannedOp, ...]:
    """Take operations of a few keys from the window; if it has too few, move nearby ones into it."""
    start_us, stop_us = span_ms[0] * 1000, span_ms[1] * 1000
    inside = [op for op in plan.ops if start_us <= op.at_us <= stop_us]
    keys = list(dict.fromkeys(op.key for op in (inside or plan.ops)))
    chosen_keys = sample(keys, min(len(keys), 1 + below(rng, KEYS_MAX)), rng)
    if violation is not None and rng.random() < 0.6:
        chosen_keys = (violation.key, *chosen_keys[1:])
    eligible = [op for op in inside if op.key in chosen_keys]
    if len(eligible) < 3 or rng.random() < 0.3:
        # The operations that are closest to the middle of the window get random times inside it.
        near = sorted(
            (op for op in plan.ops if op.key in chosen_keys),
            key=lambda op: abs(2 * op.at_us - start_us - stop_us),  # twice the distance from the middle
        )[: 2 * OPS_MAX]
        times = sorted(int(between(rng, start_us, stop_us)) for _ in near)
        near.sort(key=lambda op: op.at_us)
        eligible = [replace(op, at_us=at_us) for op, at_us in zip(near, times, strict=True)]
    count = min(len(eligible), 1 + below(rng, OPS_MAX))
    return tuple(sorted(sample(eligible, count, rng), key=lambda op: op.at_us))


def final_ops(plan: Plan, ops: Sequence[PlannedOp], rng: random.Random) -> tuple[PlannedOp, ...]:
    """Draw a few of the plan's final operations on the keys of these operations; sometimes none."""
    keys = [op.key for op in ops]
    eligible = [op for op in plan.final if op.key is None or op.key in keys]
    return tuple(sample(eligible, min(len(eligible), FINALS_MAX), rng)) if rng.random() < 0.85 else ()


def sample(items: Sequence[Any], count: int, rng: random.Random) -> tuple[Any, ...]:
    """Draw `count` of the items, keeping their order."""
    left = list(range(len(items)))
    while len(left) > count:
        del left[below(rng, len(left))]
    return tuple(items[index] for index in left)


def _without_long_gaps(plan: Plan, rng: random.Random) -> Plan:
    for _ in range(FAULTS_MAX):
        gaps = [gap for gap in edits.gaps(plan) if gap.length_ms > 300]
        if not gaps or rng.random() < 0.3:
            break
        length_ms, at_ms = gaps[below(rng, len(gaps))]
        plan = edits.shorten_gap(plan, at_ms, length_ms - pick(rng, GAPS_MS))
    return plan


def _jittered(plan: Plan, shift_max_ms: float, rng: random.Random) -> Plan:
    """Move every step by up to `shift_max_ms` in either direction."""
    shift_max_us = shift_max_ms * 1000
    ops = tuple(
        sorted(
            (
                replace(op, at_us=max(0, op.at_us + int(between(rng, -shift_max_us, shift_max_us))))
                for op in plan.ops
            ),
            key=lambda op: op.at_us,
        )
    )
    faults = []
    for event in plan.faults:
        start_ms = max(0, event.start_ms + round(between(rng, -shift_max_ms, shift_max_ms)))
        length_ms = event.stop_ms - event.start_ms + round(between(rng, -shift_max_ms, shift_max_ms))
        faults.append(replace(event, start_ms=start_ms, stop_ms=start_ms + max(1, length_ms)))
    limit_ms = edits.limit_ms(plan) + int(shift_max_ms)
    return edits.with_limit_ms(replace(plan, ops=ops, faults=tuple(faults)), limit_ms)
