"""The dependency graph of transactions for one order of versions, and the places where it may break a model.

`checkers.transactions.violations` says how these are used; the columns are those of `checkers.compiled.passes`.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import (
    Column,
    Ints,
    Numbering,
    Vector,
    column_of,
    full,
    group_order,
    group_starts,
    inverse,
    sort_order,
    take,
)
from splitbrain.checkers.compiled.passes import OK

#: The dependencies that are drawn. In a split graph, transaction t is the nodes 2t (it begins) and 2t + 1 (it commits).
WW_ONLY, WW_AND_WR, ALL_DEPENDENCIES, SPLIT = 0, 1, 2, 3
#: The anomalies of two transactions that `VersionOrder.suspect_pairs` looks for.
NO_PAIRS, LOST_UPDATE, FRACTURED_READ, VANISHED_TRANSACTION = -1, 0, 1, 2


class Digraph:
    """A graph whose edges are added first; after `close`, the successors of n are ``out[start[n]:start[n + 1]]``."""

    start: Column
    out: Column
    _sources: Vector
    _targets: Vector

    def __init__(self) -> None:
        self._sources, self._targets = Vector(), Vector()

    def add_edge(self, source: int, target: int) -> None:
        """Add an edge."""
        self._sources.append(source)
        self._targets.append(target)

    def close(self, nodes: int) -> None:
        """Index the edges so far."""
        self.start = group_starts(self._sources.column(), nodes)
        at: Ints = self.start[:]
        out: Ints = full(self._sources.size, 0)
        for n in range(len(out)):
            out[at[self._sources.items[n]]] = self._targets.items[n]
            at[self._sources.items[n]] += 1
        self.out = column_of(out)

    def topological_order(self, rank: Ints) -> Column:
        """Return the topological order that takes the least rank next, without the nodes on and behind cycles."""
        start: Ints = self.start
        out: Ints = self.out
        by_rank: Ints = inverse(rank)
        waiting: Ints = full(len(rank), 0)
        for n in range(len(out)):
            waiting[out[n]] += 1
        ready: Vector = Vector()  # a heap of ranks
        for n in range(len(rank)):
            if waiting[by_rank[n]] == 0:
                ready.append(n)
        order: Vector = Vector()
        while ready.size > 0:
            node = by_rank[_pop_least(ready)]
            order.append(node)
            for n in range(start[node], start[node + 1]):
                waiting[out[n]] -= 1
                if waiting[out[n]] == 0:
                    _push(ready, rank[out[n]])
        return order.column()

    def rank_by_components(self, tie_breaks: Ints) -> Column:
        """Return each node's place in a topological order of the components; within one, `tie_breaks` decide."""
        nodes = len(self.start) - 1
        component: Ints = full(nodes, 0)
        count = _tarjan(self.start, self.out, component)
        by_tie_break: Ints = sort_order(tie_breaks)
        groups: Ints = take(component, by_tie_break)
        for n in range(nodes):
            groups[n] = count - 1 - groups[n]  # Tarjan's algorithm finds successors first
        return inverse(take(by_tie_break, group_order(groups, group_starts(groups, count))))

    def cyclic_components(self) -> Any:
        """Return the strongly connected components of more than one node, as lists."""
        nodes = len(self.start) - 1
        component: Ints = full(nodes, 0)
        sizes: Ints = full(_tarjan(self.start, self.out, component), 0)
        for node in range(nodes):
            sizes[component[node]] += 1
        members: Any = {}
        for node in range(nodes):
            if sizes[component[node]] > 1:
                members.setdefault(component[node], []).append(node)
        return list(members.values())


def _push(heap: Vector, value: int) -> None:
    at = heap.size
    heap.append(value)
    while at > 0 and heap.items[(at - 1) >> 1] > value:
        heap.items[at] = heap.items[(at - 1) >> 1]
        at = (at - 1) >> 1
    heap.items[at] = value


def _pop_least(heap: Vector) -> int:
    least = heap.items[0]
    heap.size -= 1
    value, at = heap.items[heap.size], 0
    while 2 * at + 1 < heap.size:
        child = 2 * at + 1
        if child + 1 < heap.size and heap.items[child + 1] < heap.items[child]:
            child += 1
        if heap.items[child] >= value:
            break
        heap.items[at] = heap.items[child]
        at = child
    heap.items[at] = value
    return least


