"""Transactions as columns of integers, and the versions that they had of each key.

Rules of this module
    1. What stands in the columns is as `checkers.compiled.passes` has it.
    2. What a transaction of unknown outcome has read is not known, and is left out.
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
        status, call, ret, process: of each; ``ret`` is `NEVER` where it precedes nothing, and processes are
            numbered from 0.
        op_start: where the operations of each begin; one more at the end.
        op_kind, op_key: `READ` or `WRITE`, and the number of the key.
        op_at: of a write its version; of the read of a register the version, `INITIAL` or `NO_WRITER`; of the read of
            a list where it begins among the `elements`, and ``op_size`` is how many there are.
        by, of, last: of each version the writer, the key, and whether it is the last that the writer wrote to it.
        keys: their names.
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

    def value(self, everyone: Sequence[Transaction], version: int) -> Any:
        """What was written to make a version; versions have numbers in the order in which they were written."""
        writer = self.by[version]
        wrote = [value for f, _, value in everyone[writer].ops if f != "r"]
        return wrote[version - bisect_left(self.by, writer)]

    def version(self, everyone: Sequence[Transaction], number: int, value: Any) -> int | None:
        """The version that a value (in the form in which values are compared) makes of a key; None for none."""
        if not self._versions:
            for version, of in enumerate(self.of):
                self._versions.setdefault(of, []).append(version)
        if number not in self._by_value:
            versions = reversed(self._versions.get(number, ()))
            self._by_value[number] = {hashable(self.value(everyone, one)): one for one in versions}
        return self._by_value[number].get(value)


def columns_of(  # noqa: C901
    everyone: Sequence[Transaction], write: str, initial: Any = None
) -> Columns | str:
    """The columns of transactions that read, and write by `write`; a sentence where that cannot be done.

    Args:
        everyone: the transactions.
        write: ``append`` for lists, ``w`` for registers.
        initial: the value with which registers begin.
    """
    processes: dict[int, int] = {}
    columns = Columns(
        array("q", (_STATUS[one.call.status] for one in everyone)),
        array("q", (one.call.call for one in everyone)),
        array("q", (NEVER if one.call.ret is None else one.call.ret for one in everyone)),
        array("q", (processes.setdefault(one.call.process, len(processes)) for one in everyone)),
    )
    keys: dict[Any, int] = {}
    versions: dict[tuple[int, Any], int] = {}
    first = None if write == "append" else hashable(initial)
    for t, one in enumerate(everyone):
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
    for one in everyone:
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
