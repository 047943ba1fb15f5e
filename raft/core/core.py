"""The Raft protocol as a deterministic state machine, without clock, randomness, sockets or files.

Theory of operation
    The *driver* (`raft.node`) passes events to four methods: `step` (a message), `tick` (time has reached
    `deadline_us`), `propose` (a command for the log) and `read` (a linearizable read). It then calls `ready`, which
    returns the work to do: messages, records for the disk, messages that must wait for the disk, committed entries and
    reads. `Ready` gives the order in which to do it. The driver supplies the time (`now_us`) and the random numbers, so
    the same inputs give the same outputs, byte for byte. A *turn* is the time between two calls of `ready`, and a
    message that waits for the disk is *held*.

Sections of the Raft paper ("thesis" is Ongaro's dissertation), and their modules
    Figure 2, state and persistence     base
    5.1         terms                   here, `step`
    5.2, 5.4.1  leader election         elections (and PreVote, stickiness, transfer of leadership)
    5.3, 5.4.2  log replication         replication
    6           membership              membership, and `base` for what every server does
    7           compaction              snapshots
    8           reads (thesis 6.4)      reads
    (none)      empty and lost disks    admission, founding

Each rule that is easy to get wrong is a small method with one decision (`_may_grant`, `_up_to_date`, `_may_commit`,
...). That keeps the code readable, and lets `raft.bugs` seed a known bug by overriding one method.

A single node elects itself and commits alone:

>>> from splitbrain.raft.core import Core, Entry, Options
>>> core = Core("a", ["a"], None, random=lambda: 0.0, now_us=0, options=Options(pre_vote=False))
>>> core.deadline_us
150000
>>> core.tick(150_000)
>>> ready = core.ready()
>>> ready.records
[SaveHardState(term=1, voted_for='a', blank_id=0)]
>>> ready.held
[VoteReply(src='a', dst='a', term=1, granted=True, pre=False, blank_id=0)]
>>> core.step(ready.held[0], 151_000)  # the vote is durable
>>> core.role.name, core.propose(b"x", 151_000)
('leader', 2)
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, ClassVar

import msgspec

from splitbrain.raft.core.elections import Elections
from splitbrain.raft.core.founding import Founding
from splitbrain.raft.core.membership import Membership
from splitbrain.raft.core.messages import (
    Admit,
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    Message,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
)
from splitbrain.raft.core.reads import Reads
from splitbrain.raft.core.ready import Ready
from splitbrain.raft.core.records import Record
from splitbrain.raft.core.roles import Candidate, Follower, Leader
from splitbrain.raft.core.types import Entry, EntryKind, Index, NodeId


class Core(Membership, Founding, Elections, Reads):
    """One server of a Raft cluster.

    The constructor takes the node's name, the initial voters (none for a blank node, or one that joins), the saved
    state (None for a new node), and by keyword `random` (numbers in [0, 1)), `now_us` and `options`.
    """

    __slots__ = ()

    _handlers: ClassVar[dict[type, str]] = {
        Admit: "_on_admit",
        AppendEntries: "_on_append_entries",
        AppendReply: "_on_append_reply",
        InstallSnapshot: "_on_install_snapshot",
        ReadIndex: "_on_read_index",
        ReadIndexReply: "_on_read_index_reply",
        RequestVote: "_on_request_vote",
        SnapshotReply: "_on_snapshot_reply",
        TimeoutNow: "_on_timeout_now",
        VoteReply: "_on_vote_reply",
    }

    # -- events ------------------------------------------------------------------------------------

    def step(self, message: Message, now_us: int) -> None:
        """Handle a message from another node, or a held message to this node once it is durable."""
        self.now_us = now_us
        if message.term == self.term or self._settle_term(message):
            getattr(self, self._handlers[type(message)])(message)

    def _settle_term(self, message: Message) -> bool:
        """Apply the rules for a message of another term (section 5.1); return whether to handle the message too."""
        if message.term < self.term:
            self._on_older_term(message)
            return False
        if isinstance(message, RequestVote):
            if self._withholds_vote(message):
                return False
            if message.pre:
                return True  # a pre-vote names a future term, which must not be adopted
        elif isinstance(message, VoteReply) and message.pre and message.granted:
            return True  # a granted pre-vote echoes that future term
        self._become_follower(message.term, None)  # a newer term wins at once
        return True

    def _on_older_term(self, message: Message) -> None:
        """Reject a request of an older term, so that its sender learns the current one. Ignore such a reply."""
        if isinstance(message, AppendEntries):
            # Omit the read round: the sender may lead this term too, and round numbers restart in each term.
            self._reply(msgspec.structs.replace(message, read_seq=0), ok=False, index=message.prev_index)
        elif isinstance(message, RequestVote):
            self._send_vote(message.src, self.term, granted=False, pre=message.pre)
        elif isinstance(message, InstallSnapshot):
            # Only the term of this reply matters, so its other fields are 0.
            self._send(
                AppendReply(
                    self.name,
                    message.src,
                    self.term,
                    ok=False,
                    index=0,
                    hint_index=0,
                    hint_term=0,
                    read_seq=0,
                    blank_id=self.blank_id,
                )
            )

    def tick(self, now_us: int) -> None:
        """Advance the time, and act if `deadline_us` is reached."""
        self.now_us = now_us
        role = self.role
        if isinstance(role, Leader):
            if now_us >= self.heartbeat_us:
                self._on_heartbeat_timeout(role)
        elif now_us >= self.election_us:
            self._on_election_timeout()
        elif isinstance(role, Candidate) and now_us >= self.heartbeat_us:
            self._request_votes()

    def _on_heartbeat_timeout(self, role: Leader) -> None:
        """Step down if no majority answers any more (CheckQuorum), or if one is blank; otherwise send heartbeats.

        The heartbeats also start a *round*, which confirms the node's leadership for the waiting reads.
        """
        if self._lost_contact(role) or (role.admissions and self._is_majority_blank(role.admissions)):
            self._become_follower(self.term, None)
            return
        self._do_chores(role)
        if role.waiting_reads and self._can_read():
            self._start_round(role)
        self._send_heartbeats()

    def _do_chores(self, role: Leader) -> None:
        """Do the leader's periodic duties: abort an overdue transfer, and note the members that have caught up.

        This also runs before the heartbeats for reads, because steady reads postpone the heartbeat timer forever.
        """
        if role.transfer_to is not None and self.now_us >= role.transfer_until_us:
            role.transfer_to = None  # the transfer timed out: accept writes again
        for progress in role.progress.values():
            if progress.is_recovering and progress.snapshot is None and not self._lags(progress):
                progress.is_recovering = False
        if self.config.goal is not None:
            self._pursue_goal(role, self.config.goal)  # a new voter may have become silent
        if self.options.promotes_learners and self.config.learners:
            self._promote_learners(role)

    def propose(self, data: bytes, now_us: int) -> Index | None:
        """Append a command and return its index; None if this node is not the leader, or is transferring leadership.

        The index identifies the command only together with the current term.
        """
        self.now_us = now_us
        role = self.role
        if not isinstance(role, Leader) or role.transfer_to is not None:
            return None
        return self._append_own(EntryKind.COMMAND, data)

    def read(self, context: Any, now_us: int) -> bool:
        """Request a linearizable read, which `Ready.reads` later releases; False if this node cannot serve it."""
        self.now_us = now_us
        if isinstance(self.role, Leader):
            self._accept_read(self.role, context)
            return True
        if isinstance(self.role, Follower) and self.options.follower_reads:
            return self._ask_leader(self.role, context)
        return False

    def transfer(self, target: NodeId, now_us: int) -> bool:
        """Start a leadership transfer to a voter; return False if that is impossible. The transfer may time out."""
        self.now_us = now_us
        return isinstance(self.role, Leader) and self._start_transfer(self.role, target)

    @property
    def is_changing_config(self) -> bool:
        """Whether a membership change may be in progress, as far as this server knows.

        Until a leader has committed in its term, a change that is not in its log may still win.
        """
        if isinstance(self.role, Leader) and not self._may_change_config():
            return True
        if self.config.outgoing or self.config.goal is not None:
            return True
        return self.config_index > self.commit_index

    def is_healthy(self, now_us: int) -> bool:
        """Whether this node leads, or keeps up with a leader and is not blank."""
        return isinstance(self.role, Leader) or (self.is_current(now_us) and not self.blank_id)

    def is_current(self, now_us: int) -> bool:
        """Whether this node had all committed entries within an election timeout, by the word of others."""
        if isinstance(self.role, Leader):
            return self._hears_majority(self.role, now_us)
        if self.leader is None or self.caught_up_us is None:
            return False
        return now_us - self.caught_up_us <= self.options.election_timeout_us_max

    @property
    def uncommitted(self) -> int:
        """How many entries of the log are not known to be committed."""
        return self.log.last_index - self.commit_index

    @property
    def is_full(self) -> bool:
        """Whether the uncommitted entries have reached their limit, so that no more should be proposed."""
        if self.uncommitted >= self.options.uncommitted_entries_max:
            return True
        return (
            isinstance(self.role, Leader)
            and self.role.uncommitted_bytes >= self.options.uncommitted_bytes_max
        )

    # -- outcome -----------------------------------------------------------------------------------

    def ready(self) -> Ready | None:
        """End the turn and return its output, or None if there is nothing to do."""
        role = self.role
        # A leader has work left if there are new entries (`_unsaved`), new reads, or heartbeats that may extend its
        # read lease (`sent_us` holds the send times of the heartbeat rounds that are not confirmed yet).
        if type(role) is Leader and (self._unsaved or role.waiting_reads or role.sent_us):
            self._finish_turn_as_leader(role)
        # `_records` holds what is ready for the disk. `_unsaved` holds new log entries that are not in a record yet.
        records: Sequence[Record] = ()
        if self._unsaved or self._records or self._unsaved_hard_state:
            records = self._take_records()
        committed = self._take_committed() if self.commit_index > self._committed_out else ()
        # Release the reads that were waiting for a confirmation of leadership or for committed entries.
        if type(role) is Leader:
            # `rounds_moved` means that a majority may have confirmed a heartbeat round since the last check.
            if role.read_rounds and (role.rounds_moved or committed):
                self._finish_rounds(role)
        elif type(role) is Follower and role.answered_reads:
            # The follower asked the leader for the index of these reads. Release those whose index is now committed.
            self._finish_asked(role)
        if not (self._messages or records or self._held or committed or self._reads):
            return None
        ready = Ready(self._messages, records, self._held, committed, self._reads, self._installed)
        self._messages, self._held, self._reads, self._installed = [], [], [], None
        return ready

    def _finish_turn_as_leader(self, role: Leader) -> None:
        """Extend the lease, start waiting reads, replicate new entries, and acknowledge them once durable."""
        if role.sent_us:
            self._extend_lease(role)
        if self._can_start_round(role):
            if self._lease_holds(role):
                self._read_by_lease(role)
            else:
                # The heartbeats below postpone the timer that would abort an overdue transfer and promote learners.
                self._do_chores(role)
                self._start_round(role)
                self._send_heartbeats()
        if self._unsaved:
            for peer in self.peers:
                self._replicate(peer, role.progress[peer])
            # The leader acknowledges the entries to itself. Like any reply, this one is held until they are durable.
            self._send(
                AppendReply(
                    self.name, self.name, self.term, ok=True, index=self.log.last_index,
                    hint_index=0, hint_term=0, read_seq=0,
                )
            )  # fmt: skip

    def _take_records(self) -> Sequence[Record]:
        """Return the records that this turn has produced for the disk, and forget them."""
        self._flush_entries()
        records = self._records
        if self._unsaved_hard_state:
            self._unsaved_hard_state = False
            hard_state = self._hard_state()
            if hard_state is not None:
                records.insert(0, hard_state)  # first, so that no entry is ever saved ahead of its term
        if records:
            self._records = []
        return records

    def _take_committed(self) -> Sequence[Entry]:
        """Return the next batch of committed entries. `_committed_out` is the last index that was returned."""
        first = self._committed_out + 1
        last = min(self.commit_index, self._committed_out + self.options.committed_per_turn_max)
        self._committed_out = last
        return self.log.slice(first, last)
