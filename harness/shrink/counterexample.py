"""Aggressive candidates for real nodes, built from the checker's counterexample.

Delta debugging needs too many runs, but the counterexample already names the few operations that contradict each other.
The first candidate keeps only these and the first operation of each of their clients, which opened the connection to
some node. Each cas becomes a write, because the value that it expects is no longer written. Later candidates keep more
operations of the same keys.

All steps keep their times. Final reads start when the load ends, so if one of them went wrong, the last operation of
its key stays too.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers import Op
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.record.results import Results
from splitbrain.harness.shrink import edits
from splitbrain.harness.verdict.violations import Violation

REACH_BACK_MS = 20_000  # how long a fault may be over before the first operation that matters


def candidates(
    plan: Plan, lines: Sequence[Op], result: Results | None, violation: Violation
) -> Iterator[tuple[str, Plan]]:
    """Yield much smaller plans with their descriptions, the smallest first."""
    done = planned_by_index(plan, lines)
    named_at = (*contradicting(result), *_invocation_of(lines, violation), *_missing_add(lines, violation))
    shown = {at: done[at] for at in named_at if at in done}
    if not shown:
        return
    keys = {key for op in shown.values() for key in keys_of(op)}
    workers = {op.worker for op in shown.values()}
    firsts = {worker: next(op for op in plan.ops if op.worker == worker) for worker in _busy(plan, workers)}
    named = [op for op in (*shown.values(), *firsts.values()) if op in plan.ops]
    near = _with_faults_near(plan, min(op.at_us for op in named) if named else 0, violation)
    if violation.time_ns > plan.config.time_limit_s * 1e9:
        named += [op for op in plan.ops if keys & keys_of(op)][-1:]

    def keeping(of: Plan, keep: Callable[[PlannedOp], bool]) -> Plan:
        final = tuple(op for op in of.final if not keys_of(op) or keys & keys_of(op))
        return replace(
            of, ops=tuple(op for op in of.ops if keep(op)), final=final, liveness=None,
            config=replace(of.config, liveness=False),
        )  # fmt: skip

    chosen = set(map(id, named))
    yield (
        "keep only the counterexample",
        edits.writes_for_cas(keeping(near, lambda op: id(op) in chosen)),
    )
    yield (
        "keep the counterexample's clients and keys",
        keeping(near, lambda op: op.worker in workers and bool(keys & keys_of(op))),
    )
    yield "keep the counterexample's keys", keeping(near, lambda op: bool(keys & keys_of(op)))
    if near != plan:
        yield (
            "keep the counterexample's keys, and all faults",
            keeping(plan, lambda op: bool(keys & keys_of(op))),
        )


def planned_by_index(plan: Plan, lines: Sequence[Op]) -> dict[int, PlannedOp]:
    """Map the index of each invocation to its planned operation.

    Each worker performs its operations in order; with `Plan.shares_operations`, all take them from one queue.
    """
    queues = 1 if plan.shares_operations else plan.config.concurrency
    left: dict[int, deque[PlannedOp]] = {}
    for op in plan.ops:
        left.setdefault(op.worker % queues, deque()).append(op)
    final = {(op.f, op.key): op for op in plan.final}
    limit_ns = plan.config.time_limit_s * 1e9
    found: dict[int, PlannedOp] = {}
    for line in lines:
        if line.type != "invoke" or not isinstance(line.process, int):
            continue
        pending = left.get(line.process % queues)
        planned = pending.popleft() if pending and line.time_ns < limit_ns else final.get((line.f, line.key))
        if planned is not None:
            found[line.index] = planned
    return found


def contradicting(result: Results | None) -> list[int]:
    """Return the indexes of the invocations in the counterexamples."""
    figures = (check.figure or {} for check in (result.checks.values() if result else ()))
    return [box["index"] for figure in figures for box in figure.get("boxes", ())]


def _invocation_of(lines: Sequence[Op], violation: Violation) -> list[int]:
    end = min(violation.index, len(lines) - 1)
    process = lines[end].process if lines else None
    at = next((at for at in range(end, -1, -1) if _is_call(lines[at], process)), None)
    return [] if at is None else [lines[at].index]


def _missing_add(lines: Sequence[Op], violation: Violation) -> list[int]:
    """Find the first acknowledged add whose element is missing from the failing read."""
    read = lines[violation.index] if violation.index < len(lines) else None
    if read is None or read.type != "ok" or not isinstance(read.value, list | tuple):
        return []
    seen, invocation = list(map(repr, read.value)), _invocation_of(lines, violation)
    begun: dict[Any, int] = {}
    for line in lines[: invocation[0] if invocation else 0]:
        if line.type == "invoke" and line.key == read.key:
            begun[line.process] = line.index
            continue
        at = begun.pop(line.process, None)
        value = lines[at].value if at is not None else None
        if at is not None and line.type == "ok" and _is_plain(value) and repr(value) not in seen:
            return [at]
    return []


def _is_call(line: Op, process: Any) -> bool:
    return line.type == "invoke" and line.process == process


def keys_of(op: PlannedOp) -> frozenset[Any]:
    """Return the keys of an operation or a transaction."""
    if op.key is not None:
        return frozenset({op.key})
    parts = op.value if isinstance(op.value, list | tuple) else ()
    return frozenset(
        part[1] for part in parts if isinstance(part, list | tuple) and len(part) == 3 and _is_plain(part[1])
    )


def _is_plain(key: Any) -> bool:
    return isinstance(key, str | int)


def _busy(plan: Plan, workers: Collection[int]) -> set[int]:
    return {op.worker for op in plan.ops} & set(workers)


def _with_faults_near(plan: Plan, first_us: int, violation: Violation) -> Plan:
    """Keep the faults that were active between shortly before the first operation and the violation."""
    from_ms, to_ms = first_us // 1000 - REACH_BACK_MS, violation.time_ns // 1_000_000
    faults = tuple(event for event in plan.faults if event.stop_ms >= from_ms and event.start_ms <= to_ms)
    return replace(plan, faults=faults)
