"""Decides linearizability for a history with ties, after the check in the recorded order of events has not passed.

A *tie* is a pair of consecutive operations of one client that share a timestamp (`checkers.history.ties`), so their
intervals do not express their order. A *relaxation* is a history whose intervals impose only part of the true order.
If the fast algorithms refute a relaxation, the history is invalid, and they also give the best counterexamples.
Otherwise the exact search of `checkers.linear.process_order` decides.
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

#: The steps of the exact search before relaxations are tried: a base, plus steps for each event.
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
    if loose.valid != "valid" or loose.algorithm == "dependency graph":  # that graph respects process order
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
