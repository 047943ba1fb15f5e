"""Log replication: section 5.3 of the Raft paper, with the commitment rule of section 5.4.2.

The leader keeps a `Progress` for each member. It *probes* a follower, one message at a time, until it finds where their
logs agree. Then it streams entries, as far as the *window* (the limit on unacknowledged messages and bytes) allows.

Each message also carries `read_seq`, the number of the latest round of heartbeats by which the leader confirms its
leadership for reads (`raft.core.reads`). `log.offset` is the last index that was compacted into a snapshot, and
`heard_us` is the time of the last message from another node.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter

from splitbrain.raft.core.admission import Admission
from splitbrain.raft.core.messages import AppendEntries, AppendReply, InstallSnapshot
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.roles import Follower, Leader
from splitbrain.raft.core.types import Entry, EntryKind, Index, NodeId

_match_index = attrgetter("match_index")
_heard_us = attrgetter("heard_us")


class Replication(Admission):
    """The part of the core that sends, accepts and commits entries."""

    __slots__ = ()

    # -- leader ------------------------------------------------------------------------------------

    def _become_leader(self) -> None:
        """Reinitialize `next_index` and `match_index`, and open the term with an entry."""
        next_index = self.log.last_index + 1
        members = (self.name, *self.peers)
        self.role = Leader({member: Progress(next_index, self.now_us) for member in members})
        self.leader = self.name
        self._open_term()
        self._send_heartbeats()

    def _open_term(self) -> None:
        """Append a no-op, because older entries and reads wait for a commit in this term (sections 5.4.2 and 8)."""
        self._append_own(EntryKind.NOOP, b"")

    def _send_heartbeats(self) -> None:
        """Send AppendEntries to all peers, with entries where the window allows."""
        role = self.role
        assert isinstance(role, Leader)
        self.heartbeat_us = self.now_us + self.options.heartbeat_us
        # With read leases, every heartbeat starts a round, whose confirmation extends the lease from its send time.
        if self.options.lease_reads:
            self._new_seq(role, role.read_seq + 1)
            role.sent_us.append((role.read_seq, self.now_us))
        for peer in self.peers:
            progress = role.progress[peer]
            # The last probe or snapshot chunk may be lost. So allow another probe, and continue a snapshot from the
            # offset that the follower has last reported.
            progress.probe_sent = False
            progress.snapshot_offset = progress.snapshot_heard
            if not self._replicate(peer, progress):
                self._send_append(peer, progress, 0)

    def _replicate(self, peer: NodeId, progress: Progress) -> bool:
        """Send the entries that `peer` lacks, as many as the window allows; return whether any were sent."""
        sent = False
        options = self.options
        while progress.next_index <= self.log.last_index and progress.may_send(
            options.inflight_appends_max, options.inflight_bytes_max
        ):
            self._send_append(peer, progress, options.entries_per_append_max)
            sent = True
        return sent

    def _send_append(self, peer: NodeId, progress: Progress, count_max: int) -> None:
        """Send up to `count_max` entries, or a snapshot if the entries that `peer` needs are compacted."""
        role = self.role
        assert isinstance(role, Leader)
        prev_index = progress.next_index - 1
        prev_term = self.log.term(prev_index)
        if prev_term is None:
            self._send_snapshot(peer, progress)
            return
        entries: tuple[Entry, ...] = ()
        size = 0
        if count_max and prev_index < self.log.last_index:
            entries, size = self.log.batch(prev_index + 1, count_max, self.options.bytes_per_append_max)
        self._send(
            AppendEntries(
                self.name, peer, self.term, prev_index, prev_term, self.commit_index, role.read_seq, entries,
                self.config.cluster_id, progress.doubted_index,
            )
        )  # fmt: skip
        progress.sent(prev_index + len(entries), size)

    def _on_append_reply(self, reply: AppendReply) -> None:
        role = self.role
        if not isinstance(role, Leader) or reply.src not in role.progress:
            return
        progress = role.progress[reply.src]
        progress.heard_us = self.now_us
        self._hear_read_seq(role, progress, reply.read_seq)
        if reply.blank_id or role.admissions:
            self._note_blank_id(role, reply)
        if reply.ok:
            if progress.accepted(reply.index):
                if reply.index > self.commit_index:
                    self._advance_commit(role)
                if self.config.goal is not None:
                    self._pursue_goal(role, self.config.goal)
                self._finish_transfer(role)
            if role.admissions:
                self._send_admissions(role)
        elif progress.snapshot is None:
            self._on_rejection(progress, reply)
        # Send more, unless the commit above has removed this leader from the cluster and made it step down.
        if progress.next_index <= self.log.last_index and reply.src != self.name and self.role is role:
            self._replicate(reply.src, progress)

    def _on_rejection(self, progress: Progress, reply: AppendReply) -> None:
        """Continue where the logs may agree. A rejection hints at the follower's last entry that may match."""
        try_index, _ = self.log.last_not_above(reply.hint_index, reply.hint_term)
        progress.rejected(reply.index, try_index)

    def _hear_read_seq(self, role: Leader, progress: Progress, read_seq: int) -> None:
        """Record that a member has confirmed a read round, and have the pending reads checked again."""
        if read_seq > progress.read_seq:
            progress.read_seq = read_seq
            role.rounds_moved = True

    def _advance_commit(self, role: Leader) -> None:
        """Commit the entries that a majority has (Figure 2, last rule for leaders)."""
        index = self._quorum_index(role)
        if index > self.commit_index and self._may_commit(index):
            for entry in self.log.slice(max(self.commit_index, self.log.offset) + 1, index):
                if entry.term == self.term:
                    role.uncommitted_bytes -= len(entry.data)
            self.commit_index = index
            if self.blank_id:  # it has appended this entry itself, so it needs no other leader to admit it
                self._become_admitted()
            self._finish_config_change()

    def _quorum_index(self, role: Leader) -> Index:
        """Return the highest index that a majority holds durably."""
        if role.admissions:
            return self._quorum_index_with_blank_nodes(role)
        return self._reached(role, _match_index)

    def _may_commit(self, index: Index) -> bool:
        """Whether an entry is of the current term. Only those commit by counting; earlier ones follow (Figure 8)."""
        return self.log.term(index) == self.term

    def _lost_contact(self, role: Leader) -> bool:
        """Whether no majority has answered for a whole election timeout (CheckQuorum, thesis 6.2)."""
        return self.options.check_quorum and not self._hears_majority(role, self.now_us)

    def _hears_majority(self, role: Leader, now_us: int) -> bool:
        role.progress[self.name].heard_us = now_us
        return now_us - self._reached(role, _heard_us) <= self.options.election_timeout_us_max

    # -- follower ----------------------------------------------------------------------------------

    def _on_append_entries(self, append: AppendEntries) -> None:
        self._hear_leader(append)
        if append.doubted_index:
            self._answer_doubt(append)
        if append.prev_index < self.log.offset:
            # Compacted entries are committed, and committed entries are the same on all nodes.
            self._reply(append, ok=True, index=self.commit_index)
        elif self._log_matches(append):
            if append.entries:
                self._accept(append.prev_index, append.entries)
            self._follow_commit(append)
            if self.commit_index >= append.commit_index:
                self.caught_up_us = self.now_us
            self._reply(append, ok=True, index=self._acked_index(append))
        else:
            self._reply(append, ok=False, index=append.prev_index)

    def _hear_leader(self, message: AppendEntries | InstallSnapshot) -> None:
        """Follow the sender as the leader of this term, and reset the election timer."""
        if type(self.role) is not Follower or self.leader != message.src:
            if isinstance(self.role, Leader):
                self._impossible("another leader of the same term")
            self._become_follower(message.term, message.src)
        self.heard_us = self.now_us
        self._reset_election_timer()

    def _log_matches(self, append: AppendEntries) -> bool:
        """The consistency check: the log has the entry before the new ones, in the same term."""
        return self.log.term(append.prev_index) == append.prev_term

    def _accept(self, prev_index: Index, entries: Sequence[Entry]) -> None:
        """Append the new entries. Truncate only on a real conflict, because messages may be late or duplicated."""
        conflict = self._first_new(prev_index, entries)
        if conflict is None:
            return
        if conflict <= self.log.last_index:
            self._truncate_from(conflict)
        self._append(entries[conflict - prev_index - 1 :])

    def _first_new(self, prev_index: Index, entries: Sequence[Entry]) -> Index | None:
        """Return the index of the first entry that the log lacks or has with another term, or None."""
        del prev_index  # for the overrides in `raft.bugs`
        for entry in entries:
            if self.log.term(entry.index) != entry.term:
                return entry.index
        return None

    def _follow_commit(self, append: AppendEntries) -> None:
        """Adopt the leader's commit index, but only as far as this message proves the logs equal."""
        index = append.commit_index
        if index > self.commit_index:
            self.commit_index = max(self.commit_index, min(index, append.prev_index + len(append.entries)))

    def _acked_index(self, append: AppendEntries) -> Index:
        """Return the index up to which this message proves the logs equal, even if the log is longer."""
        return append.prev_index + len(append.entries)

    def _reply(self, append: AppendEntries, *, ok: bool, index: Index) -> None:
        # A rejection hints at the last entry that may match: at or before `index`, with a term of at most `prev_term`.
        hint_index, hint_term = (0, 0) if ok else self.log.last_not_above(index, append.prev_term)
        read_seq = self._confirmed_round(append)
        self._send(
            AppendReply(
                self.name, append.src, self.term, ok, index, hint_index, hint_term, read_seq, self.blank_id
            )
        )
