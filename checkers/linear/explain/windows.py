"""Searches for the operations of a counterexample: steps 1 to 3 of `checkers.linear.explain`, which has the terms."""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, cast

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.history.values import Words
from splitbrain.checkers.linear.chunks import remove_chunks
from splitbrain.checkers.linear.explain.text import (
    STEPS_SHOWN,
    is_cas,
    seen_value,
)
from splitbrain.checkers.linear.explain.weakening import between, weaken_selected
from splitbrain.checkers.linear.problem import (
    Levels,
    Meter,
    Problem,
    compile_problem,
)
from splitbrain.checkers.linear.search import Outcome, search
from splitbrain.checkers.models import Model, Register, effect_of
from splitbrain.checkers.models.effects import Effect, Inconsistent, State

#: The budget for finding the window and the core. A *check* is one search of a candidate, from one start state.
_CHECKS_MAX = 1_500
CONFIGURATIONS_PER_CHECK = 3_000
_CONFIGURATIONS_TOTAL = 60_000
_BYTES_MAX = 1 << 28
_STATES_MAX = 6  # a window may have at most this many start states
_RIVALS_MAX = 2  # rival states, besides the initial state
#: A window grows only to this size to rule out rivals, except for a register, whose core stays small in any window.
_RIVAL_WINDOW_MAX = 8
#: If the search fails before this level, the window is the whole history up to the failure.
_SHORT_LEVELS = 12
#: The window sizes to try, in completions.
_WINDOW_SIZES = (1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 96, 128, 192, 255)
_ORIGIN_MAX = 6  # operations that are shown as the origin of a window's start state


@dataclass(frozen=True, slots=True)
class Window:
    """A stretch of the history that cannot be linearized from any of the states at its start.

    Attributes:
        after: the operation at whose completion the window starts; None if it starts with the history.
        starts: every state that the object can be in at that point.
        operations: the operations that may take effect in the window, in the order of their calls.
        rivals: other states from which the operations are impossible too.
    """

    after: Operation | None
    starts: tuple[State, ...]
    operations: list[Operation]
    rivals: tuple[State, ...] = ()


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
        meter = Meter(min(CONFIGURATIONS_PER_CHECK, self.configurations_left), _BYTES_MAX, now_s() + 3600)
        outcome = search(compile_problem(operations, ModelStartingAt(self.model, start)), meter)
        self.checks_left -= 1
        # Encoding very many operations costs more than their search.
        self.configurations_left -= max(meter.used, len(operations) - CONFIGURATIONS_PER_CHECK)
        return outcome.valid is False


def completed_proof(
    part: Sequence[Operation], operations: Sequence[Operation], model: Model
) -> list[Operation]:
    """Add to `part` a few of an invalid object's operations, so that the result is invalid when checked alone.

    Updates are preferred, since almost any read is invalid without its write; then the nearest operations.
    """
    is_impossible, starts = ImpossibilityCheck(model), [model.initial()]
    # Operations that were decoded separately have positions of their own.
    indexes = {operation.invoke_index for operation in part}
    part = [operation for operation in operations if operation.invoke_index in indexes]
    end = max(operation.ret or operation.call for operation in part)
    nearest = sorted(operations, key=lambda operation: (operation.call > end, abs(operation.call - end)))
    updates = [operation for operation in nearest if operation.f not in READS and operation.status == "ok"]
    for added in (candidates[:size] for candidates in (updates, nearest) for size in _WINDOW_SIZES):
        if is_impossible(_merged(part, added), starts):
            needed = added
            for operation in reversed(added):
                fewer = [other for other in needed if other is not operation]
                if is_impossible(_merged(part, fewer), starts):
                    needed = fewer
            return _merged(part, needed)
    return list(operations)


def failed_search(operations: Sequence[Operation], model: Model) -> Outcome | None:
    """Search within an explanation's budget. Return the outcome if it is "not linearizable", and otherwise None."""
    meter = Meter(_CONFIGURATIONS_TOTAL, _BYTES_MAX, now_s() + 3600)
    outcome = search(compile_problem(operations, model), meter)
    return outcome if outcome.valid is False else None


