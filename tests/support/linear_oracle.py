"""A slow and obviously correct linearizability checker, against which tests compare the fast ones.

It uses no reductions, and shares only the model with the fast checkers. It rejects an object with more than
`OPERATIONS_MAX` operations.
"""

from __future__ import annotations

import sys
from collections.abc import Hashable, Sequence

from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.graph import Window, search
from splitbrain.checkers.models import Model, partition_of, uses_mismatch
from splitbrain.checkers.models.effects import Inconsistent

OPERATIONS_MAX = 24


def is_linearizable(operations: Sequence[Operation], model: Model) -> bool:
    """Whether the model allows some order of the operations that respects real-time order and process order.

    The order must contain every ``ok`` and ``mismatch`` operation, and may contain ``info`` operations (Herlihy and
    Wing 1990). The search is Wing and Gong's, with memoization.

    Raises:
        ValueError: an object has more than `OPERATIONS_MAX` operations.
    """
    return all(_is_object_linearizable(group, model) for group in _by_object(operations, model))


def _by_object(operations: Sequence[Operation], model: Model) -> list[list[Operation]]:
    groups: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        if operation.status != "mismatch" or uses_mismatch(model):
            groups.setdefault(partition_of(model)(operation), []).append(operation)
    return list(groups.values())


def _is_object_linearizable(operations: Sequence[Operation], model: Model) -> bool:
    if len(operations) > OPERATIONS_MAX:
        raise ValueError(
            f"{len(operations)} operations are too many for the oracle: it takes {OPERATIONS_MAX}"
        )
    # Sets of operations are bit masks. Every operation that returned is required; indeterminate ones are optional.
    required = sum(1 << index for index, operation in enumerate(operations) if operation.ret is not None)
    visited: set[tuple[int, Hashable]] = set()
    todo: list[tuple[int, Hashable]] = [(0, model.initial())]
    while todo:
        linearized, state = todo.pop()
        if (linearized, state) in visited:
            continue
        visited.add((linearized, state))
        if linearized & required == required:
            return True
        waiting = [index for index in range(len(operations)) if not linearized >> index & 1]
        returns = [ret for ret in (operations[index].ret for index in waiting) if ret is not None]
        first_return = min(returns)
        for index in waiting:
            candidate = operations[index]
            same_process = (
                operations[other] for other in waiting if operations[other].process == candidate.process
            )
            # The candidate may go next unless a waiting operation precedes it, in real time or in its own process.
            if candidate.call < first_return and not any(
                earlier.ret is not None and earlier.call < candidate.call for earlier in same_process
            ):
                next_state = model.step(state, operations[index])
                if not isinstance(next_state, Inconsistent):
                    todo.append((linearized | 1 << index, next_state))
    return False


def is_linearizable_by_graph(operations: Sequence[Operation], model: Model) -> bool:
    """Like `is_linearizable`, but decided by `checkers.linear.graph`, without a limit on size."""
    return all(
        search(
            Window.whole(group, model), model, steps_max=sys.maxsize, bytes_max=sys.maxsize
        ).is_linearizable
        for group in _by_object(operations, model)
    )
