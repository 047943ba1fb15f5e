"""Pure functions from a plan to a smaller or simpler plan.

Rules of this module
    1. The seed stays: what is left in a plan draws from the same named streams as before.
    2. An edit that would make no sense (a fault without nodes, no node at all) leaves the thing out or answers
       None; what comes out is always a plan that can be stored and replayed.
    3. Every simplification makes some number smaller, so that a search that repeats them comes to an end.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from splitbrain.checkers import Op
from splitbrain.checkers.workloads.eventual import FINAL
from splitbrain.harness import systems
from splitbrain.harness.config import Config
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.record.facts import FaultRecord
from splitbrain.harness.shrink.attempt import Violation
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
DRAWN_AIMS = (
    "one",
    "minority",
    "majority",
    "all",
)  # words for how the nodes were drawn, no longer true of fewer
replace = msgspec.structs.replace


def end_us(plan: Plan) -> int:
    """When load and faults end."""
    return round(plan.config.time_limit_s * 1e6)


def with_time_to_agree(plan: Plan, origin: Plan) -> Plan:
    """The same plan, with the origin's recovery if a right system, too, needs it before its final reads are right."""
    if not any(op.f == FINAL for op in plan.final):
        return plan
    return replace(plan, config=replace(plan.config, recovery_s=origin.config.recovery_s))


def with_limit_ms(plan: Plan, limit_ms: int) -> Plan:
    """The same plan with another end of load and faults."""
    config = replace(plan.config, time_limit_s=max(LIMIT_MS_MIN, limit_ms) / 1000)
    return _liveness_at_the_end(replace(plan, config=config))


def without_demand(plan: Plan) -> Plan:
    """The same plan where nobody asks for progress: what was to be asked for it is load, what stayed broken a fault."""
    demand = plan.liveness
    if demand is None:
        return plan
    limit_ms = math.ceil(plan.config.time_limit_s * 1000)
    more = tuple(replace(op, at_us=limit_ms * US_PER_MS) for op in demand.ops)
    config = replace(plan.config, liveness=False, time_limit_s=(limit_ms + demand.bound_ms) / 1000)
    return replace(
        plan,
        ops=(*plan.ops, *more),
        faults=(*plan.faults, *demand.outside),
        liveness=None,
        config=config,
    )


def _liveness_at_the_end(plan: Plan) -> Plan:
    """What is to be shown of liveness begins when the load ends."""
    if plan.liveness is None:
        return plan
    limit_ms = math.ceil(plan.config.time_limit_s * 1000)
    outside = tuple(
        replace(event, start_ms=limit_ms, stop_ms=limit_ms + plan.liveness.bound_ms)
        for event in plan.liveness.outside
    )
    return replace(plan, liveness=replace(plan.liveness, outside=outside))


def cut_off_end(plan: Plan, history: Sequence[Op], violation: Violation) -> Plan:
    """Drop all that was to happen after the violation in the plan's own history.

    Everything before it draws the same numbers as before, so this cannot lose it.
    """
    end_ns = violation.time_ns
    if plan.liveness is not None:
        if end_ns > plan.config.time_limit_s * 1e9:
            return replace(plan, final=())
        plan = replace(plan, liveness=None, config=replace(plan.config, liveness=False))
    if end_ns > plan.config.time_limit_s * 1e9 and plan.final:
        return plan if violation.inside else _cut_off_finals(plan, history, violation.index)
    started = Counter(
        op.process % plan.config.concurrency
        for op in history[: violation.index]
        if isinstance(op.process, int) and op.type == "invoke"
    )
    limit_ms = max(0, end_ns) // 1_000_000 + 1
    plan = replace(plan, ops=_first_of_each_worker(plan.ops, started), final=())
    return with_limit_ms(_clip_faults(plan, limit_ms), limit_ms)


def _first_of_each_worker(ops: Sequence[PlannedOp], counts: Counter[int]) -> tuple[PlannedOp, ...]:
    left = counts.copy()
    kept = []
    for op in ops:
        if left[op.worker] > 0:
            left[op.worker] -= 1
            kept.append(op)
    return tuple(kept)


def _cut_off_finals(plan: Plan, history: Sequence[Op], index: int) -> Plan:
    wrong = history[index].key
    return replace(plan, final=tuple(op for op in plan.final if op.key == wrong))


def _clip_faults(plan: Plan, limit_ms: int) -> Plan:
    """Heal at the latest just after the limit: the runner waits for planned healings."""
    faults = tuple(
        replace(event, stop_ms=min(event.stop_ms, max(limit_ms, event.start_ms + 1)))
        for event in plan.faults
        if event.start_ms < limit_ms
    )
    return replace(plan, faults=faults)


