"""Detects a user's `step` that rejects an operation by returning a string or None, instead of `Inconsistent(reason)`.

Theory of operation
    Strings and None are legal states, so one return value proves nothing. The step is therefore probed with other
    operation results, called *answers* here. A step that compares the answer with the state returns one thing for the
    correct answer, and a string for every other answer, even an absurd one. A correct model never behaves like that,
    because it rejects wrong answers.

    The correct answer is unknown, so candidates are derived from states, such as their size or their sum.

Rules
    1. A string that embeds a value from the client is a state: it varies with the answer only by that value.
    2. An answer such as true, 0 or null may report whether the operation happened, so the next state may rightly depend
       on it. It is evidence only if false changes the state, true does not, and other steps raise on the string.
    3. A value that is not proved to be a reason is treated as a state. If it looks like a sentence, the verdict gets a
       remark.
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
from splitbrain.checkers.models.hidden_state import FAILED, answered, ask, suggested

_ABSURD_ANSWERS: tuple[Hashable, ...] = ("an impossible result", 987_654_321_987)
#: The answers of rule 2.
_FLAGS = frozenset({None, TRUE, FALSE, 0, 1, ""})
#: How many earlier states are probed, and how many candidate answers are taken from one string or map.
_STATES, _LITERALS = 4, 6


def is_reason(
    model: Any, state: State, operation: Operation, after: State, asked: Sequence[tuple[State, Operation]]
) -> bool:
    """Whether the value that a step returned is meant as a rejection, rather than as a state.

    Args:
        model: the user's model.
        state: the state that the step was called with.
        operation: the operation that it was called with.
        after: the string or None that it returned.
        asked: the states and operations of some earlier steps.
    """
    if is_said(state, operation, after) or _rejects_absurd_answers(model, after, operation):
        return False
    others = dict.fromkeys(before for before, _ in asked if before not in (state, after))
    states = [state, _invented_state(state), *list(others)[-_STATES:]]
    return (
        any(
            _compares_answer(model, probed, operation, _literals_in(after) if probed == state else ())
            for probed in states
        )
        or _acts_like_cas(model, states[:2], operation)
        or (
            any(_rejects_false(model, probed, operation) for probed in states)
            and any(
                ask(model, after, earlier) is FAILED and ask(model, before, earlier) is not FAILED
                for before, earlier in asked
            )
        )
    )


def _compares_answer(model: Any, state: State, operation: Operation, named: Iterable[Hashable]) -> bool:
    """Whether one answer is correct in this state, and all others give a string or None."""
    wrong = _results_for_absurd_answers(model, state, operation)
    return wrong is not None and any(
        answer not in _FLAGS and _is_accepted(model, state, operation, answer, wrong)
        for answer in (*_candidate_answers(state, operation), *named)
    )


def _acts_like_cas(model: Any, states: Sequence[State], operation: Operation) -> bool:
    """Whether the step acts like a compare-and-set: it updates a state in its argument, and gives strings in others."""
    argument = operation.argument
    if not isinstance(argument, tuple) or any(
        _results_for_absurd_answers(model, state, operation) is None
        for state in states
        if state not in argument
    ):
        return False
    possible = [(state, ask(model, state, operation)) for state in argument]
    return any(
        not isinstance(after, Inconsistent) and is_said(state, operation, after) for state, after in possible
    )


def _rejects_false(model: Any, state: State, operation: Operation) -> bool:
    """Whether, for some argument, the answer true keeps the state and false gives a string or None."""
    for argument in (operation.argument, *suggested(state)):
        probe = msgspec.structs.replace(operation, argument=argument)
        yes, no = (ask(model, state, answered(probe, answer)) for answer in (TRUE, FALSE))
        if yes == state and isinstance(no, str | None) and no != state:
            return True
    return False


def _invented_state(state: State) -> State:
    """Invent another state of the same type, for a history that has no other."""
    if state is None or type(state) is int:
        return 7_654_321
    return "an impossible state" if isinstance(state, str) else state


def is_said(state: State, operation: Operation, after: State) -> bool:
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
    returned = [ask(model, state, answered(operation, answer)) for answer in _ABSURD_ANSWERS]
    return any(isinstance(result, Inconsistent) and result is not FAILED for result in returned)


def _results_for_absurd_answers(model: Any, state: State, operation: Operation) -> tuple[State, ...] | None:
    """Return what the step gives for absurd answers, if each is a string or None other than the state; else None."""
    returned = []
    for answer in _ABSURD_ANSWERS:
        result = ask(model, state, answered(operation, answer))
        if result is FAILED:
            continue
        if (
            isinstance(result, Inconsistent)
            or result == state
            or not (result is None or isinstance(result, str))
        ):
            return None
        returned += [result, _masked(result, answer)]
    return tuple(returned) or None


def _is_accepted(
    model: Any, state: State, operation: Operation, answer: Hashable, wrong: tuple[State, ...]
) -> bool:
    """Whether the step accepts this answer, and returns something other than the `wrong` values."""
    after = ask(model, state, answered(operation, answer))
    return not isinstance(after, Inconsistent) and after not in wrong and _masked(after, answer) not in wrong


def _masked(after: State, answer: Hashable) -> State:
    """Mask the answer inside a returned string (rule 1)."""
    return after.replace(str(answer), "...") if isinstance(after, str) and str(answer) else after


def _candidate_answers(state: Any, operation: Operation) -> Iterator[Hashable]:
    """Yield candidates for the correct answer in this state."""
    yield from suggested(state)
    if isinstance(state, tuple):  # it may be a map, stored as pairs
        yield from (part[-1] for part in state[:_LITERALS] if isinstance(part, tuple) and part)
    argument: Any = operation.argument
    with suppress(TypeError):
        yield state + argument
    with suppress(TypeError):
        yield state - argument


def _literals_in(after: State) -> Iterator[Hashable]:
    """Yield the Python literals that a message mentions, such as the 5 in ``expected 5``."""
    text = after if isinstance(after, str) else ""
    starts = [match.start() for match in re.finditer(r"(?<!\w)[\w\"'(\[{-]", text)]
    for start in starts[-_LITERALS:]:
        for end in (len(text), *(match.end() for match in re.finditer(r"\w+", text[start:]))):
            with suppress(Exception):
                yield freeze(ast.literal_eval(text[start:][:end]))
                break
