"""Pure functions from a plan to a smaller or simpler plan.

The seed stays, so the remaining steps draw from the same streams as before. The result is always a plan that can be
stored and replayed: a fault that no longer makes sense is removed. Each edit decreases some number, so repeated edits
terminate.

A plan has the operations of the load (`ops`), faults, and `final` operations that run after the load and a recovery
time. A step is any operation or fault. A worker is a client, and its home is the node that it connects to. The origin
is the plan before any shrinking. A plan may end with a liveness check: a majority of nodes (`core`) is healed and must
answer its clients within `bound_ms`, while the faults on the other nodes (`outside`) remain.

A fault's `aim` (for a partition, its `topology`) says how its nodes are selected; "named" means exactly `fault.nodes`.
As in Jepsen, a `grudge` maps each node to the peers that it is cut off from, and a process of the history belongs to
worker `process % concurrency`.
"""

from __future__ import annotations

import itertools
import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import Op
from splitbrain.checkers.plugins.user_checker import is_own
from splitbrain.checkers.workloads.convergence import FINAL
from splitbrain.harness.definition import drivers
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.definition.plan.search import CLIENT_SETTINGS
from splitbrain.harness.definition.workloads import checkers_of
from splitbrain.harness.store.facts import FaultRecord, triggered_ids
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.performed import final_of_used_keys
from splitbrain.nemesis.plan.faults import (
    Corrupt,
    Duplicate,
    Fault,
    FaultError,
    Latency,
    Loss,
    Partition,
    Reorder,
    wants_leader,
)
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.impacts import check
from splitbrain.nemesis.plan.schedule import FaultEvent

US_PER_MS = 1_000
LIMIT_MS_MIN = 1
# These values of a fault's `aim` say how its nodes were drawn, which is no longer true once some are removed.
DRAWN_AIMS = ("one", "minority", "majority", "all")


class Gap(NamedTuple):
    """The time between two consecutive planned steps; gaps sort by length."""

    length_ms: int
    start_ms: int


def size(plan: Plan) -> int:
    """Return the number of planned operations and faults."""
    return len(plan.ops) + len(plan.final) + len(plan.faults)


def limit_ms(plan: Plan) -> int:
    """Return when load and faults end."""
    return round(plan.config.time_limit_s * 1000)


def with_recovery_of(plan: Plan, origin: Plan) -> Plan:
    """Restore the origin's recovery time if the final reads expect an eventually consistent system to converge."""
    if not any(op.f == FINAL for op in plan.final):
        return plan
    return replace(plan, config=replace(plan.config, recovery_s=origin.config.recovery_s))


def needs_final_reads(plan: Plan) -> bool:
    """Return whether a user-defined checker may rely on the plan's final operations."""
    return bool(plan.final) and any(is_own(call.name) for call in checkers_of(plan.config))


def with_final_reads_of(plan: Plan, origin: Plan) -> Plan:
    """Give the plan the origin's recovery time, and its final operations for all keys that are still in use.

    A checker that compares them with the load would otherwise find every write lost, in a correct system too.
    """
    concurrency = plan.config.concurrency
    final = tuple(replace(op, worker=op.worker % concurrency) for op in final_of_used_keys(origin, plan.ops))
    return replace(plan, final=final, config=replace(plan.config, recovery_s=origin.config.recovery_s))


def with_limit_ms(plan: Plan, end_ms: int) -> Plan:
    """Set when load and faults end."""
    config = replace(plan.config, time_limit_s=max(LIMIT_MS_MIN, end_ms) / 1000)
    return _liveness_at_the_end(replace(plan, config=config))


def without_liveness_check(plan: Plan) -> Plan:
    """Turn the operations of the liveness check into load, and its permanent faults into ordinary ones."""
    liveness = plan.liveness
    if liveness is None:
        return plan
    end_ms = math.ceil(plan.config.time_limit_s * 1000)
    liveness_ops = tuple(replace(op, at_us=end_ms * US_PER_MS) for op in liveness.ops)
    config = replace(plan.config, liveness=False, time_limit_s=(end_ms + liveness.bound_ms) / 1000)
    return replace(
        plan,
        ops=(*plan.ops, *liveness_ops),
        faults=(*plan.faults, *liveness.outside),
        liveness=None,
        config=config,
    )


