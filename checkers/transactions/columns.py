"""Transactions as columns of integers, with the versions that they read and wrote.

Rules of this module
    1. `checkers.compiled.passes` defines the encoding.
    2. The reads of a transaction that did not commit are left out.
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
        """The number of a key."""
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
            for version, of in enumerate(self.of):
                self._versions.setdefault(of, []).append(version)
        if number not in self._by_value:
            versions = reversed(self._versions.get(number, ()))
            self._by_value[number] = {hashable(self.value(transactions, one)): one for one in versions}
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
        array("q", (_STATUS[one.call.status] for one in transactions)),
        array("q", (one.call.call for one in transactions)),
        array("q", (NEVER if one.call.ret is None else one.call.ret for one in transactions)),
        array("q", (processes.setdefault(one.call.process, len(processes)) for one in transactions)),
    )
    keys: dict[Any, int] = {}
    versions: dict[tuple[int, Any], int] = {}
    first = None if write == "append" else hashable(initial)
    for t, one in enumerate(transactions):
        last: dict[int, int] = {}
        for f, key, value in one.ops:
            if f == "r" and not one.committed:
                continue
            number = keys.setdefault(key, len(keys))
            if f == "r":
                continue
            if f != write:
                return _other_kind(one, f)
            version = (number, hashable(value))
            if write == "w" and (version[1] is None or version[1] == first):
                return f"{show_value(value)}, the initial value, is written to key {key}: values {NOT_UNIQUE}"
            if version in versions:
                if write == "w":
                    return f"{show_value(value)} is written twice to key {key}: values {NOT_UNIQUE}"
                return f"{show_value(value)} is appended twice to key {key}: elements {NOT_UNIQUE}"
            last[number] = versions[version] = len(versions)
            columns.by.append(t)
            columns.of.append(number)
            columns.last.append(0)
        for place in last.values():
            columns.last[place] = 1
    columns.keys = list(keys)
    for one in transactions:
        _operations(columns, one, keys, versions, first, lists=write == "append")
    return columns


def _other_kind(one: Transaction, f: str) -> str:
    if f == "w":
        return f"{shown(one)}; this transaction writes registers, so use --checker rw-register"
    return f"{shown(one)}; this transaction appends to lists, so use --checker list-append"


def _operations(
    columns: Columns,
    one: Transaction,
    keys: dict[Any, int],
    versions: dict[tuple[int, Any], int],
    first: Any,
    *,
    lists: bool,
) -> None:
    for f, key, value in one.ops:
        if f == "r" and not one.committed:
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
            known = hashable(value)
            kind, size = READ, 0
            at = INITIAL if known is None or known == first else versions.get((number, known), NO_WRITER)
        columns.op_kind.append(kind)
        columns.op_key.append(number)
        columns.op_at.append(at)
        columns.op_size.append(size)
    columns.op_start.append(len(columns.op_kind))
