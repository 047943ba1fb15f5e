"""Encode transactions as columns of integers, with the versions that they read and wrote.

`checkers.compiled.passes` defines the encoding. The reads of a transaction that did not commit are omitted.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.checkers.compiled.arrays import Column
from splitbrain.checkers.compiled.passes import (
    FAIL,
    INFO,
    INITIAL,
    NEVER,
    NO_WRITER,
    OK,
    READ,
    WRITE,
)
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.transactions import NOT_UNIQUE, Transaction, show_value, shown

_STATUS = {"ok": OK, "info": INFO, "fail": FAIL}


def _empty() -> Column:
    return array("q")


class Columns(msgspec.Struct):
    """Transactions, in the order of their calls.

    Attributes:
        status, call, ret, process: one entry for each transaction. ``ret`` is `NEVER` if it is indeterminate, and
            processes are numbered from 0.
        op_start: the offset of each transaction's first operation, followed by the total.
        op_kind, op_key: `READ` or `WRITE`, and the number of the key.
        op_at: for a write, its version. For a register read, the version, `INITIAL` or `NO_WRITER`. For a list read,
            its offset in `elements`; ``op_size`` is then its length.
        by, of, last: for each version, its writer, its key, and whether it is that writer's last write of the key.
        keys: the keys, by number.
    """

    status: Column
    call: Column
    ret: Column
    process: Column
    op_start: Column = msgspec.field(default_factory=lambda: array("q", [0]))
    op_kind: Column = msgspec.field(default_factory=_empty)
    op_key: Column = msgspec.field(default_factory=_empty)
    op_at: Column = msgspec.field(default_factory=_empty)
    op_size: Column = msgspec.field(default_factory=_empty)
    elements: Column = msgspec.field(default_factory=_empty)
    by: Column = msgspec.field(default_factory=_empty)
    of: Column = msgspec.field(default_factory=_empty)
    last: Column = msgspec.field(default_factory=_empty)
    keys: Sequence[Any] = ()
    _numbers: dict[Any, int] = msgspec.field(default_factory=dict)
    _versions: dict[int, list[int]] = msgspec.field(default_factory=dict)
    _by_value: dict[int, dict[Any, int]] = msgspec.field(default_factory=dict)

    def number(self, key: Any) -> int:
        """Return the number of a key."""
        if not self._numbers:
            self._numbers = {name: n for n, name in enumerate(self.keys)}
        return self._numbers[key]

    def value(self, transactions: Sequence[Transaction], version: int) -> Any:
        """Return the value of a version. Versions are numbered by transaction, and then by step."""
        writer = self.by[version]
        wrote = [value for f, _, value in transactions[writer].ops if f != "r"]
        return wrote[version - bisect_left(self.by, writer)]

    def version(self, transactions: Sequence[Transaction], number: int, value: Any) -> int | None:
        """Return the version of a key that has this canonical value, or None."""
        if not self._versions:
            for version, key in enumerate(self.of):
                self._versions.setdefault(key, []).append(version)
        if number not in self._by_value:
            versions = reversed(self._versions.get(number, ()))
            self._by_value[number] = {
                hashable(self.value(transactions, candidate)): candidate for candidate in versions
            }
        return self._by_value[number].get(value)


def columns_of(  # noqa: C901
    transactions: Sequence[Transaction], write: str, initial: Any = None
) -> Columns | str:
    """Encode transactions as columns, or return the reason why they cannot be checked.

    Args:
        transactions: the transactions.
        write: ``append`` for lists, ``w`` for registers.
        initial: the initial value of registers.
    """
    processes: dict[int, int] = {}
    columns = Columns(
        array("q", (_STATUS[transaction.call.status] for transaction in transactions)),
        array("q", (transaction.call.call for transaction in transactions)),
        array(
            "q",
            (NEVER if transaction.call.ret is None else transaction.call.ret for transaction in transactions),
        ),
        array(
            "q",
            (processes.setdefault(transaction.call.process, len(processes)) for transaction in transactions),
        ),
    )
    keys: dict[Any, int] = {}
    versions: dict[tuple[int, Any], int] = {}
    initial_value = None if write == "append" else hashable(initial)
    for t, transaction in enumerate(transactions):
        last: dict[int, int] = {}
        for f, key, value in transaction.ops:
            if f == "r" and not transaction.committed:
                continue
            number = keys.setdefault(key, len(keys))
            if f == "r":
                continue
            if f != write:
                return _wrong_checker_message(transaction, f)
            version = (number, hashable(value))
            if write == "w" and (version[1] is None or version[1] == initial_value):
                return f"{show_value(value)}, the initial value, is written to key {key}: values {NOT_UNIQUE}"
            if version in versions:
                if write == "w":
                    return f"{show_value(value)} is written twice to key {key}: values {NOT_UNIQUE}"
                return f"{show_value(value)} is appended twice to key {key}: elements {NOT_UNIQUE}"
            last[number] = versions[version] = len(versions)
            columns.by.append(t)
            columns.of.append(number)
            columns.last.append(0)
        for last_version in last.values():
            columns.last[last_version] = 1
    columns.keys = list(keys)
    for transaction in transactions:
        _append_operations(columns, transaction, keys, versions, initial_value, lists=write == "append")
    return columns


def _wrong_checker_message(transaction: Transaction, f: str) -> str:
    if f == "w":
        return f"{shown(transaction)}; this transaction writes registers, so use --checker rw-register"
    return f"{shown(transaction)}; this transaction appends to lists, so use --checker list-append"


def _append_operations(
    columns: Columns,
    transaction: Transaction,
    keys: dict[Any, int],
    versions: dict[tuple[int, Any], int],
    initial_value: Any,
    *,
    lists: bool,
) -> None:
    """Append a transaction's micro-operations to the columns."""
    for f, key, value in transaction.ops:
        if f == "r" and not transaction.committed:
            continue
        number = keys[key]
        if f != "r":
            at, size, kind = versions[number, hashable(value)], 0, WRITE
        elif lists:
            kind, at = READ, len(columns.elements)
            columns.elements.extend(
                versions.get((number, hashable(element)), NO_WRITER) for element in value or ()
            )
            size = len(columns.elements) - at
        else:
            canonical = hashable(value)
            kind, size = READ, 0
            at = (
                INITIAL
                if canonical is None or canonical == initial_value
                else versions.get((number, canonical), NO_WRITER)
            )
        columns.op_kind.append(kind)
        columns.op_key.append(number)
        columns.op_at.append(at)
        columns.op_size.append(size)
    columns.op_start.append(len(columns.op_kind))
