"""Shortcuts for the search of a queue or stack whose history has ``size`` or ``peek``.

A *put* is an enqueue or push, a *take* is a dequeue or pop, and an *observation* is an operation that leaves the
container unchanged. `checkers.linear.containers` cannot prove a history with ``size`` or ``peek`` valid. The general
search is slow on it: it tries every order of concurrent puts, long before a take shows which order was right. There are
two shortcuts, one for each verdict:

- `guided_order` may prove the history valid. It searches only orders in which the puts match the order of the takes.
- The model `counting` may prove it invalid. That model tracks only the number of elements, so it accepts everything
  that the real model accepts, and a history that it rejects has a violation.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.problem import NEVER, Exhausted, Meter
from splitbrain.checkers.models.effects import Effect, Inconsistent, State
from splitbrain.checkers.models.objects import Machine


def applies(model: Machine, operations: Sequence[Operation]) -> bool:
    """Whether the object is an ordered container with a ``size`` or ``peek``, and null is never an element."""
    if "peek" not in model.steps or model.start != ():
        return False
    put = _put_and_take_names(model)[0]
    has_null = any(op.f == put and op.argument is None for op in operations)
    return not has_null and any(op.f in {"size", "peek"} for op in operations)


def _put_and_take_names(model: Machine) -> tuple[str, str]:
    """Return the names of the model's put and take operations."""
    return ("push", "pop") if "push" in model.steps else ("enqueue", "dequeue")


class _Configuration(NamedTuple):
    """A node of the search: the elements, the number of called operations, and the indexes of the pending ones."""

    state: Any
    called: int
    pending: tuple[int, ...]


def guided_order(model: Machine, operations: Sequence[Operation], meter: Meter) -> list[Operation] | None:
    """Search depth first for a linearization. A failure proves nothing."""
    guide = _Guide(model, operations)
    # The stack holds the untried moves at each depth. A move is (operation, configuration after it).
    stack, visited_hashes = [guide.moves(guide.with_calls((), 0, []))], set[int]()
    order: list[Operation] = []
    with suppress(Exhausted):
        while stack:
            # After backtracking, keep only the operations that lead to this depth.
            del order[len(stack) - 1 :]
            move = next((move for move in stack[-1] if hash(move[1]) not in visited_hashes), None)
            if move is None:
                stack.pop()
                continue
            operation, after = move
            order.append(operation)
            if guide.is_complete(after):
                return order
            meter.spend(len(visited_hashes))
            visited_hashes.add(hash(after))
            stack.append(guide.moves(after))
    return None


