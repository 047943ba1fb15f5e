"""Counterexamples: why a history is not linearizable, in at most 20 lines.

Rules of this module
    1. What is shown is a proof: the operations shown are enough to make the history impossible, whatever
       all others did. Weakening an operation can only make more orders possible, so an operation is given
       up when the rest stays impossible with it weakened: a read is removed, anything else becomes
       optional (it may have happened at any later time, with the answer that it got, or never).
    2. The text is the same for the same history: no clock, no set order in it. The work is bounded by
       numbers of checks and configurations, not by seconds.

Theory of operation
    The search fails at an exact completion: everything before it is linearizable, with it nothing is. So
    only operations called before it matter, and what completed later is optional.

    *The window.* At an earlier completion the search knows every state that any order could have left. From
    there on only what was called later is firm; what was open there, and what never returned, may or may
    not still happen. The latest completion from whose states the failing one cannot be reached starts the
    window: the shortest stretch of the history that cannot be linearized.

    *The core.* Of the window's operations a minimal set is kept by giving up chunks, then single ones
    (ddmin, Zeller and Hildebrandt 2002).

    *The reason.* For registers the core is put into a graph (`checkers.linear.explain.order_graph`) and the shortest
    contradiction in it is told. Where there is none (several writes of one value, or another model) the
    dead ends are told: what the failing operation would have found in every state that can be reached, and by
    which operations.
"""

from __future__ import annotations

from collections.abc import Container, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.history.values import TRUE, Words, show
from splitbrain.checkers.linear.explain.clashing_writes import clashing
from splitbrain.checkers.linear.explain.weakening import between, first_impossible, give_up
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
from splitbrain.checkers.verdict.drawing import START, Arrow, Box, Figure
from splitbrain.checkers.verdict.words import counted

LINES_MAX = 20
_CHECKS_MAX = 1_500
_CONFIGURATIONS_PER_CHECK = 3_000
_CONFIGURATIONS_TOTAL = 60_000
_BYTES_MAX = 1 << 28
#: The search for dead ends stops as soon as more configurations wait than it may expand.
_DEAD_END_BYTES_MAX = _CONFIGURATIONS_PER_CHECK * CONFIG_BYTES
_SEARCHED_MAX = 4_000
_STATES_MAX = 6
#: A history of fewer completions is told from its start.
_SHORT_LEVELS = 12
_LOCKS = frozenset({"acquire", "release", "lock", "unlock"})  # for these, null is no result
_WINDOWS = (1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 96, 128, 192, 255)
_OPERATIONS_SHOWN, _OPERATIONS_MIN = 9, 5
_EARLIER_SHOWN = 2
_VALUES_SHOWN = 4
_REASONS_SHOWN, _STEPS_SHOWN, _LINE_CHARS = 6, 5, 180
#: The line above a table of several operations, and above a table of one.
TABLE_HEADINGS = ("these operations have no valid order:", "the model does not allow this operation:")
_VALUE_CHARS = 48


@dataclass(frozen=True, slots=True)
class _Window:
    """A stretch of the history that cannot be linearized from any of the states at its start.

    Attributes:
        after: the completion at whose moment it starts, None for the start of the history.
        starts: every state that any order could have left there.
        operations: what may happen from then on, in the order of calls.
    """

    after: Operation | None
    starts: tuple[State, ...]
    operations: list[Operation]


@dataclass(frozen=True, slots=True)
class _Reasons:
    """Why the operations of a counterexample have no order.

    Attributes:
        lines: the explanation as text.
        arrows: the same as arrows between operations, if it is a cycle.
        endings: the lines that stand below a figure.
        mismatches: each different way in which the failing operation contradicts the model, if it is no cycle.
    """

    lines: Sequence[str] = ()
    arrows: tuple[Arrow, ...] = ()
    endings: Sequence[str] = ()
    mismatches: Sequence[str] = ()


class _From:
    """A model that starts in another state."""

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


