"""Decides which operations of a run must have a majority behind them, for `harness.run.early_responses`."""

from __future__ import annotations

import itertools
import math
from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.harness.config.system_profiles import POWER_LOSS
from splitbrain.harness.plan.model import has_several_roles, profile_in
from splitbrain.harness.record import quorums
from splitbrain.harness.run import early_responses
from splitbrain.harness.run.context import RunContext
from splitbrain.nemesis.plan.faults import Membership


def quorum_facts(run: RunContext, steps: Sequence[quorums.Step]) -> dict[str, Any]:
    """Return the fact `quorums`, if the nodes are equal replicas that promise to keep each write."""
    plan, components, record = run.plan, run.components, run.record
    if not (steps and components.keeps_writes) or record.facts.assumes_shards:
        return {}
    needs_syncs = bool(record.facts.disk_backend) and POWER_LOSS in components.system.survives
    has_roles = has_several_roles(plan.config) or profile_in(plan).has_dependent_roles
    if has_roles if len(plan.nodes) > 1 else not needs_syncs:
        return {}
    # After a change of members, the size of a majority is unknown.
    changes_ns = (
        fault.started_ns
        for fault in record.faults
        if isinstance(change := fault.event.fault, Membership)
        and change.change != "transfer"
        and fault.started_ns is not None
    )
    end_ns = min(changes_ns, default=math.inf)
    ops = itertools.takewhile(lambda op: op.time_ns < end_ns, run.recorder.ops)
    return {
        "quorums": msgspec.to_builtins(early_responses.judge(ops, steps, plan.nodes, needs_syncs=needs_syncs))
    }
