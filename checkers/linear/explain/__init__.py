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

The other ``explain_...`` and ``stale_...`` functions serve the checkers that find a violation without a search.

An operation has two pairs of numbers. ``call`` and ``ret`` are positions in real-time order, for comparisons; ``ret``
is None if the operation is optional. ``invoke_index`` and ``complete_index`` are the indexes that the user sees, as in
``[4..7]``. `Levels.rets` gives, for each level, the index in `Problem.operations` of the operation that completes.

The same history always gives the same text. Work is therefore limited by counting searches and their nodes
(*configurations*); the deadline that each `Meter` requires is set an hour away.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, cast

from msgspec import structs

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.history.values import TRUE, Words, show
from splitbrain.checkers.linear.explain.clashing_writes import clashing
from splitbrain.checkers.linear.explain.weakening import between, first_impossible, weaken_selected
from splitbrain.checkers.linear.problem import (
    CONFIG_BYTES,
    Exhausted,
    Levels,
    Meter,
    Problem,
    compile_exact,
    compile_problem,
)
from splitbrain.checkers.linear.search import Config, Outcome, Searcher, Trail, search
from splitbrain.checkers.models import Model, Register, effect_of
from splitbrain.checkers.models.descriptions import describes_states, state_text
from splitbrain.checkers.models.effects import Effect, Inconsistent, State
from splitbrain.checkers.models.versioned import PUT as VERSIONED_PUT
from splitbrain.checkers.verdict.figures import START, Arrow, Box, Figure
from splitbrain.checkers.verdict.words import counted

LINES_MAX = 20
#: The budget for finding the window and the core. A *check* is one search of a candidate, from one start state.
_CHECKS_MAX = 1_500
_CONFIGURATIONS_PER_CHECK = 3_000
_CONFIGURATIONS_TOTAL = 60_000
_BYTES_MAX = 1 << 28
#: This memory limit stops the search for dead ends as soon as it has queued more configurations than it may expand.
_DEAD_END_BYTES_MAX = _CONFIGURATIONS_PER_CHECK * CONFIG_BYTES
_SEARCHED_MAX = 4_000  # `explain_clash` cuts a history of more operations down before it searches
_STATES_MAX = 6  # a window may have at most this many start states
_RIVALS_MAX = 2  # rival states, besides the initial state
#: A window grows only to this size to rule out rivals, except for a register, whose core stays small in any window.
_RIVAL_WINDOW_MAX = 8
#: If the search fails before this level, the window is the whole history up to the failure.
_SHORT_LEVELS = 12
# These have no result, so "-> null" is not printed.
_LOCKS = frozenset({"acquire", "release", "lock", "unlock"})
#: The window sizes to try, in completions.
_WINDOW_SIZES = (1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 96, 128, 192, 255)
#: The table of operations gets the lines that the reasons leave, but at least this many.
_OPERATIONS_MIN = 5
_ORIGIN_MAX = 6  # operations that are shown as the origin of a window's start state
_VALUES_SHOWN = 4  # in the note that reads were reduced to certain values
#: The limits for dead ends: how many are listed, how many operations lead to each, and the length of each line.
_REASONS_SHOWN, _STEPS_SHOWN, _LINE_CHARS = 6, 5, 180
#: The line above a table of several operations, and above a table of one.
TABLE_HEADINGS = ("these operations have no valid order:", "the model does not allow this operation:")
_VALUE_CHARS = 48  # longer values are abbreviated


@dataclass(frozen=True, slots=True)
class _Window:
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


@dataclass(frozen=True, slots=True)
class _Reasons:
    """Why the operations of a counterexample have no order.

    Attributes:
        lines: the explanation as text.
        arrows: the explanation as arrows between operations, if it is a cycle. The cycle's own arrows have
            `Arrow.in_circle`; the others only justify them.
        endings: the lines to print below the figure: the conclusion for a cycle, and otherwise all of `lines`.
        mismatches: each distinct way in which the failing operation contradicts the model, if there is no cycle.
    """

    lines: Sequence[str] = ()
    arrows: tuple[Arrow, ...] = ()
    endings: Sequence[str] = ()
    mismatches: Sequence[str] = ()