def _liveness_at_the_end(plan: Plan) -> Plan:
    """Move the liveness check to the end of the load."""
    if plan.liveness is None:
        return plan
    end_ms = math.ceil(plan.config.time_limit_s * 1000)
    outside = tuple(
        replace(event, start_ms=end_ms, stop_ms=end_ms + plan.liveness.bound_ms)
        for event in plan.liveness.outside
    )
    return replace(plan, liveness=replace(plan.liveness, outside=outside))


def cut_off_end(plan: Plan, history: Sequence[Op], violation: Failure) -> Plan:
    """Remove all steps after the violation. The earlier steps draw the same random numbers, so the violation stays."""
    end_ns = violation.time_ns
    is_after_load = end_ns > plan.config.time_limit_s * 1e9
    if plan.liveness is not None:
        if is_after_load:  # the liveness check may be needed, but the final operations follow it
            return replace(plan, final=())
        plan = replace(plan, liveness=None, config=replace(plan.config, liveness=False))
    if is_after_load and plan.final:
        # A failure inside the nodes, or at the end of the run, points to no key, so all final operations stay.
        return (
            plan
            if violation.inside or violation.index >= len(history)
            else _cut_off_finals(plan, history, violation.index)
        )
    # Operations may start later than planned, so cut by how many each worker had started, not by time.
    started = Counter(
        op.process % plan.config.concurrency
        for op in history[: violation.index]
        if isinstance(op.process, int) and op.type == "invoke"
    )
    end_ms = max(0, end_ns) // 1_000_000 + 1
    plan = replace(plan, ops=_first_of_each_worker(plan.ops, started), final=())
    return clipped(plan, end_ms)


def _first_of_each_worker(ops: Sequence[PlannedOp], counts: Counter[int]) -> tuple[PlannedOp, ...]:
    """Return the first `counts[worker]` operations of each worker."""
    left = counts.copy()
    kept = []
    for op in ops:
        if left[op.worker] > 0:
            left[op.worker] -= 1
            kept.append(op)
    return tuple(kept)


def _cut_off_finals(plan: Plan, history: Sequence[Op], index: int) -> Plan:
    """Keep only the final operations on the key of the history's event at this index."""
    failing_key = history[index].key
    return replace(plan, final=tuple(op for op in plan.final if op.key == failing_key))


def clipped(plan: Plan, end_ms: int) -> Plan:
    """End the plan at this time, and heal its faults by then: the runner waits for planned heals."""
    faults = tuple(
        replace(event, stop_ms=min(event.stop_ms, max(end_ms, event.start_ms + 1)))
        for event in plan.faults
        if event.start_ms < end_ms
    )
    return with_limit_ms(replace(plan, faults=faults), end_ms)


def until(plan: Plan, end_ms: int) -> Plan:
    """Like `clipped`, but also remove the later operations of the load."""
    return clipped(keep_ops(plan, lambda op: op.at_us < end_ms * US_PER_MS), end_ms)


def cut_off_start(plan: Plan, cut_ms: int) -> Plan:
    """Remove the steps that were over at this time, and make the others earlier by that much."""
    cut_us = cut_ms * US_PER_MS
    ops = tuple(replace(op, at_us=op.at_us - cut_us) for op in plan.ops if op.at_us >= cut_us)
    faults = tuple(
        replace(event, start_ms=max(0, event.start_ms - cut_ms), stop_ms=event.stop_ms - cut_ms)
        for event in plan.faults
        if event.stop_ms > cut_ms
    )
    end_ms = limit_ms(plan) - cut_ms
    return with_limit_ms(replace(plan, ops=ops, faults=faults), end_ms)


def keep_ops(plan: Plan, keep: Callable[[PlannedOp], bool]) -> Plan:
    """Filter the operations of the load; the final ones stay."""
    return replace(plan, ops=tuple(op for op in plan.ops if keep(op)))


def without_kind(plan: Plan, kind: str) -> Plan:
    """Remove the load's operations of one kind."""
    return keep_ops(plan, lambda op: op.f != kind)


