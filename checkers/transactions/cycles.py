"""The edges of a dependency cycle.

Adya's names for anomalies describe the kinds of edges on a cycle:

    G0              write dependencies only
    G1c             write and read dependencies, with at least one read dependency
    G-single        exactly one anti-dependency (read skew, or a stale read)
    G-nonadjacent   several anti-dependencies, no two of them adjacent (long fork)
    G2-item         several anti-dependencies (write skew)

A write dependency (ww) leads to the transaction that overwrote a value, and a read dependency (wr) to one that read it.
An anti-dependency (rw) leads from a reader to the transaction that overwrote what it read.

The suffix "-process" or "-realtime" means that the cycle needs an edge of process order or real-time order.
"""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.checkers.transactions.graph import KIND_NAMES


class Edge(msgspec.Struct, frozen=True):
    """A dependency: transaction number `first` must precede transaction number `second`.

    `kind` is one of the constants in `checkers.transactions.graph`. For ww, wr and rw, `key` is the number of the key
    that causes the dependency; otherwise it is None.
    """

    first: int
    second: int
    kind: int
    key: Any = None

    @property
    def name(self) -> str:
        """The short name of its kind, such as ``ww``."""
        return KIND_NAMES[self.kind]
