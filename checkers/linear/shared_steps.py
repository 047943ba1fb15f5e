"""Proves the easy keys of a long history under a user's model, without an `Operation` for each operation.

Keys of one model mostly repeat the same few steps, such as ``write 3`` in the state 1. So all keys share one table of
steps (`checkers.compiled.step_table`), which `checkers.compiled.straight_search` reads. A key that this does not prove
is left to `checkers.linear.check`, and so is the whole history if anything is unusual.

Safeguards
    1. Each step in the table was made by `UserModel.step`, with all its validation.
    2. Each order is verified against real time and the table.
    3. The beginnings of some orders are replayed on the model with their own operations, which tests the table.
    4. A model whose hidden state has changed meanwhile proves nothing here, so that all its steps are replayed.
"""

from __future__ import annotations

from array import array
from collections.abc import Hashable
from typing import NamedTuple

from splitbrain.checkers.compiled import IS_COMPILED
from splitbrain.checkers.compiled.arrays import Column, group_order, group_starts, take
from splitbrain.checkers.compiled.pairing import Pairs
from splitbrain.checkers.compiled.step_table import StepTable
from splitbrain.checkers.compiled.straight_search import StraightSearch
from splitbrain.checkers.history import History, Operation, is_mismatch
from splitbrain.checkers.history.events import PART_FROM, Events, pairs_of, part_of
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.linear.problem import ILLEGAL, Meter, straight_steps_max
from splitbrain.checkers.linear.witness import WitnessError
from splitbrain.checkers.models import by_key, details_of, effect_of, uses_mismatch
from splitbrain.checkers.models.effects import Effect, Inconsistent
from splitbrain.checkers.models.protocol import misfit
from splitbrain.checkers.models.validation import UserModel

#: A model with one of these has a better algorithm, or groups its operations in its own way.
_OTHER_WAYS = ("register_code", "reaches", "partition_key", "operation_symmetry")
#: Between two keys, a larger table is emptied, which bounds the memory of the states.
_STEPS_MAX = 50_000
#: So many operations are replayed (safeguard 3): the first of each of so many keys, spread over the history.
_REPLAYED_KEYS, _REPLAYED_OPERATIONS = 16, 64
#: Once the search has given up on so many keys, and on more than it has proved, the rest is not tried.
_FAILURES_MAX = 8


class Proved(NamedTuple):
    """How many keys and operations are linearizable, and the history of the other keys."""

    keys: int
    operations: int
    rest: History


def prove(history: History, model: UserModel, meter: Meter) -> Proved | None:
    """Prove as many keys as a short search can; None if that does not apply, or proves none."""
    lines = history.lines
    if not (IS_COMPILED and isinstance(lines, Events) and lines.has_all_fields) or len(lines) < PART_FROM:
        return None
    if set(details_of(model)) - {"key"} or any(hasattr(model, name) for name in _OTHER_WAYS):
        return None
    pairs = pairs_of(history, needs_indexes=False)
    proved = None if pairs is None else _Prover(history, model, pairs).run(meter)
    return None if model.has_changed_itself() else proved


class _Prover:
    def __init__(self, history: History, model: UserModel, pairs: Pairs) -> None:
        self._history, self._model, self._pairs = history, model, pairs
        self._table = StepTable(pairs.table, self._ask)
        self._samples: list[Operation] = []  # by kind
        self._states: list[Hashable] = []
        self._numbers: dict[Hashable, int] = {}
        self._text_steps: set[tuple[int, int]] = (
            set()
        )  # the kinds and states after which a step gave a text or None

    def run(self, meter: Meter) -> Proved | None:
        model, table = self._model, self._table
        keeps_failure = self._is_mismatch if uses_mismatch(model) else None
        if not table.fill(self._pairs, keeps_failure, by_key(model), "key" in details_of(model)):
            return None
        self._samples = list(map(self._operation, table.sample.column()))
        if any(misfit(model, sample) is not None for sample in self._samples):
            return None
        is_pure = array("q", [effect_of(model, sample) is Effect.PURE for sample in self._samples])
        call, ret, kind, key = (column.column() for column in (table.call, table.ret, table.kind, table.key))
        key_count = table.keys.second.size
        starts = group_starts(key, key_count)
        rows_by_key = group_order(key, starts)

        unproved_rows = array("q")
        failures = 0
        for number in range(key_count):
            rows = rows_by_key[starts[number] : starts[number + 1]]
            if number == 0 or table.step_count() > _STEPS_MAX:
                self._start_table()
            steps_max = min(straight_steps_max(len(rows)), meter.left, meter.held_max)
            if failures > max(_FAILURES_MAX, number - failures):
                steps_max = 0
            search = StraightSearch(take(call, rows), take(ret, rows), take(kind, rows), is_pure, table.next)
            is_found = search.run(steps_max, meter.is_late)
            meter.count(search.configurations)
            is_replayed = number % (1 + key_count // _REPLAYED_KEYS) == 0
            if not is_found:
                failures += 1
                unproved_rows.extend(rows)
            elif not self._verify(rows, search.order.column(), is_replayed=is_replayed):
                return None
        if failures == key_count:
            return None
        rest = part_of(self._history, self._pairs.places(take(table.origin.column(), unproved_rows)))
        return Proved(key_count - failures, len(call) - len(unproved_rows), rest)

    def _is_mismatch(self, place: int) -> bool:
        return is_mismatch(self._history.lines[place], bare=self._history.bare_mismatch)

    def _operation(self, row: int) -> Operation:
        operation: Operation = self._pairs.decode(
            self._table.origin.column()[row], self._history.timed, Operation, freeze
        )
        return operation

    def _start_table(self) -> None:
        self._table.forget_steps()
        self._states = [self._model.initial()]
        self._numbers = {self._states[0]: 0}
        self._text_steps.clear()

    def _ask(self, kind: int, state: int) -> int:
        after = self._model.step(self._states[state], self._samples[kind])
        if isinstance(after, Inconsistent):
            return ILLEGAL
        number = self._numbers.setdefault(after, len(self._states))
        if number == len(self._states):
            self._states.append(after)
        if number != state and (after is None or isinstance(after, str)):
            self._text_steps.add((kind, state))
        return number

    def _verify(self, rows: Column, order: Column, *, is_replayed: bool) -> bool:
        """Apply the safeguards 2 and 3 to an order of positions in `rows`, and return whether the model agrees.

        Raises:
            WitnessError: the search has found a wrong order.
            ModelError: the model has returned its error message as if it were a state.
        """
        states = self._table.states_along(rows, order)
        if not states:
            raise WitnessError("the order of a key contradicts real time, or the steps of its model")
        ordered_rows = take(rows, order)
        if self._text_steps:
            steps = zip(take(self._table.kind.column(), ordered_rows), states, strict=False)
            for kind, state in sorted(self._text_steps.intersection(steps)):
                self._text_steps.remove((kind, state))
                after = self._states[self._table.next(kind, state)]
                self._model.check_string_state(self._states[state], self._samples[kind], after)
        if is_replayed:
            for position, row in enumerate(ordered_rows[:_REPLAYED_OPERATIONS]):
                after = self._model.step(self._states[states[position]], self._operation(row))
                if isinstance(after, Inconsistent) or after != self._states[states[position + 1]]:
                    return False
        return True
