"""The roles of a Raft server (Figure 4 of the paper). Each role holds only the state that it needs.

Reads (`raft.core.reads`) account for most fields. Before a leader serves reads, it confirms that it still leads by a
numbered *round* of heartbeats, unless it holds a *lease*. A read's *context* is an opaque value by which the caller
recognizes the read. A name that ends in `_us` is a time in microseconds.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple, TypeAlias

from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.types import Index, NodeId


class ReadRound(NamedTuple):
    """Reads that wait for one confirmation of leadership, and the index they must see applied."""

    seq: int
    read_index: Index
    contexts: tuple[Any, ...]


class RemoteRead(NamedTuple):
    """The leader's context for a read that a follower has forwarded."""

    follower: NodeId
    read_id: int


class PendingAdmission(NamedTuple):
    """A blank member, which the leader admits once the entry at `entry_index` is committed."""

    blank_id: int
    entry_index: Index


@dataclass(slots=True)
class Follower:
    """The passive role, which replies to candidates and the leader."""

    name: ClassVar[str] = "follower"
    asked_reads: dict[int, Any] = field(default_factory=dict)  # read id -> context, until the leader replies
    answered_reads: list[tuple[Any, Index]] = field(default_factory=list)  # until their index is committed
    # The snapshot that is being received: its last index, the term of its sender, and its bytes so far.
    partial_index: Index = 0
    partial_term: int = 0
    partial: bytearray = field(default_factory=bytearray)


@dataclass(slots=True)
class Candidate:
    """The role that requests votes in its term. `granted` holds the voters in the order of their replies."""

    name: ClassVar[str] = "candidate"
    pre: ClassVar[bool] = False
    granted: list[NodeId] = field(default_factory=list)
    refused: list[NodeId] = field(default_factory=list)
    transfer: bool = False  # the leader has asked for this election, to hand over its leadership
    blank: list[NodeId] = field(default_factory=list)  # the nodes that have replied with a `blank_id`


@dataclass(slots=True)
class PreCandidate(Candidate):
    """A candidate that only asks whether it would get votes in the next term (thesis 9.6)."""

    name: ClassVar[str] = "pre-candidate"
    pre: ClassVar[bool] = True


@dataclass(slots=True)
class Leader:
    """The role that replicates the log. `progress` has one value for each member, including the leader."""

    name: ClassVar[str] = "leader"
    progress: dict[NodeId, Progress]
    admissions: dict[NodeId, PendingAdmission] = field(default_factory=dict)
    read_seq: int = 0  # the number of the newest round of confirmation
    waiting_reads: list[Any] = field(default_factory=list)  # contexts of reads that have no round yet
    read_rounds: deque[ReadRound] = field(default_factory=deque)
    rounds_moved: bool = True  # a round may have been confirmed since the last check
    # The number and send time of each unconfirmed round, for the lease.
    sent_us: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=64))
    lease_us: int = 0  # until when no other leader can be elected
    has_asked: bool = False  # TimeoutNow was sent in this term, so another node may campaign at any time
    transfer_to: NodeId | None = None  # the target of a pending leadership transfer
    transfer_until_us: int = 0  # when that transfer is aborted
    uncommitted_bytes: int = 0  # of the entries of this term


Role: TypeAlias = Follower | Candidate | Leader
