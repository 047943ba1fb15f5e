"""Checks a run's history against a model or a checker, and locates the `Failure` in an invalid history.

The verdict comes from `checkers.judge`, as for `splitbrain check`. A verdict's `figure` is the drawing of its
counterexample, with a box for each operation. `configurations` limits the states that the linearizability search
visits, and `confirm` selects which keys a second, independent checker decides again. `load_end_ns` is when the load
ended and the final reads began. An anomaly is the name of a kind of violation, such as "stale read".
"""

from __future__ import annotations

import traceback
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.checkers import Budget, History, HistoryError, Model, Op, Verdict
from splitbrain.checkers.history import AmbiguousHistoryError, CheckerCall, paired_places
from splitbrain.checkers.interpret.in_memory import with_declarations
from splitbrain.checkers.judge.decision import judge
from splitbrain.checkers.judge.targets import Detail
from splitbrain.checkers.linear.anomalies import (
    CONFIGURATIONS_MAX,
    Anomaly,
    classify_counterexample,
    find_anomalies,
    with_names,
)
from splitbrain.checkers.linear.commit_log import LoggedRequest
from splitbrain.checkers.verdict import ConfirmationScope
from splitbrain.checkers.verdict.drawing import abridged
from splitbrain.harness.config.declarations import declared_mapping
from splitbrain.harness.record.failure import Failure
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.signature import anomaly_of

CLASSIFIED_KEYS_MAX = 100  # failing or undecided keys that are searched for an anomaly


def details(verdict: Verdict) -> dict[str, Any]:
    """Return a verdict as JSON, with its figure for the HTML report, and the anomaly that identifies the failure."""
    drawn = {} if verdict.figure is None else {"figure": msgspec.to_builtins(abridged(verdict.figure))}
    named = [
        name for name in verdict.named_anomalies if name in verdict.anomalies and verdict.valid == "invalid"
    ]
    return verdict.to_json() | drawn | ({"anomaly": named[0]} if named else {})


def crashed(name: str, error: Exception) -> Check:
    """Return the check for a checker that raised. Call this inside the `except` block, which has the traceback."""
    trace = traceback.format_exc(limit=-3).splitlines()
    return Check(name, "unknown", (f"the checker crashed: {error!r}", *trace), code="checker-error")


def judge_run(
    ops: Sequence[Op],
    target: Model | CheckerCall,
    *,
    budget: Budget | None = None,
    detail: Detail = "counterexample",
    confirm: ConfirmationScope = "none",
    log: Sequence[LoggedRequest] | None = None,
    strict: bool = False,
    fields: Sequence[str] = (),
) -> tuple[Verdict, History | None]:
    """Return the verdict, and the history as the model saw it. An ambiguous history is ``unknown``, and gives None.

    Raises:
        HistoryError: the history is malformed, or does not fit the model.
    """
    history = with_declarations(History.of(ops), declared_mapping(fields))
    model, calls = (None, [target]) if isinstance(target, CheckerCall) else (target, [])
    try:
        judged = judge(
            history,
            model,
            checkers=calls,
            budget=budget,
            detail=detail,
            confirm=confirm,
            log=log,
            strict=strict,
        )
    except AmbiguousHistoryError as error:
        count = sum(op.type == "invoke" and type(op.process) is int for op in ops)
        checker, name = (target.name, "") if calls else ("linearizable", target.name)
        return Verdict(
            valid="unknown",
            code="ambiguous-history",
            checker=checker,
            model=name,
            operations=count,
            cause=str(error),
        ), None
    return judged.verdict(history), judged.history


def check_model(
    ops: Sequence[Op],
    model: Model,
    *,
    of_user: bool = False,
    confirm: ConfirmationScope = "counterexample",
    load_end_ns: int | None = None,
    strict: bool = False,
    fields: Sequence[str] = (),
) -> Check:
    """Check that the history is linearizable, and name the anomaly if it is not; see `find_anomalies`.

    Raises:
        HistoryError: the history does not fit the model, and `of_user` says that a user's test recorded it.
    """
    try:
        verdict, history = judge_run(ops, model, confirm=confirm, strict=strict, fields=fields)
    except HistoryError as error:
        if of_user:
            raise
        return crashed("linearizable", error)
    except Exception as error:  # noqa: BLE001 - any exception in a checker makes the verdict unknown
        return crashed("linearizable", error)
    if verdict.code == "no-success":  # the check `stats` explains that, with the remedy
        return Check("linearizable", verdict.valid, (), details(verdict))
    if verdict.valid != "invalid":
        unchecked = tuple(part.note() for part in verdict.unchecked if verdict.valid == "valid")
        return Check(
            "linearizable", verdict.valid, tuple(verdict.lines()), details(verdict), unchecked=unchecked
        )
    from splitbrain.checkers.judge.hints import hints  # noqa: PLC0415 - slow to load

    # The history is invalid. Add hints at possible causes, then find and name the first violation.
    cause_hints = tuple(hints(History.of(ops), None))
    verdict = replace(verdict, notes=(*verdict.notes, *cause_hints))
    failures, anomalies = model_failures(
        ops, history or History.of(ops), model, verdict, CONFIGURATIONS_MAX, load_end_ns
    )
    if not failures:  # no anomaly could be named
        failure = replace(checker_failure(ops, "linearizable", verdict), what=model.name)
        return Check("linearizable", "invalid", tuple(verdict.lines()), details(verdict), failure=failure)
    # Keep the place and the anomaly of that violation, and take its proof from a counterexample that shows it.
    verdict = _with_evidence_for(failures[0], verdict, ops, model, confirm)
    from_counterexample = checker_failure(ops, "linearizable", verdict)
    failure = replace(
        failures[0],
        operations=from_counterexample.operations,
        cause_ns=from_counterexample.cause_ns,
        reason=from_counterexample.reason,
    )
    lines = tuple(with_names(verdict, anomalies).lines())
    return Check(
        "linearizable",
        verdict.valid,
        lines,
        details(verdict) | {"anomaly": failure.anomaly},
        failure=failure,
        hints=cause_hints,
    )


