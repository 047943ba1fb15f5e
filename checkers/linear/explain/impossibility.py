"""Tests whether a few operations are *impossible* from a state: they have no legal order that starts there.

For a register, ``read -> 8; write 7`` is impossible from 7, and possible from 8. An explanation asks many such
questions, so its searches have a budget. That counts *configurations*, the nodes that a search visits.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.problem import Meter, compile_problem
from splitbrain.checkers.linear.search import Outcome, search
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.effects import Inconsistent, State

#: The budget for finding the window and the core. A *check* is one search of a candidate, from one start state.
_CHECKS_MAX = 1_500
CONFIGURATIONS_PER_CHECK = 3_000
_CONFIGURATIONS_TOTAL = 60_000
_BYTES_MAX = 1 << 28


class ModelStartingAt:
    """A wrapper of a model that replaces its initial state."""

    def __init__(self, model: Model, start: State) -> None:
        self._model = model
        self._start = start
        self.name = model.name

    def initial(self) -> State:
        return self._start

    def step(self, state: Any, operation: Operation, /) -> State | Inconsistent:
        return self._model.step(state, operation)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._model, name)


class ImpossibilityCheck:
    """A predicate: whether operations are proved not linearizable from each of several start states.

    All calls share one budget. Once it is spent, the answer is always False, so the counterexample stops shrinking.
    """

    def __init__(self, model: Model) -> None:
        self.model = model
        self.checks_left = _CHECKS_MAX
        self.configurations_left = _CONFIGURATIONS_TOTAL

    def __call__(self, operations: Sequence[Operation], starts: Sequence[State]) -> bool:
        return all(self._is_impossible_from(operations, start) for start in dict.fromkeys(starts))

    @property
    def is_spent(self) -> bool:
        return self.checks_left <= 0 or self.configurations_left <= 0

    def _is_impossible_from(self, operations: Sequence[Operation], start: State) -> bool:
        if self.is_spent:
            return False
        # The deadline is so late that only the counts limit the search, and its result does not depend on speed.
        meter = Meter(min(CONFIGURATIONS_PER_CHECK, self.configurations_left), _BYTES_MAX, now_s() + 3600)
        outcome = search(compile_problem(operations, ModelStartingAt(self.model, start)), meter)
        self.checks_left -= 1
        # With very many operations, preparing them (`compile_problem`) costs more than the search. Charge the budget
        # for whichever is larger: the configurations visited, or the operations beyond one check's allowance.
        self.configurations_left -= max(meter.used, len(operations) - CONFIGURATIONS_PER_CHECK)
        return outcome.valid is False


def failed_search(
    operations: Sequence[Operation], model: Model, configurations: int = _CONFIGURATIONS_TOTAL
) -> Outcome | None:
    """Search within an explanation's budget. Return the outcome if it is "not linearizable", and otherwise None."""
    meter = Meter(configurations, _BYTES_MAX, now_s() + 3600)
    outcome = search(compile_problem(operations, model), meter)
    return outcome if outcome.valid is False else None
