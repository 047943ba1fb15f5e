"""Log compaction: section 7.

The core's caller (`raft.node`) owns the state machine, so it decides when to compact, and passes the bytes to
`Core.compact`. `log.offset` is the last compacted index, and `_committed_out` the last one given to the caller to
apply.

A snapshot is sent in chunks, one at a time, each identified by the snapshot's index and its offset. The follower
replies with the number of bytes that it has, also to a chunk that is out of order. It keeps a partial snapshot only in
memory, so after a crash the leader starts again.

A reply that reports progress triggers the next chunk at once. One that reports less may be late, so it only sets the
offset for the next heartbeat. If it triggered a chunk too, duplicated and reordered messages would multiply the streams
of chunks. In the leader's `Progress` for a follower, `snapshot_offset` is the start of the chunk that was last sent,
and `snapshot_heard` is the number of bytes that the follower has last reported.

A large snapshot takes longer to send than the leader takes to compact again. The follower would then need the next
snapshot, and so on forever. So the leader keeps the entries that follow the snapshot until the follower has caught up.
"""

from __future__ import annotations

from typing import cast

from splitbrain.raft.core.messages import AppendReply, InstallSnapshot, SnapshotReply
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.replication import Replication
from splitbrain.raft.core.roles import Follower, Leader
from splitbrain.raft.core.types import Index, NodeId, Snapshot


