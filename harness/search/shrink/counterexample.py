"""Aggressive shrink candidates for real nodes, built from the checker's counterexample.

Delta debugging needs too many runs, but the counterexample already names the few operations that contradict each other.
Candidates keep little more than those. Each cas becomes a write, because the value that it expects is no longer
written. The failing operation is the one that revealed the violation. Final reads are those after the load has ended.

There are two families of candidates, and each goes from small to large:

1. Candidates *at recorded times* need to know which planned operation each invocation was (`positions`). Operations
   get the times and the clients that they really had. The failing operation was often the first after a failover,
   which may take longer in the next run, so it is repeated a few times. The latest acknowledged writes stay. So do
   writes that a fault interrupted: they may take effect much later, and no checker names them. Each candidate is first
   tried with only the faults around the counterexample, and without the time before them.
2. In candidates *at planned times*, all steps keep their times. The first candidate has the counterexample and the
   first operation of each of its clients, which opened the connection to some node. Later ones keep more operations
   of the same keys. If a final read failed, the load's last operation on those keys stays too, because final reads
   start when the load ends.

Throughout, `history` is the list of the failing run's events, and an invocation is given by its index in that list.
`positions` maps such an index to the operation's index in `Plan.ops`. A checker reports its counterexample as a
`figure`, whose `boxes` are the operations.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import paired_places
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.performed import as_invoked
from splitbrain.harness.store.results import Results
from splitbrain.nemesis.plan.schedule import FaultEvent

#: A candidate at planned times keeps the faults that ended at most this long before its first operation.
REACH_BACK_MS = 20_000
NEAR_MS = 3_000  # the same limit for a candidate at recorded times
LEAD_IN_MS = 1_000  # idle time that is left before the first step and after the last
TAIL_MS = 8_000  # a write that a final read misses was usually lost within this time
REPEATS_MS = (500, 1_500, 3_000)  # the delays of the repetitions of the failing operation
RECENT_WRITES, INTERRUPTED_WRITES = 6, 3  # how many of each a candidate at recorded times keeps


@dataclasses.dataclass(frozen=True)
class _Counterexample:
    """The few operations of a run that contradict each other.

    Attributes:
        violation: the failure that they show.
        failing_index: the invocation of the failing operation, if there is one.
        ops: the planned operations, by the index of their invocation.
        keys: the keys of those operations.
    """

    violation: Failure
    failing_index: int | None
    ops: dict[int, PlannedOp]
    keys: frozenset[Any]

    def shares_key(self, op: PlannedOp) -> bool:
        """Whether the operation uses one of the counterexample's keys."""
        return bool(self.keys & keys_of(op))

    def restrict(self, plan: Plan, *, keep: Callable[[PlannedOp], bool]) -> Plan:
        """Return the plan with only those operations of the load that `keep` accepts.

        The liveness check is dropped too, and so are the final operations on keys outside the counterexample.
        """
        final = tuple(op for op in plan.final if not keys_of(op) or self.shares_key(op))
        ops = tuple(op for op in plan.ops if keep(op))
        return replace(plan, ops=ops, final=final, liveness=None, config=replace(plan.config, liveness=False))


def candidates(
    plan: Plan,
    history: Sequence[Op],
    result: Results | None,
    violation: Failure,
    positions: Mapping[int, int] | None = None,
) -> Iterator[tuple[str, Plan]]:
    """Yield much smaller plans with their descriptions, the smallest first; see `planned_by_index`."""
    planned = planned_by_index(plan, history, positions)
    if positions:
        plan = replace(plan, ops=tuple(planned[index] for index in sorted(positions) if index in planned))
    if violation.inside:  # a crash or a broken invariant, which has no counterexample
        yield from _for_node_failure(plan, violation)
        return
    counterexample = _find_counterexample(plan, history, result, violation, planned)
    if not counterexample.ops:
        return
    if positions:
        yield from _candidates_at_recorded_times(plan, counterexample, history, result, planned, positions)
    yield from _candidates_at_planned_times(plan, counterexample)


