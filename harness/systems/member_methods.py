"""Finds the optional methods with which an adapter changes its cluster's members; see docs/membership.md.

An older adapter may use one of their names for an operation, a fault or a helper. So `System` does not define them,
and a method counts only if it has the documented parameters.
"""

from __future__ import annotations

import inspect
from collections.abc import Mapping

from splitbrain.harness.systems import declarations
from splitbrain.harness.systems.contract import System
from splitbrain.nemesis.target import MemberAction, MemberTraits

METHODS: Mapping[MemberAction, str] = {
    "add": "add_member",
    "remove": "remove_member",
    "transfer": "transfer_leadership",
}
_CHANGE_REMEDY = "`add_member(node, via)`, `remove_member(node, via)` and `voters(node)`"


def traits_of(system: System, *, has_leader: bool) -> MemberTraits:
    """Return what the adapter can do."""
    must_wipe = declarations.guarantee(system, "removed_node_needs_wipe")
    why_none = ""
    if not has_leader:
        why_none = "the adapter has no `leads`"
    elif declarations.replaces_built_in_start(system, "removed_node_needs_wipe"):
        why_none = (
            "the adapter replaces `start` of a built-in one; set `removed_node_needs_wipe` in it if the inherited "
            "methods for members still apply"
        )
    can_change = (
        _takes_via(system, "add") and _takes_via(system, "remove") and _parameters(system, "voters", 1)
    )
    can_wipe = must_wipe or type(system).start_empty is not System.start_empty
    return MemberTraits(
        why_no_changes=system.inapplicable_faults.get("membership")
        or (why_none if can_change else f"the adapter needs {_CHANGE_REMEDY}"),
        why_no_transfers=system.inapplicable_faults.get("transfer")
        or (
            why_none
            if _takes_via(system, "transfer")
            else "the adapter needs `transfer_leadership(node, via)`"
        ),
        why_no_wipes="" if can_wipe else "the adapter needs `start_empty(node)`",
        must_wipe=must_wipe,
        timeout_s=system.ready_timeout_s,
    )


def _takes_via(system: System, action: MemberAction) -> bool:
    return [name.lstrip("_") for name in _parameters(system, METHODS[action], 2)[1:]] == ["via"]


def _parameters(system: System, name: str, count: int) -> list[str]:
    """Return the names of a plain method's first parameters; none unless it can be called with so many arguments."""
    if not inspect.isfunction(getattr(type(system), name, None)):
        return []
    try:
        return list(inspect.signature(getattr(system, name)).bind(*range(count)).arguments)
    except TypeError:
        return []