def find_window(
    problem: Problem, levels: Levels, outcome: Outcome, model: Model, is_impossible: ImpossibilityCheck
) -> Window:
    """Return the shortest window, or else the whole history up to the failing completion.

    The search merges all values that no operation read into one placeholder state, of type `Words`. That state would
    mean nothing to the user, so a window that starts from it is used only if there is no other. So is a window
    that some rival other than the initial state can explain.
    """
    last_resort = None
    failing_ret = problem.ret[levels.rets[outcome.level]]
    sizes = _WINDOW_SIZES if outcome.level >= _SHORT_LEVELS else ()
    rivals = _rivals(problem.operations[levels.rets[outcome.level]], outcome, model) if sizes else ()
    for size in sizes:
        if last_resort and size > _RIVAL_WINDOW_MAX and not isinstance(model, Register):
            break
        level = outcome.level - size
        states = outcome.recent.get(level, ())
        if level <= 0 or not 0 < len(states) <= _STATES_MAX:
            continue
        # The window starts at the previous completion. `between` weakens the operations that only overlap it.
        start_index = levels.rets[level - 1]
        operations = [
            operation
            for operation in between(problem.operations, problem.ret[start_index], failing_ret, model)
            if outcome.unused_until.get(operation.invoke_index, level) >= level
        ]
        window = Window(problem.operations[start_index], states, operations, (model.initial(),))
        if is_impossible(operations, (*window.rivals, *states)):
            if not any(isinstance(state, Words) for state in states) and is_impossible(operations, rivals):
                return replace(window, rivals=(*rivals, *window.rivals))
            last_resort = last_resort or window
    return last_resort or Window(
        None, (model.initial(),), between(problem.operations, -1, failing_ret, model)
    )


def _rivals(failing: Operation, outcome: Outcome, model: Model) -> tuple[State, ...]:
    """Return a few states in which the failing operation is legal, the most recent first."""
    states = [state for level in sorted(outcome.recent, reverse=True) for state in outcome.recent[level]]
    if isinstance(model, Register):
        states.append(seen_value(failing))
    legal = (
        state
        for state in dict.fromkeys(states)
        if not isinstance(state, Words) and not isinstance(model.step(state, failing), Inconsistent)
    )
    return tuple(islice(legal, _RIVALS_MAX))


def core_of(window: Window, model: Model, is_impossible: ImpossibilityCheck) -> list[Operation]:
    """Return the core: the window's operations, with as many as possible weakened while they stay impossible."""
    current = window.operations

    def try_weakening(chunk: set[int]) -> bool:
        nonlocal current
        candidate = weaken_selected(current, chunk, model)
        if is_impossible(candidate, (*window.rivals, *window.starts)):
            current = candidate
        return current is candidate

    completed = [o.invoke_index for o in current if o.ret is not None]
    remove_chunks(completed, try_weakening, lambda: is_impossible.is_spent)
    return current


def with_context(
    window: Window,
    core: Sequence[Operation],
    originals: Mapping[int, Operation],
    failing: Operation,
    model: Model,
) -> list[Operation]:
    """Return the operations to show, which are not linearizable when checked alone.

    Those of the core that were not weakened have that property. Context is added only if it preserves it.
    """
    operations = list(originals.values())
    completed = [originals[o.invoke_index] for o in core if o.ret is not None]
    writers = _writers_of_observed_values(completed, core, operations, failing, model)
    origin = _origin(window, completed[0], failing, operations, model)
    # The dead ends name weakened updates too.
    if window.after is not None and not isinstance(model, Register):
        writers += [originals[o.invoke_index] for o in core if o.ret is None][-STEPS_SHOWN:]
    for context in ([*writers, *origin], origin):
        shown = _merged(completed, context)
        if window.after is None or ImpossibilityCheck(model)(shown, [model.initial()]):
            return shown
    return completed


