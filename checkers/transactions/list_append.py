"""Transactions that append to lists and read them: dependencies are read off the lists (the idea of Elle).

Theory of operation
    Every element is appended once, so a list that was read tells the order of all the versions before it: the
    longest list read of each key is the key's version order (Kingsbury and Alvaro, "Elle", VLDB 2020). From it:

    ww   the appender of an element             precedes  the appender of the next one
    wr   the appender of a list's last element  precedes  the reader of that list
    rw   the reader of a list                   precedes  the appender of the next element

    A committed element that no read contains follows the longest list. Elle omits this rule, which finds lost
    acknowledged writes. If several transactions appended such elements to a key, all their orders are tried
    (`checkers.transactions.violations`). An indeterminate transaction took effect, as a whole, if any of its elements
    was read.

    A single read is anomalous if it shows an element of a failed transaction (G1a), a state between two appends of one
    transaction (G1b), an order that contradicts another read or the appender's own order (incompatible-order), an
    element twice (duplicate-elements), or one that was never appended (unexpected-element). It must also agree with the
    transaction's earlier steps (internal), and not show its later ones (future-read). A committed append after an
    aborted one is a dirty-update.

Rules of this module
    1. The check is sound and complete if the elements of a key are unique. If the history appends an element twice, the
       verdict is ``unknown``.
"""

from __future__ import annotations

import itertools
import math
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.transactions import Anomalies, Transaction, show_value, shown
from splitbrain.checkers.transactions.check import check_transactions
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import WR, WW
from splitbrain.checkers.transactions.versions import Versions
from splitbrain.checkers.verdict import Verdict

NAME = "list-append"


def check_list_append(
    history: History, *, model: str = "strict-serializable", allow: str = "", seconds: float = math.inf
) -> Verdict:
    """Whether the history fits a consistency model; see `checkers.transactions.check.check_transactions`."""
    return check_transactions(history, model, NAME, Lists, allow, seconds)


