"""The invariant monitor for read leases: while a leader holds one, no other node may lead.

A lease assumes that no other leader can be elected before it expires, so the monitor checks at each election. A history
would show the bug only with a write and then a read in the few milliseconds before the old leader hears of the new one.
A leader that has asked another node to take over cannot know when that happens, so it must give up its lease.
"""

from __future__ import annotations

from collections.abc import Iterable

from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.raft.core import Core, Leader
from splitbrain.raft.node import Node


def check_sole_lease(core: Core, nodes: Iterable[Node]) -> InvariantViolation | None:
    """Return a violation if this leader kept its lease in a transfer, or a leader of an earlier term still has one.

    Args:
        core: the Raft state of the node to check.
        nodes: all nodes of the cluster, each as it was last started.
    """
    if not core.options.lease_reads or not isinstance(core.role, Leader):
        return None
    # `has_asked`: the leader has asked another node to take over.
    if core.role.has_asked and core._lease_holds(core.role):  # noqa: SLF001 - the core's own rule
        return InvariantViolation(
            "Sole Lease",
            f"{core.name}, leader of term {core.term}, asked another node to take over, but "
            "kept its read lease, so it can serve stale reads",
        )
    for node in nodes:
        other = node.core
        if isinstance(other.role, Leader) and other.term < core.term and _has_lease(node):
            return InvariantViolation(
                "Sole Lease",
                f"{core.name} is leader of term {core.term} while {node.name}, leader of term "
                f"{other.term}, still holds a read lease and can serve stale reads",
            )
    return None


def _has_lease(node: Node) -> bool:
    """Whether a leader's lease holds by its clock's current time, rather than the time of its last event."""
    core, role = node.core, node.core.role
    assert isinstance(role, Leader), "only a leader has a lease"
    saved_us, core.now_us = core.now_us, node.host.now_us()
    try:
        return core._lease_holds(role)  # noqa: SLF001 - the core's own rule
    finally:
        core.now_us = saved_us
