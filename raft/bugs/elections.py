"""Seeded bugs in elections: which nodes may vote or campaign, and which votes count."""

from __future__ import annotations

import msgspec

from splitbrain.raft.bugs.bug import Bug
from splitbrain.raft.bugs.defects import AsInThePaper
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


class RefusalCounted(AsInThePaper):
    """A candidate counts every reply as a vote, even a rejection."""

    __slots__ = ()

    def _on_vote_reply(self, reply: VoteReply) -> None:
        super()._on_vote_reply(msgspec.structs.replace(reply, granted=True))


class VoteFromOutsider(AsInThePaper):
    """A candidate counts votes without checking that they come from voters."""

    __slots__ = ()

    def _election_won(self, role: Candidate) -> bool:
        return len(role.granted) >= majority(len(self.voters))


class QuorumOfAnswers(AsInThePaper):
    """A candidate wins with a majority of the nodes that have replied."""

    __slots__ = ()

    def _election_won(self, role: Candidate) -> bool:
        return len(role.granted) > len(role.refused)


class SelfVoteTwice(AsInThePaper):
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


class UptodateByTerm(AsInThePaper):
    """A voter compares only the last terms of the logs, and ignores their lengths."""

    __slots__ = ()

    def _up_to_date(self, last_index: Index, last_term: Term) -> bool:
        del last_index
        return last_term >= self.log.last_term


class UptodateByCommit(AsInThePaper):
    """A voter accepts any log that reaches its own commit index."""

    __slots__ = ()

    def _up_to_date(self, last_index: Index, last_term: Term) -> bool:
        del last_term
        return last_index >= self.commit_index


class ReplyTermIgnored(Core):
    """A leader ignores a newer term in a reply. PreVote and CheckQuorum, which would hide that, are off."""

    __slots__ = ()

    def _settle_term(self, message: Message) -> bool:
        if isinstance(message, AppendReply) and message.term > self.term:
            return False
        return super()._settle_term(message)

    def _asks_first(self) -> bool:
        return False

    def _lost_contact(self, role: Leader) -> bool:
        del role
        return False


class StickinessNeverEnds(Core):
    """A node that has ever heard from a leader ignores all candidates, except in a transfer."""

    __slots__ = ()

    def _withholds_vote(self, request: RequestVote) -> bool:
        return self.heard_us > 0 and not request.transfer


class LeaderNotCountedInContact(Core):
    """CheckQuorum does not count the leader itself towards the majority."""

    __slots__ = ()

    def _lost_contact(self, role: Leader) -> bool:
        others = sorted(
            (role.progress[peer].heard_us for peer in self.peers if peer in self.voters), reverse=True
        )
        needed = majority(len(self.voters))
        if not self.options.check_quorum or len(others) < needed:
            return super()._lost_contact(role)
        return self.now_us - others[needed - 1] > self.options.election_timeout_us_max


class OutsiderCampaigns(Core):
    """Learners and former members ask for votes."""

    __slots__ = ()

    def _may_campaign(self) -> bool:
        return True


class PreVoteLeaderKept(Core):
    """A pre-candidate still believes in its old leader, and a node with a leader ignores all candidates."""

    __slots__ = ()

    def _start_pre_vote(self) -> None:
        leader = self.leader
        super()._start_pre_vote()
        self.leader = leader

    def _withholds_vote(self, request: RequestVote) -> bool:
        return self.leader is not None and not request.transfer


class RecoveringFollowerElects(Core):
    """A follower that lacks earlier entries does not reset its election timer on the leader's messages."""

    __slots__ = ()

    def _on_append_entries(self, append: AppendEntries) -> None:
        lacks = append.prev_index >= self.log.offset and not self._log_matches(append)
        election_us = self.election_us
        super()._on_append_entries(append)
        if lacks:
            self.election_us = election_us


class OwnVoteBeforeFsync(Core):
    """A candidate requests votes, and counts its own, before its own vote is on disk."""

    __slots__ = ()

    def _hold_until_durable(self, message: Message) -> bool:
        is_own = isinstance(message, VoteReply) and message.dst == self.name
        return not isinstance(message, RequestVote) and not is_own and super()._hold_until_durable(message)


class CandidateIgnoresLeader(Core):
    """A candidate does not follow the leader that the others have elected in its term."""

    __slots__ = ()

    def _hear_leader(self, message: AppendEntries | InstallSnapshot) -> None:
        if not isinstance(self.role, Candidate):
            super()._hear_leader(message)


