"""Says why the operations of a counterexample have no order: step 4 of `checkers.linear.explain`."""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping, Sequence
from dataclasses import dataclass

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.linear.explain.text import (
    LINES_MAX,
    STEPS_SHOWN,
    call_text,
    stale_summary,
)
from splitbrain.checkers.linear.explain.windows import (
    CONFIGURATIONS_PER_CHECK,
    ModelStartingAt,
    Window,
)
from splitbrain.checkers.linear.problem import (
    CONFIG_BYTES,
    Exhausted,
    Meter,
    Problem,
    compile_exact,
)
from splitbrain.checkers.linear.search import Config, Searcher, Trail
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.descriptions import describes_states, state_text
from splitbrain.checkers.models.effects import Inconsistent, State
from splitbrain.checkers.verdict.figures import START, Arrow
from splitbrain.checkers.verdict.words import counted

#: This memory limit stops the search for dead ends as soon as it has queued more configurations than it may expand.
_DEAD_END_BYTES_MAX = CONFIGURATIONS_PER_CHECK * CONFIG_BYTES
#: The limits for dead ends: how many are listed, and the length of each line.
_REASONS_SHOWN, _LINE_CHARS = 6, 180


@dataclass(frozen=True, slots=True)
class Reasons:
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


def summary_of(reasons: Reasons, operations: Mapping[int, Operation], failing: Operation) -> str:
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


def reasons_for(
    window: Window, core: Sequence[Operation], shown: Sequence[Operation], model: Model
) -> Reasons:
    """Find a cycle of constraints, or else list the states in which the failing operation was tried."""
    if len(window.starts) == 1:
        from splitbrain.checkers.linear.explain.order_graph import contradiction  # noqa: PLC0415 - imports networkx

        initial_name = (
            "the initial value"
            if window.after is None
            else f"the value at index {window.after.complete_index}"
        )
        cycle = contradiction(core, shown, ModelStartingAt(model, window.starts[0]), initial_name)
        if cycle.lines:
            shown_nodes = {START, *(operation.invoke_index for operation in shown)}
            arrows = tuple(arrow for arrow in cycle.arrows if {arrow.before, arrow.after} <= shown_nodes)
            return Reasons(cycle.lines, arrows, cycle.lines[-1:])
    return _dead_ends(core, window.starts, model, {operation.invoke_index for operation in shown})


def _dead_ends(
    core: Sequence[Operation], starts: Sequence[State], model: Model, shown: Collection[int]
) -> Reasons:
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
        problem = compile_exact(core, ModelStartingAt(model, start))
        searcher = Searcher(problem, Meter(CONFIGURATIONS_PER_CHECK, _DEAD_END_BYTES_MAX, now_s() + 3600))
        outcome = searcher.bfs()
        if outcome.valid is not False:
            return Reasons()
        failing_position = searcher.levels.rets[outcome.level]
        failing = problem.operations[failing_position]
        failing_text = failing_text or f"[{failing.invoke_index}] ({call_text(failing)})"
        try:
            ends = searcher.reachable(outcome.frontier, outcome.level)
        except Exhausted:
            return Reasons()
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
    return Reasons(lines, (), lines, list(paths))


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
    while trail is not None and len(steps) <= STEPS_SHOWN:
        steps.append(problem.operations[trail.operation])
        trail = trail.before
    return steps


def _dead_end_line(reason: str, path: Sequence[Operation]) -> str:
    """Describe one failed placement, with as many of the operations before it as fit in a line."""
    if not path:
        return f"  if placed before any change of state: {reason}"
    steps = [f"[{step.invoke_index}] ({call_text(step)})" for step in path[:STEPS_SHOWN]]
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
