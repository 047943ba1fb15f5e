"""Arrays of 64-bit integers: allocation, growth, sorting and numbering.

These are the building blocks of the *kernels*, the inner loops that are compiled with Cython (`checkers.compiled`).
"""

from __future__ import annotations

from array import array
from typing import Any, TypeAlias

from splitbrain.checkers.compiled import use_compiled

#: An array that a kernel indexes. In compiled code it is a typed view of the array.
Ints: TypeAlias = "array[int]"
#: An array that a kernel only passes on, for example to its caller. It stays a Python object in compiled code.
Column: TypeAlias = "array[int]"
Bytes: TypeAlias = "bytes | bytearray"
#: Bytes that a kernel writes.
Buffer: TypeAlias = bytearray

HASH_MASK = (1 << 62) - 1
_MULTIPLIER = 0x1E3779B97F4A7C15  # a large odd number, which spreads the bits of a hash
_GROWTH_MAX = 1 << 14  # items; the array itself over-allocates, which keeps growth linear
_RUN_LENGTH = 16  # `sort_order` sorts runs of this length by insertion before it merges
_LOW_HALF = (1 << 32) - 1  # the mask of a word's low half


def _handle_signals() -> None:
    """Let signal handlers run (Ctrl-C, budgets). The build turns each call into `PyErr_CheckSignals`."""


def full(count: int, value: int) -> Column:
    """Allocate an array that holds one value `count` times."""
    _handle_signals()
    return array("q", [value]) * count


def column_of(view: Ints) -> Column:
    """Return the array behind a view."""
    boxed: Any = view
    return getattr(boxed, "base", boxed)  # type: ignore[no-any-return]


def mix(seed: int, value: int) -> int:
    """Add a value to a hash; the result is not negative."""
    h = ((seed ^ value ^ (value >> 31)) * _MULTIPLIER) & HASH_MASK
    h = ((h ^ (h >> 29)) * _MULTIPLIER) & HASH_MASK
    return h ^ (h >> 32)


class Vector:
    """A growable array. Only the first `size` of its `items` are valid, and growing invalidates views of them."""

    items: Ints
    size: int
    _array: Column

    def __init__(self) -> None:
        self._array = full(0, 0)
        self.items = self._array
        self.size = 0

    def append(self, value: int) -> None:
        """Add an item at the end."""
        if self.size == len(self.items):
            self.reserve(self.size + 1)
        self.items[self.size] = value
        self.size += 1

    def allocate(self, count: int) -> None:
        """Give an empty vector room for exactly `count` items, which saves the copies of growing."""
        self._array = full(count, 0)
        self.items = self._array

    def adopt(self, column: Column) -> None:
        """Replace the items with an array, without a copy."""
        self._array = column
        self.items = column
        self.size = len(column)

    def reserve(self, count: int) -> None:
        """Make room for `count` items; new ones are 0."""
        capacity = len(self.items)
        if count > capacity:
            _handle_signals()
            self.items = full(0, 0)  # an array cannot grow while a view of it exists
            try:
                self._array.frombytes(bytes(8 * (count - capacity + min(capacity + 16, _GROWTH_MAX))))
            finally:
                self.items = self._array

    def column(self) -> Column:
        """Return the items, without a copy."""
        if self.size < len(self.items):
            self.items = full(0, 0)
            del self._array[self.size :]
            self.items = self._array
        return self._array


class Numbering:
    """An interning table that numbers distinct pairs of integers from 0, in the order of their first occurrence.

    Pair n is ``(first.items[n], second.items[n])``.
    """

    first: Vector
    second: Vector
    _slots: Ints  # a hash table: 0 if free, else 30 bits of the hash in the high half and the number + 1 in the low

    def __init__(self) -> None:
        self.first = Vector()
        self.second = Vector()
        self._slots = full(32, 0)

    def _hash(self, first: int, second: int) -> int:
        # Neighbouring values, which are common in histories, share a cache line.
        return (mix(first << 20, second >> 5) + ((second >> 2) & 7)) & ((1 << 30) - 1)

    def _slot(self, h: int, first: int, second: int) -> int:
        """Return the slot that holds the pair with the hash `h`, or the free slot where the pair belongs."""
        mask = len(self._slots) - 1
        slot = h & mask
        while self._slots[slot] != 0:
            if self._slots[slot] >> 32 == h:
                number = (self._slots[slot] & _LOW_HALF) - 1
                if self.first.items[number] == first and self.second.items[number] == second:
                    break
            slot = (slot + 9) & mask  # the step of 9 leaves a block of neighbours at once
        return slot

    def find(self, first: int, second: int) -> int:
        """Return the number of a pair, or -1."""
        return (self._slots[self._slot(self._hash(first, second), first, second)] & _LOW_HALF) - 1

    def number(self, first: int, second: int) -> int:
        """Return the number of a pair, which is added if it is new."""
        h = self._hash(first, second)
        slot = self._slot(h, first, second)
        if self._slots[slot] != 0:
            return (self._slots[slot] & _LOW_HALF) - 1
        self.first.append(first)
        self.second.append(second)
        self._slots[slot] = (h << 32) | self.first.size
        if 2 * self.first.size > len(self._slots):
            self._grow()
        return self.first.size - 1

    def _grow(self) -> None:
        old: Ints = self._slots
        self._slots = full(2 * len(old), 0)
        mask = len(self._slots) - 1
        for n in range(len(old)):
            if old[n] != 0:
                slot = (old[n] >> 32) & mask
                while self._slots[slot] != 0:
                    slot = (slot + 9) & mask
                self._slots[slot] = old[n]


