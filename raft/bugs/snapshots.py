"""Seeded bugs (deliberate defects) in snapshots, in syncing, and in recovery from the disk.

Each class overrides one step of the protocol core (`Core`), the state machine (`KeyValue`) or the node (`Node`).
`SNAPSHOTS`, at the end, gives each bug its name, what it `breaks`, and the faults that it `needs`.

A leader sends a snapshot in chunks. The follower collects their bytes in `role.partial`, and notes in `partial_index`
and `partial_term` which snapshot they belong to. A log's *suffix* is its entries after the snapshot's index. `Progress`
is what the leader knows of one follower, and `Saved` is what a restarted node has read from its disk.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from splitbrain.raft.bugs.bug import (
    CRASH,
    DIVERGING_REPLICAS,
    EARLY_LEASE_END,
    LOST_WRITE,
    NO_PROGRESS,
    PARTITION,
    TWO_LEADERS,
    UNEXPECTED_WRITE,
    UNRELIABLE_NETWORK,
    Bug,
)
from splitbrain.raft.bugs.defects import PeriodicSyncNode
from splitbrain.raft.core import (
    Core,
    Follower,
    InstallSnapshot,
    Message,
    Saved,
    Snapshot,
    TruncateFrom,
    VoteReply,
)
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.types import NodeId
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.leases import LeaseTable
from splitbrain.raft.node import Node


class ConflictingSuffixKept(Core):
    """A follower keeps the entries after a snapshot, even if its log conflicts with the snapshot.

    The follower then has the snapshot's last entry with another term than the leader, and rejects all that follows.
    The leader treats these rejections as late replies, because the snapshot was acknowledged.
    """

    __slots__ = ()

    def _keeps_suffix(self, snapshot: Snapshot) -> bool:
        return self.log.term(snapshot.index) is not None


class ChunkOffsetUnchecked(Core):
    """A follower appends the chunks of a snapshot in order of arrival, including duplicates."""

    __slots__ = ()

    def _take_chunk(self, role: Follower, chunk: InstallSnapshot) -> None:
        role.partial_index, role.partial_term = chunk.index, chunk.term
        role.partial += chunk.data


class ChunksOfTwoSnapshots(Core):
    """A follower continues a partial snapshot with the chunks of a different one."""

    __slots__ = ()

    def _take_chunk(self, role: Follower, chunk: InstallSnapshot) -> None:
        role.partial_index, role.partial_term = chunk.index, chunk.term
        super()._take_chunk(role, chunk)


class StaleSnapshotInstalled(Core):
    """A follower installs a snapshot that is older than its own state."""

    __slots__ = ()

    def _on_install_snapshot(self, chunk: InstallSnapshot) -> None:
        # Lower the commit index, because the correct method ignores a snapshot that does not go beyond it.
        real_commit_index, self.commit_index = self.commit_index, min(self.commit_index, chunk.index - 1)
        super()._on_install_snapshot(chunk)
        if self.commit_index < chunk.index:  # the snapshot is incomplete
            self.commit_index = real_commit_index


class SnapshotNeverSent(Core):
    """A leader sends no snapshot to a follower that needs compacted entries."""

    __slots__ = ()

    def _send_snapshot(self, peer: NodeId, progress: Progress) -> None:
        del peer
        progress.probing = progress.probe_sent = True  # wait for a reply, as if a chunk had been sent


class LeasesNotInSnapshot(KeyValue):
    """A snapshot has the keys without their leases."""

    __slots__ = ()

    def snapshot(self, step_bytes: int) -> Iterator[bytes]:
        leases, self.leases = self.leases, LeaseTable()
        pieces = super().snapshot(step_bytes)
        self.leases = leases
        return pieces


class NameCounterNotInSnapshot(KeyValue):
    """A restore resets the counter from which the names of leases and sessions are generated."""

    __slots__ = ()

    def restore(self, loaded: KeyValue) -> None:
        super().restore(loaded)
        self._named = 0  # the number of names generated so far


class OldSortedKeysKept(KeyValue):
    """A restore keeps the sorted list of the old state's keys, which range reads use."""

    __slots__ = ()

    def restore(self, loaded: KeyValue) -> None:
        order = self.keys._order  # noqa: SLF001 - the bug is in this private cache
        super().restore(loaded)
        self.keys._order = order  # noqa: SLF001


