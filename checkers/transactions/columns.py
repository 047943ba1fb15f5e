"""Encode transactions as columns of integers, with the versions that they read and wrote.

A *column* is an array of integers, on which the compiled passes in `checkers.compiled.passes` work. Transactions, keys
and *versions* (the result of one write to a key) are each numbered from 0, and the columns are indexed by those
numbers. The reads of a transaction that did not commit are omitted.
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
from splitbrain.checkers.history.initial_rows import InitialRows
from splitbrain.checkers.history.scans import PRESENT
from splitbrain.checkers.transactions import NOT_UNIQUE, OtherKey, Transaction, show_value, shown

_STATUS = {"ok": OK, "info": INFO, "fail": FAIL}


def _empty() -> Column:
    return array("q")  # of signed 64-bit integers


class Columns(msgspec.Struct):
    """Transactions, in the order of their calls.

    Attributes:
        status, call, ret, process: for each transaction, `OK`, `INFO` or `FAIL`; the positions of its invocation and
            completion in real-time order (`NEVER` if it is indeterminate); and its process, numbered from 0.
        op_start: the offset of each transaction's first micro-operation, followed by the total.
        op_kind, op_key: for each micro-operation, `READ` or `WRITE`, and the number of its key.
        op_at: for a write, its version. For a register read, the version, `INITIAL`, or `NO_WRITER` for a value that
            was never written. For a list read, its offset in `elements`; ``op_size`` is then its length.
        elements: the contents of all list reads, as versions.
        writer_of, key_of: for each version, its transaction and its key.
        is_last_write: for each version, whether it is its transaction's last write of that key.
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
    writer_of: Column = msgspec.field(default_factory=_empty)
    key_of: Column = msgspec.field(default_factory=_empty)
    is_last_write: Column = msgspec.field(default_factory=_empty)
    keys: Sequence[Any] = ()
    # Caches, filled on first use: the number of each key, its versions, and its versions by value.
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
        writer = self.writer_of[version]
        written_values = [value for f, _, value in transactions[writer].ops if f != "r"]
        return written_values[version - bisect_left(self.writer_of, writer)]

    def version(self, transactions: Sequence[Transaction], number: int, value: Any) -> int | None:
        """Return the version of key number `number` that has this value (as `hashable` returns it), or None."""
        if not self._versions:
            for version, key in enumerate(self.key_of):
                self._versions.setdefault(key, []).append(version)
        if number not in self._by_value:
            versions = reversed(self._versions.get(number, ()))  # so that the first version with a value wins
            self._by_value[number] = {
                hashable(self.value(transactions, candidate)): candidate for candidate in versions
            }
        return self._by_value[number].get(value)


def unwritten_values(initial: Any, key: Any) -> tuple[Any, ...]:
    """Return the results that stand for the initial version of a register. The last is its value."""
    if isinstance(initial, InitialRows):
        is_in_group = isinstance(key, OtherKey) and isinstance(key.value, tuple) and str(key) not in initial
        return (initial.of(key.value[-1] if is_in_group else key),)
    return None, hashable(initial)


def columns_of(transactions: Sequence[Transaction], write: str, initial: Any = None) -> Columns | str:
    """Encode transactions as columns, or return the reason why they cannot be checked.

    Args:
        transactions: the transactions.
        write: ``append`` for lists, ``w`` for registers.
        initial: the initial value of registers.
    """
    columns = Columns(status=_empty(), call=_empty(), ret=_empty(), process=_empty())
    processes: dict[int, int] = {}  # the number of each, in the order of their first calls
    for transaction in transactions:
        call = transaction.call
        columns.status.append(_STATUS[call.status])
        columns.call.append(call.call)
        columns.ret.append(NEVER if call.ret is None else call.ret)
        columns.process.append(processes.setdefault(call.process, len(processes)))

    keys: dict[Any, int] = {}
    versions: dict[tuple[int, Any], int] = {}  # by key number and value
    initial_values: list[tuple[Any, ...]] = []  # by key number
    # First pass: number the keys and the versions, and check that the written values are unique.
    for t, transaction in enumerate(transactions):
        last_version_of_key: dict[int, int] = {}
        for f, key, value in transaction.ops:
            if f == "r" and not transaction.has_results:
                continue
            key_number = keys.setdefault(key, len(keys))
            if key_number == len(initial_values):  # a new key
                initial_values.append(unwritten_values(initial, key))
            if value is PRESENT:
                return f"key {key} is read without its value: values {NOT_UNIQUE}"
            if f == "r":
                continue
            if f != write:
                return _wrong_checker_message(transaction, f)
            written_value = hashable(value)
            if write == "w":
                # A read of such a value could have seen either this write or the initial version.
                if written_value is None or written_value in initial_values[key_number]:
                    return f"{show_value(value)}, the initial value, is written to key {key}: values {NOT_UNIQUE}"
            key_and_value = (key_number, written_value)
            if key_and_value in versions:
                if write == "w":
                    return f"{show_value(value)} is written twice to key {key}: values {NOT_UNIQUE}"
                return f"{show_value(value)} is appended twice to key {key}: elements {NOT_UNIQUE}"
            version = len(versions)
            versions[key_and_value] = version
            last_version_of_key[key_number] = version
            columns.writer_of.append(t)
            columns.key_of.append(key_number)
            columns.is_last_write.append(0)
        for last_version in last_version_of_key.values():
            columns.is_last_write[last_version] = 1
    columns.keys = list(keys)
    # Second pass: encode the micro-operations. A read may refer to the version of a later transaction.
    for transaction in transactions:
        _append_operations(columns, transaction, keys, versions, initial_values, lists=write == "append")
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
    initial_values: Sequence[tuple[Any, ...]],
    *,
    lists: bool,
) -> None:
    """Append a transaction's micro-operations to the columns."""
    for f, key, value in transaction.ops:
        if f == "r" and not transaction.has_results:
            continue
        key_number = keys[key]
        if f != "r":
            at, size, kind = versions[key_number, hashable(value)], 0, WRITE
        elif lists:
            kind, at = READ, len(columns.elements)
            columns.elements.extend(
                versions.get((key_number, hashable(element)), NO_WRITER) for element in value or ()
            )
            size = len(columns.elements) - at
        else:
            canonical = hashable(value)
            kind, size = READ, 0
            at = (
                INITIAL
                if canonical in initial_values[key_number]
                else versions.get((key_number, canonical), NO_WRITER)
            )
        columns.op_kind.append(kind)
        columns.op_key.append(key_number)
        columns.op_at.append(at)
        columns.op_size.append(size)
    columns.op_start.append(len(columns.op_kind))