def counting(start: int, stop: int) -> Column:
    """Return the integers from `start` up to `stop`."""
    out: Ints = full(stop - start, 0)
    for n in range(stop - start):
        out[n] = start + n
    return column_of(out)


def sort_order(keys: Ints) -> Column:
    """Return the indexes that sort the keys stably (argsort). A merge sort, nearly linear on nearly sorted keys."""
    count = len(keys)
    order: Ints = full(count, 0)
    for n in range(count):
        at = n
        while at & (_RUN_LENGTH - 1) != 0 and keys[order[at - 1]] > keys[n]:
            order[at] = order[at - 1]
            at -= 1
        order[at] = n
    # Each short run is now sorted. Merge neighbouring runs, doubling their width in each round.
    scratch: Vector = Vector()
    width = _RUN_LENGTH
    while width < count:
        middle = width
        while middle < count:
            _merge(keys, order, scratch, middle - width, middle, min(count, middle + width))
            middle += 2 * width
        width *= 2
    return column_of(order)


def _merge(keys: Ints, order: Ints, scratch: Vector, low: int, middle: int, high: int) -> None:
    """Merge the sorted runs ``order[low:middle]`` and ``order[middle:high]``, moving only their overlap."""
    at = middle
    while at > low and keys[order[at - 1]] > keys[order[middle]]:
        at -= 1
    moved = middle - at
    scratch.reserve(moved)
    for n in range(moved):
        scratch.items[n] = order[at + n]
    left, right = 0, middle
    while left < moved:
        if right < high and keys[order[right]] < keys[scratch.items[left]]:
            order[at] = order[right]
            right += 1
        else:
            order[at] = scratch.items[left]
            left += 1
        at += 1


def group_starts(groups: Ints, group_count: int) -> Column:
    """Return where each group starts once the members are sorted by group, followed by the number of members.

    ``groups[n]`` is the group of member n.
    """
    starts: Ints = full(group_count + 1, 0)
    for n in range(len(groups)):
        starts[groups[n] + 1] += 1
    for group in range(group_count):
        starts[group + 1] += starts[group]
    return column_of(starts)


def group_order(groups: Ints, starts: Column) -> Column:
    """Return the indexes of the members, sorted stably by group; `starts` is from `group_starts`."""
    next_position: Ints = starts[:]
    order: Ints = full(len(groups), 0)
    for n in range(len(groups)):
        order[next_position[groups[n]]] = n
        next_position[groups[n]] += 1
    return column_of(order)


def running_sums(counts: Ints) -> Column:
    """Return the sum of the counts before each one, and their total at the end."""
    sums: Ints = full(len(counts) + 1, 0)
    for n in range(len(counts)):
        sums[n + 1] = sums[n] + counts[n]
    return column_of(sums)


def take(values: Ints, indexes: Ints) -> Column:
    """Return the values at the indexes."""
    out: Ints = full(len(indexes), 0)
    for n in range(len(indexes)):
        out[n] = values[indexes[n]]
    return column_of(out)


def inverse(permutation: Ints) -> Column:
    """Return the inverse of a permutation."""
    out: Ints = full(len(permutation), 0)
    for n in range(len(permutation)):
        out[permutation[n]] = n
    return column_of(out)


def indexes_of(values: Ints, value: int) -> Column:
    """Return the indexes that hold a value."""
    out: Vector = Vector()
    for n in range(len(values)):
        if values[n] == value:
            out.append(n)
    return out.column()


def first_of_each(values: Ints) -> Column:
    """Return the index at which each distinct value occurs first."""
    distinct: Numbering = Numbering()
    out: Vector = Vector()
    for n in range(len(values)):
        # `Numbering` needs a pair. It hashes without the two low bits of the second integer, so pass those as the
        # first.
        if distinct.number(values[n] & 3, values[n]) == out.size:
            out.append(n)
    return out.column()


def count_of(values: Ints, value: int) -> int:
    """Count the occurrences of a value."""
    count = 0
    for n in range(len(values)):
        if values[n] == value:
            count += 1
    return count


def is_rising(values: Ints, step: int) -> bool:
    """Whether each value is at least `step`, which is 0 or 1, above the one before it."""
    for n in range(1, len(values)):
        if values[n] < values[n - 1] or (step == 1 and values[n] == values[n - 1]):
            return False
    return True


def number_in_place(codes: Ints) -> Column:
    """Replace each code with its index among the distinct ones, and return those."""
    distinct: Numbering = Numbering()
    for n in range(len(codes)):
        codes[n] = distinct.number(0, codes[n])
    return distinct.second.column()


use_compiled(globals())
