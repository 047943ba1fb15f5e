"""Transactions that read and write registers: dependencies from unique values (the idea of Elle).

Theory of operation
    Each value is written to a key once, so a reader depends on its writer (wr). Unlike lists, registers do not reveal
    their version order. It is inferred from the other dependencies, and where it stays open, all orders are tried
    (`checkers.transactions.violations`). A history is invalid only if none of them satisfies the model.

    Single reads have the anomalies of `checkers.transactions.list_append`. If the writer of each of several versions of
    a key had first read another of them, the anomaly is cyclic-versions.

Rules of this module
    1. Exact, provided that values are unique in a key and never the initial one (null, or what the history says);
       otherwise ``unknown``.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.compiled.passes import INITIAL, NO_WRITER, READ
from splitbrain.checkers.history import History
from splitbrain.checkers.transactions import Anomalies, Transaction, show_value, shown
from splitbrain.checkers.transactions.check import check_transactions
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import WR, WW
from splitbrain.checkers.transactions.versions import Versions
from splitbrain.checkers.verdict import Verdict

NAME = "rw-register"


def check_rw_register(
    history: History, *, model: str = "strict-serializable", allow: str = "", seconds: float = math.inf
) -> Verdict:
    """Whether the history fits a consistency model; see `checkers.transactions.check.check_transactions`."""
    return check_transactions(history, model, NAME, Registers, allow, seconds)


class Registers:
    """Finds the anomalies of single reads of registers, and explains their dependencies."""

    write = "w"

    def __init__(self, transactions: Sequence[Transaction], versions: Versions, findings: Anomalies) -> None:
        self.transactions = transactions
        self.versions = versions
        self.findings = findings

    # -- single reads -----------------------------------------------------------------------------------------

    def check_reads(self, place: int) -> None:
        """Record the anomalies in the reads of the transaction with this number."""
        c, one = self.versions.columns, self.transactions[place]
        latest: dict[int, int] = {}
        wrote: set[int] = set()
        reads = [value for f, _, value in one.ops if f == "r"]
        for op in range(c.op_start[place], c.op_start[place + 1]):
            number, version = c.op_key[op], c.op_at[op]
            if c.op_kind[op] != READ:
                latest[number] = version
                wrote.add(version)
                continue
            value, key = reads.pop(0), c.keys[number]
            if number in latest and latest[number] != version:
                due = latest[number]
                expected = "a value never written" if due == NO_WRITER else show_value(self.value(due))
                message = (
                    f"a transaction read key {key} as {show_value(value)}, but its own earlier operations "
                    f"imply {expected}"
                )
                self._note("internal", one, message)
            latest[number] = version
            if version not in wrote:
                self._external(one, key, value, version)

    def _external(self, one: Transaction, key: Any, value: Any, version: int) -> None:
        if version == INITIAL:
            return
        if version == NO_WRITER:
            self._note(
                "unexpected-element",
                one,
                f"a transaction read {show_value(value)} from key {key}, but no transaction wrote that value",
            )
            return
        writer = self.transactions[self.versions.by[version]]
        if writer is one:
            self._note(
                "future-read", one, f"a transaction read {show_value(value)} from key {key} before writing it"
            )
        elif writer.call.status == "fail":
            self._note(
                "G1a",
                one,
                f"a transaction read {show_value(value)} from key {key}, but the transaction that "
                "wrote it failed",
                writer,
            )
        elif not self.versions.columns.last[version]:
            message = (
                f"a transaction read {show_value(value)} from key {key}, an intermediate value that "
                "its writer overwrote in the same transaction"
            )
            self._note("G1b", one, message, writer)

    def check_keys(self) -> None:
        """Do nothing: registers have no anomaly that concerns a whole key."""

    def _note(self, name: str, one: Transaction, message: str, other: Transaction | None = None) -> None:
        lines = [message, shown(one), *([shown(other)] if other is not None else [])]
        self.findings.add(name, one.call.complete.index, *lines)

    def value(self, version: int) -> Any:
        """Return the value of a version."""
        if version == INITIAL or version >= len(self.versions.columns.by):
            return self.versions.initial
        return self.versions.columns.value(self.transactions, version)

    # -- explanations -----------------------------------------------------------------------------------------

    def reason(self, edge: Edge, earlier: str, later: str) -> str:
        """Explain a dependency, given the names of its two transactions."""
        v = self.versions
        key = v.columns.keys[edge.why]
        if edge.kind == WR:
            return f"{earlier} wrote {self._written(edge.first, edge.why)} to key {key}, which {later} read"
        writes = self._written(edge.second, edge.why)
        if edge.kind == WW:
            return (
                f"{earlier} wrote {self._written(edge.first, edge.why)} to key {key}, and {later} overwrote "
                f"it with {writes}"
            )
        reads = [
            show_value(self.value(version))
            for version in v.reads[v.read_start[edge.first] : v.read_start[edge.first + 1]]
            if v.of[version] == edge.why
        ]
        read = next((value for value in reads if value != writes), reads[0])
        return f"{earlier} read key {key} as {read}, and {later} overwrote it with {writes}"

    def _written(self, place: int, number: int) -> str:
        key = self.versions.columns.keys[number]
        return show_value(
            [value for f, of, value in self.transactions[place].ops if f == "w" and of == key][-1]
        )
