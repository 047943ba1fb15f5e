"""Builds counterexamples: explanations, in at most 20 lines, of why the history of one object is not linearizable.

A counterexample is a proof: the operations shown make the history impossible, whatever all other operations did. It is
found by *weakening* operations (`checkers.linear.explain.weakening`): a read is removed, and any other operation is
made optional. That only permits more orders, so what is impossible after weakening was impossible before.

The linearizability search (`checkers.linear.search`) processes completions in order, and calls the j-th one *level* j.
It fails at an exact level: the history is linearizable before that completion, and not with it. The operation that
completes there is the *failing* operation. `explain` then takes four steps:

1. Find the *window*, a short stretch of the history that ends with the failing operation. For each recent level, the
   search recorded every state that the object can be in. The window starts at a recent level such that the operations
   after it are impossible from each of those states. Operations that only overlap the window are weakened, and
   indeterminate ones that every order has already used are left out. The window must also be impossible from its
   *rival* states: the initial state, and states that allow the failing operation. So it is invalid when checked alone,
   and includes the operations that rule those states out.
2. Reduce the window to its *core*: weaken as many operations as possible while the rest stays impossible, in chunks
   first and then one by one (ddmin; Zeller and Hildebrandt, 2002).
3. Add context: the writes of the values that the core observed, and the operations that lead to its start state.
4. Give the reason. For a register, that is the shortest cycle of ordering constraints in the core
   (`checkers.linear.explain.order_graph`). If there is none, because a value has several writers or the model is not a
   register, list the *dead ends*: each reachable state, and why the failing operation is illegal in it.

Steps 1 and 2 are in `windows`, step 3 is in `context`, step 4 is in `reasons` and `dead_ends`, and `text` formats
operations. The other ``explain_...`` functions serve the checkers that find a violation without a search.

An operation has two pairs of numbers. ``call`` and ``ret`` are positions in real-time order, for comparisons; ``ret``
is None if the operation is optional. ``invoke_index`` and ``complete_index`` are the indexes that the user sees, as in
``[4..7]``.

The same history always gives the same text. Work is therefore limited by counting searches and their nodes
(*configurations*); the deadline that each `Meter` requires is set an hour away.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import show
from splitbrain.checkers.linear.explain.clashing_writes import clashing
from splitbrain.checkers.linear.explain.context import from_initial_state, with_context
from splitbrain.checkers.linear.explain.impossibility import ImpossibilityCheck, failed_search
from splitbrain.checkers.linear.explain.reasons import reasons_for, summary_of
from splitbrain.checkers.linear.explain.text import LINES_MAX, VALUE_CHARS, box_of, table
from splitbrain.checkers.linear.explain.weakening import first_impossible
from splitbrain.checkers.linear.explain.windows import Window, core_of, find_window
from splitbrain.checkers.linear.problem import (
    Levels,
    compile_problem,
)
from splitbrain.checkers.linear.search import Outcome
from splitbrain.checkers.models import Model, Register
from splitbrain.checkers.models.descriptions import state_text
from splitbrain.checkers.models.effects import State
from splitbrain.checkers.verdict.figures import Arrow, Figure
from splitbrain.checkers.verdict.words import counted

_SEARCHED_MAX = 4_000  # `explain_clash` cuts a history of more operations down before it searches
_EASY_CONFIGURATIONS = 4_000  # and also one whose search needs more than these
_VALUES_SHOWN = 4  # in the note that reads were reduced to certain values
#: The line above a table of several operations, and above a table of one.
TABLE_HEADINGS = ("these operations have no valid order:", "the model does not allow this operation:")


@dataclass(frozen=True, slots=True)
class Explanation:
    """A counterexample.

    Attributes:
        lines: its text, at most `LINES_MAX` lines.
        figure: its diagram.
        failing_index: the invocation index of the failing operation.
        core: the start states and operations of the core, so that an independent checker can confirm it.
    """

    lines: tuple[str, ...]
    figure: Figure | None = None
    failing_index: int | None = None
    core: tuple[Sequence[State], Sequence[Operation]] | None = None

    @property
    def proof(self) -> tuple[int, ...]:
        """The invocation indexes of its operations."""
        return tuple(box.index for box in self.figure.boxes) if self.figure else ()


def explain(
    operations: Sequence[Operation],
    model: Model,
    key: Hashable,
    outcome: Outcome,
    *,
    recorded: Sequence[Operation] = (),
    scope: str = "",
) -> Explanation:
    """Build the counterexample for one object whose history is not linearizable.

    Args:
        operations: the object's operations that matter to the model, in the order of their calls.
        model: the model that they contradict.
        key: the object's key; None if the history has only one object.
        outcome: the result of the failed search of these operations.
        recorded: the original operations, if the caller *reduced* the reads in `operations`: a set's read of
            ``[1, 2, 3]`` becomes a read of ``[2]`` if only the value 2 matters.
        scope: in that case, a note for the user that says which values were kept; otherwise "".
    """
    problem = compile_problem(operations, model)
    levels = Levels(problem)
    # The search of an append-only object looks ahead, so it may have failed at too early a level.
    if problem.grows is not None:
        outcome = first_impossible(problem, levels, outcome, model)
    failing = levels.operation_at(outcome.level)

    # Find the window, and reduce it to its core.
    is_impossible = ImpossibilityCheck(model)
    window = find_window(levels, outcome, model, is_impossible)
    core = core_of(window, model, is_impossible)

    proved = (window.starts, core)

    originals = {operation.invoke_index: operation for operation in operations}
    shown = with_context(window, core, originals, failing, model)
    if restated := from_initial_state(window, core, shown, failing, model):
        window, core = restated, restated.operations

    # The text has three parts: a header, the table of operations, and the reasons.
    header = [_headline(len(operations), failing, model, key), *_table_introduction(window, shown, model)]
    reasons = reasons_for(window, core, shown, model)
    reason_lines, endings = reasons.lines, reasons.endings
    summary = summary_of(reasons, originals, originals[failing.invoke_index])
    if scope:  # the table has the results as recorded, and only the reasons have the reduced ones
        unreduced = {operation.invoke_index: operation for operation in recorded}
        shown = [unreduced.get(operation.invoke_index, operation) for operation in shown]
        reason_lines, endings = (f"{scope}:", *reason_lines), (f"{scope}:", *endings)
        summary = f"{summary} ({scope})"
    figure = Figure(
        header[0],
        f"held {' or '.join(state_text(start, model, VALUE_CHARS) for start in window.starts)}",
        tuple(box_of(operation) for operation in shown),
        reasons.arrows,
        tuple(endings),
        summary,
    )
    lines = [*header, *table(shown, len(header) + len(reason_lines)), *reason_lines]
    return Explanation(tuple(lines[:LINES_MAX]), figure, failing.invoke_index, proved)


def explain_clash(operations: Sequence[Operation], model: Model, key: Hashable) -> Explanation:
    """Build the counterexample for a register that `checkers.compiled.zones` found not linearizable without a search.

    A short and easy history is searched whole. Any other is cut down to the operations on the clashing values; see
    `checkers.linear.explain.clashing_writes`.
    """
    if len(operations) <= _SEARCHED_MAX:
        outcome = failed_search(operations, model, _EASY_CONFIGURATIONS)
        if outcome is not None:
            return explain(operations, model, key, outcome)
    return explain_part(clashing(operations, model), model, key, len(operations))


def explain_part(
    part: Sequence[Operation],
    model: Model,
    key: Hashable,
    count: int,
    *,
    values: Sequence[Hashable] = (),
    recorded: Sequence[Operation] = (),
) -> Explanation:
    """Build the counterexample from a subset of an object's operations that is not linearizable by itself.

    Args:
        part: that subset.
        model: the model that it contradicts.
        key: the object's key; None if the history has only one object.
        count: the total number of the object's operations, for the headline.
        values: if the reads in `part` were reduced to certain values, those values.
        recorded: in that case, the original operations.
    """
    outcome = failed_search(part, model) if part else None
    if outcome is None:
        return Explanation(
            (
                (
                    "the operations on two values contradict each other, but the smallest counterexample "
                    "is too long to show"
                ),
            )
        )
    scope = ""
    if values:
        named = ", ".join(show(value, VALUE_CHARS) for value in values[:_VALUES_SHOWN])
        more = f" and {len(values) - _VALUES_SHOWN} more" if len(values) > _VALUES_SHOWN else ""
        scope = f"to keep this example short, each read is reduced to the values {named}{more}"
    explanation = explain(part, model, key, outcome, recorded=recorded, scope=scope)
    key_prefix = "" if key is None else f"key {show(key, VALUE_CHARS)}: "
    headline = (
        f"{key_prefix}the following operations (out of {count} checked) have no valid order "
        f"under model {model.name}"
    )
    body = (line for line in explanation.lines[1:] if line not in TABLE_HEADINGS)
    figure = explanation.figure and replace(explanation.figure, title=headline)
    return Explanation((headline, *body), figure, explanation.failing_index, explanation.core)


def explain_with_reason(
    part: Sequence[Operation],
    model: Model,
    key: Hashable,
    count: int,
    why: Sequence[str],
    *,
    summary: str = "",
    arrows: tuple[Arrow, ...] = (),
) -> Explanation:
    """Format a counterexample whose reason the caller already knows: a table of `part`, followed by the lines of `why`.

    `count` is the total number of the object's operations. `summary` and `arrows` go into the figure.
    """
    key_prefix = "" if key is None else f"key {show(key, VALUE_CHARS)}: "
    headline = (
        f"{key_prefix}the following operations (out of {count} checked) contradict each other "
        f"under model {model.name}"
    )
    shown = sorted(part, key=lambda operation: operation.call)
    figure = Figure(headline, "", tuple(map(box_of, shown)), arrows, tuple(why), summary)
    return Explanation((headline, *table(shown, 1 + len(why)), *why), figure)


def _headline(count: int, failing: Operation, model: Model, key: Hashable) -> str:
    key_prefix = "" if key is None else f"key {show(key, VALUE_CHARS)}: "
    statement = f"{key_prefix}the history stops being linearizable at index {failing.complete_index}"
    return f"{statement} (model {model.name}, {counted(count, 'operation')})"


def _table_introduction(window: Window, shown: Sequence[Operation], model: Model) -> list[str]:
    """Introduce the table of operations, with the state that the window starts from."""
    if window.after is None:
        for_several, for_one = TABLE_HEADINGS
        return [for_one if len(shown) == 1 else for_several]
    starts = " or ".join(state_text(start, model, VALUE_CHARS) for start in window.starts)
    if model.name == "mutex":
        starts = " or ".join("`locked`" if bool(start) else "`unlocked`" for start in window.starts)
    noun = "value" if isinstance(model, Register) else "state"
    index, start = window.after.complete_index, window.after.ret
    assert start is not None, "a window starts at a completion"
    has_earlier = any(operation.ret is not None and operation.ret <= start for operation in shown)
    context = " (the earlier ones lead to it)" if has_earlier else ""
    return [
        f"the history is linearizable up to index {index}, and the {noun} at that point must be {starts}",
        f"starting from that {noun}, the later operations have no valid order{context}:",
    ]
