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
    """One step of a cycle: transaction `first` before `second`, for a kind of reason, about `why`."""

    first: int
    second: int
    kind: int
    why: Any = None

    @property
    def name(self) -> str:
        """What Adya calls it."""
        return KIND_NAMES[self.kind]
