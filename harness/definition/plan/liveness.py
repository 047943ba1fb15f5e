"""The liveness phase of a plan: once a majority of nodes is healed, it must make progress within a time bound.

A system that never responds passes every safety check. With `--liveness`, faults stay active until the load ends. Then
a random majority of the nodes, the *core*, is healed, with all links between its members. Every other node stays
faulty: killed, paused, isolated, or partitioned in one direction. Raft guarantees that the core elects a leader and
serves requests. (By FLP this cannot hold in every execution, but random timeouts make long delays improbable, hence the
bound.) Each client of a core node must therefore complete several operations within the bound, or the check
``liveness`` fails. TigerBeetle's simulator has a similar mode.

Every kind of operation must eventually complete: a cluster that serves reads but no writes is not making progress. A
client retries a rejected operation after a pause. It does not retry an indeterminate one, which may have taken effect.

With membership changes (`--fault membership`), a majority of all nodes may not be a majority of the current members. So
during the run `among_members` swaps each core node that is not a member for one that is. The core is then a majority of
the current members, and stays one while the removed nodes are added back. If too few nodes are certain to be members,
all nodes are healed. A node whose files a fault has damaged is swapped in the same way.

Each client (a *worker*) is bound to one node, its *home*. The clients of the core are those whose home is in the core.

Invariants
    1. All random choices here use a separate stream, so they do not affect runs without liveness.
    2. At least one client is bound to a node of the core, however few clients there are.
"""

from __future__ import annotations

import math
import random
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.operations import LivenessPlan, PlannedOp
from splitbrain.harness.definition.workloads.base import OpTuple, Workload, own_key
from splitbrain.harness.seeds import Streams, pick
from splitbrain.nemesis.draws import shuffled
from splitbrain.nemesis.plan.faults import Fault, Kill, Partition, Pause
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.schedule import FaultEvent

OPS_NEEDED = 3  # the number of operations that each client of the core must complete
OPS_PER_CLIENT_MAX = 200  # the maximum number of operations planned for each client
RETRY_PAUSE_S = 0.05
UNUSED_WRITES_MAX = 30
# The faults outside the core: killed, paused, isolated, unable to receive, and unable to send.
OUTSIDE_FAULTS = ("dead", "still", "cut off", "deaf", "mute")


@dataclass(slots=True)
class LivenessRecord:
    """The outcome of the liveness phase.

    Attributes:
        answered: the number of operations that each client of the core completed, up to `plan.needed`.
        silent: for each client that never completed some kind of operation, that kind.
        recovered_ns: the time from the healing until the last client had finished; None if one never did.
        outside: descriptions of the faults outside the core.
    """

    plan: LivenessPlan
    answered: dict[int, int] = field(default_factory=dict)
    silent: dict[int, str] = field(default_factory=dict)
    recovered_ns: int | None = None
    outside: tuple[str, ...] = ()

    @property
    def stuck(self) -> Mapping[int, int]:
        """The clients that did not finish within the bound, with the number of operations that each completed."""
        return {
            client: count
            for client, count in self.answered.items()
            if count < self.plan.needed or client in self.silent
        }


def draw(config: Config, nodes: Sequence[str], streams: Streams, extended: Sequence[OpTuple]) -> LivenessPlan:
    """Draw the core and the faults outside it. The core's operations come from `extended`; see `extended_plan`."""
    rng = streams.stream("liveness")
    homes = [nodes[worker % len(nodes)] for worker in range(config.concurrency)]
    # Start the core with a node that has a client (invariant 2), and fill it up to a majority.
    client_node = pick(rng, homes)
    others = shuffled(rng, [node for node in nodes if node != client_node])
    chosen = {client_node, *others[: majority(len(nodes)) - 1]}
    core = tuple(node for node in nodes if node in chosen)
    limit_ms, bound_ms = math.ceil(config.time_limit_s * 1000), round(config.liveness_bound_s * 1000)
    outside = tuple(
        FaultEvent(
            id=f"outside-{node}", start_ms=limit_ms, stop_ms=limit_ms + bound_ms, fault=_draw_fault(node, rng)
        )
        for node in nodes
        if node not in chosen
    )
    workers = [worker for worker, home in enumerate(homes) if home in chosen]
    ops = _core_operations(config, workers, extended)
    return LivenessPlan(core, outside, ops, OPS_NEEDED, bound_ms, by_kind=True)


def among_members(
    plan: LivenessPlan, nodes: Sequence[str], members: Collection[str], homes: Sequence[str]
) -> LivenessPlan:
    """Return the plan with each non-member of the core swapped for a member outside it.

    Args:
        plan: the plan as drawn.
        nodes: all nodes.
        members: the current members of the cluster, without those that may be unable to start.
        homes: the node that each worker is bound to.
    """
    non_members = [node for node in plan.core if node not in members]
    # Prefer nodes that have clients, since the check needs at least one.
    members_outside = sorted(
        (node for node in nodes if node in members and node not in plan.core), key=lambda n: n not in homes
    )
    if not non_members:
        return plan
    # Each non-member leaves the core, and inherits the fault of the member that takes its place.
    joiner_by_leaver = dict(zip(non_members, members_outside, strict=False))
    core = {joiner_by_leaver.get(node, node) for node in plan.core}
    leaver_by_joiner = {new: old for old, new in joiner_by_leaver.items()}
    outside = tuple(_move_fault(event, leaver_by_joiner) for event in plan.outside)
    if len(joiner_by_leaver) < len(non_members):
        # Too few nodes are certain to be members, since a change is in progress. Heal all nodes, which is the only
        # choice that is sure to include a majority both before and after that change.
        core, outside = {*nodes}, ()
    # The core may have other clients now, so deal out the operations again.
    workers = [worker for worker, home in enumerate(homes) if home in core]
    ops = tuple(
        _reassign(op, workers[number % len(workers)]) for number, op in enumerate(plan.ops) if workers
    )
    return LivenessPlan(
        tuple(node for node in nodes if node in core), outside, ops, plan.needed, plan.bound_ms, plan.by_kind
    )


