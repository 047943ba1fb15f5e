"""Rewrites deletes, ranges and initial rows as reads and writes of single keys.

The check of transactions knows only reads, writes and appends. *Initial rows* are the keys and values that exist before
the history begins. A *range* is the set of keys that one scan, or one delete of many keys, covers.

Example. A history writes the keys a, b and c at some time, and no others. Its committed transactions become:

    original                          rewritten
    scan all keys -> {b: 2}           read a -> null, read c -> null, read b -> 2
    delete a -> true (found)          read a -> any value, write a=null
    delete a -> false (not found)     read a -> null
    delete a (no result)              write a=null, marked as blind
    read b -> 2, delete b             read b -> 2, write b=null
    delete all keys                   write a=null, write b=null, write c=null, each marked as blind

Rules
    1. A scan reads each key within its bounds that the history ever writes or starts with. One that it omits is null.
    2. A delete writes null. It may report whether it found its key: with false it only reads null.
    3. A delete is *blind* if its transaction does not show that the key existed. It may have found nothing, which in
       SQL conflicts with no other write. A delete of a range is a delete of each of its keys, without a result.
    4. An operation outside a transaction is a transaction of one step. So is each key of a scan that is not atomic.

Which delete a read of null has seen, and what a blind delete did, is left to `checkers.workloads.repeated_values`.

Calls, steps and statements
    A `Call` is one operation of a client. `f` is its name, `invoke` and `complete` are its two events, and `status` is
    "ok", "fail" or "info" (outcome unknown). A `Transaction` is a call with its steps, `ops`. Once those are rewritten,
    its field `recorded` keeps the original steps, for messages.

    A *step* (`MicroOperation`) is a triple: its name `f`, its key or range, and its value or result. A call either has
    a list of steps as its argument, or is a *statement*: a single action, such as the call "delete" with the key a.

    Three tables map the spellings in a history to the usual names, for example "read" to "r":
        STEP_NAMES   what a list of steps may contain: reads, writes, appends, deletes, scans and deletes of ranges
        STATEMENTS   what a statement may be: the same kinds, and cas (compare-and-set)
        SINGLE       what needs no rewriting, in either place: "r", "read", "w", "write" and "append"

PostgreSQL's ``repeatable read`` lets an insert follow a concurrent delete of its key, which counts as a lost update
here. A test that inserts each key only once avoids that.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import count
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import (
    DELETE_RANGE,
    SCAN,
    STEP_NAMES,
    History,
    HistoryError,
    collector_paused,
    is_mismatch,
    is_transaction,
)
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.history.initial_rows import InitialRows, initial_rows
from splitbrain.checkers.history.key_order import as_integer, position
from splitbrain.checkers.history.scans import (
    ATOMIC,
    NON_ATOMIC,
    OUTSIDE_BOUNDS,
    PRESENT,
    Scan,
    argument_of,
    as_scans,
    has_integer_keys,
    scan_of,
)
from splitbrain.checkers.history.synonyms import STATEMENTS
from splitbrain.checkers.history.values import show
from splitbrain.checkers.transactions import (
    SINGLE,
    MicroOperation,
    Transaction,
    TransactionHistory,
    canonical_key,
    ops_of,
)
from splitbrain.checkers.transactions.lifetimes import LiveKeys

#: The most keys that all ranges may cover together. Long before that, a check needs more than its default memory.
RANGE_KEYS_MAX = 10_000_000
#: The *live* keys of a range are those that may have existed while it ran. To *narrow* it is to cover only those.
#: That can cost a second check, so it is done only if the range covers more than twice its live keys, plus this many.
_NARROWING_MARGIN = 100
#: An element that nothing appends, so that a read of it is reported as wrong.
_NO_INITIAL = "a list without its initial elements"
_RANGES = (SCAN, DELETE_RANGE)


def with_single_keys(
    history: History, *, sees_phantoms: bool = True, may_narrow: Collection[str] = (), slack: int = 0
) -> History:
    """Return the history with only reads and writes of single keys; the same history if it has nothing else.

    Args:
        history: as it was recorded.
        sees_phantoms: whether a scan reads null in each key that it omits (rule 1), which exposes a missed insert.
            If false, a scan reads only the keys that it lists.
        may_narrow: which of `SCAN` and `DELETE_RANGE` may cover only their live keys, if they are wide.
        slack: for how many events after its completion a transaction may still take effect, when keys are left out.

    Raises:
        HistoryError: an operation or a range is malformed.
    """
    if isinstance(history, TransactionHistory):  # it has been rewritten already
        return history
    may_have_initial_rows = isinstance(history.initial, Mapping)
    if not may_have_initial_rows and not _has_steps_to_rewrite(history):
        return history

    with collector_paused():  # garbage collection would only slow down the creation of so many objects
        originals = [_transaction(call, history) for call in calls_of(as_scans(history))]
        rewriter = _Rewriter(
            history, originals, sees_phantoms=sees_phantoms, may_narrow=may_narrow, slack=slack
        )
        transactions = []
        for transaction in originals:
            transactions += rewriter.rewrite(transaction)
        rewritten = TransactionHistory(history, transactions)
    rewritten.narrowed = frozenset(rewriter.narrowed)
    if rewriter.rows is not None:
        rewritten.initial = rewriter.rows
    return rewritten


def without_initial_elements(history: History) -> History:
    """Let the lists of a result of `with_single_keys` start empty, by removing the initial elements from each read.

    If a key starts as [1, 2], a read of [1, 2, 3] becomes a read of [3]. A read of [3] stays wrong.
    """
    rows = history.initial
    if not isinstance(history, TransactionHistory) or not isinstance(rows, InitialRows):
        return history

    transactions = []
    for transaction in history.transactions:
        if not transaction.committed:  # its reads have no results
            transactions.append(transaction)
            continue
        steps = []
        for f, key, value in transaction.ops:
            if f == "r":
                steps.append((f, key, _appended_elements(value, initial=rows.of(key))))
            else:
                steps.append((f, key, value))
        original_steps = transaction.recorded or transaction.ops  # messages show these
        transactions.append(replace(transaction, ops=tuple(steps), recorded=original_steps))

    emptied = TransactionHistory(history, transactions)
    emptied.initial = None
    return emptied


def _appended_elements(result: Any, *, initial: Any) -> Any:
    """Return the elements of a read that follow the initial ones."""
    if not initial:
        return result
    if not isinstance(result, list | tuple | None):  # the checker rejects it later
        return result
    if result and hashable(result[: len(initial)]) == initial:
        return result[len(initial) :]
    return [_NO_INITIAL]


def narrowed_steps(history: History) -> frozenset[str]:
    """Return which of `SCAN` and `DELETE_RANGE` cover only their live keys in a result of `with_single_keys`."""
    return history.narrowed if isinstance(history, TransactionHistory) else frozenset()


def has_ranges(history: History) -> bool:
    """Whether a result of `with_single_keys` had a scan."""
    if not isinstance(history, TransactionHistory):
        return False
    for transaction in history.transactions:
        for f, _, _ in transaction.recorded:
            if f == SCAN:
                return True
    return False


def _has_steps_to_rewrite(history: History) -> bool:
    """Whether the history has a step other than the reads, writes and appends that `SINGLE` names."""
    # As a statement. `client_fs` returns the names of all calls.
    other_statements = STATEMENTS.keys() - SINGLE.keys()
    if not history.client_fs().isdisjoint(other_statements):
        return True
    # In a list of steps. `samples` has at least one event of each kind, which saves a pass over all events.
    # `is_transaction` tests whether a value is such a list.
    for op in history.samples:
        if op.f in SINGLE or not is_transaction(op.value):
            continue
        for step in op.value:
            name = step[0].removeprefix(":")  # logs of the tool Jepsen have ":r" for "r"
            if name not in SINGLE:
                return True
    return False


def steps_of_statement(call: Call) -> list[MicroOperation]:
    """Return the steps of a statement. Only a cas has two: a read and a write.

    Raises:
        HistoryError: its range is malformed, or it is a cas that does not tell what it read.
    """
    f = STATEMENTS[call.f]
    result = call.result if call.status == "ok" else None

    if f == "r":
        return [(f, call.key, result)]
    if f == "delete":
        if result is False:  # it did not find its key
            return [(f, call.key, False)]
        return [(f, call.key, None)]
    if f == SCAN:
        return [(f, _range_of(call), result)]
    if f == DELETE_RANGE:
        return [(f, _range_of(call), None)]
    if f == "cas":
        # A cas that found another value has read something, but does not say what.
        # With `bare=False`, only the error "mismatch" means that; a failure without any error does not.
        found_other_value = call.status == "fail" and is_mismatch(call.complete, bare=False)
        is_pair = isinstance(call.argument, list | tuple) and len(call.argument) == 2
        if found_other_value or not is_pair:
            raise HistoryError(
                "the check of transactions cannot use this cas; record the value that it found as a read"
            )
        old, new = call.argument
        return [("r", call.key, old), ("w", call.key, new)]
    return [(f, call.key, call.argument)]  # a write or an append


def _range_of(call: Call) -> Any:
    """Return the range of a scan or a delete: its bounds, its key, or a map with both."""
    bounds = argument_of(call.invoke, call.complete)
    if bounds is not None and not isinstance(bounds, Mapping):
        raise HistoryError(
            f"the {call.f} has the argument {show(hashable(bounds), 40)}; record a map of bounds"
        )
    if call.key is None:
        return bounds
    if not bounds:
        return call.key
    return {"key": call.key, **bounds}


def _transaction(call: Call, history: History) -> Transaction:
    """Return a call as a transaction with its original steps."""
    is_statement = call.f in STATEMENTS
    if is_statement and call.f not in SINGLE:
        # A client may give a whole transaction a name such as "delete". It then has no key, and a list of steps.
        is_named_transaction = call.key is None and is_transaction(call.argument)
        is_statement = not is_named_transaction
    if not is_statement:
        return Transaction(call, ops_of(call, history, STEP_NAMES))

    try:
        statement_steps = steps_of_statement(call)
    except HistoryError as error:
        raise HistoryError(f"{history.where(call.invoke.index)}: {error}") from None
    steps = []
    for f, target, value in statement_steps:
        if f in _RANGES:
            steps.append((f, target, value))
        else:  # the target is a key; give it the form in which keys are compared
            steps.append((f, canonical_key(target), value))
    return Transaction(call, tuple(steps))


class _Rewriter:
    """Rewrites the transactions of one history, whose keys it knows.

    Attributes:
        rows: the rows that exist before the history begins, if it gives any.
        narrowed: the names of the steps that have left out keys which cannot have existed while they ran.
    """

    def __init__(
        self,
        history: History,
        originals: Sequence[Transaction],
        *,
        sees_phantoms: bool,
        may_narrow: Collection[str],
        slack: int,
    ) -> None:
        self.narrowed: set[str] = set()
        self._may_narrow = may_narrow
        self._live_keys: LiveKeys | None = None
        self._history = history
        self._sees_phantoms = sees_phantoms
        self._range_keys = 0  # how many keys the ranges have covered so far
        last_process = max((transaction.call.process for transaction in originals), default=0)
        self._unused_processes = count(last_process + 1)  # numbers that no client has

        ranges = []
        named_keys = set()
        written_keys = set()
        read_results = []
        for transaction in originals:
            for f, target, value in transaction.ops:
                if f in _RANGES:
                    ranges.append(target)
                    continue
                named_keys.add(target)
                if f == "r":
                    read_results.append(value)
                elif f in ("w", "append"):
                    written_keys.add(target)
        # `history.initial` may be a map of rows, or one value for all keys. The reads help to tell which.
        self.rows: InitialRows | None = initial_rows(history.initial, read_results)
        if not ranges:  # only ranges need the keys to have an order
            return

        try:
            self._has_integers = has_integer_keys(named_keys, ranges)
        except HistoryError as error:
            raise HistoryError(f"{history.source or 'history'}: {error}") from None
        initial_keys: list[Any] = list(self.rows or ())
        if self._has_integers:  # the names of initial rows are always text, as in JSON
            initial_keys = [as_integer(name) for name in initial_keys]
        # All keys that ever exist. `position` gives the order of keys, in which a range is contiguous.
        self._sorted_keys = sorted(written_keys.union(initial_keys), key=position)
        if may_narrow:
            self._live_keys = LiveKeys(originals, initial_keys, slack)

    def rewrite(self, original: Transaction) -> list[Transaction]:
        """Return the rewritten transaction; for a scan that is not atomic, one for each key (rule 4)."""
        call = original.call
        try:
            whole = self._with_single_keys(original)
        except HistoryError as error:
            raise HistoryError(f"{self._history.where(call.invoke.index)}: {error}") from None
        if call.f != SCAN or len(whole.ops) <= 1:
            return [whole]
        # Despite its name, `ignored` also has the assumptions that the user declares with --assume.
        # A scan is atomic unless the user has declared the opposite, and only that.
        assumptions = self._history.ignored
        if NON_ATOMIC not in assumptions or ATOMIC in assumptions:
            return [whole]

        parts = []
        for step in whole.ops:
            # The keys were read in no particular order, so each read gets a process of its own.
            own_call = replace(call, process=next(self._unused_processes))
            parts.append(replace(whole, call=own_call, ops=(step,)))
        return parts

    def _with_single_keys(self, original: Transaction) -> Transaction:
        """Turn each delete of a transaction into a write of null, and mark those that are blind (rule 3).

            original:   delete a, read a -> null, write b=1, delete b
            rewritten:  write a=null, write b=1, write b=null

        The first delete is blind. The second is not, because the transaction has just written that key.
        """
        if all(f in SINGLE for f, _, _ in original.ops):
            return original

        steps: list[MicroOperation] = []
        latest_values: dict[Any, Any] = {}  # what the transaction has last read or written in each key
        deleted = set()  # the keys that it has deleted, and not written since
        blind_positions: dict[Any, int] = {}  # for each key, the position in `steps` of its blind delete
        for f, key, value in self._single_steps(original):
            # A read or a further delete that finds the transaction's own delete tells nothing new.
            if key in deleted and value is None:
                continue
            if f == "r":
                steps.append((f, key, value))
            elif f == "delete":
                is_known_to_exist = latest_values.get(key) is not None
                if original.call.status != "fail" and not is_known_to_exist:
                    blind_positions[key] = len(steps)
                deleted.add(key)
                steps.append(("w", key, None))
            else:
                # The transaction writes the key anyway, so it no longer matters what an earlier delete found.
                blind_positions.pop(key, None)
                deleted.discard(key)
                steps.append((f, key, value))
            latest_values[key] = value
        if self._live_keys is not None:
            # With one initial value for all keys, a key can exist without a write.
            are_keys_written = self.rows is not None or self._history.initial is None
            for key in deleted:
                has_seen_write = are_keys_written and key not in blind_positions
                self._live_keys.note_delete(key, original.call, has_seen_write=has_seen_write)
        return Transaction(
            original.call,
            ops=tuple(steps),
            recorded=original.ops,
            blind_deletes=frozenset(blind_positions.values()),
        )

    def _single_steps(self, original: Transaction) -> Iterator[MicroOperation]:
        """Yield the steps with ranges spelled out key by key, and with the result of a delete as a read (rule 2)."""
        for f, target, value in original.ops:
            if f == DELETE_RANGE:
                scan = self._scan(f, target, None)
                for key in self._covered_keys(scan, self._keys_to_cover(f, scan, original.call)):
                    yield "delete", key, None
            elif f == SCAN:
                if original.committed:  # the reads of other transactions are not checked
                    yield from self._reads(self._scan(f, target, value), original.call)
            elif f != "delete":
                yield f, target, value
            elif value is True:  # it found its key; `PRESENT` stands for any value but null
                yield "r", target, PRESENT
                yield "delete", target, None
            elif value is False:  # it found nothing
                yield "r", target, None
            else:
                yield "delete", target, None

    def _scan(self, f: str, target: Any, result: Any) -> Scan:
        """Parse a range, which is a pair [start, end], a map of bounds, or a key.

        In the result, `listed` has the keys and values that a scan returned. `covers(key)` tests whether a key is in
        the range, and `among(keys)` selects those that are.
        """
        if isinstance(target, list | tuple) and len(target) == 2:
            start, end = target
            bounds = {"start": start, "end": end}
        elif isinstance(target, Mapping):
            bounds = dict(target)
        else:
            bounds = {"key": target}
        key = bounds.pop("key", None)
        return scan_of(f, key, bounds, result, has_integers=self._has_integers)

    def _reads(self, scan: Scan, call: Call) -> Iterator[MicroOperation]:
        """Yield a read of null for each key that a scan omits, and then a read of each that it lists (rule 1)."""
        names_its_keys = scan.keys is not None  # then it is no range, and has read each of them
        if self._sees_phantoms or names_its_keys:
            for key in self._covered_keys(scan, self._keys_to_cover(SCAN, scan, call)):
                if key not in scan.listed:
                    yield "r", key, None
        for key, value in scan.listed.items():
            if scan.covers(key):
                yield "r", key, value
            else:  # nothing writes this value, so the read is reported as wrong
                yield "r", key, OUTSIDE_BOUNDS

    def _keys_to_cover(self, f: str, scan: Scan, call: Call) -> Sequence[Any]:
        """Return all keys that ever exist; or the live keys in a range, if it has far fewer of those."""
        if self._live_keys is None or f not in self._may_narrow or scan.keys is not None or call.ret is None:
            return self._sorted_keys
        live_keys = scan.among(self._live_keys.during(call))
        # To count all keys in the range would be slow, so test whether the range reaches a key that is far enough.
        # `first` and `far` are indexes of `_sorted_keys`. A range begins at the later of its start and its prefix.
        first = bisect_left(self._sorted_keys, max(scan.start, scan.prefix), key=position)
        far = first + 2 * len(live_keys) + _NARROWING_MARGIN
        if far >= len(self._sorted_keys) or not scan.covers(self._sorted_keys[far]):
            return self._sorted_keys
        self.narrowed.add(f)
        return live_keys

    def _covered_keys(self, scan: Scan, sorted_keys: Sequence[Any]) -> list[Any]:
        """Return those of the keys that are within a range.

        Raises:
            HistoryError: all ranges together cover more than `RANGE_KEYS_MAX` keys.
        """
        keys = list(scan.among(sorted_keys))
        self._range_keys += len(keys)
        if self._range_keys > RANGE_KEYS_MAX:
            raise HistoryError(
                f"the ranges up to here cover more than {RANGE_KEYS_MAX:,} keys; record narrower ranges, or fewer"
            )
        return keys
