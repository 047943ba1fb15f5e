"""Finds the violations of a consistency model: locates suspect transactions quickly, and then decides those exactly.

Dependencies between transactions (ww, wr, rw) follow from the order of each key's *versions*, the results of its
writes. The history fixes that order only in part. The versions whose order it leaves open are *free*, and a history is
valid if some order of them gives no forbidden cycle.

1. `Versions.guess_order` proposes a serial order of the transactions, which also orders the free versions. If no
   transaction contradicts it, the history is serializable, and satisfies all weaker models. Further guesses use the
   freedoms that the model grants: snapshots, and then stale reads. A guess that fails names the transactions at fault,
   which may already be a violation. For registers at weak levels (`is_weak`), the order is derived from the reads.
2. Otherwise the dependency graph is built from the guessed version order. A forbidden cycle lies within one strongly
   connected component. The cycle may be due to a wrong guess, so `checkers.transactions.parts` searches all version
   orders for the transactions of each component (a *part*).
3. If no order works, the part is a violation: a contradiction among some transactions holds for the whole history.
4. If an order works, the guess is corrected and the graph is rebuilt. A new cycle must involve further transactions, so
   the parts grow, and the loop terminates.

If a component is too large for that search, one of its cycles is examined instead. A cycle that depends on no guess is
a violation, whatever its length. Otherwise the transactions of the cycle are the first part to search.

A transaction's *rank* is its position in the guessed order. It contradicts the guess if it is *misplaced* (it would
read or write the wrong version there) or *late* (its position violates real time or process order).

The verdict comes first: once a violation is proved, further ones are sought only for `FURTHER_STEPS`.

When a limit is reached, `UndecidedTransactions` names the transactions that remain undecided.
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
from splitbrain.checkers.compiled.ordering import CONTRADICTIONS_MAX
from splitbrain.checkers.compiled.passes import FREE, NO_TIME_ORDER, REAL_TIME_ORDER
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import RW, WR, WW, find_cycle, path_finder, topological_sort
from splitbrain.checkers.transactions.parts import (
    TWO_CYCLE_KINDS,
    CycleKind,
    LimitReached,
    Meter,
    ProofStep,
    find_order,
)
from splitbrain.checkers.transactions.read_uncommitted import committed_versions, version_cycles
from splitbrain.checkers.transactions.versions import Versions

PART_MAX = 150  # a component with more transactions is judged by one of its cycles
TRIED_MAX = 1500  # the largest part whose orders are searched
ROUNDS_MAX = 60  # of correcting the guess
STEPS_MAX = 30_000_000  # the work budget of one check, counted by a `Meter`
FURTHER_STEPS = 300_000  # for work that cannot change the verdict: further violations, and their explanations
_STARTS_MAX = 16  # the approximate number of nodes from which to search for a short cycle
_RW_BATCH_SIZE = 2048  # the number of anti-dependencies whose reachability is computed at once
#: The edges that the graph contains, for each kind of forbidden cycle.
_EDGES_OF_KIND = {
    CycleKind.UNCOMMITTED: WW_ONLY,
    CycleKind.COMMITTED: WW_AND_WR,
    CycleKind.MONOTONIC: WW_AND_WR,
    CycleKind.ATOMIC: WW_AND_WR,
    CycleKind.CURSOR: WW_AND_WR,
    CycleKind.VIEW: SPLIT,
    CycleKind.SNAPSHOT: SPLIT,
    CycleKind.SERIAL: ALL_DEPENDENCIES,
}
#: For the kinds that forbid cycles of two transactions, the anomaly that `VersionOrder.suspect_pairs` looks for.
_ANOMALY_OF_PAIRS = {
    CycleKind.MONOTONIC: dependencies.VANISHED_TRANSACTION,
    CycleKind.ATOMIC: dependencies.FRACTURED_READ,
    CycleKind.CURSOR: dependencies.LOST_UPDATE,
}


class Level(msgspec.Struct, frozen=True):
    """A consistency model, expressed as the cycles that it forbids.

    Attributes:
        kind: which combinations of edges make a cycle forbidden.
        time_order: the edges added to the dependencies: `NO_TIME_ORDER`, `PROCESS_ORDER`, or `REAL_TIME_ORDER` (both).
    """

    kind: CycleKind
    time_order: int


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
    proof: list[ProofStep]


class UndecidedTransactions(Exception):
    """A limit was reached before it was known whether some version order explains these transactions."""

    def __init__(self, members: Sequence[int]) -> None:
        super().__init__(len(members))
        self.members = list(members)


class _Graph(msgspec.Struct):
    """The dependency graph under the guessed version order.

    The successors of a node are `out[start[node] : start[node + 1]]`. Nodes from `size` on are auxiliary: a chain that
    encodes real-time order in a linear number of edges. In a `split` graph, transaction t is the two nodes 2t (its
    start) and 2t + 1 (its commit). There rw edges lead from a start to a commit, and all other dependencies from a
    commit to a start, so no path has two rw edges in a row.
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
    return level.kind <= CycleKind.ATOMIC and level.time_order < REAL_TIME_ORDER


