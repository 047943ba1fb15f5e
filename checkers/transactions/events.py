"""The fast path for reading transactions: straight from a history's event columns, without an object for each.

A large history is held as arrays of integers (`checkers.compiled.events`), in which each key and value is a *code*.
`Pairs` matches its invocations with their completions. `checkers.transactions.columns.columns_of` is the general path,
which gives the same result from `Transaction` objects.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.compiled.events import STEP_APPEND, STEP_WRITE
from splitbrain.checkers.compiled.pairing import Pairs, is_scalar
from splitbrain.checkers.compiled.transactions import TransactionColumns
from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import Call
from splitbrain.checkers.history.events import pairs_of
from splitbrain.checkers.transactions import SINGLE, Transaction, ops_of
from splitbrain.checkers.transactions.columns import Columns


class LazyTransactions(Sequence[Transaction]):
    """The transactions of a history, each created on first access."""

    def __init__(self, history: History, pairs: Pairs) -> None:
        self._history = history
        self._pairs = pairs
        self._invocations, self._completions = pairs.invocation.column(), pairs.completion.column()
        self._cache: dict[int, Transaction] = {}

    def __len__(self) -> int:
        return len(self._invocations)

    def __getitem__(self, number: Any) -> Any:
        if number not in self._cache:
            self._cache[number] = self._make(self._invocations[number], self._completions[number])
        return self._cache[number]

    def _make(self, start: int, end: int) -> Transaction:
        """Create a transaction from the positions of its two events; `end` is -1 if it never completed."""
        invocation = self._history.lines[start]
        completion = invocation if end < 0 else self._history.lines[end]
        status: Any = "info" if end < 0 else completion.type
        ret = None if status == "info" else self._pairs.rank(end)  # a rank is a position in real-time order
        call = Call(
            int(invocation.process), invocation.f, invocation.key, invocation.value, completion.value, status,
            self._pairs.rank(start), ret, invocation, completion,
        )  # fmt: skip
        return Transaction(call, ops_of(call, self._history))


def from_events(history: History, write: str) -> tuple[LazyTransactions, Columns] | None:
    """Return the transactions and their columns; None if the history needs the general path.

    `write` is the micro-operation that writes: ``append`` for lists, ``w`` for registers.
    """
    has_only_transactions = history.client_fs().isdisjoint(SINGLE)  # no bare read, write or append
    pairs = pairs_of(history) if has_only_transactions else None
    if pairs is None:
        return None
    table = pairs.table  # the event columns, which also translate between values and codes
    initial_code = table.code(history.initial if write == "w" else None, 0)
    builder = TransactionColumns(table, STEP_WRITE if write == "w" else STEP_APPEND, initial_code)
    # `fill` adds all transactions, and returns False if it cannot encode one.
    if not is_scalar(initial_code) or not builder.fill(pairs):
        return None
    column_names = (
        "status",
        "call",
        "ret",
        "process",
        "op_start",
        "op_kind",
        "op_key",
        "op_at",
        "op_size",
        "elements",
    )
    columns = Columns(
        **{name: getattr(builder, name).column() for name in (*column_names, "writer_of", "is_last_write")},
        # A `Numbering` numbers pairs: (key number, value code) for `versions`, and (0, key code) for `keys`.
        key_of=builder.versions.first.column(),
        keys=[table.decode_value(code) for code in builder.keys.second.column()],
    )
    return LazyTransactions(history, pairs), columns