def _merged(first: Sequence[Operation], second: Sequence[Operation]) -> list[Operation]:
    """Return the operations of both in the order of their calls. Of two copies, that in `second` is kept."""
    by_index = {operation.invoke_index: operation for operation in (*first, *second)}
    return sorted(by_index.values(), key=lambda operation: operation.call)


def from_initial_state(
    window: Window, core: Sequence[Operation], shown: Sequence[Operation], failing: Operation, model: Model
) -> Window | None:
    """Restate a register's window without its start state, if the shown writes explain all but the failing result."""
    if window.after is None or not isinstance(model, Register):
        return None
    assert failing.ret is not None, "a search fails at a completion"
    is_impossible, starts = ImpossibilityCheck(model), (model.initial(),)
    operations = between(_merged(core, shown), -1, failing.ret, model)
    others = weaken_selected(operations, {failing.invoke_index}, model)
    if is_impossible(operations, starts) and not is_impossible(others, starts):
        return Window(None, starts, operations)
    return None


def _writers_of_observed_values(
    completed: Sequence[Operation],
    core: Sequence[Operation],
    operations: Sequence[Operation],
    failing: Operation,
    model: Model,
) -> list[Operation]:
    """Return the other operations that wrote a value which one of `completed` observed.

    These are all such writers in the core, and the last writer of each value outside it.
    """
    assert failing.ret is not None, "a search fails at a completion"
    observed_values = {o.result for o in completed if o.f in READS or effect_of(model, o) is Effect.PURE}
    observed_values |= {
        cast("tuple[Hashable, Hashable]", operation.argument)[0]
        for operation in completed
        if is_cas(operation)
    }
    completed_indexes = {operation.invoke_index for operation in completed}
    core_indexes = {operation.invoke_index for operation in core}
    in_core: list[Operation] = []
    outside_core: dict[Hashable, Operation] = {}
    for operation in operations:
        written_value = operation.argument
        if is_cas(operation):
            written_value = cast("tuple[Hashable, Hashable]", written_value)[1]
        if (
            written_value is None
            or written_value not in observed_values
            or operation.invoke_index in completed_indexes
            or operation.call > failing.ret
        ):
            continue
        if effect_of(model, operation) is Effect.PURE:
            continue
        if operation.invoke_index in core_indexes:
            in_core.append(operation)
        else:
            outside_core[written_value] = operation
    return [*in_core, *outside_core.values()]


def _origin(
    window: Window, first: Operation, failing: Operation, operations: Sequence[Operation], model: Model
) -> list[Operation]:
    """Return the operations that lead to the state in which `first`, the core's first operation, begins.

    They are the last operation that determines the state, and the updates since; at most `_ORIGIN_MAX`, the latest.
    Fewer are enough if they lead from the initial state to a start state of the window.
    """
    if window.after is None or (
        first.invoke_index != failing.invoke_index
        and (_determines_state(first, model) or window.starts == (model.initial(),))
    ):
        return []
    origin: list[Operation] = []
    for operation in reversed(operations):
        if operation.ret is None or operation.call >= first.call:
            continue
        if operation.ret < first.call and _determines_state(operation, model):
            return [*origin, operation]
        if effect_of(model, operation) is not Effect.PURE:
            origin.append(operation)
            if len(origin) == _ORIGIN_MAX or _state_after(origin[::-1], model) in window.starts:
                break
    return origin


def _state_after(operations: Sequence[Operation], model: Model) -> State | Inconsistent:
    state = model.initial()
    for operation in operations:
        state = model.step(state, operation)
        if isinstance(state, Inconsistent):
            break
    return state


def _determines_state(operation: Operation, model: Model) -> bool:
    """Whether the operation overwrites or reveals the state. In some models, a read of null reveals nothing."""
    if operation.f in READS:
        return operation.result is not None
    return effect_of(model, operation) is Effect.OVERWRITE or (is_cas(operation) and operation.status == "ok")
