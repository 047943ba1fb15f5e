"""Decides which replicas are behind, from the positions that they have reported during a run.

Positions are opaque, so they are ordered by when any node first reported them as its current one.

Rules
    1. Nodes replicate the same history if common positions connect them. Others may belong to different shards.
    2. A node is measured against the leaders of its history, or without any, against a majority at one position.
    3. It is behind if each of those has reported `LATER_POSITIONS_MIN` positions that are later than its own.

>>> progress = ReplicaProgress()
>>> for position in "abcd":
...     progress.take("n1", [position])
...     progress.take("n2", ["a"])
>>> progress.lags(["n1", "n2"], leaders=["n1"])
[Lag(node='n2', position='a', other='n1', other_position='d')]
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

#: A follower may learn of the last commits only with the next write. Polls can see the leader both amid and after them.
LATER_POSITIONS_MIN = 3


class Lag(NamedTuple):
    """`node` is at `position`, while `other` has gone on to `other_position`."""

    node: str
    position: str
    other: str
    other_position: str


class ReplicaProgress:
    """The positions of one run. It grows by at most two positions for each poll."""

    def __init__(self) -> None:
        self._current: dict[str, str] = {}  # by node
        self._ranks: dict[str, int] = {}  # by position; higher for one that was first reported later
        self._visited: dict[str, set[str]] = {}  # by node: the positions that it has reported as current
        self._first_reporters: dict[str, str] = {}  # by position
        self._peers: dict[str, set[str]] = {}  # by node: the nodes of its history, including itself

    def take(self, node: str, positions: Sequence[str]) -> None:
        """Record a node's current position, which is the first, and past ones."""
        current = self._current[node] = positions[0]
        self._ranks.setdefault(current, len(self._ranks))
        self._visited.setdefault(node, set()).add(current)
        self._peers.setdefault(node, {node})
        for position in positions[:2]:  # an adapter may list any number of past positions
            peers = self._peers[node] | self._peers[self._first_reporters.setdefault(position, node)]
            self._peers.update(dict.fromkeys(peers, peers))

    def nodes(self) -> list[str]:
        """Return the nodes that have reported a position."""
        return sorted(self._current)

    def lags(self, nodes: Sequence[str], leaders: Sequence[str]) -> list[Lag]:
        """Return those of the nodes that are behind others of them."""
        lags = []
        for node in nodes:
            peers = [peer for peer in nodes if peer in self._peers.get(node, ())]
            references = [peer for peer in peers if peer in leaders] or self._majority(peers)
            if references and all(self._is_behind(node, other) for other in references):
                lags.append(Lag(node, self._current[node], references[0], self._current[references[0]]))
        return lags

    def remaining(self, lag: Lag) -> Lag | None:
        """Return the lag as it is now; None if the node has moved, or is no longer behind."""
        if self._current[lag.node] == lag.position and self._is_behind(lag.node, lag.other):
            return lag._replace(other_position=self._current[lag.other])
        return None

    def _majority(self, nodes: Sequence[str]) -> list[str]:
        counts = Counter(self._current[node] for node in nodes)
        return [node for node in nodes if 2 * counts[self._current[node]] > len(nodes)]

    def _is_behind(self, node: str, other: str) -> bool:
        rank = self._ranks[self._current[node]]
        later = {position for position in self._visited[other] if self._ranks[position] > rank}
        return self._current[other] in later and len(later) >= LATER_POSITIONS_MIN
