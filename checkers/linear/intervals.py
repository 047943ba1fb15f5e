"""Refutes registers whose values repeat before any search; `checkers.compiled.intervals` has the argument."""

from __future__ import annotations

from typing import NamedTuple

from splitbrain.checkers.compiled.arrays import Column, full, sort_order
from splitbrain.checkers.compiled.intervals import UNWRITTEN_SO_FAR, shown_before, unseen
from splitbrain.checkers.linear.columns import ObjectColumns


class Stale(NamedTuple):
    """Why a key is impossible; numbers of operations.

    Attributes:
        seen: the operation that read or expected a value that was not there.
        writer: of those that wrote it and were called before that returned, the one that returned last; -1 for none.
        shown: the operation between the two that showed another value; -1 where nobody wrote the value.
    """

    seen: int
    writer: int
    shown: int


def refute(columns: ObjectColumns, status: Column) -> dict[int, Stale]:
    """The keys, by number, that are impossible, among those that have neither `FITS` nor `VIOLATION`."""
    c = columns
    keys, values = len(c.keys), len(c.value_key)
    by_ret = sort_order(c.ret)
    other, latest, writer = full(len(c.f), -1), full(values, UNWRITTEN_SO_FAR), full(values, -1)
    for value in c.initial_value:
        latest[value] = -1
    best = (full(2 * keys, -2), full(2 * keys, -2), full(2 * keys, -2))
    operations = (c.f, c.a, c.b, c.call, c.ret, c.key)
    shown_before(*operations, by_ret, *best, other)
    settled, found = status[:], full(3 * keys, -1)
    refuted = unseen(*operations, by_ret, other, latest, writer, settled, found)
    if not refuted:
        return {}
    return {
        number: Stale(*found[3 * number : 3 * number + 3]) for number in range(keys) if found[3 * number] >= 0
    }
