"""Seeded bugs (deliberate defects) in elections: which nodes may vote or campaign, and which votes count.

Each class overrides one decision of the protocol core (`Core`). `ELECTIONS`, at the end, gives each bug its name, what
it `breaks`, and the faults that it `needs`.

The correct core has three extensions of Raft. `BasicRaftCore` switches them off, for bugs that they would mask.
    PreVote (`_asks_first`): before a node starts an election, it asks its peers whether it could win.
    CheckQuorum (`_lost_contact`): a leader steps down if it has not heard from a majority for an election timeout.
    Stickiness (`_withholds_vote`): a node that has recently heard from a leader ignores candidates, unless the leader
        has asked for the election in a leadership *transfer*.

`heard_us` is the time when a node last heard from another, and `election_us` is the deadline of its election timer.
"""

from __future__ import annotations

import msgspec

from splitbrain.raft.bugs.bug import (
    CRASH,
    LOST_WRITE,
    MEMBERSHIP_CHANGE,
    NO_PROGRESS,
    PARTITION,
    TWO_LEADERS,
    Bug,
)
from splitbrain.raft.bugs.defects import BasicRaftCore
from splitbrain.raft.core import (
    AppendEntries,
    AppendReply,
    Candidate,
    Core,
    InstallSnapshot,
    Leader,
    Message,
    RequestVote,
    VoteReply,
)
from splitbrain.raft.core.quorum import majority
from splitbrain.raft.core.types import Index, Term


class VoteClearedByPreVote(Core):
    """A node that starts a pre-vote forgets its vote of the current term."""

    __slots__ = ()

    def _start_pre_vote(self) -> None:
        self.voted_for = None
        super()._start_pre_vote()


class RejectionCountedAsVote(BasicRaftCore):
    """A candidate counts every reply as a vote, even a rejection."""

    __slots__ = ()

    def _on_vote_reply(self, reply: VoteReply) -> None:
        super()._on_vote_reply(msgspec.structs.replace(reply, granted=True))


class VoteFromNonVoter(BasicRaftCore):
    """A candidate counts votes without checking that they come from voters."""

    __slots__ = ()

    def _election_won(self, role: Candidate) -> bool:
        return len(role.granted) >= majority(len(self.voters))


class MajorityOfReplies(BasicRaftCore):
    """A candidate wins with a majority of the nodes that have replied."""

    __slots__ = ()

    def _election_won(self, role: Candidate) -> bool:
        return len(role.granted) > len(role.refused)


class RepeatedSelfVote(BasicRaftCore):
    """Each timeout of a candidate adds its own vote once more, in the same term."""

    __slots__ = ()

    def _on_election_timeout(self) -> None:
        role = self.role
        if not isinstance(role, Candidate):
            super()._on_election_timeout()
            return
        self._reset_election_timer()
        self._request_votes()
        role.granted.append(self.name)
        if self._election_won(role):
            self._become_leader()


class TermOnlyLogComparison(BasicRaftCore):
    """A voter compares only the last terms of the logs, and ignores their lengths."""

    __slots__ = ()

    def _up_to_date(self, last_index: Index, last_term: Term) -> bool:
        del last_index
        return last_term >= self.log.last_term


class CommitIndexLogComparison(BasicRaftCore):
    """A voter accepts any log that reaches its own commit index."""

    __slots__ = ()

    def _up_to_date(self, last_index: Index, last_term: Term) -> bool:
        del last_term
        return last_index >= self.commit_index


class ReplyTermIgnored(Core):
    """A leader ignores a newer term in a reply. PreVote and CheckQuorum, which would hide that, are off."""

    __slots__ = ()

    def _settle_term(self, message: Message) -> bool:
        """Drop a reply of a newer term instead of stepping down; return whether to handle the message."""
        if isinstance(message, AppendReply) and message.term > self.term:
            return False
        return super()._settle_term(message)

    def _asks_first(self) -> bool:
        return False

    def _lost_contact(self, role: Leader) -> bool:
        del role
        return False


class EndlessStickiness(Core):
    """A node that has ever heard from a leader ignores all candidates, except in a transfer."""

    __slots__ = ()

    def _withholds_vote(self, request: RequestVote) -> bool:
        return self.heard_us > 0 and not request.transfer


class CheckQuorumWithoutLeader(Core):
    """CheckQuorum does not count the leader itself towards the majority."""

    __slots__ = ()

    def _lost_contact(self, role: Leader) -> bool:
        """Whether too few peers were heard from lately: this demands a majority of the voters from the peers alone."""
        last_heard_us = sorted(
            (role.progress[peer].heard_us for peer in self.peers if peer in self.voters), reverse=True
        )
        majority_size = majority(len(self.voters))
        if not self.options.check_quorum or len(last_heard_us) < majority_size:
            return super()._lost_contact(role)
        return self.now_us - last_heard_us[majority_size - 1] > self.options.election_timeout_us_max


class CampaigningNonVoter(Core):
    """Learners and former members ask for votes."""

    __slots__ = ()

    def _may_campaign(self) -> bool:
        return True


class OldLeaderKeptInPreVote(Core):
    """A pre-candidate still believes in its old leader, and a node with a leader ignores all candidates."""

    __slots__ = ()

    def _start_pre_vote(self) -> None:
        leader = self.leader
        super()._start_pre_vote()
        self.leader = leader

    def _withholds_vote(self, request: RequestVote) -> bool:
        return self.leader is not None and not request.transfer


