"""Decides transactional causal consistency of registers on columns; `checkers.transactions.causal` explains it."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import (
    Ints,
    Numbering,
    Vector,
    counting,
    full,
    group_order,
    group_starts,
    take,
)
from splitbrain.checkers.compiled.dependencies import Digraph
from splitbrain.checkers.compiled.passes import OK


class CausalCheck:
    """The causal order of transactions whose single reads have been checked.

    Attributes:
        sessions: their number. An indeterminate transaction is a session of its own.
    """

    sessions: int
    _of: Ints
    _by: Ints
    _read_start: Ints
    _reads: Ints
    _session: Ints
    _graph: Digraph
    _clocks: Ints  # for each transaction and session, the last cause in that session, or -1
    _writers: Ints  # sorted by key, then by session, then by themselves
    _run_start: Vector  # where the writers of one key and session start
    _key_runs: Ints  # where the runs of each key start

    def __init__(self, versions: Any) -> None:
        """Take a `checkers.transactions.versions.Versions`."""
        self._of, self._by, self._read_start, self._reads = (
            versions.of,
            versions.by,
            versions.read_start,
            versions.reads,
        )
        self._graph = Digraph()
        self._link(versions.there, versions.columns.status, versions.columns.process)
        self._index_writers(versions.writes, len(versions.columns.keys))

    def _link(self, there: Ints, status: Ints, process: Ints) -> None:
        names: Numbering = Numbering()
        last: Ints = full(len(there), -1)
        self._session = full(len(there), -1)
        for t in range(len(there)):
            if not there[t]:
                continue
            self._session[t] = names.number(-1 if status[t] == OK else t, 4 * process[t])
            if last[process[t]] >= 0:
                self._graph.add_edge(last[process[t]], t)
            if status[t] == OK:
                last[process[t]] = t
            for n in range(self._read_start[t], self._read_start[t + 1]):
                if self._by[self._reads[n]] >= 0:
                    self._graph.add_edge(self._by[self._reads[n]], t)
        self.sessions = names.first.size

    def _index_writers(self, writes: Ints, keys: int) -> None:
        sessions: Ints = take(self._session, take(self._by, writes))
        by_session: Ints = take(writes, group_order(sessions, group_starts(sessions, self.sessions)))
        key_of: Ints = take(self._of, by_session)
        starts: Any = group_starts(key_of, keys)
        self._writers = take(self._by, take(by_session, group_order(key_of, starts)))
        self._run_start, self._key_runs = Vector(), full(keys + 1, 0)
        for key in range(keys):
            first = starts[key]
            for at in range(first, starts[key + 1]):
                if at == first or self._session[self._writers[at]] != self._session[self._writers[at - 1]]:
                    self._run_start.append(at)
            self._key_runs[key + 1] = self._run_start.size
        self._run_start.append(len(self._writers))

    def is_consistent(self) -> bool:
        """Whether the causal order and the constraints that reads put on writers have no cycle."""
        count = len(self._session)
        self._graph.close(count)
        rank: Ints = counting(0, count)
        order: Ints = self._graph.topological_order(rank)
        if len(order) < count:
            return False
        self._find_clocks(order, self._graph.start, self._graph.out)
        for t in range(count):
            for n in range(self._read_start[t], self._read_start[t + 1]):
                if not self._constrain(t, self._reads[n]):
                    return False
        self._graph.close(count)
        return len(self._graph.topological_order(rank)) == count

    def _find_clocks(self, order: Ints, start: Ints, out: Ints) -> None:
        width = self.sessions
        self._clocks = full(len(order) * width, -1)
        for n in range(len(order)):
            t = order[n]
            for edge in range(start[t], start[t + 1]):
                effect = out[edge] * width
                for session in range(width):
                    cause = t if session == self._session[t] else self._clocks[t * width + session]
                    self._clocks[effect + session] = max(self._clocks[effect + session], cause)

    def _constrain(self, t: int, version: int) -> bool:
        """Put each cause of `t` that wrote the key before the version's writer; False if the initial value was read."""
        key, writer, width = self._of[version], self._by[version], self.sessions
        for run in range(self._key_runs[key], self._key_runs[key + 1]):
            first = low = self._run_start.items[run]
            high, session = self._run_start.items[run + 1], self._session[self._writers[first]]
            while low < high:
                middle = (low + high) >> 1
                if self._writers[middle] <= self._clocks[t * width + session]:
                    low = middle + 1
                else:
                    high = middle
            if low == first or self._writers[low - 1] == writer:
                continue
            if writer < 0:
                return False
            if self._writers[low - 1] > self._clocks[writer * width + session]:
                self._graph.add_edge(self._writers[low - 1], writer)
        return True


use_compiled(globals())