class Snapshots(Replication):
    """The part of the core that compacts the log, and sends snapshots to followers that need compacted entries."""

    __slots__ = ()

    def compact(self, index: Index, data: bytes) -> None:
        """Save the state machine's state after the entry at `index` as a snapshot, and compact the log.

        The most recent entries stay in memory, so that followers that are slightly behind need no snapshot.
        """
        assert index <= self._committed_out, "a snapshot covers what was handed out as committed, and no more"
        term = self.log.term(index)
        if term is None or index <= (self.snapshot.index if self.snapshot is not None else 0):
            return  # it covers nothing new, for example after a snapshot from the leader
        self._save_snapshot(Snapshot(index, term, self._config_at(index), data))
        self.log.compact(self._first_needed(self._first_kept(index), len(data)) - 1)
        self._drop_old_configs(index)

    def _first_kept(self, index: Index) -> Index:
        """Return the first index that stays in memory, by the limits on the number and size of trailing entries."""
        log, options = self.log, self.options
        first, size = index + 1, 0
        while first > max(log.offset, index - options.snapshot_trailing) + 1:
            size += len(log.entries[first - 2 - log.offset].data)  # the entry at index `first - 1`
            if size > options.snapshot_trailing_bytes:
                break
            first -= 1
        return first

    def _first_needed(self, first_kept: Index, snapshot_bytes: int) -> Index:
        """Lower the first index that stays in memory, so that recovering followers can continue with entries.

        Such a follower may have died, so its entries may exceed the snapshot's size by at most `snapshot_log_bytes`.
        """
        first = first_kept
        if not isinstance(self.role, Leader):
            return first
        for progress in self.role.progress.values():
            reached = progress.match_index if progress.snapshot is None else progress.snapshot.index
            if progress.is_recovering and self.log.offset <= reached < first - 1:
                size = sum(len(entry.data) for entry in self.log.slice(reached + 1, first_kept - 1))
                if size <= snapshot_bytes + self.options.snapshot_log_bytes:
                    first = reached + 1
        return first

    def _drop_old_configs(self, index: Index) -> None:
        """Forget the configurations that precede the one that is active at `index`."""
        while len(self._configs) > 1 and self._configs[1][0] <= index:
            del self._configs[0]

    # -- leader ------------------------------------------------------------------------------------

    def _send_snapshot(self, peer: NodeId, progress: Progress) -> None:
        """Send the next chunk. A transfer continues with its snapshot even if the leader has taken a newer one.

        The exception is a follower that was down: no entries were kept for it, so the older snapshot is of no use.
        """
        if progress.snapshot is None or (
            progress.snapshot.index < self.log.offset and not progress.is_recovering
        ):
            progress.snapshot = self.snapshot
            progress.snapshot_offset = progress.snapshot_heard = 0
        if not self._is_silent(progress):
            progress.is_recovering = True
        snapshot = progress.snapshot
        assert snapshot is not None, "what is not in the log is in a snapshot"
        assert isinstance(self.role, Leader)
        start = progress.snapshot_offset
        self._send(
            InstallSnapshot(
                self.name,
                peer,
                self.term,
                snapshot.index,
                snapshot.term,
                snapshot.config,
                len(snapshot.data),
                start,
                bytes(snapshot.data[start : start + self.options.snapshot_chunk_bytes]),
                self.role.read_seq,
            )
        )
        # Send nothing more to this follower until it replies or the next heartbeat is due.
        progress.probing = True
        progress.probe_sent = True

    def _on_snapshot_reply(self, reply: SnapshotReply) -> None:
        role = self.role
        if not isinstance(role, Leader) or reply.src not in role.progress:
            return
        progress = role.progress[reply.src]
        progress.heard_us = self.now_us
        self._hear_read_seq(role, progress, reply.read_seq)
        if progress.snapshot is None or progress.snapshot.index != reply.index:
            return
        progress.snapshot_heard = min(reply.received, len(progress.snapshot.data))
        if progress.snapshot_heard > progress.snapshot_offset:
            progress.snapshot_offset = progress.snapshot_heard
            self._send_snapshot(reply.src, progress)

    # -- follower ----------------------------------------------------------------------------------

    def _on_install_snapshot(self, chunk: InstallSnapshot) -> None:
        self._hear_leader(chunk)
        role = self.role
        assert isinstance(role, Follower)
        if chunk.index <= self.commit_index:
            self._have_snapshot(chunk, self.commit_index)  # all that it covers is committed here
            return
        self._take_chunk(role, chunk)
        # A copy of large data would block the node, so the buffer itself is passed on. It is complete, and stays as is.
        snapshot = Snapshot(chunk.index, chunk.index_term, chunk.config, cast("bytes", role.partial))
        received = len(role.partial)
        if received < chunk.size or not self.prepare_install(snapshot):
            read_seq = self._confirmed_round(chunk)
            self._send(SnapshotReply(self.name, chunk.src, self.term, chunk.index, received, read_seq))
            return
        self._install(snapshot)
        role.partial = bytearray()
        role.partial_index = 0
        self._have_snapshot(chunk, chunk.index)

    def _take_chunk(self, role: Follower, chunk: InstallSnapshot) -> None:
        """Add a chunk if it continues the same snapshot from the same leader."""
        if (role.partial_index, role.partial_term) != (chunk.index, chunk.term):
            role.partial = bytearray()
            role.partial_index, role.partial_term = chunk.index, chunk.term
        if chunk.offset == len(role.partial):
            role.partial += chunk.data

    def _install(self, snapshot: Snapshot) -> None:
        """Install a snapshot, and keep the entries after it or drop the whole log (Figure 13, steps 6 to 8)."""
        if self._keeps_suffix(snapshot):
            self.log.compact(max(self.log.offset, snapshot.index))
            self._drop_old_configs(snapshot.index)
        else:
            # The log is dropped, so its entries that still wait for the disk are dropped too.
            self._unsaved = []
            self.log.restart_at(snapshot.index, snapshot.term)
            self._configs = [(snapshot.index, snapshot.config)]
        self._save_snapshot(snapshot)
        self._adopt_config()
        self.commit_index = snapshot.index
        self._committed_out = snapshot.index
        # `Core.ready` passes this to the caller, which loads it into the state machine.
        self._installed = snapshot

    def _keeps_suffix(self, snapshot: Snapshot) -> bool:
        """Whether the log has the snapshot's last entry, so that what follows it is of the same history."""
        return self.log.term(snapshot.index) == snapshot.term

    def _have_snapshot(self, chunk: InstallSnapshot, index: Index) -> None:
        """Acknowledge that this node has everything up to `index`."""
        self._send(
            AppendReply(
                self.name, chunk.src, self.term, ok=True, index=index,
                hint_index=0, hint_term=0, read_seq=self._confirmed_round(chunk), blank_id=self.blank_id,
            )
        )  # fmt: skip
