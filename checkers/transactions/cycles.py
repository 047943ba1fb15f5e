"""The edges of a dependency cycle.

Adya's names for anomalies say which kinds of edges are on a cycle:

    G0              write dependencies only
    G1c             write and read dependencies, at least one of the latter
    G-single        exactly one anti-dependency (a read skew, a stale read)
    G-nonadjacent   several, no two of them in a row (a long fork)
    G2-item         several (a write skew)

With the suffix "-process" or "-realtime" the cycle needs an edge of the order of a process, or of real time.
"""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.checkers.transactions.graph import KIND_NAMES


class Edge(msgspec.Struct, frozen=True):
    """A dependency: transaction `first` precedes `second`. For ww, wr and rw, `why` is the number of the key."""

    first: int
    second: int
    kind: int
    why: Any = None

    @property
    def name(self) -> str:
        """The short name of its kind, such as ``ww``."""
        return KIND_NAMES[self.kind]
