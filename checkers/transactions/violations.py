"""Find the violations of a consistency model: locate suspect transactions, and then decide those exactly.

1. `Versions.guess_order` proposes a serial order. If no transaction contradicts it, the history is serializable, and
   satisfies all weaker models. If the model ignores real time, a second guess ignores it too, which explains stale
   reads; at weak levels, the reads of registers give the order instead.
2. Otherwise the dependency graph is built from the guessed version order. A forbidden cycle lies within one strongly
   connected component, but the guess may be its cause, so `checkers.transactions.parts` tries all orders of each
   component (a *part*).
3. If no order fits, the part is a violation, since a contradiction among some transactions holds for the whole history.
4. If one fits, the guess is corrected and the graph is rebuilt. A new cycle must involve further transactions, so the
   parts grow, and the loop terminates.

A component that is too large for that search is judged by one of its cycles. If the cycle depends on no guess, it is a
violation, whatever its length. Otherwise its transactions are the first part to search.

When a limit is reached, `NotDecided` names the transactions that remain undecided.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import msgspec

from splitbrain.checkers.compiled import dependencies
from splitbrain.checkers.compiled.arrays import Column
from splitbrain.checkers.compiled.dependencies import (
    ALL_DEPENDENCIES,
    SPLIT,
    WW_AND_WR,
    WW_ONLY,
    VersionOrder,
)
from splitbrain.checkers.compiled.passes import FREE
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import RW, WR, WW, find_cycle, path_finder, sorted_by
from splitbrain.checkers.transactions.parts import PAIRS, Kind, Meter, Step, Undecided, fits
from splitbrain.checkers.transactions.read_uncommitted import acknowledged, version_cycles
from splitbrain.checkers.transactions.versions import Versions

PART_MAX = 150  # a component with more transactions is judged by one of its cycles
TRIED_MAX = 1500  # the largest part whose orders are searched
ROUNDS_MAX = 60  # of correcting the guess
STEPS_MAX = 30_000_000
_STARTS_MAX = 16  # the approximate number of nodes from which to search for a short cycle
_BITS = 2048  # the number of anti-dependencies whose reachability is computed at once
#: The edges that the graph contains, for each kind of forbidden cycle.
_EDGES_OF_KIND = {
    Kind.UNCOMMITTED: WW_ONLY,
    Kind.COMMITTED: WW_AND_WR,
    Kind.MONOTONIC: WW_AND_WR,
    Kind.ATOMIC: WW_AND_WR,
    Kind.CURSOR: WW_AND_WR,
    Kind.VIEW: SPLIT,
    Kind.SNAPSHOT: SPLIT,
    Kind.SERIAL: ALL_DEPENDENCIES,
}
_ANOMALY_OF_PAIRS = {
    Kind.MONOTONIC: dependencies.VANISHED_TRANSACTION,
    Kind.ATOMIC: dependencies.FRACTURED_READ,
    Kind.CURSOR: dependencies.LOST_UPDATE,
}


class Level(msgspec.Struct, frozen=True):
    """The cycles that a model forbids; `extra` adds the edges of process order (1), or of real time too (2)."""

    kind: Kind
    extra: int


@dataclass(slots=True)
class Violation:
    """Transactions that no order of versions explains.

    Attributes:
        level: the level that they violate.
        members: the transactions.
        proof: cycles among them, with transactions numbered as in the history.
    """

    level: Level
    members: list[int]
    proof: list[Step]


class NotDecided(Exception):
    """A bound was reached before it was known whether these transactions fit."""

    def __init__(self, members: Sequence[int]) -> None:
        super().__init__(len(members))
        self.members = list(members)


class _Graph(msgspec.Struct):
    """The dependency graph under the guessed version order. Auxiliary nodes from `size` on encode real time.

    The successors of a node are `out[start[node] : start[node + 1]]`. In a `split` graph, transaction t is the two
    nodes 2t (its start) and 2t + 1 (its commit).
    """

    split: bool
    size: int
    start: Column
    out: Column

    def transaction(self, node: int) -> int:
        """Return the transaction of a node, or -1 for an auxiliary node."""
        return -1 if node >= self.size else node // 2 if self.split else node


def is_weak(level: Level) -> bool:
    """Whether, for registers, the reads alone determine which version orders satisfy the level."""
    return level.kind <= Kind.ATOMIC and level.extra < 2


def violations(versions: Versions, level: Level, meter: Meter) -> list[Violation]:
    """Return the violations of a level; none if the history satisfies it.

    Raises:
        NotDecided: a limit was reached before any violation was proved.
    """
    proved = not versions.forced and (not versions.early or not level.extra)
    # Read-uncommitted has its own version order, in which anomalous reads may still form a cycle.
    if proved and (level.kind != Kind.UNCOMMITTED or not any(versions.anomalous)):
        return []
    if level.kind == Kind.UNCOMMITTED:
        if not versions.lists:
            cycles = version_cycles(versions, range(len(versions.there)))
            return [Violation(level, members, proof) for members, proof in cycles]
        versions = acknowledged(versions)
    elif is_weak(level) and not versions.lists:
        anomaly = _ANOMALY_OF_PAIRS.get(level.kind, dependencies.NO_PAIRS)
        versions = replace(versions, rank=VersionOrder(versions).rank_by_reads(anomaly, level.extra))
    elif level.extra < 2:
        versions = _without_time(versions, level.extra)
        if not versions.forced and not versions.early:
            return []
    return _refine_and_decide(versions, level, meter)


def _without_time(versions: Versions, extra: int) -> Versions:
    """Guess an order that ignores real time, and use it if fewer transactions contradict it."""
    other = versions.copy()
    other.guess_order(extra)
    return other if (other.forced, other.early) < (versions.forced, versions.early) else versions


def _refine_and_decide(versions: Versions, level: Level, meter: Meter) -> list[Violation]:
    """Alternate between finding suspects and deciding them, until a violation is proved or none is left."""
    grown: list[set[int]] = []
    for _ in range(ROUNDS_MAX):
        try:
            suspects = list(_suspects(versions, level, meter))
        except Undecided:
            break
        if not suspects:
            return []
        certain = [Violation(level, members, [Step(None, cycle)]) for members, cycle in suspects if cycle]
        parts = [_grow(grown, _with_writers(versions, members)) for members, cycle in suspects if not cycle]
        found, undecided = _decide_parts(versions, level, parts, meter)
        if certain or found:
            return certain + found
        if undecided:
            raise NotDecided(undecided)
    raise NotDecided(sorted(set().union(*grown)))


def _grow(grown: list[set[int]], part: set[int]) -> set[int]:
    """Merge a part with those in `grown` that overlap it, replace them, and return the result."""
    for other in [earlier for earlier in grown if earlier & part]:
        part |= other
        grown.remove(other)
    grown.append(part)
    return part


def _decide_parts(
    versions: Versions, level: Level, parts: Sequence[set[int]], meter: Meter
) -> tuple[list[Violation], list[int]]:
    """Return the violations among the parts, and the transactions of the parts that could not be decided."""
    found: list[Violation] = []
    undecided: set[int] = set()
    for part in parts:
        try:
            broken = _decide_part(versions, level, sorted(part), meter)
        except Undecided:
            undecided |= part
            continue
        if broken is not None:
            found.append(broken)
    return found, sorted(undecided)


def _with_writers(versions: Versions, members: Sequence[int]) -> set[int]:
    """Add the writers of the free versions that `members` read, whose positions decide the anti-dependencies."""
    writers = {
        versions.by[version]
        for t in members
        for version in versions.reads[versions.read_start[t] : versions.read_start[t + 1]]
        if versions.place[version] == FREE
    }
    return writers | set(members)


def broken_at(versions: Versions, level: Level, members: Sequence[int], meter: Meter) -> Violation | None:
    """Return the violation of a level by these transactions alone, or None.

    Raises:
        Undecided: a bound was reached.
    """
    meter.check_clock()
    if level.kind == Kind.UNCOMMITTED:
        if not versions.lists:
            found = version_cycles(versions, members)
            return Violation(level, *found[0]) if found else None
        versions = acknowledged(versions)
        members = [t for t in members if versions.there[t]]
    answer = fits(versions.part(members, level.kind, level.extra), level.kind, meter)
    if answer.order is not None:
        return None
    return Violation(level, list(members), [_renumbered(step, members) for step in answer.proof])


def _decide_part(versions: Versions, level: Level, members: list[int], meter: Meter) -> Violation | None:
    """Return the violation by these transactions, or correct their ranks and return None."""
    if len(members) > TRIED_MAX:
        raise Undecided
    meter.check_clock()
    answer = fits(versions.part(members, level.kind, level.extra), level.kind, meter)
    if answer.order is None:
        return Violation(level, members, [_renumbered(step, members) for step in answer.proof])
    ranks = sorted(versions.rank[t] for t in members)
    for n, rank in zip(answer.order, ranks, strict=True):
        versions.rank[members[n]] = rank
    return None


def _renumbered(step: Step, members: Sequence[int]) -> Step:
    choice = None if step.choice is None else (members[step.choice[0]], members[step.choice[1]])
    return Step(choice, tuple(Edge(members[e.first], members[e.second], e.kind, e.why) for e in step.cycle))


# -- locating cycles ----------------------------------------------------------------------------------------------


def _suspects(versions: Versions, level: Level, meter: Meter) -> Iterator[tuple[list[int], tuple[Edge, ...]]]:
    """Yield each set of transactions with a forbidden cycle under the guess, and the cycle if it needs no guess."""
    order = VersionOrder(versions)
    position = order.arrange(
        versions.row_start, versions.row, versions.free_start, versions.free, versions.rank
    )
    cyclic = False
    if _EDGES_OF_KIND[level.kind] != WW_AND_WR or not order.follows(versions.rank, level.extra):
        for suspect in _cycles(versions, level, order, position, meter):
            cyclic = True
            yield suspect
    if not cyclic and level.kind in PAIRS:
        meter.step(len(versions.there) + len(versions.reads))
        triples = order.suspect_pairs(_ANOMALY_OF_PAIRS[level.kind], level.extra)
        for at in range(0, len(triples), 3):
            yield sorted(set(triples[at : at + 3]) - {-1}), ()


def _cycles(
    versions: Versions, level: Level, order: VersionOrder, position: Column, meter: Meter
) -> Iterator[tuple[list[int], tuple[Edge, ...]]]:
    """Yield the suspects that are cycles of the dependency graph."""
    built = order.graph(_EDGES_OF_KIND[level.kind], level.extra)
    split = _EDGES_OF_KIND[level.kind] == SPLIT
    graph = _Graph(split, (2 if split else 1) * len(versions.there), built.start, built.out)
    meter.step(len(graph.out))
    finder = _CycleFinder(versions, graph, level, position, meter)
    for nodes in built.cyclic_components():
        if level.kind == Kind.VIEW:
            yield from map(finder.suspect, finder.single_rw_cycles(nodes))
            continue
        members = sorted({t for t in map(graph.transaction, nodes) if t >= 0})
        if len(members) <= PART_MAX:
            yield members, ()
        else:
            yield finder.suspect(finder.cycle(nodes))


class _CycleFinder(msgspec.Struct):
    """Finds cycles in the components of a graph; `position` is each version's position in the guessed order."""

    versions: Versions
    graph: _Graph
    level: Level
    position: Column
    meter: Meter

    def suspect(self, cycle: list[int]) -> tuple[list[int], tuple[Edge, ...]]:
        """Return the transactions of a cycle of nodes, and its edges if none of them depends on a guess."""
        steps = [node for node in cycle if node < self.graph.size]
        if self.graph.split:
            # An edge from a transaction's start node to another transaction is an anti-dependency.
            pairs = [
                (first // 2, second // 2, first % 2 == 0)
                for first, second in zip(steps, steps[1:] + steps[:1], strict=True)
                if first // 2 != second // 2
            ]
        else:
            pairs = [
                (first, second, False) for first, second in zip(steps, steps[1:] + steps[:1], strict=True)
            ]
        edges = []
        certain = True
        for first, second, missed in pairs:
            edge, guessed = self.edge(first, second, missed=missed)
            edges.append(edge)
            certain &= not guessed
        members = sorted({first for first, _, _ in pairs})
        return members, tuple(edges) if certain else ()

    def edge(self, one: int, other: int, *, missed: bool) -> tuple[Edge, bool]:
        """Return the dependency between two transactions, and whether it is guessed. Prefer certain and non-rw ones."""
        reasons = sorted(self._reasons(one, other), key=lambda reason: (reason[1], reason[0].kind == RW))
        if self.graph.split:
            reasons = [reason for reason in reasons if (reason[0].kind == RW) == missed] or reasons
        return reasons[0]

    def _reasons(self, one: int, other: int) -> Iterator[tuple[Edge, bool]]:
        """Yield each dependency from transaction `one` to `other`, and whether it depends on the guess."""
        v = self.versions
        order = v.precedes(one, other, self.level.extra)
        if order:
            yield Edge(one, other, order), False
        first_writes = {v.of[w]: w for w in v.writes[v.write_start[one] : v.write_start[one + 1]][::-1]}
        first_reads = v.reads[v.read_start[one] : v.read_start[one + 1]]
        second_reads = v.reads[v.read_start[other] : v.read_start[other + 1]]
        for version in second_reads:
            if v.by[version] == one:
                yield Edge(one, other, WR, v.of[version]), False
        for version in v.writes[v.write_start[other] : v.write_start[other + 1]]:
            key = v.of[version]
            before = first_writes.get(key)
            if before is not None and self.position[before] < self.position[version]:
                yield Edge(one, other, WW, key), v.place[before] == v.place[version] == FREE
            for read_version in first_reads:
                if v.of[read_version] == key and self.position[read_version] < self.position[version]:
                    yield Edge(one, other, RW, key), v.place[read_version] == v.place[version] == FREE

    # -- cycles ------------------------------------------------------------------------------------------------

    def cycle(self, nodes: Sequence[int]) -> list[int]:
        """Return the shortest cycle through any of a sample of a component's nodes."""
        from splitbrain.checkers.verdict import digraphs  # noqa: PLC0415 - imports networkx

        start, out = self.graph.start, self.graph.out
        component = digraphs.from_successors({node: out[start[node] : start[node + 1]] for node in nodes})
        origins = nodes[:: max(1, len(nodes) // _STARTS_MAX)]
        # `number_of_edges` would make a reference cycle, and the garbage collector is paused during a check.
        self.meter.step(len(nodes) + sum(map(len, component.adj.values())))
        return digraphs.shortest_cycle(component, origins)

    def single_rw_cycles(self, nodes: Sequence[int]) -> Iterator[list[int]]:
        """Yield disjoint cycles with at most one anti-dependency, in a component of a split graph.

        Reachability without anti-dependencies is computed for many of them at once, by propagating bit sets.
        """
        inside = set(nodes)
        out = {node: [other for other in self._non_rw_successors(node) if other in inside] for node in nodes}
        order = sorted_by(out)
        if len(order) < len(nodes):
            yield find_cycle(out)
            return
        rw_edges = [
            (node, other)
            for node in nodes
            if node < self.graph.size and node % 2 == 0
            for other in self.graph.out[self.graph.start[node] : self.graph.start[node + 1]]
            if other != node + 1 and other in inside
        ]
        taken: set[int] = set()
        shortest_path = path_finder(out)
        for begin in range(0, len(rw_edges), _BITS):
            batch = rw_edges[begin : begin + _BITS]
            reached = dict.fromkeys(nodes, 0)
            for bit, (_, later) in enumerate(batch):
                reached[later] |= 1 << bit
            for node in order:
                mask = reached[node]
                if mask:
                    for other in out[node]:
                        reached[other] |= mask
            self.meter.step(len(nodes) + len(batch))
            for bit, (reader, later) in enumerate(batch):
                if reached[reader] >> bit & 1:
                    cycle = shortest_path(later, reader)
                    members = {self.graph.transaction(node) for node in cycle} - {-1}
                    self.meter.step(len(nodes))
                    if not members & taken:
                        taken |= members
                        yield cycle

    def _non_rw_successors(self, node: int) -> Iterator[int]:
        """Yield the successors of a node in a split graph, except those by anti-dependencies."""
        for other in self.graph.out[self.graph.start[node] : self.graph.start[node + 1]]:
            if node >= self.graph.size or node % 2 or other == node + 1:
                yield other
