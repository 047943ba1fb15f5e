"""Seeded bugs (deliberate defects) of the Raft store, and base classes that the bugs of other modules share.

Each bug is a subclass of the protocol core (`Core`), the state machine (`KeyValue`) or the node (`Node`), and overrides
only the decision that it gets wrong. `raft.bugs.catalogue` gives each bug its name and its source.

Terms
    A *read round* is a round of heartbeats by which a leader confirms that it still leads, before it serves reads.
    Rounds are numbered (`read_seq`), and `_confirmed_seq` returns the newest one that a majority has acknowledged.
    The *hard state* is the term and the vote. `_hard_state` returns the record that saves them, or None for no write.
    `role.progress[name]` is what the leader knows of a member, such as its `match_index`.
    `_quorum_index` returns the highest index that a majority has stored.
    `_first_new` returns the index from which a follower replaces its log by the received entries, or None to keep it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from splitbrain.raft.api import NotLeader, Request, Response
from splitbrain.raft.core import (
    AppendEntries,
    Candidate,
    Core,
    Entry,
    Leader,
    Message,
    RequestVote,
    VoteReply,
)
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.quorum import majority, reached
from splitbrain.raft.core.records import Saved, SaveHardState
from splitbrain.raft.core.roles import Follower
from splitbrain.raft.core.types import Index, NodeId, Term
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.node import Node
from splitbrain.raft.sessions import Sessions

_SYNC_PERIOD_US = 200_000  # of `PeriodicSyncNode`


class UnguardedCore(Core):
    """A core that continues after a protocol violation, instead of raising; the base of every core with a bug."""

    __slots__ = ()

    def _impossible(self, what: str) -> None:
        """Ignore the violation."""


class BasicRaftCore(Core):
    """A core without PreVote, CheckQuorum and leader stickiness, like most systems that had these bugs.

    These extensions do not remove such a bug, but make it harder to reach.
    """

    __slots__ = ()

    def _lost_contact(self, role: Leader) -> bool:
        """No CheckQuorum: a leader that hears from no majority does not step down."""
        del role
        return False

    def _asks_first(self) -> bool:
        """No PreVote: a node starts an election without asking whether it could win."""
        return False

    def _withholds_vote(self, request: RequestVote) -> bool:
        """No stickiness: a node considers candidates even while it hears from a leader."""
        del request
        return False


# -- reads -----------------------------------------------------------------------------------------


class StaleRead(BasicRaftCore):
    """The leader answers reads from its memory without confirming that it still leads."""

    __slots__ = ()

    def _confirmed_seq(self, role: Leader) -> int:
        return role.read_seq


class ReadBeforeOwnCommit(Core):
    """A new leader serves reads before an entry of its own term is committed."""

    __slots__ = ()

    def _can_read(self) -> bool:
        return True


class ReadRoundReused(BasicRaftCore):
    """All reads of a term share one round number, so the reply to an earlier message confirms a later read."""

    __slots__ = ()

    def _next_seq(self, role: Leader) -> int:
        del role
        return 1


class ReadQuorumShort(BasicRaftCore):
    """One reply less than a majority confirms a read."""

    __slots__ = ()

    def _confirmed_seq(self, role: Leader) -> int:
        acks = sorted((role.progress[peer].read_seq for peer in self.peers), reverse=True)
        # The list is sorted newest first, and the correct position in it is `majority - 1`.
        return [role.read_seq, *acks][max(0, majority(len(self.voters)) - 2)]


# -- elections and persistent state ----------------------------------------------------------------


class VoteNotPersisted(Core):
    """Granting a vote writes nothing to disk, and later writes save the term without the vote."""

    __slots__ = ()

    def _hard_state(self) -> SaveHardState | None:
        # A node that has voted and knows no leader yet is writing because of that vote, so the write is skipped.
        waits_for_leader = self.leader is None and self.voted_for is not None
        return None if waits_for_leader else SaveHardState(self.term, None)


class TermNotPersisted(Core):
    """The term is not saved, so a restarted node starts at term 0."""

    __slots__ = ()

    def _hard_state(self) -> SaveHardState | None:
        return None

    def _restored_term(self, saved: Saved) -> Term:
        del saved
        return 0


class DuplicateVoteCounted(BasicRaftCore):
    """Votes are a count, not a set: a repeated reply is a second vote."""

    __slots__ = ()

    def _count_vote(self, role: Candidate, voter: NodeId) -> None:
        role.granted.append(voter)


class StaleVoteReplyCounted(BasicRaftCore):
    """A vote of an earlier term counts in this one."""

    __slots__ = ()

    def _on_older_term(self, message: Message) -> None:
        if isinstance(message, VoteReply):
            self._on_vote_reply(message)
        else:
            super()._on_older_term(message)


class LengthFirstLogComparison(BasicRaftCore):
    """Logs are compared by length first and last term second."""

    __slots__ = ()

    def _up_to_date(self, last_index: Index, last_term: Term) -> bool:
        return (last_index, last_term) >= (self.log.last_index, self.log.last_term)


class SkippedLogComparison(BasicRaftCore):
    """Any candidate of a new term gets the vote, whatever its log lacks."""

    __slots__ = ()

    def _up_to_date(self, last_index: Index, last_term: Term) -> bool:
        del last_index, last_term
        return True


class VoteClearedSameTerm(BasicRaftCore):
    """A candidate that steps down within its term forgets that it has voted."""

    __slots__ = ()

    def _become_follower(self, term: Term, leader: NodeId | None) -> None:
        if term == self.term and not isinstance(self.role, Follower):
            self.voted_for = None
        super()._become_follower(term, leader)


class DoubleVote(BasicRaftCore):
    """A follower grants its vote to every up-to-date candidate, even twice in one term."""

    __slots__ = ()

    def _may_grant(self, request: RequestVote) -> bool:
        return isinstance(self.role, Follower) and self._up_to_date(request.last_index, request.last_term)


# -- replication and commitment --------------------------------------------------------------------


class PriorTermCommit(BasicRaftCore):
    """The leader commits entries of earlier terms by counting their replicas (Figure 8).

    As in the systems that had the bug, the no-op that would hide it is missing too. A new leader appends nothing until
    a client writes, and reads wait only for the entries that the leader inherited.
    """

    __slots__ = ()

    def _may_commit(self, index: Index) -> bool:
        del index
        return True

    def _open_term(self) -> None:
        """Append no no-op. The leader's own log counts as replicated at once, since no append will acknowledge it."""
        assert isinstance(self.role, Leader)
        self.role.progress[self.name].match_index = self.log.last_index

    def _can_read(self) -> bool:
        """Whether the last entry of the earlier terms is committed."""
        # The index of the last entry whose term is at most `self.term - 1`.
        inherited, _ = self.log.last_not_above(self.log.last_index, self.term - 1)
        return self.commit_index >= inherited