def without_failed(plan: Plan, history: Sequence[Op]) -> Plan:
    """Remove the load's operations that failed in the plan's history."""
    outcomes: defaultdict[int, deque[str]] = defaultdict(deque)
    for op in history:
        if isinstance(op.process, int) and op.type != "invoke":
            outcomes[op.process % plan.config.concurrency].append(op.type)

    def keep(op: PlannedOp) -> bool:
        # A worker runs its operations in order, so its next outcome is this operation's. Without one, it never ended.
        remaining = outcomes[op.worker]
        return bool(remaining) and remaining.popleft() != "fail"

    return keep_ops(plan, keep)


def without_untriggered(plan: Plan, records: Sequence[FaultRecord]) -> Plan:
    """Remove the reactive faults that were not triggered in the plan's run."""
    injected = triggered_ids(records)
    return keep_faults(
        plan, [event.id for event in plan.faults if event.when is None or event.id in injected]
    )


def keep_keys(plan: Plan, keys: Sequence[Any]) -> Plan:
    """Keep only the operations of these keys, including the final ones."""
    return replace(
        plan,
        ops=tuple(op for op in plan.ops if op.key in keys),
        final=tuple(op for op in plan.final if op.key in keys),
    )


def keep_faults(plan: Plan, ids: Sequence[str]) -> Plan:
    """Keep only the faults with these ids."""
    return replace(plan, faults=tuple(event for event in plan.faults if event.id in ids))


def pack_workers(plan: Plan, *, keep_homes: bool) -> Plan:
    """Give the workers that have operations the lowest numbers.

    Worker `w` connects to node `w % len(nodes)`. With `keep_homes`, and always under a liveness check, each worker
    keeps its node: on three nodes, workers 4 and 7 become 1 and 4 instead of 0 and 1.
    """
    liveness_ops = plan.liveness.ops if plan.liveness is not None else ()
    used = sorted({op.worker for op in (*plan.ops, *plan.final, *liveness_ops)})
    stride = len(plan.nodes) if keep_homes or liveness_ops else 1
    workers_per_home: Counter[int] = Counter()
    new_numbers: dict[int, int] = {}
    for worker in used:
        home = worker % stride
        new_numbers[worker] = home + stride * workers_per_home[home]
        workers_per_home[home] += 1
    concurrency = max(new_numbers.values(), default=0) + 1

    def renumbered(ops: Sequence[PlannedOp]) -> tuple[PlannedOp, ...]:
        return tuple(replace(op, worker=new_numbers[op.worker]) for op in ops)

    packed = replace(
        plan,
        ops=renumbered(plan.ops),
        final=renumbered(plan.final),
        config=replace(plan.config, concurrency=concurrency),
    )
    if plan.liveness is None:
        return packed
    return replace(packed, liveness=replace(plan.liveness, ops=renumbered(liveness_ops)))


def swap_homes(plan: Plan, one: str, other: str) -> Plan:
    """Give the operations of each of two nodes' workers to workers of the other node; see `pack_workers`."""
    first, second = plan.nodes.index(one), plan.nodes.index(other)
    shifts = {first: second - first, second: first - second}
    ops = tuple(replace(op, worker=op.worker + shifts.get(op.worker % len(plan.nodes), 0)) for op in plan.ops)
    concurrency = max([plan.config.concurrency, *(op.worker + 1 for op in ops)])
    return replace(plan, ops=ops, config=replace(plan.config, concurrency=concurrency))


def without_roles(plan: Plan) -> Plan:
    """Aim each fault at the very nodes that it hit in the recorded run, instead of following the current leader."""
    faults = []
    for event in plan.faults:
        named = None  # stays None if the fault does not follow the leader, or would become invalid
        if event.leader is not None and getattr(event.fault, "aim", None) == "leader":
            named = _changed(event.fault, plan.nodes, aim="named", nodes=(event.leader,))
        elif event.leader is not None and getattr(event.fault, "topology", None) == "leader":
            named = _changed(event.fault, plan.nodes, topology="one", nodes=(event.leader,))
        faults.append(replace(event, fault=named or event.fault, leader=None))
    return replace(plan, faults=tuple(faults))


