"""Refutes register histories without a search, by finding a response that is impossible by itself.

This works even if values are written more than once. `checkers.compiled.intervals` has the kernels and the proof.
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
    """Return the evidence for each refuted key, by key number. Keys with `status` `FITS` or `VIOLATION` are skipped."""
    c = columns
    keys, values = len(c.keys), len(c.value_key)
    by_ret = sort_order(c.ret)
    other, latest, writer = full(len(c.f), -1), full(values, UNWRITTEN_SO_FAR), full(values, -1)
    for value in c.initial_value:
        latest[value] = -1
    best = (full(2 * keys, -2), full(2 * keys, -2), full(2 * keys, -2))
    operations = (c.f, c.a, c.b, c.call, c.ret, c.key)
    shown_before(*operations, by_ret, *best, other)
    settled, evidence = status[:], full(3 * keys, -1)
    refuted = unseen(*operations, by_ret, other, latest, writer, settled, evidence)
    if not refuted:
        return {}
    return {
        number: Stale(*evidence[3 * number : 3 * number + 3])
        for number in range(keys)
        if evidence[3 * number] >= 0
    }
