"""The roles of Figure 4. Each holds only its own state, so a follower has no `next_index` to get wrong."""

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


@dataclass(slots=True)
class Follower:
    """The passive role, which replies to candidates and the leader."""

    name: ClassVar[str] = "follower"
    asked_reads: dict[int, Any] = field(default_factory=dict)  # read id -> context, until the leader replies
    answered_reads: list[tuple[Any, Index]] = field(default_factory=list)  # until their index is committed
    partial_index: Index = 0  # of the snapshot that is being received
    partial_term: int = 0  # of the leader that sends it
    partial: bytearray = field(default_factory=bytearray)  # its chunks so far


@dataclass(slots=True)
class Candidate:
    """The role that requests votes in its term. `granted` holds the voters in the order of their replies."""

    name: ClassVar[str] = "candidate"
    pre: ClassVar[bool] = False
    granted: list[NodeId] = field(default_factory=list)
    refused: list[NodeId] = field(default_factory=list)
    transfer: bool = False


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
    read_seq: int = 0  # the number of the newest round of confirmation
    waiting_reads: list[Any] = field(default_factory=list)  # contexts of reads that have no round yet
    read_rounds: deque[ReadRound] = field(default_factory=deque)
    rounds_moved: bool = True  # a round may have been confirmed since the last check
    # The number and send time of each unconfirmed round, for the lease.
    sent_us: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=64))
    lease_us: int = 0  # until when no other leader can be elected
    has_asked: bool = False  # TimeoutNow was sent in this term, so another node may campaign at any time
    transfer_to: NodeId | None = None
    transfer_until_us: int = 0
    uncommitted_bytes: int = 0  # of the entries of this term


Role: TypeAlias = Follower | Candidate | Leader