def _tarjan(start: Ints, out: Ints, low: Ints) -> int:
    """Number the strongly connected components in `low`, and return their count. Histories are too long to recurse."""
    nodes = len(start) - 1
    number: Ints = full(nodes, 0)
    stack: Ints = full(nodes, 0)
    work: Ints = full(nodes, 0)
    at: Ints = full(nodes, 0)
    found = depth = seen = height = 0
    done = nodes + 1
    for root in range(nodes):
        if number[root] != 0:
            continue
        seen += 1
        number[root] = low[root] = seen
        stack[height] = root
        height += 1
        work[0] = root
        at[root] = start[root]
        depth = 1
        while depth > 0:
            node = work[depth - 1]
            if at[node] < start[node + 1]:
                other = out[at[node]]
                at[node] += 1
                if number[other] == 0:
                    seen += 1
                    number[other] = low[other] = seen
                    stack[height] = other
                    height += 1
                    work[depth] = other
                    at[other] = start[other]
                    depth += 1
                elif low[other] < done and low[other] < low[node]:
                    low[node] = low[other]
                continue
            depth -= 1
            if depth > 0 and low[node] < low[work[depth - 1]]:
                low[work[depth - 1]] = low[node]
            if low[node] == number[node]:
                while True:
                    height -= 1
                    other = stack[height]
                    low[other] = done + found
                    if other == node:
                        break
                found += 1
    for node in range(nodes):
        low[node] -= done
    return found


