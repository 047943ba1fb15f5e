"""Numbers the states of append-only strings, so that the search can work on integers.

A state is *relevant* if a read returned it, or if appends lead from it to such a state; it is then a prefix of that
read. All other states are merged into `DEAD`, which only an overwrite can leave. To find the relevant states, each text
that was read is shortened from its end for as long as it ends in a *piece*, a text that was appended. Polynomial hashes
of all its prefixes, computed in one pass, identify the pieces.

Equal hashes are always confirmed by comparing bytes. `replay_strings` verifies an order on the bytes alone.

A *text* is given as its number in a `TextTable`, which stores each distinct string once. In the columns of operations,
`form` is the type (`READ`, `WRITE` or `APPEND`), and `a` is the text that was read (-1 if unknown), written or
appended.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import (
    HASH_MASK,
    Bytes,
    Column,
    Ints,
    Numbering,
    Vector,
    column_of,
    full,
)
from splitbrain.checkers.compiled.events import TextTable
from splitbrain.checkers.compiled.pairing import APPEND, READ, WRITE

DEAD = 0
_FACTOR = 0x1851F42D4C957F2D  # the base of the polynomial hash


class StringStates:
    """The relevant states, numbered from 1, and their transitions under appends.

    Attributes:
        is_usable: False if an empty text was appended, or different texts had the same hash.
    """

    is_usable: bool
    _data: Bytes  # text n is _data[_starts[n]:_starts[n + 1]]
    _starts: Ints
    _prefix_hashes: Vector  # the hash of each prefix of the text that `_hash` saw last
    _power: Vector  # the powers of `_FACTOR`, by exponent
    _pieces: Numbering  # the appended texts, as pairs of a hash and a length
    _piece_text: Vector  # the text of each of `_pieces`
    _piece_lengths: Vector  # the distinct lengths of pieces, ascending
    _states: Numbering  # pairs of a hash and a length; entry n is the state n + 1, since 0 is `DEAD`
    _state_offset: Vector  # where each state's bytes start in `_data`
    _moves: Numbering  # pairs of a piece's text and a state
    _move_result: Vector  # for each of `_moves`, the state after the append

    def __init__(self, texts: TextTable) -> None:
        self.is_usable = True
        self._data = texts.data[:]
        self._starts = texts.starts.column()[:]
        self._prefix_hashes, self._power, self._piece_text = Vector(), Vector(), Vector()
        self._piece_lengths, self._state_offset, self._move_result = Vector(), Vector(), Vector()
        self._pieces, self._states, self._moves = Numbering(), Numbering(), Numbering()

    def learn(self, form: Ints, a: Ints) -> None:
        """Find the states from the operations of `checkers.compiled.pairing.OperationColumns`."""
        is_piece_length: Vector = Vector()
        for i in range(len(form)):
            if form[i] == APPEND:
                size = self._size(a[i])
                piece = self._pieces.number(self._hash(a[i]), size)
                if piece == self._piece_text.size:
                    self._piece_text.append(a[i])
                self.is_usable = self.is_usable and size > 0 and self._piece_text.items[piece] == a[i]
                is_piece_length.reserve(size + 1)
                is_piece_length.items[size] = 1
        power = 1
        for size in range(len(is_piece_length.items)):
            self._power.append(power)
            power = (power * _FACTOR) & HASH_MASK
            if is_piece_length.items[size] == 1 and size > 0:
                self._piece_lengths.append(size)
        is_done: Ints = full(len(self._starts), 0)
        todo: Vector = Vector()
        for i in range(len(form)):
            if form[i] == READ and a[i] >= 0 and not is_done[a[i]]:
                is_done[a[i]] = 1
                self._add_states_leading_to(a[i], todo)

    def _size(self, text: int) -> int:
        return self._starts[text + 1] - self._starts[text]

    def _hash(self, text: int) -> int:
        """Return the hash of a text, and leave the hashes of its prefixes in `_prefix_hashes`."""
        h, start = 0, self._starts[text]
        self._prefix_hashes.reserve(self._size(text) + 1)
        for n in range(self._size(text)):
            h = (h * _FACTOR + self._data[start + n] + 1) & HASH_MASK
            self._prefix_hashes.items[n + 1] = h
        return h

    def _are_equal(self, one: int, other: int, size: int) -> bool:
        """Whether the `size` bytes at the offsets `one` and `other` of `_data` are equal."""
        for n in range(size if one != other else 0):
            if self._data[one + n] != self._data[other + n]:
                return False
        return True

    def _prefix_state(self, start: int, size: int, todo: Vector) -> int:
        """Return the state of a prefix of the text at `start`, and add it to `todo` if it is new."""
        number = self._states.number(self._prefix_hashes.items[size], size)
        if number == self._state_offset.size:
            self._state_offset.append(start)
            todo.append(number)
        elif not self._are_equal(self._state_offset.items[number], start, size):
            self.is_usable = False
        return number + 1

    def _add_states_leading_to(self, text: int, todo: Vector) -> None:
        """Add the states and transitions by which appends can lead to this text."""
        start = self._starts[text]
        self._hash(text)
        self._prefix_state(start, self._size(text), todo)
        while todo.size > 0:
            todo.size -= 1
            longer_state = todo.items[todo.size]
            size = self._states.second.items[longer_state]
            for n in range(self._piece_lengths.size):
                length = self._piece_lengths.items[n]
                if length > size:
                    break
                # Hash the last `length` bytes of the prefix. If they are a piece, the shorter prefix is a state too.
                shorter_size = size - length
                suffix_hash = (
                    self._prefix_hashes.items[size]
                    - self._prefix_hashes.items[shorter_size] * self._power.items[length]
                ) & HASH_MASK
                piece = self._pieces.find(suffix_hash, length)
                if piece >= 0 and self._are_equal(
                    self._starts[self._piece_text.items[piece]], start + shorter_size, length
                ):
                    move = self._moves.number(
                        self._piece_text.items[piece], self._prefix_state(start, shorter_size, todo)
                    )
                    self._move_result.reserve(move + 1)
                    self._move_result.items[move] = longer_state + 1

    def state_of(self, text: int) -> int:
        """Return the state of a text."""
        number = self._states.find(self._hash(text), self._size(text))
        if number < 0 or not self._are_equal(
            self._state_offset.items[number], self._starts[text], self._size(text)
        ):
            return DEAD
        return number + 1

    def operands(self, form: Ints, a: Ints) -> Column:
        """Return a copy of `a` in which the texts that were read or written are replaced by their states."""
        state_by_text: Ints = full(len(self._starts), -1)
        out: Ints = full(len(a), 0)
        for i in range(len(a)):
            out[i] = a[i]
            if form[i] != APPEND and a[i] >= 0:
                if state_by_text[a[i]] < 0:
                    state_by_text[a[i]] = self.state_of(a[i])
                out[i] = state_by_text[a[i]]
        return column_of(out)

    def appended(self, state: int, text: int) -> int:
        """Return the state after appending a text."""
        move = self._moves.find(text, state)
        return DEAD if move < 0 else self._move_result.items[move]


def replay_strings(texts: TextTable, order: Ints, form: Ints, a: Ints, key: Ints, initial: int) -> int:
    """Execute an order, grouped by key, on the actual bytes. Return 0, or -1 - i if operation i does not fit."""
    parts: Vector = Vector()  # the texts that make up the string
    starts: Ints = texts.starts.column()
    current_key = -1
    for n in range(len(order)):
        i = order[n]
        if key[i] < current_key:
            return -1 - i
        if key[i] > current_key or form[i] == WRITE:
            parts.size = 0
            parts.append(a[i] if form[i] == WRITE else initial)
            current_key = key[i]
        if form[i] == APPEND:
            parts.append(a[i])
        elif form[i] == READ:
            read_at = starts[a[i]]
            for piece in range(parts.size):
                for piece_at in range(starts[parts.items[piece]], starts[parts.items[piece] + 1]):
                    if read_at == starts[a[i] + 1] or texts.data[read_at] != texts.data[piece_at]:
                        return -1 - i
                    read_at += 1
            if read_at != starts[a[i] + 1]:
                return -1 - i
    return 0


use_compiled(globals())
