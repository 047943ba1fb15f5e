"""Plume's format, read straight into an `EventTable`: the counterpart of `checkers.formats.plume`.

It takes lines without blanks whose numbers have at most 18 digits. A buffer ends with a zero byte.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import (
    Bytes,
    Column,
    Ints,
    Numbering,
    Vector,
    counting,
    full,
    group_order,
    group_starts,
    sort_order,
    take,
)
from splitbrain.checkers.compiled.dependencies import Digraph
from splitbrain.checkers.compiled.events import (
    F_SHIFT,
    FAIL,
    INTEGER,
    INVOKE,
    LIST,
    NIL,
    OK,
    TEXT,
    EventTable,
)

_NEWLINE, _RETURN, _OPEN, _CLOSE, _COMMA, _MINUS, _ZERO, _NINE, _R, _W = b"\n\r(),-09rw"
#: The codes of the texts "r" and "w", which every table starts with.
_READ, _WRITE = TEXT, 4 * 2 + TEXT
#: The cells of a step: its length, kind, key and value. Step n starts at cell 4n.
_KIND, _KEY, _VALUE, _STEP = 1, 2, 3, 4
_ABORTED = -1


class PlumeScanner:
    """Collects steps from successive buffers, and then adds their transactions to a table that was empty."""

    _table: EventTable
    _names: Numbering  # of a transaction's session and number
    _owner: Vector  # the transaction of each step
    _numbers: Ints  # of the current line
    _steps: Ints  # sorted by transaction
    _step_start: Ints
    _session: Ints
    _by_session: Ints  # the transactions
    _session_start: Ints

    def __init__(self, table: EventTable) -> None:
        self._table = table
        self._names, self._owner, self._numbers = Numbering(), Vector(), full(4, 0)

    def scan(self, data: Bytes, start: int) -> int:
        """Read lines from `start` on, and return the offset of the first one that was not read."""
        owner = -1
        while True:
            while data[start] in (_NEWLINE, _RETURN):
                start += 1
            if data[start] not in (_R, _W) or data[start + 1] != _OPEN:
                return start
            at = start + 2
            for field in range(4):
                sign = -1 if data[at] == _MINUS else 1
                at = first = at + (1 if sign < 0 else 0)
                number = 0
                while _ZERO <= data[at] <= _NINE and at - first < 18:
                    number = 10 * number + data[at] - _ZERO
                    at += 1
                if at == first or data[at] != (_CLOSE if field == 3 else _COMMA):
                    return start
                self._numbers[field] = sign * number
                at += 1
            if data[at + (1 if data[at] == _RETURN else 0)] != _NEWLINE:
                return start
            session, name = self._numbers[2], 4 * self._numbers[3]
            if (
                owner < 0
                or self._names.first.items[owner] != session
                or self._names.second.items[owner] != name
            ):
                owner = self._names.number(session, name)
            self._owner.append(owner)
            kind = _READ if data[start] == _R else _WRITE
            self._new_step(kind, 4 * self._numbers[0] + INTEGER, 4 * self._numbers[1] + INTEGER)
            start = at

    def _new_step(self, kind: int, key: int, value: int) -> int:
        at = self._table.new_list(3)
        self._table.cells.items[at + _KIND] = kind
        self._table.cells.items[at + _KEY] = key
        self._table.cells.items[at + _VALUE] = value
        return at

    def finish(self) -> None:
        """Add the events: each transaction is invoked as soon as the one before it in its session has ended."""
        count = self._names.first.size
        starts: Column = group_starts(self._owner.column(), count)
        self._steps, self._step_start = group_order(self._owner.column(), starts), starts
        sessions: Numbering = Numbering()
        self._session = full(count, 0)
        for t in range(count):
            self._session[t] = sessions.number(self._names.first.items[t], 0)
        starts = group_starts(self._session, sessions.first.size)
        self._by_session, self._session_start = group_order(self._session, starts), starts
        order: Ints = self._likely_order()
        label = self._table.words.number_of("txn") << F_SHIFT
        waiting: Ints = starts[:]
        by_name: Ints = sort_order(sessions.first.column())
        for n in range(len(by_name)):
            self._add_event(self._by_session[waiting[by_name[n]]], label, INVOKE)
        for n in range(count):
            t, session = order[n], self._session[order[n]]
            self._add_event(t, label, FAIL if self._names.second.items[t] == 4 * _ABORTED else OK)
            waiting[session] += 1
            if waiting[session] < self._session_start[session + 1]:
                self._add_event(self._by_session[waiting[session]], label, INVOKE)

    def _add_event(self, t: int, label: int, event_type: int) -> None:
        table: EventTable = self._table
        first = self._step_start[t]
        offset = table.new_list(self._step_start[t + 1] - first)
        for n in range(first, self._step_start[t + 1]):
            at = _STEP * self._steps[n]
            if event_type != OK and table.cells.items[at + _KIND] == _READ:
                at = self._new_step(_READ, table.cells.items[at + _KEY], NIL)
            table.cells.items[offset + 1 + n - first] = 4 * at + LIST
        table.add(table.label.size, 0, self._names.first.items[t], label | event_type, NIL, 4 * offset + LIST)

    def _likely_order(self) -> Column:
        """Sort the transactions topologically, and by `_ranks` where that leaves a choice."""
        count = len(self._session)
        graph: Digraph = self._causes()
        start: Ints = graph.start
        out: Ints = graph.out
        waiting: Ints = full(count, 0)
        for n in range(len(out)):
            waiting[out[n]] += 1
        by_rank: Ints = self._by_rank()
        rank: Ints = full(count, 0)
        ready: Vector = Vector()  # a heap of ranks
        for n in range(count):
            rank[by_rank[n]] = n
            if waiting[by_rank[n]] == 0:
                ready.append(n)
        order: Vector = Vector()
        while ready.size > 0:
            t = by_rank[_pop_least(ready)]
            order.append(t)
            for n in range(start[t], start[t + 1]):
                waiting[out[n]] -= 1
                if waiting[out[n]] == 0:
                    _push(ready, rank[out[n]])
        return order.column() if order.size == count else counting(0, count)

    def _causes(self) -> Digraph:
        """Draw an edge to each transaction from those that it reads from, and from the one before it in its session."""
        cells: Ints = self._table.cells.items
        graph: Digraph = Digraph()
        versions: Numbering = Numbering()
        writer: Vector = Vector()
        for step in range(self._owner.size):
            if cells[_STEP * step + _KIND] == _WRITE:
                version = versions.number(cells[_STEP * step + _KEY], cells[_STEP * step + _VALUE])
                writer.reserve(version + 1)
                writer.items[version] = max(writer.items[version], self._owner.items[step])
        for step in range(self._owner.size):
            if cells[_STEP * step + _KIND] == _READ:
                version = versions.find(cells[_STEP * step + _KEY], cells[_STEP * step + _VALUE])
                if version >= 0 and writer.items[version] != self._owner.items[step]:
                    graph.add_edge(writer.items[version], self._owner.items[step])
        for n in range(1, len(self._by_session)):
            if self._session[self._by_session[n - 1]] == self._session[self._by_session[n]]:
                graph.add_edge(self._by_session[n - 1], self._by_session[n])
        graph.close(len(self._session))
        return graph

    def _by_rank(self) -> Column:
        """Return the order of the file, or the sessions side by side if the file lists them one after another."""
        count, changes = len(self._session), 0
        for t in range(1, count):
            changes += 1 if self._session[t] != self._session[t - 1] else 0
        if changes >= 2 * (len(self._session_start) - 1):
            return counting(0, count)
        progress: Ints = full(count, 0)
        for n in range(count):
            session = self._session[self._by_session[n]]
            first = self._session_start[session]
            progress[self._by_session[n]] = ((n - first) << 32) // (self._session_start[session + 1] - first)
        by_session: Ints = sort_order(self._names.first.column())
        return take(by_session, sort_order(take(progress, by_session)))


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


use_compiled(globals())
