"""Liveness: after all that was done to it, a healthy majority must make progress within a bound.

Theory of operation
    Safety says that nothing wrong is ever answered; a system that never answers is safe. A run with `--liveness`
    keeps faults in force up to the end of the load. At that moment a majority of the nodes, drawn from the seed and
    called the core, is healed, with all links between its members. What is outside the core stays broken for good:
    each of its nodes is dead, stands still, is cut off, or hears in one direction only. Raft promises that the core
    elects a leader and answers (FLP forbids a promise in every case; with random time-outs the case in which it takes
    long is improbable, hence a bound). So each client that is bound to a node of the core must get some operations
    answered within the bound; if one does not, the run is invalid, by the check ``liveness``. TigerBeetle's simulator
    has a mode like it.

    Each kind of operation must be answered in the end: a cluster that answers reads and no writes makes no progress.

    An operation whose outcome is unknown is not asked again, because it may have happened; the client goes on to its
    next one. One that was refused is asked again after a pause.

    Where members come and go (`--fault membership`), a majority of all nodes may be no majority of those that belong to
    the cluster at that moment. So the core takes members in force first (`among_members`): it is a majority of them
    then, of all nodes, and of every set between that the way back leads through. Where too few are certain to belong,
    all nodes are healed.

Rules of this module
    1. A run without it draws what it drew before: everything here comes from a stream of its own.
    2. At least one client belongs to the core, however few there are.
"""

from __future__ import annotations

import math
import random
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.harness import workloads
from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams, pick
from splitbrain.harness.plan.operations import LivenessPlan, PlannedOp
from splitbrain.harness.workloads.base import OpTuple, Workload, own_key
from splitbrain.nemesis.draws import shuffled
from splitbrain.nemesis.plan.faults import Fault, Kill, Partition, Pause
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.schedule import FaultEvent

NEEDED = 3
OPS_EACH_MAX = 200
RETRY_PAUSE_S = 0.05
TROUBLES = ("dead", "still", "cut off", "deaf", "mute")


@dataclass(slots=True)
class LivenessRecord:
    """What became of it.

    Attributes:
        plan: what was to be shown.
        answered: how many operations each client of the core got answered, up to `needed`.
        silent: for clients that got no answer to one kind of operation: which.
        recovered_ns: how long after the healing the last of them had its answers; None where one never had.
        outside: what was wrong outside the core, in words.
    """

    plan: LivenessPlan
    answered: dict[int, int] = field(default_factory=dict)
    silent: dict[int, str] = field(default_factory=dict)
    recovered_ns: int | None = None
    outside: tuple[str, ...] = ()

    @property
    def stuck(self) -> Mapping[int, int]:
        """The clients that did not get their answers in time, with how many they got."""
        return {
            client: count
            for client, count in self.answered.items()
            if count < self.plan.needed or client in self.silent
        }


def draw(config: Config, nodes: Sequence[str], streams: Streams, longer: Sequence[OpTuple]) -> LivenessPlan:
    """Who is healed, what stays wrong, and what is asked then, of the operations of `longer`."""
    rng = streams.stream("liveness")
    homes = [nodes[worker % len(nodes)] for worker in range(config.concurrency)]
    first = pick(rng, homes)
    others = shuffled(rng, [node for node in nodes if node != first])
    chosen = {first, *others[: majority(len(nodes)) - 1]}
    core = tuple(node for node in nodes if node in chosen)
    limit_ms, bound_ms = math.ceil(config.time_limit_s * 1000), round(config.liveness_bound_s * 1000)
    outside = tuple(
        FaultEvent(
            id=f"outside-{node}", start_ms=limit_ms, stop_ms=limit_ms + bound_ms, fault=_trouble(node, rng)
        )
        for node in nodes
        if node not in chosen
    )
    workers = [worker for worker, home in enumerate(homes) if home in chosen]
    ops = _ops(config, workers, longer)
    return LivenessPlan(core, outside, ops, NEEDED, bound_ms, by_kind=True)