class _ModelStartingAt:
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


class _ImpossibilityCheck:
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
        meter = Meter(min(_CONFIGURATIONS_PER_CHECK, self.configurations_left), _BYTES_MAX, now_s() + 3600)
        outcome = search(compile_problem(operations, _ModelStartingAt(self.model, start)), meter)
        self.checks_left -= 1
        # Encoding very many operations costs more than their search.
        self.configurations_left -= max(meter.used, len(operations) - _CONFIGURATIONS_PER_CHECK)
        return outcome.valid is False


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
    failing = problem.operations[levels.rets[outcome.level]]

    # Find the window, and reduce it to its core.
    is_impossible = _ImpossibilityCheck(model)
    window = _find_window(problem, levels, outcome, model, is_impossible)
    core = _minimal(window, model, is_impossible)

    proved = (window.starts, core)

    originals = {operation.invoke_index: operation for operation in operations}
    shown = _with_context(window, core, originals, failing, model)
    if restated := _from_initial_state(window, core, shown, failing, model):
        window, core = restated, restated.operations

    # The text has three parts: a header, the table of operations, and the reasons.
    header = [_headline(len(operations), failing, model, key), *_table_introduction(window, shown, model)]
    reasons = _reasons(window, core, shown, model)
    reason_lines, endings = reasons.lines, reasons.endings
    summary = _summary(reasons, originals, originals[failing.invoke_index])
    if scope:  # the table has the results as recorded, and only the reasons have the reduced ones
        unreduced = {operation.invoke_index: operation for operation in recorded}
        shown = [unreduced.get(operation.invoke_index, operation) for operation in shown]
        reason_lines, endings = (f"{scope}:", *reason_lines), (f"{scope}:", *endings)
        summary = f"{summary} ({scope})"
    figure = Figure(
        header[0],
        f"held {' or '.join(state_text(start, model, _VALUE_CHARS) for start in window.starts)}",
        tuple(_box(operation) for operation in shown),
        reasons.arrows,
        tuple(endings),
        summary,
    )
    lines = [*header, *_table(shown, len(header) + len(reason_lines)), *reason_lines]
    return Explanation(tuple(lines[:LINES_MAX]), figure, failing.invoke_index, proved)


def _summary(reasons: _Reasons, operations: Mapping[int, Operation], failing: Operation) -> str:
    """Summarize the reasons in one sentence."""
    cycle = [arrow for arrow in reasons.arrows if arrow.in_circle]
    if not cycle:
        if len(reasons.mismatches) != 1:
            return "no order of these operations explains the results"
        return f"process {failing.process} {reasons.mismatches[0]}, whatever the order of these operations"
    # A stale read is a cycle of two arrows: real time puts a newer operation before the read, and the old value that
    # the read returned forces the read before that operation. An arrow's ends are invocation indexes, or `START`.
    forced = [arrow for arrow in cycle if arrow.kind == "forced"]
    if (
        len(cycle) == 2
        and len(forced) == 1
        and forced[0].before in operations
        and forced[0].after in operations
    ):
        reader, newer = operations[forced[0].before], operations[forced[0].after]
        if reader.f in READS and newer.ret is not None and newer.ret < reader.call:
            return stale_summary(reader, newer)
    return "each of these operations must come before the next one, in a cycle: no order satisfies them all"


def seen_value(operation: Operation) -> Hashable:
    """Return the value that a read returned, or that a compare-and-set expected."""
    if _is_cas(operation):
        return cast("tuple[Hashable, Hashable]", operation.argument)[0]
    return cast("Hashable", operation.result)


