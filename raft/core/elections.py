"""Leader election: section 5.2 of the Raft paper, with the restriction of section 5.4.1.

It also has three extensions from Ongaro's thesis:
    PreVote (9.6): before a node starts an election, it asks its peers whether it could win. `pre` marks such messages.
    Leader stickiness (4.2.3): a node that has recently heard from a leader (`heard_us`) ignores candidates.
    Leadership transfer (3.10): the leader tells a follower that has caught up to campaign at once (`TimeoutNow`).

`_send` holds each vote and vote request until the node's state is on disk. A node sends its own vote to itself.
"""

from __future__ import annotations

from splitbrain.raft.core.admission import Admission
from splitbrain.raft.core.messages import RequestVote, TimeoutNow, VoteReply
from splitbrain.raft.core.roles import Candidate, Follower, Leader, PreCandidate
from splitbrain.raft.core.types import Index, NodeId, Term


class Elections(Admission):
    """The part of the core that campaigns, grants votes and counts them."""

    __slots__ = ()

    # -- candidate ---------------------------------------------------------------------------------

    def _on_election_timeout(self) -> None:
        if not self._may_campaign():
            self.leader = None
            self._reset_election_timer()
        elif self._asks_first():
            self._start_pre_vote()
        else:
            self._start_election(transfer=False)

    def _asks_first(self) -> bool:
        """Whether to run a pre-vote before disrupting the cluster with a new term (thesis 9.6)."""
        return self.options.pre_vote

    def _start_pre_vote(self) -> None:
        """Ask the peers whether they would vote in the next term, without entering it."""
        self.role = PreCandidate()
        self.leader = None
        self._reset_election_timer()
        self._request_votes()
        self._send_vote(self.name, self.term + 1, granted=True, pre=True)

    def _start_election(self, *, transfer: bool) -> None:
        """Enter a new term, vote for this node, and request the votes of the peers."""
        self._set_term(self.term + 1)
        self._record_vote(self.name)
        self.role = Candidate(transfer=transfer)
        self.leader = None
        self._reset_election_timer()
        self._request_votes()
        # The node's own vote is a held message like any other, so it counts once it is durable.
        self._send_vote(self.name, self.term, granted=True, pre=False)

    def _request_votes(self) -> None:
        """Request a vote from each peer that has not replied. This repeats, because requests get lost (section 5.1)."""
        role = self.role
        assert isinstance(role, Candidate)
        # A candidate uses the heartbeat timer to repeat its requests.
        self.heartbeat_us = self.now_us + self.options.heartbeat_us
        term = self.term + 1 if role.pre else self.term
        last_index, last_term = self.log.last_index, self.log.last_term
        for peer in self.peers:
            if peer not in role.granted and peer not in role.refused:
                self._send(
                    RequestVote(
                        self.name, peer, term, last_index, last_term, role.pre, role.transfer,
                        self.options.priority, self.config.cluster_id,
                    )
                )  # fmt: skip

    def _on_vote_reply(self, reply: VoteReply) -> None:
        role = self.role
        if not isinstance(role, Candidate) or not self._answers(role, reply):
            return
        if reply.blank_id:
            self._note_blank_voter(role, reply.src)
        if reply.granted:
            self._count_vote(role, reply.src)
            if self._election_won(role):
                self._win(role)
        elif reply.src not in role.refused:
            role.refused.append(reply.src)

    def _win(self, role: Candidate) -> None:
        if role.pre:
            self._start_election(transfer=False)
        else:
            self._become_leader()

    def _answers(self, role: Candidate, reply: VoteReply) -> bool:
        """Whether a reply belongs to this candidacy.

        A pre-vote is not a vote, and a granted pre-vote counts only if it is for the term that the node would enter.
        """
        return role.pre == reply.pre and (not role.pre or not reply.granted or reply.term == self.term + 1)

    def _count_vote(self, role: Candidate, voter: NodeId) -> None:
        """Count each voter once, however often the network delivers its vote."""
        if voter not in role.granted:
            role.granted.append(voter)

    def _election_won(self, role: Candidate) -> bool:
        """Whether a majority of the voters has granted its vote."""
        return self._is_majority(self._counted_votes(role))

    # -- voter -------------------------------------------------------------------------------------

    def _on_request_vote(self, request: RequestVote) -> None:
        if not self.config.members and not (self.blank_id and request.last_index):
            # A node that waits to join has no configuration or log by which to judge a candidate. If it replaces a
            # former member, its vote would count for candidates that have not heard of the change. A blank vote is
            # safe, since it counts only together with those of all other voters.
            self._send_vote(request.src, self.term, granted=False, pre=request.pre)
            return
        if request.pre:
            granted = (
                request.term > self.term
                and self._up_to_date(request.last_index, request.last_term)
                and not self._is_preferable(request)
            )
            # A grant carries the proposed term. A rejection carries ours, which the candidate may not know.
            term = request.term if granted else self.term
            self._send_vote(request.src, term, granted=granted, pre=True)
            return
        granted = self._may_grant(request)
        if granted:
            self._record_vote(request.src)
            self._reset_election_timer()
        self._send_vote(request.src, self.term, granted=granted, pre=False)

    def _send_vote(self, candidate: NodeId, term: Term, *, granted: bool, pre: bool) -> None:
        self._send(VoteReply(self.name, candidate, term, granted, pre, self.blank_id))

    def _may_grant(self, request: RequestVote) -> bool:
        """Whether to grant a vote: one per term, first come first served, and only for an up-to-date log.

        Stickiness holds in the node's own term too. Any reply may have brought it into that term, just after it has
        extended the lease of the previous leader.
        """
        return (
            self.voted_for in (None, request.src)
            and not self._withholds_vote(request)
            and self._up_to_date(request.last_index, request.last_term)
            # A vote that was already granted is repeated, whatever the priorities.
            and (self.voted_for is not None or not self._is_preferable(request))
        )

    def _is_preferable(self, request: RequestVote) -> bool:
        """Whether this voter has the same log as the candidate and a higher priority, so that it should lead instead.

        It will soon campaign itself, but it may not reach a majority. So it gives way two election timeouts after its
        first refusal, and priorities can delay an election but never prevent one.
        """
        if self.options.priority <= request.priority or request.transfer or not self._may_campaign():
            return False
        if (request.last_term, request.last_index) != (self.log.last_term, self.log.last_index):
            return False
        # Each leader appends an entry of its term, so another last term means that the previous election has ended.
        if self._priority_since is None or self._priority_since[0] != self.log.last_term:
            self._priority_since = (self.log.last_term, self.now_us)
        _, since_us = self._priority_since
        return self.now_us - since_us < 2 * self.options.election_timeout_us_max

    def _up_to_date(self, last_index: Index, last_term: Term) -> bool:
        """Whether the candidate's log is at least as up to date as ours: later last term, then longer."""
        return (last_term, last_index) >= (self.log.last_term, self.log.last_index)

    def _withholds_vote(self, request: RequestVote) -> bool:
        """Whether to ignore a candidate because there is a live leader (stickiness, thesis 4.2.3).

        This keeps an isolated or removed node from deposing a working leader, and leases depend on it. In a transfer,
        the leader itself has asked for the election.
        """
        if request.transfer or not self.options.check_quorum:
            return False
        if isinstance(self.role, Leader):
            return True
        return self.now_us - self.heard_us < self.options.election_timeout_us_min

    # -- transfer of leadership --------------------------------------------------------------------

    def _start_transfer(self, role: Leader, target: NodeId) -> bool:
        """Stop accepting proposals, and have `target` campaign once it has the whole log; False if invalid."""
        if target == self.name or target not in self.voters:
            return False
        if target != role.transfer_to:  # a repeated request must not keep the leader from accepting writes
            role.transfer_to = target
            role.transfer_until_us = self.now_us + self.options.election_timeout_us_max
        self._finish_transfer(role)
        return True

    def _finish_transfer(self, role: Leader) -> None:
        """Tell the target of a pending transfer to campaign, if it has the leader's whole log."""
        target = role.transfer_to
        if target is None or target in role.admissions:
            return
        if role.progress[target].match_index == self.log.last_index:
            # The target may campaign even after the transfer has timed out, because the message can be late. So
            # `has_asked` disables the leader's read lease for the rest of the term.
            role.has_asked = True
            self._send(TimeoutNow(self.name, target, self.term))

    def _on_timeout_now(self, message: TimeoutNow) -> None:
        """Campaign at once, bypassing PreVote and stickiness, because the leader of this term has asked for it."""
        if isinstance(self.role, Follower) and self.leader == message.src and self._may_campaign():
            self._start_election(transfer=True)
