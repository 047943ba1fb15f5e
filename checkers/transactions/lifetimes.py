"""Lets a scan read only the keys that may have existed while it ran, so that a long history of scans stays small.

Example. Jobs are inserted, listed and deleted, one after the other:

    insert 1, scan -> {1}, delete 1, insert 2, scan -> {2}, delete 2, insert 3, scan -> {3}, delete 3

A scan counts as a read of each key in its range, and a key that it omits is read as null. So in the *full* history the
second scan also reads 1 and 3 as null, and n jobs cost n * n reads. But key 1 was deleted for good before that scan
began, and key 3 is first written after it ended. So the *narrowed* history leaves those two reads out.

A *model* is the isolation level to check, such as "serializable". One whose name starts with "strong-" also demands
*real time*: a transaction that completed before another began must come first. Every order that respects real time has
the keys 1 and 3 absent during the second scan, so under such a model the omitted reads hold anyway.

What a check of the narrowed history says about the full one:
    - A violation is one of the full history too, because fewer reads are fewer constraints.
    - A pass counts only if the narrowed history also passes the model that `proving_model` returns.

A delete of a range is narrowed in the same way: in real time, it finds nothing in the keys that it leaves out. In
another order it might find one, and so explain a read. So then a violation counts only under the proving model itself.

A store that lags does not keep real time. So the next attempt grants a *slack*: it treats each transaction as if it had
completed so many events later. That leaves more keys alive, and all of the above holds for those times. If no slack
suffices, the full history must be checked.

A `Transaction` has steps (`ops`), each a triple of name, key and value, such as ``("w", "x", 2)`` for a write. Its
`call` has the outcome (`status`) and two times: `call.call` when it began, and `call.ret` when it completed. `ret` is
None if the outcome is unknown.
"""

from __future__ import annotations

import heapq
import math
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import Call
from splitbrain.checkers.history.key_order import position
from splitbrain.checkers.transactions import Transaction, TransactionHistory, transactions_of
from splitbrain.checkers.transactions.isolation import canonical, forbids, models_in

_BEFORE_ALL = -1  # a time before every call, at which the initial keys count as written
#: The slacks that are tried after real time, in events of the history.
_SLACKS = (32, 256)


def keeps_real_time(model: str) -> bool:
    """Whether a model, or one of several that are joined, demands real time."""
    return any(name != "causal" and "G0-realtime" in forbids(name) for name in models_in(model))


def slacks_of(model: str) -> tuple[int, ...]:
    """Return the slacks with which narrowed ranges are worth a try."""
    return () if keeps_real_time(model) else _SLACKS


def loosened(transactions: Sequence[Transaction], slack: int, model: str) -> Sequence[Transaction]:
    """Return the transactions as if each had completed `slack` events later.

    Unless the model keeps the order of each process, each transaction also gets a process of its own.
    """
    if slack == 0:
        return transactions
    keeps_processes = any(name == "causal" or "G0-process" in forbids(name) for name in models_in(model))
    result = []
    for number, transaction in enumerate(transactions):
        call = transaction.call
        if call.ret is not None:
            call = replace(call, ret=call.ret + slack)
        if not keeps_processes:
            call = replace(call, process=number)
        result.append(replace(transaction, call=call))
    return result


def with_slack(history: History, slack: int, model: str) -> History:
    """Return a rewritten history whose transactions are `loosened`."""
    return TransactionHistory(history, list(loosened(transactions_of(history), slack, model)))


def proving_model(model: str) -> str:
    """Return a model that demands real time and is at least as strict as `model`.

    If the narrowed history passes it, then the full history passes `model`.
    """
    names = [canonical(name) for name in models_in(model)]  # `model` may name several, and in any spelling
    # Under these weak models, a read of null only has to follow the delete that it saw. Real time ensures that.
    if all(name.endswith(("read-committed", "read-uncommitted")) for name in names):
        return "strong-read-committed"
    if any(name.endswith(("serializable", "repeatable-read")) for name in names):
        return "strong-serializable"
    return "strong-snapshot-isolation"


class LiveKeys:
    """Tells which keys may exist during a call. Use its methods on calls in the order in which they began.

    A key is *born* when its first write begins. Its life *ends* when a final delete completes: one that began after all
    writes of the key had completed, or that has seen its only write. A write of unknown outcome never completes.
    """

    def __init__(self, transactions: Sequence[Transaction], initial_keys: Iterable[Any], slack: int) -> None:
        """Every completion counts as `slack` events later."""
        self._slack = slack
        # For each key, when its first write began, when its last write completed, and how many writes it has.
        # The transactions are in the order in which they began, so `first_write_call` is ordered by time.
        first_write_call: dict[Any, int] = dict.fromkeys(initial_keys, _BEFORE_ALL)
        self._last_completion: dict[Any, float] = dict(first_write_call)
        self._write_counts = Counter(first_write_call.keys())
        for transaction in transactions:
            call = transaction.call
            if call.status == "fail":
                continue
            completion = math.inf if call.ret is None else call.ret + slack
            for f, key, _ in transaction.ops:
                if f in ("w", "append"):
                    first_write_call.setdefault(key, call.call)
                    self._last_completion[key] = max(completion, self._last_completion.get(key, _BEFORE_ALL))
                    self._write_counts[key] += 1

        # As time advances, `during` moves each key from `_unborn` to `_alive`, and drops it when its life has ended.
        self._unborn = list(reversed(first_write_call.items()))  # (key, time of birth), the earliest last
        self._born: set[Any] = set()
        self._alive: list[Any] = []  # in the order of keys, for which `position` is the sort key
        self._end_of_life: dict[Any, int] = {}  # for each key that has a final delete, when that completed
        self._endings: list[tuple[int, Any]] = []  # a heap of (end of life, key), for keys in `_alive`

    def note_delete(self, key: Any, call: Call, *, has_seen_write: bool) -> None:
        """Note that a transaction leaves a key deleted. It `has_seen_write` if it shows that the key was written."""
        if call.status != "ok" or call.ret is None or key in self._end_of_life:
            return
        follows_all_writes = self._last_completion.get(key, math.inf) < call.call
        follows_only_write = has_seen_write and self._write_counts[key] == 1
        if not (follows_all_writes or follows_only_write):
            return
        self._end_of_life[key] = call.ret + self._slack
        if key in self._born:
            heapq.heappush(self._endings, (self._end_of_life[key], key))

    def during(self, call: Call) -> Sequence[Any]:
        """Return the keys that may exist during a completed call, and perhaps a few more, sorted by `position`."""
        assert call.ret is not None, "a call of unknown outcome may take effect at any later time"

        # Add the keys that were born by the time the call completed.
        while self._unborn:
            key, born_at = self._unborn[-1]
            if born_at > call.ret + self._slack:
                break
            self._unborn.pop()
            self._born.add(key)
            insort(self._alive, key, key=position)
            if key in self._end_of_life:
                heapq.heappush(self._endings, (self._end_of_life[key], key))

        # Drop the keys whose life ended before the call began.
        while self._endings:
            ended_at, key = self._endings[0]
            if ended_at >= call.call:
                break
            heapq.heappop(self._endings)
            # A binary search finds where to start looking for the key.
            first = bisect_left(self._alive, position(key), key=position)
            del self._alive[self._alive.index(key, first)]
        return self._alive
