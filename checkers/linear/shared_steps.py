"""Proves the easy keys of a long history under a user's model, without an `Operation` for each operation.

Keys of one model mostly repeat the same few steps, such as ``write 3`` in the state 1. So all keys share one table of
steps (`checkers.compiled.step_table`), which `checkers.compiled.straight_search` reads. A key that this does not prove
is left to `checkers.linear.check`, and so is the whole history if anything is unusual.

Safeguards
    1. Each step in the table was validated by `UserModel.step` or `UserModel.plain_stepper`. Nothing is refuted here,
       so an invalid verdict rests on `UserModel.step` alone.
    2. Each order is verified against real time and the table.
    3. The beginnings of some orders are replayed on the model with their own operations, which tests the table.
    4. A model whose hidden state has changed meanwhile proves nothing here, so that all its steps are replayed.
"""

from __future__ import annotations

from array import array
from typing import NamedTuple

from splitbrain.checkers.compiled import IS_COMPILED
from splitbrain.checkers.compiled.arrays import Column, full, group_order, group_starts, take
from splitbrain.checkers.compiled.pairing import Pairs
from splitbrain.checkers.compiled.step_table import StepTable
from splitbrain.checkers.compiled.straight_search import StraightSearch
from splitbrain.checkers.history import History, Operation, is_mismatch
from splitbrain.checkers.history.events import PART_FROM, Events, pairs_of, part_of
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.linear.problem import Meter, straight_steps_max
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
        self._table = StepTable(pairs, history.timed, model, Operation, Inconsistent, freeze)

    def run(self, meter: Meter) -> Proved | None:
        model, table = self._model, self._table
        keeps_failure = self._is_mismatch if uses_mismatch(model) else None
        if not table.fill(keeps_failure, by_key(model), "key" in details_of(model)):
            return None
        is_pure = self._purity_of_kinds()
        if is_pure is None:
            return None
        call, ret, kind, key = (column.column() for column in (table.call, table.ret, table.kind, table.key))
        key_count = table.keys.second.size
        starts = group_starts(key, key_count)
        rows_by_key = group_order(key, starts)

        unproved_rows = array("q")
        failures = 0
        for number in range(key_count):
            rows = rows_by_key[starts[number] : starts[number + 1]]
            if number == 0 or table.step_count() > _STEPS_MAX:
                table.start(model.initial())
            steps_max = min(straight_steps_max(len(rows)), meter.left, meter.held_max)
            if failures > max(_FAILURES_MAX, number - failures):
                steps_max = 0
            search = StraightSearch(take(call, rows), take(ret, rows), take(kind, rows), is_pure, table.next)
            is_found = search.run(steps_max, meter.is_late)
            model.notice_details()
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

    def _purity_of_kinds(self) -> Column | None:
        """Return whether each kind of operation keeps the state; None if one does not fit the model."""
        model, table = self._model, self._table
        is_pure = full(table.sample.size, 0)
        # Unique values give nearly each operation its own kind, so decode them only if the model has a use for them.
        has_hooks = any(getattr(model, name, None) for name in ("misfit", "effect"))
        if not (uses_mismatch(model) or has_hooks):
            return is_pure
        for number, sample in enumerate(map(self._operation, table.sample.column())):
            if misfit(model, sample) is not None:
                return None
            is_pure[number] = effect_of(model, sample) is Effect.PURE
        return is_pure

    def _verify(self, rows: Column, order: Column, *, is_replayed: bool) -> bool:
        """Apply the safeguards 2 and 3 to an order of positions in `rows`, and return whether the model agrees.

        Raises:
            WitnessError: the search has found a wrong order.
            ModelError: the model has returned its error message as if it were a state.
        """
        table = self._table
        numbers = table.states_along(rows, order)
        if not numbers:
            raise WitnessError("the order of a key contradicts real time, or the steps of its model")
        states, ordered_rows = table.states, take(rows, order)
        if table.text_steps:
            steps = zip(take(table.kind.column(), ordered_rows), numbers, strict=False)
            for kind, number in sorted(table.text_steps.intersection(steps)):
                table.text_steps.remove((kind, number))
                sample = self._operation(table.sample.column()[kind])
                self._model.check_string_state(states[number], sample, states[table.next(kind, number)])
        if is_replayed:
            for position, row in enumerate(ordered_rows[:_REPLAYED_OPERATIONS]):
                after = self._model.step(states[numbers[position]], self._operation(row))
                if isinstance(after, Inconsistent) or after != states[numbers[position + 1]]:
                    return False
        return True
