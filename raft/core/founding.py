"""The founding of a cluster: an operator gives the same first entry to each of its blank voters.

Empty disks look the same in a new cluster and in one that has lost its data, so no protocol can found one safely.

    a   blank, id 7     [voters a, b, c; ids 7, 3, 9]     is no longer blank
    b   blank, id 3     [voters a, b, c; ids 7, 3, 9]     likewise; a and b can now elect a leader
    c   blank, id 5     refuses the entry                 it has lost its disk since, and waits to be admitted

The entry lists the `blank_id` of each voter. A node that still has its id, and no log, has acknowledged nothing. So it
may take the entry however late, and an interrupted founding can be repeated.
"""

from __future__ import annotations

import msgspec

from splitbrain.raft.core.records import SaveHardState
from splitbrain.raft.core.snapshots import Snapshots
from splitbrain.raft.core.types import Config, Entry, EntryKind, FirstConfig, Snapshot


class Founding(Snapshots):
    """The part of the core that writes the first entry."""

    __slots__ = ()

    @property
    def first_config(self) -> FirstConfig | None:
        """The configuration with which this node was founded, until it has an entry of a leader."""
        if self.log.last_term or not self.log.entries:
            return None
        return msgspec.json.decode(self.log.entries[-1].data, type=FirstConfig)

    def refuses_founding(self, first: FirstConfig) -> str | None:
        """Return why this node cannot be a voter of this new cluster; None if it can, or already is."""
        if self.config.cluster_id == first.cluster_id:
            return None
        if self.log.last_index:
            return "it has data"
        if self.heard_cluster_id not in (0, first.cluster_id):
            return "a running server counts it as a member of an existing cluster"
        if (self.name, self.blank_id) not in zip(first.voters, first.blank_ids, strict=False):
            return "it has lost its directory since the founding began"
        return None

    def found(self, first: FirstConfig, data: bytes = b"") -> None:
        """Save a first entry that this node does not refuse. `data` is a snapshot of the state machine, or empty."""
        if self.log.last_index:
            return
        if data:
            self._install(Snapshot(1, 0, Config(first.voters, cluster_id=first.cluster_id), data))
        self._append((Entry(self.log.last_index + 1, 0, EntryKind.CONFIG, msgspec.json.encode(first)),))
        # A crash may keep only the first records, so the node stays blank up to the last.
        self._flush_entries()
        self.blank_id = 0
        self._records.append(SaveHardState(self.term, self.voted_for))
        self._reset_election_timer()
