"""The checks of a run's history, by the judge that `splitbrain check` uses."""

from __future__ import annotations

import traceback
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.checkers import Budget, History, HistoryError, Model, Op, Verdict
from splitbrain.checkers.history import AmbiguousHistoryError, CheckerCall
from splitbrain.checkers.judge.decision import judge
from splitbrain.checkers.judge.judgement import NOTHING_ANSWERED
from splitbrain.checkers.judge.targets import Detail
from splitbrain.checkers.linear.anomalies import CONFIGURATIONS_MAX, find_anomalies, with_names
from splitbrain.checkers.linear.commit_log import LoggedRequest
from splitbrain.checkers.verdict import ConfirmationScope
from splitbrain.checkers.verdict.drawing import abridged
from splitbrain.harness.verdict.checks import Check

CLASSIFIED_KEYS_MAX = 100


def details(verdict: Verdict) -> dict[str, Any]:
    """As JSON, with the counterexample's picture, which the page of a run draws."""
    drawn = {} if verdict.figure is None else {"figure": msgspec.to_builtins(abridged(verdict.figure))}
    return verdict.to_json() | drawn


def crashed(name: str, error: Exception) -> Check:
    """A checker died."""
    trace = traceback.format_exc(limit=-3).splitlines()
    return Check(name, "unknown", (f"the checker crashed: {error!r}", *trace))


def judge_run(
    ops: Sequence[Op],
    target: Model | CheckerCall,
    *,
    budget: Budget | None = None,
    detail: Detail = "counterexample",
    confirm: ConfirmationScope = "none",
    log: Sequence[LoggedRequest] | None = None,
) -> tuple[Verdict, History | None]:
    """Return the verdict, and the history as the model saw it. An ambiguous history is ``unknown``, and gives None.

    Raises:
        HistoryError: the history is malformed, or does not fit the model.
    """
    history = History.of(ops)
    model, calls = (None, [target]) if isinstance(target, CheckerCall) else (target, [])
    try:
        judged = judge(history, model, checkers=calls, budget=budget, detail=detail, confirm=confirm, log=log)
    except AmbiguousHistoryError as error:
        count = sum(op.type == "invoke" and type(op.process) is int for op in ops)
        checker, name = (target.name, "") if calls else ("linearizable", target.name)
        return Verdict(valid="unknown", checker=checker, model=name, operations=count, cause=str(error)), None
    return judged.verdict(history), judged.history


def check_model(
    ops: Sequence[Op],
    model: Model,
    *,
    of_user: bool = False,
    confirm: ConfirmationScope = "counterexample",
    load_end_ns: int | None = None,
) -> Check:
    """Check that the history is linearizable, and name the anomaly if it is not; see `find_anomalies`.

    Raises:
        HistoryError: it is none of this model's, and was recorded by a user's own test.
    """
    try:
        verdict, history = judge_run(ops, model, confirm=confirm)
    except HistoryError as error:
        if of_user:
            raise
        return crashed("linearizable", error)
    except Exception as error:  # noqa: BLE001 - whatever a checker dies of, the answer is unknown
        return crashed("linearizable", error)
    if verdict.cause == NOTHING_ANSWERED:  # the check `stats` explains that, with the remedy
        return Check("linearizable", verdict.valid, (), details(verdict))
    if verdict.valid != "invalid":
        return Check("linearizable", verdict.valid, tuple(verdict.lines()), details(verdict))
    from splitbrain.checkers.judge.hints import hints  # noqa: PLC0415 - slow to load

    verdict = replace(verdict, notes=(*verdict.notes, *hints(History.of(ops), None)))
    keys = verdict.failing_keys[:CLASSIFIED_KEYS_MAX] if verdict.keys > 1 else None
    anomalies = find_anomalies(
        history or ops, model, configurations=CONFIGURATIONS_MAX, load_end_ns=load_end_ns, keys=keys
    )
    named = {"anomaly": anomalies[0].name} if anomalies else {}
    return Check(
        "linearizable", "invalid", tuple(with_names(verdict, anomalies).lines()), details(verdict) | named
    )
