"""Gives each repeated write a unique *label*, and lists the writes that each read of its value may have seen.

Example. The value 5 is written to x three times:

    recorded                labelled
    T0   write x=5          write x=5#1
    T1   write x=5, fails   write x=5#2
    T2   write x=5          write x=5#3
    T3   read x -> 5        read x -> 5#1 or 5#3

Such a read is a *choice*. With every choice made, values are unique, and the dependency graph decides. Every delete
writes the same value, null (`checkers.transactions.rows`). A blind delete is a choice too: it writes, or reads null.
If its transaction's outcome is unknown, the read means that it has committed. The write also covers that it has not.

A choice of a register lacks the labels that violate the model whatever the other choices are:
    1. From read-committed on, those of failed writes, and of writes that their own transaction has overwritten.
    2. If the model forbids stale reads in real time, those of writes that began after the read had ended, or that were
       certainly overwritten before it began.
And if the reader has itself written the value before, it takes that label, which adds no dependency.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, lru_cache
from typing import Any

import msgspec

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.scans import PRESENT
from splitbrain.checkers.history.values import show
from splitbrain.checkers.transactions import (
    LABEL_MARK,
    OtherKey,
    Transaction,
    TransactionHistory,
    transactions_of,
)
from splitbrain.checkers.transactions.columns import unwritten_values
from splitbrain.checkers.transactions.replay import View
from splitbrain.checkers.verdict import Verdict

_WRITES = object()  # the choice that a blind delete has found its key

#: The label for each choice that is made, by the number of the choice.
Choices = Mapping[int, Any]
#: A write: the number of its transaction, and its position in that transaction.
_Write = tuple[int, int]


class _Commit(msgspec.Struct, frozen=True, gc=False):
    """When a writer of a key completed, and the latest time at which it or a writer that completed before began."""

    ended: int
    latest_start: int


class LabelledHistory:
    """A history's transactions with a label for each repeated write.

    A micro-operation is identified by (t, step): the number of its transaction, and its position in that transaction.

    Attributes:
        transactions: as they were recorded.
        has_lists: whether the keys hold lists, and not registers.
        views: what some transactions have probably seen. It gives the first label of their choices.
        places: for each choice, its micro-operation, its value, and which occurrence of that in a list it is.
    """

    def __init__(self, history: History, forbidden: Collection[str]) -> None:
        """`forbidden` has anomalies that make the history invalid. The more it has, the fewer labels a choice has."""
        self._forbids_dirty_reads = "G1a" in forbidden
        self._forbids_stale_reads = "G-single-realtime" in forbidden
        self._history = history
        self.transactions = transactions_of(history)
        if history.format == "plume" and _spells_initial_state(self.transactions):
            first, *others = self.transactions
            self.transactions = [Transaction(first.call, (), recorded=first.ops), *others]
        self.has_lists = _has_appends(self.transactions)
        self._initial = lru_cache(None)(self._unwritten_values)

        # The writes of each (key, value). A read that shows only that a key exists may have seen any but a delete.
        self._writes: dict[tuple[Any, Hashable], list[_Write]] = {}
        for t, transaction in enumerate(self.transactions):
            for step, (f, key, value) in enumerate(transaction.ops):
                if f == "r":
                    continue
                self._writes.setdefault((key, hashable(value)), []).append((t, step))
                if value is not None:
                    self._writes.setdefault((key, PRESENT), []).append((t, step))

        self._labels: dict[tuple[int, int], str] = {}  # the label of each repeated write
        for (key, value), writes in self._writes.items():
            if value is PRESENT or not self._is_repeated(key, value):
                continue
            for number, write in enumerate(writes, 1):
                self._labels[write] = f"{LABEL_MARK}{show(value)}#{number}"

        self.views: dict[int, View] = {}

        self.places: list[tuple[int, int, Hashable, int]] = []
        self._choice_numbers: dict[Hashable, int] = {}
        #: For each ambiguous read or blind delete, its values, each with the number of its choice or with None.
        self._reads: dict[tuple[int, int], list[tuple[Any, int | None]]] = {}
        #: The ambiguous reads that must have the label of an earlier read in their transaction, and so add nothing.
        self._omitted: set[tuple[int, int]] = set()
        for t, transaction in enumerate(self.transactions):
            if not transaction.committed:  # its reads are unknown
                for step in sorted(transaction.blind_deletes):
                    self._reads[t, step] = self._choices_of(t, step, transaction.ops[step][1], None)
                continue
            repeats = _repeated_reads(transaction) if "internal" in forbidden and not self.has_lists else ()
            for step, (f, key, value) in enumerate(transaction.ops):
                if step in repeats and self._is_repeated(key, hashable(value)):
                    self._omitted.add((t, step))
                    continue
                if f != "r":
                    may_need_choice = step in transaction.blind_deletes
                elif self.has_lists:  # any element may be repeated
                    may_need_choice = True
                else:
                    may_need_choice = self._is_repeated(key, hashable(value))
                if may_need_choice:
                    self._reads[t, step] = self._choices_of(t, step, key, value)

    def _unwritten_values(self, key: Any) -> tuple[Any, ...]:
        """Return the values that a read of this key may return although nothing wrote them."""
        if self.has_lists:
            return ()
        return unwritten_values(self._history.initial, key)

    def _is_repeated(self, key: Any, value: Hashable) -> bool:
        """The checker takes no write of null, so even a single one gets a label."""
        count, initial = len(self._writes.get((key, value), ())), self._initial(key)
        if value is PRESENT:
            return True
        return count + (value in initial or (value is None and not self.has_lists)) > 1

    def _choices_of(self, t: int, step: int, key: Any, result: Any) -> list[tuple[Any, int | None]]:
        """Return each value that a read returned with the number of its choice, creating choices as needed.

        In a list, the nth occurrence of a value is the same choice for every read.
        """
        if not self.has_lists:
            self.places.append((t, step, hashable(result), 0))
            return [(result, len(self.places) - 1)]
        occurrences: Counter[Hashable] = Counter()
        values: list[tuple[Any, int | None]] = []
        for value in map(hashable, result or ()):
            choice_id = (key, value, occurrences[value])
            if self._is_repeated(key, value) and choice_id not in self._choice_numbers:
                self._choice_numbers[choice_id] = len(self.places)
                self.places.append((t, step, value, occurrences[value]))
            values.append((value, self._choice_numbers.get(choice_id)))
            occurrences[value] += 1
        return values

    def _label(self, write: tuple[int, int]) -> Hashable:
        return self._labels.get(write) or hashable(self.transactions[write[0]].ops[write[1]][2])

    def initial_value(self, key: Any) -> Hashable:
        """Return the value of a register before the history begins."""
        value: Hashable = self._initial(key)[-1]
        return value

    def labels(self, number: int) -> Iterator[Any]:
        """Yield what a choice may be, the most likely first. A label may come twice, and there is at least one."""
        t, step, value, occurrence = self.places[number]
        f, key, _ = self.transactions[t].ops[step]
        writes = self._writes.get((key, value), [])
        if self.has_lists:  # the nth occurrence in a list most likely comes from the nth append
            writes = sorted(writes, key=lambda write: not self.transactions[write[0]].committed)
            yield from map(self._label, (*writes[occurrence:], *reversed(writes[:occurrence])))
            return

        earlier = bisect_left(writes, (t, step))
        follows_own_write = earlier > 0 and writes[earlier - 1][0] == t
        if follows_own_write and f == "r":
            yield self._label(writes[earlier - 1])
            return
        row = self.views.get(t, {}).get(key)
        if not follows_own_write and row is not None and _fits(row.value, value):
            yield row.value if row.write is None else self._label(row.write)
        if f != "r":
            yield _WRITES

        has_label = f != "r"
        for label in self._possible_labels(t, key, value):
            has_label = True
            yield label
        if has_label:
            return
        # Every label violates the model. Yield one, with which the check can show why.
        initial = [one for one in self._initial(key) if _fits(one, value)]
        if earlier > 0:
            yield self._label(writes[earlier - 1])
        elif initial:
            yield initial[0]
        elif writes:
            yield self._label(writes[0])
        else:
            yield f"{LABEL_MARK}some value"

    def _possible_labels(self, t: int, key: Any, value: Hashable) -> Iterator[Any]:
        """Yield the labels that a read of another transaction's write may have, the most likely first."""
        writes = self._ranked_writes.get((key, value), [])
        earlier = bisect_left(writes, self._ranks[t], key=lambda write: self._ranks[write[0]])
        overwritten_at = self._last_overwrite(t, key)

        # First the committed writes that precede the reader, the latest first.
        for n in reversed(range(earlier)):
            if self.transactions[writes[n][0]].committed and self._may_see(t, writes[n], overwritten_at):
                yield self._label(writes[n])
        if overwritten_at is None:
            yield from (one for one in self._initial(key) if _fits(one, value))
        # Then the earlier writes that may not have committed, and the later ones.
        for n in reversed(range(earlier)):
            if not self.transactions[writes[n][0]].committed and self._may_see(t, writes[n], overwritten_at):
                yield self._label(writes[n])
        for write in writes[earlier:]:
            if self._may_see(t, write, overwritten_at):
                yield self._label(write)

    def _last_overwrite(self, t: int, key: Any) -> int | None:
        """Return the latest start of a write of the key that committed before `t` began. None if rule 2 has none."""
        if not self._forbids_stale_reads:
            return None
        commits = self._commits.get(key, [])
        count = bisect_left(commits, self.transactions[t].call.call, key=lambda commit: commit.ended)
        return commits[count - 1].latest_start if count else None

    def _may_see(self, t: int, write: _Write, overwritten_at: int | None) -> bool:
        """Whether rules 1 and 2 let transaction `t` see a write. `overwritten_at` is from `_last_overwrite`."""
        reader = self.transactions[t].call
        writer = self.transactions[write[0]].call
        if self._forbids_dirty_reads and (writer.status == "fail" or write in self._intermediate_writes):
            return write[0] == t
        if not self._forbids_stale_reads:
            return True
        if reader.ret is not None and reader.ret < writer.call:
            return False
        return writer.ret is None or overwritten_at is None or writer.ret >= overwritten_at

    @cached_property
    def _intermediate_writes(self) -> set[_Write]:
        """The writes that their own transaction has certainly overwritten."""
        intermediate = set()
        for t, transaction in enumerate(self.transactions):
            latest: dict[Any, int] = {}  # the step that last wrote each key
            for step, key in _certain_writes(transaction):
                if key in latest:
                    intermediate.add((t, latest[key]))
                latest[key] = step
        return intermediate

    @cached_property
    def _commits(self) -> dict[Any, list[_Commit]]:
        """For each key, its committed writers in the order of their completions."""
        commits: dict[Any, list[_Commit]] = defaultdict(list)
        for transaction in sorted(self.transactions, key=_end_of):
            if not transaction.committed:
                continue
            for _, key in _certain_writes(transaction):
                latest_start = transaction.call.call
                if commits[key]:
                    latest_start = max(latest_start, commits[key][-1].latest_start)
                commits[key].append(_Commit(_end_of(transaction), latest_start))
        return commits

    @cached_property
    def _ranked_writes(self) -> dict[tuple[Any, Hashable], list[_Write]]:
        """The writes of each key and value, in the order of `_ranks`."""
        return {
            item: sorted(writes, key=lambda write: self._ranks[write[0]])
            for item, writes in self._writes.items()
        }

    @cached_property
    def _ranks(self) -> list[int]:
        """The position of each transaction in an order of commits in which each read follows a write of its value.

        It is the order of the completions, except that a transaction waits until all values that it read are written.
        If any order has that property, this one has; so the choices that follow it satisfy read-committed.
        """
        # The readers of each unwritten value.
        waiting: dict[tuple[Any, Hashable], list[int]] = defaultdict(list)
        missing_counts = [0] * len(self.transactions)
        ready: list[tuple[int, int]] = []  # a heap of (completion, transaction)
        for t, transaction in enumerate(self.transactions):
            for item in self._needed_writes(transaction):
                waiting[item].append(t)
                missing_counts[t] += 1
            if missing_counts[t] == 0:
                heapq.heappush(ready, (_end_of(transaction), t))

        ranks = [len(self.transactions)] * len(self.transactions)  # those that wait forever are last
        rank = 0
        while ready:
            _, t = heapq.heappop(ready)
            ranks[t] = rank
            rank += 1
            if self.transactions[t].call.status == "fail":
                continue
            last_values = {key: value for f, key, value in self.transactions[t].ops if f != "r"}
            for key, value in last_values.items():
                readers = waiting.pop((key, hashable(value)), [])
                if value is not None:
                    readers += waiting.pop((key, PRESENT), [])
                for reader in readers:
                    missing_counts[reader] -= 1
                    if missing_counts[reader] == 0:
                        heapq.heappush(ready, (_end_of(self.transactions[reader]), reader))
        return ranks

    def _needed_writes(self, transaction: Transaction) -> Iterator[tuple[Any, Hashable]]:
        """Yield the key and value of each read that only another transaction's write can explain."""
        if not transaction.committed:
            return
        own_keys = set()
        for f, key, value in transaction.ops:
            if f != "r":
                own_keys.add(key)
                continue
            result = hashable(value)
            if key not in own_keys and not any(_fits(one, result) for one in self._initial(key)):
                yield key, result

    def likely_choices(self) -> dict[int, Any]:
        """Return the first label of every choice."""
        return {number: next(self.labels(number)) for number in range(len(self.places))}

    def forced_choices(self) -> dict[int, Any]:
        """Return the label of each choice that has only one."""
        forced = {}
        for number in range(len(self.places)):
            labels = self.labels(number)
            first = next(labels)
            if all(label == first for label in labels):
                forced[number] = first
        return forced

    def transactions_in(self, verdict: Verdict) -> set[int]:
        """Return the transactions of a counterexample."""
        return {t for index in verdict.proof for t in self._by_index.get(index, ())}

    @cached_property
    def _by_index(self) -> dict[int, list[int]]:
        numbers: dict[int, list[int]] = {}
        for t, transaction in enumerate(self.transactions):
            numbers.setdefault(transaction.call.invoke.index, []).append(t)
        return numbers

    @cached_property
    def _write_by_label(self) -> dict[tuple[Any, Hashable], tuple[int, int]]:
        return {
            (key, self._label(write)): write for (key, _), writes in self._writes.items() for write in writes
        }

    def choices_in(self, members: Iterable[int]) -> list[int]:
        """Return the choices of some transactions."""
        reads = (
            self._reads.get((t, step), ()) for t in members for step in range(len(self.transactions[t].ops))
        )
        return sorted({choice for values in reads for _, choice in values if choice is not None})

    @cached_property
    def _choices_of_reads(self) -> set[frozenset[int]]:
        return {
            frozenset(choice for _, choice in values if choice is not None) for values in self._reads.values()
        }

    def effective(self, choices: Choices) -> Choices:
        """Return the choices that `history` uses. A read of a list needs one for each of its repeated values."""
        if not self.has_lists:
            return choices
        return {
            number: choices[number]
            for numbers in self._choices_of_reads
            if numbers <= choices.keys()
            for number in numbers
        }

    def with_original_values(self) -> History:
        """Return the transactions as events."""
        steps_by_event_id = {}
        for one in self.transactions:
            steps = [[f, key.value if isinstance(key, OtherKey) else key, value] for f, key, value in one.ops]
            steps_by_event_id[id(one.call.invoke)] = steps_by_event_id[id(one.call.complete)] = steps
        events = (op for op in self._history.lines if id(op) in steps_by_event_id)
        return self._history.with_lines(
            [msgspec.structs.replace(op, f="txn", key=None, value=steps_by_event_id[id(op)]) for op in events]
        )

    def history(self, choices: Choices, members: Collection[int] = ()) -> TransactionHistory:
        """Return the history with labels for repeated values, omitting each step whose choice is not in `choices`.

        With `members`, it has only those transactions, and the writes of those from which they have read.
        """
        transactions = self.transactions
        places = ((self.places[number], label) for number, label in choices.items())
        seen = {(transactions[place[0]].ops[place[1]][1], label) for place, label in places}
        steps = {t: self._steps(t, choices, seen) for t in members or range(len(transactions))}
        reads = [(key, hashable(value)) for t in members for f, key, value in steps[t] if f == "r"]
        for t, _ in filter(None, map(self._write_by_label.get, reads)) if reads else ():
            if t not in steps:
                steps[t] = [step for step in self._steps(t, {}, seen) if step[0] != "r"]
        labelled = []
        for t in sorted(steps):
            original = transactions[t]
            is_assumed = not original.committed and any(f == "r" for f, _, _ in steps[t])
            labelled.append(
                Transaction(original.call, tuple(steps[t]), original.recorded, is_assumed=is_assumed)
            )
        return TransactionHistory(self._history, labelled)

    def _steps(
        self, t: int, choices: Choices, seen: Collection[tuple[Any, Hashable]]
    ) -> list[tuple[str, Any, Any]]:
        """A blind delete writes if that is its choice, or if its label is among those that reads have `seen`."""
        steps, transaction = [], self.transactions[t]
        for step, op in enumerate(transaction.ops):
            f, key, value = op
            if (t, step) in self._omitted:
                continue
            if (values := self._reads.get((t, step))) is None:
                if f != "r" or transaction.committed:
                    steps.append(op if f == "r" else (f, key, self._labels.get((t, step), value)))
                continue
            read = [one if n is None else choices[n] for one, n in values if n is None or n in choices]
            if len(read) == len(values) and _WRITES not in read:
                steps.append(("r", key, read if self.has_lists else read[0]))
            if f != "r" and (_WRITES in read or (key, self._labels[t, step]) in seen):
                steps.append((f, key, self._labels[t, step]))
        return steps


