"""A depth-first linearizability search that evaluates moves lazily, so that an easy history needs few model steps.

It is meant for models whose steps are slow. It only proposes an order, which the caller verifies. A failure proves
nothing, because configurations are identified only by their state, a hash of their completed operations, and the number
of their indeterminate ones.

The moves of a configuration are tried in this order:

1. operations that keep the state, as reads that the model may not have declared;
2. all completed operations that may come next, the earliest return first;
3. indeterminate operations that change the state: first those after which a pure operation may come next, then those
   after which any completed one may.

Operations, states and *kinds* (classes of operations that the model cannot tell apart) are integers. A *pure* kind
never changes the state. *Info* means indeterminate: such an operation has the return time `NEVER`, and may be omitted.
A *configuration* is a point of the search: a state, and the operations that were linearized to reach it.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Ints, Numbering, Vector, counting, full, mix
from splitbrain.checkers.compiled.pairing import NEVER

#: Trying this many pairs of an indeterminate and a completed operation counts as one configuration.
_INFOS_PER_CONFIGURATION = 16
_CONFIGURATIONS_PER_CLOCK_READ = 64
#: The passes over the indeterminate operations, and their number.
_MARKING, _ENABLING_PURE, _ENABLING, _INFO_PASSES = 0, 1, 2, 4


class StraightSearch:
    """The search of one object, whose operations are given in the order of their calls.

    Attributes:
        configurations: the number of configurations that it has entered.
        order: the operations that are linearized so far.
    """

    configurations: int
    order: Vector
    _call: Ints
    _ret: Ints
    _kind: Ints
    _is_pure: Ints
    _guesses_reads: bool  # whether the model declares no pure operation, so that any may be a read
    _step: Any
    # A doubly linked ring of the completed operations not yet in `order`; its head is len(_call).
    _following: Ints
    _preceding: Ints
    _indeterminate: Vector
    _is_used: Ints  # by operation, whether it is in `order`
    _ready: Vector  # the completed operations that may come next, sorted by return
    _states: Vector  # the state before each operation of `order`
    _cursors: Vector  # for each of those, the move to try after undoing it
    _visited: Numbering  # pairs of a state and a `_digest`
    _least_cost: Vector  # for each pair, the lowest `_cost`; one more if it is marked but not yet entered
    _digest: int  # a hash of the set of completed operations in `order`
    _cost: int  # twice the number of indeterminate operations in `order`
    _state: int
    _cursor: int  # the next move to try in the current configuration

    def __init__(self, call: Ints, ret: Ints, kind: Ints, is_pure: Ints, step: Any) -> None:
        """`is_pure` is by kind. `step` takes a kind and a state, and returns the next state or -1."""
        self._call, self._ret, self._kind, self._is_pure, self._step = call, ret, kind, is_pure, step
        self.configurations = self._digest = self._cost = self._state = self._cursor = 0
        self.order, self._indeterminate, self._ready, self._states = Vector(), Vector(), Vector(), Vector()
        self._cursors, self._least_cost, self._visited = Vector(), Vector(), Numbering()
        self._following, self._preceding = counting(1, len(call) + 2), counting(-1, len(call))
        self._following[len(call)], self._preceding[0] = 0, len(call)
        self._is_used, self._guesses_reads = full(len(call), 0), True
        for operation in range(len(call)):
            self._guesses_reads = self._guesses_reads and is_pure[kind[operation]] == 0
            if ret[operation] == NEVER:
                self._indeterminate.append(operation)
                self._unlink(operation)

    def run(self, configurations_max: int, is_late: Any) -> bool:
        """Search from the state 0, and return whether `order` has all completed operations."""
        turns = 0
        while self._following[len(self._call)] != len(self._call):
            turns += 1
            if self.configurations >= configurations_max or (
                turns % _CONFIGURATIONS_PER_CLOCK_READ == 0 and is_late()
            ):
                return False
            if not self._advance():
                if self.order.size == 0:
                    return False
                self._undo()
        return True

    def _find_ready(self) -> int:
        """Fill `_ready` with the completed operations that may come next, by return; return the earliest return."""
        self._ready.size, horizon, operation = 0, NEVER, self._following[len(self._call)]
        while operation < len(self._call) and self._call[operation] < horizon:
            horizon, at = min(horizon, self._ret[operation]), self._ready.size
            self._ready.append(operation)
            while at > 0 and self._ret[self._ready.items[at - 1]] > self._ret[operation]:
                self._ready.items[at] = self._ready.items[at - 1]
                at -= 1
            self._ready.items[at] = operation
            operation = self._following[operation]
        return horizon

    def _advance(self) -> bool:
        """Make the next move that leads to a new configuration; False if there is none."""
        horizon = self._find_ready()
        count = self._ready.size
        # The cursor passes over the ready operations twice: for the moves 1 and 2 of the module docstring.
        while self._cursor < 2 * count:
            is_guess: bool = self._cursor < count
            operation = self._ready.items[self._cursor % count]
            is_pure: bool = self._is_pure[self._kind[operation]] == 1
            self._cursor += 1
            if is_guess and not is_pure and (count == 1 or not self._guesses_reads):
                continue
            state = self._step(self._kind[operation], self._state)
            if state < 0 or (is_guess and state != self._state):
                continue
            if is_pure:  # a legal pure operation can always go first, so try no other move after it
                self._cursor = NEVER
            if self._lowers_cost(self._digest ^ mix(1, operation + 2), state, self._cost):
                self._enter(operation, state)
                return True
        return self._advance_by_info(horizon, 2 * count)

    def _advance_by_info(self, horizon: int, first_cursor: int) -> bool:
        """Try the indeterminate operations called before `horizon`; their moves start at `first_cursor`.

        The first pass over them only marks each configuration that one of them reaches, at its cost plus 1. The search
        then never enters it by a longer chain of them, but a later pass still can.
        """
        count = 0
        while count < self._indeterminate.size and self._call[self._indeterminate.items[count]] < horizon:
            count += 1
        if self._cursor == first_cursor:
            self.configurations += count * self._ready.size // _INFOS_PER_CONFIGURATION
        while self._cursor < first_cursor + _INFO_PASSES * count:
            turn = (self._cursor - first_cursor) // count
            is_marking: bool = turn == _MARKING
            operation = self._indeterminate.items[(self._cursor - first_cursor) % count]
            self._cursor += 1
            state = -1 if self._is_used[operation] else self._step(self._kind[operation], self._state)
            if state < 0 or state == self._state:
                continue
            if _MARKING < turn <= _ENABLING and not self._has_legal_move(state, turn == _ENABLING_PURE):
                continue
            if (
                self._lowers_cost(self._digest, state, self._cost + (3 if is_marking else 2))
                and not is_marking
            ):
                self._enter(operation, state)
                return True
        return False

    def _has_legal_move(self, state: int, must_be_pure: bool) -> bool:
        for n in range(self._ready.size):
            kind = self._kind[self._ready.items[n]]
            if (self._is_pure[kind] == 1 or not must_be_pure) and self._step(kind, state) >= 0:
                return True
        return False

    def _lowers_cost(self, digest: int, state: int, cost: int) -> bool:
        """Record the cost of reaching a configuration, and return whether it is the lowest so far."""
        number = self._visited.number(state, digest)
        if number == self._least_cost.size:
            self._least_cost.append(NEVER)
        if cost >= self._least_cost.items[number]:
            return False
        self._least_cost.items[number] = cost
        return True

    def _enter(self, operation: int, state: int) -> None:
        """Append the operation to `order`, and move to the resulting state."""
        self.configurations += 1
        self.order.append(operation)
        self._states.append(self._state)
        self._cursors.append(self._cursor)
        self._state, self._cursor, self._is_used[operation] = state, 0, 1
        if self._ret[operation] == NEVER:
            self._cost += 2
        else:
            self._digest ^= mix(1, operation + 2)
            self._unlink(operation)

    def _undo(self) -> None:
        """Take back the last operation of `order`."""
        depth = self.order.size - 1
        self.order.size = self._states.size = self._cursors.size = depth
        operation = self.order.items[depth]
        self._state, self._cursor, self._is_used[operation] = (
            self._states.items[depth],
            self._cursors.items[depth],
            0,
        )
        if self._ret[operation] == NEVER:
            self._cost -= 2
        else:
            self._digest ^= mix(1, operation + 2)
            self._following[self._preceding[operation]] = self._preceding[self._following[operation]] = (
                operation
            )

    def _unlink(self, operation: int) -> None:
        self._following[self._preceding[operation]] = self._following[operation]
        self._preceding[self._following[operation]] = self._preceding[operation]


use_compiled(globals())
