"""The list-append checker: transactions append to lists and read them, and the lists reveal their dependencies.

Every element is appended once, so a list shows the order of all earlier versions. The longest list read from a key is
therefore that key's version order (Kingsbury and Alvaro, "Elle", VLDB 2020). It gives these dependencies:

    ww   the appender of an element             precedes  the appender of the next one
    wr   the appender of a list's last element  precedes  the reader of that list
    rw   the reader of a list                   precedes  the appender of the next element

A committed element that no read contains follows the longest list. Elle omits this rule, which finds lost
acknowledged writes. If several transactions appended such elements to a key, all their orders are tried
(`checkers.transactions.violations`). An indeterminate transaction took effect, as a whole, if any of its elements was
read.

A read is anomalous by itself if it:

    G1a                  shows an element of a failed transaction
    G1b                  shows a state between two appends of one transaction
    incompatible-order   contradicts the order in another read, or the order of one transaction's appends
    duplicate-elements   shows an element twice
    unexpected-element   shows an element that was never appended
    internal             disagrees with the earlier steps of its own transaction
    future-read          shows a later append of its own transaction
    dirty-update         shows a committed append after an aborted one

The check is sound and complete if the elements of a key are unique. If the history appends an element twice, the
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
from splitbrain.checkers.transactions import Anomalies, Transaction, show_value
from splitbrain.checkers.transactions.check import check_transactions
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import WR, WW
from splitbrain.checkers.transactions.versions import Versions
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import reread

NAME = "list-append"


def check_list_append(
    history: History, *, model: str = "strict-serializable", allow: str = "", seconds: float = math.inf
) -> Verdict:
    """Check a list-append history against a model; see `checkers.transactions.check.check_transactions`."""
    return check_transactions(history, model, NAME, Lists, allow, seconds)


class Lists:
    """The list-specific part of the check: it finds anomalous reads, and explains dependencies.

    Transactions, keys and versions (one for each append) are numbered as in `checkers.transactions.columns.Columns`.
    `txn_number` is an index into `transactions`, and `key_number` an index into the keys. `versions.longest` gives the
    transaction that read each key's longest list, or -1 if there is none. Elements are compared in *canonical form*,
    the result of `hashable`.
    """

    write = "append"

    def __init__(self, transactions: Sequence[Transaction], versions: Versions, findings: Anomalies) -> None:
        self.transactions = transactions
        self.versions = versions
        self.findings = findings
        self._longest: dict[int, tuple[int, list[Any]]] = {}

    # -- single reads -----------------------------------------------------------------------------------------

    def check_reads(self, txn_number: int) -> None:
        """Record the anomalies in a transaction's reads, and in the order of its appends."""
        transaction = self.transactions[txn_number]
        self._check_append_order(txn_number)
        if not transaction.committed:
            return
        full_lists: dict[Any, list[Any]] = {}  # the whole list, once it has been read
        own_appends: dict[Any, list[Any]] = {}  # appends before the key's first read
        last_reads: dict[Any, list[Any]] = {}
        for step, (f, key, value) in enumerate(transaction.ops):
            if f == "append":
                (full_lists if key in full_lists else own_appends).setdefault(key, []).append(value)
                continue
            observed = list(value or ())
            own = own_appends.get(key, [])
            if key in full_lists:
                if observed != full_lists[key] == last_reads[key]:
                    message = reread(key, show_value(last_reads[key]), show_value(observed))
                    self._note("internal", transaction, message)
                elif observed != full_lists[key]:
                    self._note_internal(transaction, key, observed, full_lists[key], "must be ")
            elif own and observed[-len(own) :] != own:
                self._note_internal(transaction, key, observed, own, "must end in ")
            full_lists[key], last_reads[key] = list(observed), observed
            later_appends = {
                hashable(step_value)
                for step_f, step_key, step_value in transaction.ops[step:]
                if step_f == "append" and step_key == key
            }
            self._check_elements(txn_number, key, [hashable(element) for element in observed], later_appends)

    def _note_internal(
        self, transaction: Transaction, key: Any, observed: list[Any], expected: list[Any], relation: str
    ) -> None:
        message = (
            f"a transaction read key {key} as {show_value(observed)}, but after its own earlier operations the list "
            f"{relation}{show_value(expected)}"
        )
        self._note("internal", transaction, message)

    def _check_elements(
        self, txn_number: int, key: Any, elements: list[Any], later_appends: set[Any]
    ) -> None:
        """Check a list that was read against the writers of its elements, and the reader's own later appends."""
        transaction = self.transactions[txn_number]
        key_number = self._key_number(key)
        if len(set(elements)) != len(elements):
            duplicate = next(e for n, e in enumerate(elements) if e in elements[:n])
            self._note(
                "duplicate-elements",
                transaction,
                f"a read of key {key} contains the element {show_value(duplicate)} twice",
                self._writer(key_number, duplicate),
            )
        for element in elements:
            if element in later_appends:
                self._note(
                    "future-read",
                    transaction,
                    f"a transaction read {show_value(element)} from key {key} before appending it",
                )
                continue
            writer = self._writer(key_number, element)
            if writer is None:
                self._note(
                    "unexpected-element",
                    transaction,
                    f"a transaction read {show_value(element)} from key {key}, but no transaction "
                    "appended that element",
                )
            elif writer.call.status == "fail":
                message = (
                    f"a transaction read {show_value(element)} from key {key}, but the transaction that "
                    "appended it failed"
                )
                self._note("G1a", transaction, message, writer)
        self._check_prefix(txn_number, key, key_number, elements)
        # G1b: ignoring the reader's own appends, the list must end with its last writer's final append to the key.
        while elements and self._writer(key_number, elements[-1]) is transaction:
            elements = elements[:-1]
        writer = self._writer(key_number, elements[-1]) if elements else None
        if writer is not None:
            final = hashable(_appended(writer, key)[-1])
            if final != elements[-1]:
                message = (
                    f"a read of key {key} ends with {show_value(elements[-1])}, but the transaction that appended it "
                    f"went on to append {show_value(final)}"
                )
                self._note("G1b", transaction, message, writer)

    def _check_prefix(self, txn_number: int, key: Any, key_number: int, elements: list[Any]) -> None:
        """Record an anomaly if the list that was read is not a prefix of the key's longest list."""
        longest_reader, longest_list = self.longest(key_number)
        if longest_list[: len(elements)] != elements:
            transaction, other = self.transactions[txn_number], self.transactions[longest_reader]
            at = max(transaction.call.complete.index, other.call.complete.index)
            message = f"no order of the appends to key {key} explains both reads"
            differing = next(
                (pair for pair in zip(elements, longest_list, strict=False) if pair[0] != pair[1]), ()
            )
            writers = [self._writer(key_number, element) for element in differing]
            self.findings.add_among("incompatible-order", at, message, transaction, other, updates=writers)

    def _check_append_order(self, txn_number: int) -> None:
        """Check that each key's longest list contains the transaction's appends in order, and skips none of them.

        A transaction's versions are numbered in the order of its appends. A key's *row* holds the versions in its
        longest list.
        """
        versions, transaction = self.versions, self.transactions[txn_number]
        for key in dict.fromkeys(step_key for f, step_key, _ in transaction.ops if f == "append"):
            key_number = self._key_number(key)
            row = versions.row[versions.row_start[key_number] : versions.row_start[key_number + 1]]
            own_versions = [version for version in row if versions.writer_of[version] == txn_number]
            if not own_versions:
                continue
            for first, second in itertools.pairwise(own_versions):
                if first > second:
                    self._note_displaced(
                        key, key_number, transaction, first, f"before {show_value(self.value(second))}"
                    )
            # Look for an append that the row skips, from the transaction's first version to its last in the row.
            first_own_version = bisect_left(versions.columns.writer_of, txn_number)
            for version in range(first_own_version, max(own_versions)):
                if versions.key_of[version] == key_number and version not in own_versions:
                    self._note_displaced(
                        key,
                        key_number,
                        transaction,
                        max(own_versions),
                        f"without {show_value(self.value(version))}",
                    )
                    break

    def _note_displaced(
        self, key: Any, key_number: int, transaction: Transaction, version: int, where: str
    ) -> None:
        """Record that an append is out of place in the longest list; `where` is "before X" or "without X"."""
        longest_reader = self.transactions[self.longest(key_number)[0]]
        reason = (
            "it was appended later"
            if where.startswith("before")
            else "the same transaction appended that element earlier"
        )
        message = (
            f"in a read of key {key}, {show_value(self.value(version))} appears {where}, although {reason}"
        )
        self.findings.add_among(
            "incompatible-order", longest_reader.call.complete.index, message, transaction, longest_reader
        )

    def check_keys(self) -> None:
        """Record the first committed append that follows an aborted one, for each key."""
        for key_number, key in enumerate(self.versions.columns.keys):
            txn_number = self.versions.longest[key_number]
            # If the longest list had an aborted element, its reader would have been flagged as anomalous.
            if txn_number < 0 or not self.versions.anomalous[txn_number]:
                continue
            aborted: Any = None
            for element in self.longest(key_number)[1]:
                writer = self._writer(key_number, element)
                if writer is not None and writer.call.status == "fail":
                    aborted = element
                elif writer is not None and aborted is not None:
                    message = (
                        f"in key {key}, the element {show_value(element)} follows {show_value(aborted)}, "
                        "which a failed transaction appended"
                    )
                    reader = self.transactions[txn_number]
                    self.findings.add_among(
                        "dirty-update",
                        reader.call.complete.index,
                        message,
                        reader,
                        writer,
                        updates=[self._writer(key_number, aborted)],
                    )
                    break

    def _note(
        self, name: str, transaction: Transaction, message: str, other: Transaction | None = None
    ) -> None:
        others = [] if other is None else [other]
        self.findings.add_among(name, transaction.call.complete.index, message, transaction, *others)

    # -- writers of elements ------------------------------------------------------------------------------------

    def _key_number(self, key: Any) -> int:
        return self.versions.columns.number(key)

    def value(self, version: int) -> Any:
        """Return the element whose append created a version."""
        return self.versions.columns.value(self.transactions, version)

    def _writer(self, key_number: int, element: Any) -> Transaction | None:
        version = self.versions.columns.version(self.transactions, key_number, element)
        return None if version is None else self.transactions[self.versions.writer_of[version]]

    def longest(self, key_number: int) -> tuple[int, list[Any]]:
        """Return the reader of a key's longest list, and that list."""
        if key_number not in self._longest:
            txn_number = self.versions.longest[key_number]
            key = self.versions.columns.keys[key_number]
            self._longest[key_number] = txn_number, max(_reads(self.transactions[txn_number], key), key=len)
        return self._longest[key_number]

    # -- explanations -----------------------------------------------------------------------------------------

    def reason(self, edge: Edge, earlier: str, later: str) -> str:
        """Explain a dependency by the elements that prove it, given the names of its two transactions."""
        first, second = self.transactions[edge.first], self.transactions[edge.second]
        key = self.versions.columns.keys[edge.key]
        first_appends, second_appends = (
            _appended_by_canonical_form(first, key),
            _appended_by_canonical_form(second, key),
        )
        if edge.kind == WW:
            first_element, second_element = self._closest_pair(edge, first_appends, second_appends)
            message = (
                f"{earlier} appended {show_value(first_element)} to key {key}, and {later} appended "
                f"{show_value(second_element)} after it"
            )
            return f"{message}{self._order_evidence(edge, first_element, second_element)}"
        if edge.kind == WR:
            seen = set().union(*_reads(second, key))
            last = next(value for element, value in reversed(first_appends.items()) if element in seen)
            return f"{earlier} appended {show_value(last)} to key {key}, which {later} read"
        # An rw edge: the first transaction read a list that lacks an append of the second.
        read, missing = next(
            (read, value)
            for read in _reads(first, key)
            for element, value in second_appends.items()
            if element not in read
        )
        if not read:
            return f"{earlier} found key {key} empty, so it missed the {show_value(missing)} that {later} appended"
        return (
            f"{earlier} read key {key} as {show_value(read)}, without the {show_value(missing)} that {later} "
            "appended"
        )

    def _order_evidence(self, edge: Edge, earlier: Any, later: Any) -> str:
        """Name the read that shows the order of two elements; "" if it is in one of the edge's transactions."""
        if self.versions.longest[edge.key] < 0:
            return ""
        txn_number, order = self.longest(edge.key)
        span = self.transactions[txn_number].call.span
        if later not in order:
            return f" (evidence: transaction {span} saw {show_value(earlier)} without {show_value(later)})"
        return (
            ""
            if txn_number in (edge.first, edge.second)
            else f" (transaction {span} read them in this order)"
        )

    def _closest_pair(
        self, edge: Edge, first_appends: Mapping[Any, Any], second_appends: Mapping[Any, Any]
    ) -> tuple[Any, Any]:
        """Return the closest pair of an element of `first_appends` and a later one of `second_appends`.

        Distance is measured in the key's longest list. If that list has no such pair, the second element is one that
        was never read, and so follows the whole list.
        """
        longest_list = self.longest(edge.key)[1] if self.versions.longest[edge.key] >= 0 else []
        first_position = None  # of the latest element of `first_appends` so far
        closest: tuple[int, Any, Any] | None = None  # (distance, earlier element, later element)
        for position, element in enumerate(longest_list):
            if element in first_appends:
                first_position = position
            elif (
                element in second_appends
                and first_position is not None
                and (closest is None or position - first_position < closest[0])
            ):
                closest = (
                    position - first_position,
                    first_appends[longest_list[first_position]],
                    second_appends[element],
                )
        if closest is not None:
            return closest[1:]
        observed = set(longest_list)
        later = next((value for element, value in second_appends.items() if element not in observed), None)
        if first_position is None:
            return list(first_appends.values())[-1], later
        return first_appends[longest_list[first_position]], later


def _appended(transaction: Transaction, key: Any) -> list[Any]:
    return [value for f, step_key, value in transaction.ops if f == "append" and step_key == key]


def _appended_by_canonical_form(transaction: Transaction, key: Any) -> dict[Any, Any]:
    return {hashable(value): value for value in _appended(transaction, key)}


def _reads(transaction: Transaction, key: Any) -> list[list[Any]]:
    """Return the lists that a transaction read from a key, in canonical form."""
    return [
        [hashable(value) for value in seen or ()]
        for f, step_key, seen in transaction.ops
        if f == "r" and step_key == key
    ]
