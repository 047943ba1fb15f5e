"""Transactions of a history, their micro-operations, and the verdict that anomalies among them add up to.

Rules of this module
    1. A transaction is a call whose value is a list of micro-operations ``[f, key, value]``, with ``f`` one of ``r``,
       ``append`` and ``w`` (Jepsen's ``:r`` and so on too). Any ``f`` of the operation is taken (``txn`` in ours).
    2. Single operations count as transactions of one: ``append`` and ``read`` (or ``r``), ``write`` (or ``w``) of a
       key. Dependency graphs of such histories are a check of linearizability that takes linear time. What they write
       is the argument: an answer need not repeat it.
    3. What a lost transaction has read is not known; what it has written is known from its invocation.
    4. Keys are compared as values are (`checkers.history.values`): ``1`` and ``1.0`` are one key, ``true`` and
       ``"1"`` others.
       Where the operation has a key, as those of groups have, it is one of that.
    5. Each value is written to a key once, since a value says which write is seen. A client may write it again after a
       definite failure (`without_retried`).
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.history.calls import Call, calls_of, completed_steps, hashable
from splitbrain.checkers.history.values import show
from splitbrain.checkers.verdict.drawing import Figure

Micro = tuple[str, Any, Any]  # f, key, value

#: Operations that are transactions of one, and micro-operations.
SINGLE = {"r": "r", "read": "r", "w": "w", "write": "w", "append": "append"}
EVIDENCE_LINES = 20
#: The end of the cause of a verdict on a history that breaks rule 5; `checkers.workloads.repeated_values` takes those.
NOT_UNIQUE = "must be unique"
_EXAMPLES = 3
_CHARS = 40


class OtherKey(msgspec.Struct, frozen=True):
    """A key that is neither a number nor a word: compared as a value, and told as JSON."""

    value: Hashable

    def __str__(self) -> str:
        return show(self.value)


class Transaction(msgspec.Struct, frozen=True, gc=False):
    """A call and what it did: for an ``ok`` as it was answered, else as it was asked."""

    call: Call
    ops: tuple[Micro, ...]

    @property
    def committed(self) -> bool:
        """Whether it certainly happened."""
        return self.call.status == "ok"


@dataclass(frozen=True, slots=True)
class Anomaly:
    """Something that some consistency model rules out.

    Attributes:
        name: as `checkers.transactions.isolation` has it.
        at: `Op.index` of the completion by which it shows.
        lines: for people; the first is a sentence, the others go below it.
        figure: the same as a picture, if it is a cycle.
    """

    name: str
    at: int
    lines: tuple[str, ...]
    figure: Figure | None = field(default=None, compare=False)


@dataclass(slots=True)
class Anomalies:
    """Anomalies by name, of each at most some examples, and how many there are."""

    examples: dict[str, list[Anomaly]] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)

    def add(self, name: str, at: int, *lines: str) -> None:
        """Note an anomaly."""
        self.note(Anomaly(name, at, lines))

    def note(self, anomaly: Anomaly) -> None:
        """The same of one that is made."""
        self.counts[anomaly.name] = self.counts.get(anomaly.name, 0) + 1
        kept = self.examples.setdefault(anomaly.name, [])
        if len(kept) < _EXAMPLES:
            kept.append(anomaly)


def transactions_of(history: History) -> list[Transaction]:
    """All transactions, in the order of their invocations.

    Raises:
        HistoryError: an operation that is no transaction.
    """
    return [Transaction(call, ops_of(call, history)) for call in calls_of(history)]


def ops_of(call: Call, history: History) -> tuple[Micro, ...]:
    """What a call did, or was asked to do.

    Raises:
        HistoryError: it is no transaction.
    """
    if call.f in SINGLE:
        f = SINGLE[call.f]
        return ((f, _key(call.key), call.result if f == "r" and call.status == "ok" else call.argument),)
    value = completed_steps(call) if call.status == "ok" else call.argument
    if not isinstance(value, list | tuple):
        raise _no_transaction(call, value, history)
    ops = []
    for op in value:
        try:
            f, key, what = op
            name = SINGLE[f] if f in SINGLE else SINGLE[f.removeprefix(":")]
        except (TypeError, ValueError, AttributeError, KeyError):
            raise _no_transaction(call, op, history) from None
        ops.append((name, _key(key if call.key is None else [call.key, key]), what))
    return tuple(ops)


def _key(key: Any) -> int | str | OtherKey:
    known = hashable(key)
    return known if type(known) is int or type(known) is str else OtherKey(known)


def _no_transaction(call: Call, value: Any, history: History) -> HistoryError:
    return HistoryError(
        f"{history.where(call.invoke.index)}: {call.f} of {show(hashable(value), 60)} is not a transaction: "
        'give a list of ["r", key, value], ["append", key, value] or ["w", key, value]'
    )


def without_retried(everyone: Sequence[Transaction]) -> list[Transaction]:
    """The same without writes that certainly failed and were asked again, so that the value is of the last attempt."""
    taken = {
        (key, hashable(value))
        for one in everyone
        if one.call.status != "fail"
        for f, key, value in one.ops
        if f != "r"
    }
    left = []
    for one in everyone:
        if one.call.status == "fail":
            ops = []
            for f, key, value in one.ops:
                wrote = (key, hashable(value))
                if f == "r" or wrote not in taken:
                    ops.append((f, key, value))
                if f != "r":
                    taken.add(wrote)
            one = Transaction(one.call, tuple(ops))  # noqa: PLW2901 - the same one, shorter
        left.append(one)
    return left


def shown(transaction: Transaction) -> str:
    """A transaction in one line: where, whose, and what it did."""
    ops = ", ".join(_shown_op(op, known=transaction.committed) for op in transaction.ops)
    node = f" on {transaction.call.complete.node}" if transaction.call.complete.node else ""
    state = "" if transaction.committed else f" ({transaction.call.status})"
    return f"{transaction.call.span} process {transaction.call.process}{node}{state}: {ops}"


def _shown_op(op: Micro, *, known: bool) -> str:
    f, key, value = op
    if f == "r":
        return f"read key {key}" + (f" -> {show_value(value)}" if known else "")
    return f"{'write' if f == 'w' else f} {show_value(value)} to key {key}"


def show_value(value: Any) -> str:
    """A value for people; of a long list its end, of a long text its beginning."""
    if isinstance(value, str):
        return value if len(value) <= _CHARS else value[: _CHARS - 3] + "..."
    if type(value) in (list, tuple) and len(value) > 8:
        return f"[... {', '.join(show_value(one) for one in value[-6:])}]"
    return show(hashable(value), 8 * _CHARS)