class SnapshotMerged(KeyValue):
    """A restore merges the snapshot into the old state, so deleted keys survive."""

    __slots__ = ()

    def restore(self, loaded: KeyValue) -> None:
        old = self.keys.records
        super().restore(loaded)
        self.keys.records = {**old, **self.keys.records}


class MatchingSuffixDropped(Core):
    """A follower that installs a snapshot drops its whole log, including acknowledged entries after the snapshot."""

    __slots__ = ()

    def _keeps_suffix(self, snapshot: Snapshot) -> bool:
        del snapshot
        return False


class SnapshotCountedWhenSent(Core):
    """A leader counts a snapshot as installed as soon as it sends it."""

    __slots__ = ()

    def _send_snapshot(self, peer: NodeId, progress: Progress) -> None:
        super()._send_snapshot(peer, progress)
        assert progress.snapshot is not None, "that is what was sent"
        progress.match_index = max(progress.match_index, progress.snapshot.index)


# -- the disk --------------------------------------------------------------------------------------------------


class LaterWritesCountedAsSynced(Node):
    """A finished sync is taken to cover writes that were made after it began."""

    def _on_synced(self, written: int) -> None:
        """Mark all batches written so far as durable, although the sync covers only the first `written`."""
        super()._on_synced(max(written, self._batches_written))


class VoteBeforeFsync(Core):
    """A vote does not wait for the disk."""

    __slots__ = ()

    def _hold_until_durable(self, message: Message) -> bool:
        return not isinstance(message, VoteReply) and super()._hold_until_durable(message)


class VoteLostWithLog(Core):
    """A node that restarts from a snapshot loses its vote, as if that were stored in the compacted log."""

    __slots__ = ()

    def __init__(self, name: NodeId, members: Sequence[NodeId], saved: Saved | None, **keywords: Any) -> None:
        super().__init__(name, members, saved, **keywords)
        if self.snapshot is not None:
            self.voted_for = None


class LastEntryCut(Core):
    """A restarted node always discards the last entry of its log as a torn write."""

    __slots__ = ()

    def __init__(self, name: NodeId, members: Sequence[NodeId], saved: Saved | None, **keywords: Any) -> None:
        last_index = saved.entries[-1].index if saved is not None and saved.entries else 0
        if saved is not None and last_index:
            saved = msgspec.structs.replace(saved, entries=saved.entries[:-1])
        super().__init__(name, members, saved, **keywords)
        if last_index:
            # Remove the entry from the disk too.
            self._records.append(TruncateFrom(last_index))


class LogTakenForCommitted(Core):
    """A restarted node treats its whole log as committed."""

    __slots__ = ()

    def __init__(self, name: NodeId, members: Sequence[NodeId], saved: Saved | None, **keywords: Any) -> None:
        super().__init__(name, members, saved, **keywords)
        self.commit_index = self.log.last_index


