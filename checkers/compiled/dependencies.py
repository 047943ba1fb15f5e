"""Builds the dependency graph of transactions for one order of versions, and finds where it may violate a model.

A *version* is the result of one write to a key. The edges are Adya's: ww (the second transaction overwrote a version of
the first), wr (it read one), and rw (it overwrote a version that the first read). The parameter `time_order` adds
edges for `PROCESS_ORDER`, or for `REAL_TIME_ORDER` too. A *rank* is a transaction's position in a guessed serial order.

`checkers.compiled.passes` defines the columns, and `checkers.transactions.violations` describes how the results are
used. A `Numbering` assigns consecutive numbers to pairs of integers. Its hash ignores the two low bits of the second,
so an integer n is passed as ``4 * n``.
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
from splitbrain.checkers.compiled.passes import NO_TIME_ORDER, OK, PROCESS_ORDER, REAL_TIME_ORDER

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
    """A total order of each key's versions: the initial one, those whose order is known (the *row*), then the rest.

    The rest, the *free* versions, are sorted by the ranks of their writers. A version's *spot* is its index in
    `_sequence`, which lists all versions key by key.
    """

    _start: Ints  # where each key starts in `_sequence`
    _sequence: Ints
    _spot: Ints
    _took_effect: Ints  # whether each transaction took effect
    _key_of: Ints  # the key of each version
    _writer_of: Ints  # the writer of each version; -1 for an initial one
    _read_start: Ints  # this and the following columns are those of `Versions` and its `Columns`
    _reads: Ints
    _write_start: Ints
    _writes: Ints
    _status: Ints
    _process: Ints
    _call: Ints
    _ret: Ints

    def __init__(self, versions: Any) -> None:
        """Take a `checkers.transactions.versions.Versions`."""
        self._took_effect, self._key_of, self._writer_of = (
            versions.took_effect,
            versions.key_of,
            versions.writer_of,
        )
        self._read_start, self._reads = versions.read_start, versions.reads
        self._write_start, self._writes = versions.write_start, versions.writes
        self._status, self._process = versions.columns.status, versions.columns.process
        self._call, self._ret = versions.columns.call, versions.columns.ret

    def arrange(self, row_start: Ints, row: Ints, free_start: Ints, free: Ints, rank: Ints) -> Column:
        """Order the versions and return the spot of each. Call this before `graph` or `suspect_pairs`."""
        keys = len(row_start) - 1
        self._start, self._spot = full(keys + 1, 0), full(len(self._key_of), 0)
        self._sequence = full(keys + row_start[keys] + len(free), 0)
        next_free: Ints = full(keys, 0)
        for key in range(keys):
            at = self._start[key]
            self._sequence[at] = len(self._key_of) - keys + key
            for n in range(row_start[key], row_start[key + 1]):
                at += 1
                self._sequence[at] = row[n]
            next_free[key] = at + 1
            self._start[key + 1] = at + 1 + free_start[key + 1] - free_start[key]
        ranks: Ints = take(rank, take(self._writer_of, free))
        by_rank: Ints = group_order(ranks, group_starts(ranks, len(rank)))
        for n in range(len(free)):
            key = self._key_of[free[by_rank[n]]]
            self._sequence[next_free[key]] = free[by_rank[n]]
            next_free[key] += 1
        for at in range(len(self._sequence)):
            self._spot[self._sequence[at]] = at
        return column_of(self._spot)

    def graph(self, kind: int, time_order: int) -> Digraph:
        """Build the graph with the dependencies of this kind, and the orders that `time_order` selects."""
        graph: Digraph = Digraph()
        width = 2 if kind == SPLIT else 1  # nodes for each transaction; the last one is its commit
        for key in range(len(self._start) - 1):  # ww edges
            for at in range(self._start[key] + 1, self._start[key + 1]):
                earlier, other = self._writer_of[self._sequence[at - 1]], self._writer_of[self._sequence[at]]
                if earlier >= 0 and earlier != other:
                    graph.add_edge(width * earlier + width - 1, width * other)
        for t in range(len(self._took_effect) if kind != WW_ONLY else 0):  # wr and rw edges
            for n in range(self._read_start[t], self._read_start[t + 1]):
                version = self._reads[n]
                if self._writer_of[version] >= 0:
                    graph.add_edge(width * self._writer_of[version] + width - 1, width * t)
                if kind == WW_AND_WR:
                    continue
                at, end = self._spot[version] + 1, self._start[self._key_of[version] + 1]
                while at < end and self._writer_of[self._sequence[at]] == t:
                    at += 1
                if at < end:
                    graph.add_edge(width * t, width * self._writer_of[self._sequence[at]] + width - 1)
        for t in range(len(self._took_effect) if kind == SPLIT else 0):
            graph.add_edge(2 * t, 2 * t + 1)
        if time_order > NO_TIME_ORDER:
            self._add_process_order(graph, width)
        graph.close(
            width * len(self._took_effect)
            + (self._add_real_time(graph, width) if time_order == REAL_TIME_ORDER else 0)
        )
        return graph

    def follows(self, rank: Ints, time_order: int) -> bool:
        """Whether every edge of ``graph(WW_AND_WR, time_order)`` leads to a higher rank, so that it has no cycle.

        Real time is not examined: the answer is False for `REAL_TIME_ORDER`.
        """
        for at in range(1, len(self._sequence)):
            earlier, later = self._writer_of[self._sequence[at - 1]], self._writer_of[self._sequence[at]]
            if earlier >= 0 and later >= 0 and earlier != later and rank[earlier] >= rank[later]:
                return False
        last_rank: Ints = full(len(self._took_effect), -1)  # of each process
        for t in range(len(self._took_effect)):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                if self._writer_of[self._reads[n]] >= 0 and rank[self._writer_of[self._reads[n]]] >= rank[t]:
                    return False
            if time_order == PROCESS_ORDER and self._took_effect[t]:
                if last_rank[self._process[t]] >= rank[t]:
                    return False
                if self._status[t] == OK:
                    last_rank[self._process[t]] = rank[t]
        return time_order < REAL_TIME_ORDER

    def _add_process_order(self, graph: Digraph, width: int) -> None:
        last_in_process: Ints = full(len(self._took_effect), -1)
        for t in range(len(self._took_effect)):
            if self._took_effect[t]:
                if last_in_process[self._process[t]] >= 0:
                    graph.add_edge(width * last_in_process[self._process[t]] + width - 1, width * t)
                if self._status[t] == OK:
                    last_in_process[self._process[t]] = t

    def _add_real_time(self, graph: Digraph, width: int) -> int:
        """Add a chain of auxiliary nodes, one for each completion, and return their number."""
        first_auxiliary = width * len(self._took_effect)
        by_ret: Ints = sort_order(self._ret)
        ends: Vector = Vector()
        for n in range(len(by_ret)):
            t = by_ret[n]
            if self._took_effect[t] and self._status[t] == OK:
                graph.add_edge(width * t + width - 1, first_auxiliary + ends.size)
                if ends.size > 0:
                    graph.add_edge(first_auxiliary + ends.size - 1, first_auxiliary + ends.size)
                ends.append(self._ret[t])
        ended = 0
        for t in range(len(self._took_effect)):
            while ended < ends.size and ends.items[ended] < self._call[t]:
                ended += 1
            if ended > 0 and self._took_effect[t]:
                graph.add_edge(first_auxiliary + ended - 1, width * t)
        return ends.size

    def guess_times(self, call: Ints, ret: Ints) -> None:
        """Invent times for a history that has none, so that each transaction ends after those that it reads from.

        Each is invoked as soon as its predecessor in its process has ended. If the reads form a cycle, nothing changes.
        """
        count = len(self._took_effect)
        graph: Digraph = Digraph()
        for t in range(count):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                if self._writer_of[self._reads[n]] >= 0:
                    graph.add_edge(self._writer_of[self._reads[n]], t)
        self._add_process_order(graph, 1)
        graph.close(count)
        order: Ints = graph.topological_order(inverse(sort_order(self._ret)))
        idle_since: Ints = full(count, 0)  # of each process
        for n in range(count if len(order) == count else 0):
            t = order[n]
            call[t], ret[t] = idle_since[self._process[t]], 2 * n + 1
            if self._status[t] == OK:
                idle_since[self._process[t]] = 2 * n + 2

    def rank_by_reads(self, anomaly: int, time_order: int) -> Column:
        """Rank the transactions so that, where possible, each read sees the last of the writes that are visible to it.

        A reader can see the writes of every transaction that it reads from and, under `PROCESS_ORDER`, those of its own
        process. The constraints are those of Biswas and Enea (OOPSLA 2019); they do not depend on the version order.
        """
        graph: Digraph = Digraph()
        written: Numbering = Numbering()  # pairs of a process and a key
        last_writer: Vector = Vector()  # for each pair
        for t in range(len(self._took_effect)):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                key, writer = self._key_of[self._reads[n]], self._writer_of[self._reads[n]]
                if writer < 0:
                    continue
                graph.add_edge(writer, t)
                if anomaly == NO_PAIRS:
                    continue
                for m in range(
                    self._read_start[t], n if anomaly == VANISHED_TRANSACTION else self._read_start[t + 1]
                ):
                    other = self._writer_of[self._reads[m]]
                    if other >= 0 and other != writer and self._writes_key(other, key):
                        graph.add_edge(other, writer)
                pair = written.find(self._process[t], 4 * key) if time_order == PROCESS_ORDER else -1
                if pair >= 0 and last_writer.items[pair] != writer:
                    graph.add_edge(last_writer.items[pair], writer)
            if time_order == PROCESS_ORDER and anomaly != NO_PAIRS and self._status[t] == OK:
                for n in range(self._write_start[t], self._write_start[t + 1]):
                    pair = written.number(self._process[t], 4 * self._key_of[self._writes[n]])
                    last_writer.reserve(pair + 1)
                    last_writer.items[pair] = t
        if time_order == PROCESS_ORDER:
            self._add_process_order(graph, 1)
        graph.close(len(self._took_effect))
        return graph.rank_by_components(self._ret)

    def _writes_key(self, t: int, key: int) -> bool:
        for n in range(self._write_start[t], self._write_start[t + 1]):
            if self._key_of[self._writes[n]] == key:
                return True
        return False

    def suspect_pairs(self, anomaly: int, time_order: int) -> Column:
        """Return flat triples: a reader, a transaction whose write it missed, and the writer that it saw (or -1)."""
        triples: Vector = Vector()
        first_ended: Ints = self._first_ended() if time_order == REAL_TIME_ORDER else full(0, 0)
        written: Numbering = Numbering()  # pairs of a process and a key
        latest: Vector = Vector()  # for each pair, the spot of the last version that the process wrote
        for t in range(len(self._took_effect)):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                version = self._reads[n]
                if anomaly == LOST_UPDATE:
                    missed_writer = self._overwritten_writer(t, version)
                else:
                    missed_writer = self._missed_writer(
                        t, version, n if anomaly == VANISHED_TRANSACTION else self._read_start[t + 1]
                    )
                    pair = (
                        written.find(self._process[t], 4 * self._key_of[version])
                        if missed_writer < 0 and time_order > NO_TIME_ORDER
                        else -1
                    )
                    if pair >= 0 and latest.items[pair] > self._spot[version]:
                        missed_writer = self._writer_of[self._sequence[latest.items[pair]]]
                    first = (
                        first_ended[self._spot[version] + 1]
                        if missed_writer < 0 and time_order == REAL_TIME_ORDER
                        else -1
                    )
                    if first >= 0 and self._ret[first] < self._call[t]:
                        missed_writer = first
                if missed_writer >= 0:
                    triples.append(t)
                    triples.append(missed_writer)
                    triples.append(self._writer_of[version])
            if time_order > NO_TIME_ORDER and self._status[t] == OK:
                for n in range(self._write_start[t], self._write_start[t + 1]):
                    pair = written.number(self._process[t], 4 * self._key_of[self._writes[n]])
                    latest.reserve(pair + 1)
                    latest.items[pair] = max(latest.items[pair], self._spot[self._writes[n]])
        return triples.column()

    def _overwritten_writer(self, t: int, read_version: int) -> int:
        """Return another transaction that wrote between `read_version` and `t`'s last write of its key, or -1."""
        last = 0
        for n in range(self._write_start[t], self._write_start[t + 1]):
            if self._key_of[self._writes[n]] == self._key_of[read_version]:
                last = max(last, self._spot[self._writes[n]])
        for at in range(self._spot[read_version] + 1, last):
            if self._writer_of[self._sequence[at]] != t:
                return self._writer_of[self._sequence[at]]
        return -1

    def _missed_writer(self, t: int, read_version: int, reads_end: int) -> int:
        """Return a transaction that `t` read from, and that wrote the key of `read_version` later than that, or -1."""
        for n in range(self._read_start[t], reads_end):
            writer = self._writer_of[self._reads[n]]
            if writer >= 0 and writer != self._writer_of[read_version]:
                for m in range(self._write_start[writer], self._write_start[writer + 1]):
                    if (
                        self._key_of[self._writes[m]] == self._key_of[read_version]
                        and self._spot[self._writes[m]] > self._spot[read_version]
                    ):
                        return writer
        return -1

    def _first_ended(self) -> Column:
        """For each spot, return the first to end of the committed writers at that spot or later in its key, or -1."""
        first: Ints = full(len(self._sequence) + 1, -1)
        for key in range(len(self._start) - 1):
            best = -1
            for at in range(self._start[key + 1] - 1, self._start[key], -1):
                writer = self._writer_of[self._sequence[at]]
                if self._status[writer] == OK and (best < 0 or self._ret[writer] < self._ret[best]):
                    best = writer
                first[at] = best
        return column_of(first)


use_compiled(globals())
