"""Seeded bugs (deliberate defects) in reads: ReadIndex rounds, leader leases and follower reads.

Each class overrides one step of the protocol core (`Core`) or of the node (`Node`). `READS`, at the end, gives each bug
its name, what it `breaks`, and the faults that it `needs`.

The correct store (`raft.core.reads`) serves a read as follows. The leader notes its commit index, the *read index*. It
confirms that it still leads by a numbered *round* of heartbeats, and answers once the read index is applied. A follower
asks the leader for the read index, and waits until it has applied that index itself.

With a *lease*, the leader skips the round until the time `lease_us`. The lease runs from when a confirmed heartbeat was
sent. It relies on *stickiness*: a node that has recently heard from a leader votes for no other.
"""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.raft.api import Done, Query, Reply, Response
from splitbrain.raft.bugs.bug import (
    CRASH,
    MEMBERSHIP_CHANGE,
    PARTITION,
    PAUSE,
    STALE_READ,
    UNRELIABLE_NETWORK,
    Bug,
)
from splitbrain.raft.bugs.defects import BasicRaftCore
from splitbrain.raft.core import (
    AppendEntries,
    Core,
    Follower,
    Leader,
    Message,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
)
from splitbrain.raft.core.roles import RemoteRead
from splitbrain.raft.node import Node


class ReadBeforeConfirmation(Node):
    """A node reads the value when the request arrives, and returns it after leadership is confirmed."""

    def _read(self, command: Query, reply: Reply) -> None:
        unconfirmed_result = self.machine.query(command)

        def answer(response: Response) -> None:
            reply(unconfirmed_result if isinstance(response, Done) else response)

        super()._read(command, answer)


class FollowerStaleRead(Node):
    """A follower serves reads from its own state, without contacting the leader."""

    def _read(self, command: Query, reply: Reply) -> None:
        if isinstance(self.core.role, Leader):
            super()._read(command, reply)
        else:
            reply(self.machine.query(command))


class FollowerReadBeforeApply(Core):
    """A follower gets a read index from the leader, but does not wait until it has applied that index."""

    __slots__ = ()

    def _finish_asked(self, role: Follower) -> None:
        """Release all reads for which the leader has sent a read index, whether that index is committed here or not."""
        self._reads.extend(role.answered_reads)
        role.answered_reads = []


class FollowerReadUnconfirmed(BasicRaftCore):
    """A leader gives followers its commit index as a read index, without confirming that it still leads."""

    __slots__ = ()

    def _on_read_index(self, request: ReadIndex) -> None:
        if isinstance(self.role, Leader):
            self._finish_read(RemoteRead(request.src, request.read_id), self.commit_index)


class FollowerReadAtOwnCommit(Core):
    """A follower waits for the leader's confirmation, but then reads at its own commit index."""

    __slots__ = ()

    def _on_read_index_reply(self, reply: ReadIndexReply) -> None:
        lowered_index = min(reply.index, self.commit_index)
        super()._on_read_index_reply(msgspec.structs.replace(reply, index=lowered_index))


class LeaseCountedFromAck(Core):
    """The lease starts when a heartbeat is acknowledged, instead of when it was sent."""

    __slots__ = ()

    def _extend_lease(self, role: Leader) -> None:
        unconfirmed = len(role.sent_us)  # `sent_us` has one item for each unconfirmed heartbeat
        super()._extend_lease(role)
        if len(role.sent_us) < unconfirmed:  # a heartbeat was just confirmed
            role.lease_us = self.now_us + int(
                self.options.election_timeout_us_min * (1 - self.options.lease_drift_max)
            )


class LeaseKeptAfterTransfer(Core):
    """A leader keeps serving lease reads after it has asked another node to take over."""

    __slots__ = ()

    def _lease_holds(self, role: Leader) -> bool:
        return self.options.lease_reads and self.now_us < role.lease_us


class LeaseWithoutStickiness(Core):
    """Voters lack leader stickiness, so they may elect another leader during the lease."""

    __slots__ = ()

    def _withholds_vote(self, request: RequestVote) -> bool:
        del request
        return False


class VoteWithinLease(Core):
    """Stickiness applies only to candidates of a later term than the voter's.

    A voter may learn that term from any reply, just after it has extended the leader's lease.
    """

    __slots__ = ()

    def _withholds_vote(self, request: RequestVote) -> bool:
        return request.term > self.term and super()._withholds_vote(request)


class LeaseCheckedOnTimer(Core):
    """A leader checks its lease when it sends heartbeats, and relies on the result until the next ones."""

    _had_lease = False

    def _on_heartbeat_timeout(self, role: Leader) -> None:
        self._had_lease = super()._lease_holds(role)
        super()._on_heartbeat_timeout(role)

    def _lease_holds(self, role: Leader) -> bool:
        return self._had_lease or super()._lease_holds(role)


class LeaseKeptAfterPause(Core):
    """The lease is checked against the time of the previous event, which may be before a pause."""

    __slots__ = ()

    def read(self, context: Any, now_us: int) -> bool:
        # `self.now_us` is still the time of the previous event.
        return super().read(context, min(now_us, self.now_us))


