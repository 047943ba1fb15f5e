"""Checks that every node has recovered, by making it part of a bare majority that must accept a write.

For example, n1 leads n2 and n3. First n3 is cut off, and n1 and n2 accept a write. Then n2 is cut off. If n1 and n3
accept none in two attempts, n3 has not recovered.

A cluster with a follower that never catches up still serves, but has lost its tolerance of a failure. Each majority
includes the leader, so no election is needed. Its writes follow the final reads, and are not recorded.

A system may wait for the node that is cut off, as Kafka does for 30 s. So the second attempt goes on beyond its time. A
success then is *late*, and is judged after the run, by `harness.run.probes.silent_follower`.

A node that a fault has damaged or removed need not serve. One that a fault may have removed is probed last, because its
failure proves nothing.

Without a leader, no failover has shown that a majority suffices. So a node is blamed only if some majority serves, and
none of those with that node does. A fixed primary with a synchronous standby fits that too. So one of the failed
majorities must also have served alone earlier in the run, unless the system is known to have no fixed primary. If the
adapter promises that any majority serves, none need have served before.
"""

from __future__ import annotations

import asyncio
import functools
import itertools
from collections.abc import Iterator

from splitbrain.harness.definition.drivers.capabilities import QUORUMS, capability
from splitbrain.harness.definition.plan.model import has_leader
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.faults.injector import Injector
from splitbrain.harness.run.probes import write_probe
from splitbrain.harness.store.facts import BARE_MAJORITY, FaultRecord, LateMajority, Recovery
from splitbrain.nemesis.excuses import DAMAGED_CLUSTER, Grant
from splitbrain.nemesis.plan.faults import Partition
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.target import MembershipTarget, PrimariesTarget

#: The shares of the recovery timeout for a first attempt, a pause without faults, and a second attempt. In the pause,
#: a system that has demoted a failed node can make it a voter again.
FIRST_SHARE, PAUSE_SHARE, SECOND_SHARE = 0.1, 0.5, 0.4


async def probe_majorities(run: RunContext, injector: Injector) -> None:
    """Probe majorities until each node has been in one, and note the outcome in the run's `Recovery`."""
    recovery = run.record.recovery
    if recovery is None or not recovery.is_healed or run.record.problems:
        return
    # A kind of write that has never succeeded would prove nothing.
    usable = [op for op in run.plan.majority_writes if run.recorder.outcomes[op.f, "ok"]]
    if not usable:
        return
    is_led = has_leader(run.plan.config)
    if is_led and isinstance(run.cluster, PrimariesTarget):
        recovery.last_claims = tuple(await run.cluster.primaries())
        if len(recovery.last_claims) > 1 and not run.design.promises_majority:
            return  # a majority may lack a shard; the check `declarations` asks whether there are any

    voters = recovery.voters or run.plan.nodes
    candidates = [node for node in run.plan.nodes if node in voters and not recovery.excuse_for(node)]
    size = majority(len(voters))
    if size == len(voters):  # no voter can be cut off
        return
    if size > len(candidates):  # too few nodes must serve
        return
    writes = itertools.cycle(usable)
    if is_led:
        await _probe_with_leader(run, injector, recovery, candidates, writes)
    else:
        await _probe_without_leader(run, injector, recovery, candidates, writes)

    # A request of unknown outcome may have changed the voters meanwhile, so that these nodes were no majority.
    has_failure = recovery.stuck_majority or recovery.late_majorities
    if has_failure and recovery.voters and isinstance(run.cluster, MembershipTarget):
        await run.cluster.recover()
        view = await run.cluster.members()
        if view is not None and view.voters != recovery.voters:
            recovery.stuck_majority = ()
            recovery.write_error = None
            recovery.late_majorities.clear()


async def _probe_without_leader(
    run: RunContext,
    injector: Injector,
    recovery: Recovery,
    candidates: list[str],
    writes: Iterator[PlannedOp],
) -> None:
    """Probe neighbours on a ring, since any two nodes are together in one such majority."""
    size, served = majority(len(run.plan.nodes)), recovery.served_in_majority
    majorities = [tuple((candidates * 2)[first : first + size]) for first in range(len(candidates))]
    required = [members for members in majorities if _must_serve(run, members)]
    errors: dict[tuple[str, ...], str] = {}
    for is_retry, probed in ((False, majorities), (True, required)):
        for members in itertools.filterfalse(served.issuperset, probed):
            error = await _probe(run, injector, recovery, members, writes, is_retry=is_retry)
            if injector.problems:
                return
            if error is not None:
                errors[members] = error
                continue
            served.update(members)
        if not served and not run.design.promises_majority:
            return
    if stuck := next(itertools.filterfalse(served.issuperset, required), None):
        recovery.stuck_majority = tuple(sorted(stuck, key=lambda node: node not in served))
        recovery.write_error = errors[stuck]