def stale_summary(reader: Operation, intervening: Operation | None) -> str:
    """Say in one sentence that `reader` observed a stale value.

    `intervening` wrote or read a newer value before `reader` began. If it is None, the value was never written at all.
    """
    value = show(seen_value(reader), _VALUE_CHARS)
    observation = f"process {reader.process} saw {value}"
    if intervening is None:
        return f"{observation}, which no client had written"
    verb = "seen" if intervening.f in READS else "written"
    deed = "deleted the key" if intervening.f in REMOVALS else f"{verb} {_value_after(intervening)}"
    return f"{observation}, although process {intervening.process} had already {deed} and no client wrote {value} again"


def _value_after(operation: Operation) -> str:
    """Format the value that a register holds right after the operation."""
    if operation.f in READS:
        return show(operation.result, _VALUE_CHARS)
    argument = operation.argument
    return show(
        cast("tuple[Hashable, Hashable]", argument)[1] if _is_cas(operation) else argument, _VALUE_CHARS
    )


def stale_arrows(
    reader: Operation, writer: Operation | None, intervening: Operation | None
) -> tuple[Arrow, ...]:
    """Return the arrows for the figure of a stale read; `stale_lines` describes the three operations."""
    arrows = []
    if writer is not None:
        text = f"[{reader.invoke_index}] saw what [{writer.invoke_index}] wrote"
        arrows.append(Arrow(writer.invoke_index, reader.invoke_index, "saw", text, in_circle=False))
    for first, second in ((writer, intervening), (intervening, reader)):
        if first is not None and second is not None:
            text = f"[{first.invoke_index}] returned before [{second.invoke_index}] was called"
            in_cycle = second is reader
            arrows.append(
                Arrow(first.invoke_index, second.invoke_index, "real time", text, in_circle=in_cycle)
            )
    if intervening is not None:
        text = f"[{reader.invoke_index}] saw a value that was gone once [{intervening.invoke_index}] had taken effect"
        arrows.append(Arrow(reader.invoke_index, intervening.invoke_index, "forced", text, in_circle=True))
    return tuple(arrows)


def _box(operation: Operation) -> Box:
    return Box(
        operation.invoke_index,
        str(operation.process),
        call_text(operation),
        operation.status,
        operation.call,
        operation.ret,
    )


def explain_clash(operations: Sequence[Operation], model: Model, key: Hashable) -> Explanation:
    """Build the counterexample for a register that `checkers.compiled.zones` found not linearizable without a search.

    A short history is searched whole. A long one is first cut down to the operations on the conflicting values; see
    `checkers.linear.explain.clashing_writes`.
    """
    if len(operations) <= _SEARCHED_MAX:
        outcome = failed_search(operations, model)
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
        named = ", ".join(show(value, _VALUE_CHARS) for value in values[:_VALUES_SHOWN])
        more = f" and {len(values) - _VALUES_SHOWN} more" if len(values) > _VALUES_SHOWN else ""
        scope = f"to keep this example short, each read is reduced to the values {named}{more}"
    explanation = explain(part, model, key, outcome, recorded=recorded, scope=scope)
    key_prefix = "" if key is None else f"key {show(key, _VALUE_CHARS)}: "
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
    key_prefix = "" if key is None else f"key {show(key, _VALUE_CHARS)}: "
    headline = (
        f"{key_prefix}the following operations (out of {count} checked) contradict each other "
        f"under model {model.name}"
    )
    shown = sorted(part, key=lambda operation: operation.call)
    figure = Figure(headline, "", tuple(map(_box, shown)), arrows, tuple(why), summary)
    return Explanation((headline, *_table(shown, 1 + len(why)), *why), figure)


def completed_proof(
    part: Sequence[Operation], operations: Sequence[Operation], model: Model
) -> list[Operation]:
    """Add to `part` a few of an invalid object's operations, so that the result is invalid when checked alone.

    Updates are preferred, since almost any read is invalid without its write; then the nearest operations.
    """
    is_impossible, starts = _ImpossibilityCheck(model), [model.initial()]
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