def cut_off_start(plan: Plan, cut_ms: int) -> Plan:
    """Drop what was over by then, and let the rest happen so much earlier."""
    cut_us = cut_ms * US_PER_MS
    ops = tuple(replace(op, at_us=op.at_us - cut_us) for op in plan.ops if op.at_us >= cut_us)
    faults = tuple(
        replace(event, start_ms=max(0, event.start_ms - cut_ms), stop_ms=event.stop_ms - cut_ms)
        for event in plan.faults
        if event.stop_ms > cut_ms
    )
    limit_ms = round(plan.config.time_limit_s * 1000) - cut_ms
    return with_limit_ms(replace(plan, ops=ops, faults=faults), limit_ms)


def keep_ops(plan: Plan, keep: Callable[[PlannedOp], bool]) -> Plan:
    """Only these operations; the final ones stay."""
    return replace(plan, ops=tuple(op for op in plan.ops if keep(op)))


def without_kind(plan: Plan, kind: str) -> Plan:
    """Without the operations of this name; the final ones stay."""
    return keep_ops(plan, lambda op: op.f != kind)


def without_failed(plan: Plan, history: Sequence[Op]) -> Plan:
    """Without the operations that had no effect in the plan's own history; the final ones stay."""
    outcomes: defaultdict[int, deque[str]] = defaultdict(deque)
    for op in history:
        if isinstance(op.process, int) and op.type != "invoke":
            outcomes[op.process % plan.config.concurrency].append(op.type)
    return keep_ops(plan, lambda op: bool(outcomes[op.worker]) and outcomes[op.worker].popleft() != "fail")


def without_unused(plan: Plan, records: Sequence[FaultRecord]) -> Plan:
    """Without the reactive faults that did not strike in the plan's own run."""
    struck = {one.event.id.rpartition(".")[0] for one in records if one.started_ns is not None}
    return keep_faults(plan, [event.id for event in plan.faults if event.when is None or event.id in struck])


def keep_keys(plan: Plan, keys: Sequence[Any]) -> Plan:
    """Only operations of these keys, the final ones too."""
    return replace(
        plan,
        ops=tuple(op for op in plan.ops if op.key in keys),
        final=tuple(op for op in plan.final if op.key in keys),
    )


def keep_faults(plan: Plan, ids: Sequence[str]) -> Plan:
    """Only these fault events."""
    return replace(plan, faults=tuple(event for event in plan.faults if event.id in ids))


def pack_workers(plan: Plan, *, keep_homes: bool) -> Plan:
    """Give the workers that have operations the lowest numbers; with `keep_homes`, each one of the same node.

    Where liveness is to be shown they always keep it: it is shown to the clients of a majority's nodes.
    """
    of_core = plan.liveness.ops if plan.liveness is not None else ()
    used = sorted({op.worker for op in (*plan.ops, *plan.final, *of_core)})
    stride = len(plan.nodes) if keep_homes or of_core else 1
    taken: Counter[int] = Counter()
    number: dict[int, int] = {}
    for worker in used:
        home = worker % stride
        number[worker] = home + stride * taken[home]
        taken[home] += 1
    concurrency = max(number.values(), default=0) + 1

    def renumbered(ops: Sequence[PlannedOp]) -> tuple[PlannedOp, ...]:
        return tuple(replace(op, worker=number[op.worker]) for op in ops)

    packed = replace(
        plan,
        ops=renumbered(plan.ops),
        final=renumbered(plan.final),
        config=replace(plan.config, concurrency=concurrency),
    )
    if plan.liveness is None:
        return packed
    return replace(packed, liveness=replace(plan.liveness, ops=renumbered(of_core)))


def keep_nodes(plan: Plan, nodes: Sequence[str]) -> Plan:
    """A cluster of these nodes only; a fault that then makes no sense goes too.

    Where progress is to be shown, a majority of them must be healthy in the end; else the plan stays as it is.
    """
    demand = plan.liveness
    if demand is not None:
        core = tuple(node for node in demand.core if node in nodes)
        if len(core) < majority(len(nodes)):
            return plan
        plan = _demand_of(plan, nodes, core)
    faults = []
    for event in plan.faults:
        fault = _on_nodes(event.fault, nodes)
        if fault is not None:
            faults.append(replace(event, fault=fault))
    config = replace(plan.config, nodes=len(nodes))
    return replace(plan, nodes=tuple(nodes), faults=tuple(faults), config=config)