def _must_serve(run: RunContext, members: tuple[str, ...]) -> bool:
    """Whether any majority was promised to serve, or this one has accepted a write without the other nodes."""
    config, adapter = run.plan.config, run.components.system.adapter
    if config.failover_s or adapter is None or capability(adapter, QUORUMS).is_on:
        return True
    others = set(run.plan.nodes).difference(members)
    periods = [
        (fault.started_ns, fault.requested_ms[1] * 1_000_000)  # a heal takes effect before it is confirmed
        for fault in run.record.faults
        if fault.started_ns is not None and fault.requested_ms and others == set(fault.cut_off)
    ]
    return any(write_probe.has_accepted_write(run.recorder.ops, *period, members) for period in periods)


async def _probe_with_leader(
    run: RunContext,
    injector: Injector,
    recovery: Recovery,
    candidates: list[str],
    writes: Iterator[PlannedOp],
) -> None:
    size, served = majority(len(recovery.voters or run.plan.nodes)), recovery.served_in_majority
    while unserved := set(candidates) - served:
        leader = await run.cluster.leader()
        if recovery.damaged and leader not in candidates:
            run.record.excuses.append(
                Grant(DAMAGED_CLUSTER)
            )  # a damaged leader may lack what the others need
            return
        wanted = unserved - {leader, *recovery.maybe_removed} or unserved
        preferred = sorted(
            candidates, key=lambda node: (node != leader, node not in wanted, node in recovery.maybe_removed)
        )
        members = tuple(preferred[:size])
        error = await _probe(run, injector, recovery, members, writes)
        if error is not None:
            error = await _probe(run, injector, recovery, members, writes, is_retry=True)
        if injector.problems:  # the partition may not have been in place
            return
        if error is not None:
            recovery.stuck_majority, recovery.write_error = members, error
            return
        served.update(members)


async def _probe(
    run: RunContext,
    injector: Injector,
    recovery: Recovery,
    members: tuple[str, ...],
    writes: Iterator[PlannedOp],
    *,
    is_retry: bool = False,
) -> str | None:
    """Cut off the other nodes until a write succeeds. Return the last error if none does in time."""
    timeout_s, overtime_s = FIRST_SHARE * recovery.timeout_s, 0.0
    if is_retry:
        await asyncio.sleep(PAUSE_SHARE * recovery.timeout_s)
        timeout_s = SECOND_SHARE * recovery.timeout_s
        if run.plan.waits_for_late_majorities:
            overtime_s = recovery.timeout_s  # the longest wait for a follower that can be measured
    now_ms = run.cluster.now_ns() // 1_000_000
    others = tuple(node for node in run.plan.nodes if node not in members)
    event = FaultEvent(
        id=f"{BARE_MAJORITY}-{1 + sum(fault.kind == BARE_MAJORITY for fault in injector.faults)}",
        start_ms=now_ms,
        stop_ms=now_ms + 1 + round(1000 * (timeout_s + overtime_s)),
        fault=Partition(topology="halves", nodes=others),
        kind=BARE_MAJORITY,
    )
    injector.faults.append(record := FaultRecord(event))
    await injector.start(record)
    client_nodes = tuple(node for node in members if node in run.client_nodes)
    connect = functools.partial(run.unrecorded_client, f"{event.id}-", nodes=client_nodes)
    error = await write_probe.probe(writes, connect, timeout_s)
    if error is None and is_retry:
        recovery.slow_majorities.append(members)
    elif error is not None and overtime_s:
        due_ns = run.cluster.now_ns()
        connect = functools.partial(run.unrecorded_client, f"{event.id}-late-", nodes=client_nodes)
        if await write_probe.probe(writes, connect, overtime_s) is None:
            recovery.late_majorities.append(_late(run, recovery, members, due_ns, error))
            error = None
    await injector.stop(record)
    return error


def _late(
    run: RunContext, recovery: Recovery, members: tuple[str, ...], due_ns: int, error: str
) -> LateMajority:
    unproven = frozenset(members) - recovery.served_in_majority
    if not has_leader(run.plan.config):  # or else the leader is the first
        members = tuple(sorted(members, key=lambda node: node in unproven))
    late_s = (run.cluster.now_ns() - due_ns) / 1e9
    return LateMajority(members, unproven, late_s, error, SECOND_SHARE * recovery.timeout_s + late_s)