def violations(versions: Versions, level: Level, meter: Meter) -> list[Violation]:
    """Return the violations of a level; none if the history satisfies it.

    Raises:
        UndecidedTransactions: a limit was reached before any violation was proved.
    """
    # Read-uncommitted has its own version order, in which anomalous reads may still form a cycle.
    if _proves(versions, level) and (level.kind != CycleKind.UNCOMMITTED or not any(versions.anomalous)):
        return []
    # Choose the version order to start from, as in step 1 of the module docstring.
    if level.kind == CycleKind.UNCOMMITTED:
        if not versions.lists:
            cycles = version_cycles(versions, range(len(versions.took_effect)))
            return [Violation(level, members, proof) for members, proof in cycles]
        return _refine_and_decide(committed_versions(versions), level, meter)
    if is_weak(level) and not versions.lists:
        anomaly = _ANOMALY_OF_PAIRS.get(level.kind, dependencies.NO_PAIRS)
        rank = VersionOrder(versions).rank_by_reads(anomaly, level.time_order)
        return _refine_and_decide(replace(versions, rank=rank), level, meter)

    best = versions
    for guess in _guesses(versions, level):
        if _proves(guess, level):
            return []
        # The graph shows more violations. It is cheap for a short history, and for lists, whose reads order versions.
        if not versions.lists and not is_short(versions):
            found = sampled_violations(guess, level, meter)
            if found:
                meter.is_cut_short |= not is_whole_sample(guess, found)
                return found
        if (guess.misplaced_count, guess.late_count) < (best.misplaced_count, best.late_count):
            best = guess
    return _refine_and_decide(best, level, meter)


def _proves(guess: Versions, level: Level) -> bool:
    """Whether the replay of a guessed order shows that the level holds. The guess must respect its `time_order`."""
    if guess.misplaced_count:
        return False
    if guess.late_count and level.time_order != NO_TIME_ORDER:
        return False
    return level.kind <= CycleKind.SNAPSHOT or not guess.has_snapshots


def _guesses(versions: Versions, level: Level) -> Iterator[Versions]:
    """Yield the strictly serial guess that `versions` has, and then guesses with more of the level's freedoms.

    A store usually keeps real time even if it does not promise to, and real time makes the search much shorter.
    """
    yield versions
    has_snapshots = level.kind <= CycleKind.SNAPSHOT
    if has_snapshots and versions.has_real_time:
        guess = versions.copy()
        guess.guess_order(REAL_TIME_ORDER, has_snapshots=True)
        yield guess
    if level.time_order == REAL_TIME_ORDER:
        return
    if has_snapshots:  # as from a replica that lags
        guess = versions.copy()
        guess.guess_order(level.time_order, has_snapshots=True, are_old=True)
        yield guess
    guess = versions.copy()
    guess.guess_order(level.time_order, has_snapshots=has_snapshots)
    yield guess


def is_short(versions: Versions) -> bool:
    """Whether the whole history is small enough for the exact search."""
    return len(versions.took_effect) <= PART_MAX


def is_whole_sample(guess: Versions, found: Sequence[Violation]) -> bool:
    """Whether each independent contradiction of a guess is among these violations."""
    return 0 < len(found) == len(guess.contradictions) < CONTRADICTIONS_MAX