class Lists:
    """Finds the anomalies of single reads of lists, and explains their dependencies."""

    write = "append"

    def __init__(self, transactions: Sequence[Transaction], versions: Versions, findings: Anomalies) -> None:
        self.transactions = transactions
        self.versions = versions
        self.findings = findings
        self._longest: dict[int, tuple[int, list[Any]]] = {}

    # -- single reads -----------------------------------------------------------------------------------------

    def check_reads(self, place: int) -> None:
        """Record the anomalies in a transaction's reads, and in the order of its appends."""
        one = self.transactions[place]
        self._own_order(place)
        if not one.committed:
            return
        known: dict[Any, list[Any]] = {}  # the whole list, once it has been read
        mine: dict[Any, list[Any]] = {}  # appends before the key's first read
        for at, (f, key, value) in enumerate(one.ops):
            if f == "append":
                (known if key in known else mine).setdefault(key, []).append(value)
                continue
            there = list(value or ())
            own = mine.get(key, [])
            if key in known:
                if there != known[key]:
                    self._internal(one, key, there, known[key], "must be ")
            elif own and there[-len(own) :] != own:
                self._internal(one, key, there, own, "must end in ")
            known[key] = list(there)
            later = {hashable(what) for g, of, what in one.ops[at:] if g == "append" and of == key}
            self._external(place, key, [hashable(element) for element in there], later)

    def _internal(self, one: Transaction, key: Any, there: list[Any], expected: list[Any], how: str) -> None:
        message = (
            f"a transaction read key {key} as {show_value(there)}, but after its own earlier operations the list "
            f"{how}{show_value(expected)}"
        )
        self._note("internal", one, message)

    def _external(self, place: int, key: Any, elements: list[Any], later: set[Any]) -> None:
        """Check a list that was read against the writers of its elements; `later` are the reader's later appends."""
        one = self.transactions[place]
        number = self._number(key)
        if len(set(elements)) != len(elements):
            again = next(e for n, e in enumerate(elements) if e in elements[:n])
            self._note(
                "duplicate-elements",
                one,
                f"a read of key {key} contains the element {show_value(again)} twice",
            )
        for element in elements:
            if element in later:
                self._note(
                    "future-read",
                    one,
                    f"a transaction read {show_value(element)} from key {key} before appending it",
                )
                continue
            by = self._writer(number, element)
            if by is None:
                self._note(
                    "unexpected-element",
                    one,
                    f"a transaction read {show_value(element)} from key {key}, but no transaction "
                    "appended that element",
                )
            elif by.call.status == "fail":
                message = (
                    f"a transaction read {show_value(element)} from key {key}, but the transaction that "
                    "appended it failed"
                )
                self._note("G1a", one, message, by)
        self._incompatible(place, key, number, elements)
        while elements and self._writer(number, elements[-1]) is one:
            elements = elements[:-1]
        by = self._writer(number, elements[-1]) if elements else None
        if by is not None:
            final = hashable(_appended(by, key)[-1])
            if final != elements[-1]:
                message = (
                    f"a read of key {key} ends with {show_value(elements[-1])}, but the transaction that appended it "
                    f"went on to append {show_value(final)}"
                )
                self._note("G1b", one, message, by)

    def _incompatible(self, place: int, key: Any, number: int, elements: list[Any]) -> None:
        longest, order = self.longest(number)
        if order[: len(elements)] != elements:
            one, other = self.transactions[place], self.transactions[longest]
            at = max(one.call.complete.index, other.call.complete.index)
            message = f"no order of the appends to key {key} explains both reads"
            self.findings.add("incompatible-order", at, message, shown(one), shown(other))

    def _own_order(self, place: int) -> None:
        """Check that the longest list has a prefix of the transaction's appends, in their order."""
        v, one = self.versions, self.transactions[place]
        for key in dict.fromkeys(of for f, of, _ in one.ops if f == "append"):
            number = self._number(key)
            row = v.row[v.row_start[number] : v.row_start[number + 1]]
            mine = [version for version in row if v.by[version] == place]
            if not mine:
                continue
            for first, second in itertools.pairwise(mine):
                if first > second:
                    self._displaced(key, number, one, first, f"before {show_value(self.value(second))}")
            for version in range(bisect_left(v.columns.by, place), max(mine)):
                if v.of[version] == number and version not in mine:
                    self._displaced(key, number, one, max(mine), f"without {show_value(self.value(version))}")
                    break

    def _displaced(self, key: Any, number: int, one: Transaction, version: int, where: str) -> None:
        longest = self.transactions[self.longest(number)[0]]
        reason = (
            "it was appended later"
            if where.startswith("before")
            else "the same transaction appended that element earlier"
        )
        message = (
            f"in a read of key {key}, {show_value(self.value(version))} appears {where}, although {reason}"
        )
        self.findings.add(
            "incompatible-order", longest.call.complete.index, message, shown(one), shown(longest)
        )

    def check_keys(self) -> None:
        """Record the first committed append that follows an aborted one, for each key."""
        for number, key in enumerate(self.versions.columns.keys):
            place = self.versions.longest[number]
            if place < 0 or not self.versions.anomalous[place]:
                continue
            aborted: Any = None
            for element in self.longest(number)[1]:
                by = self._writer(number, element)
                if by is not None and by.call.status == "fail":
                    aborted = element
                elif by is not None and aborted is not None:
                    message = (
                        f"in key {key}, the element {show_value(element)} follows {show_value(aborted)}, "
                        "which a failed transaction appended"
                    )
                    self._note("dirty-update", self.transactions[place], message, by)
                    break

    def _note(self, name: str, one: Transaction, message: str, other: Transaction | None = None) -> None:
        lines = [message, shown(one), *([shown(other)] if other is not None else [])]
        self.findings.add(name, one.call.complete.index, *lines)

    # -- writers of elements ------------------------------------------------------------------------------------

    def _number(self, key: Any) -> int:
        return self.versions.columns.number(key)

    def value(self, version: int) -> Any:
        """Return the element whose append created a version."""
        return self.versions.columns.value(self.transactions, version)

    def _writer(self, number: int, element: Any) -> Transaction | None:
        version = self.versions.columns.version(self.transactions, number, element)
        return None if version is None else self.transactions[self.versions.by[version]]

    def longest(self, number: int) -> tuple[int, list[Any]]:
        """Return the reader of a key's longest list, and that list."""
        if number not in self._longest:
            place = self.versions.longest[number]
            key = self.versions.columns.keys[number]
            self._longest[number] = place, max(_reads(self.transactions[place], key), key=len)
        return self._longest[number]

    # -- explanations -----------------------------------------------------------------------------------------

    def reason(self, edge: Edge, earlier: str, later: str) -> str:
        """Explain a dependency by the elements that prove it, given the names of its two transactions."""
        first, second = self.transactions[edge.first], self.transactions[edge.second]
        key = self.versions.columns.keys[edge.why]
        wrote, writes = _appended_by_canonical_form(first, key), _appended_by_canonical_form(second, key)
        if edge.kind == WW:
            one, other = self._neighbours(edge, wrote, writes)
            message = (
                f"{earlier} appended {show_value(one)} to key {key}, and {later} appended "
                f"{show_value(other)} after it"
            )
            return f"{message}{self._how_known(edge, one, other)}"
        if edge.kind == WR:
            seen = set().union(*_reads(second, key))
            last = next(value for element, value in reversed(wrote.items()) if element in seen)
            return f"{earlier} appended {show_value(last)} to key {key}, which {later} read"
        read, missing = next(
            (read, value)
            for read in _reads(first, key)
            for element, value in writes.items()
            if element not in read
        )
        if not read:
            return f"{earlier} found key {key} empty, so it missed the {show_value(missing)} that {later} appended"
        return (
            f"{earlier} read key {key} as {show_value(read)}, without the {show_value(missing)} that {later} "
            "appended"
        )

    def _how_known(self, edge: Edge, earlier: Any, later: Any) -> str:
        """Name the read that shows the order of two elements; "" if it is in one of the edge's transactions."""
        if self.versions.longest[edge.why] < 0:
            return ""
        place, order = self.longest(edge.why)
        span = self.transactions[place].call.span
        if later not in order:
            return f" (evidence: transaction {span} saw {show_value(earlier)} without {show_value(later)})"
        return "" if place in (edge.first, edge.second) else f" (transaction {span} read them in this order)"

    def _neighbours(self, edge: Edge, wrote: Mapping[Any, Any], writes: Mapping[Any, Any]) -> tuple[Any, Any]:
        """Return the closest pair of an element of `wrote` and a later one of `writes`."""
        order = self.longest(edge.why)[1] if self.versions.longest[edge.why] >= 0 else []
        last = None
        best: tuple[int, Any, Any] | None = None
        for place, element in enumerate(order):
            if element in wrote:
                last = place
            elif element in writes and last is not None and (best is None or place - last < best[0]):
                best = place - last, wrote[order[last]], writes[element]
        if best is not None:
            return best[1:]
        there = set(order)
        later = next((value for element, value in writes.items() if element not in there), None)
        return list(wrote.values())[-1] if last is None else wrote[order[last]], later


def _appended(one: Transaction, key: Any) -> list[Any]:
    return [value for f, of, value in one.ops if f == "append" and of == key]


def _appended_by_canonical_form(one: Transaction, key: Any) -> dict[Any, Any]:
    return {hashable(value): value for value in _appended(one, key)}


def _reads(one: Transaction, key: Any) -> list[list[Any]]:
    """Return the lists that a transaction read from a key, in canonical form."""
    return [[hashable(value) for value in seen or ()] for f, of, seen in one.ops if f == "r" and of == key]
