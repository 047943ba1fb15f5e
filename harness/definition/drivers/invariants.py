"""The invariants of Raft, and the finding that one was violated.

The monitor of the built-in store checks all of them. Election Safety is checked for any system that reports terms.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec


class Invariant(NamedTuple):
    """What an invariant requires, and why a system relies on it."""

    rule: str
    rationale: str


#: By name. The name is part of a failure's signature, by which equal failures are recognized. The first five are
#: figure 3 of the Raft paper.
INVARIANTS: Mapping[str, Invariant] = {
    "Election Safety": Invariant(
        "a term has at most one leader",
        "A leader needs a majority of votes, and a node votes once per term, so a term has at most one leader. "
        "Two leaders acknowledge conflicting writes, and one leader's writes are lost.",
    ),
    "Leader Append-Only": Invariant(
        "a leader never overwrites or deletes entries in its own log",
        "A leader only appends to its log. An entry that it removes may be an acknowledged write.",
    ),
    "Log Matching": Invariant(
        "logs with the same entry at an index are identical up to that index",
        "Two logs that have an entry with the same index and term are identical up to it. Otherwise their nodes "
        "end up with different data.",
    ),
    "Leader Completeness": Invariant(
        "a committed entry is in the log of every later leader",
        "A committed entry is on a majority, so some voter of each new leader has it and must reject a candidate "
        "that lacks it. A leader without the entry overwrites it.",
    ),
    "State Machine Safety": Invariant(
        "all nodes commit the same entry at the same index",
        "All nodes apply the same entries in the same order. These two applied different entries at one index, so "
        "the result of a read depends on the node.",
    ),
    "Monotonic Term": Invariant(
        "a node's term never decreases",
        "A node's term never decreases. Otherwise it can vote twice in one term.",
    ),
    "Monotonic Vote": Invariant(
        "a node votes at most once in a term",
        "A node votes once per term. A second vote can give two candidates a majority.",
    ),
    "Monotonic Commit": Invariant(
        "a committed entry stays committed, and a restart commits no other entry",
        "A commit is final, since clients have been told of it. Here a node reverted a commit.",
    ),
    "Membership": Invariant(
        "a node uses the latest configuration in its log",
        "The log determines the members of the cluster. A node with another configuration can mistake a minority "
        "for a majority.",
    ),
    "Equal States": Invariant(
        "nodes that applied the same entries hold the same data",
        "Nodes that applied the same entries must hold the same data, or reads depend on the node.",
    ),
    "Whole Snapshots": Invariant(
        "a snapshot holds the node's whole state",
        "A snapshot replaces the log before it. Whatever it lacks is lost for every node that is restored from "
        "it.",
    ),
    "Durable Votes": Invariant(
        "a vote is on disk before it counts",
        "A vote must be on disk before it is sent. A node that loses it in a crash can vote twice in one term, "
        "which can elect two leaders.",
    ),
    "Commitment": Invariant(
        "a leader commits an entry only if it is from the current term and on the disks of a majority",
        "A leader may commit an entry only if it is from the current term and on the disks of a majority. "
        "Otherwise a crash or another leader can undo an acknowledged write.",
    ),
    "Acknowledgement": Invariant(
        "a follower acknowledges only entries that are on its disk",
        "A follower may acknowledge only entries that are on its disk. Otherwise a restart can lose a committed "
        "write.",
    ),
    "Sole Lease": Invariant(
        "no other node leads while a leader's read lease lasts",
        "A leader with a lease serves reads locally, because no other leader can exist until the lease expires. "
        "Here another leader was elected before the lease expired, so the old leader could serve stale reads.",
    ),
    "Model": Invariant(
        "the state machine does what the API specifies",
        "The state machine must do what the API specifies. Replicas that share a bug agree with each other, so "
        "each is also compared with a sequential model.",
    ),
    "Recovery": Invariant(
        "a restart recovers everything that was synced",
        "After a crash, the write-ahead log must return everything that was synced. Otherwise the node breaks its "
        "promises, or cannot start.",
    ),
    "Transfer": Invariant(
        "a leadership transfer blocks writes for at most one election timeout",
        "A leader accepts no writes while it transfers leadership. It must abort the transfer after an election "
        "timeout, or the cluster stays unavailable.",
    ),
    "Elections": Invariant(
        "an election is held only if a majority cannot reach a leader",
        "A cluster holds an election only if a majority cannot reach a leader. An unnecessary election is an "
        "outage.",
    ),
    "Durable Log": Invariant(
        "no node removes a committed entry",
        "No node may remove a committed entry: it may be an acknowledged write.",
    ),
    "Fresh Reads": Invariant(
        "a read sees every write that was committed before it began",
        "A read must see every write that was committed before the read began. This one did not.",
    ),
    "Exactly Once": Invariant(
        "a retried request is applied at most once",
        "Clients retry after a timeout, so a request must run at most once. This one ran twice.",
    ),
}


class InvariantViolation(msgspec.Struct, frozen=True, tag_field="code", tag="invariant-violated"):
    """Nodes violated an invariant; satisfies `harness.run.checks.base.Finding`.

    Attributes:
        invariant: its name in `INVARIANTS`.
        event: what the nodes did.
        detected_s: when the monitor saw it, in the time of the run; with `during_startup`, since the nodes started.
        preceding: the events that led to it, oldest first.
    """

    invariant: str
    event: str
    detected_s: float | None = None
    during_startup: bool = False
    preceding: tuple[str, ...] = ()

    def headline(self) -> str:
        """Describe the violation without its time."""
        return f'Raft invariant "{self.invariant}" violated: {self.event}'

    def lines(self) -> tuple[str, ...]:
        """Describe the violation with its time."""
        if self.detected_s is None:
            return (self.headline(),)
        when = "{:.3f} s after the nodes were started" if self.during_startup else "at {:.3f} s"
        return (f"{self.headline()} (detected {when.format(self.detected_s)})",)

    def anomaly(self) -> str:
        """Return the name of the invariant."""
        return self.invariant