def sampled_violations(guess: Versions, level: Level, meter: Meter) -> list[Violation]:
    """Return the violations among the first few contradictions of a guess. The history may have others."""
    found: list[Violation] = []
    reported: set[int] = set()
    for members in sorted(guess.contradictions, key=len):
        if len(members) > PART_MAX or not reported.isdisjoint(members):
            continue
        try:
            violation = violation_among(guess, level, members, meter)
        except LimitReached:
            break
        if violation is not None:
            found.append(violation)
            reported.update(members)
    return found


def _refine_and_decide(versions: Versions, level: Level, meter: Meter) -> list[Violation]:
    """Alternate between finding suspects and deciding them, until a violation is proved or none is left."""
    merged_parts: list[set[int]] = []  # the parts of all rounds so far, merged where they overlap
    for _ in range(ROUNDS_MAX):
        try:
            suspects = list(_suspects(versions, level, meter))
        except LimitReached:
            break
        if not suspects:
            return []
        # A suspect that comes with a cycle is already proved. The others are parts, which must be searched.
        certain = [
            Violation(level, members, [ProofStep(None, cycle)]) for members, cycle in suspects if cycle
        ]
        parts = [
            _merge_part(merged_parts, _with_writers(versions, members))
            for members, cycle in suspects
            if not cycle
        ]
        found, undecided = _decide_parts(versions, level, parts, meter)
        if certain or found:
            return certain + found
        if undecided:
            raise UndecidedTransactions(undecided)
    raise UndecidedTransactions(sorted(set().union(*merged_parts)))


def _merge_part(merged_parts: list[set[int]], part: set[int]) -> set[int]:
    """Merge a part with those in `merged_parts` that overlap it, replace them, and return the result."""
    for other in [earlier for earlier in merged_parts if earlier & part]:
        part |= other
        merged_parts.remove(other)
    merged_parts.append(part)
    return part


def _decide_parts(
    versions: Versions, level: Level, parts: Sequence[set[int]], meter: Meter
) -> tuple[list[Violation], list[int]]:
    """Return the violations among the parts, and the transactions of the parts that could not be decided."""
    found: list[Violation] = []
    undecided: set[int] = set()
    further = Meter(FURTHER_STEPS, meter.deadline_s)
    for part in parts:
        try:
            violation = _decide_part(versions, level, sorted(part), further if found else meter)
        except LimitReached:
            undecided |= part
            if found and further.steps_left < 0:
                break
            continue
        if violation is not None:
            found.append(violation)
    if found and undecided:
        meter.is_cut_short = True
    return found, sorted(undecided)


def _with_writers(versions: Versions, members: Sequence[int]) -> set[int]:
    """Add the writers of the free versions that `members` read, whose positions decide the anti-dependencies."""
    writers = {
        versions.writer_of[version]
        for t in members
        for version in versions.reads[versions.read_start[t] : versions.read_start[t + 1]]
        if versions.row_position[version] == FREE
    }
    return writers | set(members)


def violation_among(
    versions: Versions, level: Level, members: Sequence[int], meter: Meter
) -> Violation | None:
    """Return the violation of a level by these transactions alone, or None.

    Raises:
        LimitReached: a bound was reached.
    """
    meter.check_clock()
    if level.kind == CycleKind.UNCOMMITTED:
        if not versions.lists:
            found = version_cycles(versions, members)
            return Violation(level, *found[0]) if found else None
        if versions.committed is None:
            versions.committed = committed_versions(versions)
        versions = versions.committed
        members = [t for t in members if versions.took_effect[t]]
    answer = find_order(versions.part(members, level.kind, level.time_order), level.kind, meter)
    if answer.order is not None:
        return None
    return Violation(level, list(members), [_renumbered(step, members) for step in answer.proof])


