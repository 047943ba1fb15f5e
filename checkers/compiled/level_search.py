"""The compiled form of `checkers.linear.search`, for objects that are hard to search.

Read that module first: it defines the terms, and justifies the reductions R1 to R6 that are only named here. Each
configuration is a row of machine words (`checkers.compiled.configurations`). A `LevelSearch` is either depth-first or
breadth-first, and can be resumed with a higher limit. Each linearized operation gets an entry in the *trail*, a linked
list from which the caller rebuilds the order and verifies it.

The terms in short: *level* j is the j-th return. A *kind* is a class of operations that the model cannot tell apart. A
*pure* operation never changes the state, and an *overwrite* sets it whatever it was. An *optional* operation could have
been linearized unobserved, so it may return without a move. *Info* means indeterminate.

For a row at offset `at`, the state is at ``at``, word w of the mask of linearized operations at ``at + 1 + w``, and
word w of the mask of optional ones at ``at + 1 + task.words + w``. The counts of linearized info operations start at
``at + task.core``, and the trail entry is at ``at + task.width``.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Vector, full
from splitbrain.checkers.compiled.configurations import COUNT_BITS, COUNT_MAX, ConfigurationSet, SearchTask
from splitbrain.checkers.compiled.quick_search import (
    CLOCK_MASK,
    LINEARIZABLE,
    NOT_LINEARIZABLE,
    OVERWRITE,
    PURE,
)

#: The results of an undecided search. Only one that is out of configurations can be resumed.
OUT_OF_CONFIGURATIONS, OUT_OF_BYTES, OUT_OF_SECONDS = -1, -2, -3
#: The limits of `LevelSearch.recent_states`: the levels, and for breadth-first search the states at each.
RECENT_LEVELS, RECENT_STATES = 256, 8

#: Flags of a row. `_UNSEEN`: it ends in an unobserved overwrite. `_ROOT`: nothing was linearized at this level yet.
_UNSEEN, _ROOT = 1, 2
#: The powers of two in a word differ modulo this number, so the remainder indexes a slot.
_MODULUS = 67


class LevelSearch:
    """A depth-first or breadth-first search of one task.

    Attributes:
        configurations: the number of configurations that it has expanded.
        deepest: the highest level that it has reached.
        cutoff: the number of configurations at which it aborts for good, even within a level; 0 for no limit.
    """

    configurations: int
    deepest: int
    cutoff: int
    _task: SearchTask
    _is_depth_first: bool
    _bytes_max: int
    _is_late: Any  # a function that tells whether the time budget is spent
    _failure: int  # 0, or the result that aborted the search within a level
    _ticks: int  # counts the budget checks, so that memory and time are measured only now and then
    _level: int
    # Breadth-first: the rows of this level, and of the next. Depth-first: the stack, and all visited rows.
    _current: ConfigurationSet
    _other: ConfigurationSet
    _nodes: ConfigurationSet  # the intermediate rows within a level
    _stack_start: Ints  # depth-first: where the rows of each level start and end on the stack
    _stack_end: Ints
    _next_observer: Ints  # by level, the kind of the next returning operation that is not an overwrite
    _recent: Ints  # breadth-first: pairs of a level and a state
    _unused_until: Ints  # as `SearchTask.info_operation`: the last level at which it was the next of its kind
    _trail_before: Vector  # for each trail entry, the previous entry
    _trail_choice: Vector  # for each trail entry, level * number of operations + the linearized operation
    _last_choice: int  # after a success, the trail entry at which the linearization ends
    # The pending operations of the level: masks of all, pure and overwriting ones, and the operation in each slot.
    _pending_mask: Vector
    _pure_mask: Vector
    _overwrite_mask: Vector
    _slot_operation: Ints  # indexed by _MODULUS * word + bit % _MODULUS
    # The candidate moves of one row, by kind; an entry is valid only if it has the current mark.
    _mark: int  # incremented for each row, which invalidates all entries without clearing them
    _best: Ints  # two entries by kind: the non-optional operation that returns first, and the optional one
    _best_mark: Ints  # by kind, the mark at which `_best` was set
    _observer_mark: Ints  # by kind, the mark at which the kind was added to `_observer_kinds`
    _observer_kinds: Vector  # the pending kinds that are not overwrites, and so could observe a new state

    def __init__(self, task: SearchTask, is_depth_first: bool, bytes_max: int, is_late: Any) -> None:
        self._task, self._is_depth_first, self._bytes_max, self._is_late = (
            task,
            is_depth_first,
            bytes_max,
            is_late,
        )
        self.configurations = self.deepest = self._failure = self._ticks = self._level = self._mark = 0
        self._current, self._other, self._nodes = (
            ConfigurationSet(task),
            ConfigurationSet(task),
            ConfigurationSet(task),
        )
        self._trail_before, self._trail_choice, self._observer_kinds = Vector(), Vector(), Vector()
        self._trail_before.append(0)
        self._trail_choice.append(0)
        self._last_choice = self.cutoff = 0
        self._pending_mask, self._pure_mask, self._overwrite_mask = Vector(), Vector(), Vector()
        self._pending_mask.reserve(task.words)
        self._pure_mask.reserve(task.words)
        self._overwrite_mask.reserve(task.words)
        self._slot_operation = full(_MODULUS * task.words, 0)
        kinds = len(task.effect)
        self._best, self._best_mark, self._observer_mark = full(2 * kinds, -1), full(kinds, 0), full(kinds, 0)
        self._recent = full(2 * RECENT_LEVELS * RECENT_STATES, -1)
        self._unused_until = full(len(task.info_operation), -1)
        self._current.prepare(self._current, -1)  # the initial state is 0
        self._current.size = 1
        if is_depth_first:
            self._stack_start, self._stack_end = full(task.levels + 1, 0), full(task.levels + 1, 1)
            self._next_observer = full(task.levels + 1, -1)
            for level in range(task.levels - 1, -1, -1):
                kind = task.kind[task.returning[level]]
                self._next_observer[level] = (
                    kind if task.effect[kind] != OVERWRITE else self._next_observer[level + 1]
                )

    def start_anywhere(self, level: int) -> None:
        """Start a breadth-first search at a later level, from configurations that cover every way of reaching it."""
        task: SearchTask = self._task
        self._level = self.deepest = level
        self._current.clear()
        for state in range(task.states):
            at = self._current.prepare(self._current, -1)
            self._current.rows.items[at] = state
            for p in range(task.start[level], task.start[level + 1]):
                x = task.pending.items[p]
                if task.call[x] < task.ret[task.returning[level - 1]]:
                    # It was pending earlier too, so it may be done: mark it linearized if pure, else optional.
                    mask_offset = 0 if task.effect[task.kind[x]] == PURE else task.words
                    self._current.rows.items[at + 1 + mask_offset + task.word[x]] |= task.bit[x]
            self._current.size += 1

    def run(self, configurations_max: int, levels: int) -> int:
        """Search until `levels` are passed, nothing passes a level, or a limit is reached."""
        if self._failure != 0:
            return self._failure
        if self._is_depth_first:
            return self._depth_first(configurations_max, levels)
        return self._breadth_first(configurations_max, levels)

    def choices(self) -> Column:
        """Return ``level * operations + operation`` for each choice of a successful search, the last one first."""
        choices: Vector = Vector()
        entry = self._last_choice
        while entry > 0:
            choices.append(self._trail_choice.items[entry])
            entry = self._trail_before.items[entry]
        return choices.column()

    def recent_states(self) -> Column:
        """Return pairs of a level and a state in which it was reached, for the last levels."""
        pairs: Vector = Vector()
        for n in range(self._other.size if self._is_depth_first else len(self._recent) // 2):
            if self._is_depth_first:
                word = self._other.rows.items[n * self._other.stride]
                level, state = word // self._task.states, word % self._task.states
            else:
                level, state = self._recent[2 * n], self._recent[2 * n + 1]
            if level >= 0 and level > self.deepest - RECENT_LEVELS:
                pairs.append(level)
                pairs.append(state)
        return pairs.column()

    def unused_until(self) -> Column:
        """For each of `SearchTask.info_operation`, return the last level that was reached without it, or -1."""
        task: SearchTask = self._task
        for row in range(self._other.size if self._is_depth_first else 0):
            at = row * self._other.stride
            self._note_unused(self._other.rows, at, self._other.rows.items[at] // task.states)
        levels: Vector = Vector()
        for n in range(len(task.info_kind)):
            level = -1
            for position in range(task.info_start[n], task.info_start[n + 1]):
                level = max(level, self._unused_until[position])
                levels.append(level)
        return levels.column()

    def _note_unused(self, rows: Vector, at: int, level: int) -> None:
        for n in range(len(self._task.info_kind)):
            position = self._first_unused(rows, at, n)
            if position >= 0:
                self._unused_until[position] = max(level, self._unused_until[position])

    # -- the two orders ------------------------------------------------------------------------------------------

    def _breadth_first(self, configurations_max: int, levels: int) -> int:
        while self._level < levels:
            if self.configurations >= configurations_max:
                return OUT_OF_CONFIGURATIONS
            self._note_states()
            self._other.clear()
            if not self._expand(0, self._current.size, self._other):
                return self._failure
            if self._other.size == 0:
                return NOT_LINEARIZABLE
            self._current.clear()
            for row in range(self._other.size):
                if not self._other.is_dead.items[row]:
                    self._current.prepare(self._other, row)
                    self._current.size += 1
            self._level += 1
            self.deepest = self._level
        self._last_choice = self._current.rows.items[self._task.width]
        return LINEARIZABLE

    def _note_states(self) -> None:
        """Store the first few distinct states of this level in `_recent`, which is a ring buffer of levels."""
        base, count = 2 * (self._level % RECENT_LEVELS) * RECENT_STATES, 0
        for row in range(self._current.size):
            self._note_unused(self._current.rows, row * self._current.stride, self._level)
            state, n = self._current.rows.items[row * self._current.stride], 0
            while n < count and self._recent[base + 2 * n + 1] != state:
                n += 1
            if n == count and count < RECENT_STATES:
                self._recent[base + 2 * n], self._recent[base + 2 * n + 1] = self._level, state
                count += 1
        for n in range(count, RECENT_STATES):
            self._recent[base + 2 * n] = -1

    def _depth_first(self, configurations_max: int, levels: int) -> int:
        stack: ConfigurationSet = self._current
        while self._level >= 0:
            level = self._level
            row = self._stack_end[level] - 1
            if row < self._stack_start[level]:
                self._level -= 1
                continue
            if level == levels:
                self._last_choice = stack.rows.items[
                    self._stack_start[level] * stack.stride + self._task.width
                ]
                return LINEARIZABLE
            if self.configurations >= configurations_max:
                return OUT_OF_CONFIGURATIONS
            self._stack_end[level] = row
            at = self._other.prepare(stack, row)
            # The visited set spans all levels, so fold the level into the state word.
            self._other.rows.items[at] += level * self._task.states
            if not self._other.insert():
                continue
            stack.size = row + 1
            if not self._expand(row, row + 1, stack):
                return self._failure
            if stack.size > row + 1:
                self._level += 1
                self._stack_start[level + 1], self._stack_end[level + 1] = row + 1, stack.size
                self.deepest = max(self.deepest, level + 1)
                self._put_promising_last(self._next_observer[level + 1], row + 1)
        return NOT_LINEARIZABLE

    def _put_promising_last(self, observer: int, first: int) -> None:
        """Move a row in which the next observer is legal to the top of the stack, so that it is tried first."""
        for row in range(first, self._current.size if observer >= 0 else first):
            if self._task.after(observer, self._current.rows.items[row * self._current.stride]) >= 0:
                self._current.swap(row, self._current.size - 1)
                return

    # -- one level -----------------------------------------------------------------------------------------------

    def _expand(self, first: int, end: int, out: ConfigurationSet) -> bool:
        """Add the successors of some current rows at the next level to `out`; False if time or memory ran out."""
        task: SearchTask = self._task
        nodes: ConfigurationSet = self._nodes
        returning = task.returning[self._level]
        used_at, bit, out_first = 1 + task.word[returning], task.bit[returning], out.size
        self._index_pending_operations()
        nodes.clear()
        for row in range(first, end):
            at = nodes.prepare(self._current, row)
            if nodes.rows.items[at + used_at] & bit == 0:
                self._settle(at)
            nodes.flags.items[nodes.size] = _ROOT
            nodes.insert()
        # `nodes` is a work list that grows during the loop. A node passes the level if the returning operation is
        # linearized, or is optional and no move was made yet.
        row = -1
        while row + 1 < nodes.size:
            row += 1
            if not self._is_within_budget():
                return False
            if nodes.is_dead.items[row]:
                continue
            at = row * nodes.stride
            is_linearized = nodes.rows.items[at + used_at] & bit != 0
            if is_linearized or (
                nodes.flags.items[row] == _ROOT and nodes.rows.items[at + used_at + task.words] & bit != 0
            ):
                at = out.prepare(nodes, row)
                out.rows.items[at + used_at] &= ~bit
                out.rows.items[at + used_at + task.words] &= ~bit
                if not out.is_dominated(out_first, self._pure_mask, not self._is_depth_first):
                    if self._is_depth_first:
                        out.size += 1
                    else:
                        out.insert()
            if not is_linearized:
                self.configurations += 1
                self._add_moves(row)
        return True

    def _is_within_budget(self) -> bool:
        self._ticks += 1
        if 0 < self.cutoff <= self.configurations:
            self._failure = OUT_OF_CONFIGURATIONS
        elif self._ticks & 63 == 0:
            held = self._current.held_bytes() + self._other.held_bytes() + self._nodes.held_bytes()
            if held + 16 * self._trail_choice.size > self._bytes_max:
                self._failure = OUT_OF_BYTES
            elif (self._task.calls_model or self._ticks & (CLOCK_MASK >> 2) == 0) and self._is_late():
                self._failure = OUT_OF_SECONDS
        return self._failure == 0

    def _index_pending_operations(self) -> None:
        """Fill the masks of the current level's pending operations, and the operation in each slot."""
        task: SearchTask = self._task
        for w in range(task.words):
            self._pending_mask.items[w] = self._pure_mask.items[w] = self._overwrite_mask.items[w] = 0
        for p in range(task.start[self._level], task.start[self._level + 1]):
            x = task.pending.items[p]
            w, bit, effect = task.word[x], task.bit[x], task.effect[task.kind[x]]
            self._pending_mask.items[w] |= bit
            if effect == PURE:
                self._pure_mask.items[w] |= bit
            elif effect == OVERWRITE:
                self._overwrite_mask.items[w] |= bit
            self._slot_operation[_MODULUS * w + bit % _MODULUS] = x

    def _settle(self, at: int) -> bool:
        """In the node at this offset, linearize legal pure operations (R1), and make no-ops optional (R4).

        Return whether one of them is not an overwrite, and so observed the state.
        """
        task: SearchTask = self._task
        rows: Vector = self._nodes.rows
        state, is_observed = rows.items[at], False
        for w in range(task.words):
            remaining = (
                self._pending_mask.items[w] & ~rows.items[at + 1 + w] & ~rows.items[at + 1 + task.words + w]
            )
            while remaining != 0:
                bit = remaining & -remaining
                remaining ^= bit
                if task.after(task.kind[self._slot_operation[_MODULUS * w + bit % _MODULUS]], state) != state:
                    continue
                if self._pure_mask.items[w] & bit != 0:
                    rows.items[at + 1 + w] |= bit
                else:
                    rows.items[at + 1 + task.words + w] |= bit
                if self._overwrite_mask.items[w] & bit == 0:
                    is_observed = True
        return is_observed

    def _first_unused(self, rows: Vector, at: int, n: int) -> int:
        """Return the position in `info_operation` of the n-th kind's first operation that is not linearized, or -1."""
        count = (rows.items[at + self._task.core + (n >> 2)] >> (COUNT_BITS * (n & 3))) & COUNT_MAX
        position = self._task.info_start[n] + count
        return position if position < self._task.info_start[n + 1] else -1

    def _next_indeterminate(self, at: int, n: int) -> int:
        """Return the first operation of the n-th indeterminate kind that is invoked and not linearized, or -1."""
        task: SearchTask = self._task
        position = self._first_unused(self._nodes.rows, at, n)
        if position < 0:
            return -1
        x = task.info_operation[position]
        return x if task.call[x] < task.ret[task.returning[self._level]] else -1

    def _find_candidates(self, at: int) -> None:
        """Find the first operation of each kind (R2), and the kinds that could observe a new state (R5)."""
        task: SearchTask = self._task
        rows: Vector = self._nodes.rows
        self._mark += 1
        self._observer_kinds.size = 0
        for w in range(task.words):
            remaining = self._pending_mask.items[w] & ~rows.items[at + 1 + w]
            while remaining != 0:
                bit = remaining & -remaining
                remaining ^= bit
                x = self._slot_operation[_MODULUS * w + bit % _MODULUS]
                kind = task.kind[x]
                effect = task.effect[kind]
                if effect != OVERWRITE and self._observer_mark[kind] != self._mark:
                    self._observer_mark[kind] = self._mark
                    self._observer_kinds.append(kind)
                if effect == PURE:
                    continue
                if self._best_mark[kind] != self._mark:
                    self._best_mark[kind] = self._mark
                    self._best[2 * kind] = self._best[2 * kind + 1] = -1
                is_optional = effect != OVERWRITE and rows.items[at + 1 + task.words + w] & bit != 0
                best = self._best[2 * kind + is_optional]
                if best < 0 or task.ret[x] < task.ret[best]:
                    self._best[2 * kind + is_optional] = x
        for n in range(len(task.info_kind)):
            if task.effect[task.info_kind[n]] != OVERWRITE and self._next_indeterminate(at, n) >= 0:
                self._observer_kinds.append(task.info_kind[n])

    def _add_moves(self, row: int) -> None:
        """Add a node for each operation that is worth linearizing next in the node `row`."""
        task: SearchTask = self._task
        at = row * self._nodes.stride
        self._find_candidates(at)
        for p in range(task.start[self._level], task.start[self._level + 1]):
            x = task.pending.items[p]
            kind = task.kind[x]
            if self._best_mark[kind] != self._mark:
                continue
            # R2: try the kind's first non-optional operation, and its first optional one if that returns earlier.
            required = self._best[2 * kind]
            if x == required or (
                x == self._best[2 * kind + 1] and (required < 0 or task.ret[x] < task.ret[required])
            ):
                self._add_move(row, x, -1)
        for n in range(len(task.info_kind)):
            if self._best_mark[task.info_kind[n]] != self._mark:
                x = self._next_indeterminate(at, n)
                if x >= 0:
                    self._add_move(row, x, n)

    def _add_move(self, row: int, x: int, info: int) -> None:
        """Add the node that results from linearizing `x`. `info` is its index in `info_kind`, or -1 if it completes."""
        task: SearchTask = self._task
        nodes: ConfigurationSet = self._nodes
        state, kind = nodes.rows.items[row * nodes.stride], task.kind[x]
        overwrites, is_early = task.effect[kind] == OVERWRITE, x != task.returning[self._level]
        next_state = task.after(kind, state)
        if next_state < 0 or (overwrites and nodes.flags.items[row] == _UNSEEN):
            return
        if next_state == state and is_early and not overwrites:  # R4
            return
        # R5: an early overwrite or an info operation is only worth trying if a pending operation can observe it.
        must_be_seen = (overwrites and is_early) or info >= 0
        if must_be_seen and not self._is_observable(next_state):
            return
        at = nodes.prepare(nodes, row)
        nodes.rows.items[at] = next_state
        if info < 0:
            nodes.rows.items[at + 1 + task.word[x]] |= task.bit[x]
            nodes.rows.items[at + 1 + task.words + task.word[x]] &= ~task.bit[x]
        else:
            nodes.rows.items[at + task.core + (info >> 2)] += 1 << (COUNT_BITS * (info & 3))
        absorbed = 0
        for w in range(at + 1, at + 1 + (task.words if overwrites else 0)):  # R3
            newly_optional = self._overwrite_mask.items[w - at - 1] & ~(
                nodes.rows.items[w] | nodes.rows.items[w + task.words]
            )
            nodes.rows.items[w + task.words] |= newly_optional
            absorbed |= newly_optional
        if must_be_seen and next_state == state and absorbed == 0:
            return
        is_observed = is_early and self._settle(at)
        nodes.flags.items[nodes.size] = _UNSEEN if overwrites and not is_observed else 0
        if nodes.insert():
            self._trail_before.append(nodes.rows.items[at + task.width])
            self._trail_choice.append(self._level * len(task.ret) + x)
            nodes.rows.items[at + task.width] = self._trail_choice.size - 1

    def _is_observable(self, state: int) -> bool:
        """R5: whether a pending non-overwrite is legal in the state."""
        for n in range(self._observer_kinds.size):
            if self._task.after(self._observer_kinds.items[n], state) >= 0:
                return True
        return False


use_compiled(globals())