def _find_counterexample(
    plan: Plan,
    history: Sequence[Op],
    result: Results | None,
    violation: Failure,
    planned: Mapping[int, PlannedOp],
) -> _Counterexample:
    """Collect the operations that the checker names, the failing operation, and an add that the failing read lacks."""
    violation, missing_add_index = _first_miss(history, violation)
    failing_index = _failing_invocation(history, violation)
    invocations = (*_contradicting_on_key(plan, history, result, violation), failing_index, missing_add_index)
    ops = {index: planned[index] for index in invocations if index is not None and index in planned}
    keys = frozenset(key for op in ops.values() for key in keys_of(op))
    return _Counterexample(violation, failing_index, ops, keys)


def _candidates_at_recorded_times(
    plan: Plan,
    counterexample: _Counterexample,
    history: Sequence[Op],
    result: Results | None,
    planned: Mapping[int, PlannedOp],
    positions: Mapping[int, int],
) -> Iterator[tuple[str, Plan]]:
    """Yield plans with the counterexample, and the latest acknowledged and interrupted writes on its keys."""
    failing_index = counterexample.failing_index
    if failing_index is None or failing_index not in planned:
        return
    same_keys = counterexample.restrict(plan, keep=counterexample.shares_key)
    acknowledged = [
        index
        for index in _acknowledged_writes(history, failing_index)
        if index in planned and counterexample.shares_key(planned[index])
    ]
    # Only the operations of the load have positions, so this leaves out the final reads.
    needed = {*counterexample.ops, *acknowledged[-RECENT_WRITES:]} & positions.keys()
    if not needed:
        return
    faults = _faults_since(plan, planned[min(needed)].at_us // 1000)
    interrupted = [
        index
        for index in _interrupted_writes(history[:failing_index], faults)
        if index in positions and counterexample.shares_key(planned[index])
    ]
    needed.update(interrupted[-INTERRUPTED_WRITES:])
    minimal = replace(same_keys, ops=tuple(planned[index] for index in sorted(needed)))
    minimal = _around_failing_op(minimal, planned[failing_index], counterexample.violation)
    yield from _growing_candidates(minimal, same_keys, result)


def _candidates_at_planned_times(plan: Plan, counterexample: _Counterexample) -> Iterator[tuple[str, Plan]]:
    """Yield plans whose steps keep their times: first the counterexample, then ever more operations on its keys."""
    violation, shares_key = counterexample.violation, counterexample.shares_key
    workers = {op.worker for op in counterexample.ops.values()}
    first_ops = [
        next(op for op in plan.ops if op.worker == worker) for worker in _workers_with_ops(plan, workers)
    ]
    essential_ops = [op for op in (*counterexample.ops.values(), *first_ops) if op in plan.ops]
    with_near_faults = _with_faults_near(plan, min((op.at_us for op in essential_ops), default=0), violation)
    if violation.time_ns > plan.config.time_limit_s * 1e9:  # a final read failed
        essential_ops += [op for op in plan.ops if shares_key(op)][-1:]
    essential_ids = set(map(id, essential_ops))

    essential = counterexample.restrict(with_near_faults, keep=lambda op: id(op) in essential_ids)
    yield "keep only the counterexample", edits.writes_for_cas(essential)
    yield (
        "keep the counterexample's clients and keys",
        counterexample.restrict(with_near_faults, keep=lambda op: op.worker in workers and shares_key(op)),
    )
    yield "keep the counterexample's keys", counterexample.restrict(with_near_faults, keep=shares_key)
    if with_near_faults != plan:
        yield "keep the counterexample's keys, and all faults", counterexample.restrict(plan, keep=shares_key)


def _growing_candidates(minimal: Plan, same_keys: Plan, result: Results | None) -> Iterator[tuple[str, Plan]]:
    """Yield ever longer parts of the counterexample's plan, then a plan with all operations on its keys."""
    start_ms, end_ms = minimal.ops[0].at_us // 1000, minimal.ops[-1].at_us // 1000 + TAIL_MS
    # Each plan is tried first without its long tail, if it has one.
    for plan in [edits.clipped(minimal, end_ms), minimal] if end_ms < edits.limit_ms(minimal) else [minimal]:
        yield "keep the counterexample and its faults", _starting_near(plan, start_ms, result)
        # With `result`, clients move to other nodes if the leader differs. If they did, also try the original nodes.
        if _starting_near(plan, start_ms) != _starting_near(plan, start_ms, result):
            yield "keep the counterexample and its nodes", edits.without_roles(_starting_near(plan, start_ms))
        yield "keep the counterexample, and all earlier faults", plan
    same_keys = edits.until(same_keys, min(edits.limit_ms(same_keys), edits.limit_ms(minimal)))
    yield "keep the counterexample's keys and faults", _starting_near(same_keys, start_ms, result)


def _for_node_failure(plan: Plan, violation: Failure) -> Iterator[tuple[str, Plan]]:
    """Yield plans for a crash or a broken invariant, which rarely needs many operations.

    The first ones have only the latest fault of one kind. The next has the last faults with their whole load, because
    a crash may need operations in flight. The last plan has all faults up to the violation.
    """
    end_ms = violation.time_ns // 1_000_000
    faults = tuple(event for event in plan.faults if event.start_ms <= end_ms)
    latest = {event.kind: event for event in faults}
    for event in sorted(latest.values(), key=lambda event: -event.start_ms):
        alone = edits.clipped(
            replace(plan, faults=(event,)), min(edits.limit_ms(plan), event.stop_ms + NEAR_MS)
        )
        yield "keep one fault", _thinned(_starting_near(alone, event.start_ms))
    if faults:
        until_violation = edits.until(
            replace(plan, faults=faults), min(edits.limit_ms(plan), end_ms + LEAD_IN_MS)
        )
        yield (
            "keep the last faults and their load",
            _starting_near(until_violation, max(event.start_ms for event in faults)),
        )
    yield "keep a few operations", _thinned(replace(plan, faults=faults))


def _thinned(plan: Plan) -> Plan:
    """Keep the first and the last operation of each kind, and one final operation."""
    ops = [op for op in plan.ops if op.at_us < 1000 * edits.limit_ms(plan)]
    last_of_kind = {op.f: op for op in ops}
    first_of_kind = {op.f: op for op in reversed(ops)}
    kept_ids = {id(op) for op in (*last_of_kind.values(), *first_of_kind.values())}
    return replace(plan, ops=tuple(op for op in ops if id(op) in kept_ids), final=plan.final[:1])


def _around_failing_op(plan: Plan, failing_op: PlannedOp, violation: Failure) -> Plan:
    """Turn each cas but the failing one into a write, repeat the failing operation, and end the plan soon after."""
    others = edits.writes_for_cas(edits.keep_ops(plan, lambda op: op is not failing_op))
    is_final_read = len(others.ops) == len(plan.ops)  # the failing operation was not in the load
    if is_final_read:  # final reads follow the load, so end it with the last operation or heal
        return edits.with_limit_ms(
            others, max([op.at_us // 1000 + 1 for op in plan.ops] + [fault.stop_ms for fault in plan.faults])
        )
    delays_ms = (0, *REPEATS_MS) if failing_op.is_read or failing_op.f == "cas" else (0,)
    repeats = [replace(failing_op, at_us=failing_op.at_us + 1000 * delay_ms) for delay_ms in delays_ms]
    ops = tuple(sorted([*others.ops, *repeats], key=lambda op: op.at_us))
    faults = tuple(event for event in plan.faults if event.start_ms <= violation.time_ns // 1_000_000)
    return edits.clipped(
        replace(plan, ops=ops, faults=faults, reads_every_node=False), ops[-1].at_us // 1000 + LEAD_IN_MS
    )


def _starting_near(plan: Plan, start_ms: int, result: Results | None = None) -> Plan:
    """Drop the faults that ended well before `start_ms`, and cut off the idle start of the remaining plan.

    With the run's `result`, also reassign the clients; see `_with_client_roles`.
    """
    faults = _faults_since(plan, start_ms)
    first_ms = min([start_ms, *(event.start_ms for event in faults)])
    later = edits.cut_off_start(replace(plan, faults=faults), max(0, first_ms - LEAD_IN_MS))
    return _with_client_roles(later, result)


def _faults_since(plan: Plan, start_ms: int) -> tuple[FaultEvent, ...]:
    return tuple(event for event in plan.faults if event.stop_ms >= start_ms - NEAR_MS)


def _with_client_roles(plan: Plan, result: Results | None) -> Plan:
    """Reassign clients to nodes in a plan whose first faults were removed, so that each client's node keeps its role.

    Without those faults the run's first leader stays in office. The remaining faults are aimed by role
    (`harness.run.faults.roles`), so they now hit other nodes. The clients of the first leader and of the leader at the
    first remaining fault swap nodes, so that the faults affect the same clients as before. A recording does that when
    it starts.
    """
    if result is None or plan.is_recording or not plan.faults or plan.faults[0].leader is None:
        return plan
    leaders = {fault.id: fault.leader for fault in result.fault_events if fault.leader in plan.nodes}
    first_leader, later_leader = next(iter(leaders.values()), None), leaders.get(plan.faults[0].id)
    return edits.swap_homes(plan, first_leader, later_leader) if first_leader and later_leader else plan


def _interrupted_writes(history: Sequence[Op], faults: Sequence[FaultEvent]) -> list[int]:
    """Return the invocations of the indeterminate writes that were in flight when one of these faults began."""
    # A write without a completion (`end` is None) counts as in flight until the history's last event.
    return sorted(
        start
        for start, end in paired_places(History(history))
        if history[start].f != "read"
        and (end is None or history[end].type == "info")
        and any(
            history[start].time_ns // 10**6 <= fault.start_ms <= history[end or -1].time_ns / 1e6
            for fault in faults
        )
    )


def _acknowledged_writes(history: Sequence[Op], end: int) -> list[int]:
    """Return the invocations of the operations other than reads that had succeeded before this index."""
    pairs = paired_places(History(history[:end]))
    return [
        start
        for start, ended in pairs
        if ended is not None and history[ended].type == "ok" and history[start].f != "read"
    ]


def _contradicting_on_key(
    plan: Plan, history: Sequence[Op], result: Results | None, violation: Failure
) -> list[int]:
    """Return the invocations of a counterexample for this violation; the stored one may be for another key."""
    stored, model = contradicting(result), resolve(plan.config).model
    if model is None or violation.key is None or all(history[index].key == violation.key for index in stored):
        return stored
    # Check this key alone. Its events are renumbered for the checker, so the indexes must be translated back.
    key_events = [entry for entry in history if entry.key == violation.key]
    check = check_model(
        [replace(entry, index=index) for index, entry in enumerate(key_events)], model, confirm="none"
    )
    return [key_events[box["index"]].index for box in check.details.get("figure", {}).get("boxes", ())]


def planned_by_index(
    plan: Plan, history: Sequence[Op], positions: Mapping[int, int] | None = None
) -> dict[int, PlannedOp]:
    """Map the index of each invocation to its planned operation.

    With the recorded `positions` (`harness.store.performed`), each has the time and the worker that it really had.
    """
    if not positions:
        return _inferred(plan, history)
    final = {repr((op.f, op.key, op.value)): op for op in plan.final}
    final_ops = {
        entry.index: op
        for entry in history
        if entry.type == "invoke" and (op := final.get(repr((entry.f, entry.key, entry.value)))) is not None
    }
    return final_ops | as_invoked(plan, history, positions)


def _inferred(plan: Plan, history: Sequence[Op]) -> dict[int, PlannedOp]:
    """Map invocations to planned operations by their order, for a run without recorded positions.

    Each worker takes its operations from its own queue; with `Plan.shares_operations` all workers share one queue.
    """
    queues = 1 if plan.shares_operations else plan.config.concurrency
    remaining: dict[int, deque[PlannedOp]] = {}
    for op in plan.ops:
        remaining.setdefault(op.worker % queues, deque()).append(op)
    final = {(op.f, op.key): op for op in plan.final}
    limit_ns = plan.config.time_limit_s * 1e9
    planned_ops: dict[int, PlannedOp] = {}
    for entry in history:
        if entry.type != "invoke" or not isinstance(entry.process, int):
            continue
        pending = remaining.get(entry.process % queues)
        planned = (
            pending.popleft() if pending and entry.time_ns < limit_ns else final.get((entry.f, entry.key))
        )
        if planned is not None:
            planned_ops[entry.index] = planned
    return planned_ops


def contradicting(result: Results | None) -> list[int]:
    """Return the indexes of the invocations in the counterexamples."""
    figures = (check.figure or {} for check in (result.checks.values() if result else ()))
    return [box["index"] for figure in figures for box in figure.get("boxes", ())]


def _failing_invocation(history: Sequence[Op], violation: Failure) -> int | None:
    """Return the invocation of the failing operation, if there is one."""
    end = min(violation.index, len(history) - 1)
    process = history[end].process if history else None
    index = next((index for index in range(end, -1, -1) if _is_invocation(history[index], process)), None)
    return None if index is None else history[index].index


def _first_miss(history: Sequence[Op], violation: Failure) -> tuple[Failure, int | None]:
    """If the failing read lacks an acknowledged element, return the first read that does, and the add's invocation.

    A checker names the last such read, but an earlier one allows a shorter plan. `Failure.operations` cannot supply the
    add: it belongs to one key, and a user's checker need not name any operation.
    """
    last = history[violation.index] if violation.index < len(history) else None
    if last is None or last.type != "ok" or not isinstance(last.value, list | tuple):
        return violation, None
    acknowledged = {
        start: end
        for start, end in paired_places(History(history[: last.index]))
        if end is not None and (history[end].type, history[start].key) == ("ok", last.key)
    }
    elements, read_start = set(map(repr, last.value)), _failing_invocation(history, violation) or 0
    adds = (
        start for start, end in acknowledged.items() if end < read_start and _is_scalar(history[start].value)
    )
    add = next((start for start in adds if repr(history[start].value) not in elements), None)
    if add is None:
        return violation, None
    # Walk back over the reads that began after the add ended, until one contains the element.
    first = last
    for start, end in sorted(acknowledged.items(), reverse=True):
        read = history[end]
        if start > acknowledged[add] and read.f == last.f:
            if not isinstance(read.value, list | tuple) or history[add].value in read.value:
                break
            first = read
    return dataclasses.replace(violation, index=first.index, time_ns=first.time_ns), add


def _is_invocation(entry: Op, process: Any) -> bool:
    return entry.type == "invoke" and entry.process == process


def keys_of(op: PlannedOp) -> frozenset[Any]:
    """Return the keys of an operation or a transaction."""
    if op.key is not None:
        return frozenset({op.key})
    parts = op.value if isinstance(op.value, list | tuple) else ()
    return frozenset(
        part[1] for part in parts if isinstance(part, list | tuple) and len(part) == 3 and _is_scalar(part[1])
    )


def _is_scalar(key: Any) -> bool:
    return isinstance(key, str | int)


def _workers_with_ops(plan: Plan, workers: Collection[int]) -> set[int]:
    """Return those of the workers that have an operation in the plan."""
    return {op.worker for op in plan.ops} & set(workers)


def _with_faults_near(plan: Plan, first_us: int, violation: Failure) -> Plan:
    """Keep the faults that were active between shortly before the first operation and the violation."""
    from_ms, to_ms = first_us // 1000 - REACH_BACK_MS, violation.time_ns // 1_000_000
    faults = tuple(event for event in plan.faults if event.stop_ms >= from_ms and event.start_ms <= to_ms)
    return replace(plan, faults=faults)
