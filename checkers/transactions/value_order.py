"""Guesses which write each read has seen, by a search for an order in which each read finds its value.

`checkers.transactions.replay` does that one commit after the other, which needs real time to notice a mistake soon.
This search (`checkers.compiled.ordering`) instead repairs a whole order, so it also works if the store does not keep
real time. Its result is only a guess, which a later check verifies.

The fewer writes a read may have seen, the sooner the search ends. So it first keeps real time, and then grants ever
more *slack*: it treats each transaction as if it had completed so many events later.

Here a *version* is the last write of a transaction to a key, or the key's initial value. A transaction of unknown
outcome counts as committed: it may come last, where nothing sees it.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import accumulate, chain
from types import SimpleNamespace
from typing import Any

from splitbrain.checkers.compiled.arrays import Column, full
from splitbrain.checkers.compiled.ordering import OrderSearch
from splitbrain.checkers.compiled.passes import FREE, NEVER
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.scans import PRESENT
from splitbrain.checkers.transactions import Transaction
from splitbrain.checkers.transactions.lifetimes import keeps_real_time, loosened
from splitbrain.checkers.transactions.replay import Row, View
from splitbrain.checkers.transactions.versions import by_node

#: In events of the history. The last one leaves nothing of real time.
_SLACKS = (0, 4, 8, 16, 32, 64, 128, 256, 1 << 40)
_UNFINISHED_MAX = 3  # searches that reach their limit; more slack would only make them longer
#: One search may take so many steps, plus so many for each transaction.
_STEPS, _STEPS_EACH = 50_000_000, 20_000
_STEPS_AT_ONCE = 1_000_000  # between them, signal handlers can run: Ctrl-C, and the budget


def ordered_views(
    transactions: Sequence[Transaction],
    initial: Callable[[Any], Hashable],
    model: str,
    *,
    has_snapshots: bool,
) -> dict[int, View] | None:
    """Return the view of each transaction in an order that explains all reads; None if the search finds none."""
    writes = [_last_writes(t, transaction) for t, transaction in enumerate(transactions)]
    keys = dict.fromkeys(key for transaction in transactions for _, key, _ in transaction.ops)
    initial_rows = {key: Row(initial(key), None) for key in keys}
    split = int(has_snapshots)
    steps_max = _STEPS + _STEPS_EACH * len(transactions)

    unfinished_count = 0
    for slack in (0,) if keeps_real_time(model) else _SLACKS:
        search = _search_of(loosened(transactions, slack, model), writes, initial_rows, split)
        is_finished = False
        while not is_finished and not search.contradictions and search.steps < steps_max:
            is_finished = search.run(_STEPS_AT_ONCE)
        if search.contradictions:  # no order has so little slack
            continue
        if is_finished:
            return _views_in(search.order(), split, transactions, writes, initial_rows)
        unfinished_count += 1
        if unfinished_count == _UNFINISHED_MAX:
            break
    return None


def _views_in(
    order: Column,
    split: int,
    transactions: Sequence[Transaction],
    writes: Sequence[dict[Any, Row]],
    initial_rows: dict[Any, Row],
) -> dict[int, View]:
    """Execute an order of the search's nodes, and return what each transaction sees when it starts."""
    rows = dict(initial_rows)
    views = {}
    for node in order:
        t = node >> split
        if t not in views:  # it starts
            views[t] = {key: rows[key] for _, key, _ in transactions[t].ops}
        if node == (t << split) + split:  # it commits
            rows.update(writes[t])
    return views


def _search_of(
    transactions: Sequence[Transaction],
    writes: Sequence[dict[Any, Row]],
    initial_rows: dict[Any, Row],
    split: int,
) -> OrderSearch:
    """Encode the transactions as the columns that the search takes."""
    key_numbers = {key: number for number, key in enumerate(initial_rows)}
    key_of: list[int] = []
    writer_of = []
    alike: dict[tuple[Any, Hashable], list[int]] = {}  # the versions with each key and value
    for writer, rows in [*enumerate(writes), (-1, initial_rows)]:
        for key, row in rows.items():
            alike.setdefault((key, row.value), []).append(len(key_of))
            key_of.append(key_numbers[key])
            writer_of.append(writer)
    value_of = full(len(key_of), 0)
    for number, versions in enumerate(alike.values()):
        for version in versions:
            value_of[version] = number

    reads = []  # for each transaction, a version with the value of each read
    for transaction in transactions:
        reads.append([alike[item][0] for item in _first_reads(transaction) if item in alike])

    begun, ended, midpoints = _times_of(transactions)
    if split:  # a start and its commit get the same times
        begun, midpoints = by_node(begun, begun), by_node(midpoints, midpoints)
    write_start = _starts(map(len, writes))
    columns = SimpleNamespace(
        columns=SimpleNamespace(ret=ended),
        took_effect=_column(transaction.call.status != "fail" for transaction in transactions),
        key_of=_column(key_of),
        writer_of=_column(writer_of),
        row_position=full(len(key_of), FREE),
        row_start=full(len(initial_rows) + 1, 0),
        row=full(0, 0),
        read_start=_starts(map(len, reads)),
        reads=_column(chain.from_iterable(reads)),
        write_start=write_start,
        writes=_column(range(write_start[-1])),
    )
    search = OrderSearch(columns, split, _previous_in_process(transactions), begun, midpoints)
    search.match_values(
        value_of, _starts(map(len, alike.values())), _column(chain.from_iterable(alike.values()))
    )
    return search


def _times_of(transactions: Sequence[Transaction]) -> tuple[Column, Column, Column]:
    """Return when each transaction began and ended, and its midpoint, which is doubled so that it is whole."""
    begun, ended, midpoints = [], [], []
    for transaction in transactions:
        call = transaction.call
        begun.append(call.call)
        if call.ret is None:  # its outcome is unknown
            ended.append(NEVER)
            midpoints.append(2 * call.call)
        else:
            ended.append(call.ret)
            midpoints.append(call.call + call.ret)
    return _column(begun), _column(ended), _column(midpoints)


def _previous_in_process(transactions: Sequence[Transaction]) -> Column:
    """Return for each transaction the last committed one of its process before it, or -1."""
    previous = []
    last_of_process: dict[int, int] = {}
    for t, transaction in enumerate(transactions):
        previous.append(last_of_process.get(transaction.call.process, -1))
        if transaction.committed:
            last_of_process[transaction.call.process] = t
    return _column(previous)


def _last_writes(t: int, transaction: Transaction) -> dict[Any, Row]:
    """Return the row that transaction number `t` leaves in each key."""
    if transaction.call.status == "fail":
        return {}
    steps = enumerate(transaction.ops)
    return {key: Row(hashable(value), (t, step)) for step, (f, key, value) in steps if f != "r"}


def _first_reads(transaction: Transaction) -> list[tuple[Any, Hashable]]:
    """Return the key and the value of each read that shows what other transactions left."""
    if not transaction.committed:
        return []
    reads = []
    known_keys = set()
    for f, key, value in transaction.ops:
        if f == "r" and key not in known_keys and value is not PRESENT:
            reads.append((key, hashable(value)))
        known_keys.add(key)
    return reads


def _column(numbers: Iterable[int]) -> Column:
    return array("q", numbers)


def _starts(lengths: Iterable[int]) -> Column:
    """Return where lists of these lengths start if they lie end to end, and where the last one ends."""
    return _column(accumulate(lengths, initial=0))
