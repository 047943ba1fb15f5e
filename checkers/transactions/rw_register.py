"""The rw-register checker: transactions read and write registers, and unique values reveal their dependencies.

As in Elle, each value is written to a key once, so a reader depends on the value's writer (wr). Unlike lists, registers
do not reveal their version order. It is inferred from the other dependencies, and where it stays open, all orders are
tried (`checkers.transactions.violations`). A history is invalid only if no order satisfies the model.

Individual reads can have the anomalies listed in `checkers.transactions.list_append`. There is one more,
cyclic-versions: several versions of a key form a cycle in which each writer first read the previous one.

The check is exact if the values written to a key are unique, and differ from the initial value (null, unless the
history gives one). Otherwise the verdict is ``unknown``.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.compiled.passes import INITIAL, NO_WRITER, READ
from splitbrain.checkers.history import History
from splitbrain.checkers.transactions import Anomalies, Transaction, show_value
from splitbrain.checkers.transactions.check import check_transactions
from splitbrain.checkers.transactions.columns import unwritten_values
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import WR, WW
from splitbrain.checkers.transactions.versions import Versions
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import reread

NAME = "rw-register"


def check_rw_register(
    history: History, *, model: str = "strict-serializable", allow: str = "", seconds: float = math.inf
) -> Verdict:
    """Check an rw-register history against a model; see `checkers.transactions.check.check_transactions`."""
    return check_transactions(history, model, NAME, Registers, allow, seconds)


class Registers:
    """The register-specific part of the check: it finds anomalous reads, and explains dependencies.

    Transactions, keys and versions (one for each write) are numbered as in `checkers.transactions.columns.Columns`.
    `txn_number` is an index into `transactions`, and `key_number` an index into the keys.
    """

    write = "w"

    def __init__(self, transactions: Sequence[Transaction], versions: Versions, findings: Anomalies) -> None:
        self.transactions = transactions
        self.versions = versions
        self.findings = findings

    # -- single reads -----------------------------------------------------------------------------------------

    def check_reads(self, txn_number: int) -> None:
        """Record the anomalies in the reads of the transaction with this number."""
        columns, transaction = self.versions.columns, self.transactions[txn_number]
        latest: dict[int, int] = {}  # for each key, the version that the transaction last read or wrote
        own_versions: set[int] = set()
        last_reads: dict[int, Any] = {}  # for each key that it has not written since, the value that it read
        read_values = [value for f, _, value in transaction.ops if f == "r"]
        for op in range(columns.op_start[txn_number], columns.op_start[txn_number + 1]):
            # For a read, the version may be `INITIAL`, or `NO_WRITER` if its value was never written.
            key_number, version = columns.op_key[op], columns.op_at[op]
            if columns.op_kind[op] != READ:
                latest[key_number] = version
                own_versions.add(version)
                last_reads.pop(key_number, None)
                continue
            value, key = read_values.pop(0), columns.keys[key_number]
            if key_number in latest and latest[key_number] != version:
                expected_version = latest[key_number]
                expected = (
                    "a value never written"
                    if expected_version == NO_WRITER
                    else show_value(self.value(expected_version, key))
                )
                message = (
                    f"a transaction read key {key} as {show_value(value)}, but its own earlier operations "
                    f"imply {expected}"
                )
                if key_number in last_reads:
                    message = reread(key, show_value(last_reads[key_number]), show_value(value))
                self._note("internal", transaction, message)
            latest[key_number], last_reads[key_number] = version, value
            if version not in own_versions:
                self._check_external_read(transaction, key, value, version)

    def _check_external_read(self, transaction: Transaction, key: Any, value: Any, version: int) -> None:
        """Check a read of a version that the transaction had not itself written before."""
        if version == INITIAL:
            return
        if version == NO_WRITER:
            self._note(
                "unexpected-element",
                transaction,
                f"a transaction read {show_value(value)} from key {key}, but no transaction wrote that value",
            )
            return
        writer = self.transactions[self.versions.writer_of[version]]
        if writer is transaction:
            self._note(
                "future-read",
                transaction,
                f"a transaction read {show_value(value)} from key {key} before writing it",
            )
        elif writer.call.status == "fail":
            self._note(
                "G1a",
                transaction,
                f"a transaction read {show_value(value)} from key {key}, but the transaction that "
                "wrote it failed",
                writer,
            )
        elif not self.versions.columns.is_last_write[version]:
            message = (
                f"a transaction read {show_value(value)} from key {key}, an intermediate value that "
                "its writer overwrote in the same transaction"
            )
            self._note("G1b", transaction, message, writer)

    def check_keys(self) -> None:
        """Do nothing: registers have no anomaly that concerns a whole key."""

    def _note(
        self, name: str, transaction: Transaction, message: str, other: Transaction | None = None
    ) -> None:
        others = [] if other is None else [other]
        self.findings.add_among(name, transaction.call.complete.index, message, transaction, *others)

    def value(self, version: int, key: Any = None) -> Any:
        """Return the value of a version."""
        # The initial versions of the keys are numbered after all written ones.
        if version == INITIAL or version >= len(self.versions.columns.writer_of):
            return unwritten_values(self.versions.initial, key)[-1]
        return self.versions.columns.value(self.transactions, version)

    # -- explanations -----------------------------------------------------------------------------------------

    def reason(self, edge: Edge, earlier: str, later: str) -> str:
        """Explain a dependency, given the names of its two transactions."""
        versions = self.versions
        key = versions.columns.keys[edge.key]
        if edge.kind == WR:
            return (
                f"{earlier} wrote {self._last_written(edge.first, edge.key)} to key {key}, which {later} read"
            )
        new_value = self._last_written(edge.second, edge.key)
        if edge.kind == WW:
            return (
                f"{earlier} wrote {self._last_written(edge.first, edge.key)} to key {key}, and {later} overwrote "
                f"it with {new_value}"
            )
        # An rw edge: the first transaction read a value that the second overwrote. It may have read the key several
        # times, so prefer a read that did not return the new value.
        reads = [
            show_value(self.value(version, key))
            for version in versions.reads[
                versions.read_start[edge.first] : versions.read_start[edge.first + 1]
            ]
            if versions.key_of[version] == edge.key
        ]
        old_value = next((value for value in reads if value != new_value), reads[0])
        return f"{earlier} read key {key} as {old_value}, and {later} overwrote it with {new_value}"

    def _last_written(self, txn_number: int, key_number: int) -> str:
        """Format the last value that a transaction wrote to a key."""
        key = self.versions.columns.keys[key_number]
        return show_value(
            [
                value
                for f, step_key, value in self.transactions[txn_number].ops
                if f == "w" and step_key == key
            ][-1]
        )
