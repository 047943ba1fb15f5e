"""Linearizability of a set with removes: a depth-first search that delays every update.

Theory of operation
    The state has one bit for each element, which is set if the element is present. The search passes the operations'
    returns in order, and the j-th return is *level* j.

    An *update* (add, remove) writes one bit, and an *observer* (read, contains) reads all bits or one. Updates of
    different elements commute. So an update that changes its bit can be delayed until an observer needs the change,
    or until an update of that element returns. The search therefore never orders unrelated updates, and ignores an
    indeterminate one until it is needed.

    - An observer that matches the state is linearized at once.
    - A pending update is *optional* once its bit has had the value that the update writes. It could have been
      linearized at that moment without an effect, so it may return without being applied.
    - Of several pending updates that make the same change, the one that returns first is used. The others become
      optional, and remain available for longer.

    The search is exponential in the worst case, so it has a step limit. Without reads the elements are independent, so
    `by_element` splits a history before any algorithm gets it.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from typing import NamedTuple

from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.problem import NEVER
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.objects import Machine

_UPDATES = frozenset({"add", "remove"})
_STEPS_PER_OPERATION = 30
_SPARE_STEPS = 2_000


class _Configuration(NamedTuple):
    """A node of the search. Operations are named by their positions in the input."""

    level: int  # the number of returns that were passed
    state: int  # a bit for each element
    done: frozenset[int]  # pending operations that are linearized
    optional: frozenset[int]  # pending updates that need not be applied
    used_indeterminate: int  # a bit for each indeterminate update that was applied


def violation(operations: Sequence[Operation]) -> frozenset[Hashable] | None:
    """Return the elements whose operations are not linearizable, for a set that starts empty.

    The result is the empty set if the history is valid, and None if this module cannot decide it.
    """
    relevant = [op for op in operations if op.f in _UPDATES or op.ret is not None]
    reads = [() if op.result is None else op.result for op in relevant if op.f == "read"]
    if any(not isinstance(read, tuple) or len(set(read)) < len(read) for read in reads):
        return None
    search = _Search(relevant)
    is_valid = search.run()
    if is_valid is None:
        return None
    return frozenset() if is_valid else frozenset(search.bits)


def by_element(operations: Sequence[Operation], model: Model) -> dict[Hashable, list[Operation]] | None:
    """Return the operations on each element of a set; None if it is no set, or a read or a size involves them all."""
    if type(model) is not Machine or "contains" not in model.steps:
        return None
    parts: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        if operation.f in _UPDATES or operation.f == "contains":
            parts.setdefault(operation.argument, []).append(operation)
        elif operation.ret is not None:
            return None
    return parts


class _Search:
    """The search of one set, or of one of its elements."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.operations = operations
        self.bits: dict[Hashable, int] = {}  # for each element, its bit in the state
        #: For each operation, the bits that it reads or writes (-1 is all bits), and their values.
        self.masks = [-1 if op.f == "read" else self._bit(op.argument) for op in operations]
        self.values = list(map(self._value, operations))
        self.is_update = [op.f in _UPDATES for op in operations]
        self.returns = [NEVER if op.ret is None else op.ret for op in operations]
        #: By mask and value, the call of each indeterminate update and its bit in `used_indeterminate`, earliest first.
        self.indeterminate: dict[tuple[int, int], list[tuple[int, int]]] = {}
        calls = sorted((op.call, index) for index, op in enumerate(operations) if op.ret is None)
        for number, (call, index) in enumerate(calls):
            self.indeterminate.setdefault((self.masks[index], self.values[index]), []).append(
                (call, 1 << number)
            )
        #: For each level, the pending operations, with the one that returns at that level first.
        self.pending = list(self._levels())

    def _bit(self, element: Hashable) -> int:
        """Return an element's bit in the state; a new element gets the next free one."""
        return self.bits.get(element) or self.bits.setdefault(element, 1 << len(self.bits))

    def _value(self, operation: Operation) -> int:
        """Return the bits, within the operation's mask, that are set in the state that it observed or produces."""
        if operation.f == "read":
            return sum(map(self._bit, operation.result)) if isinstance(operation.result, tuple) else 0
        is_present = bool(operation.result) if operation.f == "contains" else operation.f == "add"
        return self._bit(operation.argument) if is_present else 0

    def _levels(self) -> Iterator[list[int]]:
        """Yield the pending operations at each return, in the order in which they return."""
        events: list[tuple[int, bool, int]] = []
        for index, operation in enumerate(self.operations):
            if operation.ret is not None:
                events += [(operation.call, False, index), (operation.ret, True, index)]
        pending: list[int] = []
        for _, is_return, index in sorted(events):
            if is_return:
                pending.sort(key=self.returns.__getitem__)
                yield pending
                pending = pending[1:]
            else:
                pending.append(index)

    def run(self) -> bool | None:
        """Return whether the operations are linearizable, or None at the step limit."""
        stack: list[Iterator[_Configuration | None]] = [
            iter([_Configuration(0, 0, frozenset(), frozenset(), 0)])
        ]
        visited: set[_Configuration] = set()
        while stack:
            if len(visited) > _SPARE_STEPS + _STEPS_PER_OPERATION * len(self.operations):
                return None
            node = next(filter(None, stack[-1]), None)
            if node is None:
                stack.pop()
            elif node.level == len(self.pending):
                return True
            elif (node := self._settle(node)) not in visited:
                visited.add(node)
                stack.append(self._successors(node))
        return False

    def _settle(self, node: _Configuration) -> _Configuration:
        """Linearize the observers that match the state, and make the updates that match it optional."""
        level, state, done, optional, used_indeterminate = node
        for index in self.pending[level]:
            if (
                index not in done
                and index not in optional
                and state & self.masks[index] == self.values[index]
            ):
                if self.is_update[index]:
                    optional |= {index}
                else:
                    done |= {index}
        return _Configuration(level, state, done, optional, used_indeterminate)

    def _successors(self, node: _Configuration) -> Iterator[_Configuration | None]:
        """Yield the ways to go on: pass the next return, apply the returning update, or satisfy a pending observer.

        None stands for a way that turned out to be impossible.
        """
        level, state, done, optional, used_indeterminate = node
        pending = self.pending[level]
        returning = pending[0]
        if returning in done or returning in optional:
            yield _Configuration(
                level + 1, state, done - {returning}, optional - {returning}, used_indeterminate
            )
        if returning in done:
            return
        if self.is_update[returning]:
            yield self._flip(node, self.masks[returning])
        for index in pending:
            if not self.is_update[index] and index not in done:
                mismatched_bits = (state & self.masks[index]) ^ self.values[index]
                yield self._flip(node, mismatched_bits)

    def _flip(self, node: _Configuration, bits: int) -> _Configuration | None:
        """Apply an update for each of the bits; None if one has no update available."""
        level, state, done, optional, used_indeterminate = node
        pending = self.pending[level]
        now = self.returns[pending[0]]
        state ^= bits
        while bits:
            bit = bits & -bits  # the lowest set bit
            bits ^= bit
            change = (bit, state & bit)  # the mask and the value of an update that flips this bit
            # Prefer a pending update that makes this change, and otherwise use up an indeterminate one.
            for index in pending:
                if (
                    self.is_update[index]
                    and index not in done
                    and (self.masks[index], self.values[index]) == change
                ):
                    done, optional = done | {index}, optional - {index}
                    break
            else:
                candidates = self.indeterminate.get(change, ())
                chosen = next(
                    (flag for call, flag in candidates if call < now and not used_indeterminate & flag), 0
                )
                if not chosen:
                    return None
                used_indeterminate |= chosen
        return _Configuration(level, state, done, optional, used_indeterminate)
