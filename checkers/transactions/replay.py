"""Guesses which write each read has seen, where values do not tell, by replaying the transactions on a map.

Example. T0 and T1 both write 1, so the value does not tell which of them T3 has read:

    time ------------------------------------------------------------------>
    T0   |- write x=1 -|
    T1                   |- write x=1 -|
    T2                      |---- write x=2 ----|
    T3                                            |- read x -> 1 -|

T0 commits first, because it completed before the others began. T1 and T2 overlap, so either may be next. The search
tries T1, which completed earlier. But then T2 would leave x=2 for good, and T3 could not read 1. So the search undoes
T1, and commits T2, T1 and T3. The result says that T3 has read the write of T1.

In general, this is a depth-first search over the orders of commits that respect real time (a transaction that
completed before another was called commits first). The map holds a *row* for each key: its value, and who wrote it.

1. A transaction is *running* once it may be the next to commit: all that completed before its call have committed.
2. A running transaction can commit if the map has the values that it read. The rows of those keys are its *view*.
3. If no transaction can commit, the search undoes the last commit and tries another.
4. If that does not help, the search *forces* the transaction that holds it up: it may commit whatever it has read.

Forcing is safe because the result is only a guess, which a later check verifies. If the search is stuck and
the model permits it, a second search lets each transaction keep an older view, as under snapshot isolation: it may
commit although others have since overwritten what it read.

A transaction that timed out is *indeterminate*: it may or may not have committed. It is *required* if it is the only
writer of a value that was read, and otherwise *optional*: the search commits it only when a read needs its value. All
transactions that are known to have committed are required too.

A delete writes None. A *blind* delete is one that does not report whether it found its key.

A `Transaction` has *steps* (`ops`) such as ``("r", "x", 1)`` and ``("w", "x", 2)``. Its `call` is the client's
operation, which has the outcome (`status`) and the times of the call and the completion (`call` and `ret`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.scans import PRESENT
from splitbrain.checkers.transactions import Transaction

PATIENCE = 1_500  # moves of the search without progress, after which a transaction is forced
FORCED_MAX = 12  # forced transactions; one more ends the search
READERS_AHEAD = 2  # how many later readers of a key are examined before it is overwritten
WRITERS_AHEAD = 8  # how many writers of a value are examined for one reader


class Row(msgspec.Struct, frozen=True, gc=False):
    """The state of one key.

    Attributes:
        value: its value; None if the key is absent.
        write: the number of the transaction that wrote it, and the position of that step in the transaction. None for
            an initial value.
    """

    value: Hashable
    write: tuple[int, int] | None


#: The row of each key that a transaction reads, and of each that it deletes blindly.
View = dict[Any, Row]


class _Point(msgspec.Struct):
    """The state of the search after a commit.

    Attributes:
        begun: how many transactions the search has let begin. They begin in the order of their numbers.
        running: the required ones among them that have yet to commit, each with its view; None if it cannot commit now.
        last: the transaction that has just committed.
        overwritten: the rows that it replaced, with which its commit is undone.
        rows_hash: a hash of all values, to recognize a state that another order of commits has reached before.
        untried: the transactions that have yet to be tried as the next commit, the best last.
    """

    begun: int
    running: dict[int, View | None]
    last: int
    overwritten: dict[Any, Row]
    rows_hash: int
    untried: list[int] = msgspec.field(default_factory=list)


def likely_views(
    transactions: Sequence[Transaction], initial: Callable[[Any], Hashable], *, has_snapshots: bool
) -> dict[int, View]:
    """Return the view of each transaction that the search has committed, by the number of the transaction.

    Args:
        transactions: in the order of their calls. A transaction's number is its position here.
        initial: returns the initial value of a key.
        has_snapshots: whether the model lets a transaction keep an older view.
    """
    serial = _Replay(
        transactions, initial, has_snapshots=False, forced_max=0 if has_snapshots else FORCED_MAX
    )
    if not has_snapshots or not serial.forced:
        return serial.views
    return _Replay(transactions, initial, has_snapshots=True, forced_max=FORCED_MAX).views


class _Replay:
    """One search, which runs when it is created. `t` is always the number of a transaction.

    With `has_snapshots`, a running transaction keeps its view when a commit changes what it has read.

    Attributes:
        views: the view of each transaction that has committed so far. That of a forced one may be empty.
        forced: the transactions that may commit whatever they have read.
    """

    def __init__(
        self,
        transactions: Sequence[Transaction],
        initial: Callable[[Any], Hashable],
        *,
        has_snapshots: bool,
        forced_max: int,
    ) -> None:
        self._forced_max = forced_max
        self.views: dict[int, View] = {}
        self.forced: set[int] = set()
        self._has_snapshots = has_snapshots
        self._rows: dict[Any, Row] = {}  # the map on which the transactions are replayed

        self._hashes: dict[tuple[Any, Hashable], int] = {}  # see `_hash_of`

        # For each transaction:
        self._call_times: list[int] = []
        self._completion_times: dict[int, int] = {}  # only of those that are known to have committed
        self._reads: list[dict[Any, Hashable]] = []  # the value that it found in each key
        self._writes: list[dict[Any, Row]] = []  # the row that it left in each key
        self._blind_deletes: list[list[Any]] = []  # the keys
        self._previous: list[int | None] = []  # the last committed transaction of its process before it

        # Lists of transaction numbers, in ascending order:
        self._readers: dict[Any, list[int]] = defaultdict(list)  # those that read a key
        # Those that leave a key with a value:
        self._writers: dict[tuple[Any, Hashable], list[int]] = defaultdict(list)

        last_of_process: dict[int, int] = {}
        for t, transaction in enumerate(transactions):
            self._add(t, transaction, initial)
            self._previous.append(last_of_process.get(transaction.call.process))
            if transaction.committed:
                last_of_process[transaction.call.process] = t
        self._required = self._required_transactions()
        self._has_optional = any(writes and t not in self._required for t, writes in enumerate(self._writes))
        self._search()

    def _add(self, t: int, transaction: Transaction, initial: Callable[[Any], Hashable]) -> None:
        """Record when a transaction ran, and what it read and wrote."""
        reads: dict[Any, Hashable] = {}
        writes: dict[Any, Row] = {}
        self._reads.append(reads)
        self._writes.append(writes)
        # `transaction.blind_deletes` has indexes into `ops`. A step is (name, key, value), so [1] is its key.
        self._blind_deletes.append([transaction.ops[step][1] for step in transaction.blind_deletes])
        self._call_times.append(transaction.call.call)
        if transaction.call.status == "fail":  # it had no effect
            return
        is_committed = transaction.committed
        if is_committed:
            self._completion_times[t] = transaction.call.ret or 0  # a commit always has a time

        for step, (f, key, value) in enumerate(transaction.ops):
            if key not in self._rows:
                self._rows[key] = Row(initial(key), None)
            if f != "r":  # a write. `hashable` turns lists and maps into values that can be dictionary keys.
                writes[key] = Row(hashable(value), (t, step))
                continue
            if not is_committed:  # the results of an indeterminate transaction are unknown
                continue
            if key in writes or key in reads:  # only the first step on a key shows what others left there
                continue
            if value is None or value is PRESENT:  # PRESENT: the key existed, but its value was not recorded
                reads[key] = value
            else:
                reads[key] = hashable(value)
            self._readers[key].append(t)

        for key, row in writes.items():
            self._writers[key, row.value].append(t)

    def _required_transactions(self) -> set[int]:
        """Return the transactions that must commit. The others are optional."""
        required = set(self._completion_times)
        # An indeterminate transaction must have committed too, if it is the only writer of a value that was read.
        for reads in self._reads:
            for key, value in reads.items():
                if value is None:  # the key may simply never have been written
                    continue
                writers = self._writers.get((key, value), ())
                if len(writers) == 1:
                    required.add(writers[0])
        return required

    def _search(self) -> None:
        """Commit transactions until all that completed have committed, or until forcing them does not help."""
        # -1 stands for no transaction.
        start = _Point(begun=0, running={}, last=-1, overwritten={}, rows_hash=0)
        self._begin_transactions(start)
        start.untried = self._candidates(start)
        path = [start]  # the start, and a point for each commit so far
        visited: set[Hashable] = set()  # `_state_of` each point that the search has reached

        # Of the running transactions, the one that completed first is *due*. The search makes progress when a
        # transaction is due that completed later than any that was due before.
        # If the search is stuck, it never got past that transaction, which is therefore the culprit.
        culprit = -1
        culprit_completion = -1
        moves_without_progress = 0

        while len(self.forced) <= self._forced_max:
            point = path[-1]
            due = self._first_to_complete(point)
            if due is None:  # every transaction that completed has committed
                return
            moves_without_progress += 1
            if self._completion_times[due] > culprit_completion:
                culprit = due
                culprit_completion = self._completion_times[due]
                moves_without_progress = 0

            # Discard the best candidates for as long as they would make a later read impossible.
            while point.untried and not self._may_commit(point, point.untried[-1]):
                point.untried.pop()

            has_tried_everything = not point.untried and point is start
            if has_tried_everything or moves_without_progress > PATIENCE:
                # Stuck: force the culprit, and go on from this point.
                if culprit in self.forced:
                    return
                self.forced.add(culprit)
                visited.clear()  # a former dead end may now lead on
                point.untried = self._candidates(point)
                moves_without_progress = 0
            elif point.untried:
                # Forward: commit the best candidate.
                after = self._commit(point, point.untried.pop())
                path.append(after)
                state = _state_of(after)
                if state in visited:  # another order led here before, so make this a dead end
                    after.untried.clear()
                visited.add(state)
            else:
                # A dead end: undo the last commit.
                path.pop()
                self._rows.update(point.overwritten)
                del self.views[point.last]

    def _first_to_complete(self, point: _Point) -> int | None:
        """Return the running transaction that completed first, which is due. None if all of them are indeterminate."""
        times = self._completion_times
        first = None
        for t in point.running:
            if t not in times:
                continue
            if first is None or times[t] < times[first]:
                first = t
        return first

    def _may_commit(self, point: _Point, t: int) -> bool:
        """Whether the next readers of the keys that `t` writes could still get their values after its commit.

        Without this look ahead, the search would notice such a mistake only much later.
        """
        if t in self.forced:
            return True
        view = point.running.get(t) or {}
        for key, row in self._changes(t, view).items():
            readers = self._readers[key]
            first = bisect_left(readers, point.begun)  # the first reader that has not begun
            for reader in readers[first : first + READERS_AHEAD]:
                wanted = self._reads[reader][key]
                if wanted is PRESENT or wanted == row.value:
                    continue
                # The reader needs another write, by a transaction that was called before the reader completed.
                # Numbers follow the order of calls, so those are the transactions below `called_in_time`.
                called_in_time = bisect_left(self._call_times, self._completion_times[reader])
                if not self._pending_writers(key, wanted, before=called_in_time):
                    return False
        return True

    def _commit(self, point: _Point, t: int) -> _Point:
        """Apply the writes of a transaction to the map, and return the point after that."""
        view = point.running.get(t) or {}  # a forced or optional transaction may have none
        self.views[t] = view

        changes = self._changes(t, view)
        overwritten = {}
        rows_hash = point.rows_hash
        for key, row in changes.items():
            old_row = self._rows[key]
            overwritten[key] = old_row
            self._rows[key] = row
            # XOR takes the old value out, and puts the new one in.
            rows_hash ^= self._hash_of(key, old_row.value) ^ self._hash_of(key, row.value)

        # The commit may change what the other running transactions see.
        changed_keys = changes.keys()
        running: dict[int, View | None] = {}
        is_dead_end = False
        for other, old_view in point.running.items():
            if other == t:
                continue
            if changed_keys.isdisjoint(self._reads[other]) and changed_keys.isdisjoint(self._writes[other]):
                running[other] = old_view
                continue
            new_view = self._view(other)
            if new_view is None and self._has_snapshots and old_view:
                # Snapshot isolation lets it keep its old view, unless both write the same key.
                if changed_keys.isdisjoint(self._changes(other, old_view)):
                    new_view = old_view
            running[other] = new_view
            if (
                new_view is None
                and other not in self.forced
                and not self._may_still_read(other, changed_keys)
            ):
                is_dead_end = True

        after = _Point(
            begun=point.begun, running=running, last=t, overwritten=overwritten, rows_hash=rows_hash
        )
        self._begin_transactions(after)
        if not is_dead_end or t in self.forced:
            after.untried = self._candidates(after)
        return after

    def _may_still_read(self, reader: int, keys: Iterable[Any]) -> bool:
        """Whether each of these keys has the value that a transaction read, or may get it before that completes."""
        for key in keys:
            wanted = self._reads[reader].get(key, PRESENT)
            if wanted is PRESENT or wanted == self._rows[key].value:
                continue
            # Numbers follow the order of calls, so the writers that were called in time are those below a number.
            called_in_time = bisect_left(self._call_times, self._completion_times[reader])
            writers = self._pending_writers(key, wanted, before=called_in_time)
            if not writers or writers == [reader]:
                return False
        return True

    def _hash_of(self, key: Any, value: Hashable) -> int:
        """Return a hash of a key with a value. It is made from integers, which hash alike in every process."""
        return self._hashes.setdefault((key, value), hash((len(self._hashes), 0)))

    def _begin_transactions(self, point: _Point) -> None:
        """Begin each transaction that was called before the first running one completed: it may be the next commit."""
        due = self._first_to_complete(point)
        after_all_calls = self._call_times[-1] + 1
        first_completion = after_all_calls if due is None else self._completion_times[due]

        while point.begun < len(self._call_times) and self._call_times[point.begun] < first_completion:
            t = point.begun
            point.begun += 1
            if t not in self._required:  # an optional transaction never runs; see `_helpful_optional_writers`
                continue
            point.running[t] = self._view(t)
            if t in self._completion_times:
                first_completion = min(first_completion, self._completion_times[t])

    def _candidates(self, point: _Point) -> list[int]:
        """Return the transactions to try as the next commit, the best last."""
        ready = []
        for t, view in point.running.items():
            if view is None and t not in self.forced:
                continue
            previous = self._previous[t]
            if previous is not None and previous not in self.views:  # its process is not that far yet
                continue
            if not self._writes[t]:  # it changes nothing for the others, so no alternative needs a try
                return [t]
            ready.append(t)
        # The earlier a transaction completed, the better it is, so sort by descending time. An indeterminate one has
        # no time and counts as 0, which makes it the best. Optional writers are the last resort.
        ready.sort(key=lambda t: -self._completion_times.get(t, 0))
        return self._helpful_optional_writers(point) + ready

    def _helpful_optional_writers(self, point: _Point) -> list[int]:
        """Return the optional transactions that write a value for which a running transaction waits."""
        helpful: list[int] = []
        if not self._has_optional:
            return helpful
        for t, view in point.running.items():
            if view is not None:
                continue
            for key, wanted in self._reads[t].items():
                if self._rows[key].value == wanted:
                    continue
                for writer in self._pending_writers(key, wanted, before=point.begun):
                    if writer not in self._required and writer not in helpful:
                        helpful.append(writer)
        return helpful

    def _view(self, t: int) -> View | None:
        """Return the rows that a transaction would see now; None if their values are not those that it read."""
        view = {}
        for key, wanted in self._reads[t].items():
            row = self._rows[key]
            if wanted is PRESENT:
                if row.value is None:
                    return None
            elif row.value != wanted:
                return None
            view[key] = row
        for key in self._blind_deletes[t]:
            view[key] = self._rows[key]
        return view

    def _changes(self, t: int, view: View) -> dict[Any, Row]:
        """Return the rows that a transaction writes if it commits with this view."""
        if not self._blind_deletes[t]:
            return self._writes[t]
        changes = dict(self._writes[t])
        for key in self._blind_deletes[t]:
            if key in view and view[key].value is None:  # a delete that finds nothing writes nothing
                changes.pop(key, None)
        return changes

    def _pending_writers(self, key: Any, value: Hashable, *, before: int) -> list[int]:
        """Return writers of this value that have yet to commit, and whose number is below `before`.

        To bound the cost, only the last `WRITERS_AHEAD` writers below `before` are examined.
        """
        writers = self._writers.get((key, value), ())
        end = bisect_left(writers, before)
        last_few = writers[max(0, end - WRITERS_AHEAD) : end]
        return [t for t in last_few if t not in self.views]


def _state_of(point: _Point) -> Hashable:
    """Return what identifies a point: how far it is, its rows, and which running transactions can commit."""
    state = [point.begun, point.rows_hash]
    for t, view in point.running.items():
        if view is None:
            state.append(-1 - t)  # negative, to mark that it cannot commit
        else:
            state.append(t)
    return tuple(state)
