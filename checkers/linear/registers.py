"""Decides registers in which each value is written once, in O(n log n), by the zones algorithm of Gibbons and Korach.

In any linearization, the write of a value and the reads of that value are adjacent; they form the value's *block*. A
cas joins the blocks of its old and its new value into a chain. A block's *zone* is the time span between its first
return and its last call. The register is linearizable iff no two zones conflict, and sorting the zones then gives
the order of the blocks. `checkers.compiled.zones` has the exact conditions and their proof.

This module only allocates the *columns* (arrays of integers) and calls the compiled kernels in sequence. The kernels
write their results into the columns that they are given. `full(n, x)` makes a column of n copies of x, `take(a, rows)`
is ``a[rows]`` in numpy's sense, and `sort_order` is a stable argsort. `ObjectColumns` describes the input columns.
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
        status: for each key, `FITS` (linearizable) or `VIOLATION`; or, if undecided, `NOT_UNIQUE` (a value is written
            twice) or `UNPLACED` (no position was found for a failed cas).
        clash: three numbers for each key; for a violation, its reason and the two values (or -1) whose blocks clash.
        order: rows of operations. Those that belong to a key with the status `FITS` are a linearization of that key.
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
    # Scratch columns for the kernel: each key's current value and latest call, and a mark for each operation.
    state = (c.initial_value[:], full(len(c.keys), -1), full(len(c.f), 0))
    expect_no_misfit(zones.check_order(order, forms or c.f, c.a, c.b, c.call, c.ret, c.key, status, *state))


def expect_no_misfit(result: int) -> None:
    """Raise `OrderError` if a verifying kernel returned ``-1 - row``, which reports the operation that does not fit."""
    if result < 0:
        raise OrderError(f"operation {-1 - result} does not fit into the order that was found")


class _Solver:
    """The columns that the kernels share: `status` and `clash` by key, and `initial`, `writer` and `reads` by value."""

    def __init__(self, columns: ObjectColumns) -> None:
        self.c = columns
        keys, values = len(columns.keys), len(columns.value_key)
        self.status, self.clash = full(keys, FITS), full(3 * keys, 0)
        # For each value: whether it is an initial value, the row that writes it, and the number of its reads.
        self.initial, self.writer, self.reads = full(values, 0), full(values, -1), full(values, 0)
        for value in columns.initial_value:
            self.initial[value] = 1

    def run(self) -> Solution:
        zone_columns = self._zones()
        if FITS not in self.status:
            return Solution(self.status, self.clash)
        order = self._order_blocks(*zone_columns)
        failed_cas = indexes_of(self.c.f, DIFFERS)
        if failed_cas:
            order = self._with_failed_cas(order, failed_cas)
        verify_order(self.c, order, self.status)
        return Solution(self.status, self.clash, order)

    def _zones(self) -> tuple[Column, Column, Column]:
        """Compute the zones and record clashes. Return the zones' order, their first values, and the cas successors."""
        c, values = self.c, len(self.c.value_key)
        # For each value: its block's first return and last call, and whether an operation has observed it.
        first_ret, last_call, observed = full(values, NEVER), full(values, -1), full(values, 0)
        # For each value: the value that a cas replaced it with, or -1; and a scratch mark for `zones.blocks`.
        successor, visited = full(values, -1), full(values, 0)
        # For each zone, of which there is at most one for each value. Its *root* is the first value of its chain.
        zone_first_ret, zone_last_call, zone_root = full(values, 0), full(values, 0), full(values, 0)
        inputs = (c.value_key, self.initial, self.status)
        per_value = (self.writer, self.reads, first_ret, last_call, observed)
        # Summarize the operations of each value, and then link each value to the one that a cas replaced it with.
        zones.gather(c.f, c.a, c.b, c.call, c.ret, *inputs, *per_value)
        zones.chain(c.f, c.a, c.b, c.ret, *inputs, self.writer, observed, successor, self.clash)
        outputs = (successor, visited, zone_first_ret, zone_last_call, zone_root, self.clash)
        # Compute the zone of each chain of blocks: its first return, its last call, and its first value.
        zone_count = zones.blocks(c.f, c.b, c.call, c.ret, *inputs, *per_value, *outputs)
        # Sort the zones by their starts, and look for conflicts between them.
        order = sort_order(smaller_of_each(zone_first_ret, zone_last_call, zone_count))
        zones.sweep(
            order,
            zone_first_ret,
            zone_last_call,
            zone_root,
            c.value_key,
            self.status,
            full(len(c.keys), -1),
            self.clash,
        )
        return order, zone_root, successor

    def _order_blocks(self, order: Column, zone_root: Column, successor: Column) -> Column:
        """Return the operations block by block, in the order of the zones, without the failed cas operations."""
        c = self.c
        # Group the reads by value: those of value v start at `read_list[read_start[v]]`.
        read_start = running_sums(self.reads)
        read_list, out = full(read_start[-1], 0), full(len(c.f), 0)
        zones.index_reads(c.f, c.a, c.ret, read_start[:], read_list)
        buffers = (self.writer, successor, read_start, read_list, out)
        length = zones.order_blocks(order, zone_root, c.b, c.value_key, self.status, *buffers)
        del out[length:]
        return out

    def _with_failed_cas(self, order: Column, failed_cas: Column) -> Column:
        """Insert each failed cas into the order, and mark the keys in which one fits nowhere."""
        c, keys = self.c, len(self.c.keys)
        # Group the order by key, and find the position of each operation within its key.
        order = take(order, sort_order(take(c.key, order)))
        key_start = group_starts(take(c.key, order), keys)
        sizes = full(keys, 0)
        for key in range(keys):
            sizes[key] = key_start[key + 1] - key_start[key]
        position = full(len(c.f), -1)
        zones.locate(order, c.key, key_start, position)
        placement = (position, c.call, c.ret, c.key)
        # Real time confines each failed cas to a range of positions. Compute the lower bounds, and then the upper ones.
        lower_bounds, reversed_upper_bounds, gap = (full(len(failed_cas), -1) for _ in range(3))
        zones.bounds(failed_cas, sort_order(c.ret), *placement, full(keys, 0), lower_bounds)
        # The kernel for the upper bounds works backwards in time, so its results must be put back in order.
        by_ret = sort_order(take(c.ret, failed_cas))
        latest_first = by_ret[::-1]
        zones.bounds_above(
            take(failed_cas, latest_first), sort_order(c.call)[::-1], *placement, sizes, reversed_upper_bounds
        )
        upper_bounds = take(reversed_upper_bounds, inverse(latest_first))
        # Within its range, choose for each failed cas a position (`gap`) where the value differs from the expected one.
        operations = (c.f, c.a, c.b, c.call, c.ret, c.key, self.status)
        limits = (lower_bounds, upper_bounds, c.initial_value, full(keys, 0), gap)
        zones.place_refused(failed_cas, by_ret, order, key_start, *operations, *limits)
        # Merge by position (``+`` concatenates columns), and then group by key again. The sorts are stable, so at one
        # position the failed cas operations come first, in the order of their invocations.
        merged = take(failed_cas + order, sort_order(gap + take(position, order)))
        return take(merged, sort_order(take(c.key, merged)))