def among_members(
    plan: LivenessPlan, nodes: Sequence[str], members: Collection[str], homes: Sequence[str]
) -> LivenessPlan:
    """The same demand with a core that these members support: who is no member changes places with one who is.

    Args:
        plan: what was drawn.
        nodes: all of them.
        members: who belongs to the cluster now.
        homes: the node that each worker is bound to.
    """
    strangers = [node for node in plan.core if node not in members]
    # A node with clients first: somebody must be there to be answered.
    spare = sorted(
        (node for node in nodes if node in members and node not in plan.core), key=lambda n: n not in homes
    )
    if not strangers:
        return plan
    swaps = dict(zip(strangers, spare, strict=False))
    core = {swaps.get(node, node) for node in plan.core}
    back = {new: old for old, new in swaps.items()}
    outside = tuple(_moved(event, back) for event in plan.outside)
    if len(swaps) < len(
        strangers
    ):  # a change is open, and perhaps only all nodes have a majority before and after it
        core, outside = {*nodes}, ()
    workers = [worker for worker, home in enumerate(homes) if home in core]
    ops = tuple(_dealt(op, workers[number % len(workers)]) for number, op in enumerate(plan.ops))
    return LivenessPlan(
        tuple(node for node in nodes if node in core), outside, ops, plan.needed, plan.bound_ms, plan.by_kind
    )


def _moved(event: FaultEvent, back: Mapping[str, str]) -> FaultEvent:
    """What was wrong with a node that is healthy now is wrong with the one in whose place it came."""
    fault = event.fault
    if not isinstance(fault, Kill | Pause | Partition) or fault.nodes[0] not in back:
        return event
    node = back[fault.nodes[0]]
    return msgspec.structs.replace(
        event, id=f"outside-{node}", fault=msgspec.structs.replace(fault, nodes=(node,))
    )


def _trouble(node: str, rng: random.Random) -> Fault:
    match pick(rng, TROUBLES):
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


def _ops(config: Config, workers: Sequence[int], longer: Sequence[OpTuple]) -> tuple[PlannedOp, ...]:
    """What the workload would ask after the end of the load, dealt out to the workers."""
    wanted = _each(config) * len(workers)
    limit_us = config.time_limit_s * 1e6
    tail: list[OpTuple] = [op for op in longer if op[0] >= limit_us][:wanted]
    return tuple(_dealt(PlannedOp(*op), workers[number % len(workers)]) for number, op in enumerate(tail))


def _each(config: Config) -> int:
    return min(OPS_EACH_MAX, NEEDED + 3 * math.ceil(config.liveness_bound_s * 1000 / config.op_timeout_ms))


def longer(
    config: Config, workload: Workload, streams: Streams
) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
    """What the workload would ask if its load went on for as long as clients may need, and in the end."""
    wanted = _each(config) * config.concurrency
    tail_s = 2 * (wanted + 1) / config.rate_hz  # gaps are at most twice their mean
    config = msgspec.structs.replace(config, time_limit_s=config.time_limit_s + tail_s)
    return workload.plan(config, workloads.settings_of(config), streams)


def beside(last: Sequence[OpTuple], planned: Sequence[OpTuple]) -> list[OpTuple]:
    """Of what `longer` asks in the end, that which is not planned without it: keys that are first used here."""
    known = [op[2:] for op in planned]
    return [op for op in last if op[2:] not in known]


def _dealt(op: PlannedOp, worker: int) -> PlannedOp:
    """The same operation for that worker; one on the key of who would have asked is on that worker's key."""
    key = own_key(worker) if op.key == own_key(op.worker) else op.key
    return msgspec.structs.replace(op, worker=worker, key=key)


def up_to_the_end(faults: Sequence[FaultEvent], config: Config) -> tuple[FaultEvent, ...]:
    """Those of the faults that begin under load, healed when it ends at the latest."""
    limit_ms = math.ceil(config.time_limit_s * 1000)
    return tuple(
        msgspec.structs.replace(event, stop_ms=min(event.stop_ms, limit_ms))
        for event in faults
        if event.start_ms < limit_ms
    )


def details(record: LivenessRecord) -> dict[str, Any]:
    """For results.json."""
    recovered_ns = record.recovered_ns
    return {
        "core": list(record.plan.core),
        "outside": list(record.outside),
        "bound_ms": record.plan.bound_ms,
        "recovered_ms": round(recovered_ns / 1e6, 3) if recovered_ns is not None else None,
        "answered": {str(client): count for client, count in sorted(record.answered.items())},
    }