def _demand_of(plan: Plan, nodes: Sequence[str], core: Sequence[str]) -> Plan:
    """The same demand to fewer nodes. Clients get other nodes then, and only those of healthy ones can be answered."""
    assert plan.liveness is not None, "its caller looked"
    workers = [worker for worker in range(plan.config.concurrency) if nodes[worker % len(nodes)] in core] or [
        nodes.index(core[0])
    ]
    asking = list(dict.fromkeys(op.worker for op in plan.liveness.ops))
    taken = dict(zip(asking, workers, strict=False))
    ops = tuple(replace(op, worker=taken[op.worker]) for op in plan.liveness.ops if op.worker in taken)
    outside = tuple(event for event in plan.liveness.outside if set(event.fault.nodes) <= {*nodes})
    config = replace(plan.config, concurrency=max(plan.config.concurrency, workers[0] + 1))
    return replace(
        plan, config=config, liveness=replace(plan.liveness, core=tuple(core), ops=ops, outside=outside)
    )


def keep_askers(plan: Plan, workers: Sequence[int]) -> Plan:
    """Only these clients must be answered in the end."""
    if plan.liveness is None:
        return plan
    ops = tuple(op for op in plan.liveness.ops if op.worker in workers)
    return replace(plan, liveness=replace(plan.liveness, ops=ops))


def renamed(plan: Plan, names: Mapping[str, str]) -> Plan:
    """The same plan on nodes with other names: all that is drawn for a node is drawn anew."""
    if plan.network.links:
        return plan  # which are given by name

    def of(events: Sequence[FaultEvent]) -> tuple[FaultEvent, ...]:
        return tuple(replace(event, fault=_with_names(event.fault, names)) for event in events)

    nodes = tuple(names[node] for node in plan.nodes)
    moved = replace(plan, nodes=nodes, faults=of(plan.faults))
    demand = plan.liveness
    if demand is None:
        return moved
    core = tuple(names[node] for node in demand.core)
    return replace(moved, liveness=replace(demand, core=core, outside=of(demand.outside)))


def _with_names(fault: Fault, names: Mapping[str, str]) -> Fault:
    nodes = tuple(names[node] for node in fault.nodes)
    if isinstance(fault, Partition) and fault.grudge is not None:
        grudge = {names[node]: tuple(names[one] for one in lost) for node, lost in fault.grudge.items()}
        return replace(fault, nodes=nodes, grudge=grudge)
    return replace(fault, nodes=nodes)


def _on_nodes(fault: Fault, nodes: Sequence[str]) -> Fault | None:
    named = tuple(node for node in fault.nodes if node in nodes)
    aims = (getattr(fault, "topology", None), getattr(fault, "aim", None))
    if not named and (wants_leader(fault) or "trigger" in aims or "others" in aims):
        named = (nodes[0],)  # it stands for a node that is known only when the time has come
    changes: dict[str, Any] = {"nodes": named}
    if isinstance(fault, Partition) and fault.grudge is not None:
        changes["grudge"] = {
            node: tuple(one for one in lost if one in nodes)
            for node, lost in fault.grudge.items()
            if node in nodes
        }
    return _changed(fault, nodes, **changes)


def _changed(fault: Fault, cluster: Sequence[str], **changes: Any) -> Fault | None:
    """The fault with some fields changed, or None where that makes no sense."""
    try:
        changed = replace(fault, **changes)
        check(changed, cluster)
    except (FaultError, IndexError):
        return None
    return changed


# -- settings ---------------------------------------------------------------------------------------------------

#: What a run depends on beside its plan, and a search draws.
SETTINGS = ("via", "attempt_timeout_ms", "op_timeout_ms", "session_ttl_ms", "shuffled_wakeups")


def unusual(config: Config) -> dict[str, Any]:
    """The settings that are not as usual, by name: those of the clients and the options of the system."""
    usual = Config()
    found = {name: getattr(config, name) for name in SETTINGS}
    return {name: value for name, value in found.items() if value != getattr(usual, name)} | {
        **config.system_options
    }


def keep_settings(plan: Plan, names: Sequence[str]) -> Plan:
    """Only these settings stay unusual."""
    usual = Config()
    back = {name: getattr(usual, name) for name in SETTINGS if name not in names}
    options = {name: value for name, value in plan.config.system_options.items() if name in names}
    return replace(plan, config=replace(plan.config, system_options=options, **back))


