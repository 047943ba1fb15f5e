"""A step that returns the reason itself, or nothing, where it should return `Inconsistent(reason)`.

Theory of operation
    Texts and None can be states, so what a step returned does not tell. What it returns for other answers does. A step
    that compares the answer with the state returns one thing for the right answer, and a text for every other one, even
    for one that nobody would give. No operation of a correct object does that: it refuses a wrong answer.

    The right answer is not known. It is looked for among those that states suggest, as their size or their sum.

Rules of this module
    1. A text that holds what a client said is a state: it differs from answer to answer in that alone.
    2. An answer as true, 0 or null may say whether something was done, so that the next state may well depend on it. It
       counts only where false changes the state and true does not, and other steps fail with the text as a state.
    3. What is not proved to be a reason is taken for a state. A sentence gets a remark.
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

_NOBODY_SAYS: tuple[Hashable, ...] = ("an impossible result", 987_654_321_987)
_FLAGS = frozenset({None, TRUE, FALSE, 0, 1, ""})
_STATES, _LITERALS = 4, 6


def is_reason(
    model: Any, state: State, operation: Operation, after: State, asked: Sequence[tuple[State, Operation]]
) -> bool:
    """Whether what the step returned stands for a wrong answer, and for no state.

    Args:
        model: of the user.
        state: in which it was asked.
        operation: of which it was asked.
        after: what it returned, a text or None.
        asked: some steps that were asked before.
    """
    if is_said(state, operation, after) or _refuses(model, after, operation):
        return False
    others = dict.fromkeys(one for one, _ in asked if one not in (state, after))
    states = [state, _made_up(state), *list(others)[-_STATES:]]
    return (
        any(_compares(model, known, operation, _named(after) if known == state else ()) for known in states)
        or _names_its_state(model, states[:2], operation)
        or (
            any(_says_no(model, known, operation) for known in states)
            and any(
                ask(model, after, one) is FAILED and ask(model, before, one) is not FAILED
                for before, one in asked
            )
        )
    )


def _compares(model: Any, state: State, operation: Operation, named: Iterable[Hashable]) -> bool:
    """Whether one answer is right in the state, and all others lead to a text."""
    wrong = _for_any_answer(model, state, operation)
    return wrong is not None and any(
        answer not in _FLAGS and _is_other(model, state, operation, answer, wrong)
        for answer in (*_right(state, operation), *named)
    )


def _names_its_state(model: Any, states: Sequence[State], operation: Operation) -> bool:
    """Whether it is possible in a state that its argument names, as a compare-and-set; all others lead to a text."""
    argument = operation.argument
    if not isinstance(argument, tuple) or any(
        _for_any_answer(model, state, operation) is None for state in states if state not in argument
    ):
        return False
    possible = [(state, ask(model, state, operation)) for state in argument]
    return any(
        not isinstance(after, Inconsistent) and is_said(state, operation, after) for state, after in possible
    )


def _says_no(model: Any, state: State, operation: Operation) -> bool:
    """Whether true leaves the state as it is, for some argument, and false leads to a text."""
    for argument in (operation.argument, *suggested(state)):
        asked = msgspec.structs.replace(operation, argument=argument)
        yes, no = (ask(model, state, answered(asked, answer)) for answer in (TRUE, FALSE))
        if yes == state and isinstance(no, str | None) and no != state:
            return True
    return False


def _made_up(state: State) -> State:
    """Another state of that kind, for a history that has no other."""
    if state is None or type(state) is int:
        return 7_654_321
    return "an impossible state" if isinstance(state, str) else state


def is_said(state: State, operation: Operation, after: State) -> bool:
    """Whether it is what a client said, or that put at the end of a text."""
    argument = operation.argument
    if after is None:
        return argument is None and operation.result is None
    if after in (argument, operation.result) or (isinstance(argument, tuple) and after in argument):
        return True
    appended = isinstance(state, str) and isinstance(argument, str) and argument != ""
    return appended and str(after).startswith(str(state)) and str(after).endswith(str(argument))


def _refuses(model: Any, state: State, operation: Operation) -> bool:
    """Whether the step knows to refuse an answer in that state."""
    returned = [ask(model, state, answered(operation, answer)) for answer in _NOBODY_SAYS]
    return any(isinstance(one, Inconsistent) and one is not FAILED for one in returned)


def _for_any_answer(model: Any, state: State, operation: Operation) -> tuple[State, ...] | None:
    """What the step returns for answers that nobody gives, if that is a text, or None, for each; else None."""
    returned = []
    for answer in _NOBODY_SAYS:
        one = ask(model, state, answered(operation, answer))
        if one is FAILED:
            continue
        if isinstance(one, Inconsistent) or one == state or not (one is None or isinstance(one, str)):
            return None
        returned += [one, _without(one, answer)]
    return tuple(returned) or None


def _is_other(
    model: Any, state: State, operation: Operation, answer: Hashable, wrong: tuple[State, ...]
) -> bool:
    """Whether the step returns something else for this answer."""
    after = ask(model, state, answered(operation, answer))
    return not isinstance(after, Inconsistent) and after not in wrong and _without(after, answer) not in wrong


def _without(after: State, answer: Hashable) -> State:
    """Rule 1."""
    return after.replace(str(answer), "...") if isinstance(after, str) and str(answer) else after


def _right(state: Any, operation: Operation) -> Iterator[Hashable]:
    """Answers that may be right in the state."""
    yield from suggested(state)
    if isinstance(state, tuple):  # of pairs, as a map
        yield from (part[-1] for part in state[:_LITERALS] if isinstance(part, tuple) and part)
    argument: Any = operation.argument
    with suppress(TypeError):
        yield state + argument
    with suppress(TypeError):
        yield state - argument


def _named(after: State) -> Iterator[Hashable]:
    """Values that a reason names, as in `expected 5`."""
    text = after if isinstance(after, str) else ""
    starts = [match.start() for match in re.finditer(r"(?<!\w)[\w\"'(\[{-]", text)]
    for start in starts[-_LITERALS:]:
        for end in (len(text), *(match.end() for match in re.finditer(r"\w+", text[start:]))):
            with suppress(Exception):
                yield freeze(ast.literal_eval(text[start:][:end]))
                break