ELECTIONS = (
    Bug(
        name="vote-cleared-by-prevote",
        summary="a node that asks for pre-votes forgets its vote of the current term",
        breaks=("SB",),
        needs=("P",),
        reference="canonical/raft#196",
        core=VoteClearedByPreVote,
    ),
    Bug(
        name="refusal-counted-as-vote",
        summary="a candidate counts every response as a vote, even a rejection",
        breaks=("SB", "LW"),
        needs=("P",),
        reference="openraft b06cbb37; Raft paper, section 5.2",
        core=RefusalCounted,
    ),
    Bug(
        name="vote-from-outsider",
        summary="a candidate counts the votes of learners and former members",
        breaks=("SB", "LW"),
        needs=("M", "P"),
        reference="jgroups-extras/jgroups-raft#24; hashicorp/raft#398",
        core=VoteFromOutsider,
    ),
    Bug(
        name="quorum-of-answers",
        summary=(
            "a candidate wins with votes from a majority of the nodes that responded, instead of a majority of "
            "all voters"
        ),
        breaks=("SB", "LW"),
        needs=("P",),
        reference="Raft paper, section 5.2",
        core=QuorumOfAnswers,
    ),
    Bug(
        name="self-vote-twice",
        summary="a candidate adds its own vote again whenever its election times out",
        breaks=("SB", "LW"),
        needs=("P",),
        reference="ktoso/akka-raft#50",
        core=SelfVoteTwice,
    ),
    Bug(
        name="uptodate-by-term",
        summary=(
            "logs are compared by their last term only: a candidate with a shorter log of the same term "
            "can win"
        ),
        breaks=("LW",),
        needs=("P", "C"),
        reference="Raft paper, section 5.4.1",
        core=UptodateByTerm,
    ),
    Bug(
        name="uptodate-by-commit-index",
        summary="a voter compares the candidate's log only with its own commit index, which may lag",
        breaks=("LW",),
        needs=("P", "C"),
        reference="Raft paper, section 5.4.1",
        core=UptodateByCommit,
    ),
    Bug(
        name="reply-term-ignored",
        summary="a leader ignores newer terms in responses, so a node in a newer term never rejoins",
        breaks=("LV",),
        needs=("P",),
        reference="redpanda-data/redpanda#31547",
        core=ReplyTermIgnored,
    ),
    Bug(
        name="stickiness-never-ends",
        summary="a node that has had a leader rejects all other candidates, even after that leader is gone",
        breaks=("LV",),
        needs=("C",),
        reference="etcd-io/etcd#8334; Ongaro's Raft thesis, section 4.2.3",
        core=StickinessNeverEnds,
    ),
    Bug(
        name="leader-not-counted-in-contact",
        summary="a leader does not count itself when it checks that it still reaches a majority (CheckQuorum)",
        breaks=("LV",),
        needs=("C",),
        reference="Ongaro's Raft thesis, section 6.2",
        core=LeaderNotCountedInContact,
    ),
    Bug(
        name="outsider-campaigns",
        summary="learners and former members ask for votes",
        breaks=("LV",),
        needs=("M",),
        reference="hashicorp/raft#524; logcabin#205",
        core=OutsiderCampaigns,
    ),
    Bug(
        name="prevote-leader-kept",
        summary=(
            "a node that asks for pre-votes still treats the old leader as alive, and so rejects all other "
            "candidates"
        ),
        breaks=("LV",),
        needs=("C",),
        reference="etcd-io/etcd#8334; etcd-io/etcd#9586",
        core=PreVoteLeaderKept,
    ),
    Bug(
        name="recovering-follower-elects",
        summary=(
            "a follower that is catching up does not reset its election timer, so it starts elections against a "
            "live leader"
        ),
        breaks=("LV",),
        needs=("P",),
        reference="redpanda-data/redpanda#31547",
        core=RecoveringFollowerElects,
    ),
    Bug(
        name="own-vote-before-fsync",
        summary="a candidate asks for votes before its vote for itself is on disk",
        breaks=("SB",),
        needs=("C",),
        reference="vesoft-inc/nebula#3415",
        core=OwnVoteBeforeFsync,
    ),
    Bug(
        name="candidate-ignores-leader",
        summary="a candidate does not follow the leader of its own term",
        breaks=("LV",),
        needs=("P",),
        reference="Raft paper, section 5.2",
        core=CandidateIgnoresLeader,
    ),
)
