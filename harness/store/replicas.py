"""Compares the data of replicas, using the digests that nodes report during a run.

A position is a point in the system's replicated history, such as a log index. A digest is one hash of a node's data,
or a hash for each named part of it.

Rules
    1. Only digests at the same position are compared: a node that lags behind rightly holds other data.
    2. A node must also agree with its own earlier reports, such as those from before a restart.
    3. Only the first difference is reported, because later ones usually follow from it.
    4. Only the newest `POSITIONS_MAX` positions are remembered.
    5. If the system supports digests but no position could be compared, the result is unknown. If its servers do not
       support them, as in older versions, no comparison is expected.

>>> replicas = Replicas()
>>> replicas.take("n1", {"entry 7": {"key x": "a1", "clock": "0"}}, 0)
>>> replicas.lines
('replicas were not compared: no two nodes reported their state at the same position; the last were n1 at entry 7',)
>>> replicas.take("n2", {"entry 7": {"key x": "a1", "clock": "0"}}, 0)
>>> replicas.take("n3", {"entry 7": {"key x": "b2", "clock": "0"}}, 4_200_000_000)
>>> tuple(replicas.difference)
(('n3',), ('n1', 'n2'), 'entry 7', 4.2, ('key x',), (), ())
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from splitbrain.harness.definition.drivers.base import Digest, Digests
from splitbrain.harness.store.replica_progress import Lag
from splitbrain.nemesis.excuses import Excuse

POSITIONS_MAX = 100
EARLIER = " (earlier)"  # follows the name of a node, for a report of it that it has contradicted


class Difference(NamedTuple):
    """A disagreement at one position: `nodes` differ from the largest group, `others`, in the named `parts`.

    Of those, none of `nodes` has the `missing` ones, and only they have the `extra` ones.
    """

    nodes: tuple[str, ...]
    others: tuple[str, ...]
    position: str
    detected_s: float
    parts: tuple[str, ...]
    missing: tuple[str, ...] = ()
    extra: tuple[str, ...] = ()


class Replicas:
    """The digests that nodes have reported, and the first difference between them.

    Attributes:
        compared: the number of positions for which at least two reports were compared.
        last_error: the most recent error in getting a digest from a node.
        lags: the nodes that were behind after the last heal, and did not move for `lag_timeout_s`.
        excused_lags: the other nodes that were behind, each with its excuse.
        silent: the nodes that reported positions during the run, but none at its end.
    """

    def __init__(self) -> None:
        self.compared = 0
        self.last_error = ""
        self.lags: tuple[Lag, ...] = ()
        self.lag_timeout_s = 0.0
        self.excused_lags: dict[str, Excuse] = {}
        self.silent: tuple[str, ...] = ()
        self._digests: dict[str, dict[str, Digest]] = {}  # by position, then by node
        self._latest_position: dict[str, str] = {}  # the latest position of each node
        # The first difference: its position, the digests by node, and when it was detected.
        self._first_difference: tuple[str, dict[str, Digest], int] | None = None

    def take(self, node: str, digests: Digests, at_ns: int) -> None:
        """Record and compare a node's digests by position. The first entry is the node's current position."""
        self._latest_position[node] = next(iter(digests))
        for position, digest in digests.items():
            by_node = self._digests.setdefault(position, {})
            if node in by_node:
                if self.is_broken or by_node[node] == digest:
                    continue
                # The node contradicts itself. Keep its old digest as if another node had reported it.
                by_node[node + EARLIER] = by_node[node]
            # Digests may be large, and most are equal, so equal ones share one object.
            by_node[node] = next((other for other in by_node.values() if other == digest), digest)
            if len(by_node) == 2:  # count a position once, at its second report
                self.compared += 1
            if self._first_difference is None and any(other != digest for other in by_node.values()):
                self._first_difference = position, by_node, at_ns
        for old in list(self._digests)[:-POSITIONS_MAX]:
            del self._digests[old]

    @property
    def is_broken(self) -> bool:
        """Whether two nodes held different states at one position."""
        return self._first_difference is not None

    @property
    def is_unknown(self) -> bool:
        """Whether a comparison was expected, but none took place."""
        return not self.compared and bool(self._digests or self.last_error)

    @property
    def difference(self) -> Difference | None:
        """The first difference, if there is one."""
        return None if self._first_difference is None else _difference(*self._first_difference)

    @property
    def lines(self) -> tuple[str, ...]:
        """The gaps of the comparison."""
        if self.compared:
            return tuple(
                f"{node} reported no position at the end, so it may be behind" for node in self.silent
            )
        if self._digests:
            last = ", ".join(
                f"{node} at {position}" for node, position in sorted(self._latest_position.items())
            )
            return (
                (
                    "replicas were not compared: no two nodes reported their state at the same position; the last "
                    f"were {last}"
                ),
            )
        return (
            f"replicas were not compared: no node reported its state{self.last_error and f' ({self.last_error})'}",
        )


def _difference(position: str, by_node: Mapping[str, Digest], at_ns: int) -> Difference:
    groups: list[tuple[Digest, list[str]]] = []
    for node, digest in sorted(by_node.items()):
        group_nodes = next((nodes for other, nodes in groups if other == digest), None)
        if group_nodes is None:
            groups.append((digest, [node]))
        else:
            group_nodes.append(node)
    groups.sort(key=lambda group: -len(group[1]))
    (majority_digest, majority), *others = groups
    runner_up_digest, _ = others[0]
    dissenters = [node for _, nodes in others for node in nodes]
    parts = tuple(_differing_parts(majority_digest, runner_up_digest))
    return Difference(
        tuple(dissenters),
        tuple(majority),
        position,
        at_ns / 1e9,
        parts,
        missing=tuple(part for part in parts if all(part not in digest for digest, _ in others)),
        extra=tuple(part for part in parts if part not in majority_digest),
    )


def _differing_parts(one: Digest, other: Digest) -> list[str]:
    """Return the names of the parts that differ; none if the digests are single hashes."""
    if isinstance(one, str) or isinstance(other, str):
        return []
    return [name for name in sorted({*one, *other}) if one.get(name) != other.get(name)]
