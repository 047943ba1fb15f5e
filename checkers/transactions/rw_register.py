"""Transactions that read and write registers: dependencies from unique values (the idea of Elle).

Theory of operation
    Every value is written once to a key, so who read it depends on who wrote it (wr). The order of the versions of a
    key is not in the reads, as it is with lists; it follows from what else the transactions did, with this key and
    with others, and where it does not follow all orders are tried (`checkers.transactions.violations`). A history is
    invalid only if none of them fits the model.

    Single reads can be wrong as in `checkers.transactions.list_append`. Where each version of a key was written by
    somebody who had read another of them, they are cyclic-versions.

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
    """What is particular of registers: how single reads can be wrong, and why a transaction comes before another."""

    write = "w"

    def __init__(self, everyone: Sequence[Transaction], versions: Versions, findings: Anomalies) -> None:
        self.everyone = everyone
        self.versions = versions
        self.findings = findings

    # -- single reads -----------------------------------------------------------------------------------------

    def look(self, place: int) -> None:
        """Note what is wrong with what a transaction read."""
        c, one = self.versions.columns, self.everyone[place]
        had: dict[int, int] = {}
        wrote: set[int] = set()
        reads = [value for f, _, value in one.ops if f == "r"]
        for op in range(c.op_start[place], c.op_start[place + 1]):
            number, version = c.op_key[op], c.op_at[op]
            if c.op_kind[op] != READ:
                had[number] = version
                wrote.add(version)
                continue
            value, key = reads.pop(0), c.keys[number]
            if number in had and had[number] != version:
                due = had[number]
                expected = "a value never written" if due == NO_WRITER else show_value(self.value(due))
                told = (
                    f"a transaction read key {key} as {show_value(value)}, but its own earlier operations "
                    f"imply {expected}"
                )
                self._note("internal", one, told)
            had[number] = version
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
        writer = self.everyone[self.versions.by[version]]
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
            told = (
                f"a transaction read {show_value(value)} from key {key}, an intermediate value that "
                "its writer overwrote in the same transaction"
            )
            self._note("G1b", one, told, writer)

    def look_at_keys(self) -> None:
        """Nothing is wrong with a key as a whole."""

    def _note(self, name: str, one: Transaction, sentence: str, other: Transaction | None = None) -> None:
        lines = [sentence, shown(one), *([shown(other)] if other is not None else [])]
        self.findings.add(name, one.call.complete.index, *lines)

    def value(self, version: int) -> Any:
        """The value that makes a version."""
        if version == INITIAL or version >= len(self.versions.columns.by):
            return self.versions.initial
        return self.versions.columns.value(self.everyone, version)

    # -- words ------------------------------------------------------------------------------------------------

    def reason(self, edge: Edge, earlier: str, later: str) -> str:
        """Why one transaction comes before another."""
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
        return show_value([value for f, of, value in self.everyone[place].ops if f == "w" and of == key][-1])
