"""A depth-first linearizability search for the easy keys of registers, counters and strings, directly on columns.

It decides only the common case. A key with more than `SLOTS` pending operations, or one that exceeds its step limit, is
`UNDECIDED` and goes to the searches that have all reductions. The caller verifies each linearization.

`checkers.linear.search` defines the terms and justifies the reductions R1 to R5. A configuration here is a level, a
state, and two words with a bit for each slot: the linearized operations and the optional ones. An operation that never
returns keeps its slot. The values of a register that no operation reads or expects are merged into one state. Counters
and strings have four more reductions. A string is `DEAD` if it is a prefix of no read (`checkers.compiled.texts`).

    R9  Additions commute, so one precedes the returning operation only if a pending observer may see it.
    R10 A dead string stays dead until it is overwritten, so only the returning operation may make it dead.
    R11 A configuration with a dead string fails if a read must come before the next overwrite.
    R12 A counter that only grows, or only shrinks, must not pass the value that a pending observer saw.

A long key is first searched in *segments*, which bounds memory. Each segment commits the order that it found, except
for an overlap at its end; the next starts from the resulting state, with the remaining operations. A committed order
may be a dead end, so if a segment fails, the key is searched as a whole.

The terms in short: *level* j is the j-th return. Each pending operation holds a *slot*, one bit of the masks. An
*optional* operation could have been linearized unobserved, so it may return without a move. *Twins* are operations with
the same form (type) and arguments. An *observer* is a read or a compare-and-set (cas). `i` is a row of the columns of
all keys, and `x` and `y` number the operations of the current key or segment.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Ints, Vector, full, mix
from splitbrain.checkers.compiled.pairing import ADD, CAS, COUNTERS, DIFFERS, NEVER, READ, WRITE
from splitbrain.checkers.compiled.texts import DEAD, StringStates

NOT_LINEARIZABLE, LINEARIZABLE, UNDECIDED = 0, 1, -1
#: The *effect* of an operation: it never changes the state, it sets the state whatever that was, or neither.
PURE, OVERWRITE, GENERAL = 0, 1, 2
SLOTS = 63  # the bits of a word, without the sign
#: The memory of a visited configuration: its words, its share of the hash table, and a frame of the stack.
CONFIGURATION_BYTES = 128
#: The clock is read once in `CLOCK_MASK` + 1 configurations.
CLOCK_MASK = (1 << 12) - 1

_ILLEGAL = -1  # in place of a state: the operation cannot happen in the state before
#: The overlap of segments is one operation more than their length divided by this.
_OVERLAP_DIVISOR = 16
#: The offsets of the words in a stack frame; `_FRAME` is its size.
_LEVEL, _STATE, _FLAGS, _USED, _OPTIONAL, _TURN, _CHOSEN, _FRAME = 0, 1, 2, 3, 4, 5, 6, 7
#: Flags. `_ROOT`: nothing was linearized at this level yet. `_UNSEEN`: the last move was an unobserved overwrite.
_ROOT, _UNSEEN = 1, 2


class QuickSearch:
    """A search that is reused for one key after another.

    Attributes:
        order: the linearizations of all keys that have one, concatenated.
        configurations: the number of configurations that the last key took.
        reached: the time of the latest return that the last key's search reached; -1 if it did not start.
    """

    order: Vector
    configurations: int
    reached: int
    # All keys, as in `checkers.compiled.pairing.OperationColumns`.
    _all_form: Ints
    _all_a: Ints
    _all_b: Ints
    _all_call: Ints
    _all_ret: Ints
    _is_read_or_expected: Ints  # by a register's value: whether any operation reads or expects it
    # By a register's value: whether an operation that must have taken effect depends on it.
    _is_observed: Ints
    _strings: StringStates
    _has_strings: bool
    _is_counter: bool
    _is_late: Any  # a function that tells whether the time budget is spent
    _segment_length: int
    # The operations of the current key, or of its current segment.
    _keeps_all: bool  # whether to keep indeterminate operations whose value was never observed
    _direction: int  # for a counter that only grows 1, for one that only shrinks -1, and otherwise 0
    _operation_count: int
    _origin: Ints  # each operation's row in the columns; -1 once it is in `order`
    _form: Ints  # `READ`, `WRITE`, `CAS`, `DIFFERS` (a failed cas), `ADD` or `APPEND`
    _a: Ints  # the value read, written, expected, added or appended
    _b: Ints  # the new value of a cas
    _ret: Ints  # the time of the return; `NEVER` for an indeterminate operation
    _bit: Ints  # the operation's slot, as a mask
    _effect: Ints
    _twin_before: Ints  # for an indeterminate operation, the last equal one before it (R2)
    # The levels of those operations.
    _level_count: int
    _returning: Ints  # the operation that returns at each level
    _start: Ints  # where the pending operations of each level start in `_pending`
    _pending: Vector
    _window: Ints  # scratch: the operations that are pending while the levels are built
    _next_observer: Ints  # the next read or cas to return
    _next_overwrite: Ints  # the call of the next overwrite that is not yet pending
    _next_read: Ints  # the first return of a read that is not yet pending
    # The search, and its current configuration.
    _stack: Vector  # a frame for each configuration on the current path
    _visited: Vector  # four words for each configuration: 2 * level + root flag, state, used, optional
    _table: Ints  # a hash table: 0 if free, else the offset just after a configuration in `_visited`
    _level: int
    _state: int
    _flags: int
    _used: int  # the mask of the pending operations that are linearized
    _optional: int
    _chosen: int  # the operation whose linearization led here, or -1
    _found_order: Vector  # the order that the search found
    # The work space of `_write_order`.
    _is_placed: Ints  # 0 at first, 1 once it is linearized, 2 if it returned while it was optional
    _is_optional: Ints
    _entries: Vector  # x where it is linearized, and -1 - x where it becomes optional

    def __init__(self, columns: Any, a: Ints, segment: int, strings: Any, is_late: Any) -> None:
        """Prepare for segments of `segment` operations; `strings` is None unless the objects are strings."""
        self.order, self._pending, self._stack, self._visited = Vector(), Vector(), Vector(), Vector()
        self._all_form, self._all_a, self._all_b = columns.f, a, columns.b
        self._all_call, self._all_ret = columns.call, columns.ret
        self._is_read_or_expected, self._is_observed = (
            full(len(columns.value_key), 0),
            full(len(columns.value_key), 0),
        )
        self._strings = strings
        self._has_strings, self._is_counter = strings is not None, columns.kind == COUNTERS
        self._is_late = is_late
        self._segment_length = segment
        self._window, self._found_order = full(SLOTS, 0), Vector()
        self._table, self._entries = full(0, 0), Vector()
        self._make_room(0)

    def decide(self, operations: Ints, initial: int, limit: int) -> int:
        """Search the key that has these operations, with at most `limit` configurations."""
        self.configurations, self.reached = 0, -1
        self._keeps_all = len(self._is_read_or_expected) == 0 or self._mark_values(operations, initial)
        self._direction = self._direction_of(operations) if self._is_counter else 0
        order_size_before = self.order.size
        if len(operations) > self._segment_length and self._order_segments(operations, initial, limit):
            return LINEARIZABLE
        self.order.size = order_size_before
        answer = self._search_operations(operations, NEVER, initial, limit)
        if answer == LINEARIZABLE:
            self._commit(self._found_order.size, initial)
        return answer

    def _order_segments(self, operations: Ints, state: int, limit: int) -> bool:
        """Linearize one segment after another; False proves nothing."""
        segment: Vector = Vector()
        start = 0
        while start < len(operations):
            end = min(start + self._segment_length, len(operations))
            for n in range(start, end):
                segment.append(operations[n])
            horizon = self._all_call[operations[end]] if end < len(operations) else NEVER
            if self._search_operations(segment.column(), horizon, state, limit) != LINEARIZABLE:
                return False
            overlap = 0 if horizon == NEVER else 1 + self._segment_length // _OVERLAP_DIVISOR
            state = self._commit(self._found_order.size - overlap, state)
            if state == _ILLEGAL:
                return False
            start, segment.size = end, 0
            for x in range(self._operation_count):
                if self._origin[x] >= 0:
                    segment.append(self._origin[x])
        return True

    def _search_operations(self, operations: Ints, horizon: int, state: int, limit: int) -> int:
        """Search the completions before `horizon`, and on success leave their order in `_found_order`."""
        if not self._read_operations(operations, horizon):
            return UNDECIDED
        self._look_ahead()
        answer = self._search(state, limit)
        if answer == LINEARIZABLE and not self._write_order(state):
            return UNDECIDED
        return answer

    def _commit(self, count: int, state: int) -> int:
        """Move the first operations of `_found_order` to `order`, and return the state after them."""
        for n in range(count):
            x = self._found_order.items[n]
            self.order.append(self._origin[x])
            self._origin[x] = -1
            if state != _ILLEGAL:
                state = self._after(x, state)
        return state

    # -- preparation ---------------------------------------------------------------------------------------------

    def _make_room(self, count: int) -> None:
        self._origin, self._form, self._a = full(count, 0), full(count, 0), full(count, 0)
        self._b, self._ret, self._bit = full(count, 0), full(count, 0), full(count, 0)
        self._effect, self._twin_before, self._returning = full(count, 0), full(count, 0), full(count, 0)
        self._start, self._next_observer = full(count + 1, 0), full(count, 0)
        self._next_overwrite, self._next_read = full(count, 0), full(count, 0)
        self._is_placed, self._is_optional = full(count, 0), full(count, 0)

    def _direction_of(self, operations: Ints) -> int:
        grows = shrinks = 0
        for n in range(len(operations)):
            i = operations[n]
            if self._all_form[i] != READ:
                amount = self._all_a[i] if self._all_form[i] == ADD else self._all_b[i] - self._all_a[i]
                grows, shrinks = grows | (amount > 0), shrinks | (amount < 0)
        return grows - shrinks

    def _mark_values(self, operations: Ints, initial: int) -> bool:
        """Fill the two flags of each value; return whether all indeterminate operations must be kept anyway."""
        self._is_read_or_expected[initial] = 1
        has_mismatch = may_mark_more = False
        for n in range(len(operations)):
            i = operations[n]
            form, a = self._all_form[i], self._all_a[i]
            if form == WRITE or a < 0 or (form == READ and self._all_ret[i] == NEVER):
                continue
            self._is_read_or_expected[a] = 1
            has_mismatch = has_mismatch or form == DIFFERS
            if self._all_ret[i] == NEVER:
                may_mark_more = True
            else:
                self._is_observed[a] = 1
        rounds = 0
        # Each round keeps at least one more indeterminate cas, which takes a slot.
        while may_mark_more and rounds < SLOTS:
            may_mark_more = False
            rounds += 1
            for n in range(len(operations)):
                i = operations[n]
                if self._all_form[i] != CAS or self._all_ret[i] != NEVER:
                    continue
                if self._is_observed[self._all_b[i]] and not self._is_observed[self._all_a[i]]:
                    self._is_observed[self._all_a[i]] = 1
                    may_mark_more = True
        return has_mismatch or may_mark_more

    def _read_operations(self, operations: Ints, horizon: int) -> bool:
        """Assign slots and levels; False if there are too few slots."""
        merged_value = len(self._is_read_or_expected)
        if len(operations) > len(self._origin):
            self._make_room(len(operations))
        self._operation_count = self._level_count = self._pending.size = width = taken_slots = 0
        for n in range(len(operations) + 1):
            next_call = self._all_call[operations[n]] if n < len(operations) else horizon
            # Add a level for each operation in the window that returns before the next call, earliest first.
            while width > 0:
                earliest = 0
                for w in range(1, width):
                    if self._ret[self._window[w]] < self._ret[self._window[earliest]]:
                        earliest = w
                if self._ret[self._window[earliest]] >= next_call:
                    break
                taken_slots &= ~self._bit[self._window[earliest]]
                self._add_level(width, earliest)
                width -= 1
            if n == len(operations):
                break
            i = operations[n]
            form, a, b, is_info = self._all_form[i], self._all_a[i], self._all_b[i], self._all_ret[i] == NEVER
            if form == READ and (is_info or a < 0):
                continue
            if is_info and not self._keeps_all and not self._is_observed[b if form == CAS else a]:
                continue
            if width == SLOTS:
                return False
            x = self._operation_count
            self._origin[x], self._form[x], self._ret[x] = i, form, self._all_ret[i]
            self._a[x] = (
                merged_value if merged_value > 0 and form == WRITE and not self._is_read_or_expected[a] else a
            )
            self._b[x] = (
                merged_value if merged_value > 0 and form == CAS and not self._is_read_or_expected[b] else b
            )
            self._effect[x] = PURE if form in (READ, DIFFERS) else OVERWRITE if form == WRITE else GENERAL
            self._bit[x] = ~taken_slots & (taken_slots + 1)  # the lowest free slot
            taken_slots |= self._bit[x]
            self._twin_before[x] = -1
            for w in range(width if is_info else 0):
                if self._ret[self._window[w]] == NEVER and self._are_twins(x, self._window[w]):
                    self._twin_before[x] = self._window[w]
            self._window[width] = x
            width += 1
            self._operation_count += 1
        return True

    def _add_level(self, width: int, first: int) -> None:
        """Add a level with the `width` operations of `_window`, and remove the returning one, at index `first`."""
        self._returning[self._level_count] = self._window[first]
        for w in range(width):
            self._pending.append(self._window[w])
            if w > first:
                self._window[w - 1] = self._window[w]
        self._level_count += 1
        self._start[self._level_count] = self._pending.size

    def _look_ahead(self) -> None:
        """Fill `_next_observer`, `_next_overwrite` and `_next_read` for each level, from the last one back."""
        observer, overwrite, read, x = -1, NEVER, NEVER, self._operation_count - 1
        for level in range(self._level_count - 1, -1, -1):
            returning = self._returning[level]
            while x >= 0 and self._all_call[self._origin[x]] > self._ret[returning]:
                if self._effect[x] == OVERWRITE:
                    overwrite = self._all_call[self._origin[x]]
                elif self._effect[x] == PURE:
                    read = min(read, self._ret[x])
                x -= 1
            self._next_observer[level] = observer
            self._next_overwrite[level] = overwrite
            self._next_read[level] = read
            if self._effect[returning] == PURE or self._form[returning] == CAS:
                observer = returning

    # -- the search ----------------------------------------------------------------------------------------------

    def _after(self, x: int, state: int) -> int:
        """Return the state after operation `x`, or `_ILLEGAL`."""
        form, a = self._form[x], self._a[x]
        if form == READ:
            return state if state == a else _ILLEGAL
        if form == WRITE:
            return a
        if form == CAS:
            return self._b[x] if state == a else _ILLEGAL
        if form == DIFFERS:
            return state if state != a else _ILLEGAL
        return state + a if form == ADD else self._strings.appended(state, a)

    def _are_twins(self, x: int, y: int) -> bool:
        return self._form[x] == self._form[y] and self._a[x] == self._a[y] and self._b[x] == self._b[y]

    def _is_hidden_by_overwrite(self, x: int) -> bool:
        return self._effect[x] == OVERWRITE or (self._has_strings and self._effect[x] == GENERAL)

    def _search(self, initial: int, limit: int) -> int:
        """Run the depth-first search. On success, the stack holds the path of choices."""
        size = 64
        while size < 2 * self._operation_count:
            size *= 2
        # Reuse the hash table if its size is about right: allocating takes longer than the search of a short key.
        if size <= len(self._table) <= 8 * size:
            for slot in range(len(self._table)):
                self._table[slot] = 0
        else:
            self._table = full(size, 0)
        self._stack.size = self._visited.size = 0
        self._level, self._state, self._flags, self._used, self._optional = 0, initial, _ROOT, 0, 0
        self._chosen = -1
        while True:
            self._advance()
            if self._level == self._level_count:
                self._push()
                return LINEARIZABLE
            self.reached = max(self.reached, self._ret[self._returning[self._level]])
            if not (self._has_strings and self._state == DEAD and self._has_failed()) and self._is_new():
                if self.configurations == limit:
                    return UNDECIDED
                self.configurations += 1
                if self.configurations & CLOCK_MASK == 0 and self._is_late():
                    return UNDECIDED
                self._push()
            while self._stack.size > 0 and not self._take_next_move(self._stack.size - _FRAME):
                self._stack.size -= _FRAME
            if self._stack.size == 0:
                return NOT_LINEARIZABLE

    def _advance(self) -> None:
        """Linearize legal reads (R1), make operations without effect optional (R4), and pass finished levels."""
        used, optional, state = self._used, self._optional, self._state
        while self._level < self._level_count:
            for p in range(self._start[self._level], self._start[self._level + 1]):
                x = self._pending.items[p]
                bit = self._bit[x]
                if (used | optional) & bit != 0 or self._ret[x] == NEVER or self._after(x, state) != state:
                    continue
                if self._effect[x] == PURE:
                    used |= bit
                    self._flags &= ~_UNSEEN
                else:
                    optional |= bit
            bit = self._bit[self._returning[self._level]]
            if used & bit == 0:
                break
            used &= ~bit
            optional &= ~bit
            self._level += 1
            self._flags = _ROOT
        self._used, self._optional = used, optional

    def _push(self) -> None:
        frame = self._stack.size
        self._stack.size += _FRAME
        self._stack.reserve(self._stack.size)
        self._stack.items[frame + _LEVEL] = self._level
        self._stack.items[frame + _STATE] = self._state
        self._stack.items[frame + _FLAGS] = self._flags
        self._stack.items[frame + _USED] = self._used
        self._stack.items[frame + _OPTIONAL] = self._optional
        self._stack.items[frame + _TURN] = 0
        self._stack.items[frame + _CHOSEN] = self._chosen

    def _table_slot(self, level_and_root: int, state: int, used: int, optional: int) -> int:
        """Return the slot that holds a configuration, or the free one where it belongs."""
        mask = len(self._table) - 1
        slot = mix(mix(mix(level_and_root << 24, state), used), optional) & mask
        while self._table[slot] != 0:
            at = self._table[slot] - 4
            if (
                self._visited.items[at] == level_and_root
                and self._visited.items[at + 1] == state
                and self._visited.items[at + 2] == used
                and self._visited.items[at + 3] == optional
            ):
                break
            slot = (slot + 1) & mask
        return slot

    def _is_new(self) -> bool:
        """Mark the current configuration as visited, and return whether it was new."""
        level_and_root = 2 * self._level + (self._flags & _ROOT)
        slot = self._table_slot(level_and_root, self._state, self._used, self._optional)
        if self._table[slot] != 0:
            return False
        self._visited.append(level_and_root)
        self._visited.append(self._state)
        self._visited.append(self._used)
        self._visited.append(self._optional)
        self._table[slot] = self._visited.size
        if self._visited.size > 2 * len(self._table):
            self._table = full(2 * len(self._table), 0)
            words: Ints = self._visited.items
            for at in range(0, self._visited.size, 4):
                self._table[self._table_slot(words[at], words[at + 1], words[at + 2], words[at + 3])] = at + 4
        return True

    def _has_failed(self) -> bool:
        """R11: whether a read must come before the next overwrite, which a dead string cannot satisfy."""
        first_read = self._next_read[self._level]
        for p in range(self._start[self._level], self._start[self._level + 1]):
            y = self._pending.items[p]
            if self._used & self._bit[y] == 0:
                if self._effect[y] == OVERWRITE:
                    return False
                if self._effect[y] == PURE:
                    first_read = min(first_read, self._ret[y])
        return first_read < self._next_overwrite[self._level]

    def _take_next_move(self, frame: int) -> bool:
        """Make the frame's next successor the current configuration; return False if it has none left.

        Turns 0 and 1 linearize the returning operation or let it pass as optional, in the order that suits the next
        observer. Later turns try the other pending operations, first those after which the returning one is legal.
        """
        level = self._level = self._stack.items[frame + _LEVEL]
        state = self._state = self._stack.items[frame + _STATE]
        self._flags = self._stack.items[frame + _FLAGS]
        self._used, self._optional = self._stack.items[frame + _USED], self._stack.items[frame + _OPTIONAL]
        returning, observer = self._returning[level], self._next_observer[level]
        first, width = self._start[level], self._start[level + 1] - self._start[level]
        may_pass = self._flags & _ROOT != 0 and self._optional & self._bit[returning] != 0
        for turn in range(self._stack.items[frame + _TURN], 2 + 2 * width):
            self._stack.items[frame + _TURN] = turn + 1
            if turn < 2:
                x, next_state = returning, self._after(returning, state)
                is_seen = (
                    observer >= 0 and next_state != _ILLEGAL and self._after(observer, next_state) != _ILLEGAL
                )
                # Linearize first if the next observer accepts the resulting state, and otherwise pass first.
                if may_pass and (turn == 0) != (is_seen != 0):
                    self._optional &= ~self._bit[returning]
                    self._level, self._flags, self._chosen = level + 1, _ROOT, -1
                    return True
                if turn == 1 and not may_pass:
                    continue
            else:
                # Two passes over the pending operations, of `width` turns each.
                x = self._pending.items[first + turn - 2 - (0 if turn - 2 < width else width)]
                if x == returning or self._used & self._bit[x] != 0 or self._effect[x] == PURE:
                    continue
                if self._twin_before[x] >= 0 and self._used & self._bit[self._twin_before[x]] == 0:
                    continue
                next_state = self._after(x, state)
                if next_state != _ILLEGAL and (self._after(returning, next_state) != _ILLEGAL) != (
                    turn - 2 < width
                ):
                    continue
            if next_state != _ILLEGAL and self._linearize(x, next_state):
                return True
        return False

    def _linearize(self, x: int, next_state: int) -> bool:
        """Linearize `x`, which leads to `next_state`; return False if a reduction prunes that move."""
        is_early, overwrites = x != self._returning[self._level], self._effect[x] == OVERWRITE
        if (overwrites and self._flags & _UNSEEN != 0) or (
            is_early and self._has_strings and next_state == DEAD
        ):
            return False
        # R5: an overwrite or indeterminate operation goes before its return only if another one can observe it.
        must_be_seen = is_early and (overwrites or self._ret[x] == NEVER)
        is_seen = has_observer = False
        optional = self._optional
        for p in range(self._start[self._level], self._start[self._level + 1]):
            y = self._pending.items[p]
            if y == x or self._used & self._bit[y] != 0:
                continue
            if self._are_twins(x, y) and self._goes_first(y, x):
                return False
            if must_be_seen and not is_seen and self._effect[y] != OVERWRITE:  # R5
                is_seen = self._after(y, next_state) != _ILLEGAL
            if self._effect[y] == PURE or self._form[y] == CAS:
                has_observer = True
                is_required: bool = self._ret[y] != NEVER and optional & self._bit[y] == 0
                if is_required and self._direction * (next_state - self._a[y]) > 0:  # R12
                    return False
            if overwrites and self._ret[y] != NEVER and self._is_hidden_by_overwrite(y):  # R3
                optional |= self._bit[y]
        if must_be_seen and (not is_seen or (next_state == self._state and optional == self._optional)):
            return False
        if is_early and self._form[x] == ADD and not has_observer:
            return False
        self._chosen, self._state, self._flags = x, next_state, _UNSEEN if overwrites else 0
        self._used |= self._bit[x]
        self._optional = optional & ~self._bit[x]
        return True

    def _goes_first(self, y: int, x: int) -> bool:
        """R2: whether `y` must be tried instead of `x`, a pending operation of the same kind."""
        if self._ret[y] > self._ret[x] or (self._ret[y] == self._ret[x] and y > x):
            return False
        if self._effect[x] == OVERWRITE or self._ret[x] == NEVER:
            return True
        return self._optional & self._bit[x] != 0 or self._optional & self._bit[y] == 0

    # -- the order -----------------------------------------------------------------------------------------------

    def _write_order(self, initial: int) -> bool:
        """Turn the choices on the stack into an order. An optional operation goes where it became optional."""
        is_placed: Ints = self._is_placed
        is_optional: Ints = self._is_optional
        entries: Vector = self._entries
        entries.size = 0
        for y in range(self._operation_count):
            is_placed[y] = is_optional[y] = 0
        state, frame = initial, _FRAME
        for level in range(self._level_count):
            overwrites = False
            while True:
                # Replay what `_advance` did implicitly (R1 and R4), and then the next choice of this level.
                for p in range(self._start[level], self._start[level + 1]):
                    y = self._pending.items[p]
                    if is_placed[y] or is_optional[y] or self._after(y, state) != state:
                        continue
                    if self._effect[y] == PURE:
                        is_placed[y] = 1
                    else:
                        is_optional[y] = 1
                    entries.append(y if is_placed[y] else -1 - y)
                while frame < self._stack.size and self._stack.items[frame + _CHOSEN] < 0:
                    frame += _FRAME
                if frame >= self._stack.size or self._stack.items[frame - _FRAME + _LEVEL] != level:
                    break
                chosen = self._stack.items[frame + _CHOSEN]
                frame += _FRAME
                overwrites = self._effect[chosen] == OVERWRITE
                for p in range(self._start[level], self._start[level + 1] if overwrites else 0):
                    y = self._pending.items[p]
                    if not is_placed[y] and not is_optional[y] and self._is_hidden_by_overwrite(y):
                        is_optional[y] = 1
                        entries.append(-1 - y)
                state = self._after(chosen, state)
                if state == _ILLEGAL:
                    return False
                is_placed[chosen] = 1
                entries.append(chosen)
            y = self._returning[level]
            if not is_placed[y]:
                if not is_optional[y]:
                    return False
                is_placed[y] = 2
        self._found_order.size = 0
        for n in range(entries.size):
            y = entries.items[n]
            if y >= 0 or is_placed[-1 - y] == 2:
                self._found_order.append(y if y >= 0 else -1 - y)
        return True


use_compiled(globals())
