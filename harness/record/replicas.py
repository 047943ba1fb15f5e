"""What the nodes of a run told of their state, compared where two of them told it at one position.

Rules of this module
    1. Only equal positions are compared: a node that is behind holds something else, and rightly so.
    2. A node must also agree with its own earlier reports, such as those from before a restart.
    3. The first difference is told; what follows from it says nothing new.
    4. At most `POSITIONS_MAX` positions are remembered, the newest ones.
    5. Where the system tells what nodes hold, and no position could be compared, nobody knows whether replicas differ.
       Servers that cannot tell at all, as those of earlier versions, were never to be compared.

>>> replicas = Replicas()
>>> replicas.take("n1", {"entry 7": {"key x": "a1", "clock": "0"}}, 0)
>>> replicas.lines
('replicas were not compared: no two nodes reported their state at the same position; the last were n1 at entry 7',)
>>> replicas.take("n2", {"entry 7": {"key x": "a1", "clock": "0"}}, 0)
>>> replicas.take("n3", {"entry 7": {"key x": "b2", "clock": "0"}}, 4_200_000_000)
>>> replicas.difference
Difference(nodes=('n3',), others=('n1', 'n2'), position='entry 7', detected_s=4.2, parts=('key x',))
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from splitbrain.harness.systems.base import Digest, Digests

POSITIONS_MAX = 100


class Difference(NamedTuple):
    """The nodes whose data differs from that of the largest group, and the names of the parts that differ."""

    nodes: tuple[str, ...]
    others: tuple[str, ...]
    position: str
    detected_s: float
    parts: tuple[str, ...]


class Replicas:
    """See the module.

    Attributes:
        compared: at how many positions two nodes or more told what they hold.
        trouble: why a node did not tell, the last time that one did not.
    """

    def __init__(self) -> None:
        self.compared = 0
        self.trouble = ""
        self._held: dict[str, dict[str, Digest]] = {}  # by position, then by node
        self._last: dict[str, str] = {}  # the position at which a node was last
        # The position, the digests there, and when that was seen.
        self._broken: tuple[str, dict[str, Digest], int] | None = None

    def take(self, node: str, digests: Digests, at_ns: int) -> None:
        """What a node has told; the first position is that of now."""
        self._last[node] = next(iter(digests))
        for position, digest in digests.items():
            there = self._held.setdefault(position, {})
            if node in there:
                if self.is_broken or there[node] == digest:
                    continue
                there[f"{node} (earlier)"] = there[node]
            # Most are alike, and may be long: those are kept once.
            there[node] = next((other for other in there.values() if other == digest), digest)
            self.compared += len(there) == 2
            if self._broken is None and any(other != digest for other in there.values()):
                self._broken = position, there, at_ns
        for old in list(self._held)[:-POSITIONS_MAX]:
            del self._held[old]

    @property
    def is_broken(self) -> bool:
        """Whether two nodes held different states at one position."""
        return self._broken is not None

    @property
    def is_unknown(self) -> bool:
        """Whether replicas were to be compared, and never were."""
        return not self.compared and bool(self._held or self.trouble)

    @property
    def difference(self) -> Difference | None:
        """The first difference, if there is one."""
        return None if self._broken is None else _difference(*self._broken)

    @property
    def lines(self) -> tuple[str, ...]:
        """Why nothing was compared; empty if something was."""
        if self.compared:
            return ()
        if self._held:
            last = ", ".join(f"{node} at {position}" for node, position in sorted(self._last.items()))
            return (
                (
                    "replicas were not compared: no two nodes reported their state at the same position; the last "
                    f"were {last}"
                ),
            )
        return (
            f"replicas were not compared: no node reported its state{self.trouble and f' ({self.trouble})'}",
        )


def _difference(position: str, there: Mapping[str, Digest], at_ns: int) -> Difference:
    groups: list[tuple[Digest, list[str]]] = []
    for node, digest in sorted(there.items()):
        alike = next((nodes for other, nodes in groups if other == digest), None)
        if alike is None:
            groups.append((digest, [node]))
        else:
            alike.append(node)
    groups.sort(key=lambda group: -len(group[1]))
    (most, agreed), *others = groups
    alone = [node for _, nodes in others for node in nodes]
    return Difference(
        tuple(alone), tuple(agreed), position, at_ns / 1e9, tuple(_differing(most, others[0][0]))
    )


def _differing(one: Digest, other: Digest) -> list[str]:
    """The names of what differs, if the system tells digests by name."""
    if isinstance(one, str) or isinstance(other, str):
        return []
    return [name for name in sorted({*one, *other}) if one.get(name) != other.get(name)]
