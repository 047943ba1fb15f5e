"""The safety properties of Figure 3 of the Raft paper, which the model checker checks in every state.

The checker *interns* node states and worlds: it passes them as integers, which index the `values` of a `Table`. Each
property depends on at most two such integers, so its result is cached.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import combinations
from typing import NamedTuple

from splitbrain.raft.core import Entry
from splitbrain.raft.explore.model import NodeState, Table


class Committed(NamedTuple):
    """An entry, and the first term in which a node committed it."""

    entry: Entry
    term: int


class World(NamedTuple):
    """The state outside the nodes: counters for the bounds, and history for the properties."""

    writes: int = 0
    crashes: int = 0
    reads: int = 0
    changes: int = 0
    heartbeats: int = 0
    committed: tuple[Committed, ...] = ()  # everything that was ever committed anywhere, in order
    led: tuple[tuple[int, str], ...] = ()  # (term, leader) of every leader so far, sorted
    passes: int = 0  # how often time has advanced


class Properties:
    """A checker of interned states, which caches its results."""

    def __init__(self, nodes: Table, worlds: Table) -> None:
        self._nodes = nodes.values
        self._worlds = worlds.values
        # Cached results: by world, by node and world, and by pair of nodes.
        self._by_world: dict[int, str | None] = {}
        self._by_node_and_world: dict[tuple[int, int], str | None] = {}
        self._by_pair: dict[tuple[int, int], str | None] = {}

    def violation(self, nodes: tuple[int, ...], world: int) -> str | None:
        """Return a message about a violated property, or None."""
        if world not in self._by_world:
            self._by_world[world] = _check_world(self._worlds[world])
        message = self._by_world[world]
        for node in nodes:
            key = (node, world)
            if key not in self._by_node_and_world:
                self._by_node_and_world[key] = _check_leader(self._nodes[node], self._worlds[world])
            message = message or self._by_node_and_world[key]
        for pair in combinations(nodes, 2):
            if pair not in self._by_pair:
                self._by_pair[pair] = _check_logs(*(self._nodes[node] for node in pair))
            message = message or self._by_pair[pair]
        return message


def with_committed(
    known: tuple[Committed, ...], entries: Iterable[Entry], term: int
) -> tuple[Committed, ...]:
    """Merge entries that were committed in `term` into the known ones, in log order."""
    terms = {item.entry: item.term for item in known}
    for entry in entries:
        terms[entry] = min(term, terms.get(entry, term))
    return tuple(sorted((Committed(*item) for item in terms.items()), key=_log_order))


def _log_order(committed: Committed) -> tuple[int, int]:
    return committed.entry.index, committed.entry.term


def _check_world(world: World) -> str | None:
    """Check Election Safety (5.2) and State Machine Safety (5.4.3)."""
    # Both sequences are sorted, so conflicting items are neighbours.
    for (term, leader), (other_term, other) in zip(world.led, world.led[1:], strict=False):
        if term == other_term:
            return f"Election Safety: {leader} and {other} both lead term {term}"
    for before, after in zip(world.committed, world.committed[1:], strict=False):
        if before.entry.index == after.entry.index:
            return f"State Machine Safety: two different entries were committed at index {before.entry.index}"
    return None


def _check_leader(node: NodeState, world: World) -> str | None:
    """Check Leader Completeness (5.4): a leader has every entry that was committed in an earlier term.

    What counts is the term in which the entry was committed, which may be later than the entry's own term.
    """
    if node.role == "leader":
        for entry, term in world.committed:
            if term < node.term and entry not in node.entries:
                return f"Leader Completeness: the leader of term {node.term} lacks entry {entry.index}"
    return None


def _check_logs(one: NodeState, other: NodeState) -> str | None:
    """Check Log Matching (5.3): entries with the same index and term have the same content and predecessors."""
    prefixes_agree = True
    for a, b in zip(one.entries, other.entries, strict=False):
        if a.term == b.term and (a != b or not prefixes_agree):
            return (
                f"Log Matching: two logs differ at or before entry {a.index}, which has term {a.term} in both"
            )
        prefixes_agree = prefixes_agree and a == b
    return None


def situations_in(nodes: Sequence[NodeState], world: World) -> Iterator[str]:
    """Yield the notable situations in a state. A search that never reaches them has tested little."""
    roles = [node.role for node in nodes]
    if "leader" in roles:
        yield "a leader"
    if roles.count("leader") > 1:
        yield "two leaders of different terms"
    if world.committed:
        yield "a committed entry"
    if len(world.led) > 1:
        yield "a second leader"
    if world.crashes:
        yield "a crash"
    logs = [node.entries for node in nodes]
    if any(a != b for one, other in combinations(logs, 2) for a, b in zip(one, other, strict=False)):
        yield "logs that differ at an index"
