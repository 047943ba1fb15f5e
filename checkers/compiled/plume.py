"""Scans histories in Plume's format directly into an `EventTable`: the fast counterpart of `checkers.interpret.plume`.

Each line is one *step* of a transaction: ``r(key,value,session,transaction)`` or ``w(...)``. The scanner accepts only
lines without blanks whose numbers have at most 18 digits. A buffer must end with a zero byte.

Plume is a checker of transactional isolation; a *session* is one of its clients. Values are stored as the *codes* of
`checkers.compiled.events`: ``4 * n + INTEGER`` for an integer, and ``4 * offset + LIST`` for a list whose length and
elements are at that offset of the table's *cells*.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import (
    Bytes,
    Column,
    Ints,
    Numbering,
    Vector,
    column_of,
    counting,
    full,
    group_order,
    group_starts,
    sort_order,
    take,
)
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
#: The cells of a step: its length, kind, key and value. The steps are the table's first cells, in the file's order.
_KIND, _KEY, _VALUE, _STEP_CELLS = 1, 2, 3, 4
_ABORTED = -1  # the transaction number of aborted steps


class PlumeScanner:
    """Collects steps from successive buffers, and then adds their transactions to a table that was empty."""

    _table: EventTable
    # Numbers the transactions, as pairs of a session and 4 times the number in the file.
    _transactions: Numbering
    _run_transaction: Vector  # the transaction of each run, which is a sequence of lines of one transaction
    _run_start: Vector  # the cell at which each run starts
    _numbers: Ints  # the four numbers of the current line
    _session: Ints  # the session of each transaction
    _by_session: Ints  # the transactions, sorted by session
    _session_start: Ints  # where each session starts in `_by_session`

    def __init__(self, table: EventTable) -> None:
        self._table = table
        self._transactions, self._numbers = Numbering(), full(4, 0)
        self._run_transaction, self._run_start = Vector(), Vector()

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
                or self._transactions.first.items[owner] != session
                or self._transactions.second.items[owner] != name
            ):
                owner = self._transactions.number(session, name)
                self._run_transaction.append(owner)
                self._run_start.append(self._table.cells.size)
            kind = _READ if data[start] == _R else _WRITE
            self._add_step(kind, 4 * self._numbers[0] + INTEGER, 4 * self._numbers[1] + INTEGER)
            start = at

    def _add_step(self, kind: int, key: int, value: int) -> None:
        at = self._table.new_list(3)
        self._table.cells.items[at + _KIND] = kind
        self._table.cells.items[at + _KEY] = key
        self._table.cells.items[at + _VALUE] = value

    def finish(self) -> None:
        """Add the events: each transaction is invoked as soon as the one before it in its session has ended."""
        count = self._transactions.first.size
        values: Ints = self._add_lists()
        sessions: Numbering = Numbering()
        self._session = full(count, 0)
        for transaction in range(count):
            self._session[transaction] = sessions.number(self._transactions.first.items[transaction], 0)
        starts: Column = group_starts(self._session, sessions.first.size)
        self._by_session, self._session_start = group_order(self._session, starts), starts
        order: Ints = self._likely_order()
        self._table.expect(2 * count)
        label = self._table.words.number_of("txn") << F_SHIFT
        current: Ints = starts[:]  # by session, where its current transaction is in `_by_session`
        sorted_sessions: Ints = sort_order(sessions.first.column())
        # Invoke the first transaction of every session. Then complete each transaction, and invoke its successor.
        for n in range(len(sorted_sessions)):
            transaction = self._by_session[current[sorted_sessions[n]]]
            self._add_event(transaction, label | INVOKE, values[transaction])
        for n in range(count):
            transaction, session = order[n], self._session[order[n]]
            outcome = FAIL if self._transactions.second.items[transaction] == 4 * _ABORTED else OK
            self._add_event(transaction, label | outcome, values[transaction])
            current[session] += 1
            if current[session] < self._session_start[session + 1]:
                transaction = self._by_session[current[session]]
                self._add_event(transaction, label | INVOKE, values[transaction])

    def _add_lists(self) -> Column:
        """Add the list of each transaction's steps to the cells, and return their codes."""
        table: EventTable = self._table
        self._run_start.append(table.cells.size)
        values: Ints = full(self._transactions.first.size, 0)
        lengths: Ints = full(len(values), 0)
        for run in range(self._run_transaction.size):
            cells = self._run_start.items[run + 1] - self._run_start.items[run]
            lengths[self._run_transaction.items[run]] += cells // _STEP_CELLS
        for transaction in range(len(values)):
            values[transaction] = 4 * table.new_list(lengths[transaction]) + LIST
            # From here on, `lengths` counts the steps that have been filled in.
            lengths[transaction] = 0
        for run in range(self._run_transaction.size):
            transaction, step = self._run_transaction.items[run], self._run_start.items[run]
            while step < self._run_start.items[run + 1]:
                lengths[transaction] += 1
                table.cells.items[(values[transaction] >> 2) + lengths[transaction]] = 4 * step + LIST
                step += _STEP_CELLS
        return column_of(values)

    def _add_event(self, transaction: int, label: int, value: int) -> None:
        self._table.add(
            self._table.label.size, 0, self._transactions.first.items[transaction], label, NIL, value
        )

    def _likely_order(self) -> Column:
        """Return the order of the file, or interleave the sessions evenly if the file lists them one after another."""
        count, session_changes = len(self._session), 0
        for transaction in range(1, count):
            session_changes += 1 if self._session[transaction] != self._session[transaction - 1] else 0
        # With at least two changes of session for each session, the file is already interleaved.
        if session_changes >= 2 * (len(self._session_start) - 1):
            return counting(0, count)
        # How far through its session each transaction is, as a fraction of 2**32.
        progress: Ints = full(count, 0)
        for n in range(count):
            session = self._session[self._by_session[n]]
            first = self._session_start[session]
            progress[self._by_session[n]] = ((n - first) << 32) // (self._session_start[session + 1] - first)
        by_session: Ints = sort_order(self._transactions.first.column())
        return take(by_session, sort_order(take(progress, by_session)))


use_compiled(globals())
