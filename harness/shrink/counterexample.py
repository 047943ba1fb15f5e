"""Aggressive candidates for real nodes, built from the checker's counterexample.

Delta debugging needs too many runs, but the counterexample already names the few operations that contradict each other.
The first candidate keeps only these and the first operation of each of their clients, which opened the connection to
some node. Each cas becomes a write, because the value that it expects is no longer written. Later candidates keep more
operations of the same keys.

On real nodes, operations get the times and the clients that they had. The one that went wrong was often the first
after a failover, which may take longer in the next run, so it is repeated a few times. Writes that a fault interrupted
stay too: they may take effect much later, and no checker names them. Each candidate is first tried with only the faults
around the counterexample, and without the time before them.

Otherwise all steps keep their times. Final reads start when the load ends, so if one of them went wrong, the last
operation of its key stays too.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import paired_places
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.components import resolve
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.record.failure import Failure
from splitbrain.harness.record.results import Results
from splitbrain.harness.shrink import edits
from splitbrain.harness.verdict.linearizable import check_model
from splitbrain.nemesis.plan.schedule import FaultEvent

REACH_BACK_MS = 20_000  # how long a fault may be over before the first operation that matters
NEAR_MS = 3_000  # the same, for the most aggressive candidates
LEAD_IN_MS = 1_000
TAIL_MS = 8_000  # a write that a final read misses was usually lost this soon
REPEATS_MS = (500, 1_500, 3_000)
RECENT_WRITES, INTERRUPTED_WRITES = 6, 3


def candidates(
    plan: Plan,
    lines: Sequence[Op],
    result: Results | None,
    violation: Failure,
    positions: Mapping[int, int] | None = None,
) -> Iterator[tuple[str, Plan]]:
    """Yield much smaller plans with their descriptions, the smallest first; see `planned_by_index`."""
    done = planned_by_index(plan, lines, positions)
    if positions:
        plan = replace(plan, ops=tuple(done[index] for index in sorted(positions) if index in done))
    if violation.inside:
        yield from _for_node_failure(plan, violation)
        return
    if missing := _missing_add(lines, violation):
        violation = _first_miss(lines, violation, missing[0])
    failing = _invocation_of(lines, violation)
    named_at = (*_contradicting_on_key(plan, lines, result, violation), *failing, *missing)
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

    if positions and failing and failing[0] in done:
        wrong, of_keys = done[failing[0]], keeping(plan, lambda op: bool(keys & keys_of(op)))
        writes = [at for at in _acknowledged(lines, failing[0]) if at in done and keys & keys_of(done[at])]
        if needed := {*shown, *writes[-RECENT_WRITES:]} & positions.keys():
            faults = _faults_since(plan, done[min(needed)].at_us // 1000)
            pending = (at for at in _interrupted(lines[: failing[0]], faults) if at in positions)
            needed.update([at for at in pending if keys & keys_of(done[at])][-INTERRUPTED_WRITES:])
            core = replace(of_keys, ops=tuple(done[at] for at in sorted(needed)))
            yield from _windows(_around(core, wrong, violation), of_keys, result)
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


def _windows(small: Plan, of_keys: Plan, result: Results | None) -> Iterator[tuple[str, Plan]]:
    """Yield ever longer parts of the plan of a counterexample, and then one with all operations of its keys."""
    start_ms, end_ms = small.ops[0].at_us // 1000, small.ops[-1].at_us // 1000 + TAIL_MS
    for plan in [edits.clipped(small, end_ms), small] if end_ms < edits.limit_ms(small) else [small]:
        yield "keep the counterexample and its faults", _from(plan, start_ms, result)
        if _from(plan, start_ms) != _from(plan, start_ms, result):  # another node leads, which may not matter
            yield "keep the counterexample and its nodes", edits.without_roles(_from(plan, start_ms))
        yield "keep the counterexample, and all earlier faults", plan
    of_keys = edits.until(of_keys, min(edits.limit_ms(of_keys), edits.limit_ms(small)))
    yield "keep the counterexample's keys and faults", _from(of_keys, start_ms, result)


def _for_node_failure(plan: Plan, violation: Failure) -> Iterator[tuple[str, Plan]]:
    """Yield plans with one fault of each kind in turn, then with all. Such a failure rarely needs many operations."""
    end_ms = violation.time_ns // 1_000_000
    faults = tuple(event for event in plan.faults if event.start_ms <= end_ms)
    latest = {event.kind: event for event in faults}
    for event in sorted(latest.values(), key=lambda event: -event.start_ms):
        alone = edits.clipped(
            replace(plan, faults=(event,)), min(edits.limit_ms(plan), event.stop_ms + NEAR_MS)
        )
        yield "keep one fault", _thinned(_from(alone, event.start_ms))
    yield "keep a few operations", _thinned(replace(plan, faults=faults))


def _thinned(plan: Plan) -> Plan:
    """Keep the first and the last operation of each kind, and one final operation."""
    ops = [op for op in plan.ops if op.at_us < 1000 * edits.limit_ms(plan)]
    ends = {id(op) for order in (ops, ops[::-1]) for op in {op.f: op for op in order}.values()}
    return replace(plan, ops=tuple(op for op in ops if id(op) in ends), final=plan.final[:1])


def _around(plan: Plan, wrong: PlannedOp, violation: Failure) -> Plan:
    """Turn each cas but the wrong one into a write, repeat the wrong operation, and end the plan soon after."""
    others = edits.writes_for_cas(edits.keep_ops(plan, lambda op: op is not wrong))
    if len(others.ops) == len(
        plan.ops
    ):  # a final read went wrong, which starts when the last fault is healed
        return edits.with_limit_ms(
            others, max([op.at_us // 1000 + 1 for op in plan.ops] + [one.stop_ms for one in plan.faults])
        )
    delays_ms = (0, *REPEATS_MS) if wrong.is_read or wrong.f == "cas" else (0,)
    repeats = [replace(wrong, at_us=wrong.at_us + 1000 * delay_ms) for delay_ms in delays_ms]
    ops = tuple(sorted([*others.ops, *repeats], key=lambda op: op.at_us))
    faults = tuple(event for event in plan.faults if event.start_ms <= violation.time_ns // 1_000_000)
    return edits.clipped(
        replace(plan, ops=ops, faults=faults, reads_every_node=False), ops[-1].at_us // 1000 + LEAD_IN_MS
    )


def _from(plan: Plan, start_ms: int, result: Results | None = None) -> Plan:
    """Remove the faults that were over well before this time, and the part of the run before the others."""
    faults = _faults_since(plan, start_ms)
    first_ms = min([start_ms, *(event.start_ms for event in faults)])
    later = edits.cut_off_start(replace(plan, faults=faults), max(0, first_ms - LEAD_IN_MS))
    return _with_client_roles(later, result)


def _faults_since(plan: Plan, start_ms: int) -> tuple[FaultEvent, ...]:
    return tuple(event for event in plan.faults if event.stop_ms >= start_ms - NEAR_MS)


def _with_client_roles(plan: Plan, result: Results | None) -> Plan:
    """Move the clients of a plan that lacks the first faults of this run, so that their nodes keep their roles.

    Without those faults the first leader stays in office. The other faults follow it (`harness.run.roles`), and would
    miss the nodes of the clients that they hit before.
    """
    if result is None or not plan.faults or plan.faults[0].leader is None:
        return plan
    leaders = {one.id: one.leader for one in result.fault_events if one.leader in plan.nodes}
    first, later = next(iter(leaders.values()), None), leaders.get(plan.faults[0].id)
    return edits.swap_homes(plan, first, later) if first and later else plan


def _interrupted(lines: Sequence[Op], faults: Sequence[FaultEvent]) -> list[int]:
    """Return the invocations of the indeterminate writes that were in flight when one of these faults began."""
    return sorted(
        at
        for at, end in paired_places(History(lines))
        if lines[at].f != "read"
        and (end is None or lines[end].type == "info")
        and any(
            lines[at].time_ns // 10**6 <= one.start_ms <= lines[end or -1].time_ns / 1e6 for one in faults
        )
    )


def _acknowledged(lines: Sequence[Op], end: int) -> list[int]:
    """Return the invocations of the operations other than reads that had succeeded before this index."""
    pairs = paired_places(History(lines[:end]))
    return [
        at for at, ended in pairs if ended is not None and lines[ended].type == "ok" and lines[at].f != "read"
    ]


def _contradicting_on_key(
    plan: Plan, lines: Sequence[Op], result: Results | None, violation: Failure
) -> list[int]:
    """Return the invocations of a counterexample for this violation; the stored one may be for another key."""
    stored, model = contradicting(result), resolve(plan.config).model
    if model is None or violation.key is None or all(lines[at].key == violation.key for at in stored):
        return stored
    own = [line for line in lines if line.key == violation.key]
    check = check_model([replace(line, index=at) for at, line in enumerate(own)], model, confirm="none")
    return [own[box["index"]].index for box in check.details.get("figure", {}).get("boxes", ())]


def planned_by_index(
    plan: Plan, lines: Sequence[Op], positions: Mapping[int, int] | None = None
) -> dict[int, PlannedOp]:
    """Map the index of each invocation to its planned operation.

    With the recorded `positions` (`harness.record.performed`), each has the time and the worker that it really had.
    """
    if not positions:
        return _inferred(plan, lines)
    final = {repr((op.f, op.key, op.value)): op for op in plan.final}
    found = {}
    for line in lines:
        if line.type != "invoke" or not isinstance(line.process, int):
            continue
        if 0 <= positions.get(line.index, -1) < len(plan.ops):
            worker = line.process % plan.config.concurrency
            found[line.index] = replace(
                plan.ops[positions[line.index]], at_us=line.time_ns // 1000, worker=worker
            )
        elif (op := final.get(repr((line.f, line.key, line.value)))) is not None:
            found[line.index] = op
    return found


def _inferred(plan: Plan, lines: Sequence[Op]) -> dict[int, PlannedOp]:
    """Map invocations by their order: each worker has a queue, or with `Plan.shares_operations` all have one."""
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


def _invocation_of(lines: Sequence[Op], violation: Failure) -> list[int]:
    end = min(violation.index, len(lines) - 1)
    process = lines[end].process if lines else None
    at = next((at for at in range(end, -1, -1) if _is_call(lines[at], process)), None)
    return [] if at is None else [lines[at].index]


def _missing_add(lines: Sequence[Op], violation: Failure) -> list[int]:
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


def _first_miss(lines: Sequence[Op], violation: Failure, add: int) -> Failure:
    """Move a violation back to the read from which on an element is missing; a checker names the last such read."""
    first = last = lines[violation.index]
    ends = {at: end for at, end in paired_places(History(lines[: last.index])) if end is not None}
    for at, end in sorted(ends.items(), reverse=True):
        read = lines[end]
        if at > ends[add] and (read.type, read.f, read.key) == ("ok", last.f, last.key):
            if not isinstance(read.value, list | tuple) or lines[add].value in read.value:
                break
            first = read
    return dataclasses.replace(violation, index=first.index, time_ns=first.time_ns)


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


def _with_faults_near(plan: Plan, first_us: int, violation: Failure) -> Plan:
    """Keep the faults that were active between shortly before the first operation and the violation."""
    from_ms, to_ms = first_us // 1000 - REACH_BACK_MS, violation.time_ns // 1_000_000
    faults = tuple(event for event in plan.faults if event.stop_ms >= from_ms and event.start_ms <= to_ms)
    return replace(plan, faults=faults)
