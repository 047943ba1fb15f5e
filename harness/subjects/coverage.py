"""State coverage of a simulated Raft run, as a set of hashes called features.

A sweep reports how many distinct features its runs have reached. When new seeds add hardly any, more seeds of the same
configuration are unlikely to find much. Features are deliberately coarse, since otherwise nearly every run would reach
a new one. They contain no node names, times or terms, and are the same in every process. There are four kinds:

    roles      after each change of a role: the numbers of leaders, candidates, pre-candidates and nodes that are down
               (each 0, 1 or more), whether a node leads an old term, and how far the newest leader's commit index lags
    gap        the largest difference between two commit indexes, by powers of two, with the roles of both nodes
    adjacent   two consecutive events of nodes or faults; the start and the heal of a fault are different events
    count      how often an event occurred in the run, by powers of two

Observing does not change a run, and a run without an observer pays nothing. Frequent events are cheap: requests and
replies cost a few lookups, and a commit adds a feature only if it changes the gap.
"""

from __future__ import annotations

import zlib
from collections import Counter, deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from splitbrain.checkers import Op
from splitbrain.harness.clusters.base import Cluster

if TYPE_CHECKING:
    from splitbrain.harness.clusters.sim.messages import SimCluster

EVENTS_MAX = 20_000  # of a run, for the features `adjacent` and `count`
SEQUENCE_LENGTH = 2  # consecutive events in a feature `adjacent`
ROLE_COUNT_MAX = 2  # higher numbers of nodes in one role are not distinguished
FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER, DOWN = "f", "p", "c", "l", "x"
#: The role of a node after each event.
ROLE_AFTER = {
    "follower": FOLLOWER, "pre-candidate": PRE_CANDIDATE, "candidate": CANDIDATE, "leader": LEADER,
    "started": FOLLOWER, "killed": DOWN, "crashed": DOWN, "stopped": DOWN,
}  # fmt: skip
#: The events of nodes that go into the features `adjacent` and `count`.
RECORDED_EVENTS = frozenset(
    (
        "candidate", "leader", "truncated", "started", "snapshot", "receiving", "restored", "crashed", "stopped",
        "configured",
    )
)  # fmt: skip


class _Node:
    """The last known role, term and commit index of a node."""

    __slots__ = ("commit", "role", "term")

    def __init__(self) -> None:
        self.role = FOLLOWER
        self.term = 0
        self.commit = 0


class Observer:
    """Collects the features of a simulated cluster while it runs."""

    def __init__(self) -> None:
        self._nodes: dict[str, _Node] = {}
        self._features: set[int] = set()
        self._events: list[tuple[int, str]] = []  # the time in nanoseconds, and the event
        self._cluster: SimCluster | None = None
        self._gap_bits = 0

    def attach(self, cluster: Cluster) -> None:
        """Subscribe to the events of all nodes; call this before the run."""
        from splitbrain.harness.clusters.sim.messages import SimCluster  # noqa: PLC0415 - real runs do without it

        if isinstance(cluster, SimCluster):
            self._cluster = cluster
            for name, host in cluster.hosts.items():
                self._nodes[name] = _Node()
                host.observer = _NodeListener(self, name)

    def features(self, ops: Sequence[Op]) -> tuple[int, ...]:
        """Return the sorted features of the finished run, whose history is `ops`."""
        # The `f` of a nemesis line is a name such as "start-partition" or "stop-partition".
        faults = [(op.time_ns, op.f) for op in ops if op.process == "nemesis" and "event" in (op.value or ())]
        counts = Counter(event for _, event in self._events)
        self._features.update(
            _feature("count", event, str(count.bit_length())) for event, count in counts.items()
        )
        recent: deque[str] = deque(maxlen=SEQUENCE_LENGTH)
        for _, event in sorted((*self._events, *faults), key=lambda timed_event: timed_event[0]):
            recent.append(event)
            self._features.add(_feature("adjacent", *recent))
        return tuple(sorted(self._features))

    def on_event(self, name: str, event: str, fields: dict[str, Any]) -> None:
        """Process an event of the node with this name."""
        node = self._nodes[name]
        if event == "committed":
            node.commit = fields["last"]
            self._update_gap()
            return
        role = ROLE_AFTER.get(event)
        if role is not None:
            node.role = role
            node.term = fields.get("term", node.term)
            self._features.add(_feature("roles", *self._roles_summary()))
        if event in RECORDED_EVENTS and len(self._events) < EVENTS_MAX:
            assert self._cluster is not None, "events come from a cluster"
            self._events.append((self._cluster.now_ns(), event))

    def _roles_summary(self) -> tuple[str, ...]:
        """Return the parts of the feature `roles`."""
        nodes = self._nodes.values()
        role_counts = Counter(node.role for node in nodes)
        newest_term = max(node.term for node in nodes)
        highest_commit = max(node.commit for node in nodes)
        leaders = [node for node in nodes if node.role == LEADER]
        has_stale_leader = any(node.term < newest_term for node in leaders)
        lag = max((highest_commit - node.commit for node in leaders if node.term == newest_term), default=0)
        counts = (min(ROLE_COUNT_MAX, role_counts[role]) for role in (LEADER, CANDIDATE, PRE_CANDIDATE, DOWN))
        return (*map(str, counts), "old" if has_stale_leader else "", _lag_class(lag))

    def _update_gap(self) -> None:
        nodes = self._nodes.values()
        ahead, behind = max(nodes, key=_commit), min(nodes, key=_commit)
        gap_bits = (ahead.commit - behind.commit).bit_length()
        if gap_bits != self._gap_bits:
            self._gap_bits = gap_bits
            self._features.add(_feature("gap", str(gap_bits), ahead.role, behind.role))


class _NodeListener:
    """Forwards the events of one node to the observer."""

    __slots__ = ("_name", "_observer")

    def __init__(self, observer: Observer, name: str) -> None:
        self._observer = observer
        self._name = name

    def __call__(self, event: str, **fields: Any) -> None:
        self._observer.on_event(self._name, event, fields)


def _commit(node: _Node) -> int:
    return node.commit


def _lag_class(entries: int) -> str:
    """Classify a lag as none ("="), small ("<") or large ("-")."""
    return "=" if entries == 0 else "<" if entries < 4 else "-"


def _feature(*parts: str) -> int:
    return zlib.crc32("/".join(parts).encode())