def _decide_part(versions: Versions, level: Level, members: list[int], meter: Meter) -> Violation | None:
    """Return the violation by these transactions, or correct their ranks and return None."""
    if len(members) > TRIED_MAX:
        raise LimitReached
    meter.check_clock()
    answer = find_order(versions.part(members, level.kind, level.time_order), level.kind, meter)
    if answer.order is None:
        return Violation(level, members, [_renumbered(step, members) for step in answer.proof])
    # The members keep the same set of ranks, dealt out again in the order that the search found.
    ranks = sorted(versions.rank[t] for t in members)
    for n, rank in zip(answer.order, ranks, strict=True):
        versions.rank[members[n]] = rank
    return None


def _renumbered(step: ProofStep, members: Sequence[int]) -> ProofStep:
    """Translate a proof step from positions in `members` to the history's transaction numbers."""
    choice = None if step.choice is None else (members[step.choice[0]], members[step.choice[1]])
    return ProofStep(
        choice, tuple(Edge(members[e.first], members[e.second], e.kind, e.key) for e in step.cycle)
    )


# -- locating cycles ----------------------------------------------------------------------------------------------


def _suspects(versions: Versions, level: Level, meter: Meter) -> Iterator[tuple[list[int], tuple[Edge, ...]]]:
    """Yield (transactions, proof) for each forbidden cycle under the guess.

    The proof is the cycle's edges if none of them depends on the guess. It is empty if a search must decide.
    """
    order = VersionOrder(versions)
    position = order.arrange(
        versions.row_start, versions.row, versions.free_start, versions.free, versions.rank
    )
    cyclic = False
    # A graph of only ww and wr edges need not be built if all its edges follow the ranks, since it is then acyclic.
    if _EDGES_OF_KIND[level.kind] != WW_AND_WR or not order.follows(versions.rank, level.time_order):
        for suspect in _cycles(versions, level, order, position, meter):
            cyclic = True
            yield suspect
    if not cyclic and level.kind in TWO_CYCLE_KINDS:
        meter.step(len(versions.took_effect) + len(versions.reads))
        # Flat triples: a reader, a transaction whose write it missed, and the writer that it read from (or -1).
        triples = order.suspect_pairs(_ANOMALY_OF_PAIRS[level.kind], level.time_order)
        for at in range(0, len(triples), 3):
            yield sorted(set(triples[at : at + 3]) - {-1}), ()