def lowest_limits(plan: Plan, *, everywhere: bool = False) -> Plan:
    """The plan with the lowest value of each option of the system that is a number: fewer operations reach it.

    Args:
        plan: the plan.
        everywhere: also of those that are as usual.
    """
    options = dict(plan.config.system_options)
    tunables = getattr(systems.by_name(plan.config.system), "tunables", {}) if options or everywhere else {}
    for name, values in tunables.items():
        numbers = [one for one in (*values, options.get(name)) if type(one) is int]
        if numbers and (everywhere or name in options) and min(numbers) != values[0]:
            options[name] = min(numbers)
    return replace(plan, config=replace(plan.config, system_options=options))


# -- time -------------------------------------------------------------------------------------------------------


def instants_ms(plan: Plan) -> list[int]:
    """The times at which something is planned, in order, with the start and the end."""
    times = {0, round(plan.config.time_limit_s * 1000)}
    times.update(op.at_us // US_PER_MS for op in plan.ops)
    for event in plan.faults:
        times.update((event.start_ms, event.stop_ms))
    return sorted(times)


def shorten_gap(plan: Plan, start_ms: int, by_ms: int) -> Plan:
    """Let all that is planned after `start_ms` happen so much earlier."""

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
    limit_ms = moved(round(plan.config.time_limit_s * 1000))
    return with_limit_ms(replace(plan, ops=ops, faults=faults), limit_ms)


def round_times(plan: Plan, step_ms: int) -> Plan:
    """All times at multiples of the step, rounded down; lengths of faults stay at least one step."""

    def down(at_ms: int) -> int:
        return at_ms // step_ms * step_ms

    ops = tuple(replace(op, at_us=down(op.at_us // US_PER_MS) * US_PER_MS) for op in plan.ops)
    faults = tuple(
        replace(
            event,
            start_ms=down(event.start_ms),
            stop_ms=max(
                down(event.stop_ms), down(event.start_ms) + min(step_ms, event.stop_ms - event.start_ms)
            ),
        )
        for event in plan.faults
    )
    return replace(plan, ops=ops, faults=faults)


def plain_times(plan: Plan) -> Plan:
    """Operations at whole milliseconds."""
    return replace(plan, ops=tuple(replace(op, at_us=op.at_us // US_PER_MS * US_PER_MS) for op in plan.ops))


# -- values -----------------------------------------------------------------------------------------------------


def simpler_faults(plan: Plan, event: FaultEvent) -> Iterator[Plan]:
    """The plan with one fault simpler, one way at a time."""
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
    changes = _milder(fault)
    if len(fault.nodes) > 1 and getattr(fault, "topology", None) != "majorities-ring":
        changes += [
            {"nodes": tuple(one for one in fault.nodes if one != left_out)} for left_out in fault.nodes
        ]
    for change in changes:
        changed = _changed(fault, cluster, **change)
        if changed is not None:
            yield changed


def _milder(fault: Fault) -> list[dict[str, Any]]:
    """Changes of fields, each of which makes the fault do less or easier to tell."""
    if getattr(fault, "aim", None) in DRAWN_AIMS:
        return [{"aim": "named"}, *_weaker(fault)]
    return _weaker(fault)


def _weaker(fault: Fault) -> list[dict[str, Any]]:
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


def plain_values(plan: Plan) -> Plan:
    """Whole numbers that are written or expected become 1, 2, 3 in the order in which they come."""
    numbers: dict[int, int] = {}

    def plain(value: Any) -> Any:
        if isinstance(value, list | tuple):
            return [plain(item) for item in value]
        if type(value) is not int:
            return value
        return numbers.setdefault(value, len(numbers) + 1)

    def of(ops: Sequence[PlannedOp]) -> tuple[PlannedOp, ...]:
        return tuple(replace(op, value=plain(op.value)) for op in ops)

    return replace(plan, ops=of(plan.ops), final=of(plan.final))


def plain_keys(plan: Plan) -> Plan:
    """Keys that are names become k1, k2 in the order in which they come."""
    names: dict[str, str] = {}

    def of(ops: Sequence[PlannedOp]) -> tuple[PlannedOp, ...]:
        return tuple(
            replace(op, key=names.setdefault(op.key, f"k{len(names) + 1}")) if isinstance(op.key, str) else op
            for op in ops
        )

    return replace(plan, ops=of(plan.ops), final=of(plan.final))


def simpler_ops(plan: Plan) -> Iterator[Plan]:
    """The plan with one operation of a simpler kind: a cas becomes a write of its new value."""
    for index, op in enumerate(plan.ops):
        if op.f == "cas" and isinstance(op.value, list | tuple) and len(op.value) == 2:
            simple = replace(op, f="write", value=op.value[1])
            yield replace(plan, ops=(*plan.ops[:index], simple, *plan.ops[index + 1 :]))