def keep_nodes(plan: Plan, nodes: Sequence[str]) -> Plan:
    """Keep only these nodes. The plan stays as it is if its liveness check would be left without a healthy majority."""
    liveness = plan.liveness
    if liveness is not None:
        core = tuple(node for node in liveness.core if node in nodes)
        if len(core) < majority(len(nodes)):
            return plan
        plan = _liveness_on(plan, nodes, core)
    faults = []
    for event in plan.faults:
        fault = _on_nodes(event.fault, nodes)
        if fault is not None:
            faults.append(replace(event, fault=fault))
    config = replace(plan.config, nodes=len(nodes))
    return replace(plan, nodes=tuple(nodes), faults=tuple(faults), config=config)


def _liveness_on(plan: Plan, nodes: Sequence[str], core: Sequence[str]) -> Plan:
    """Adapt the liveness check to fewer nodes: its clients must still connect to healthy ones."""
    assert plan.liveness is not None, "the caller has checked"
    healthy_workers = [
        worker for worker in range(plan.config.concurrency) if nodes[worker % len(nodes)] in core
    ]
    if not healthy_workers:  # add a worker whose home is healthy
        healthy_workers = [nodes.index(core[0])]
    # Move each client of the check to a healthy worker, and drop the clients for which none is left.
    clients = list(dict.fromkeys(op.worker for op in plan.liveness.ops))
    new_workers = dict(zip(clients, healthy_workers, strict=False))
    ops = tuple(
        replace(op, worker=new_workers[op.worker]) for op in plan.liveness.ops if op.worker in new_workers
    )
    outside = tuple(event for event in plan.liveness.outside if set(event.fault.nodes) <= {*nodes})
    config = replace(plan.config, concurrency=max(plan.config.concurrency, healthy_workers[0] + 1))
    return replace(
        plan, config=config, liveness=replace(plan.liveness, core=tuple(core), ops=ops, outside=outside)
    )


def keep_liveness_client(plan: Plan, worker: int) -> Plan:
    """Require progress for this client only."""
    if plan.liveness is None:
        return plan
    ops = tuple(op for op in plan.liveness.ops if op.worker == worker)
    return replace(plan, liveness=replace(plan.liveness, ops=ops))


def renamed(plan: Plan, names: Mapping[str, str]) -> Plan:
    """Rename the nodes, which gives each of them other random streams."""
    if plan.network.links:
        return plan  # link parameters are keyed by node name

    def rename(events: Sequence[FaultEvent]) -> tuple[FaultEvent, ...]:
        return tuple(replace(event, fault=_with_names(event.fault, names)) for event in events)

    nodes = tuple(names[node] for node in plan.nodes)
    moved = replace(plan, nodes=nodes, faults=rename(plan.faults))
    liveness = plan.liveness
    if liveness is None:
        return moved
    core = tuple(names[node] for node in liveness.core)
    return replace(moved, liveness=replace(liveness, core=core, outside=rename(liveness.outside)))


def _with_names(fault: Fault, names: Mapping[str, str]) -> Fault:
    nodes = tuple(names[node] for node in fault.nodes)
    if isinstance(fault, Partition) and fault.grudge is not None:
        grudge = {
            names[node]: tuple(names[peer] for peer in cut_off) for node, cut_off in fault.grudge.items()
        }
        return replace(fault, nodes=nodes, grudge=grudge)
    return replace(fault, nodes=nodes)


def _on_nodes(fault: Fault, nodes: Sequence[str]) -> Fault | None:
    """Restrict a fault to these nodes; return None if no valid fault remains."""
    named = tuple(node for node in fault.nodes if node in nodes)
    aims = (getattr(fault, "topology", None), getattr(fault, "aim", None))
    if not named and (wants_leader(fault) or "trigger" in aims or "others" in aims):
        named = (nodes[0],)  # a placeholder: the target is selected at injection
    changes: dict[str, Any] = {"nodes": named}
    if isinstance(fault, Partition) and fault.grudge is not None:
        changes["grudge"] = {
            node: tuple(peer for peer in cut_off if peer in nodes)
            for node, cut_off in fault.grudge.items()
            if node in nodes
        }
    return _changed(fault, nodes, **changes)


def _changed(fault: Fault, cluster: Sequence[str], **changes: Any) -> Fault | None:
    """Return the fault with these fields changed, or None if that is not a valid fault."""
    try:
        changed = replace(fault, **changes)
        check(changed, cluster)
    except (FaultError, IndexError):
        return None
    return changed


