"""An exact search for a version order under which a small set of transactions satisfies a consistency model.

If two transactions wrote the same key, the history may not show which wrote first. Each such pair is a *choice*, from
which dependencies follow (`Part.link`). A model forbids certain cycles (`Kind`), so the search must make all choices
without closing one.

Reachability is kept as a bit set for each transaction. If one side of a choice would close a forbidden cycle, the other
side is forced; this is propagated to a fixed point. The search then branches on an open choice. If both sides fail, the
transactions violate the model, and the cycles of the failed sides are the proof.

The result is exact, unless `Undecided` is raised at a limit. The limit counts steps; time is limited only if the caller
gives a deadline.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import pairwise

import msgspec

from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import RW, WW

Pair = tuple[int, int]
#: For the shortest-path search in `_cycle`: its target node, and the weight of an edge that depends on a choice.
_CLOSED, _CHOICE_WEIGHT = (-1, 0), 1000
_CLOCK_STEPS = 10_000  # between two checks of the deadline
_DEPTH_MAX = 300  # nested branches


class Kind(IntEnum):
    """The cycles that a model forbids, weakest first. Each kind after `COMMITTED` also forbids its cycles."""

    UNCOMMITTED = 0  # only ww edges
    COMMITTED = 1  # only ww and wr edges
    MONOTONIC = 2  # one rw edge, and an edge back that is not ww and precedes the read
    ATOMIC = 3  # the same, in either order
    CURSOR = 4  # one rw and one ww, both of the same key
    VIEW = 5  # exactly one rw
    SNAPSHOT = 6  # no two rw in a row
    SERIAL = 7  # all


_ATOMIC_KINDS = (Kind.MONOTONIC, Kind.ATOMIC)  # these forbid seeing only part of a transaction
PAIRS = (*_ATOMIC_KINDS, Kind.CURSOR)  # these add only cycles of length two


class Undecided(Exception):
    """The search has reached its bound."""


class Meter(msgspec.Struct):
    """The budget of a search: the remaining steps, and the CPU time at which to stop."""

    left: int
    deadline_s: float = math.inf
    _clock_at: float = math.inf

    def step(self, steps: int = 1) -> None:
        """Count steps.

        Raises:
            Undecided: there are none left.
        """
        self.left -= steps
        if self.left < 0:
            raise Undecided
        if self.left < self._clock_at:
            self.check_clock()

    def check_clock(self) -> None:
        """Check the deadline, and schedule the next check.

        Raises:
            Undecided: the deadline has passed.
        """
        if time.process_time() > self.deadline_s:
            raise Undecided
        self._clock_at = self.left - _CLOCK_STEPS


class Part(msgspec.Struct):
    """A set of transactions, numbered from 0, with their known dependencies and open choices.

    Attributes:
        size: the number of transactions.
        edges: the dependencies that hold under every version order.
        choices: for each pair (a, b), a < b, whose order is open, the keys that both wrote.
        readers: for (writer, key), the readers of that version, if its position in the version order is open.
        seen: for (reader, writer, key), the transactions that the reader had observed before that read. Only their
            later versions give anti-dependencies. None if the model ignores the order of reads.
    """

    size: int
    edges: list[Edge] = msgspec.field(default_factory=list)
    choices: dict[Pair, list[int]] = msgspec.field(default_factory=dict)
    readers: dict[Pair, list[int]] = msgspec.field(default_factory=dict)
    seen: dict[tuple[int, int, int], set[int]] | None = None

    def link(self, first: int, second: int) -> Iterator[Edge]:
        """Yield the dependencies that follow if `first` wrote their common keys before `second`."""
        for key in self.choices[min(first, second), max(first, second)]:
            yield Edge(first, second, WW, key)
            for reader in self.readers.get((first, key), ()):
                if reader != second and (self.seen is None or second in self.seen[reader, first, key]):
                    yield Edge(reader, second, RW, key)


class Step(msgspec.Struct, frozen=True):
    """A cycle, and the order of two writers that it refutes; `choice` is None if the cycle needs no choice."""

    choice: Pair | None
    cycle: tuple[Edge, ...]


class _Settled(msgspec.Struct):
    """A choice that is impossible. Its cycle is searched only if a proof needs it, since most proofs need few.

    Attributes:
        choice: the impossible order of two transactions.
        edges: the append-only list of the edges of the state that settled it.
        count: how many of them were known at that time.
        step: the choice with its cycle, once that is known.
    """

    choice: Pair
    edges: Sequence[Edge] = ()
    count: int = 0
    step: Step | None = None


class Answer(msgspec.Struct):
    """The result of `fits`.

    Attributes:
        order: on success, the transactions in a possible order of their writes.
        proof: on failure, cycles. The last one assumes only choices that the others have forced.
    """

    order: list[int] | None = None
    proof: list[Step] = msgspec.field(default_factory=list)


def fits(part: Part, kind: Kind, meter: Meter) -> Answer:
    """Search for a version order that avoids the cycles that `kind` forbids.

    Raises:
        Undecided: the bound is reached.
    """
    answer = _search(_State(part, kind, meter, explains=False), begins=True)
    # Building a proof is slow, so only a failed search is repeated with one.
    return (
        answer if answer.order is not None else _search(_State(part, kind, meter, explains=True), begins=True)
    )


def _search(state: _State, *, begins: bool = False, depth: int = 0) -> Answer:
    """Propagate forced choices, then branch on an open one. With `begins`, first add the fixed edges."""
    if depth > _DEPTH_MAX:
        raise Undecided
    for edge in state.part.edges if begins else ():
        if state.closes([edge]):
            return Answer(proof=[Step(None, state.cycle([edge]))] if state.explains else [])
        state.add([edge])
    failed = state.settle()
    if failed is not None:
        return Answer(proof=state.proof(failed) if state.explains else [])
    if not state.left:
        return Answer(order=state.order())
    order = _greedy_order(state) if not state.explains else None
    if order is not None:
        return Answer(order=order)
    pair = next(iter(state.left))
    tried = state.copy()
    tried.choose(pair)
    answer = _search(tried, depth=depth + 1)
    if answer.order is not None:
        return answer
    if state.explains:
        # The proof of the failed branch forces the opposite choice.
        for step in (*answer.proof[:-1], Step(pair, answer.proof[-1].cycle)):
            state.record(step)
    state.choose(pair[::-1])
    return _search(state, depth=depth + 1)


def _greedy_order(state: _State) -> list[int] | None:
    """Make all open choices by the current topological order; return None if that closes a forbidden cycle."""
    trial = state.copy()
    positions = {n: position for position, n in enumerate(state.order())}
    for first, second in state.left:
        pair = (first, second) if positions[first] < positions[second] else (second, first)
        if trial.closes(list(trial.part.link(*pair))):
            return None
        trial.choose(pair)
    return trial.order()


class _State:
    """The choices made so far, and the transitive closure of their dependencies."""

    def __init__(self, part: Part, kind: Kind, meter: Meter, *, explains: bool) -> None:
        self.explains = explains
        self.part = part
        self.kind = kind
        self.meter = meter
        self.left: dict[Pair, None] = dict.fromkeys(part.choices)  # the open choices, as an ordered set
        self.edges: list[Edge] = []
        self.settled: list[_Settled] = []
        self.fixed = frozenset(part.edges)
        split = kind == Kind.SNAPSHOT  # each transaction is two nodes, where it begins and where it commits
        self.after = [0] * (
            2 * part.size if split else part.size
        )  # for each node, a bit set of its descendants
        self.before = [0] * len(self.after)  # and of its ancestors
        self.anti = [0] * part.size  # for each transaction, a bit set of its rw successors
        self.direct = [0] * part.size  # the same for wr, process and real-time edges
        self.ww_edges: set[tuple[int, int, int]] = set()  # (first, second, key) of each ww edge
        self.rw_edges: set[tuple[int, int, int]] = set()  # the same for rw edges
        if split:
            for n in range(part.size):
                self._reach(2 * n, 2 * n + 1)

    def copy(self) -> _State:
        """Return an independent copy, for a branch of the search."""
        other = object.__new__(_State)
        other.part, other.kind, other.meter, other.fixed = self.part, self.kind, self.meter, self.fixed
        other.explains = self.explains
        other.left, other.edges, other.settled = dict(self.left), list(self.edges), list(self.settled)
        other.after, other.before = list(self.after), list(self.before)
        other.anti, other.direct = list(self.anti), list(self.direct)
        other.ww_edges, other.rw_edges = set(self.ww_edges), set(self.rw_edges)
        self.meter.step(len(self.after) + len(self.edges))
        return other

    # -- reachability -----------------------------------------------------------------------------------------

    def _reach(self, first: int, second: int) -> None:
        """Add an edge to the transitive closure."""
        if self.after[first] >> second & 1:
            return
        descendants = self.after[second] | 1 << second
        ancestors = self.before[first] | 1 << first
        for node in _bits(ancestors):
            self.after[node] |= descendants
        for node in _bits(descendants):
            self.before[node] |= ancestors
        self.meter.step(ancestors.bit_count() + descendants.bit_count())

    def add(self, edges: Iterable[Edge]) -> None:
        """Add edges, which must not close a forbidden cycle."""
        for edge in edges:
            self.edges.append(edge)
            first, second = edge.first, edge.second
            if edge.kind == RW:
                self.anti[first] |= 1 << second
                self.rw_edges.add((first, second, edge.why))
                if self.kind == Kind.SNAPSHOT:
                    self._reach(2 * first, 2 * second + 1)
                elif self.kind == Kind.SERIAL:
                    self._reach(first, second)
                continue
            if edge.kind == WW:
                self.ww_edges.add((first, second, edge.why))
            else:
                self.direct[first] |= 1 << second
            if self.kind == Kind.SNAPSHOT:
                self._reach(2 * first + 1, 2 * second)
            else:
                self._reach(first, second)

    def closes(self, edges: Sequence[Edge]) -> bool:
        """Whether adding these edges, which share their target, would close a forbidden cycle."""
        self.meter.step(len(edges))
        return any(self._closes(edge) for edge in edges)

    def _closes(self, edge: Edge) -> bool:
        first, second, kind = edge.first, edge.second, self.kind
        if kind == Kind.SNAPSHOT:
            if edge.kind == RW:
                return bool(self.after[2 * second + 1] >> 2 * first & 1)
            return bool(self.after[2 * second] >> 2 * first + 1 & 1)
        back = self.after[second] >> first & 1
        if edge.kind != RW:
            return bool(
                back
                or (kind == Kind.VIEW and self._closes_single_rw(first, second))
                or (kind == Kind.CURSOR and edge.kind == WW and (second, first, edge.why) in self.rw_edges)
                or (kind in _ATOMIC_KINDS and edge.kind != WW and self.anti[second] >> first & 1)
            )
        if kind in _ATOMIC_KINDS:
            return bool(self.direct[second] >> first & 1)
        if kind == Kind.CURSOR:
            return (second, first, edge.why) in self.ww_edges
        return bool(kind >= Kind.VIEW and back)

    def _closes_single_rw(self, first: int, second: int) -> bool:
        """Whether an edge from `first` to `second` would close a cycle with exactly one anti-dependency."""
        ancestors = self.before[first] | 1 << first
        descendants = self.after[second] | 1 << second
        self.meter.step(descendants.bit_count())
        return any(self.anti[node] & ancestors for node in _bits(descendants))

    # -- choices ----------------------------------------------------------------------------------------------

    def choose(self, pair: Pair) -> None:
        """Decide that the first transaction of the pair wrote before the second."""
        del self.left[min(pair), max(pair)]
        self.add(self.part.link(*pair))

    def settle(self) -> Pair | None:
        """Propagate all forced choices. Return a pair whose two orders are both impossible, or None."""
        changed = True
        while changed:
            changed = False
            for pair in list(self.left):
                is_impossible = self.closes(list(self.part.link(*pair)))
                reverse = pair[::-1]
                if self.closes(list(self.part.link(*reverse))):
                    if is_impossible:
                        return pair
                    self._settle(reverse, pair)
                    changed = True
                elif is_impossible:
                    self._settle(pair, reverse)
                    changed = True
        return None

    def _settle(self, impossible: Pair, pair: Pair) -> None:
        if self.explains:
            self.settled.append(_Settled(impossible, self.edges, len(self.edges)))
        self.choose(pair)

    def order(self) -> list[int]:
        """Return the transactions in a topological order."""
        step = 2 if self.kind == Kind.SNAPSHOT else 1
        return sorted(range(self.part.size), key=lambda n: (self.before[step * n].bit_count(), n))

    # -- proofs -----------------------------------------------------------------------------------------------

    def record(self, step: Step) -> None:
        """Add a step from the proof of a choice that was tried and failed, unless it is recorded."""
        assert step.choice is not None, "the last step of that proof gets the choice that was tried"
        if not any(settled.choice == step.choice and self._step(settled) == step for settled in self.settled):
            self.settled.append(_Settled(step.choice, step=step))

    def _step(self, settled: _Settled) -> Step:
        if settled.step is None:
            closing = list(self.part.link(*settled.choice))
            settled.step = Step(settled.choice, self.cycle(closing, settled.edges[: settled.count]))
        return settled.step

    def cycle(self, edges: Sequence[Edge], others: Sequence[Edge] | None = None) -> tuple[Edge, ...]:
        """Return the simplest forbidden cycle through one of `edges`, using `others` (by default, all known edges)."""
        others = self.edges if others is None else others
        outgoing: dict[int, list[Edge]] = {}
        for edge in (*others, *edges):
            outgoing.setdefault(edge.first, []).append(edge)
        cycles = [cycle for edge in edges if (cycle := _cycle(outgoing, edge, self.kind, self.fixed))]
        self.meter.step(len(others))
        return min(
            cycles, key=lambda candidate: (_count_assumed_edges(candidate, self.fixed), len(candidate))
        )

    def proof(self, failed: Pair) -> list[Step]:
        """Return the cycles that refute both orders of a pair, preceded by those that they depend on."""
        sides = [Step(pair, self.cycle(list(self.part.link(*pair)))) for pair in (failed, failed[::-1])]
        sides.sort(key=lambda step: (_count_assumed_edges(step.cycle, self.fixed), len(step.cycle)))
        kept = [sides[1]]
        wanted = _choices_behind(sides[1], self.part, self.fixed)
        assert sides[0].choice is not None
        for settled in reversed([*self.settled, _Settled(sides[0].choice, step=sides[0])]):
            if settled.choice[::-1] in wanted:
                step = self._step(settled)
                wanted |= _choices_behind(step, self.part, self.fixed) - {settled.choice}
                kept.append(step)
        return kept[::-1]


def _count_assumed_edges(cycle: Sequence[Edge], fixed: frozenset[Edge]) -> int:
    return sum(edge not in fixed for edge in cycle)


def _choices_behind(step: Step, part: Part, fixed: frozenset[Edge]) -> set[Pair]:
    """Return the choices from which the edges of a step's cycle follow."""
    choices = set()
    for edge in step.cycle:
        if edge in fixed:
            continue
        if edge.kind == WW:
            choices.add((edge.first, edge.second))
            continue
        for (writer, key), readers in part.readers.items():
            if key == edge.why and edge.first in readers and writer != edge.second:
                pair = min(writer, edge.second), max(writer, edge.second)
                if key in part.choices.get(pair, ()):
                    choices.add((writer, edge.second))
    return choices


