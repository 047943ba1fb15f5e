"""Explains a dependency cycle in text and as a figure: its transactions, and why each precedes the next.

Reads do not always reveal which of two transactions wrote a key first. A *proof* then consists of several `ProofStep`
objects, each with a cycle. The last is the cycle to report. It assumes an order for some pairs of writers, and each
earlier step justifies one assumption, by showing that the opposite order (its `choice`) also gives a cycle.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from splitbrain.checkers.history.calls import Call, seconds
from splitbrain.checkers.transactions import Anomaly, Transaction, shown
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import PROCESS, REALTIME, RW, WR, WW
from splitbrain.checkers.transactions.parts import ProofStep
from splitbrain.checkers.verdict.figures import Arrow, Box, Figure
from splitbrain.checkers.verdict.words import counted

#: Explains a dependency, given the names of its two transactions.
Reason = Callable[[Edge, str, str], str]

#: The kind of arrow (`checkers.verdict.drawing`) for each kind of edge.
_ARROW_KINDS = {REALTIME: "real time", PROCESS: "real time", WR: "saw", WW: "wrote over", RW: "missed"}
_MEMBERS_MAX = 12  # transactions listed in the text
_SUMMARY_EDGES_MAX = 3  # edges explained in the one-line summary
_CHOICES_MAX = 3  # assumed write orders that are justified in the text


def cycle_anomaly(
    name: str,
    proof: Sequence[ProofStep],
    transactions: Sequence[Transaction],
    reason: Reason,
    keys: Sequence[Any],
) -> Anomaly:
    """Build an anomaly with a line for each edge of its cycle, and for the version order that it assumes.

    Args:
        name: the name of the anomaly.
        proof: cycles, of which the last one is the anomaly; see `checkers.transactions.parts`.
        transactions: all transactions.
        reason: explains a dependency.
        keys: the keys, by the numbers that edges use.
    """
    main_cycle = _rotated(proof[-1].cycle)
    supporting_edges = (edge for step in reversed(proof[:-1]) for edge in step.cycle)
    members = list(dict.fromkeys(edge.first for edge in (*main_cycle, *supporting_edges)))
    names = {index: f"T{number}" for number, index in enumerate(members, 1)}
    lines = [f"cycle {_cycle_text(main_cycle, names)}"]
    if len(members) > _MEMBERS_MAX:  # abbreviate; `rpartition` drops the name that would close the cycle
        lines[0] = (
            f"cycle {_cycle_text(main_cycle[:_MEMBERS_MAX], names).rpartition(' ')[0]} ... ({len(main_cycle)} steps)"
        )
    if len(proof) > 1:
        lines[0] += " (the reads do not reveal the order of the writes, but every order gives a cycle)"
    # After the headline come the transactions, then the edges, then the assumed orders of writes.
    lines += [f"{names[index]} = {shown(transactions[index])}" for index in members[:_MEMBERS_MAX]]
    explained: set[Edge] = set()
    for edge in main_cycle[:_MEMBERS_MAX]:
        explained.add(edge)
        condition = " (in the assumed order of writes)" if len(proof) > 1 and edge.kind in (WW, RW) else ""
        why = _explain_edge(edge, names, transactions, reason)
        lines.append(f"{names[edge.first]} precedes {names[edge.second]}: {why}{condition}")
    refuted_choices = [step for step in proof[:-1] if step.choice is not None]
    for step in refuted_choices[::-1][:_CHOICES_MAX]:
        lines += _explain_choice(
            step, names, explained, transactions, reason, key=_contested_key(step, transactions, keys)
        )
    if len(refuted_choices) > _CHOICES_MAX:
        lines.append(
            f"the order of {counted(len(refuted_choices) - _CHOICES_MAX, 'more pair')} of writes is derived in "
            "the same way (not shown)"
        )
    at = max(transactions[index].call.complete.index for index in members)
    invocations = tuple(transactions[index].call.invoke.index for index in members)
    spans = {index: transactions[index].call.span for index in members}
    summary = "; ".join(
        _explain_edge(edge, spans, transactions, reason) for edge in main_cycle[:_SUMMARY_EDGES_MAX]
    )
    ellipsis = "; ..." if len(main_cycle) > _SUMMARY_EDGES_MAX else ""
    return Anomaly(
        name,
        at,
        tuple(lines),
        _figure(name, main_cycle, names, transactions, reason),
        invocations,
        f"these transactions form a cycle: {summary}{ellipsis}",
    )


def _rotated(cycle: Sequence[Edge]) -> Sequence[Edge]:
    """Rotate a cycle to start at its earliest anti-dependency, or else at its earliest transaction."""
    starts = [n for n, edge in enumerate(cycle) if edge.kind == RW] or range(len(cycle))
    start = min(starts, key=lambda n: cycle[n].first)
    return [*cycle[start:], *cycle[:start]]


def _cycle_text(cycle: Sequence[Edge], names: dict[int, str]) -> str:
    return "".join(f"{names[edge.first]} -[{edge.name}]-> " for edge in cycle) + names[cycle[0].first]


def _contested_key(step: ProofStep, transactions: Sequence[Transaction], keys: Sequence[Any]) -> Any:
    """Return a key that both transactions of the step's choice wrote, preferably one that its cycle depends on."""
    assert step.choice is not None
    first_keys, second_keys = (
        [key for f, key, _ in transactions[index].ops if f != "r"] for index in step.choice
    )
    in_cycle = [
        keys[edge.key] for edge in step.cycle if edge.kind in (WW, RW) and edge.second == step.choice[1]
    ]
    return next(key for key in (*in_cycle, *first_keys) if key in first_keys and key in second_keys)


