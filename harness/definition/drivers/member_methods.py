"""The optional methods with which an adapter changes its cluster's members; see docs/membership.md."""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.definition.drivers import declarations
from splitbrain.harness.definition.drivers.capabilities import MEMBER_CHANGES, TRANSFERS, WIPES, capability
from splitbrain.harness.definition.drivers.contract import System
from splitbrain.nemesis.target import MemberAction, MemberTraits

METHODS: Mapping[MemberAction, str] = {
    "add": "add_member",
    "remove": "remove_member",
    "transfer": "transfer_leadership",
}


def traits_of(system: System) -> MemberTraits:
    """Return what the adapter can do."""
    return MemberTraits(
        why_no_changes=capability(system, MEMBER_CHANGES).why_off,
        why_no_transfers=capability(system, TRANSFERS).why_off,
        why_no_wipes=capability(system, WIPES).why_off,
        must_wipe=declarations.guarantee(system, "removed_node_needs_wipe"),
        timeout_s=system.ready_timeout_s,
    )
