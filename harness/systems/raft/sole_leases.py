"""Whoever may answer reads by a lease leads alone.

A lease says that nobody else can be elected while it lasts. Whether that is true can be seen whenever somebody is
elected. A stale read also needs a write and then a read, in the few milliseconds before the old leader hears of the new
one. A leader that has asked another node to campaign cannot know when that happens, so it has no lease.
"""

from __future__ import annotations

from collections.abc import Iterable

from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.raft.core import Core, Leader
from splitbrain.raft.node import Node


def lease_beside(core: Core, nodes: Iterable[Node]) -> InvariantViolation | None:
    """Who still has a lease of an earlier term while this node leads; None where nobody has.

    Args:
        core: of the node to be looked at.
        nodes: all nodes, as they live now.
    """
    if not core.options.lease_reads or not isinstance(core.role, Leader):
        return None
    if core.role.has_asked and core._lease_holds(core.role):  # noqa: SLF001 - the one decision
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
    """By the node's own clock as it is now, not as it was when something last happened there."""
    core, role = node.core, node.core.role
    assert isinstance(role, Leader), "only a leader has a lease"
    seen_us, core.now_us = core.now_us, node.host.now_us()
    try:
        return core._lease_holds(role)  # noqa: SLF001 - the one decision
    finally:
        core.now_us = seen_us
