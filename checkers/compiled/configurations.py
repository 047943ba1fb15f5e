"""The data structures of `checkers.compiled.level_search`: a problem in integer form, and sets of its configurations.

`checkers.linear.search` defines the terms (level, kind, slot, optional) and the reductions R1 to R6. A configuration is
a *row* of 64-bit words:

    state | mask of linearized operations | mask of optional ones | counts of indeterminate ones | trail entry

A mask has 63 slots in each word. The counts are packed four to a word, so that one subtraction compares all four. The
state and the masks are the row's *core*. The trail entry is ignored in comparisons.

The terms in short: *level* j is the j-th return. A *kind* is a class of operations that the model cannot tell apart.
Each pending operation holds a *slot*, one bit of a mask. An *optional* operation could have been linearized unobserved.
A row *dominates* another if it has all of the other's moves, which makes the other redundant (R6). The *trail* is the
search's log of choices, from which the order is rebuilt.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Ints, Numbering, Vector, full, mix, sort_order
from splitbrain.checkers.compiled.pairing import CAS, DIFFERS, NEVER, WRITE
from splitbrain.checkers.compiled.quick_search import SLOTS

#: The code of a kind whose transitions are in the table, and of one for which the model is called on demand.
BY_TABLE, _BY_MODEL = -1, -2
_STATES_MAX = 1 << 32
#: The width of one packed count, including its guard bit (see `_GUARD_BITS`).
COUNT_BITS = 15
COUNT_MAX = (1 << (COUNT_BITS - 1)) - 1
#: The top bit of each of the four counts in a word, which catches the borrow of a subtraction.
_GUARD_BITS = (COUNT_MAX + 1) * (1 + (1 << COUNT_BITS) + (1 << 2 * COUNT_BITS) + (1 << 3 * COUNT_BITS))
#: R6 compares a configuration with at most this many others of its level.
_DOMINANCE_MAX = 256


class SearchTask:
    """One object's operations, in the order of their invocations, and their levels; see `checkers.linear.problem`.

    The caller sets the transitions and the indeterminate operations after construction.
    """

    call: Ints
    ret: Ints
    kind: Ints
    effect: Ints  # by kind: `PURE`, `OVERWRITE` or `GENERAL` of `checkers.compiled.quick_search`
    code: Ints  # three entries by kind: a register's operation type (or `BY_TABLE`, `_BY_MODEL`), and its two values
    table: Ints  # the next state, at kind * states + state; -1 where the kind is illegal
    states: int  # the number of states; only an upper bound if the model is called
    calls_model: bool
    _step: Any
    _transitions: Numbering  # the pairs of a kind and a state for which the model was called
    _targets: Vector  # the resulting states
    info_kind: Ints  # the kinds that indeterminate operations have
    info_start: Ints  # where the operations of each of these kinds start in `info_operation`
    info_operation: Ints
    levels: int
    returning: Ints  # the operation that returns at each level
    start: Ints  # where the pending operations of each level start in `pending`
    pending: Vector
    word: Ints  # each operation's slot: the word of a mask, and the bit in it
    bit: Ints
    words: int  # the words in one mask
    core: int  # the words before the counts
    width: int  # the words before the trail entry

    def __init__(self, call: Ints, ret: Ints, kind: Ints, effect: Ints) -> None:
        self.call, self.ret, self.kind, self.effect = call, ret, kind, effect
        self.returning = sort_order(ret)
        self.levels = 0
        while self.levels < len(ret) and ret[self.returning[self.levels]] < NEVER:
            self.levels += 1
        self.start, self.word, self.bit = full(self.levels + 1, 0), full(len(ret), 0), full(len(ret), 0)
        self.pending = Vector()
        self._assign_slots()

    def _assign_slots(self) -> None:
        """List each level's pending completed operations, and give each a slot that is reused after its return."""
        slot_of: Ints = full(len(self.ret), 0)
        free_slots: Vector = Vector()
        window: Vector = Vector()
        slot_count = next_called = 0
        for level in range(self.levels):
            returning = self.returning[level]
            while next_called < len(self.call) and self.call[next_called] < self.ret[returning]:
                if self.ret[next_called] < NEVER:
                    if free_slots.size == 0:
                        free_slots.append(slot_count)
                        slot_count += 1
                    free_slots.size -= 1
                    slot = slot_of[next_called] = free_slots.items[free_slots.size]
                    self.word[next_called], self.bit[next_called] = slot // SLOTS, 1 << (slot % SLOTS)
                    window.append(next_called)
                next_called += 1
            kept = 0
            for w in range(window.size):
                self.pending.append(window.items[w])
                if window.items[w] != returning:
                    window.items[kept] = window.items[w]
                    kept += 1
            window.size = kept
            self.start[level + 1] = self.pending.size
            free_slots.append(slot_of[returning])
        self.words = max(1, (slot_count + SLOTS - 1) // SLOTS)
        self.core = 1 + 2 * self.words

    def set_transitions(self, code: Ints, table: Ints, states: int) -> None:
        """Set the transitions of the kinds; see the attributes of the same names."""
        self.code, self.table, self.states, self.calls_model = code, table, states, False

    def set_model(self, step: Any) -> None:
        """Make `after` call this function, once for each kind and state that a search meets."""
        self.code, self.states, self.calls_model = full(3 * len(self.effect), _BY_MODEL), _STATES_MAX, True
        self._step, self._transitions, self._targets = step, Numbering(), Vector()

    def _by_model(self, kind: int, state: int) -> int:
        number = self._transitions.number(kind, 4 * state)
        if number == self._targets.size:
            self._targets.append(self._step(kind, state))
        return self._targets.items[number]

    def set_indeterminate(self, kinds: Ints, starts: Ints, operations: Ints) -> None:
        """Set the indeterminate operations, grouped by kind."""
        self.info_kind, self.info_start, self.info_operation = kinds, starts, operations
        self.width = self.core + (len(kinds) + 3) // 4

    def after(self, kind: int, state: int) -> int:
        """Return the state after an operation of a kind, or -1 if it is illegal."""
        form = self.code[3 * kind]
        if form == BY_TABLE:
            return self.table[kind * self.states + state]
        if form == _BY_MODEL:
            return self._by_model(kind, state)
        if form == WRITE:
            return self.code[3 * kind + 1]
        if form == CAS:
            return self.code[3 * kind + 2] if state == self.code[3 * kind + 1] else -1
        return state if (state == self.code[3 * kind + 1]) != (form == DIFFERS) else -1


class ConfigurationSet:
    """A flat array of rows. `prepare` writes a candidate at index `size`, and `insert` or the caller accepts it."""

    rows: Vector
    size: int
    stride: int  # the words in a row
    is_dead: Vector  # whether a later row dominates the row
    flags: Vector  # for the caller's use, by row
    _words: int
    _core: int
    _next: Vector  # the next row with the same core, or -1
    _slots: Ints  # a hash table by core: the generation in the high half, the first row of a chain in the low
    _generation: int  # incremented by `clear`; a hash slot of an older generation counts as free
    _chain_count: int  # the number of distinct cores; the rows of each form a chain through `_next`

    def __init__(self, task: SearchTask) -> None:
        self.rows, self.is_dead, self.flags, self._next = Vector(), Vector(), Vector(), Vector()
        self.stride, self._words, self._core = task.width + 1, task.words, task.core
        self._slots = full(64, 0)
        self._generation = 0
        self.clear()

    def clear(self) -> None:
        """Remove all rows in constant time."""
        self.size = self._chain_count = 0
        self._generation += 1

    def held_bytes(self) -> int:
        """Return the memory in use."""
        return 8 * (len(self.rows.items) + 3 * len(self.flags.items) + len(self._slots))

    def prepare(self, source: ConfigurationSet, row: int) -> int:
        """Copy a row of `source`, or zeros for row -1, into the candidate row; return its offset in `rows`."""
        at = self.size * self.stride
        if self.size >= len(self.flags.items) or at + self.stride > len(self.rows.items):
            self.rows.reserve(at + self.stride)
            self.is_dead.reserve(self.size + 1)
            self.flags.reserve(self.size + 1)
            self._next.reserve(self.size + 1)
        for w in range(self.stride):
            self.rows.items[at + w] = 0 if row < 0 else source.rows.items[row * self.stride + w]
        self.is_dead.items[self.size] = 0
        return at

    def _has_no_higher_count(self, one: int, other: int) -> bool:
        """Whether no count of one row is above that of the other."""
        for w in range(self._core, self.stride - 1):
            # Subtract four counts at once. A guard bit survives iff the count of `other` is at least that of `one`.
            difference = (self.rows.items[other * self.stride + w] | _GUARD_BITS) - self.rows.items[
                one * self.stride + w
            ]
            if difference & _GUARD_BITS != _GUARD_BITS:
                return False
        return True

    def _chain_slot(self, row: int) -> int:
        """Return the hash slot of the rows with this row's core, or the free slot where they belong."""
        at, h = row * self.stride, 0
        for w in range(self._core):
            h = mix(h, self.rows.items[at + w])
        mask = len(self._slots) - 1
        slot = h & mask
        while self._slots[slot] >> 32 == self._generation:
            other, w = (self._slots[slot] & ((1 << 32) - 1)) * self.stride, 0
            while w < self._core and self.rows.items[other + w] == self.rows.items[at + w]:
                w += 1
            if w == self._core:
                break
            slot = (slot + 1) & mask
        return slot

    def insert(self) -> bool:
        """R6 for equal cores: accept the candidate unless it is dominated, and mark rows that it dominates as dead."""
        row = self.size
        slot = self._chain_slot(row)
        if self._slots[slot] >> 32 != self._generation:
            self._slots[slot] = (self._generation << 32) | row
            self._next.items[row] = -1
            self._chain_count += 1
            if 2 * self._chain_count > len(self._slots):
                self._rehash()
        else:
            first = other = self._slots[slot] & ((1 << 32) - 1)
            while other >= 0:
                if self._has_no_higher_count(other, row):
                    return False
                other = self._next.items[other]
            other = first
            while other >= 0:
                if self._has_no_higher_count(row, other):
                    self.is_dead.items[other] = 1
                other = self._next.items[other]
            self._next.items[row] = self._next.items[first]
            self._next.items[first] = row
        self.size += 1
        return True

    def _rehash(self) -> None:
        old: Ints = self._slots
        self._slots = full(2 * len(old), 0)
        for n in range(len(old)):
            if old[n] >> 32 == self._generation:
                self._slots[self._chain_slot(old[n] & ((1 << 32) - 1))] = old[n]

    def is_dominated(self, first: int, pure: Vector, marks: bool) -> bool:
        """R6 across masks: whether one of the last rows, from `first` on, dominates the candidate.

        `pure` is the mask of pure operations. With `marks`, rows that the candidate dominates are marked as dead.
        """
        at, words = self.size * self.stride, self._words
        for other in range(max(first, self.size - _DOMINANCE_MAX), self.size):
            other_at = other * self.stride
            if self.rows.items[other_at] != self.rows.items[at] or (marks and self.is_dead.items[other]):
                continue
            # A row dominates if, wherever the masks differ, its operation is optional, or is pure and linearized.
            other_dominates = candidate_dominates = True
            for w in range(1, 1 + words):
                used, optional = self.rows.items[at + w], self.rows.items[at + words + w]
                other_used, other_optional = (
                    self.rows.items[other_at + w],
                    self.rows.items[other_at + words + w],
                )
                differs = (used ^ other_used) | (optional ^ other_optional)
                other_dominates = (
                    other_dominates and differs & ~(other_optional | (other_used & pure.items[w - 1])) == 0
                )
                candidate_dominates = (
                    candidate_dominates and differs & ~(optional | (used & pure.items[w - 1])) == 0
                )
            if other_dominates and self._has_no_higher_count(other, self.size):
                return True
            if marks and candidate_dominates and self._has_no_higher_count(self.size, other):
                self.is_dead.items[other] = 1
        return False

    def swap(self, one: int, other: int) -> None:
        """Exchange two rows of a set that does not use `insert`."""
        for w in range(self.stride):
            word = self.rows.items[one * self.stride + w]
            self.rows.items[one * self.stride + w] = self.rows.items[other * self.stride + w]
            self.rows.items[other * self.stride + w] = word


use_compiled(globals())