def with_revision_text(operation: Operation, object_key: Hashable) -> Operation:
    """Describe an operation with its revision, and with its key if the object has several."""
    key = "" if operation.key == object_key else f"key {show(operation.key, _VALUE_CHARS)}: "
    revision = "" if operation.revision is None else f", revision {operation.revision}"
    return structs.replace(operation, description=f"{key}{call_text(operation)}{revision}")


def stale_lines(reader: Operation, writer: Operation | None, intervening: Operation | None) -> list[str]:
    """Explain why the register cannot have held the value that `reader` observed; see `checkers.linear.intervals`.

    Args:
        reader: the read or cas that observed the value.
        writer: the most recent write of the value; None if there is none.
        intervening: a later operation that wrote or read another value; None if the value had not been written yet.
    """
    reader_id, value = f"[{reader.invoke_index}]", show(seen_value(reader), _VALUE_CHARS)
    lines = [f"operation {reader_id} cannot have seen {value}, because"]
    if intervening is None:
        return [
            *lines,
            (
                f"  no write of {value} had been called by the time {reader_id} returned, and {value} is not the "
                "initial value"
            ),
        ]
    intervening_id = f"[{intervening.invoke_index}]"
    if writer is None:
        lines.append(
            f"  {value} is the initial value, and no client had begun to write it again when {reader_id} returned"
        )
    else:
        writer_id = f"[{writer.invoke_index}]"
        kind = "delete" if writer.f in REMOVALS else f"write of {value}"
        lines.append(
            f"  {writer_id} was the most recent {kind}, and returned before {intervening_id} was called"
        )
    verb = "saw" if intervening.f in READS else "wrote"
    deed = "deleted the key" if intervening.f in REMOVALS else f"{verb} {_value_after(intervening)}"
    return [
        *lines,
        f"  {intervening_id} {deed}, and returned before {reader_id} was called",
    ]


def failed_search(operations: Sequence[Operation], model: Model) -> Outcome | None:
    """Search within an explanation's budget. Return the outcome if it is "not linearizable", and otherwise None."""
    meter = Meter(_CONFIGURATIONS_TOTAL, _BYTES_MAX, now_s() + 3600)
    outcome = search(compile_problem(operations, model), meter)
    return outcome if outcome.valid is False else None


