"""Decides registers in which each value is written once, in O(n log n), by the zones algorithm of Gibbons and Korach.

This module allocates the columns and calls the kernels in sequence. `checkers.compiled.zones` explains the algorithm
and its terms: a value's *block* is its write and its reads, and a *zone* is the time span that a block must cover.
"""

from __future__ import annotations

import msgspec

from splitbrain.checkers.compiled import zones
from splitbrain.checkers.compiled.arrays import (
    Column,
    full,
    group_starts,
    indexes_of,
    inverse,
    running_sums,
    sort_order,
    take,
)
from splitbrain.checkers.compiled.pairing import DIFFERS, NEVER, smaller_of_each
from splitbrain.checkers.compiled.zones import FITS
from splitbrain.checkers.linear.columns import ObjectColumns


class Solution(msgspec.Struct):
    """The result for each key.

    Attributes:
        status: `FITS` (linearizable), `NOT_UNIQUE`, `VIOLATION` or `UNPLACED`, by key.
        clash: three numbers for each key; for a violation, its reason and the two values (or -1) whose blocks clash.
        order: operations; those of a key that fits are a linearization of it.
    """

    status: Column
    clash: Column
    order: Column = msgspec.field(default_factory=lambda: full(0, 0))


class OrderError(Exception):
    """A linearization failed verification. This is a bug in splitbrain, not a violation in the history."""


def solve(columns: ObjectColumns) -> Solution:
    """Check all keys, and verify the linearization of each valid one.

    Raises:
        OrderError: the verification fails.
    """
    return _Solver(columns).run()


def verify_order(columns: ObjectColumns, order: Column, status: Column, forms: Column | None = None) -> None:
    """Verify that the order linearizes each key whose status is `FITS`. If given, `forms` replaces `columns.f`.

    Raises:
        OrderError: the verification fails.
    """
    c = columns
    state = (c.initial_value[:], full(len(c.keys), -1), full(len(c.f), 0))
    expect_no_misfit(zones.check_order(order, forms or c.f, c.a, c.b, c.call, c.ret, c.key, status, *state))


def expect_no_misfit(result: int) -> None:
    """Raise `OrderError` for the negative result of a kernel that verifies an order."""
    if result < 0:
        raise OrderError(f"operation {-1 - result} does not fit into the order that was found")


class _Solver:
    """The columns that the kernels share: `status` and `clash` by key, and `initial`, `writer` and `reads` by value."""

    def __init__(self, columns: ObjectColumns) -> None:
        self.c = columns
        keys, values = len(columns.keys), len(columns.value_key)
        self.status, self.clash = full(keys, FITS), full(3 * keys, 0)
        self.initial, self.writer, self.reads = full(values, 0), full(values, -1), full(values, 0)
        for value in columns.initial_value:
            self.initial[value] = 1

    def run(self) -> Solution:
        zone_columns = self._zones()
        if FITS not in self.status:
            return Solution(self.status, self.clash)
        order = self._order_blocks(*zone_columns)
        mismatches = indexes_of(self.c.f, DIFFERS)
        if mismatches:
            order = self._with_mismatches(order, mismatches)
        verify_order(self.c, order, self.status)
        return Solution(self.status, self.clash, order)

    def _zones(self) -> tuple[Column, Column, Column]:
        """Compute the zones and record clashes. Return the zones' order, their first values, and the cas successors."""
        c, values = self.c, len(self.c.value_key)
        first_ret, last_call, observed = full(values, NEVER), full(values, -1), full(values, 0)
        successor, seen = full(values, -1), full(values, 0)
        zone_f, zone_s, zone_root = full(values, 0), full(values, 0), full(values, 0)
        inputs = (c.value_key, self.initial, self.status)
        per_value = (self.writer, self.reads, first_ret, last_call, observed)
        zones.gather(c.f, c.a, c.b, c.call, c.ret, *inputs, *per_value)
        zones.chain(c.f, c.a, c.b, c.ret, *inputs, self.writer, observed, successor, self.clash)
        outputs = (successor, seen, zone_f, zone_s, zone_root, self.clash)
        count = zones.blocks(c.f, c.b, c.call, c.ret, *inputs, *per_value, *outputs)
        order = sort_order(smaller_of_each(zone_f, zone_s, count))
        zones.sweep(
            order, zone_f, zone_s, zone_root, c.value_key, self.status, full(len(c.keys), -1), self.clash
        )
        return order, zone_root, successor

    def _order_blocks(self, order: Column, zone_root: Column, successor: Column) -> Column:
        """Return the operations block by block, in the order of the zones, without the failed cas operations."""
        c = self.c
        read_start = running_sums(self.reads)
        read_list, out = full(read_start[-1], 0), full(len(c.f), 0)
        zones.index_reads(c.f, c.a, c.ret, read_start[:], read_list)
        buffers = (self.writer, successor, read_start, read_list, out)
        del out[zones.order_blocks(order, zone_root, c.b, c.value_key, self.status, *buffers) :]
        return out

    def _with_mismatches(self, out: Column, refused: Column) -> Column:
        """Insert each failed cas into the order, and mark the keys in which one fits nowhere."""
        c, keys = self.c, len(self.c.keys)
        out = take(out, sort_order(take(c.key, out)))
        key_start = group_starts(take(c.key, out), keys)
        sizes = full(keys, 0)
        for key in range(keys):
            sizes[key] = key_start[key + 1] - key_start[key]
        position = full(len(c.f), -1)
        zones.locate(out, c.key, key_start, position)
        inside = (position, c.call, c.ret, c.key)
        after, above, gap = (full(len(refused), -1) for _ in range(3))
        zones.bounds(refused, sort_order(c.ret), *inside, full(keys, 0), after)
        by_ret = sort_order(take(c.ret, refused))
        latest_first = by_ret[::-1]
        zones.bounds_above(take(refused, latest_first), sort_order(c.call)[::-1], *inside, sizes, above)
        before = take(above, inverse(latest_first))
        operations = (c.f, c.a, c.b, c.call, c.ret, c.key, self.status)
        limits = (after, before, c.initial_value, full(keys, 0), gap)
        zones.place_refused(refused, by_ret, out, key_start, *operations, *limits)
        # The sorts are stable: at one spot the failed cas come first, in the order of their invocations.
        both = take(refused + out, sort_order(gap + take(position, out)))
        return take(both, sort_order(take(c.key, both)))
