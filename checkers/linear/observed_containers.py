"""Shortcuts for the search of a queue or stack whose history has ``size`` or ``peek``.

`checkers.linear.containers` cannot prove such a history, and a plain search tries every order of concurrent puts long
before a take shows the right one. `guided_order` puts elements in the order of their takes, and may find a
linearization. The model `counting` allows more orders, so what it refutes is a violation.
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
    put = _names(model)[0]
    has_null = any(op.f == put and op.argument is None for op in operations)
    return not has_null and any(op.f in {"size", "peek"} for op in operations)


def _names(model: Machine) -> tuple[str, str]:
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
    stack, seen = [guide.moves(guide.with_calls((), 0, []))], set[int]()
    order: list[Operation] = []
    with suppress(Exhausted):
        while stack:
            del order[len(stack) - 1 :]
            move = next((move for move in stack[-1] if hash(move[1]) not in seen), None)
            if move is None:
                stack.pop()
                continue
            operation, after = move
            order.append(operation)
            if guide.is_complete(after):
                return order
            meter.spend(len(seen))
            seen.add(hash(after))
            stack.append(guide.moves(after))
    return None


class _Guide:
    """Orders and prunes the moves of the search by the time at which each element leaves."""

    def __init__(self, model: Machine, operations: Sequence[Operation]) -> None:
        self._model = model
        self._put, take = _names(model)
        self._operations = [op for op in operations if op.ret is not None or op.f in {self._put, take}]
        self._rets = [NEVER if op.ret is None else op.ret for op in self._operations]
        # For each element, the earliest and the latest time at which it can leave.
        takes = [op for op in operations if op.f == take]
        untaken = min((op.call for op in takes if op.ret is None), default=NEVER)
        self._earliest = defaultdict(
            lambda: untaken, {op.result: op.call for op in takes if op.ret is not None}
        )
        self._latest = defaultdict(lambda: NEVER, {op.result: op.ret for op in takes if op.ret is not None})

    def with_calls(self, state: Any, called: int, pending: list[int]) -> _Configuration:
        """Add the operations that are called before the first pending one returns."""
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
        puts = (self._rets[index] for index in pending if self._operations[index].f == self._put)
        for index in sorted(pending, key=partial(self._rank, put_deadline=min(puts, default=NEVER))):
            operation = self._operations[index]
            after = self._step(state, operation)
            if after is None or (after is state and operation.ret is None):
                continue
            yield operation, self.with_calls(after, called, [other for other in pending if other != index])
            if after is state:  # an observation that is possible now never has to wait
                return

    def _rank(self, index: int, put_deadline: int) -> tuple[int, int]:
        """Return a move's sort key: observations first, then by deadline. Puts share one, and follow their takes."""
        operation, ret = self._operations[index], self._rets[index]
        if operation.f != self._put:
            is_observation = operation.f in {"size", "peek"} or (ret < NEVER and operation.result is None)
            return -1 if is_observation else ret, 0
        earliest, latest = self._earliest[operation.argument], self._latest[operation.argument]
        if ret == latest == NEVER or self._model.name == "priority-queue":
            return ret, 0
        return put_deadline, -earliest - latest if self._put == "push" else earliest + latest

    def _step(self, state: Any, operation: Operation) -> Any:
        """Return the next state; None if the model rejects the operation, or the takes contradict a put's position."""
        if operation.f != self._put:
            after = self._model.step(state, operation)
            return None if isinstance(after, Inconsistent) else after
        new: Any = operation.argument
        if self._model.name == "priority-queue":
            return tuple(sorted((*state, new)))
        if self._put == "push":
            is_wrong = min(map(self._latest.__getitem__, state), default=NEVER) < self._earliest[new]
        else:
            is_wrong = self._latest[new] < max(map(self._earliest.__getitem__, state), default=-1)
        return None if is_wrong else (*state, new)


def counting(model: Machine) -> Machine:
    """Return the model whose state is only the number of elements."""
    put, take = _names(model)
    steps = {
        put: (Effect.GENERAL, lambda count, *_: count + 1),
        take: (Effect.GENERAL, _take),
        "peek": (Effect.PURE, lambda count, *_: count),
        "size": (Effect.PURE, _size),
    }
    return Machine(model.name, 0, steps, operation_symmetry=_without_element)


def with_lengths(put: str, start: int) -> Machine:
    """Return the model that counts elements, and in which the operation `put` returns their number."""
    take = "pop" if put == "push" else "dequeue"
    steps = {
        put: (Effect.GENERAL, _put_with_length),
        take: (Effect.GENERAL, _take),
        "size": (Effect.PURE, _size),
    }
    return Machine("lengths", start, steps)


def _put_with_length(count: int, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
    return _size(count + 1, None, result, known) if known else count + 1


def _without_element(operation: Operation) -> Hashable:
    return (
        operation.f,
        operation.status,
        operation.result if operation.f == "size" else operation.result is None,
    )


def _take(count: int, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
    if known and (result is None) != (count == 0):
        return Inconsistent(f"returned {'nothing' if count else 'an element'} while the size was {count}")
    return max(0, count - 1)


def _size(count: int, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return count if result == count else Inconsistent(f"returned {result} while the size was {count}")
