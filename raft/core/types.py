"""The values of the protocol: log entries, configurations, snapshots and hard state.

Rules of this module
    1. Every value is frozen, and holds no reference to a running object.
    2. Indexes start at 1 and terms at 1; 0 means "before the first" for both (Figure 2). What a
       cluster is founded with has term 0, since no leader has written it.
    3. A command's `data` is opaque to the protocol. Only the `data` of a CONFIG entry is decoded, as a `Config`.
"""

from __future__ import annotations

import enum
from typing import TypeAlias

import msgspec

NodeId: TypeAlias = str
Term: TypeAlias = int
Index: TypeAlias = int


class EntryKind(enum.IntEnum):
    """What an entry is for."""

    COMMAND = 0  # for the state machine
    NOOP = 1  # a new leader's first entry (section 8; thesis 6.4)
    CONFIG = 2  # a change of membership (section 6)


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One entry of the log. `(index, term)` identifies its content forever (Log Matching, section 5.3)."""

    index: Index
    term: Term
    kind: EntryKind
    data: bytes = b""


class Config(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The membership of the cluster (section 6).

    While `outgoing` is not empty, the configuration is joint: elections and commitment need a majority of `voters` and
    one of `outgoing`. Learners receive the log, but count towards no majority. `addresses` is opaque to the core.
    `goal` is a requested membership that waits until its voters have the log (`raft.core.membership`).
    `cluster_id` is given at the founding (`raft.core.founding`); it is 0 in older data.
    """

    voters: tuple[NodeId, ...] = ()
    outgoing: tuple[NodeId, ...] = ()
    learners: tuple[NodeId, ...] = ()
    addresses: tuple[tuple[NodeId, str], ...] = ()
    goal: Config | None = None
    cluster_id: int = 0

    @property
    def members(self) -> tuple[NodeId, ...]:
        """All voters, outgoing voters and learners, sorted."""
        return tuple(sorted({*self.voters, *self.outgoing, *self.learners}))


class FirstConfig(Config, frozen=True, array_like=True, gc=False):
    """The configuration with which a cluster is founded. A reader that expects a `Config` ignores the further fields.

    Attributes:
        blank_ids: those that the voters had, in their order.
        data_sha256: of the state machine's first snapshot; "" if the cluster starts empty.
    """

    blank_ids: tuple[int, ...] = ()
    data_sha256: str = ""


class Snapshot(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The state machine as it was after the entry at `index`, and the membership then (section 7)."""

    index: Index
    term: Term
    config: Config
    data: bytes


class HardState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`currentTerm` and `votedFor` of Figure 2, which must be on disk before any reply that depends on them."""

    term: Term = 0
    voted_for: NodeId | None = None
    blank_id: int = 0  # from a loss of data until the node is admitted (`raft.core.admission`)