class ReadRoundOfEarlierTerm(Core):
    """The rejection of a message from an earlier term carries the current term, but echoes the old round's number.

    Round numbers restart in each term. If the sender leads the current term too, it takes the echo for a confirmation.
    """

    __slots__ = ()

    def _on_older_term(self, message: Message) -> None:
        if isinstance(message, AppendEntries):
            self._reply(message, ok=False, index=message.prev_index)
        else:
            super()._on_older_term(message)


READS = (
    Bug(
        name="read-round-of-earlier-term",
        summary=(
            "when a leader confirms its leadership for a read, it counts a late heartbeat reply from its "
            "previous term"
        ),
        breaks=(STALE_READ,),
        needs=(UNRELIABLE_NETWORK, PARTITION),
        reference="a bug in splitbrain 0.1.0; Ongaro's Raft thesis, section 6.4",
        core=ReadRoundOfEarlierTerm,
    ),
    Bug(
        name="read-then-confirm",
        summary=(
            "a node reads the value first and confirms its leadership afterwards, so it can return an old value"
        ),
        breaks=(STALE_READ,),
        needs=(PARTITION, CRASH),
        reference="d-engine#381",
        node=ReadBeforeConfirmation,
    ),
    Bug(
        name="follower-stale-read",
        summary="a follower answers reads from its local state without contacting the leader",
        breaks=(STALE_READ,),
        needs=(UNRELIABLE_NETWORK,),
        reference="canonical/dqlite#258",
        node=FollowerStaleRead,
    ),
    Bug(
        name="follower-read-not-waited",
        summary="a follower serves a read before it has applied its log up to the read index",
        breaks=(STALE_READ,),
        needs=(UNRELIABLE_NETWORK,),
        reference="Ongaro's Raft thesis, section 6.4",
        core=FollowerReadBeforeApply,
        options={"follower_reads": True},
    ),
    Bug(
        name="follower-read-unconfirmed",
        summary="a leader gives followers a read index without confirming that it still leads",
        breaks=(STALE_READ,),
        needs=(PARTITION,),
        reference="Ongaro's Raft thesis, section 6.4",
        core=FollowerReadUnconfirmed,
        options={"follower_reads": True},
    ),
    Bug(
        name="follower-reads-at-own-commit",
        summary="a follower asks the leader for a read index, but then reads at its own commit index",
        breaks=(STALE_READ,),
        needs=(UNRELIABLE_NETWORK,),
        reference="Ongaro's Raft thesis, section 6.4",
        core=FollowerReadAtOwnCommit,
        options={"follower_reads": True},
    ),
    Bug(
        name="lease-counted-from-answer",
        summary=(
            "a leader measures its read lease from the reply to a heartbeat, instead of from when it sent the "
            "heartbeat"
        ),
        breaks=(STALE_READ,),
        needs=(UNRELIABLE_NETWORK, PARTITION),
        reference="sofastack/sofa-jraft#34; Ongaro's Raft thesis, section 6.4.1",
        core=LeaseCountedFromAck,
        options={"lease_reads": True},
    ),
    Bug(
        name="lease-survives-transfer",
        summary="a leader keeps its lease after it has asked another node to take over",
        breaks=(STALE_READ,),
        needs=(MEMBERSHIP_CHANGE, UNRELIABLE_NETWORK),
        reference="tikv/raft-rs#234; etcd-io/etcd#12704",
        core=LeaseKeptAfterTransfer,
        options={"lease_reads": True},
    ),
    Bug(
        name="lease-without-promise",
        summary="a leader serves lease reads, but voters elect a new leader before the lease expires",
        breaks=(STALE_READ,),
        needs=(PARTITION,),
        reference="tikv/tikv#1127; Ongaro's Raft thesis, section 6.4.1",
        core=LeaseWithoutStickiness,
        options={"lease_reads": True},
    ),
    Bug(
        name="vote-within-lease",
        summary="a voter that has learned a newer term from a reply votes before the old leader's lease expires",
        breaks=(STALE_READ,),
        needs=(UNRELIABLE_NETWORK,),
        reference="a bug in splitbrain 0.11.0; Ongaro's Raft thesis, section 6.4.1",
        core=VoteWithinLease,
        options={"lease_reads": True},
    ),
    Bug(
        name="lease-checked-on-timer",
        summary=(
            "a leader checks its read lease only when it sends heartbeats, and so serves reads after the lease "
            "has expired"
        ),
        breaks=(STALE_READ,),
        needs=(PARTITION,),
        reference="sofastack/sofa-jraft#34",
        core=LeaseCheckedOnTimer,
        options={"lease_reads": True},
    ),
    Bug(
        name="lease-survives-pause",
        summary=(
            "a leader that resumes after a pause checks its read lease against a clock reading from before the "
            "pause"
        ),
        breaks=(STALE_READ,),
        needs=(PAUSE,),
        reference="tikv/tikv#964",
        core=LeaseKeptAfterPause,
        options={"lease_reads": True},
    ),
)
