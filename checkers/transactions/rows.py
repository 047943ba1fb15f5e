"""Rewrites deletes, ranges and initial rows as reads and writes of single keys, for the dependency graph.

Rules
    1. A scan reads each key within its bounds that the history ever writes or starts with. One that it omits is null.
    2. A delete writes null. It may report whether it found its key: with false it only reads null.
    3. A *blind* delete may have found nothing, which in SQL conflicts with no other write. A delete of a range is a
       blind delete of each of its keys.
    4. An operation outside a transaction is a transaction of one step. So is each key of a scan that is not atomic.

Which delete a read of null has seen, and what a blind delete did, is left to `checkers.workloads.repeated_values`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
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
    step_name,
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
    transactions_of,
)

#: The keys in all ranges together. Each costs about 200 bytes.
RANGE_KEYS_MAX = 10_000_000
_NO_INITIAL = "a list without its initial elements"
_RANGES = (SCAN, DELETE_RANGE)


def with_single_keys(history: History, *, sees_phantoms: bool = True) -> History:
    """Apply the rules, if the history needs any. Without `sees_phantoms`, a scan reads only the keys that it lists.

    Raises:
        HistoryError: an operation or a range is malformed.
    """
    if isinstance(history, TransactionHistory) or not (
        isinstance(history.initial, Mapping) or _has_further_steps(history)
    ):
        return history
    with collector_paused():
        recorded = [_transaction(call, history) for call in calls_of(as_scans(history))]
        rewriter = _Rewriter(history, recorded, sees_phantoms=sees_phantoms)
        rewritten = TransactionHistory(history, [part for one in recorded for part in rewriter.parts_of(one)])
    rewritten.initial = history.initial if rewriter.rows is None else rewriter.rows
    return rewritten


def without_initial_elements(history: History) -> History:
    """Let the lists of a result of `with_single_keys` start empty. A read that lacks a row's elements stays wrong."""
    rows = history.initial
    if not (isinstance(history, TransactionHistory) and isinstance(rows, InitialRows)):
        return history

    def appended(key: Any, result: Any) -> Any:
        initial: Any = rows.of(key)
        if not initial or not isinstance(result, list | tuple | None):
            return result
        return (
            result[len(initial) :]
            if result and hashable(result[: len(initial)]) == initial
            else [_NO_INITIAL]
        )

    def rewritten(one: Transaction) -> Transaction:
        ops = tuple((f, key, appended(key, value) if f == "r" else value) for f, key, value in one.ops)
        return replace(one, ops=ops, recorded=one.recorded or one.ops) if one.committed else one

    emptied = TransactionHistory(history, [*map(rewritten, history.transactions)])
    emptied.initial = None
    return emptied


def has_ranges(history: History) -> bool:
    """Whether a result of `with_single_keys` had a scan."""
    transactions = history.transactions if isinstance(history, TransactionHistory) else ()
    return any(f == SCAN for transaction in transactions for f, _, _ in transaction.recorded)


def why_writes_are_unknown(history: History, anomalies: Mapping[str, int]) -> str:
    """Explain that values without a writer may come from indeterminate transactions; "" if they cannot.

    That is so if the history invokes writes with null in place of a value that is computed later.
    """
    if anomalies.keys() != {"unexpected-element"}:
        return ""
    transactions = transactions_of(history)
    invoked = (one.call for one in transactions if one.committed and is_transaction(one.call.argument))
    if not any(map(_has_null_write, (call.argument for call in invoked if not _has_null_write(call.result)))):
        return ""
    lost = next(
        (
            one
            for one in transactions
            if one.call.status == "info" and _has_null_write(one.recorded or one.ops)
        ),
        None,
    )
    return (
        ""
        if lost is None
        else (
            f"a value has no recorded writer, but the transaction {lost.call.span} may have committed one "
            "that it did not record; record each write before the commit, as recorder.transaction() does"
        )
    )


def _has_null_write(steps: Any) -> bool:
    return is_transaction(steps) and any(step_name(step) == "w" and step[-1] is None for step in steps)


def _has_further_steps(history: History) -> bool:
    if not history.client_fs().isdisjoint(STATEMENTS.keys() - SINGLE.keys()):
        return True
    lists = (op.value for op in history.samples if op.f not in SINGLE and is_transaction(op.value))
    return any(step[0].removeprefix(":") not in SINGLE for steps in lists for step in steps)


def steps_of_statement(call: Call) -> list[MicroOperation]:
    """Return the steps of an operation that is one of `STATEMENTS`.

    Raises:
        HistoryError: it has no such steps.
    """
    f, result = STATEMENTS[call.f], call.result if call.status == "ok" else None
    if f in _RANGES:
        bounds = argument_of(call.invoke, call.complete)
        if bounds is not None and not isinstance(bounds, Mapping):
            raise HistoryError(
                f"the {call.f} has the argument {show(hashable(bounds), 40)}; record a map of bounds"
            )
        target = bounds if call.key is None else {"key": call.key, **bounds} if bounds else call.key
        return [(f, target, result if f == SCAN else None)]
    if f != "cas":
        value = result if f == "r" else call.argument
        return [(f, call.key, (False if result is False else None) if f == "delete" else value)]
    is_refused = call.status == "fail" and is_mismatch(call.complete, bare=False)
    if is_refused or not isinstance(call.argument, list | tuple) or len(call.argument) != 2:
        raise HistoryError(
            "the check of transactions cannot use this cas; record the value that it found as a read"
        )
    return [("r", call.key, call.argument[0]), ("w", call.key, call.argument[1])]