def _cycles(
    versions: Versions, level: Level, order: VersionOrder, position: Column, meter: Meter
) -> Iterator[tuple[list[int], tuple[Edge, ...]]]:
    """Yield the suspects that are cycles of the dependency graph."""
    built = order.graph(_EDGES_OF_KIND[level.kind], level.time_order)
    split = _EDGES_OF_KIND[level.kind] == SPLIT
    graph = _Graph(split, (2 if split else 1) * len(versions.took_effect), built.start, built.out)
    meter.step(len(graph.out))
    finder = _CycleFinder(versions, graph, level, position, meter)
    for nodes in built.cyclic_components():
        if level.kind == CycleKind.VIEW:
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
        transaction_nodes = [node for node in cycle if node < self.graph.size]
        # A hop is (transaction, next transaction, whether the edge between them must be rw).
        if self.graph.split:
            # An edge from a transaction's start node to another transaction is an anti-dependency.
            hops = [
                (first // 2, second // 2, first % 2 == 0)
                for first, second in zip(
                    transaction_nodes, transaction_nodes[1:] + transaction_nodes[:1], strict=True
                )
                if first // 2 != second // 2
            ]
        else:
            hops = [
                (first, second, False)
                for first, second in zip(
                    transaction_nodes, transaction_nodes[1:] + transaction_nodes[:1], strict=True
                )
            ]
        edges = []
        certain = True
        for first, second, is_rw in hops:
            edge, guessed = self.edge(first, second, is_rw=is_rw)
            edges.append(edge)
            certain &= not guessed
        members = sorted({first for first, _, _ in hops})
        return members, tuple(edges) if certain else ()

    def edge(self, source: int, other: int, *, is_rw: bool) -> tuple[Edge, bool]:
        """Return a dependency from transaction `source` to `other`, and whether it depends on the guess.

        Certain edges are preferred, and then those that are not rw. In a split graph, `is_rw` asks for an rw edge.
        """
        # Each candidate is (edge, is_guessed).
        candidates = sorted(self._dependencies(source, other), key=lambda pair: (pair[1], pair[0].kind == RW))
        if self.graph.split:
            of_wanted_kind = [pair for pair in candidates if (pair[0].kind == RW) == is_rw]
            candidates = of_wanted_kind or candidates
        return candidates[0]

    def _dependencies(self, source: int, other: int) -> Iterator[tuple[Edge, bool]]:
        """Yield each dependency from transaction `source` to `other`, and whether it depends on the guess.

        A ww or rw edge depends on the guess if both of the versions that it compares are free.
        """
        versions = self.versions
        time_edge_kind = versions.precedes(source, other, self.level.time_order)
        if time_edge_kind:
            yield Edge(source, other, time_edge_kind), False
        # For each key, the earliest version that `source` wrote: in reverse order, it is the last one stored.
        source_writes = {
            versions.key_of[w]: w
            for w in versions.writes[versions.write_start[source] : versions.write_start[source + 1]][::-1]
        }
        source_reads = versions.reads[versions.read_start[source] : versions.read_start[source + 1]]
        other_reads = versions.reads[versions.read_start[other] : versions.read_start[other + 1]]
        for version in other_reads:
            if versions.writer_of[version] == source:
                yield Edge(source, other, WR, versions.key_of[version]), False
        for version in versions.writes[versions.write_start[other] : versions.write_start[other + 1]]:
            key = versions.key_of[version]
            source_version = source_writes.get(key)
            if source_version is not None and self.position[source_version] < self.position[version]:
                yield (
                    Edge(source, other, WW, key),
                    versions.row_position[source_version] == versions.row_position[version] == FREE,
                )
            for read_version in source_reads:
                if (
                    versions.key_of[read_version] == key
                    and self.position[read_version] < self.position[version]
                ):
                    yield (
                        Edge(source, other, RW, key),
                        versions.row_position[read_version] == versions.row_position[version] == FREE,
                    )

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

        An rw edge closes such a cycle if its target reaches its source without another rw edge. That is tested for a
        batch of rw edges at once, by propagating one bit for each along a topological order.
        """
        inside = set(nodes)
        non_rw_graph = {
            node: [other for other in self._non_rw_successors(node) if other in inside] for node in nodes
        }
        order = topological_sort(non_rw_graph)
        if len(order) < len(nodes):  # the sort is incomplete, so there is a cycle without any rw edge
            yield find_cycle(non_rw_graph)
            return
        # Every edge from a start node (even) is rw, except the one to its own commit node.
        rw_edges = [
            (node, other)
            for node in nodes
            if node < self.graph.size and node % 2 == 0
            for other in self.graph.out[self.graph.start[node] : self.graph.start[node + 1]]
            if other != node + 1 and other in inside
        ]
        in_earlier_cycles: set[int] = set()
        shortest_path = path_finder(non_rw_graph)
        for begin in range(0, len(rw_edges), _RW_BATCH_SIZE):
            batch = rw_edges[begin : begin + _RW_BATCH_SIZE]
            reached = dict.fromkeys(nodes, 0)
            for bit, (_, overwriter) in enumerate(batch):
                reached[overwriter] |= 1 << bit
            for node in order:
                mask = reached[node]
                if mask:
                    for other in non_rw_graph[node]:
                        reached[other] |= mask
            self.meter.step(len(nodes) + len(batch))
            for bit, (reader, overwriter) in enumerate(batch):
                if reached[reader] >> bit & 1:
                    cycle = shortest_path(overwriter, reader)
                    members = {self.graph.transaction(node) for node in cycle} - {-1}
                    self.meter.step(len(nodes))
                    if not members & in_earlier_cycles:
                        in_earlier_cycles |= members
                        yield cycle

    def _non_rw_successors(self, node: int) -> Iterator[int]:
        """Yield the successors of a node in a split graph, except those by anti-dependencies."""
        for other in self.graph.out[self.graph.start[node] : self.graph.start[node + 1]]:
            # Keep the edges from auxiliary nodes, from commit nodes (odd), and from a start to its own commit.
            if node >= self.graph.size or node % 2 or other == node + 1:
                yield other
