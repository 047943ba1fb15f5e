"""Builds the dependency graph of transactions for one order of versions, and finds where it may violate a model.

`checkers.transactions.violations` describes how the results are used, and `checkers.compiled.passes` defines the
columns. The parameter `extra` selects the orders to add to the dependencies: none (0), process order (1), or real time
too (2).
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

#: Which dependencies a graph has. In a `SPLIT` graph, transaction t has the nodes 2t (begin) and 2t + 1 (commit).
WW_ONLY, WW_AND_WR, ALL_DEPENDENCIES, SPLIT = 0, 1, 2, 3
#: The anomalies of two transactions that `VersionOrder.suspect_pairs` looks for.
NO_PAIRS, LOST_UPDATE, FRACTURED_READ, VANISHED_TRANSACTION = -1, 0, 1, 2


class Digraph:
    """A directed graph. Add the edges, then call `close`; the successors of n are ``out[start[n]:start[n + 1]]``."""

    start: Column
    out: Column
    _sources: Vector
    _targets: Vector

    def __init__(self) -> None:
        self._sources, self._targets = Vector(), Vector()

    def add_edge(self, source: int, target: int) -> None:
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
        """Return the topological order that prefers low ranks. Nodes on or reachable from a cycle are omitted."""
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
        """Return each node's position in a topological order of the components; `tie_breaks` orders within one."""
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
    """Write each node's strongly connected component to `low`, and return their count. It avoids recursion."""
    nodes = len(start) - 1
    number: Ints = full(nodes, 0)
    stack: Ints = full(nodes, 0)
    path: Ints = full(nodes, 0)
    next_edge: Ints = full(nodes, 0)
    components = depth = visited = height = 0
    done = nodes + 1  # a finished node has `done` plus its component in `low`
    for root in range(nodes):
        if number[root] != 0:
            continue
        visited += 1
        number[root] = low[root] = visited
        stack[height] = root
        height += 1
        path[0] = root
        next_edge[root] = start[root]
        depth = 1
        while depth > 0:
            node = path[depth - 1]
            if next_edge[node] < start[node + 1]:
                other = out[next_edge[node]]
                next_edge[node] += 1
                if number[other] == 0:
                    visited += 1
                    number[other] = low[other] = visited
                    stack[height] = other
                    height += 1
                    path[depth] = other
                    next_edge[other] = start[other]
                    depth += 1
                elif low[other] < done and low[other] < low[node]:
                    low[node] = low[other]
                continue
            depth -= 1
            if depth > 0 and low[node] < low[path[depth - 1]]:
                low[path[depth - 1]] = low[node]
            if low[node] == number[node]:
                while True:
                    height -= 1
                    other = stack[height]
                    low[other] = done + components
                    if other == node:
                        break
                components += 1
    for node in range(nodes):
        low[node] -= done
    return components


class VersionOrder:
    """A total order of each key's versions: the initial one, the known ones (the row), then the rest by writer's rank.

    A version's *spot* is its index in `_sequence`, which lists all versions key by key.
    """

    _start: Ints  # where each key starts in `_sequence`
    _sequence: Ints
    _spot: Ints
    _there: Ints  # whether each transaction took effect
    _of: Ints  # the key of each version
    _by: Ints  # the writer of each version; -1 for an initial one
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
        """Order the versions and return the spot of each. Call this before `graph` or `suspect_pairs`."""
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
        """Build the graph with the dependencies of this kind, and the orders that `extra` selects."""
        graph: Digraph = Digraph()
        size = 2 if kind == SPLIT else 1  # nodes for each transaction; the last one is its commit
        for key in range(len(self._start) - 1):
            for at in range(self._start[key] + 1, self._start[key + 1]):
                earlier, other = self._by[self._sequence[at - 1]], self._by[self._sequence[at]]
                if earlier >= 0 and earlier != other:
                    graph.add_edge(size * earlier + size - 1, size * other)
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
            earlier, later = self._by[self._sequence[at - 1]], self._by[self._sequence[at]]
            if earlier >= 0 and later >= 0 and earlier != later and rank[earlier] >= rank[later]:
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
        """Invent times for a history that has none, so that each transaction ends after those that it reads from.

        Each is invoked as soon as its predecessor in its process has ended. If the reads form a cycle, nothing changes.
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
        """Rank the transactions so that, where possible, each read sees the last of the writes that are visible to it.

        Visible are the writes of every transaction that the reader reads from, and with `extra` 1 those of its process.
        The constraints are those of Biswas and Enea (OOPSLA 2019); they do not depend on the current version order.
        """
        graph: Digraph = Digraph()
        written: Numbering = Numbering()  # pairs of a process and a key
        last_writer: Vector = Vector()  # for each pair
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
        """Return flat triples: a reader, a transaction whose write it missed, and the writer that it saw (or -1)."""
        triples: Vector = Vector()
        first_ended: Ints = self._first_ended() if extra == 2 else full(0, 0)
        written: Numbering = Numbering()  # pairs of a process and a key
        latest: Vector = Vector()  # for each pair, the spot of the last version that the process wrote
        for t in range(len(self._there)):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                version = self._reads[n]
                if anomaly == LOST_UPDATE:
                    other = self._overwritten_writer(t, version)
                else:
                    other = self._missed_writer(
                        t, version, n if anomaly == VANISHED_TRANSACTION else self._read_start[t + 1]
                    )
                    own = (
                        written.find(self._process[t], 4 * self._of[version])
                        if other < 0 and extra > 0
                        else -1
                    )
                    if own >= 0 and latest.items[own] > self._spot[version]:
                        other = self._by[self._sequence[latest.items[own]]]
                    first = first_ended[self._spot[version] + 1] if other < 0 and extra == 2 else -1
                    if first >= 0 and self._ret[first] < self._call[t]:
                        other = first
                if other >= 0:
                    triples.append(t)
                    triples.append(other)
                    triples.append(self._by[version])
            if extra > 0 and self._status[t] == OK:
                for n in range(self._write_start[t], self._write_start[t + 1]):
                    own = written.number(self._process[t], 4 * self._of[self._writes[n]])
                    latest.reserve(own + 1)
                    latest.items[own] = max(latest.items[own], self._spot[self._writes[n]])
        return triples.column()

    def _overwritten_writer(self, t: int, had: int) -> int:
        """Return another transaction that wrote between `had`, which `t` read, and the last write of `t`; else -1."""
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
        """For each spot, return the first to end of the committed writers at that spot or later in its key, or -1."""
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
