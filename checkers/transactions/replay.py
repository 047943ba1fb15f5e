"""Guesses which write each read has seen, where values do not tell, by replaying the transactions on a map.

The search tries orders of commits that respect real time: first serial ones, and then ones in which a transaction
reads a snapshot. It is only a guess, which the dependency graph verifies. So if it is stuck, it lets a transaction
commit whatever that has read.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.scans import PRESENT
from splitbrain.checkers.transactions import Transaction

#: A write, as the number of its transaction and its position there; None for an initial value.
Write = tuple[int, int] | None
#: The value of each key that a transaction reads or deletes blindly, and its write.
View = dict[Any, tuple[Hashable, Write]]

PATIENCE = 1_500  # steps without progress
FORCED_MAX = 12  # commits that ignore their reads; one more ends the search
#: How many later readers of a key are examined before it is written, and how many writers for each.
READERS_AHEAD, WRITERS_AHEAD = 2, 8


class _Point(NamedTuple):
    """The search after a commit.

    Attributes:
        begun: how many transactions have begun.
        running: those that have yet to commit, each with its view if it could commit now.
        last: the transaction that has just committed.
        overwritten: the rows before that.
        trace: identifies the rows.
        untried: the transactions that may commit next, the best last.
    """

    begun: int
    running: dict[int, View | None]
    last: int
    overwritten: View
    trace: int
    untried: list[int]


def likely_views(transactions: Sequence[Transaction], initial: Callable[[Any], Hashable]) -> dict[int, View]:
    """Return the view of each transaction that the better search has reached."""
    best = _Replay(transactions, initial, has_snapshots=False)
    if best.forced:
        other = _Replay(transactions, initial, has_snapshots=True)
        best = min(best, other, key=lambda replay: (len(replay.forced), -len(replay.views)))
    return best.views


class _Replay:
    """One search, which runs when it is created. Transactions are numbered in the order of their calls."""

    def __init__(
        self, transactions: Sequence[Transaction], initial: Callable[[Any], Hashable], *, has_snapshots: bool
    ) -> None:
        self.views: dict[int, View] = {}
        self.forced: set[int] = set()
        self._has_snapshots = has_snapshots
        self._calls = [one.call.call for one in transactions]
        self._returns = {t: one.call.ret or 0 for t, one in enumerate(transactions) if one.committed}
        self._blind = [[one.ops[step][1] for step in one.blind_deletes] for one in transactions]
        self._rows: View = {}
        self._reads: list[dict[Any, Hashable]] = []
        self._writes: list[View] = []
        self._readers: dict[Any, list[int]] = defaultdict(list)
        self._writers: dict[tuple[Any, Hashable], list[int]] = defaultdict(list)
        for transaction in transactions:
            self._add(transaction, initial)
        seen = {item for reads in self._reads for item in reads.items() if item[1] is not None}
        #: Other indeterminate transactions commit only when a read needs them.
        self._required = {
            *self._returns,
            *(ts[0] for item, ts in self._writers.items() if item in seen and not ts[1:]),
        }
        self._search()

    def _add(self, transaction: Transaction, initial: Callable[[Any], Hashable]) -> None:
        t, reads, writes = len(self._reads), {}, View()
        for step, (f, key, value) in enumerate(transaction.ops if transaction.call.status != "fail" else ()):
            if key not in self._rows:
                self._rows[key] = initial(key), None
            if f != "r":
                writes[key] = hashable(value), (t, step)
            elif transaction.committed and key not in writes and key not in reads:
                reads[key] = value if value is None or value is PRESENT else hashable(value)
                self._readers[key].append(t)
        for key, (value, _) in writes.items():
            self._writers[key, value].append(t)
        self._reads.append(reads)
        self._writes.append(writes)

    def _search(self) -> None:
        path, visited = [self._point(0, {}, -1, {}, 0)], set[Hashable]()
        furthest_ret, culprit, steps = -1, -1, 0
        while len(self.forced) <= FORCED_MAX:
            point = path[-1]
            due = min(((self._returns[t], t) for t in point.running if t in self._returns), default=None)
            if due is None:
                return
            steps += 1
            if due[0] > furthest_ret:
                (furthest_ret, culprit), steps = due, 0
            while point.untried and not self._may_commit(point, point.untried[-1]):
                point.untried.pop()
            if steps > PATIENCE or not (point.untried or path[1:2]):
                if culprit in self.forced:
                    return
                self.forced.add(culprit)
                visited.clear()
                path[-1], steps = self._point(*point[:-1]), 0
            elif point.untried:
                path.append(after := self._commit(point, point.untried.pop()))
                state = (
                    after.begun,
                    after.trace,
                    *(~t if view is None else t for t, view in after.running.items()),
                )
                if state in visited:
                    after.untried.clear()
                visited.add(state)
            else:
                self._rows.update(path.pop().overwritten)
                del self.views[point.last]

    def _may_commit(self, point: _Point, t: int) -> bool:
        return t in self.forced or self._spares_readers(t, point.running.get(t), point.begun)

    def _commit(self, point: _Point, t: int) -> _Point:
        view = self.views[t] = point.running.get(t) or {}
        changes, trace = dict(self._changes(t, view)), point.trace
        overwritten = {key: self._rows[key] for key in changes}
        self._rows.update(changes)
        for key, (_, write) in changes.items():
            trace ^= hash(write) ^ hash(overwritten[key][1] or 0)  # of integers, so the same in every process
        running = {}
        for other, old_view in point.running.items():
            if other == t:
                continue
            if changes.keys().isdisjoint(self._reads[other]) and changes.keys().isdisjoint(
                self._writes[other]
            ):
                running[other] = old_view
                continue
            running[other] = self._view(other)
            keeps_snapshot = self._has_snapshots and running[other] is None
            if (
                keeps_snapshot
                and old_view
                and not any(key in changes for key, _ in self._changes(other, old_view))
            ):
                running[other] = old_view
        return self._point(point.begun, running, t, overwritten, trace)

    def _point(
        self, begun: int, running: dict[int, View | None], last: int, overwritten: View, trace: int
    ) -> _Point:
        """Begin the transactions that need not follow a running one, and list the possible commits."""
        returns, never = self._returns, self._calls[-1] + 1
        first_ret = min((returns.get(t, never) for t in running), default=never)
        while begun < len(self._calls) and self._calls[begun] < first_ret:
            if begun in self._required:
                running[begun], first_ret = self._view(begun), min(first_ret, returns.get(begun, never))
            begun += 1
        ready = [t for t, view in running.items() if view is not None or t in self.forced]
        untried = [t for t in ready if not self._writes[t]][:1]
        if not untried:
            ready.sort(key=lambda t: -returns.get(t, 0))
            untried = [*self._needed(running, begun), *ready]
        return _Point(begun, running, last, overwritten, trace, untried)

    def _view(self, t: int) -> View | None:
        """Return what a transaction sees now; None if it has read something else."""
        rows, view = self._rows, {}
        for key, value in self._reads[t].items():
            row = view[key] = rows[key]
            if row[0] != value and (value is not PRESENT or row[0] is None):
                return None
        return view | {key: rows[key] for key in self._blind[t]} if self._blind[t] else view

    def _changes(self, t: int, view: View) -> Iterator[tuple[Any, tuple[Hashable, Write]]]:
        idle = {key for key in self._blind[t] if key in view and view[key][0] is None}
        return (item for item in self._writes[t].items() if item[0] not in idle)

    def _pending_writers(self, item: tuple[Any, Hashable], before: int) -> list[int]:
        """Return the latest writers of a key and a value, up to a number, that have not committed."""
        writers = self._writers.get(item, ())
        end = bisect_left(writers, before)
        return [t for t in writers[max(0, end - WRITERS_AHEAD) : end] if t not in self.views]

    def _needed(self, running: dict[int, View | None], begun: int) -> dict[int, None]:
        """Return the optional transactions that write what a running one has read."""
        waiting = (self._reads[t].items() for t, view in running.items() if view is None)
        lacking = (item for reads in waiting for item in reads if self._rows[item[0]][0] != item[1])
        return {
            t: None for item in lacking for t in self._pending_writers(item, begun) if t not in self._required
        }

    def _spares_readers(self, t: int, view: View | None, begun: int) -> bool:
        """Whether the next readers of its keys can still get their values. Else the mistake would show much later."""
        for key, (value, _) in self._changes(t, view or {}):
            first = bisect_left(readers := self._readers[key], begun)
            for reader in readers[first : first + READERS_AHEAD]:
                wanted = self._reads[reader][key]
                if wanted not in (value, PRESENT) and not self._pending_writers(
                    (key, wanted), bisect_left(self._calls, self._returns[reader])
                ):
                    return False
        return True