class VersionOrder:
    """All versions of each key in one order: the initial one, the known row, and the free ones by their writers' rank.

    A version's *spot* is its place in the sequence of all versions, key after key.
    """

    _start: Ints
    _sequence: Ints
    _spot: Ints
    _there: Ints
    _of: Ints
    _by: Ints
    _read_start: Ints
    _reads: Ints
    _write_start: Ints
    _writes: Ints
    _status: Ints
    _process: Ints
    _call: Ints
    _ret: Ints

    def __init__(self, versions: Any) -> None:
        """Take a `checkers.transactions.versions.Versions`."""
        self._there, self._of, self._by = versions.there, versions.of, versions.by
        self._read_start, self._reads = versions.read_start, versions.reads
        self._write_start, self._writes = versions.write_start, versions.writes
        self._status, self._process = versions.columns.status, versions.columns.process
        self._call, self._ret = versions.columns.call, versions.columns.ret

    def arrange(self, row_start: Ints, row: Ints, free_start: Ints, free: Ints, rank: Ints) -> Column:
        """Put the versions in order, which `graph` and `suspect_pairs` need; return the spot of each."""
        keys = len(row_start) - 1
        self._start, self._spot = full(keys + 1, 0), full(len(self._of), 0)
        self._sequence = full(keys + row_start[keys] + len(free), 0)
        next_free: Ints = full(keys, 0)
        for key in range(keys):
            at = self._start[key]
            self._sequence[at] = len(self._of) - keys + key
            for n in range(row_start[key], row_start[key + 1]):
                at += 1
                self._sequence[at] = row[n]
            next_free[key] = at + 1
            self._start[key + 1] = at + 1 + free_start[key + 1] - free_start[key]
        ranks: Ints = take(rank, take(self._by, free))
        by_rank: Ints = group_order(ranks, group_starts(ranks, len(rank)))
        for n in range(len(free)):
            key = self._of[free[by_rank[n]]]
            self._sequence[next_free[key]] = free[by_rank[n]]
            next_free[key] += 1
        for at in range(len(self._sequence)):
            self._spot[self._sequence[at]] = at
        return column_of(self._spot)

    def graph(self, kind: int, extra: int) -> Digraph:
        """Draw the dependencies of a kind, with process order if `extra` is 1, and also real time if it is 2."""
        graph: Digraph = Digraph()
        size = 2 if kind == SPLIT else 1  # nodes for each transaction; the last one is its commit
        for key in range(len(self._start) - 1):
            for at in range(self._start[key] + 1, self._start[key + 1]):
                one, other = self._by[self._sequence[at - 1]], self._by[self._sequence[at]]
                if one >= 0 and one != other:
                    graph.add_edge(size * one + size - 1, size * other)
        for t in range(len(self._there) if kind != WW_ONLY else 0):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                version = self._reads[n]
                if self._by[version] >= 0:
                    graph.add_edge(size * self._by[version] + size - 1, size * t)
                if kind == WW_AND_WR:
                    continue
                at, end = self._spot[version] + 1, self._start[self._of[version] + 1]
                while at < end and self._by[self._sequence[at]] == t:
                    at += 1
                if at < end:
                    graph.add_edge(size * t, size * self._by[self._sequence[at]] + size - 1)
        for t in range(len(self._there) if kind == SPLIT else 0):
            graph.add_edge(2 * t, 2 * t + 1)
        if extra > 0:
            self._add_process_order(graph, size)
        graph.close(size * len(self._there) + (self._add_real_time(graph, size) if extra == 2 else 0))
        return graph

    def follows(self, rank: Ints, extra: int) -> bool:
        """Whether every edge of ``graph(WW_AND_WR, extra)`` leads to a higher rank, so that it has no cycle.

        Real time is not examined: the answer is False if `extra` is 2.
        """
        for at in range(1, len(self._sequence)):
            one, other = self._by[self._sequence[at - 1]], self._by[self._sequence[at]]
            if one >= 0 and other >= 0 and one != other and rank[one] >= rank[other]:
                return False
        last_rank: Ints = full(len(self._there), -1)  # of each process
        for t in range(len(self._there)):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                if self._by[self._reads[n]] >= 0 and rank[self._by[self._reads[n]]] >= rank[t]:
                    return False
            if extra == 1 and self._there[t]:
                if last_rank[self._process[t]] >= rank[t]:
                    return False
                if self._status[t] == OK:
                    last_rank[self._process[t]] = rank[t]
        return extra < 2

    def _add_process_order(self, graph: Digraph, size: int) -> None:
        last: Ints = full(len(self._there), -1)
        for t in range(len(self._there)):
            if self._there[t]:
                if last[self._process[t]] >= 0:
                    graph.add_edge(size * last[self._process[t]] + size - 1, size * t)
                if self._status[t] == OK:
                    last[self._process[t]] = t

    def _add_real_time(self, graph: Digraph, size: int) -> int:
        """Add a chain of auxiliary nodes, one for each completion, and return their number."""
        first = size * len(self._there)
        by_ret: Ints = sort_order(self._ret)
        ends: Vector = Vector()
        for n in range(len(by_ret)):
            t = by_ret[n]
            if self._there[t] and self._status[t] == OK:
                graph.add_edge(size * t + size - 1, first + ends.size)
                if ends.size > 0:
                    graph.add_edge(first + ends.size - 1, first + ends.size)
                ends.append(self._ret[t])
        ended = 0
        for t in range(len(self._there)):
            while ended < ends.size and ends.items[ended] < self._call[t]:
                ended += 1
            if ended > 0 and self._there[t]:
                graph.add_edge(first + ended - 1, size * t)
        return ends.size

    def guess_times(self, call: Ints, ret: Ints) -> None:
        """Change the times of a history without real time, so that each transaction ends after those it reads from.

        Each is invoked as soon as the one before it in its process has ended. Where reads form a cycle, the times stay.
        """
        count = len(self._there)
        graph: Digraph = Digraph()
        for t in range(count):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                if self._by[self._reads[n]] >= 0:
                    graph.add_edge(self._by[self._reads[n]], t)
        self._add_process_order(graph, 1)
        graph.close(count)
        order: Ints = graph.topological_order(inverse(sort_order(self._ret)))
        idle_since: Ints = full(count, 0)  # of each process
        for n in range(count if len(order) == count else 0):
            t = order[n]
            call[t], ret[t] = idle_since[self._process[t]], 2 * n + 1
            if self._status[t] == OK:
                idle_since[self._process[t]] = 2 * n + 2

    def rank_by_reads(self, anomaly: int, extra: int) -> Column:
        """Rank the transactions so that, where possible, each read sees the last write among those that it must see.

        These are the writes of the transactions that its own reads from, and if `extra` is 1 of its own process. The
        constraints are those of Biswas and Enea (OOPSLA 2019); they do not depend on the present order.
        """
        graph: Digraph = Digraph()
        written: Numbering = Numbering()  # processes and keys
        last_writer: Vector = Vector()  # for each of those
        for t in range(len(self._there)):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                key, writer = self._of[self._reads[n]], self._by[self._reads[n]]
                if writer < 0:
                    continue
                graph.add_edge(writer, t)
                if anomaly == NO_PAIRS:
                    continue
                for m in range(
                    self._read_start[t], n if anomaly == VANISHED_TRANSACTION else self._read_start[t + 1]
                ):
                    other = self._by[self._reads[m]]
                    if other >= 0 and other != writer and self._writes_key(other, key):
                        graph.add_edge(other, writer)
                own = written.find(self._process[t], 4 * key) if extra == 1 else -1
                if own >= 0 and last_writer.items[own] != writer:
                    graph.add_edge(last_writer.items[own], writer)
            if extra == 1 and anomaly != NO_PAIRS and self._status[t] == OK:
                for n in range(self._write_start[t], self._write_start[t + 1]):
                    own = written.number(self._process[t], 4 * self._of[self._writes[n]])
                    last_writer.reserve(own + 1)
                    last_writer.items[own] = t
        if extra == 1:
            self._add_process_order(graph, 1)
        graph.close(len(self._there))
        return graph.rank_by_components(self._ret)

    def _writes_key(self, t: int, key: int) -> bool:
        for n in range(self._write_start[t], self._write_start[t + 1]):
            if self._of[self._writes[n]] == key:
                return True
        return False

    def suspect_pairs(self, anomaly: int, extra: int) -> Column:
        """Return triples of a reader, a transaction whose write it missed, and the writer of what it read, or -1."""
        found: Vector = Vector()
        first_ended: Ints = self._first_ended() if extra == 2 else full(0, 0)
        written: Numbering = Numbering()  # processes and keys
        latest: Vector = Vector()  # for each of those, the spot of the last version that the process wrote
        for t in range(len(self._there)):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                had = self._reads[n]
                if anomaly == LOST_UPDATE:
                    other = self._overwritten_writer(t, had)
                else:
                    other = self._missed_writer(
                        t, had, n if anomaly == VANISHED_TRANSACTION else self._read_start[t + 1]
                    )
                    own = written.find(self._process[t], 4 * self._of[had]) if other < 0 and extra > 0 else -1
                    if own >= 0 and latest.items[own] > self._spot[had]:
                        other = self._by[self._sequence[latest.items[own]]]
                    first = first_ended[self._spot[had] + 1] if other < 0 and extra == 2 else -1
                    if first >= 0 and self._ret[first] < self._call[t]:
                        other = first
                if other >= 0:
                    found.append(t)
                    found.append(other)
                    found.append(self._by[had])
            if extra > 0 and self._status[t] == OK:
                for n in range(self._write_start[t], self._write_start[t + 1]):
                    own = written.number(self._process[t], 4 * self._of[self._writes[n]])
                    latest.reserve(own + 1)
                    latest.items[own] = max(latest.items[own], self._spot[self._writes[n]])
        return found.column()

    def _overwritten_writer(self, t: int, had: int) -> int:
        """Return another transaction that wrote between the version that `t` read and the last that it wrote, or -1."""
        last = 0
        for n in range(self._write_start[t], self._write_start[t + 1]):
            if self._of[self._writes[n]] == self._of[had]:
                last = max(last, self._spot[self._writes[n]])
        for at in range(self._spot[had] + 1, last):
            if self._by[self._sequence[at]] != t:
                return self._by[self._sequence[at]]
        return -1

    def _missed_writer(self, t: int, had: int, reads_end: int) -> int:
        """Return a transaction that `t` read from, and that wrote a later version of the key than `had`, or -1."""
        for n in range(self._read_start[t], reads_end):
            writer = self._by[self._reads[n]]
            if writer >= 0 and writer != self._by[had]:
                for m in range(self._write_start[writer], self._write_start[writer + 1]):
                    if (
                        self._of[self._writes[m]] == self._of[had]
                        and self._spot[self._writes[m]] > self._spot[had]
                    ):
                        return writer
        return -1

    def _first_ended(self) -> Column:
        """For each spot but a key's first, the committed writer there or later in the key that ended first, or -1."""
        first: Ints = full(len(self._sequence) + 1, -1)
        for key in range(len(self._start) - 1):
            best = -1
            for at in range(self._start[key + 1] - 1, self._start[key], -1):
                writer = self._by[self._sequence[at]]
                if self._status[writer] == OK and (best < 0 or self._ret[writer] < self._ret[best]):
                    best = writer
                first[at] = best
        return column_of(first)


use_compiled(globals())
