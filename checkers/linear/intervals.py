"""Refutes register histories without a search, by finding a response that is impossible by itself.

A read is impossible if its value was never written, or if every write of that value was certainly overwritten before
the read began. This works even if values are written more than once. `checkers.compiled.intervals` has the two kernels
and the proof; this module allocates their arrays. The input is the operations as parallel arrays (`ObjectColumns`).
"""

from __future__ import annotations

from typing import NamedTuple

from splitbrain.checkers.compiled.arrays import Column, full, sort_order
from splitbrain.checkers.compiled.intervals import UNWRITTEN_SO_FAR, shown_before, unseen
from splitbrain.checkers.linear.columns import ObjectColumns


class Stale(NamedTuple):
    """The evidence that a key is not linearizable. Each field is the row of an operation in the columns.

    Attributes:
        seen: the operation that read or expected a value that the register cannot have held.
        writer: the last to return among the writes of that value that were called before `seen` returned; else -1.
        shown: an operation between those two that showed another value; -1 if the value was never written.
    """

    seen: int
    writer: int
    shown: int


def refute(columns: ObjectColumns, status: Column) -> dict[int, Stale]:
    """Return the evidence for each key that is not linearizable, by key number.

    `status` is the result of the zones algorithm for each key. Keys that it has already decided are skipped.
    """
    key_count, value_count = len(columns.keys), len(columns.value_key)
    operations = (columns.f, columns.a, columns.b, columns.call, columns.ret, columns.key)
    by_ret = sort_order(columns.ret)

    # Pass 1: for each operation, find the latest one that finished before it began and showed a different value.
    intervening = full(len(columns.f), -1)
    scratch = (full(2 * key_count, -2), full(2 * key_count, -2), full(2 * key_count, -2))
    shown_before(*operations, by_ret, *scratch, intervening)

    # Pass 2: find operations whose value was not written again after that intervening operation. For each value, the
    # kernel tracks the latest return of a write, and that write's row. An initial value counts as written at time -1.
    latest, writer = full(value_count, UNWRITTEN_SO_FAR), full(value_count, -1)
    for value in columns.initial_value:
        latest[value] = -1
    evidence = full(3 * key_count, -1)  # for each key, the three fields of a `Stale`
    status_copy = status[:]  # the kernel overwrites it
    refuted_count = unseen(*operations, by_ret, intervening, latest, writer, status_copy, evidence)
    if not refuted_count:
        return {}
    return {
        number: Stale(*evidence[3 * number : 3 * number + 3])
        for number in range(key_count)
        if evidence[3 * number] >= 0
    }
