"""Decides which operations of a run must have a majority behind them, for `harness.run.early_responses`.

That module finds responses that came too early. What it must demand depends on the system:

the system                                         each acknowledged write must have been
three equal replicas                               received by two
the same, and it survives power losses             synced by two, in a run with disk faults
a single node that survives power losses           synced by that node, in a run with disk faults
shards, or nodes with different roles              not judged
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.harness.definition.config.system_profiles import POWER_LOSS
from splitbrain.harness.definition.plan.model import has_several_roles, profile_in
from splitbrain.harness.run import early_responses
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.store import quorums
from splitbrain.nemesis.plan.faults import Membership


def quorum_facts(run: RunContext, steps: Sequence[quorums.Step]) -> dict[str, Any]:
    """Judge the responses of a run, and return `{"quorums": RESULT}` to store with it; `{}` if it is not judged.

    `steps` are its TCP segments and syncs. They are empty unless the cluster traces its servers' system calls.
    """
    plan, components, record = run.plan, run.components, run.record
    # `keeps_writes` is false if an acknowledged write need not be visible at once, as under eventual consistency.
    if not steps or not components.keeps_writes:
        return {}
    if run.design.has_terms_by_shard:  # a key may live on only some of the nodes
        return {}

    has_disk_faults = bool(record.facts.disk_backend)
    needs_syncs = has_disk_faults and POWER_LOSS in components.system.survives
    has_roles = has_several_roles(plan.config) or profile_in(plan).has_dependent_roles
    if len(plan.nodes) > 1:
        if has_roles:  # the nodes are not equal replicas
            return {}
    elif not needs_syncs:  # a single node has received all that it acknowledges
        return {}

    # After a change of members, the size of a majority is unknown. So judge only the operations before the first one.
    end_ns = _first_change_of_members_ns(run)
    # In the saved history, a write that got only "202 Accepted" over HTTP does not count as acknowledged.
    history = run.recorder.saved_ops()
    ops = itertools.takewhile(lambda op: op.time_ns < end_ns, history)
    judged = early_responses.judge(ops, steps, plan.nodes, needs_syncs=needs_syncs)
    if len(plan.nodes) > 1 and not _has_peer_segments(steps, plan.nodes):
        # The clients may write to a majority themselves, which no node can know. So a count would mean nothing. The
        # suspects stay, since nodes that do not replicate at all look the same.
        judged = quorums.Quorums(suspects=judged.suspects)
    return {"quorums": msgspec.to_builtins(judged)}


def _has_peer_segments(steps: Sequence[quorums.Step], nodes: Sequence[str]) -> bool:
    return any(step.src != step.dst and step.src in nodes and step.dst in nodes for step in steps)


def _first_change_of_members_ns(run: RunContext) -> float:
    """Return when a fault first began to add or remove a node; infinity if none did."""
    first_ns = math.inf
    for injected in run.record.faults:
        fault = injected.event.fault
        # A transfer of leadership keeps the members.
        changes_members = isinstance(fault, Membership) and fault.change != "transfer"
        if changes_members and injected.started_ns is not None:
            first_ns = min(first_ns, injected.started_ns)
    return first_ns