def _cycle(
    outgoing: dict[int, list[Edge]], start: Edge, kind: Kind, fixed: frozenset[Edge]
) -> tuple[Edge, ...]:
    """Return the forbidden cycle through `start` with the fewest choices, and then the fewest edges."""
    if kind in PAIRS:
        for edge in outgoing.get(start.second, ()):
            if edge.second == start.first and _is_pair(start, edge, kind):
                return (start, edge)
        if start.kind == RW:
            return ()
    import networkx as nx  # noqa: PLC0415 - imported only when there is a cycle

    # A node is a transaction and the state of `_follow`, so that every path is one that the kind forbids.
    # `graph.edges` is avoided: it makes a reference cycle, and the garbage collector is paused during a check.
    source = (start.second, 1 if start.kind == RW else 0)
    graph = nx.DiGraph()
    graph.add_nodes_from((source, _CLOSED))
    for edge in (edge for edges in outgoing.values() for edge in edges):
        weight = 1 if edge in fixed else _CHOICE_WEIGHT
        for anti in (0, 1):
            next_state = _follow(kind, anti, edge)
            ends = (edge.first, anti), (edge.second, next_state)
            if next_state >= 0 and (not graph.has_edge(*ends) or weight < graph[ends[0]][ends[1]]["weight"]):
                graph.add_edge(*ends, weight=weight, edge=edge)
    graph.add_edge((start.first, 0), _CLOSED, weight=0)
    if not (kind == Kind.SNAPSHOT and start.kind == RW):  # else two anti-dependencies would be adjacent
        graph.add_edge((start.first, 1), _CLOSED, weight=0)
    try:
        path = nx.dijkstra_path(graph, source, _CLOSED)
    except nx.NetworkXNoPath:
        return ()
    return (start, *(graph[first][second]["edge"] for first, second in pairwise(path[:-1])))


def _is_pair(edge: Edge, other: Edge, kind: Kind) -> bool:
    """Whether two opposite edges form a two-cycle that `kind` forbids."""
    if edge.kind != RW:
        edge, other = other, edge
    if edge.kind != RW or other.kind == RW:
        return False
    return other.kind != WW if kind in _ATOMIC_KINDS else other.kind == WW and edge.why == other.why


def _follow(kind: Kind, anti: int, edge: Edge) -> int:
    """Return the state after an edge: 1 if no rw edge may follow, else 0; -1 if `kind` allows such a cycle."""
    if edge.kind != RW:
        return anti if kind == Kind.VIEW else 0
    if kind == Kind.SERIAL:
        return 0
    return 1 if kind >= Kind.VIEW and not anti else -1


def _bits(mask: int) -> Iterator[int]:
    while mask:
        low = mask & -mask
        yield low.bit_length() - 1
        mask ^= low