def _transaction(call: Call, history: History) -> Transaction:
    if call.f not in STATEMENTS or (
        call.f not in SINGLE and call.key is None and is_transaction(call.argument)
    ):
        return Transaction(call, ops_of(call, history, STEP_NAMES))
    try:
        steps = steps_of_statement(call)
    except HistoryError as error:
        raise HistoryError(f"{history.where(call.invoke.index)}: {error}") from None
    return Transaction(
        call, tuple((f, key if f in _RANGES else canonical_key(key), value) for f, key, value in steps)
    )


class _Rewriter:
    """The keys of one history."""

    def __init__(self, history: History, recorded: Sequence[Transaction], *, sees_phantoms: bool) -> None:
        self._history, self._sees_phantoms = history, sees_phantoms
        steps = [step for transaction in recorded for step in transaction.ops]
        self.rows: InitialRows | None = initial_rows(
            history.initial, (value for f, _, value in steps if f == "r")
        )
        self._further_processes = count(1 + max((one.call.process for one in recorded), default=0))
        self._range_keys = 0
        if ranges := [target for f, target, _ in steps if f in _RANGES]:
            try:
                self._has_integers = has_integer_keys(
                    {key for f, key, _ in steps if f not in _RANGES}, ranges
                )
            except HistoryError as error:
                raise HistoryError(f"{history.source or 'history'}: {error}") from None
            keys = {key for f, key, _ in steps if f in ("w", "append")}
            keys.update(map(as_integer, self.rows or ()) if self._has_integers else self.rows or ())
            self._keys = sorted(keys, key=position)

    def parts_of(self, recorded: Transaction) -> Iterator[Transaction]:
        """Yield the rewritten transaction, or those of rule 4."""
        call = recorded.call
        try:
            whole = self._rewritten(recorded)
        except HistoryError as error:
            raise HistoryError(f"{self._history.where(call.invoke.index)}: {error}") from None
        if (
            call.f == SCAN
            and self._history.ignored & {ATOMIC, NON_ATOMIC} == {NON_ATOMIC}
            and len(whole.ops) > 1
        ):
            for op in whole.ops:
                yield replace(whole, call=replace(call, process=next(self._further_processes)), ops=(op,))
        else:
            yield whole

    def _rewritten(self, recorded: Transaction) -> Transaction:
        if all(f in SINGLE for f, _, _ in recorded.ops):
            return recorded
        ops: list[MicroOperation] = []
        blind: dict[Any, int] = {}  # the position of each key's blind delete
        known_values: dict[Any, Any] = {}
        deleted = set()
        for f, key, value in self._single_steps(recorded):
            if key in deleted and value is None:  # it has found its own delete
                continue
            if f == "delete":
                deleted.add(key)
                if known_values.get(key) is None and recorded.committed:
                    blind[key] = len(ops)
            elif f != "r":
                deleted.discard(key)
                blind.pop(key, None)
            known_values[key] = value
            ops.append(("w" if f == "delete" else f, key, value))
        return Transaction(recorded.call, tuple(ops), recorded.ops, frozenset(blind.values()))

    def _single_steps(self, recorded: Transaction) -> Iterator[MicroOperation]:
        for f, target, value in recorded.ops:
            if f == DELETE_RANGE:
                yield from (("delete", key, None) for key in self._among(self._scan(f, target, None)))
            elif f == SCAN:
                yield from self._reads(self._scan(f, target, value)) if recorded.committed else ()
            elif f == "delete":
                if isinstance(value, bool):
                    yield "r", target, PRESENT if value else None
                if value is not False:
                    yield f, target, None
            else:
                yield f, target, value

    def _scan(self, f: str, target: Any, result: Any) -> Scan:
        if isinstance(target, list | tuple) and len(target) == 2:
            target = {"start": target[0], "end": target[1]}
        bounds = dict(target) if isinstance(target, Mapping) else {"key": target}
        return scan_of(f, bounds.pop("key", None), bounds, result, has_integers=self._has_integers)

    def _reads(self, scan: Scan) -> Iterator[MicroOperation]:
        if self._sees_phantoms or scan.keys is not None:
            yield from (("r", key, None) for key in self._among(scan) if key not in scan.listed)
        yield from (
            ("r", key, value if scan.covers(key) else OUTSIDE_BOUNDS) for key, value in scan.listed.items()
        )

    def _among(self, scan: Scan) -> list[Any]:
        keys = list(scan.among(self._keys))
        self._range_keys += len(keys)
        if self._range_keys > RANGE_KEYS_MAX:
            raise HistoryError(
                f"the ranges up to here cover more than {RANGE_KEYS_MAX:,} keys; record narrower ranges, or fewer"
            )
        return keys