def model_failures(
    ops: Sequence[Op],
    history: History,
    model: Model,
    verdict: Verdict,
    configurations: int,
    load_end_ns: int | None,
) -> tuple[tuple[Failure, ...], list[Anomaly]]:
    """Return the first violation of each key that has the most severe anomaly, and the anomalies of all keys.

    The judge's fast algorithms do not find the first violation of a key, so the suspect keys are searched. If that
    takes too many configurations, the counterexample is classified instead.
    """
    if verdict.valid == "valid":
        return (), []
    # None searches the whole history.
    keys = (*verdict.failing_keys, *verdict.unknown_keys)[:CLASSIFIED_KEYS_MAX] if verdict.keys > 1 else None
    anomalies = find_anomalies(
        history, model, configurations=configurations, load_end_ns=load_end_ns, keys=keys
    )
    if not anomalies and verdict.valid == "invalid":
        if verdict.figure is None:
            verdict, _ = judge_run(ops, model, budget=Budget(configurations=configurations))
        anomalies = classify_counterexample(verdict, history, model, load_end_ns)
    failures = tuple(
        Failure(
            None if anomaly.key is None else ops[anomaly.index].key,
            anomaly.index,
            ops[anomaly.index].time_ns,
            model.name,
            anomaly.name,
            "linearizable",
        )
        for anomaly in anomalies
        if anomaly.name == anomalies[0].name
    )
    return failures, anomalies


def _with_evidence_for(
    failure: Failure, verdict: Verdict, ops: Sequence[Op], model: Model, confirm: ConfirmationScope
) -> Verdict:
    """Return the verdict with a counterexample for this failure.

    The verdict's own counterexample may show a later violation, or another key. In that case the operations on the
    failure's key that began before the failure are checked again.
    """
    boxes = verdict.figure.boxes if verdict.figure else ()
    if _invocation(ops, failure.index) in (box.index for box in boxes):
        return verdict
    indexes = sorted(
        index
        for start, end in paired_places(History.of(ops))
        if start < failure.index and (failure.key is None or ops[start].key == ops[failure.index].key)
        for index in (start, end)
        if index is not None
    )
    prefix_verdict, _ = judge_run(
        [ops[index] for index in indexes], model, confirm="none" if confirm == "none" else "counterexample"
    )
    if prefix_verdict.valid != "invalid":
        # Keep the original evidence, unless two checkers contradicted each other, which must be reported.
        return prefix_verdict if prefix_verdict.has_disagreement else verdict
    return replace(verdict, evidence=prefix_verdict.evidence, figure=prefix_verdict.figure)


def checker_failure(ops: Sequence[Op], name: str, verdict: Verdict) -> Failure:
    """Return the failure that an invalid verdict shows. If it names no operation, it is at the end of the history."""
    boxes = verdict.figure.boxes if verdict.figure else ()
    # Use the best that the verdict has: its proof, the operations in its figure, or the first completion that reveals a
    # violation (`verdict.at`).
    cited_indexes = (*verdict.proof,) or (*(box.index for box in boxes),) or verdict.at[:1]
    operations = sorted({_invocation(ops, index) for index in cited_indexes if 0 <= index < len(ops)})
    completions = [ops[_completion(ops, index)] for index in operations]
    # The symptom is a completion: preferably one that the verdict points at, then a definite one, then the latest.
    symptom = max(
        completions, key=lambda op: (op.index in verdict.at, op.type != "info", op.index), default=ops[-1]
    )
    reasons = (
        verdict.reason,
        verdict.figure.summary if verdict.figure else "",
        *verdict.evidence,
        verdict.cause,
    )
    return Failure(
        key=symptom.key if completions else None,
        index=symptom.index,
        time_ns=symptom.time_ns,
        what=name,
        anomaly=anomaly_of(Check(name, "invalid", tuple(verdict.lines()[:1]), details(verdict))),
        check=name,
        operations=tuple(operations),
        cause_ns=ops[operations[0]].time_ns if operations else None,
        reason=next(filter(None, reasons), "")
        .strip()
        .partition("\n")[0],  # line 1 of the first non-empty text
    )


def _invocation(ops: Sequence[Op], index: int) -> int:
    """Return the index of the invocation that belongs to this event."""
    process = ops[index].process
    return next(
        (at for at in range(index, -1, -1) if (ops[at].process, ops[at].type) == (process, "invoke")), index
    )


def _completion(ops: Sequence[Op], index: int) -> int:
    """Return the index of this invocation's completion, or its own if there is none."""
    return next((at for at in range(index + 1, len(ops)) if ops[at].process == ops[index].process), index)