def _spells_initial_state(transactions: Sequence[Transaction]) -> bool:
    """Whether the first transaction only writes 0, to every key, and no other writes 0.

    In Plume's format, 0 is the value of the initial state, which precedes everything. The format has no times, so as an
    ordinary transaction it could reset all keys at any later point, and thereby hide a violation.
    """
    first, *others = transactions
    if not first.committed or any(f != "w" or value != 0 for f, _, value in first.ops):
        return False
    keys = {key for _, key, _ in first.ops}
    for transaction in others:
        for f, key, value in transaction.ops:
            if key not in keys or (f == "w" and value == 0):
                return False
    return True


def _repeated_reads(transaction: Transaction) -> set[int]:
    """Return the positions of the reads that merely confirm the transaction's previous read of their key."""
    repeats = set()
    results: dict[Any, Hashable] = {}
    for step, (f, key, value) in enumerate(transaction.ops):
        if f != "r":
            results.pop(key, None)
        elif key in results and _fits(results[key], hashable(value)):
            repeats.add(step)
        else:
            results[key] = hashable(value)
    return repeats


def _certain_writes(transaction: Transaction) -> Iterator[tuple[int, Any]]:
    """Yield the position and the key of each write, except of blind deletes."""
    for step, (f, key, _) in enumerate(transaction.ops):
        if f != "r" and step not in transaction.blind_deletes:
            yield step, key


def _end_of(transaction: Transaction) -> int:
    """Return when a transaction completed; if its outcome is unknown, when it began."""
    call = transaction.call
    return call.call if call.ret is None else call.ret


def _has_appends(transactions: Iterable[Transaction]) -> bool:
    for transaction in transactions:
        for f, _, _ in transaction.ops:
            if f == "append":
                return True
    return False


def _fits(held: Hashable, result: Hashable) -> bool:
    return held is not None if result is PRESENT else held == result
