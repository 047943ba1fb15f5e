"""Says why the operations of a counterexample have no order that the model (the specification) allows.

There are two kinds of reason. With operations that follow one another:

    write 1; write 2; read -> 1           a *cycle*: the read must precede write 2 to see 1, but began after it
    enqueue 1; enqueue 2; dequeue -> 2    a *dead end*: the only state to try the dequeue in has 1 at the head

The *failing* operation is the one at whose completion the history stops being linearizable: the read and the dequeue
above. A dead end is a state that the other operations can reach, and in which the failing one is illegal.

The caller has narrowed the history down. The *window* is the stretch of it that has no order. The *core* has only those
operations of the window that are needed for that. The *shown* operations are those in the table that the user sees.

An operation is cited by the index of its invocation, as in ``[4]``.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.linear.explain.dead_ends import dead_end_lines, find_dead_ends
from splitbrain.checkers.linear.explain.impossibility import ModelStartingAt
from splitbrain.checkers.linear.explain.text import stale_summary
from splitbrain.checkers.linear.explain.windows import Window
from splitbrain.checkers.models import Model
from splitbrain.checkers.verdict.figures import START, Arrow


@dataclass(frozen=True, slots=True)
class Reasons:
    """Why the operations of a counterexample have no order.

    Attributes:
        lines: the explanation as text.
        arrows: the explanation as arrows between operations, if it is a cycle. Each says that its `before` must
            precede its `after`. `in_circle` means that an arrow is part of the cycle; the others only justify those.
        endings: the lines to print below the figure: the conclusion for a cycle, and otherwise all of `lines`.
        mismatches: if there is no cycle, the model's distinct reasons for rejecting the failing operation. A user's
            model may give a whole clause.
    """

    lines: Sequence[str] = ()
    arrows: tuple[Arrow, ...] = ()
    endings: Sequence[str] = ()
    mismatches: Sequence[str] = ()


def summary_of(reasons: Reasons, operations: Mapping[int, Operation], failing: Operation) -> str:
    """Summarize the reasons in one sentence. `operations` are by invocation index."""
    cycle = [arrow for arrow in reasons.arrows if arrow.in_circle]
    if not cycle:
        if len(reasons.mismatches) != 1:
            return "no order of these operations explains the results"
        return f"process {failing.process}: {reasons.mismatches[0]}, whatever the order of these operations"
    # A stale read is a cycle of two arrows: real time puts a newer operation before the read, and the old value that
    # the read returned forces the read before that operation. The second arrow has the kind "forced".
    forced = [arrow for arrow in cycle if arrow.kind == "forced"]
    if len(cycle) == 2 and len(forced) == 1:
        # An arrow's ends are invocation indexes, or `START`, which stands for the initial state.
        reader = operations.get(forced[0].before)
        newer = operations.get(forced[0].after)
        if reader is not None and newer is not None:
            has_returned_before = newer.ret is not None and newer.ret < reader.call
            if reader.f in READS and has_returned_before:
                return stale_summary(reader, newer)
    return "each of these operations must come before the next one, in a cycle: no order satisfies them all"


def reasons_for(
    window: Window, core: Sequence[Operation], shown: Sequence[Operation], model: Model
) -> Reasons:
    """Find a cycle of constraints, or else list the states in which the failing operation was tried.

    The window begins when the operation `window.after` completes, or with the history if that is None.
    `window.starts` are the states that are possible there. A cycle is sought only if there is just one.
    """
    if len(window.starts) == 1:
        from splitbrain.checkers.linear.explain.order_graph import contradiction  # noqa: PLC0415 - imports networkx

        if window.after is None:
            initial_name = "the initial value"
        else:
            initial_name = f"the value at index {window.after.complete_index}"
        cycle = contradiction(core, shown, ModelStartingAt(model, window.starts[0]), initial_name)
        if cycle.lines:  # a cycle was found
            # Keep only the arrows whose ends are both in the figure.
            shown_nodes = {START, *(operation.invoke_index for operation in shown)}
            arrows = tuple(arrow for arrow in cycle.arrows if {arrow.before, arrow.after} <= shown_nodes)
            return Reasons(cycle.lines, arrows, endings=cycle.lines[-1:])

    dead_ends = find_dead_ends(core, window.starts, model, shown)
    if dead_ends is None:
        return Reasons()
    lines = dead_end_lines(dead_ends, table_rows=len({operation.invoke_index for operation in shown}))
    return Reasons(lines, endings=lines, mismatches=list(dead_ends.paths))