def _move_fault(event: FaultEvent, replaced: Mapping[str, str]) -> FaultEvent:
    """Move a fault from a node that joined the core to the node that it replaced."""
    fault = event.fault
    if not isinstance(fault, Kill | Pause | Partition) or fault.nodes[0] not in replaced:
        return event
    node = replaced[fault.nodes[0]]
    return msgspec.structs.replace(
        event, id=f"outside-{node}", fault=msgspec.structs.replace(fault, nodes=(node,))
    )


def _draw_fault(node: str, rng: random.Random) -> Fault:
    """Draw a fault for a node outside the core."""
    match pick(rng, OUTSIDE_FAULTS):
        case "dead":
            return Kill(aim="one", nodes=(node,))
        case "still":
            return Pause(aim="one", nodes=(node,))
        case "deaf":
            return Partition(topology="one", nodes=(node,), hearing="deaf")
        case "mute":
            return Partition(topology="one", nodes=(node,), hearing="mute")
        case _:
            return Partition(topology="one", nodes=(node,))


def _core_operations(
    config: Config, workers: Sequence[int], extended: Sequence[OpTuple]
) -> tuple[PlannedOp, ...]:
    """Return the operations of `extended` that follow the time limit, assigned to the workers round-robin."""
    wanted = _ops_per_client(config) * len(workers)
    limit_us = config.time_limit_s * 1e6
    tail: list[OpTuple] = [op for op in extended if op[0] >= limit_us][:wanted]  # op[0] is the time
    return tuple(_reassign(PlannedOp(*op), workers[number % len(workers)]) for number, op in enumerate(tail))


def _ops_per_client(config: Config) -> int:
    # Plan enough for a client whose operations time out or fail throughout the bound, before `OPS_NEEDED` complete.
    return min(
        OPS_PER_CLIENT_MAX, OPS_NEEDED + 3 * math.ceil(config.liveness_bound_s * 1000 / config.op_timeout_ms)
    )


def extended_plan(
    config: Config, workload: Workload, streams: Streams
) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
    """Plan the workload with a time limit extended to cover the liveness phase; return (operations, final ones)."""
    wanted = _ops_per_client(config) * config.concurrency
    tail_s = 2 * (wanted + 1) / config.rate_hz  # gaps are at most twice their mean
    config = msgspec.structs.replace(config, time_limit_s=config.time_limit_s + tail_s)
    return workload.plan(config, workloads.settings_of(config), streams)


def unused_writes(config: Config, workload: Workload, seed: int) -> tuple[PlannedOp, ...]:
    """Return writes that would follow the load. Unlike repeated ones, they add no element that a store already has."""
    if not config.rate_hz:
        return ()
    extended, _ = extended_plan(config, workload, Streams(seed))
    tail = (PlannedOp(*op) for op in extended if op[0] >= config.time_limit_s * 1e6)
    return tuple(op for op in tail if op.is_unconditional_write)[-UNUSED_WRITES_MAX:]


def extra_final_ops(extended_final: Sequence[OpTuple], final: Sequence[OpTuple]) -> list[OpTuple]:
    """Return the extended plan's final operations that `final` lacks: those on keys first used in this phase."""
    known = [op[2:] for op in final]  # (f, key, value), without the time and the worker
    return [op for op in extended_final if op[2:] not in known]


def _reassign(op: PlannedOp, worker: int) -> PlannedOp:
    """Assign an operation to another worker. If it is on the old worker's own key, use the new worker's."""
    key = own_key(worker) if op.key == own_key(op.worker) else op.key
    return msgspec.structs.replace(op, worker=worker, key=key)


def clip_to_time_limit(faults: Sequence[FaultEvent], config: Config) -> tuple[FaultEvent, ...]:
    """Drop the faults that start after the time limit, and heal the others by then."""
    limit_ms = math.ceil(config.time_limit_s * 1000)
    return tuple(
        msgspec.structs.replace(event, stop_ms=min(event.stop_ms, limit_ms))
        for event in faults
        if event.start_ms < limit_ms
    )


def details(record: LivenessRecord) -> dict[str, Any]:
    """Return the details of the liveness check for results.json."""
    recovered_ns = record.recovered_ns
    return {
        "core": list(record.plan.core),
        "outside": list(record.outside),
        "bound_ms": record.plan.bound_ms,
        "recovered_ms": round(recovered_ns / 1e6, 3) if recovered_ns is not None else None,
        "answered": {str(client): count for client, count in sorted(record.answered.items())},
    }