def _find_window(
    problem: Problem, levels: Levels, outcome: Outcome, model: Model, is_impossible: _ImpossibilityCheck
) -> _Window:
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
        window = _Window(problem.operations[start_index], states, operations, (model.initial(),))
        if is_impossible(operations, (*window.rivals, *states)):
            if not any(isinstance(state, Words) for state in states) and is_impossible(operations, rivals):
                return replace(window, rivals=(*rivals, *window.rivals))
            last_resort = last_resort or window
    return last_resort or _Window(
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


def _minimal(window: _Window, model: Model, is_impossible: _ImpossibilityCheck) -> list[Operation]:
    """Return the core: the window's operations, with as many as possible weakened while they stay impossible."""
    current = window.operations
    completed = [o.invoke_index for o in current if o.ret is not None]
    chunk_size = max(1, len(completed) // 2)
    while True:
        offset = 0
        while offset < len(completed) and not is_impossible.is_spent:
            chunk = set(completed[offset : offset + chunk_size])
            candidate = weaken_selected(current, chunk, model)
            if is_impossible(candidate, (*window.rivals, *window.starts)):
                current = candidate
                del completed[offset : offset + chunk_size]
            else:
                offset += chunk_size
        if chunk_size == 1:
            return current
        chunk_size = max(1, chunk_size // 2)


def _with_context(
    window: _Window,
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
        writers += [originals[o.invoke_index] for o in core if o.ret is None][-_STEPS_SHOWN:]
    for context in ([*writers, *origin], origin):
        shown = _merged(completed, context)
        if window.after is None or _ImpossibilityCheck(model)(shown, [model.initial()]):
            return shown
    return completed


def _merged(first: Sequence[Operation], second: Sequence[Operation]) -> list[Operation]:
    """Return the operations of both in the order of their calls. Of two copies, that in `second` is kept."""
    by_index = {operation.invoke_index: operation for operation in (*first, *second)}
    return sorted(by_index.values(), key=lambda operation: operation.call)


def _from_initial_state(
    window: _Window, core: Sequence[Operation], shown: Sequence[Operation], failing: Operation, model: Model
) -> _Window | None:
    """Restate a register's window without its start state, if the shown writes explain all but the failing result."""
    if window.after is None or not isinstance(model, Register):
        return None
    assert failing.ret is not None, "a search fails at a completion"
    is_impossible, starts = _ImpossibilityCheck(model), (model.initial(),)
    operations = between(_merged(core, shown), -1, failing.ret, model)
    others = weaken_selected(operations, {failing.invoke_index}, model)
    if is_impossible(operations, starts) and not is_impossible(others, starts):
        return _Window(None, starts, operations)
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
        if _is_cas(operation)
    }
    completed_indexes = {operation.invoke_index for operation in completed}
    core_indexes = {operation.invoke_index for operation in core}
    in_core: list[Operation] = []
    outside_core: dict[Hashable, Operation] = {}
    for operation in operations:
        written_value = operation.argument
        if _is_cas(operation):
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
    window: _Window, first: Operation, failing: Operation, operations: Sequence[Operation], model: Model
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
    return effect_of(model, operation) is Effect.OVERWRITE or (
        _is_cas(operation) and operation.status == "ok"
    )


def _headline(count: int, failing: Operation, model: Model, key: Hashable) -> str:
    key_prefix = "" if key is None else f"key {show(key, _VALUE_CHARS)}: "
    statement = f"{key_prefix}the history stops being linearizable at index {failing.complete_index}"
    return f"{statement} (model {model.name}, {counted(count, 'operation')})"


def _table_introduction(window: _Window, shown: Sequence[Operation], model: Model) -> list[str]:
    """Introduce the table of operations, with the state that the window starts from."""
    if window.after is None:
        for_several, for_one = TABLE_HEADINGS
        return [for_one if len(shown) == 1 else for_several]
    starts = " or ".join(state_text(start, model, _VALUE_CHARS) for start in window.starts)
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


def _table(shown: Sequence[Operation], other_lines: int) -> list[str]:
    """Format operations as aligned rows. If `other_lines` leave too little room, those in the middle are elided."""
    rows_max = max(_OPERATIONS_MIN, LINES_MAX - other_lines)
    has_times = any(operation.call_ns or operation.ret_ns for operation in shown)
    cells = [(*_table_cells(operation), _times(operation) if has_times else "") for operation in shown]
    widths = [max(len(row[column]) for row in cells) for column in range(len(cells[0]))] if cells else []
    rows = [
        "  " + "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) for row in cells
    ]
    lines = [row.rstrip() for row in rows]
    if len(lines) <= rows_max:
        return lines
    half = rows_max // 2
    hidden = len(lines) - rows_max + 1
    return [*lines[:half], f"  ... and {hidden} more operations", *lines[half + hidden :]]


def _reasons(
    window: _Window, core: Sequence[Operation], shown: Sequence[Operation], model: Model
) -> _Reasons:
    """Find a cycle of constraints, or else list the states in which the failing operation was tried."""
    if len(window.starts) == 1:
        from splitbrain.checkers.linear.explain.order_graph import contradiction  # noqa: PLC0415 - imports networkx

        initial_name = (
            "the initial value"
            if window.after is None
            else f"the value at index {window.after.complete_index}"
        )
        cycle = contradiction(core, shown, _ModelStartingAt(model, window.starts[0]), initial_name)
        if cycle.lines:
            shown_nodes = {START, *(operation.invoke_index for operation in shown)}
            arrows = tuple(arrow for arrow in cycle.arrows if {arrow.before, arrow.after} <= shown_nodes)
            return _Reasons(cycle.lines, arrows, cycle.lines[-1:])
    return _dead_ends(core, window.starts, model, {operation.invoke_index for operation in shown})


def _is_cas(operation: Operation) -> bool:
    return operation.f == "cas" and isinstance(operation.argument, tuple) and len(operation.argument) == 2


def _table_cells(operation: Operation) -> tuple[str, ...]:
    """Return the cells of an operation's table row: its indexes, process, description and status."""
    indices = f"[{operation.invoke_index}"
    indices += "]" if operation.complete_index is None else f"..{operation.complete_index}]"
    return indices, f"process {operation.process}", call_text(operation), operation.status


def call_text(operation: Operation) -> str:
    """Describe an operation briefly, as in ``write 3``, ``read -> 3`` or ``cas 1 to 2``."""
    if operation.description is not None:
        return operation.description
    if _is_cas(operation):
        old, new = cast("tuple[Hashable, Hashable]", operation.argument)
        outcome_text = " (comparison failed)" if operation.status == "mismatch" else ""
        if operation.result not in (None, operation.argument, TRUE):
            outcome_text = f" -> {show(operation.result, _VALUE_CHARS)}"
        return f"cas {show(old, _VALUE_CHARS)} to {show(new, _VALUE_CHARS)}{outcome_text}"
    argument = "" if operation.argument is None else f" {show(operation.argument, _VALUE_CHARS)}"
    if (
        operation.f == VERSIONED_PUT
        and isinstance(operation.argument, tuple)
        and len(operation.argument) == 2
    ):
        value, version = (show(part, _VALUE_CHARS) for part in operation.argument)
        argument = f" {value} if version is {version}"
    # Omit a result that is unknown or only repeats the argument. If both are null, this was a read of null.
    if operation.status != "ok" or operation.result == operation.argument:
        return operation.f + (
            argument or (" -> null" if operation.status == "ok" and operation.f not in _LOCKS else "")
        )
    return f"{operation.f}{argument} -> {show(operation.result, _VALUE_CHARS)}"


def _times(operation: Operation) -> str:
    if operation.call_ns is None:
        return ""
    end = "never returned" if operation.ret_ns is None else f"{operation.ret_ns / 1e9:.6f} s"
    return f"{operation.call_ns / 1e9:.6f} s .. {end}"


def _dead_ends(
    core: Sequence[Operation], starts: Sequence[State], model: Model, shown: Collection[int]
) -> _Reasons:
    """List each state in which the failing operation could be tried, how that state is reached, and why it is illegal.

    Also list the concurrent operations in `shown` (invocation indexes) that cannot help, being illegal in all those
    states. The result is empty if the search runs out of budget.
    """
    # For each reason for a rejection, the operations that lead to the state.
    paths: dict[str, list[Operation]] = {}
    illegal_by_end: list[dict[str, str]] = []  # for each dead end, the result of `_illegal_pending`
    failing_text = ""
    for start in starts:
        # Search up to the failing completion, with the model's own states, so that its reasons can be quoted.
        problem = compile_exact(core, _ModelStartingAt(model, start))
        searcher = Searcher(problem, Meter(_CONFIGURATIONS_PER_CHECK, _DEAD_END_BYTES_MAX, now_s() + 3600))
        outcome = searcher.bfs()
        if outcome.valid is not False:
            return _Reasons()
        failing_position = searcher.levels.rets[outcome.level]
        failing = problem.operations[failing_position]
        failing_text = failing_text or f"[{failing.invoke_index}] ({call_text(failing)})"
        try:
            ends = searcher.reachable(outcome.frontier, outcome.level)
        except Exhausted:
            return _Reasons()
        for end in ends:
            next_state = model.step(problem.states[end.state], failing)
            if isinstance(next_state, Inconsistent):
                state = (
                    f" (state: {state_text(problem.states[end.state], model)})"
                    if describes_states(model)
                    else ""
                )
                paths.setdefault(next_state.reason + state, _path(problem, end.trail))
                illegal_by_end.append(_illegal_pending(searcher, end, failing_position, model, shown))
    lines = [f"operation {failing_text} is impossible in every order of the operations:"]
    # The table has priority. The header takes up to three lines, and two more surround this list.
    listed = max(1, min(_REASONS_SHOWN, LINES_MAX - 5 - len(shown)))
    lines += [_dead_end_line(reason, path) for reason, path in list(paths.items())[:listed]]
    if len(paths) > listed:
        lines.append(f"  it also contradicts the model in {counted(len(paths) - listed, 'other state')}")
    # The (operation, reason) pairs that all dead ends share: those of the first, if any, that the others have too.
    always_illegal = [
        item
        for first_end in illegal_by_end[:1]
        for item in first_end.items()
        if all(item in other.items() for other in illegal_by_end)
    ]
    lines += [
        f"  placing {other} before [{failing.invoke_index}] is impossible too: {reason}"
        for other, reason in always_illegal[:_REASONS_SHOWN]
    ]
    return _Reasons(lines, (), lines, list(paths))


def _illegal_pending(
    searcher: Searcher, end: Config, failing_position: int, model: Model, shown: Container[int]
) -> dict[str, str]:
    """Find the pending operations that are illegal in a dead end's state, and so cannot go before the failing one.

    Return the model's reason for each, by the operation's description. `failing_position` is an index into the
    problem's operations.
    """
    problem = searcher.problem
    failing_ret = problem.operations[failing_position].ret
    assert failing_ret is not None, "it returns"
    reasons = {}
    for position, operation in enumerate(problem.operations):
        has_returned = operation.ret is not None and operation.ret <= failing_ret
        # A configuration only counts its linearized info operations, so any of them may be this one. For the other
        # operations it has bit masks: `used` for the linearized ones, and `opt` for those that may count as linearized.
        may_be_linearized = (
            any(end.infos) if operation.ret is None else (end.used | end.opt) & searcher.levels.bit[position]
        )
        if (
            operation.call > failing_ret
            or has_returned
            or may_be_linearized
            or operation.invoke_index not in shown
        ):
            continue
        next_state = model.step(problem.states[end.state], operation)
        if isinstance(next_state, Inconsistent):
            reasons[f"[{operation.invoke_index}] ({call_text(operation)})"] = next_state.reason
    return reasons


def _path(problem: Problem, trail: Trail | None) -> list[Operation]:
    """Return the last few operations that the search chose on its way to a state, the latest first.

    Operations that did not change the state are not among its choices.
    """
    steps: list[Operation] = []
    while trail is not None and len(steps) <= _STEPS_SHOWN:
        steps.append(problem.operations[trail.operation])
        trail = trail.before
    return steps


def _dead_end_line(reason: str, path: Sequence[Operation]) -> str:
    """Describe one failed placement, with as many of the operations before it as fit in a line."""
    if not path:
        return f"  if placed before any change of state: {reason}"
    steps = [f"[{step.invoke_index}] ({call_text(step)})" for step in path[:_STEPS_SHOWN]]
    index_only = [f"[{path[0].invoke_index}]"]
    prefixes = [steps[: last + 1] for last in range(len(steps))]
    line = f"  {reason}"
    # Try ever longer versions of the line, and keep the last one that fits.
    for listed in (index_only, *prefixes):
        earlier = "a sequence that ends with " if len(listed) < len(path) else ""
        longer = f"  if placed after {earlier}{' and '.join(reversed(listed))}: {reason}"
        if len(longer) > _LINE_CHARS:
            break
        line = longer
    return line
