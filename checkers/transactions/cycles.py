"""The edges of a dependency cycle.

Adya's names for anomalies describe the kinds of edges on a cycle:

    G0              write dependencies only
    G1c             write and read dependencies, with at least one read dependency
    G-single        exactly one anti-dependency (read skew, or a stale read)
    G-nonadjacent   several anti-dependencies, no two of them adjacent (long fork)
    G2-item         several anti-dependencies (write skew)

The suffix "-process" or "-realtime" means that the cycle needs an edge of process order or real-time order.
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
