"""The checks of `splitbrain verify` for the methods that change members. They run last, as a node may stay removed."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from msgspec.structs import replace

from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.replicas import growing_pauses_s
from splitbrain.harness.commands.adapter_checks import RETRY_S, Finding
from splitbrain.harness.search.subjects.variation import why_not_runnable
from splitbrain.harness.store.member_requests import RESPONSE, timeline_events
from splitbrain.nemesis.live.nemesis import Nemesis
from splitbrain.nemesis.node_exits import unexcused
from splitbrain.nemesis.plan.faults import Fault, Membership, Partition
from splitbrain.nemesis.plan.schedule import FaultEvent

TRANSFER_S = 3.0  # for the successor to take over
EXIT_S = 1.0  # for a removed node to exit, if it does


async def check_members(cluster: RealCluster) -> AsyncIterator[Finding]:
    """Test the methods that the adapter has, if this cluster could have their faults."""
    traits, config = cluster.member_traits, cluster.machines.plan.config
    if traits is None or config.compose_file or config.cluster_kind.is_external or len(cluster.nodes) < 3:
        return
    if not traits.why_no_transfers:
        yield await _check_transfer(cluster)
    if traits.why_no_changes or why_not_runnable(replace(config, faults=("basic-replaced-node",))):
        return
    for check in (_check_voters, _check_replacement, _check_commit):
        finding = await check(cluster)
        yield finding
        if finding.result != "ok":
            return


async def _check_transfer(cluster: RealCluster) -> Finding:
    what = "`transfer_leadership` makes the node the leader"
    was_accepted = False
    for pause_s in growing_pauses_s(RETRY_S):
        await asyncio.sleep(pause_s)
        leader, follower = await _leader_and_follower(cluster)
        if follower in await cluster.monitor.primaries():
            continue  # its claim to lead would not show a transfer
        if await cluster.request_change("transfer", follower, leader) != "accepted":
            continue
        was_accepted = True
        for poll_s in growing_pauses_s(TRANSFER_S):
            await asyncio.sleep(poll_s)
            if await cluster.leader() == follower:
                return Finding(what, "ok")
    if was_accepted:
        return Finding(what, "wrong", "it returned, but the node did not take over", may_be_server=True)
    return Finding(what, "unknown", _last_response(cluster))


async def _check_voters(cluster: RealCluster) -> Finding:
    what = "`voters` lists all nodes of a new cluster"
    why = ""
    for pause_s in growing_pauses_s(RETRY_S):
        await asyncio.sleep(pause_s)
        lists = {node: await cluster.voters(node) for node in cluster.nodes}
        node = next((node for node, voters in lists.items() if set(voters or ()) != set(cluster.nodes)), None)
        if node is None:
            return Finding(what, "ok")
        why = f"{node} lists {list(lists[node] or ())}; include the node itself"
        if lists[node] is None:
            why = cluster.roster.last_error
    return Finding(what, "wrong", why)


async def _check_replacement(cluster: RealCluster) -> Finding:
    what = "a node can be removed, and added again"
    nemesis, (_, node) = Nemesis(cluster), await _leader_and_follower(cluster)
    can_wipe = cluster.member_traits is not None and not cluster.member_traits.why_no_wipes
    await _inject(nemesis, Membership(aim="named", nodes=(node,), change="replace" if can_wipe else "remove"))
    is_accepted = False
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(nemesis.wait_for_members(), RETRY_S)
        is_accepted = True
    has_left = await cluster.roster.has_left(node)
    await asyncio.sleep(EXIT_S)
    has_exited = not await cluster.supervisor.is_up(node) and unexcused(cluster.exits())
    await nemesis.heal_all()
    if not is_accepted:
        return Finding(what, "unknown", _last_response(cluster))
    if not has_left:
        return Finding(
            what, "wrong", f"`remove_member` returned, but `voters` still lists {node}", may_be_server=True
        )
    if has_exited:
        why = f"{node} exited after its removal; if it should, set removed_node_needs_wipe = True"
        return Finding(what, "wrong", why, may_be_server=True)
    recovery = await cluster.recover()
    if problems := [*unexcused(cluster.exits()), *recovery.unready_members.values()]:
        return Finding(
            what, "wrong", f"{problems[0]}; check `add_member` and `start_empty`", may_be_server=True
        )
    return (
        Finding(what, "ok") if node in recovery.voters else Finding(what, "unknown", _last_response(cluster))
    )


async def _check_commit(cluster: RealCluster) -> Finding:
    """Ask a leader that is cut off twice: the second time, it may have dropped the node from its own list."""
    what = "`remove_member` returns only when the removal is committed"
    nemesis, (leader, node) = Nemesis(cluster), await _leader_and_follower(cluster)
    if await cluster.leader() != leader or node not in (await cluster.voters(leader) or ()):
        return Finding(what, "unknown", f"this needs a leader that lists {node} as a voter")
    await _inject(nemesis, Partition(topology="one", nodes=(leader,)))
    try:
        outcomes = [await cluster.request_change("remove", node, leader) for _ in range(2)]
        voters = await cluster.voters(leader)
    finally:
        await nemesis.heal_all()
    if "accepted" in outcomes:
        why = f"it returned although {leader} was cut off; wait for a commit, also if {leader} no longer lists the node"
        return Finding(what, "wrong", why, may_be_server=True)
    if "unknown" not in outcomes and voters is not None and node not in voters:
        why = f"it raised a refusal, but {leader} has dropped {node}; raise another error if the outcome is unknown"
        return Finding(what, "wrong", why)
    if "unknown" not in outcomes:
        return Finding(
            what, "skipped", f"{leader} refused the request when it was cut off, so no removal began"
        )
    return Finding(what, "ok")


async def _inject(nemesis: Nemesis, fault: Fault) -> None:
    await nemesis.inject(FaultEvent(id="verify", start_ms=0, stop_ms=1, fault=fault))


async def _leader_and_follower(cluster: RealCluster) -> tuple[str, str]:
    await cluster.monitor.wait_for_recovery()
    leader = await cluster.leader() or cluster.nodes[0]
    return leader, next(node for node in cluster.nodes if node != leader)


def _last_response(cluster: RealCluster) -> str:
    rows = list(timeline_events(event for event in cluster.events.recorded() if event.event == RESPONSE))
    return f"{rows[-1].source} {rows[-1].text}" if rows else "there was no leader to ask"