# -- settings ---------------------------------------------------------------------------------------------------


def keep_settings(plan: Plan, names: Sequence[str]) -> Plan:
    """Reset the client settings and system options that are not in `names` to their defaults."""
    defaults = Config()
    reset = {name: getattr(defaults, name) for name in CLIENT_SETTINGS if name not in names}
    options = {name: value for name, value in plan.config.system_options.items() if name in names}
    return replace(plan, config=replace(plan.config, system_options=options, **reset))


def lowest_limits(plan: Plan, *, everywhere: bool = False) -> Plan:
    """Lower the system's numeric options to the least of their candidate values, so that a small plan reaches them.

    Only options that the plan sets are lowered; with `everywhere`, also those at their defaults. `tunables` lists the
    candidate values of each option, the default first.
    """
    options = dict(plan.config.system_options)
    tunables = getattr(drivers.by_name(plan.config.system), "tunables", {}) if options or everywhere else {}
    for name, values in tunables.items():
        numbers = [value for value in (*values, options.get(name)) if type(value) is int]
        if numbers and (everywhere or name in options) and min(numbers) != values[0]:  # [0] is the default
            options[name] = min(numbers)
    return replace(plan, config=replace(plan.config, system_options=options))


# -- time -------------------------------------------------------------------------------------------------------


