"""Linearizable reads without the log: ReadIndex (thesis 6.4).

A read may be answered from a state machine once three things are known, in this order:

    1. The leader has committed an entry of its own term: before that, its commit index may lie behind what an
       earlier leader has already acknowledged.
    2. The leader's commit index at some time after the read arrived: the read's index.
    3. The node was still the leader after that time: a majority answered a message sent after it.

Reads that arrive together share a *round* of confirmation. Its number is unique in the term. AppendEntries carries it
and the replies echo it, so the reply to an earlier message never confirms a later read. While a round is in flight, new
reads wait for the next one. Every heartbeat starts a round if reads are waiting, since replies may have been lost.

A round's number is called `seq`. A read's `context` is an opaque value by which the caller recognizes the read. The
*driver* is the caller of the core (`raft.node`); `_committed_out` is the last index that it has received as committed.

A follower may serve reads too: it asks the leader for the read index, and waits until it has applied that index.

`lease_reads` skips step 3 (thesis 6.4.1). A majority that acknowledged a heartbeat elects no other leader within the
shortest election timeout after it was sent, provided that clock rates differ by at most `lease_drift_max`. A leader
that has asked another node to campaign (thesis 3.10) has no lease for the rest of its term: voters accept such a
candidate at once, and the request may arrive at any time.
"""

from __future__ import annotations

from operator import attrgetter
from typing import Any

from splitbrain.raft.core.base import Base
from splitbrain.raft.core.messages import ReadIndex, ReadIndexReply
from splitbrain.raft.core.roles import Follower, Leader, ReadRound, RemoteRead

_read_seq = attrgetter("read_seq")


class Reads(Base):
    """The part of the core that serves reads, on the leader and on followers."""

    __slots__ = ()

    # -- leader ------------------------------------------------------------------------------------

    def _accept_read(self, role: Leader, context: Any) -> None:
        role.waiting_reads.append(context)

    def _can_start_round(self, role: Leader) -> bool:
        """Whether waiting reads may proceed: no round is in flight, or the lease makes waiting for it unnecessary."""
        if not role.waiting_reads or (role.read_rounds and not self._lease_holds(role)):
            return False
        return self._can_read()

    def _can_read(self) -> bool:
        """Whether an entry of the current term is committed."""
        return self.log.term(self.commit_index) == self.term

    def _start_round(self, role: Leader) -> None:
        """Assign the commit index to the waiting reads, and start a round that confirms them."""
        self._new_seq(role, self._next_seq(role))
        role.read_rounds.append(ReadRound(role.read_seq, self.commit_index, tuple(role.waiting_reads)))
        role.waiting_reads = []

    def _next_seq(self, role: Leader) -> int:
        """Return a round number that is new in this term."""
        return role.read_seq + 1

    def _confirmed_seq(self, role: Leader) -> int:
        """Return the newest round that a majority, including the leader, has acknowledged."""
        return self._reached(role, _read_seq)

    def _finish_rounds(self, role: Leader) -> None:
        """Release the reads whose round is confirmed, and whose index the driver has received as committed."""
        role.rounds_moved = False
        # Under a lease there is no other leader, so no read has to wait for its round.
        confirmed = role.read_seq if self._lease_holds(role) else self._confirmed_seq(role)
        rounds = role.read_rounds
        while rounds and rounds[0].seq <= confirmed and rounds[0].read_index <= self._committed_out:
            read_round = rounds.popleft()
            for context in read_round.contexts:
                self._finish_read(context, read_round.read_index)

    def _finish_read(self, context: Any, read_index: int) -> None:
        if isinstance(context, RemoteRead):
            self._send(ReadIndexReply(self.name, context.follower, self.term, context.read_id, read_index))
        else:
            self._reads.append((context, read_index))

    # -- lease -------------------------------------------------------------------------------------

    def _extend_lease(self, role: Leader) -> None:
        """Extend the lease, counting from when a confirmed heartbeat was sent rather than acknowledged."""
        confirmed = self._confirmed_seq(role)
        sent_us = role.sent_us  # (round number, send time) of each unconfirmed heartbeat, oldest first
        lease_us = int(self.options.election_timeout_us_min * (1 - self.options.lease_drift_max))
        while sent_us and sent_us[0][0] <= confirmed:
            _, at_us = sent_us.popleft()
            role.lease_us = max(role.lease_us, at_us + lease_us)

    def _lease_holds(self, role: Leader) -> bool:
        """Whether the lease rules out another leader at this moment."""
        return self.options.lease_reads and not role.has_asked and self.now_us < role.lease_us

    def _read_by_lease(self, role: Leader) -> None:
        """Queue the waiting reads under round 0, which always counts as confirmed."""
        waiting, role.waiting_reads = role.waiting_reads, []
        role.rounds_moved = True
        role.read_rounds.append(ReadRound(0, self.commit_index, tuple(waiting)))

    # -- follower ----------------------------------------------------------------------------------

    def _ask_leader(self, role: Follower, context: Any) -> bool:
        """Ask the leader for a read index; False if no leader is known. A change of leader drops the request."""
        if self.leader is None:
            return False
        if len(role.asked_reads) >= self.options.pending_reads_max:
            del role.asked_reads[next(iter(role.asked_reads))]  # the oldest, whose reply is probably lost
        self._read_id += 1
        role.asked_reads[self._read_id] = context
        self._send(ReadIndex(self.name, self.leader, self.term, self._read_id))
        return True

    def _on_read_index(self, request: ReadIndex) -> None:
        role = self.role
        if not isinstance(role, Leader):
            return
        waiting = len(role.waiting_reads) + sum(len(read_round.contexts) for read_round in role.read_rounds)
        if waiting < self.options.pending_reads_max:
            self._accept_read(role, RemoteRead(request.src, request.read_id))

    def _on_read_index_reply(self, reply: ReadIndexReply) -> None:
        role = self.role
        if isinstance(role, Follower) and reply.read_id in role.asked_reads:
            role.answered_reads.append((role.asked_reads.pop(reply.read_id), reply.index))

    def _finish_asked(self, role: Follower) -> None:
        """Release the follower reads whose index the driver has received as committed."""
        # Each read is a pair (context, read index).
        ready = [read for read in role.answered_reads if read[1] <= self._committed_out]
        if ready:
            role.answered_reads = [read for read in role.answered_reads if read[1] > self._committed_out]
            self._reads.extend(ready)
