"""Linearizability of a history with ties (`checkers.history.ties`) that is not linearizable in the order of its lines.

Intervals that order less than the history does can refute it with the fast algorithms, which also give the best
counterexamples. `checkers.linear.process_order` decides what they leave open.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History
from splitbrain.checkers.history.ties import Ties
from splitbrain.checkers.linear.linearization import likely_orders
from splitbrain.checkers.linear.order_verdict import OrderCheck
from splitbrain.checkers.linear.problem import groups_of
from splitbrain.checkers.models import Model
from splitbrain.checkers.verdict import Verdict

#: The steps of the exact search before relaxations are tried: a base, and so many for each event.
_FIRST_STEPS, _STEPS_PER_EVENT = 20_000, 4


def decide(
    history: History,
    model: Model,
    budget: Budget,
    by_intervals: Callable[[History], Verdict],
    *,
    explain: bool,
) -> Verdict:
    """Return the verdict; `by_intervals` checks a history by the order of its intervals alone."""
    loose = by_intervals(history)
    if loose.valid != "valid" or loose.algorithm == "dependency graph":  # which has edges for process order
        return loose
    ties = Ties(history)
    if ties.width == 1:
        return by_intervals(ties.relaxation())
    steps = min(budget.configurations, _FIRST_STEPS + _STEPS_PER_EVENT * len(history))
    short, groups = replace(budget, configurations=steps), groups_of(history, model)
    exact = OrderCheck(groups, model, real_time=True, hints=likely_orders(history, groups, model, short))
    verdict = exact.decide(short)
    if exact.stuck is not None and (explain or verdict.valid == "unknown"):
        for relaxation in ties.relaxations(exact.stuck.process):
            if budget.seconds_left() <= 0:
                break
            if (refuted := by_intervals(relaxation)).valid == "invalid":
                return refuted
    if verdict.valid == "unknown" and budget.seconds_left() > 0:
        verdict = exact.decide(budget)
    verdict = replace(verdict, notes=loose.notes)
    return exact.explained(verdict, budget) if explain and verdict.valid == "invalid" else verdict
