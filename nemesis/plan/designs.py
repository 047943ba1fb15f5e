"""Adapts drawn faults to the design of a system."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.nemesis.plan.faults import GROUP_TOPOLOGIES, Fault, Partition, wants_leader
from splitbrain.nemesis.plan.schedule import FaultEvent, Plan


def without_leader(events: Sequence[FaultEvent]) -> Plan:
    """Let the faults that aim at the leader hit the nodes that were drawn for them, since no node leads."""
    return tuple(replace(event, fault=_at_drawn_nodes(event.fault)) for event in events)


def _at_drawn_nodes(fault: Fault) -> Fault:
    if not isinstance(fault, Partition):
        return replace(fault, aim="named") if fault.aim == "leader" else fault
    if wants_leader(fault) and fault.topology in GROUP_TOPOLOGIES:
        return replace(fault, topology="one" if len(fault.nodes) == 1 else "halves")
    return fault
