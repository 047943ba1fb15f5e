"""Detects a user's `step` that rejects an operation by returning a string or None, instead of `Inconsistent(reason)`.

Theory of operation
    Strings and None are legal states, so one return value proves nothing. The step is therefore probed: it is called
    with copies of the operation that have other results, called *answers* here. A step with this mistake returns a
    proper state for the correct answer, and a string (or None) for every other answer, even an absurd one. A correct
    model never behaves like that, because it returns `Inconsistent` for wrong answers.

    For example, a counter's read might end with ``return state if result == state else "wrong value"``. In the state 5,
    it returns 5 for the answer 5, and "wrong value" for the answer 987654321987.

    The correct answer is unknown, so candidates are derived from states, such as their size or their sum. Probes run
    through `try_step`, which returns `FAILED` if the step raises an exception.

Rules
    1. A model may store the client's answer in a string state. Two returned strings that differ only in the answer that
       they contain therefore count as the same response.
    2. A *flag*, an answer such as true, 0 or null, may report whether the operation happened, so the next state may
       rightly depend on it. Flags prove the mistake only if true leaves the state unchanged, false gives a string or
       None, and other steps raise an exception when they get that value as their state.
    3. A value that is not proved to be a rejection is treated as a state. If it looks like a sentence, the caller
       (`checkers.models.validation`) adds a note to the verdict.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import msgspec

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import FALSE, TRUE, freeze
from splitbrain.checkers.models.effects import Inconsistent, State
from splitbrain.checkers.models.hidden_state import FAILED, plausible_results, try_step, with_result

_ABSURD_ANSWERS: tuple[Hashable, ...] = ("an impossible result", 987_654_321_987)
#: The flags of rule 2.
_FLAGS = frozenset({None, TRUE, FALSE, 0, 1, ""})
#: How many earlier states are probed, and how many candidate answers are taken from one string or map.
_PROBED_STATES_MAX, _CANDIDATES_MAX = 4, 6


def is_rejection(
    model: Any,
    state: State,
    operation: Operation,
    after: State,
    earlier_steps: Sequence[tuple[State, Operation]],
) -> bool:
    """Whether the value that a step returned is meant as a rejection, rather than as a state.

    Args:
        model: the user's model.
        state: the state that the step was called with.
        operation: the operation that it was called with.
        after: the string or None that it returned.
        earlier_steps: the states and operations of some earlier steps.
    """
    # It is a state if the client supplied it, or if the model, when in that state, properly rejects a wrong answer.
    if comes_from_client(state, operation, after) or _rejects_absurd_answers(model, after, operation):
        return False
    # Probe in this state, an invented one, and a few earlier ones. The message itself may name the correct answer
    # ("expected 5"), but only for the state that it came from.
    earlier_states = dict.fromkeys(before for before, _ in earlier_steps if before not in (state, after))
    invented_state = _invented_state(state)
    states = [state, invented_state, *list(earlier_states)[-_PROBED_STATES_MAX:]]
    if any(
        _compares_answer(model, probed, operation, _literals_in(after) if probed == state else ())
        for probed in states
    ):
        return True
    if _acts_like_cas(model, [state, invented_state], operation):
        return True
    # Rule 2: false gives a string or None, and an earlier step that worked raises if it gets `after` as its state.
    return any(_rejects_false(model, probed, operation) for probed in states) and any(
        try_step(model, after, earlier) is FAILED and try_step(model, before, earlier) is not FAILED
        for before, earlier in earlier_steps
    )


def _compares_answer(
    model: Any, state: State, operation: Operation, extra_answers: Iterable[Hashable]
) -> bool:
    """Whether one answer is accepted in this state, while absurd ones give a string or None.

    `extra_answers` are tried in addition to the candidates that are derived from the state.
    """
    rejections = _results_for_absurd_answers(model, state, operation)
    return rejections is not None and any(
        answer not in _FLAGS and _is_accepted(model, state, operation, answer, rejections)
        for answer in (*_candidate_answers(state, operation), *extra_answers)
    )


def _acts_like_cas(model: Any, states: Sequence[State], operation: Operation) -> bool:
    """Whether the step acts like a compare-and-set that reports a failed comparison with a string or None.

    That is, it returns a string or None in states that its argument (``[old, new]``) does not contain, and a value
    from the client in a state that the argument does contain.
    """
    argument = operation.argument
    if not isinstance(argument, tuple) or any(
        _results_for_absurd_answers(model, state, operation) is None
        for state in states
        if state not in argument
    ):
        return False
    transitions = [(state, try_step(model, state, operation)) for state in argument]
    return any(
        not isinstance(after, Inconsistent) and comes_from_client(state, operation, after)
        for state, after in transitions
    )


def _rejects_false(model: Any, state: State, operation: Operation) -> bool:
    """Whether, for some argument, the answer true keeps the state and false gives a string or None."""
    for argument in (operation.argument, *plausible_results(state)):
        probe = msgspec.structs.replace(operation, argument=argument)
        after_true, after_false = (
            try_step(model, state, with_result(probe, answer)) for answer in (TRUE, FALSE)
        )
        if after_true == state and isinstance(after_false, str | None) and after_false != state:
            return True
    return False


def _invented_state(state: State) -> State:
    """Invent another state, for a history that has no other. A state of an unsupported type is returned unchanged."""
    if state is None or type(state) is int:
        return 7_654_321
    return "an impossible state" if isinstance(state, str) else state


def comes_from_client(state: State, operation: Operation, after: State) -> bool:
    """Whether the returned value comes from the client: its argument, its result, or the state plus its argument."""
    argument = operation.argument
    if after is None:
        return argument is None and operation.result is None
    if after in (argument, operation.result) or (isinstance(argument, tuple) and after in argument):
        return True
    appended = isinstance(state, str) and isinstance(argument, str) and argument != ""
    return appended and str(after).startswith(str(state)) and str(after).endswith(str(argument))


def _rejects_absurd_answers(model: Any, state: State, operation: Operation) -> bool:
    """Whether the step returns `Inconsistent` for an absurd answer in this state."""
    returned = [try_step(model, state, with_result(operation, answer)) for answer in _ABSURD_ANSWERS]
    return any(isinstance(result, Inconsistent) and result is not FAILED for result in returned)


def _results_for_absurd_answers(model: Any, state: State, operation: Operation) -> tuple[State, ...] | None:
    """Return what the step gives for absurd answers, if each is a string or None other than the state; else None."""
    returned = []
    for answer in _ABSURD_ANSWERS:
        result = try_step(model, state, with_result(operation, answer))
        if result is FAILED:
            continue
        if (
            isinstance(result, Inconsistent)
            or result == state
            or not (result is None or isinstance(result, str))
        ):
            return None
        returned += [result, _masked(result, answer)]  # the masked form matches the message for any answer
    return tuple(returned) or None


def _is_accepted(
    model: Any, state: State, operation: Operation, answer: Hashable, rejections: tuple[State, ...]
) -> bool:
    """Whether the step accepts this answer: it returns neither `Inconsistent` nor one of the `rejections`."""
    after = try_step(model, state, with_result(operation, answer))
    return (
        not isinstance(after, Inconsistent)
        and after not in rejections
        and _masked(after, answer) not in rejections
    )


def _masked(after: State, answer: Hashable) -> State:
    """Mask the answer inside a returned string (rule 1)."""
    return after.replace(str(answer), "...") if isinstance(after, str) and str(answer) else after


def _candidate_answers(state: Any, operation: Operation) -> Iterator[Hashable]:
    """Yield candidates for the correct answer in this state."""
    yield from plausible_results(state)
    if isinstance(state, tuple):  # it may be a map, stored as pairs
        yield from (part[-1] for part in state[:_CANDIDATES_MAX] if isinstance(part, tuple) and part)
    argument: Any = operation.argument
    with suppress(TypeError):
        yield state + argument
    with suppress(TypeError):
        yield state - argument


def _literals_in(after: State) -> Iterator[Hashable]:
    """Yield the Python literals that a message mentions, such as the 5 in ``expected 5``."""
    text = after if isinstance(after, str) else ""
    # A literal may start at a word, quote, bracket or minus sign. From each of the last few such places, try the whole
    # rest of the text, and then ever longer runs of words.
    starts = [match.start() for match in re.finditer(r"(?<!\w)[\w\"'(\[{-]", text)]
    for start in starts[-_CANDIDATES_MAX:]:
        for end in (len(text), *(match.end() for match in re.finditer(r"\w+", text[start:]))):
            with suppress(Exception):
                yield freeze(ast.literal_eval(text[start:][:end]))
                break