def _explain_choice(
    step: ProofStep,
    names: dict[int, str],
    explained: set[Edge],
    transactions: Sequence[Transaction],
    reason: Reason,
    *,
    key: Any,
) -> list[str]:
    """Explain why one of two transactions wrote first: the opposite order also gives a cycle."""
    assert step.choice is not None
    # The step refutes its choice, so the example assumes the reverse order.
    later, earlier = (names[index] for index in step.choice)
    lines = [
        (
            f"this example assumes that {earlier} wrote key {key} before {later} did. The opposite order "
            f"gives an alternative cycle: {_cycle_text(step.cycle, names)}"
        )
    ]
    for edge in step.cycle:
        if edge not in explained and edge.kind not in (WW, RW):
            explained.add(edge)
            why = _explain_edge(edge, names, transactions, reason)
            lines.append(
                f"in the alternative cycle, {names[edge.first]} precedes {names[edge.second]}: {why}"
            )
    return lines


def _explain_edge(
    edge: Edge, names: dict[int, str], transactions: Sequence[Transaction], reason: Reason
) -> str:
    first, second = transactions[edge.first], transactions[edge.second]
    if edge.kind == REALTIME:
        return _explain_real_time(first.call, second.call, names[edge.first], names[edge.second])
    if edge.kind in (WW, WR, RW):
        return reason(edge, names[edge.first], names[edge.second])
    return f"process {first.call.process} ran them in this order"


def _explain_real_time(first: Call, second: Call, earlier: str, later: str) -> str:
    """Explain a real-time edge by timestamps, or by indexes if timestamps are missing or disagree."""
    ended, began = first.complete, second.invoke
    if ended.time_ns < began.time_ns:
        # Show milliseconds if they tell the two times apart, else nanoseconds.
        digits = 3 if began.time_ns // 1_000_000 > ended.time_ns // 1_000_000 else 9
        return f"{earlier} ended at {seconds(ended, digits)}, and {later} began at {seconds(began, digits)}"
    return f"{earlier} ended at index {ended.index}, before {later} began at index {began.index}"


def _figure(
    name: str,
    cycle: Sequence[Edge],
    names: dict[int, str],
    transactions: Sequence[Transaction],
    reason: Reason,
) -> Figure:
    """Draw the transactions of a cycle over time, under their names in the text, with an arrow for each step."""
    members = sorted({index for edge in cycle for index in (edge.first, edge.second)})
    boxes = []
    for index in members:
        transaction = transactions[index]
        text = shown(transaction).partition(": ")[2]  # only its steps
        call = transaction.call
        boxes.append(
            Box(call.invoke.index, str(call.process), text, call.status, call.call, call.ret, names[index])
        )
    arrows = [
        Arrow(
            transactions[edge.first].call.invoke.index,
            transactions[edge.second].call.invoke.index,
            _ARROW_KINDS[edge.kind],
            _explain_edge(edge, names, transactions, reason),
            in_circle=True,
        )
        for edge in cycle
    ]
    return Figure(
        f"{name}: each of these transactions must come before the next",
        "",
        tuple(boxes),
        tuple(arrows),
        summary=f"{name}: each of these transactions must precede the next, in a cycle, so no order explains them",
    )
