"""Decides linearizability for a history with ties, after the check in the recorded order of events has not passed.

A *tie* occurs when a client invokes an operation at the very timestamp at which its previous one completed
(`checkers.history.ties`). The two intervals then look concurrent, although the client ran the operations in order. The
fast algorithms see only intervals, so they cannot be given all of that order. A *relaxation* is a version of the
history whose intervals impose part of it. A relaxation allows more linearizations than the true order does, so if the
fast algorithms find none, the history is invalid; they also give the best counterexamples. Otherwise the slower, exact
search of `checkers.linear.process_order` decides.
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
    # Treating all tied operations as concurrent is the weakest relaxation, so only a pass needs further work. A pass by
    # the dependency graph (for transactions) is final too, because that graph includes the order within each process.
    concurrent_verdict = by_intervals(history)
    if concurrent_verdict.valid != "valid" or concurrent_verdict.algorithm == "dependency graph":
        return concurrent_verdict
    ties = Ties(history)
    # If at most one client is tied at any timestamp, a single relaxation expresses the whole order.
    if ties.width == 1:
        return by_intervals(ties.relaxation())
    # Run the exact search briefly. It gets the full budget only if the relaxations do not decide either.
    steps = min(budget.configurations, _FIRST_STEPS + _STEPS_PER_EVENT * len(history))
    short_budget, groups = replace(budget, configurations=steps), groups_of(history, model)
    exact_check = OrderCheck(
        groups, model, real_time=True, hints=likely_orders(history, groups, model, short_budget)
    )
    verdict = exact_check.decide(short_budget)
    # The exact search could not get past an operation. Try the relaxations that keep the order of that operation's
    # process: they may settle an unknown verdict, or give a better counterexample.
    if exact_check.stuck is not None and (explain or verdict.valid == "unknown"):
        for relaxation in ties.relaxations(exact_check.stuck.process):
            if budget.seconds_left() <= 0:
                break
            if (relaxed_verdict := by_intervals(relaxation)).valid == "invalid":
                return relaxed_verdict
    if verdict.valid == "unknown" and budget.seconds_left() > 0:
        verdict = exact_check.decide(budget)
    verdict = replace(verdict, notes=concurrent_verdict.notes)
    return exact_check.explained(verdict, budget) if explain and verdict.valid == "invalid" else verdict
