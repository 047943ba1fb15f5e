"""Seeded bugs in reads: ReadIndex rounds, leader leases and follower reads."""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.raft.api import Done, Query, Reply, Response
from splitbrain.raft.bugs.bug import Bug
from splitbrain.raft.bugs.defects import AsInThePaper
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


class ReadThenConfirm(Node):
    """A node reads the value when the request arrives, and returns it after leadership is confirmed."""

    def _read(self, command: Query, reply: Reply) -> None:
        early = self.machine.query(command)

        def answer(response: Response) -> None:
            reply(early if isinstance(response, Done) else response)

        super()._read(command, answer)


class FollowerStaleRead(Node):
    """A follower serves reads from its own state, without contacting the leader."""

    def _read(self, command: Query, reply: Reply) -> None:
        if isinstance(self.core.role, Leader):
            super()._read(command, reply)
        else:
            reply(self.machine.query(command))


class FollowerReadNotWaited(Core):
    """A follower gets a read index from the leader, but does not wait until it has applied that index."""

    __slots__ = ()

    def _finish_asked(self, role: Follower) -> None:
        self._reads.extend(role.answered_reads)
        role.answered_reads = []


class FollowerReadUnconfirmed(AsInThePaper):
    """A leader gives followers its commit index as a read index, without confirming that it still leads."""

    __slots__ = ()

    def _on_read_index(self, request: ReadIndex) -> None:
        if isinstance(self.role, Leader):
            self._finish_read(RemoteRead(request.src, request.read_id), self.commit_index)


class FollowerReadsAtOwnCommit(Core):
    """A follower waits for the leader's confirmation, but then reads at its own commit index."""

    __slots__ = ()

    def _on_read_index_reply(self, reply: ReadIndexReply) -> None:
        known = min(reply.index, self.commit_index)
        super()._on_read_index_reply(msgspec.structs.replace(reply, index=known))


class LeaseFromAnswer(Core):
    """The lease starts when a heartbeat is acknowledged, instead of when it was sent."""

    __slots__ = ()

    def _extend_lease(self, role: Leader) -> None:
        unconfirmed = len(role.sent_us)
        super()._extend_lease(role)
        if len(role.sent_us) < unconfirmed:
            role.lease_us = self.now_us + int(
                self.options.election_timeout_us_min * (1 - self.options.lease_drift_max)
            )


class LeaseSurvivesTransfer(Core):
    """A leader keeps serving lease reads after it has asked another node to take over."""

    __slots__ = ()

    def _lease_holds(self, role: Leader) -> bool:
        return self.options.lease_reads and self.now_us < role.lease_us


class LeaseWithoutPromise(Core):
    """Voters lack leader stickiness, so they may elect another leader during the lease."""

    __slots__ = ()

    def _withholds_vote(self, request: RequestVote) -> bool:
        del request
        return False


class LeaseCheckedOnTimer(Core):
    """A leader checks its lease when it sends heartbeats, and relies on the result until the next ones."""

    _had_lease = False

    def _on_heartbeat_timeout(self, role: Leader) -> None:
        self._had_lease = super()._lease_holds(role)
        super()._on_heartbeat_timeout(role)

    def _lease_holds(self, role: Leader) -> bool:
        return self._had_lease or super()._lease_holds(role)


class LeaseSurvivesPause(Core):
    """The lease is checked against the time of the previous event, which may be before a pause."""

    __slots__ = ()

    def read(self, context: Any, now_us: int) -> bool:
        return super().read(context, min(now_us, self.now_us))


class RoundOfEarlierTerm(Core):
    """The rejection of a message from an earlier term carries the current term, but echoes the old read round."""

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
        breaks=("SR",),
        needs=("D", "P"),
        reference="a bug in splitbrain 0.1.0; Ongaro's Raft thesis, section 6.4",
        core=RoundOfEarlierTerm,
    ),
    Bug(
        name="read-then-confirm",
        summary=(
            "a node reads the value first and confirms its leadership afterwards, so it can return an old value"
        ),
        breaks=("SR",),
        needs=("P", "C"),
        reference="d-engine#381",
        node=ReadThenConfirm,
    ),
    Bug(
        name="follower-stale-read",
        summary="a follower answers reads from its local state without contacting the leader",
        breaks=("SR",),
        needs=("D",),
        reference="canonical/dqlite#258",
        node=FollowerStaleRead,
    ),
    Bug(
        name="follower-read-not-waited",
        summary="a follower serves a read before it has applied its log up to the read index",
        breaks=("SR",),
        needs=("D",),
        reference="Ongaro's Raft thesis, section 6.4",
        core=FollowerReadNotWaited,
        options={"follower_reads": True},
    ),
    Bug(
        name="follower-read-unconfirmed",
        summary="a leader gives followers a read index without confirming that it still leads",
        breaks=("SR",),
        needs=("P",),
        reference="Ongaro's Raft thesis, section 6.4",
        core=FollowerReadUnconfirmed,
        options={"follower_reads": True},
    ),
    Bug(
        name="follower-reads-at-own-commit",
        summary="a follower asks the leader for a read index, but then reads at its own commit index",
        breaks=("SR",),
        needs=("D",),
        reference="Ongaro's Raft thesis, section 6.4",
        core=FollowerReadsAtOwnCommit,
        options={"follower_reads": True},
    ),
    Bug(
        name="lease-counted-from-answer",
        summary=(
            "a leader measures its read lease from the reply to a heartbeat, instead of from when it sent the "
            "heartbeat"
        ),
        breaks=("SR",),
        needs=("D", "P"),
        reference="sofastack/sofa-jraft#34; Ongaro's Raft thesis, section 6.4.1",
        core=LeaseFromAnswer,
        options={"lease_reads": True},
    ),
    Bug(
        name="lease-survives-transfer",
        summary="a leader keeps its lease after it has asked another node to take over",
        breaks=("SR",),
        needs=("M", "D"),
        reference="tikv/raft-rs#234; etcd-io/etcd#12704",
        core=LeaseSurvivesTransfer,
        options={"lease_reads": True},
    ),
    Bug(
        name="lease-without-promise",
        summary="a leader serves lease reads, but voters elect a new leader before the lease expires",
        breaks=("SR",),
        needs=("P",),
        reference="tikv/tikv#1127; Ongaro's Raft thesis, section 6.4.1",
        core=LeaseWithoutPromise,
        options={"lease_reads": True},
    ),
    Bug(
        name="lease-checked-on-timer",
        summary=(
            "a leader checks its read lease only when it sends heartbeats, and so serves reads after the lease "
            "has expired"
        ),
        breaks=("SR",),
        needs=("P",),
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
        breaks=("SR",),
        needs=("Z",),
        reference="tikv/tikv#964",
        core=LeaseSurvivesPause,
        options={"lease_reads": True},
    ),
)