class PendingWritesKeptNode(Node):
    """A node that keeps its writes pending when it loses leadership, and responds if their entries are committed later.

    This is no bug by itself. The correct node responds "unknown" at once, which would hide some bugs from the clients.
    """

    def _fail_pending_requests(self) -> None:
        pending_writes, self._proposals = self._proposals, {}
        super()._fail_pending_requests()
        self._proposals = pending_writes


class AckBeforeMajority(Core):
    """A write is acknowledged, and applied, once it is on the disk of the leader."""

    __slots__ = ()

    def _quorum_index(self, role: Leader) -> Index:
        return role.progress[self.name].match_index

    def _may_commit(self, index: Index) -> bool:
        return index <= self.log.last_index


class QuorumOneShort(Core):
    """One replica less than a majority commits an entry."""

    __slots__ = ()

    def _quorum_index(self, role: Leader) -> Index:
        matches = sorted((role.progress[voter].match_index for voter in self.voters), reverse=True)
        return matches[max(0, len(matches) // 2 - 1)]  # the correct position is `len(matches) // 2`


class QuorumEvenOffByOne(Core):
    """Half of an even number of nodes elects and commits."""

    __slots__ = ()

    def _election_won(self, role: Candidate) -> bool:
        return 2 * len(role.granted) >= len(self.voters)

    def _quorum_index(self, role: Leader) -> Index:
        matches = sorted((role.progress[voter].match_index for voter in self.voters), reverse=True)
        return matches[(len(matches) + 1) // 2 - 1]  # of 4 voters the second highest; the third is correct


class TruncationWithoutConflict(Core):
    """A follower removes everything after prev_index before it appends, conflict or not."""

    __slots__ = ()

    def _first_new(self, prev_index: Index, entries: Sequence[Entry]) -> Index | None:
        return prev_index + 1 if entries else None


class UncheckedFollowerCommit(Core):
    """A follower adopts the leader's commit index before it knows that the logs agree."""

    __slots__ = ()

    def _on_append_entries(self, append: AppendEntries) -> None:
        self.commit_index = max(self.commit_index, min(append.commit_index, self.log.last_index))
        super()._on_append_entries(append)


class StaleSuffixRetained(Core):
    """A follower keeps any entry that it already has at an index, even if the term conflicts."""

    __slots__ = ()

    def _first_new(self, prev_index: Index, entries: Sequence[Entry]) -> Index | None:
        first = max(prev_index, self.log.last_index) + 1
        return first if first <= prev_index + len(entries) else None


class AckBeforeFsync(Core):
    """Votes and acknowledgements do not wait for the disk."""

    __slots__ = ()

    def _hold_until_durable(self, message: Message) -> bool:
        del message
        return False


class PeriodicSyncNode(Node):
    """A node that syncs its disk only five times a second, as some servers do for speed.

    This is no bug by itself, but it widens the window for bugs that reply before a sync. The timers of the nodes are
    out of phase, so one node can lose what another still has.
    """

    _synced_us = 0

    def _sync(self) -> bool:
        """Start a sync, unless one was already started in the current period."""
        shift_us = sum(self.name.encode()) * 77_000  # each node's timer has its own phase
        now_us = self.host.now_us() + shift_us
        if now_us // _SYNC_PERIOD_US == self._synced_us // _SYNC_PERIOD_US:
            return False
        self._synced_us = now_us
        return super()._sync()


# -- clients ---------------------------------------------------------------------------------------


class RetryNotDeduped(KeyValue):
    """A retried write is applied again."""

    __slots__ = ()

    def _answered(self, request: Request) -> Response | None:
        """Find no cached response, so that every request counts as new."""
        del request
        return None


class DefiniteErrorForUnknownOutcome(Node):
    """A deposed leader reports a definite failure for writes that may still be committed."""

    def _answer_abandoned(self) -> Response:
        return NotLeader(self.core.leader)


class NoSyncNode(Node):
    """Writes are never synced: a crash loses the log."""

    def _sync(self) -> bool:
        """Report all written batches as synced, without asking the disk."""
        self._on_synced(self._batches_written)
        return True


# -- pre-votes, leases, snapshots, membership ------------------------------------------------------


class PreVoteCountedAsVote(Core):
    """A candidate counts a pre-vote as a real vote."""

    __slots__ = ()

    def _answers(self, role: Candidate, reply: VoteReply) -> bool:
        """Whether to count a reply. A real candidate counts any; a pre-candidate still counts only pre-votes."""
        return reply.pre or not role.pre


class LeaseTooLong(Core):
    """The read lease starts at the reply to a heartbeat, and lasts longer than voters withhold their votes."""

    __slots__ = ()

    def _extend_lease(self, role: Leader) -> None:
        # `sent_us` holds (round number, send time) for each unconfirmed heartbeat, oldest first.
        if role.sent_us and role.sent_us[0][0] <= self._confirmed_seq(role):
            role.sent_us.clear()
            role.lease_us = self.now_us + 4 * self.options.election_timeout_us_max

    def _lost_contact(self, role: Leader) -> bool:
        """Never step down for lack of contact (CheckQuorum), which would end the lease in time."""
        del role
        return False


class SessionNotInSnapshot(KeyValue):
    """A snapshot has the values but not the client sessions."""

    __slots__ = ()

    def snapshot(self, step_bytes: int) -> Iterator[bytes]:
        sessions, self.sessions = self.sessions, Sessions(sessions_max=1)  # an empty table
        pieces = super().snapshot(step_bytes)
        self.sessions = sessions
        return pieces


class ConfigNotRolledBack(Core):
    """A configuration stays active after its entry was truncated from the log."""

    __slots__ = ()

    def _forget_configs(self, index: Index) -> bool:
        del index
        return False


class SingleMajorityInJointConfig(BasicRaftCore):
    """While the membership is joint, a majority of the new voters decides alone."""

    __slots__ = ()

    def _reached(self, role: Leader, value_of: Callable[[Progress], int]) -> int:
        """Return the largest value, such as a match index, that a majority of the new voters has reached."""
        return reached([value_of(role.progress[voter]) for voter in self.voters])

    def _is_majority(self, names: Sequence[NodeId]) -> bool:
        return sum(name in self.voters for name in names) >= majority(len(self.voters))
