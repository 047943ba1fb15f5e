"""Finds the event at which each key stops being linearizable, for shrinking and for naming anomalies."""

from __future__ import annotations

import time
from collections.abc import Collection, Hashable, Sequence

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.ties import with_client_order
from splitbrain.checkers.history.values import KEY_CHARS, show
from splitbrain.checkers.linear.columns import as_register
from splitbrain.checkers.linear.problem import Levels, Meter, compile_problem, groups_of
from splitbrain.checkers.linear.search import search
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.validation import retrying, validate_model

#: The limits of one key's search. They are generous, so that in practice only the step limit applies.
BYTES_MAX = 1 << 28
SECONDS_MAX = 3600.0


def first_violations(
    history: History, model: Model, *, configurations: int, keys: Collection[str] | None = None
) -> dict[Hashable, int]:
    """Return, for each failing key, the `Op.index` of the completion that made its history impossible.

    A key that cannot be decided within `configurations` search steps is omitted. If `keys` is given, in the notation of
    `Verdict.failing_keys`, only those keys are searched.
    """
    history, model = as_register(history, validate_model(model))

    def by_intervals(ordered: History) -> dict[Hashable, int]:
        indexes = {
            key: retrying(_fails_at, operations, model, configurations)
            for key, operations in groups_of(ordered, model).items()
            if keys is None or show(key, KEY_CHARS) in keys
        }
        return {key: index for key, index in indexes.items() if index is not None}

    # If a client's consecutive operations share a timestamp, their intervals do not show their order. This call
    # restores that order where it matters; `bool` tells it that a non-empty result is a failure.
    return with_client_order(history, by_intervals, bool)


def _fails_at(operations: Sequence[Operation], model: Model, configurations: int) -> int | None:
    """Return the index of the first completion that no linearization explains; None if valid or undecided."""
    problem = compile_problem(operations, model)
    outcome = search(problem, Meter(configurations, BYTES_MAX, time.monotonic() + SECONDS_MAX))
    if outcome.valid is not False:
        return None
    # `outcome.level` is the number of returns that the search passed, so it indexes the first return that it did not.
    by_return = Levels(problem).rets
    return problem.operations[by_return[min(outcome.level, len(by_return) - 1)]].complete_index
