"""A subclass of a built-in adapter that switches changes of members off, as in docs/membership.md."""

from splitbrain.harness.systems.adapters.etcd import Etcd


class FixedMembers(Etcd):
    inapplicable_faults = {**Etcd.inapplicable_faults, "membership": "our members never change"}
    snapshot_patterns = (*Etcd.snapshot_patterns, "receiving a snapshot")
    total_outage_needs_operator = True


adapter = FixedMembers()
assert adapter.removed_node_needs_wipe
assert "membership" in adapter.inapplicable_faults