SNAPSHOTS = (
    Bug(
        name="snapshot-keeps-wrong-tail",
        summary=(
            "a follower that installs a snapshot keeps its later log entries, even if its log conflicts with the "
            "snapshot"
        ),
        breaks=(NO_PROGRESS,),
        needs=(PARTITION,),
        reference="RedisLabs/raft#49; databendlabs/openraft#1892",
        core=ConflictingSuffixKept,
    ),
    Bug(
        name="chunk-offset-unchecked",
        summary="the chunks of a snapshot are assembled in order of arrival, instead of by offset",
        breaks=(DIVERGING_REPLICAS,),
        needs=(UNRELIABLE_NETWORK,),
        reference="camunda/camunda#4346; logcabin b883ea1",
        core=ChunkOffsetUnchecked,
    ),
    Bug(
        name="chunks-of-two-snapshots",
        summary="chunks of two different snapshots are assembled into one",
        breaks=(DIVERGING_REPLICAS,),
        needs=(PARTITION,),
        reference="openraft 2eccb9e1; camunda/camunda#8381",
        core=ChunksOfTwoSnapshots,
    ),
    Bug(
        name="stale-snapshot-installed",
        summary="a delayed snapshot overwrites newer state",
        breaks=(LOST_WRITE,),
        needs=(UNRELIABLE_NETWORK,),
        reference="hashicorp/raft#248",
        core=StaleSnapshotInstalled,
    ),
    Bug(
        name="snapshot-never-sent",
        summary="a follower that needs compacted entries is never sent a snapshot",
        breaks=(NO_PROGRESS,),
        needs=(PARTITION,),
        reference="databendlabs/openraft#1828; eBay/NuRaft#657",
        core=SnapshotNeverSent,
    ),
    Bug(
        name="leases-not-in-snapshot",
        summary="a snapshot stores the keys, but not the leases that the keys are attached to",
        breaks=(EARLY_LEASE_END, DIVERGING_REPLICAS),
        needs=(CRASH, PARTITION),
        reference="logcabin 445f383",
        machine=LeasesNotInSnapshot,
    ),
    Bug(
        name="names-not-in-snapshot",
        summary="a node restored from a snapshot reuses session identifiers",
        breaks=(UNEXPECTED_WRITE, DIVERGING_REPLICAS),
        needs=(CRASH, PARTITION),
        reference="logcabin 445f383; Ongaro's Raft thesis, section 6.3",
        machine=NameCounterNotInSnapshot,
    ),
    Bug(
        name="snapshot-merged",
        summary="keys that were deleted come back when a snapshot is installed",
        breaks=(DIVERGING_REPLICAS,),
        needs=(PARTITION,),
        reference="Raft paper, section 7",
        machine=SnapshotMerged,
    ),
    Bug(
        name="old-order-kept",
        summary=(
            "a node that restores a snapshot keeps its old sorted list of keys, and uses that list to answer "
            "range reads"
        ),
        breaks=(DIVERGING_REPLICAS,),
        needs=(PARTITION,),
        reference="Raft paper, section 7",
        machine=OldSortedKeysKept,
    ),
    Bug(
        name="sync-covers-later-writes",
        summary=(
            "when an fsync finishes, entries that were written after the fsync began are also treated as durable"
        ),
        breaks=(LOST_WRITE,),
        needs=(CRASH,),
        reference="rabbitmq/ra 324d9bc5",
        node=LaterWritesCountedAsSynced,
    ),
    Bug(
        name="vote-before-fsync",
        summary="a vote is sent before it is synced; the disk is synced only five times a second",
        breaks=(TWO_LEADERS,),
        needs=(CRASH,),
        reference="vesoft-inc/nebula#3415; Raft paper, Figure 2",
        core=VoteBeforeFsync,
        node=PeriodicSyncNode,
    ),
    Bug(
        name="vote-lost-with-log",
        summary="a node's persisted vote is deleted when a snapshot replaces its log",
        breaks=(TWO_LEADERS,),
        needs=(CRASH,),
        reference="Raft paper, Figure 2, votedFor; Raft paper, section 7",
        core=VoteLostWithLog,
    ),
    Bug(
        name="last-entry-cut-at-restart",
        summary="a restarted node always removes the last entry of its log, as if that entry were a torn write",
        breaks=(LOST_WRITE,),
        needs=(CRASH,),
        reference="nats-io/nats-server#7549",
        core=LastEntryCut,
    ),
    Bug(
        name="log-taken-for-committed",
        summary="a restarted node applies its whole log, committed or not",
        breaks=(DIVERGING_REPLICAS,),
        needs=(CRASH, PARTITION),
        reference="bakwc/PySyncObj#197; Raft paper, Figure 2, commitIndex",
        core=LogTakenForCommitted,
    ),
    Bug(
        name="snapshot-drops-right-tail",
        summary=(
            "a follower that installs a snapshot removes its later log entries, although they match the leader's "
            "log"
        ),
        breaks=(LOST_WRITE,),
        needs=(UNRELIABLE_NETWORK,),
        reference="Raft paper, figure 13, step 6",
        core=MatchingSuffixDropped,
    ),
    Bug(
        name="snapshot-counted-when-sent",
        summary="a leader counts a snapshot as replicated while the snapshot is still being sent",
        breaks=(LOST_WRITE,),
        needs=(PARTITION,),
        reference="d-engine#308",
        core=SnapshotCountedWhenSent,
    ),
)