def instants_ms(plan: Plan) -> list[int]:
    """Return the times of all planned steps in order, with the start and the end."""
    times = {0, limit_ms(plan)}
    times.update(op.at_us // US_PER_MS for op in plan.ops)
    for event in plan.faults:
        times.update((event.start_ms, event.stop_ms))
    return sorted(times)


def gaps(plan: Plan) -> list[Gap]:
    """Return the gaps between planned steps, in order of time."""
    return [Gap(end_ms - start_ms, start_ms) for start_ms, end_ms in itertools.pairwise(instants_ms(plan))]


def shorten_gap(plan: Plan, start_ms: int, by_ms: int) -> Plan:
    """Make all steps after `start_ms` earlier by `by_ms`, but no earlier than `start_ms`."""

    def moved(at_ms: int) -> int:
        return at_ms if at_ms <= start_ms else max(start_ms, at_ms - by_ms)

    start_us, by_us = start_ms * US_PER_MS, by_ms * US_PER_MS
    ops = tuple(
        op if op.at_us <= start_us else replace(op, at_us=max(start_us, op.at_us - by_us)) for op in plan.ops
    )
    faults = tuple(
        replace(
            event,
            start_ms=moved(event.start_ms),
            stop_ms=max(moved(event.stop_ms), moved(event.start_ms) + 1),
        )
        for event in plan.faults
    )
    end_ms = moved(limit_ms(plan))
    return with_limit_ms(replace(plan, ops=ops, faults=faults), end_ms)


def round_times(plan: Plan, step_ms: int) -> Plan:
    """Round all times down to multiples of `step_ms`; no fault is shortened to less than `step_ms`."""

    def round_down(at_ms: int) -> int:
        return at_ms // step_ms * step_ms

    ops = tuple(replace(op, at_us=round_down(op.at_us // US_PER_MS) * US_PER_MS) for op in plan.ops)
    faults = tuple(
        replace(
            event,
            start_ms=round_down(event.start_ms),
            stop_ms=max(
                round_down(event.stop_ms),
                round_down(event.start_ms) + min(step_ms, event.stop_ms - event.start_ms),
            ),
        )
        for event in plan.faults
    )
    return replace(plan, ops=ops, faults=faults)


def whole_milliseconds(plan: Plan) -> Plan:
    """Round the times of operations down to milliseconds."""
    return replace(plan, ops=tuple(replace(op, at_us=op.at_us // US_PER_MS * US_PER_MS) for op in plan.ops))


# -- values -----------------------------------------------------------------------------------------------------


def simpler_faults(plan: Plan, event: FaultEvent) -> Iterator[Plan]:
    """Yield the plans in which this fault is milder, hits fewer nodes or is shorter."""
    for fault in _simpler(event.fault, plan.nodes):
        yield _with_event(plan, replace(event, fault=fault))
    length_ms = event.stop_ms - event.start_ms
    for shorter_ms in (length_ms // 8, length_ms // 2, length_ms * 9 // 10):
        if 0 < shorter_ms < length_ms:
            yield _with_event(plan, replace(event, stop_ms=event.start_ms + shorter_ms))
            yield _with_event(plan, replace(event, start_ms=event.stop_ms - shorter_ms))


def _with_event(plan: Plan, changed: FaultEvent) -> Plan:
    faults = tuple(changed if event.id == changed.id else event for event in plan.faults)
    return replace(plan, faults=faults)


def _simpler(fault: Fault, cluster: Sequence[str]) -> Iterator[Fault]:
    changes = _simplifying_changes(fault)
    if len(fault.nodes) > 1 and getattr(fault, "topology", None) != "majorities-ring":
        changes += [
            {"nodes": tuple(node for node in fault.nodes if node != left_out)} for left_out in fault.nodes
        ]
    for change in changes:
        changed = _changed(fault, cluster, **change)
        if changed is not None:
            yield changed


def _simplifying_changes(fault: Fault) -> list[dict[str, Any]]:
    """Return alternative changes of fields that each simplify the fault: naming its drawn nodes, or weakening it."""
    if getattr(fault, "aim", None) in DRAWN_AIMS:
        return [{"aim": "named"}, *_weakening_changes(fault)]
    return _weakening_changes(fault)


def _weakening_changes(fault: Fault) -> list[dict[str, Any]]:
    """Return alternative changes of fields that each reduce the fault's effect."""
    match fault:
        case Partition(topology="halves" | "minority-third", nodes=(_,)):
            return [{"topology": "one"}]
        case Partition(topology="majorities-ring" | "bridge"):
            return [{"topology": "one", "nodes": fault.nodes[:1]}]
        case Partition(hearing="deaf" | "mute"):
            return [{"hearing": "none"}]
        case Latency():
            changes: list[dict[str, Any]] = [{"jitter_ms": 0.0}] if fault.jitter_ms else []
            return changes + ([{"delay_ms": float(fault.delay_ms // 2)}] if fault.delay_ms >= 2 else [])
        case Loss() | Duplicate() | Reorder() | Corrupt() if fault.probability >= 0.02:
            return [{"probability": round(fault.probability / 2, 2)}]
    return []


def renumbered_values(plan: Plan) -> Plan:
    """Replace integer values by 1, 2, 3 in order of appearance."""
    numbers: dict[int, int] = {}

    def renumber(value: Any) -> Any:
        if isinstance(value, list | tuple):
            return [renumber(item) for item in value]
        if type(value) is not int:
            return value
        return numbers.setdefault(value, len(numbers) + 1)

    def renumber_ops(ops: Sequence[PlannedOp]) -> tuple[PlannedOp, ...]:
        return tuple(replace(op, value=renumber(op.value)) for op in ops)

    return replace(plan, ops=renumber_ops(plan.ops), final=renumber_ops(plan.final))


def renumbered_keys(plan: Plan) -> Plan:
    """Replace string keys by k1, k2 in order of appearance."""
    names: dict[str, str] = {}

    def renumber_ops(ops: Sequence[PlannedOp]) -> tuple[PlannedOp, ...]:
        return tuple(
            replace(op, key=names.setdefault(op.key, f"k{len(names) + 1}")) if isinstance(op.key, str) else op
            for op in ops
        )

    return replace(plan, ops=renumber_ops(plan.ops), final=renumber_ops(plan.final))


def writes_for_cas(plan: Plan) -> Plan:
    """Replace every cas by a write of its new value."""
    return replace(plan, ops=tuple(map(_as_write, plan.ops)))


def simpler_ops(plan: Plan) -> Iterator[Plan]:
    """Yield the plans in which one cas is replaced by a write of its new value."""
    for index, op in enumerate(plan.ops):
        if (write := _as_write(op)) != op:
            yield replace(plan, ops=(*plan.ops[:index], write, *plan.ops[index + 1 :]))


def _as_write(op: PlannedOp) -> PlannedOp:
    is_cas = op.f == "cas" and isinstance(op.value, list | tuple) and len(op.value) == 2
    return replace(op, f="write", value=op.value[1]) if is_cas else op
