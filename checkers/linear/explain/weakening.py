"""Weakens the operations of a history, so that a counterexample can be shrunk without losing its proof.

To *weaken* an operation is to make it optional, like an ``info`` operation: it may take effect at any time after its
call, or never. An operation that changes no state (`Effect.PURE`, such as a read) is removed instead. Weakening only
permits more orders, so if the weakened history is not linearizable, neither is the original.

As in `checkers.linear.search`, *level* j is the j-th completion of the history.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import msgspec

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.problem import Levels, Meter, Problem, compile_problem
from splitbrain.checkers.linear.search import Outcome, Searcher, search
from splitbrain.checkers.models import Model, effect_of, register_code
from splitbrain.checkers.models.effects import Effect

#: The limits of each search: the number of configurations (search nodes), and their memory.
_CONFIGURATIONS_MAX = 200_000
_BYTES_MAX = 1 << 28


def between(operations: Sequence[Operation], start: int, last: int, model: Model) -> list[Operation]:
    """Return the operations that may take effect after the position `start`, up to the position `last`.

    Those that were both called and completed in that interval are unchanged. Those that only overlap it are weakened.
    """
    kept: list[Operation] = []
    for operation in operations:
        if operation.call > last or (operation.ret is not None and operation.ret <= start):
            continue
        if operation.call > start and operation.ret is not None and operation.ret <= last:
            kept.append(operation)
        elif effect_of(model, operation) is not Effect.PURE:
            kept.append(weaken(operation, model))
    return kept


def weaken(operation: Operation, model: Model) -> Operation:
    """Return an optional copy of the operation. If the copy takes effect, it must still give the recorded result."""
    if operation.status == "info":
        return operation
    no_completion = {"ret": None, "complete_index": None, "ret_ns": None}
    # The effect of a register operation follows from its argument alone, so its result can be dropped.
    if register_code(model, operation) is not None:
        return msgspec.structs.replace(operation, status="info", result=None, **no_completion)
    return msgspec.structs.replace(operation, ret=None)  # a user-defined model may read its times


def weaken_selected(current: Sequence[Operation], chunk: set[int], model: Model) -> list[Operation]:
    """Return the operations, with those whose invocation index is in `chunk` weakened or, if pure, removed."""
    kept: list[Operation] = []
    for operation in current:
        if operation.invoke_index not in chunk:
            kept.append(operation)
        elif effect_of(model, operation) is not Effect.PURE:
            kept.append(weaken(operation, model))
    return kept


def first_impossible(problem: Problem, levels: Levels, outcome: Outcome, model: Model) -> Outcome:
    """Return the outcome of a failed search, corrected to the first level at which the history is not linearizable.

    A search that looks ahead (reduction R7 in `checkers.linear.search`) may fail some levels too early. The true level
    is found by checking prefixes of the history: with doubling steps first, and then by bisection.

    Args:
        problem: the problem that was searched.
        levels: the levels of that problem.
        outcome: the result of the failed search.
        model: the model of that problem.
    """
    last = len(levels.rets) - 1
    # The first impossible level is at least `low`. Raise `high` until it is impossible, and then bisect between them.
    low, high, step = outcome.level, outcome.level, 1
    while high < last and not _is_prefix_impossible(problem, levels, high, model):
        low, high, step = high + 1, min(last, high + step), 2 * step
    while low < high:
        middle = (low + high) // 2
        low, high = (
            (low, middle) if _is_prefix_impossible(problem, levels, middle, model) else (middle + 1, high)
        )
    # Search that prefix again for `Outcome.recent`, the states in which its last levels are reached.
    prefix_outcome = Searcher(_prefix_problem(problem, levels, high, model), _meter()).bfs()
    return replace(
        outcome, level=high, recent=prefix_outcome.recent, unused_until=prefix_outcome.unused_until
    )


def _is_prefix_impossible(problem: Problem, levels: Levels, level: int, model: Model) -> bool:
    """Whether the history up to this level is proved not to be linearizable."""
    return search(_prefix_problem(problem, levels, level, model), _meter()).valid is False


def _prefix_problem(problem: Problem, levels: Levels, level: int, model: Model) -> Problem:
    """Return the problem for the prefix of the history that ends with the completion at this level."""
    return compile_problem(between(problem.operations, -1, problem.ret[levels.rets[level]], model), model)


def _meter() -> Meter:
    """Return the budget for one search. Its deadline is an hour away, so that results do not depend on the clock."""
    return Meter(_CONFIGURATIONS_MAX, _BYTES_MAX, now_s() + 3600)