class _Guide:
    """Orders and prunes the moves of the search by the time at which each element leaves."""

    def __init__(self, model: Machine, operations: Sequence[Operation]) -> None:
        self._model = model
        self._put_name, take = _put_and_take_names(model)
        self._operations = [op for op in operations if op.ret is not None or op.f in {self._put_name, take}]
        self._rets = [NEVER if op.ret is None else op.ret for op in self._operations]
        # For each element, the earliest and the latest time at which it can leave. An element that no completed take
        # returned can leave only through an indeterminate take.
        takes = [op for op in operations if op.f == take]
        first_indeterminate_take = min((op.call for op in takes if op.ret is None), default=NEVER)
        self._earliest_exit = defaultdict(
            lambda: first_indeterminate_take, {op.result: op.call for op in takes if op.ret is not None}
        )
        self._latest_exit = defaultdict(
            lambda: NEVER, {op.result: op.ret for op in takes if op.ret is not None}
        )
        # For the order of a queue, it is enough that an element has been at the head, which a peek shows too.
        if model.name == "fifo-queue":
            for op in operations:
                if op.f == "peek" and op.ret is not None and op.result is not None:
                    self._earliest_exit[op.result] = max(self._earliest_exit[op.result], op.call)
                    self._latest_exit[op.result] = min(self._latest_exit[op.result], op.ret)

    def with_calls(self, state: Any, called: int, pending: list[int]) -> _Configuration:
        """Return the configuration in which all operations called before the next return have become pending.

        `called` counts the operations that were called already. `pending` is extended in place.
        """
        deadline = min((self._rets[index] for index in pending), default=NEVER)
        while called < len(self._operations) and self._operations[called].call < deadline:
            pending.append(called)
            deadline, called = min(deadline, self._rets[called]), called + 1
        return _Configuration(state, called, tuple(pending))

    def is_complete(self, configuration: _Configuration) -> bool:
        """Whether only indeterminate operations are left."""
        return all(self._rets[index] == NEVER for index in configuration.pending)

    def moves(self, configuration: _Configuration) -> Iterator[tuple[Operation, _Configuration]]:
        """Yield each operation that may come next, with the configuration after it."""
        state, called, pending = configuration
        puts = (self._rets[index] for index in pending if self._operations[index].f == self._put_name)
        for index in sorted(pending, key=partial(self._rank, put_deadline=min(puts, default=NEVER))):
            operation = self._operations[index]
            after = self._step(state, operation)
            # Skip an illegal move, and an indeterminate operation that would change nothing.
            if after is None or (after is state and operation.ret is None):
                continue
            yield operation, self.with_calls(after, called, [other for other in pending if other != index])
            if after is state:  # an observation that is possible now never has to wait
                return

    def _rank(self, index: int, put_deadline: int) -> tuple[int, int]:
        """Return a move's sort key: observations come first, and the other operations in the order of their returns.

        All pending puts count as returning at `put_deadline`, the earliest of their returns. Among themselves they are
        ordered by when their elements are taken.
        """
        operation, ret = self._operations[index], self._rets[index]
        if operation.f != self._put_name:
            # A completed take that returned null found the container empty, so it is an observation too.
            is_observation = operation.f in {"size", "peek"} or (ret < NEVER and operation.result is None)
            return -1 if is_observation else ret, 0
        earliest, latest = self._earliest_exit[operation.argument], self._latest_exit[operation.argument]
        # These puts need no guidance: an indeterminate one whose element is never taken, and any in a priority queue.
        if ret == latest == NEVER or self._model.name == "priority-queue":
            return ret, 0
        # A queue must receive first the element that leaves first, and a stack the element that leaves last.
        exit_time = earliest + latest  # twice the midpoint
        return put_deadline, -exit_time if self._put_name == "push" else exit_time

    def _step(self, state: Any, operation: Operation) -> Any:
        """Return the next state; None if the model rejects the operation, or the takes contradict a put's position."""
        if operation.f != self._put_name:
            after = self._model.step(state, operation)
            return None if isinstance(after, Inconsistent) else after
        new: Any = operation.argument
        if self._model.name == "priority-queue":
            return tuple(sorted((*state, new)))
        # In a stack, no element below the new one may have to leave first. In a queue, the new element must not have to
        # leave before one that is ahead of it.
        if self._put_name == "push":
            is_wrong = (
                min(map(self._latest_exit.__getitem__, state), default=NEVER) < self._earliest_exit[new]
            )
        else:
            is_wrong = self._latest_exit[new] < max(map(self._earliest_exit.__getitem__, state), default=-1)
        return None if is_wrong else (*state, new)


def counting(model: Machine) -> Machine:
    """Return the model whose state is only the number of elements."""
    put, take = _put_and_take_names(model)
    steps = {
        put: (Effect.GENERAL, lambda count, *_: count + 1),
        take: (Effect.GENERAL, _take),
        "peek": (Effect.PURE, lambda count, *_: count),
        "size": (Effect.PURE, _size),
    }
    return Machine(model.name, 0, steps, operation_symmetry=_without_element)


def _without_element(operation: Operation) -> Hashable:
    """Return what the model `counting` can tell about an operation: everything except which element it carries."""
    return (
        operation.f,
        operation.status,
        operation.result if operation.f == "size" else operation.result is None,
    )


def _take(count: int, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
    """Apply a take to the element count. `known` is False if the operation's result is unknown."""
    if known and (result is None) != (count == 0):
        return Inconsistent(f"returned {'nothing' if count else 'an element'} while the size was {count}")
    return max(0, count - 1)


def _size(count: int, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return count if result == count else Inconsistent(f"returned {result} while the size was {count}")
