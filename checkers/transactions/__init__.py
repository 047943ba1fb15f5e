"""The transactions of a history, their micro-operations, and the anomalies found among them.

This package checks transactions in the manner of Elle; `checkers.transactions.check` is its entry point. A `Call` is an
invocation together with its completion, and a *step* is a micro-operation.

Input rules
    1. A transaction is a call whose value is a list of steps ``[f, key, value]``, with ``f`` one of ``r``, ``append``
       and ``w`` (or Jepsen's ``:r`` and so on). The name of the call itself, usually ``txn``, is ignored.
    2. A single ``append``, ``read`` (or ``r``) or ``write`` (or ``w``) counts as a transaction of one step. The
       dependency graph of such a history checks linearizability in linear time. The written value is the argument,
       which the response need not repeat.
    3. The reads of an indeterminate transaction are unknown; its writes are its `attempted_steps`.
    4. Keys are compared like values (`checkers.history.values`): ``1`` and ``1.0`` are one key, while ``true`` and
       ``"1"`` are different keys. If the call itself has a key, each step's key becomes ``[call key, step key]``.
    5. Each value is written to a key only once, so that it identifies the write that a read observed. A client may
       write it again after a definite failure (`without_retried`).
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.checkers.history import DELETE_RANGE, SCAN, History, HistoryError
from splitbrain.checkers.history.calls import Call, attempted_steps, calls_of, completed_steps, hashable
from splitbrain.checkers.history.values import show
from splitbrain.checkers.verdict.figures import Figure

MicroOperation = tuple[str, Any, Any]  # f, key, value

#: The canonical name of each micro-operation, which may also occur as an operation of its own.
SINGLE = {"r": "r", "read": "r", "w": "w", "write": "w", "append": "append"}
EVIDENCE_LINES = 20  # the longest counterexample in a verdict
#: The suffix of `Verdict.cause` if a history breaks rule 5. Callers recognize them, and pass such a history on to
#: `checkers.workloads.repeated_values`.
NOT_UNIQUE = "must be unique"
_EXAMPLES_MAX = 3  # of each kind of anomaly
_STRING_CHARS_MAX = 40
#: Starts a string that stands for one of several writes of the same value. Unicode reserves it for internal use.
LABEL_MARK = "\ufdd0"


class OtherKey(msgspec.Struct, frozen=True):
    """A key that is neither an integer nor a string. It is compared as a value, and printed as JSON."""

    value: Hashable

    def __str__(self) -> str:
        return show(self.value)


class Transaction(msgspec.Struct, frozen=True, gc=False):
    """A call and its steps: those of the completion if it is ``ok``, else those that it attempted.

    Attributes:
        recorded: its steps before `checkers.transactions.rows` has rewritten them, if it has.
        blind_deletes: the positions of the deletes that may have found nothing.
        is_assumed: its outcome is unknown, but the check is to assume that it has committed, with these reads.
    """

    call: Call
    ops: tuple[MicroOperation, ...]
    recorded: tuple[MicroOperation, ...] = ()
    blind_deletes: frozenset[int] = frozenset()
    is_assumed: bool = False

    @property
    def committed(self) -> bool:
        """Whether the transaction is known to have committed."""
        return self.call.status == "ok"

    @property
    def has_results(self) -> bool:
        """Whether its reads are checked. It has then taken effect."""
        return self.call.status == "ok" or self.is_assumed


class TransactionHistory(History):
    """A history for whose events the checker takes these rewritten transactions."""

    #: Which of `SCAN` and `DELETE_RANGE` have left out keys; see `checkers.transactions.lifetimes`.
    narrowed: frozenset[str] = frozenset()

    def __init__(self, history: History, transactions: list[Transaction]) -> None:
        vars(self).update(vars(history))
        self.transactions = transactions


@dataclass(frozen=True, slots=True)
class Anomaly:
    """An instance of a phenomenon that some consistency model forbids.

    Attributes:
        name: its name in `checkers.transactions.isolation`.
        at: `Op.index` of the completion that reveals it.
        lines: a summary, followed by the details.
        figure: a drawing, if it is a cycle.
        proof: `Op.index` of the invocations of the transactions involved.
        summary: what is wrong, in one line; by default the first of `lines`.
    """

    name: str
    at: int
    lines: tuple[str, ...]
    figure: Figure | None = field(default=None, compare=False)
    proof: tuple[int, ...] = field(default=(), compare=False)
    summary: str = field(default="", compare=False)


@dataclass(slots=True)
class Anomalies:
    """The count and a few examples of each kind of anomaly."""

    examples: dict[str, list[Anomaly]] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)

    def add(self, name: str, at: int, *lines: str) -> None:
        """Record an anomaly that has no figure."""
        self.note(Anomaly(name, at, lines))

    def add_among(
        self,
        name: str,
        at: int,
        message: str,
        *transactions: Transaction,
        updates: Iterable[Transaction | None] = (),
    ) -> None:
        """Record an anomaly that these transactions show. `updates` wrote the values concerned, and join the proof."""
        proof = tuple(
            transaction.call.invoke.index for transaction in (*transactions, *updates) if transaction
        )
        self.note(Anomaly(name, at, (message, *map(shown, transactions)), proof=proof))

    def note(self, anomaly: Anomaly) -> None:
        """Count an anomaly, and keep it if its kind needs more examples."""
        self.counts[anomaly.name] = self.counts.get(anomaly.name, 0) + 1
        kept = self.examples.setdefault(anomaly.name, [])
        if len(kept) < _EXAMPLES_MAX:
            kept.append(anomaly)


def transactions_of(history: History) -> list[Transaction]:
    """All transactions, in the order of their invocations.

    Raises:
        HistoryError: an operation is not a transaction.
    """
    if isinstance(history, TransactionHistory):
        return history.transactions
    return [Transaction(call, ops_of(call, history)) for call in calls_of(history)]


def ops_of(call: Call, history: History, names: Mapping[str, str] = SINGLE) -> tuple[MicroOperation, ...]:
    """Return the micro-operations of a call; for an ``ok`` call, with the values that it read.

    Raises:
        HistoryError: the call is not a transaction.
    """
    if call.f in SINGLE:
        f = SINGLE[call.f]
        return (
            (f, canonical_key(call.key), call.result if f == "r" and call.status == "ok" else call.argument),
        )
    value = completed_steps(call) if call.status == "ok" else attempted_steps(call)
    if not isinstance(value, list | tuple):
        raise _not_a_transaction(call, value, history)
    ops = []
    for op in value:
        try:
            name = names[op[0]] if op[0] in names else names[op[0].removeprefix(":")]
            needs_value = name in SINGLE or (name == SCAN and call.status == "ok")
            _, key, argument = op if needs_value or len(op) != 2 else (*op, None)
        except (TypeError, ValueError, AttributeError, LookupError):
            raise _not_a_transaction(call, op, history) from None
        if name not in (SCAN, DELETE_RANGE):
            key = canonical_key(key if call.key is None else [call.key, key])
        ops.append((name, key, argument))
    return tuple(ops)


def canonical_key(key: Any) -> int | str | OtherKey:
    """Apply rule 4."""
    canonical = hashable(key)
    return canonical if type(canonical) is int or type(canonical) is str else OtherKey(canonical)


def _not_a_transaction(call: Call, value: Any, history: History) -> HistoryError:
    return HistoryError(
        f"{history.where(call.invoke.index)}: {call.f} of {show(hashable(value), 60)} is not a transaction: "
        'give a list of ["r", key, value], ["append", key, value] or ["w", key, value]'
    )


def without_retried(transactions: Sequence[Transaction]) -> list[Transaction]:
    """Remove failed writes that were retried, so that each value belongs to one attempt.

    A value belongs to the attempt that did not fail; if all attempts failed, to the first of them.
    """
    written = {
        (key, hashable(value))
        for transaction in transactions
        if transaction.call.status != "fail"
        for f, key, value in transaction.ops
        if f != "r"
    }
    result = []
    for transaction in transactions:
        if transaction.call.status == "fail":
            ops = []
            for f, key, value in transaction.ops:
                write = (key, hashable(value))
                if f == "r" or write not in written:
                    ops.append((f, key, value))
                if f != "r":
                    written.add(write)
            transaction = Transaction(transaction.call, tuple(ops), transaction.recorded)  # noqa: PLW2901 - replaced by its shortened copy
        result.append(transaction)
    return result


def shown(transaction: Transaction) -> str:
    """Format a transaction as one line: its indexes, its process and its steps."""
    ops = ", ".join(
        _shown_op(op, is_result_known=transaction.committed) for op in transaction.recorded or transaction.ops
    )
    node = f" on {transaction.call.complete.node}" if transaction.call.complete.node else ""
    state = "" if transaction.committed else f" ({transaction.call.status})"
    return f"{transaction.call.span} process {transaction.call.process}{node}{state}: {ops}"


def _shown_op(op: MicroOperation, *, is_result_known: bool) -> str:
    f, key, value = op
    if f in (SCAN, DELETE_RANGE):
        result = f" -> {show_value(value or [])}" if f == SCAN and is_result_known else ""
        return f"{f} {show_value(key) if key else 'all keys'}{result}"
    if f == "delete":
        return f"delete key {key}" + (" (not found)" if value is False else "")
    if f == "r":
        return f"read key {key}" + (f" -> {show_value(value)}" if is_result_known else "")
    return f"{'write' if f == 'w' else f} {show_value(value)} to key {key}"


def _is_label(value: Any) -> bool:
    return isinstance(value, str) and value.startswith(LABEL_MARK)


def show_value(value: Any) -> str:
    """Format a value for a message. A long list keeps its end, and a long string its beginning."""
    if isinstance(value, str):
        text = value if len(value) <= _STRING_CHARS_MAX else value[: _STRING_CHARS_MAX - 3] + "..."
        return text.removeprefix(LABEL_MARK) if _is_label(value) else show(text)
    if type(value) in (list, tuple) and len(value) <= 8 and any(map(_is_label, value)):
        return f"[{','.join(map(show_value, value))}]"
    if type(value) in (list, tuple) and len(value) > 8:
        return f"[... {', '.join(show_value(item) for item in value[-6:])}]"
    return show(hashable(value), 8 * _STRING_CHARS_MAX)