class CampaignWhileCatchingUp(Core):
    """A follower that lacks earlier entries does not reset its election timer on the leader's messages."""

    __slots__ = ()

    def _on_append_entries(self, append: AppendEntries) -> None:
        # Entries before `log.offset` were compacted into a snapshot, so they cannot be missing.
        lacks_earlier_entries = append.prev_index >= self.log.offset and not self._log_matches(append)
        old_deadline_us = self.election_us
        super()._on_append_entries(append)
        if lacks_earlier_entries:
            self.election_us = old_deadline_us


class OwnVoteBeforeFsync(Core):
    """A candidate requests votes, and counts its own, before its own vote is on disk."""

    __slots__ = ()

    def _hold_until_durable(self, message: Message) -> bool:
        """Whether a message waits for the disk. A candidate votes for itself by a `VoteReply` to itself."""
        is_own_vote = isinstance(message, VoteReply) and message.dst == self.name
        return (
            not isinstance(message, RequestVote) and not is_own_vote and super()._hold_until_durable(message)
        )


class LeaderIgnoredByCandidate(Core):
    """A candidate does not follow the leader that the others have elected in its term."""

    __slots__ = ()

    def _hear_leader(self, message: AppendEntries | InstallSnapshot) -> None:
        if not isinstance(self.role, Candidate):
            super()._hear_leader(message)


ELECTIONS = (
    Bug(
        name="vote-cleared-by-prevote",
        summary="a node that asks for pre-votes forgets its vote of the current term",
        breaks=(TWO_LEADERS,),
        needs=(PARTITION,),
        reference="canonical/raft#196",
        core=VoteClearedByPreVote,
    ),
    Bug(
        name="refusal-counted-as-vote",
        summary="a candidate counts every response as a vote, even a rejection",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(PARTITION,),
        reference="openraft b06cbb37; Raft paper, section 5.2",
        core=RejectionCountedAsVote,
    ),
    Bug(
        name="vote-from-outsider",
        summary="a candidate counts the votes of learners and former members",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="jgroups-extras/jgroups-raft#24; hashicorp/raft#398",
        core=VoteFromNonVoter,
    ),
    Bug(
        name="quorum-of-answers",
        summary=(
            "a candidate wins with votes from a majority of the nodes that responded, instead of a majority of "
            "all voters"
        ),
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(PARTITION,),
        reference="Raft paper, section 5.2",
        core=MajorityOfReplies,
    ),
    Bug(
        name="self-vote-twice",
        summary="a candidate adds its own vote again whenever its election times out",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(PARTITION,),
        reference="ktoso/akka-raft#50",
        core=RepeatedSelfVote,
    ),
    Bug(
        name="uptodate-by-term",
        summary=(
            "logs are compared by their last term only: a candidate with a shorter log of the same term "
            "can win"
        ),
        breaks=(LOST_WRITE,),
        needs=(PARTITION, CRASH),
        reference="Raft paper, section 5.4.1",
        core=TermOnlyLogComparison,
    ),
    Bug(
        name="uptodate-by-commit-index",
        summary="a voter compares the candidate's log only with its own commit index, which may lag",
        breaks=(LOST_WRITE,),
        needs=(PARTITION, CRASH),
        reference="Raft paper, section 5.4.1",
        core=CommitIndexLogComparison,
    ),
    Bug(
        name="reply-term-ignored",
        summary="a leader ignores newer terms in responses, so a node in a newer term never rejoins",
        breaks=(NO_PROGRESS,),
        needs=(PARTITION,),
        reference="redpanda-data/redpanda#31547",
        core=ReplyTermIgnored,
    ),
    Bug(
        name="stickiness-never-ends",
        summary="a node that has had a leader rejects all other candidates, even after that leader is gone",
        breaks=(NO_PROGRESS,),
        needs=(CRASH,),
        reference="etcd-io/etcd#8334; Ongaro's Raft thesis, section 4.2.3",
        core=EndlessStickiness,
    ),
    Bug(
        name="leader-not-counted-in-contact",
        summary="a leader does not count itself when it checks that it still reaches a majority (CheckQuorum)",
        breaks=(NO_PROGRESS,),
        needs=(CRASH,),
        reference="Ongaro's Raft thesis, section 6.2",
        core=CheckQuorumWithoutLeader,
    ),
    Bug(
        name="outsider-campaigns",
        summary="learners and former members ask for votes",
        breaks=(NO_PROGRESS,),
        needs=(MEMBERSHIP_CHANGE,),
        reference="hashicorp/raft#524; logcabin#205",
        core=CampaigningNonVoter,
    ),
    Bug(
        name="prevote-leader-kept",
        summary=(
            "a node that asks for pre-votes still treats the old leader as alive, and so rejects all other "
            "candidates"
        ),
        breaks=(NO_PROGRESS,),
        needs=(CRASH,),
        reference="etcd-io/etcd#8334; etcd-io/etcd#9586",
        core=OldLeaderKeptInPreVote,
    ),
    Bug(
        name="recovering-follower-elects",
        summary=(
            "a follower that is catching up does not reset its election timer, so it starts elections against a "
            "live leader"
        ),
        breaks=(NO_PROGRESS,),
        needs=(PARTITION,),
        reference="redpanda-data/redpanda#31547",
        core=CampaignWhileCatchingUp,
    ),
    Bug(
        name="own-vote-before-fsync",
        summary="a candidate asks for votes before its vote for itself is on disk",
        breaks=(TWO_LEADERS,),
        needs=(CRASH,),
        reference="vesoft-inc/nebula#3415",
        core=OwnVoteBeforeFsync,
    ),
    Bug(
        name="candidate-ignores-leader",
        summary="a candidate does not follow the leader of its own term",
        breaks=(NO_PROGRESS,),
        needs=(PARTITION,),
        reference="Raft paper, section 5.2",
        core=LeaderIgnoredByCandidate,
    ),
)
