"""The slow, obvious reference for linearizability: tests hold the fast checkers against it.

Rules of this module
    1. No reduction, no cleverness, nothing shared with the fast path but the model.
    2. For small histories only: it refuses more than `OPERATIONS_MAX` operations of one object.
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
    """Whether some order of the operations is allowed by the model and keeps real-time and process order.

    Every ``ok`` (and ``mismatch``) operation must be in the order, an ``info`` operation may be; one that
    returned before another was called comes before it. (Herlihy and Wing 1990; the search is Wing and
    Gong's, with memory.)

    Raises:
        ValueError: for more than `OPERATIONS_MAX` operations of one object.
    """
    return all(_one_object(group, model) for group in _by_object(operations, model))


def _by_object(operations: Sequence[Operation], model: Model) -> list[list[Operation]]:
    groups: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        if operation.status != "mismatch" or uses_mismatch(model):
            groups.setdefault(partition_of(model)(operation), []).append(operation)
    return list(groups.values())


def _one_object(operations: Sequence[Operation], model: Model) -> bool:
    if len(operations) > OPERATIONS_MAX:
        raise ValueError(
            f"{len(operations)} operations are too many for the oracle: it takes {OPERATIONS_MAX}"
        )
    required = sum(1 << place for place, operation in enumerate(operations) if operation.ret is not None)
    seen: set[tuple[int, Hashable]] = set()
    todo: list[tuple[int, Hashable]] = [(0, model.initial())]
    while todo:
        done, state = todo.pop()
        if (done, state) in seen:
            continue
        seen.add((done, state))
        if done & required == required:
            return True
        waiting = [place for place in range(len(operations)) if not done >> place & 1]
        returns = [ret for ret in (operations[place].ret for place in waiting) if ret is not None]
        first_return = min(returns)
        for place in waiting:
            one = operations[place]
            own = (operations[other] for other in waiting if operations[other].process == one.process)
            if one.call < first_return and not any(o.ret is not None and o.call < one.call for o in own):
                after = model.step(state, operations[place])
                if not isinstance(after, Inconsistent):
                    todo.append((done | 1 << place, after))
    return False


def is_linearizable_by_graph(operations: Sequence[Operation], model: Model) -> bool:
    """The same question, answered by `checkers.linear.graph` without a bound."""
    return all(
        search(
            Window.whole(group, model), model, steps_max=sys.maxsize, bytes_max=sys.maxsize
        ).is_linearizable
        for group in _by_object(operations, model)
    )
