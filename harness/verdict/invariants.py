"""The wording of violated invariants. A cluster reports one as ``NAME: what happened``."""

from __future__ import annotations

import re
from collections.abc import Mapping

_SEEN = re.compile(r", seen ([^;]*)")

#: What each invariant of the Raft store requires; the first five are figure 3 of the Raft paper.
RULES: Mapping[str, str] = {
    "Election Safety": "a term has at most one leader",
    "Leader Append-Only": "a leader never overwrites or deletes entries in its own log",
    "Log Matching": "logs with the same entry at an index are identical up to that index",
    "Leader Completeness": "a committed entry is in the log of every later leader",
    "State Machine Safety": "all nodes commit the same entry at the same index",
    "Monotonic Term": "a node's term never decreases",
    "Monotonic Vote": "a node votes at most once in a term",
    "Monotonic Commit": "a committed entry stays committed, and a restart commits no other entry",
    "Membership": "a node uses the latest configuration in its log",
    "Equal States": "nodes that applied the same entries hold the same data",
    "Whole Snapshots": "a snapshot holds the node's whole state",
    "Durable Votes": "a vote is on disk before it counts",
    "Commitment": "a leader commits an entry only if it is from the current term and on the disks of a majority",
    "Acknowledgement": "a follower acknowledges only entries that are on its disk",
    "Sole Lease": "no other node leads while a leader's read lease lasts",
    "Model": "the state machine does what the API specifies",
    "Recovery": "a restart recovers everything that was synced",
    "Transfer": "a leadership transfer blocks writes for at most one election timeout",
    "Elections": "an election is held only if a majority cannot reach a leader",
    "Durable Log": "no node removes a committed entry",
    "Fresh Reads": "a read sees every write that was committed before it began",
    "Exactly Once": "a retried request is applied at most once",
}


def describe_violation(message: str) -> str:
    """Say that a message is about an invariant; one that names no known invariant stays as it is.

    >>> describe_violation("Log Matching: n1 and n2 differ at entry 7, seen at 1.5 s")
    'Raft invariant "Log Matching" violated: n1 and n2 differ at entry 7 (detected at 1.5 s)'
    """
    name, _, event = message.partition(": ")
    event = _SEEN.sub(r" (detected \1)", event)
    return f'Raft invariant "{name}" violated: {event}' if name in RULES else message
