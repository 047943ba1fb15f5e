"""Adapts drawn faults to the design of a system."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.nemesis.plan.events import FaultEvent, Plan
from splitbrain.nemesis.plan.faults import (
    GROUP_TOPOLOGIES,
    Crash,
    Disk,
    Fault,
    FaultError,
    Kill,
    LyingDisk,
    Membership,
    Partition,
    PowerLoss,
    Stop,
    wants_leader,
)
from splitbrain.nemesis.plan.kinds import KINDS
from splitbrain.nemesis.target import MemberTraits

_ENDS_PROCESSES = (Kill, Stop, Crash, PowerLoss, LyingDisk, Disk)


def without_leader(events: Sequence[FaultEvent]) -> Plan:
    """Let the faults that aim at the leader hit the nodes that were drawn for them, since no node leads."""
    return tuple(replace(event, fault=_at_drawn_nodes(event.fault)) for event in events)


def _at_drawn_nodes(fault: Fault) -> Fault:
    if not isinstance(fault, Partition):
        return replace(fault, aim="named") if fault.aim == "leader" else fault
    if wants_leader(fault) and fault.topology in GROUP_TOPOLOGIES:
        return replace(fault, topology="one" if len(fault.nodes) == 1 else "halves")
    return fault


def with_supported_changes(events: Sequence[FaultEvent], traits: MemberTraits) -> Plan:
    """Let removed nodes return as the adapter allows. The kind `membership` does without transfers if it must."""
    kept = []
    for event in events:
        fault = event.fault
        if isinstance(fault, Membership) and not traits.why_no_changes:
            is_transfer_optional = event.kind.partition(":")[0] == "membership" and traits.why_no_transfers
            if fault.change == "transfer" and is_transfer_optional:
                fault = replace(fault, change="remove")
            if fault.change == "replace" and traits.why_no_wipes:
                fault = replace(fault, change="remove")
            if fault.change == "remove" and traits.must_wipe:
                fault = replace(fault, change="replace")
        kept.append(replace(event, fault=fault))
    return tuple(kept)


def without_optional_transfers(events: Sequence[FaultEvent]) -> Plan:
    """Leave out the transfers of leadership in backgrounds, for a system that has none."""
    kept = []
    for event in events:
        is_transfer = isinstance(event.fault, Membership) and event.fault.change == "transfer"
        if not (is_transfer and event.kind.startswith("background-")):
            kept.append(event)
    return tuple(kept)


def without_optional_sites(events: Sequence[FaultEvent]) -> Plan:
    """Leave out the faults of scripts that wait for a system call, for a cluster that sees none."""
    return tuple(
        event
        for event in events
        if not (event.is_at_site and (event.episode or (event.when and event.when.after)))
    )


def without_total_outage(events: Sequence[FaultEvent], nodes: Sequence[str], survivor: str) -> Plan:
    """Keep the survivor out of all faults that may end a process, since several of them may overlap.

    Raises:
        FaultError: a kind of fault is a total outage by definition.
    """
    kinds = {event.kind for event in events if isinstance(event.fault, _ENDS_PROCESSES)}
    kills = {name: KINDS[name].kills if name in KINDS else "any" for name in kinds}
    if total := sorted(name for name in kinds if kills[name] == "all"):
        raise FaultError(
            f"fault {total[0]!r} kills all nodes, but the adapter sets total_outage_needs_operator; use the fault "
            "kill, or define `recover_from_total_outage`"
        )
    if list(kills.values()) == ["some"]:
        return tuple(events)
    return tuple(filter(None, (_sparing(event, nodes, survivor) for event in events)))


def _sparing(event: FaultEvent, nodes: Sequence[str], survivor: str) -> FaultEvent | None:
    """Return the event with another node in the survivor's place, if there is one; None if it can hit no node."""
    fault = event.fault
    if not isinstance(fault, _ENDS_PROCESSES):
        return event
    targets = tuple(node for node in event.targets or nodes if node != survivor)
    preferred = dict.fromkeys(node for node in (*fault.nodes, *targets) if node != survivor)
    if not (hit := tuple(preferred)[: len(fault.nodes)]):
        return None
    return replace(
        event,
        targets=targets,
        fault=replace(fault, nodes=hit, aim="named" if fault.aim == "all" else fault.aim),
    )