class _Impossible:
    """Whether operations are impossible from every start, within a bounded total of work."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.checks = _CHECKS_MAX
        self.configurations = _CONFIGURATIONS_TOTAL

    def __call__(self, operations: Sequence[Operation], starts: Sequence[State]) -> bool:
        return all(self._one(operations, start) for start in starts)

    def _one(self, operations: Sequence[Operation], start: State) -> bool:
        if self.checks <= 0 or self.configurations <= 0:
            return False
        meter = Meter(min(_CONFIGURATIONS_PER_CHECK, self.configurations), _BYTES_MAX, now_s() + 3600)
        outcome = search(compile_problem(operations, _From(self.model, start)), meter)
        self.checks -= 1
        self.configurations -= meter.used
        return outcome.valid is False


@dataclass(frozen=True, slots=True)
class Explanation:
    """A counterexample, as at most `LINES_MAX` lines and as a figure (`checkers.verdict.drawing`); see `Verdict`."""

    lines: tuple[str, ...]
    figure: Figure | None = None
    failing_index: int | None = None
    core: tuple[Sequence[State], Sequence[Operation]] | None = None


def explain(
    operations: Sequence[Operation],
    model: Model,
    key: Hashable,
    outcome: Outcome,
    *,
    recorded: Sequence[Operation] = (),
    scope: str = "",
) -> Explanation:
    """The counterexample for one object that is not linearizable.

    Args:
        operations: those of the object that count for the model, in the order of calls.
        model: the model that they contradict.
        key: the object, None where there is only one.
        outcome: of the search of `checkers.linear.problem.compile_problem` that said no.
        recorded: the operations as the history has them, if values were removed from the reads in `operations`.
        scope: says which values the reasons ignore; empty if they ignore none.
    """
    problem = compile_problem(operations, model)
    levels = Levels(problem)
    if problem.grows is not None:
        outcome = first_impossible(problem, levels, outcome, model)
    failing = problem.operations[levels.rets[outcome.level]]
    impossible = _Impossible(model)
    window = _window(problem, levels, outcome, model, impossible)
    core = _minimal(window, model, impossible)
    originals = {operation.invoke_index: operation for operation in operations}
    firm = [originals[o.invoke_index] for o in core if o.ret is not None]
    others = _that_write_what_they_saw(firm, core, operations, failing, model)
    others += [write for write in _last_write(window, operations, model) if write not in (*firm, *others)]
    shown = sorted([*firm, *others], key=lambda operation: operation.call)
    headline = [_headline(len(operations), failing, model, key), *_start(window, shown, model)]
    why = _reasons(window, core, shown, model)
    reasons, endings = why.lines, why.endings
    summary = _summary(why, originals, originals[failing.invoke_index])
    if scope:  # the table has the results as recorded, and only the reasons have the reduced ones
        unreduced = {operation.invoke_index: operation for operation in recorded}
        shown = [unreduced.get(operation.invoke_index, operation) for operation in shown]
        reasons, endings = (f"{scope}:", *reasons), (f"{scope}:", *endings)
        summary = f"{summary} ({scope})"
    figure = Figure(
        headline[0],
        f"held {' or '.join(state_text(start, model, _VALUE_CHARS) for start in window.starts)}",
        tuple(_box(operation) for operation in shown),
        why.arrows,
        tuple(endings),
        summary,
    )
    rows = max(_OPERATIONS_MIN, min(_OPERATIONS_SHOWN, LINES_MAX - len(headline) - len(reasons)))
    lines = [*headline, *_table(shown, rows), *reasons]
    return Explanation(tuple(lines[:LINES_MAX]), figure, failing.invoke_index, (window.starts, core))


def _summary(why: _Reasons, operations: Mapping[int, Operation], failing: Operation) -> str:
    """Summarize the reasons in one sentence."""
    circle = [arrow for arrow in why.arrows if arrow.in_circle]
    if not circle:
        if len(why.mismatches) != 1:
            return "no order of these operations explains the results"
        return f"process {failing.process} {why.mismatches[0]}, whatever the order of these operations"
    forced = [arrow for arrow in circle if arrow.kind == "forced"]
    if (
        len(circle) == 2
        and len(forced) == 1
        and forced[0].before in operations
        and forced[0].after in operations
    ):
        late, new = operations[forced[0].before], operations[forced[0].after]
        if late.f in READS and new.ret is not None and new.ret < late.call:
            return stale_summary(late, new)
    return "each of these operations must come before the next one, in a cycle: no order satisfies them all"


def seen_value(operation: Operation) -> Hashable:
    """What a read answered, or a compare-and-set expected."""
    if _is_cas(operation):
        return cast("tuple[Hashable, Hashable]", operation.argument)[0]
    return operation.result


def stale_summary(seen: Operation, shown: Operation | None) -> str:
    """In a sentence that an operation saw an old value, or one that nobody wrote."""
    value = show(seen_value(seen), _VALUE_CHARS)
    who = f"process {seen.process} saw {value}"
    if shown is None:
        return f"{who}, which no client had written"
    did = "seen" if shown.f in READS else "written"
    return (
        f"{who}, although process {shown.process} had already {did} {_value_after(shown)} and no client wrote "
        f"{value} again"
    )


def _value_after(operation: Operation) -> str:
    """What a register holds when the operation has taken effect, as text."""
    if operation.f in READS:
        return show(operation.result, _VALUE_CHARS)
    argument = operation.argument
    return show(
        cast("tuple[Hashable, Hashable]", argument)[1] if _is_cas(operation) else argument, _VALUE_CHARS
    )


def stale_arrows(seen: Operation, writer: Operation | None, shown: Operation | None) -> tuple[Arrow, ...]:
    """Who wrote what was seen, and that another value was there between."""
    arrows = []
    if writer is not None:
        text = f"[{seen.invoke_index}] saw what [{writer.invoke_index}] wrote"
        arrows.append(Arrow(writer.invoke_index, seen.invoke_index, "saw", text, in_circle=False))
    for first, second in ((writer, shown), (shown, seen)):
        if first is not None and second is not None:
            text = f"[{first.invoke_index}] returned before [{second.invoke_index}] was called"
            closes = second is seen
            arrows.append(Arrow(first.invoke_index, second.invoke_index, "real time", text, in_circle=closes))
    if shown is not None:
        text = f"[{seen.invoke_index}] saw a value that was gone once [{shown.invoke_index}] had taken effect"
        arrows.append(Arrow(seen.invoke_index, shown.invoke_index, "forced", text, in_circle=True))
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
    """The counterexample for a register that `checkers.compiled.zones` found impossible.

    The search finds where a short history fails. A long one is cut down first: whoever sees the same value
    is kept together, since any part with the writers of all that it sees must be linearizable too.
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
    """The counterexample in a part of an object's ``count`` operations that is impossible by itself.

    Args:
        part: those operations.
        model: which they contradict.
        key: the object, None where there is only one.
        count: how many operations it has.
        values: the only ones that are left in what was read, where others were taken out.
        recorded: the operations as the history has them, with all values.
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
    where = "" if key is None else f"key {show(key, _VALUE_CHARS)}: "
    first = f"{where}the following operations (out of {count} checked) have no valid order under model {model.name}"
    rest = (line for line in explanation.lines[1:] if line not in TABLE_HEADINGS)
    figure = explanation.figure and replace(explanation.figure, title=first)
    return Explanation((first, *rest), figure, explanation.failing_index, explanation.core)


def explain_told(
    part: Sequence[Operation],
    model: Model,
    key: Hashable,
    count: int,
    why: Sequence[str],
    *,
    summary: str = "",
    arrows: tuple[Arrow, ...] = (),
) -> Explanation:
    """Operations that contradict each other, and how, in lines, which stand below the figure as well."""
    where = "" if key is None else f"key {show(key, _VALUE_CHARS)}: "
    first = f"{where}the following operations (out of {count} checked) contradict each other under model {model.name}"
    shown = sorted(part, key=lambda operation: operation.call)
    figure = Figure(first, "", tuple(map(_box, shown)), arrows, tuple(why), summary)
    return Explanation((first, *_table(shown), *why), figure)


def stale_words(seen: Operation, writer: Operation | None, shown: Operation | None) -> list[str]:
    """Why a value was not there any more, or not yet, when it was seen; see `checkers.linear.intervals`."""
    value = seen_value(seen)
    name, what = f"[{seen.invoke_index}]", show(value, _VALUE_CHARS)
    lines = [f"operation {name} cannot have seen {what}, because"]
    if shown is None:
        return [
            *lines,
            (
                f"  no write of {what} had been called by the time {name} returned, and {what} is not the "
                "initial value"
            ),
        ]
    other = f"[{shown.invoke_index}]"
    if writer is None:
        lines.append(
            f"  {what} is the initial value, and no client had begun to write it again when {name} returned"
        )
    else:
        last = f"[{writer.invoke_index}]"
        lines.append(f"  {last} was the most recent write of {what}, and returned before {other} was called")
    did = "saw" if shown.f in READS else "wrote"
    return [*lines, f"  {other} {did} {_value_after(shown)}, and returned before {name} was called"]


def failed_search(operations: Sequence[Operation], model: Model) -> Outcome | None:
    """The no of a search within what an explanation may spend; None where it says anything else."""
    meter = Meter(_CONFIGURATIONS_TOTAL, _BYTES_MAX, now_s() + 3600)
    outcome = search(compile_problem(operations, model), meter)
    return outcome if outcome.valid is False else None


def _window(
    problem: Problem, levels: Levels, outcome: Outcome, model: Model, impossible: _Impossible
) -> _Window:
    """Return the shortest window, or else the whole history up to the failing completion.

    The search merges the values that no operation read into one state, which tells a reader nothing. A window that
    starts from it is the last resort.
    """
    last_resort = None
    last = problem.ret[levels.rets[outcome.level]]
    for size in _WINDOWS if outcome.level >= _SHORT_LEVELS else ():
        level = outcome.level - size
        states = outcome.recent.get(level, ())
        if level <= 0 or not 0 < len(states) <= _STATES_MAX:
            continue
        start = levels.rets[level - 1]
        operations = between(problem.operations, problem.ret[start], last, model)
        if impossible(operations, states):
            window = _Window(problem.operations[start], states, operations)
            if not any(isinstance(state, Words) for state in states):
                return window
            last_resort = last_resort or window
    return last_resort or _Window(None, (model.initial(),), between(problem.operations, -1, last, model))


def _minimal(window: _Window, model: Model, impossible: _Impossible) -> list[Operation]:
    """The window's operations with as much as possible given up; see rule 1 and the core."""
    current = window.operations
    firm = [o.invoke_index for o in current if o.ret is not None]
    size = max(1, len(firm) // 2)
    while True:
        at = 0
        while at < len(firm):
            chunk = set(firm[at : at + size])
            candidate = give_up(current, chunk, model)
            if impossible(candidate, window.starts):
                current = candidate
                del firm[at : at + size]
            else:
                at += size
        if size == 1:
            return current
        size = max(1, size // 2)


def _that_write_what_they_saw(
    firm: Sequence[Operation],
    core: Sequence[Operation],
    operations: Sequence[Operation],
    failing: Operation,
    model: Model,
) -> list[Operation]:
    """Other operations that write a value which the firm ones saw: all in the core, few from before it."""
    assert failing.ret is not None, "a search fails at a completion"
    saw = {o.result for o in firm if o.f in READS or effect_of(model, o) is Effect.PURE}
    saw |= {
        cast("tuple[Hashable, Hashable]", operation.argument)[0] for operation in firm if _is_cas(operation)
    }
    taken = {operation.invoke_index for operation in firm}
    inside = {operation.invoke_index for operation in core}
    within: list[Operation] = []
    earlier: list[Operation] = []
    for operation in operations:
        writes = operation.argument
        if _is_cas(operation):
            writes = cast("tuple[Hashable, Hashable]", writes)[1]
        if (
            writes is None
            or writes not in saw
            or operation.invoke_index in taken
            or operation.call > failing.ret
        ):
            continue
        if effect_of(model, operation) is not Effect.PURE:
            (within if operation.invoke_index in inside else earlier).append(operation)
    return within + earlier[-_EARLIER_SHOWN:]


def _last_write(window: _Window, operations: Sequence[Operation], model: Model) -> list[Operation]:
    """Return the last write of a register that completed before the window, which replaced all earlier values."""
    if window.after is None or window.after.ret is None or not isinstance(model, Register):
        return []
    start = window.after.ret
    return [
        operation
        for operation in operations
        if operation.status == "ok"
        and operation.ret is not None
        and operation.ret <= start
        and effect_of(model, operation) is not Effect.PURE
    ][-1:]


def _headline(count: int, failing: Operation, model: Model, key: Hashable) -> str:
    where = "" if key is None else f"key {show(key, _VALUE_CHARS)}: "
    first = f"{where}the history stops being linearizable at index {failing.complete_index}"
    return f"{first} (model {model.name}, {counted(count, 'operation')})"


def _start(window: _Window, shown: Sequence[Operation], model: Model) -> list[str]:
    """Introduce the table of operations, with the state that the window starts from."""
    if window.after is None:
        return [TABLE_HEADINGS[len(shown) == 1]]
    starts = " or ".join(state_text(start, model, _VALUE_CHARS) for start in window.starts)
    if model.name == "mutex":
        starts = " or ".join("`locked`" if bool(start) else "`unlocked`" for start in window.starts)
    noun = "value" if isinstance(model, Register) else "state"
    index, start = window.after.complete_index, window.after.ret
    assert start is not None, "a window starts at a completion"
    has_earlier = any(operation.ret is not None and operation.ret <= start for operation in shown)
    context = " (earlier operations are shown for context)" if has_earlier else ""
    return [
        f"the history is linearizable up to index {index}, and the {noun} at that point must be {starts}",
        f"starting from that {noun}, the later operations have no valid order{context}:",
    ]


def _table(shown: Sequence[Operation], rows_max: int = _OPERATIONS_SHOWN) -> list[str]:
    has_times = any(operation.call_ns or operation.ret_ns for operation in shown)
    cells = [(*_describe(operation), _times(operation) if has_times else "") for operation in shown]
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

        value = (
            "the initial value"
            if window.after is None
            else f"the value at index {window.after.complete_index}"
        )
        told = contradiction(core, shown, _From(model, window.starts[0]), value)
        if told.lines:
            known = {START, *(operation.invoke_index for operation in shown)}
            arrows = tuple(arrow for arrow in told.arrows if {arrow.before, arrow.after} <= known)
            return _Reasons(told.lines, arrows, told.lines[-1:])
    return _dead_ends(core, window.starts, model, {operation.invoke_index for operation in shown})


def _is_cas(operation: Operation) -> bool:
    return operation.f == "cas" and isinstance(operation.argument, tuple) and len(operation.argument) == 2


def _describe(operation: Operation) -> tuple[str, ...]:
    indices = f"[{operation.invoke_index}"
    indices += "]" if operation.complete_index is None else f"..{operation.complete_index}]"
    return indices, f"process {operation.process}", call_text(operation), operation.status


def call_text(operation: Operation) -> str:
    """The operation as one would write it: ``write 3``, ``read -> 3``, ``cas 1 -> 2``."""
    if operation.description is not None:
        return operation.description
    if _is_cas(operation):
        old, new = cast("tuple[Hashable, Hashable]", operation.argument)
        refused = " (comparison failed)" if operation.status == "mismatch" else ""
        if operation.result not in (None, operation.argument, TRUE):
            refused = f" -> {show(operation.result, _VALUE_CHARS)}"
        return f"cas {show(old, _VALUE_CHARS)} to {show(new, _VALUE_CHARS)}{refused}"
    argument = "" if operation.argument is None else f" {show(operation.argument, _VALUE_CHARS)}"
    if (
        operation.f == VERSIONED_PUT
        and isinstance(operation.argument, tuple)
        and len(operation.argument) == 2
    ):
        value, version = (show(part, _VALUE_CHARS) for part in operation.argument)
        argument = f" {value} if version is {version}"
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
    core: Sequence[Operation], starts: Sequence[State], model: Model, shown: Container[int]
) -> _Reasons:
    """For every state in which the last operation could be tried: what leads there, and why it does not fit.

    Of the operations that are shown, also why none of them can help.
    """
    paths: dict[str, list[Operation]] = {}
    misfits: list[dict[str, str]] = []
    what = ""
    for start in starts:
        problem = compile_exact(core, _From(model, start))
        searcher = Searcher(problem, Meter(_CONFIGURATIONS_PER_CHECK, _DEAD_END_BYTES_MAX, now_s() + 3600))
        outcome = searcher.bfs()
        if outcome.valid is not False:
            return _Reasons()
        returning = searcher.levels.rets[outcome.level]
        failing = problem.operations[returning]
        what = what or f"[{failing.invoke_index}] ({call_text(failing)})"
        try:
            ends = searcher.reachable(outcome.frontier, outcome.level)
        except Exhausted:
            return _Reasons()
        for end in ends:
            after = model.step(problem.states[end.state], failing)
            if isinstance(after, Inconsistent):
                state = (
                    f" (state: {state_text(problem.states[end.state], model)})"
                    if describes_states(model)
                    else ""
                )
                paths.setdefault(after.reason + state, _path(problem, end.trail))
                misfits.append(_misfits(searcher, end, returning, model, shown))
    lines = [f"operation {what} is impossible in every order of the operations:"]
    lines += [_dead_end(reason, path) for reason, path in list(paths.items())[:_REASONS_SHOWN]]
    if len(paths) > _REASONS_SHOWN:
        lines.append(
            f"  it also contradicts the model in {counted(len(paths) - _REASONS_SHOWN, 'other state')}"
        )
    always = [
        item for one in misfits[:1] for item in one.items() if all(item in other.items() for other in misfits)
    ]
    lines += [
        f"  placing {other} before [{failing.invoke_index}] is impossible too: {reason}"
        for other, reason in always[:_REASONS_SHOWN]
    ]
    return _Reasons(lines, (), lines, list(paths))


def _misfits(
    searcher: Searcher, end: Config, returning: int, model: Model, shown: Container[int]
) -> dict[str, str]:
    """Of the others that had been called and not returned: who cannot go in first, and why."""
    problem = searcher.problem
    until = problem.operations[returning].ret
    assert until is not None, "it returns"
    found = {}
    for place, operation in enumerate(problem.operations):
        is_over = operation.ret is not None and operation.ret <= until
        is_in = any(end.infos) if operation.ret is None else (end.used | end.opt) & searcher.levels.bit[place]
        if operation.call > until or is_over or is_in or operation.invoke_index not in shown:
            continue
        after = model.step(problem.states[end.state], operation)
        if isinstance(after, Inconsistent):
            found[f"[{operation.invoke_index}] ({call_text(operation)})"] = after.reason
    return found


def _path(problem: Problem, trail: Trail | None) -> list[Operation]:
    """The operations by which a search got to a state, the last one first; what made no difference is not in it."""
    steps: list[Operation] = []
    while trail is not None and len(steps) <= _STEPS_SHOWN:
        steps.append(problem.operations[trail.operation])
        trail = trail.before
    return steps


def _dead_end(reason: str, path: Sequence[Operation]) -> str:
    """Describe one failed placement, with as many of the operations before it as fit in a line."""
    if not path:
        return f"  if placed before any change of state: {reason}"
    steps = [f"[{step.invoke_index}] ({call_text(step)})" for step in path[:_STEPS_SHOWN]]
    index_only = [f"[{path[0].invoke_index}]"]
    prefixes = [steps[: last + 1] for last in range(len(steps))]
    line = f"  {reason}"
    for shown in (index_only, *prefixes):
        earlier = "a sequence that ends with " if len(shown) < len(path) else ""
        longer = f"  if placed after {earlier}{' and '.join(reversed(shown))}: {reason}"
        if len(longer) > _LINE_CHARS:
            break
        line = longer
    return line
