"""The checks of the history: the workload's model under the name `linearizable`, and each checker under its own.

The workload `register` has a model and no checker; `bank` has only the checker `bank`. If the system gives each change
a revision number, the checker `revisions` is added although nothing has requested it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from splitbrain.checkers import Model, Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.plugins.user_checker import is_malfunction, is_own
from splitbrain.checkers.verdict import ConfirmationScope, Verdict
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.plan.components import Components
from splitbrain.harness.run.checks.base import Check, merged, unexamined
from splitbrain.harness.run.checks.guard import IS_MALFUNCTION, crashed, guarded
from splitbrain.harness.run.checks.history.final_state import LoadEnd, load_end_of, verdicts_by_anomaly
from splitbrain.harness.run.checks.history.linearizable import (
    check_model,
    check_of,
    checker_failure,
    judge_run,
)
from splitbrain.harness.run.checks.history.proofs import find_proof
from splitbrain.harness.store.recorder import Recorder

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "workload"  # results have this name only after a mistake outside the model and the checkers


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    return check_workload(run.ops, run.components, confirm=run.confirm, final_index=run.record.final_index)


def settle_acceptances(recorder: Recorder, components: Components) -> None:
    """Take each HTTP 202 as done if the history is valid that way; see `harness.store.acceptances`."""
    if recorder.acceptances is not None:
        recorder.choose_reading(is_done=merged(check_workload(recorder.ops, components)) == "valid")


def check_workload(
    ops: Sequence[Op],
    components: Components,
    *,
    confirm: ConfirmationScope = "none",
    final_index: int | None = None,
) -> tuple[Check, ...]:
    """Check the history against the workload's model and checkers. One that raises does not stop the others."""
    config = components.config
    fields = components.declarations
    load_end = load_end_of(ops, config, final_index)
    checks = []
    if components.model is not None:
        checks += guarded(
            "linearizable", partial(_check_model, ops, components.model, components, confirm, load_end)
        )
    for call in components.checkers:
        if call.name in components.requested:  # by the workload or the user
            check = check_with(
                ops,
                call,
                confirm=confirm,
                strict=config.strict,
                fields=fields,
                final_index=load_end.first_index,
            )
            checks.append(check)
        elif any(op.revision is not None for op in ops):  # the only unrequested checker is `revisions`
            check = check_with(ops, call, confirm=confirm, fields=fields)
            # Nobody asked for this check, so drop its text if it passed, or if an earlier check has found a violation.
            if check.valid == "valid" or merged(checks) == "invalid":
                check = replace(check, lines=(), brief=(), caveats={})
            checks.append(check)
    return tuple(checks)


def _check_model(
    ops: Sequence[Op], model: Model, components: Components, confirm: ConfirmationScope, load_end: LoadEnd
) -> list[Check]:
    check = check_model(
        ops,
        model,
        confirm=confirm,
        load_end_ns=load_end.time_ns,
        strict=components.config.strict,
        fields=components.declarations,
        time_limit_ns=load_end.time_limit_ns,
    )
    return [_with_refusals(check, ops)]


def _with_refusals(check: Check, ops: Sequence[Op]) -> Check:
    """Explain why a model has checked fewer operations than the run had: "15 operations (of 16; ...)"."""
    # A model leaves out failed operations, except a "mismatch": a compare-and-set that saw another value.
    refused = sum(op.type == "fail" and op.error != "mismatch" for op in ops)
    if not refused or not check.lines:
        return check
    total = sum(op.type == "invoke" and isinstance(op.process, int) for op in ops)
    if check.details.get("operations") != total - refused:  # the refusals do not explain the difference
        return check
    others = f"the other {refused} were" if refused > 1 else "the other one was"
    headline, *rest = check.lines
    return replace(check, lines=(f"{headline} (of {total}; {others} refused)", *rest))


def check_with(
    ops: Sequence[Op],
    call: CheckerCall,
    *,
    confirm: ConfirmationScope = "none",
    strict: bool = False,
    fields: Sequence[str] = (),
    final_index: int | None = None,
) -> Check:
    """Check the history with one checker, built in or user-defined.

    Args:
        ops: the history.
        call: the checker and its options.
        confirm: which keys a second, independent checker decides again.
        strict: whether the verdict is unknown if the checker ignores anything that was recorded.
        fields: the user's values of `--field`, which say what errors and results mean.
        final_index: where the reads after the last heal begin; None if there are none.
    """
    if final_index is None:
        final_index = len(ops)
    try:
        verdict, _ = judge_run(ops, call, confirm=confirm, strict=strict, fields=fields, doubts_pass=True)
        if is_own(call.name):  # the user's own checker
            check = check_of_verdict(ops, call.name, _completed_user_verdict(ops, call, verdict))
            if is_malfunction(verdict):
                return replace(check, details=check.details | {IS_MALFUNCTION: True})
            return check
        check = check_of_verdict(ops, call.name, verdict)
        if verdict.valid != "invalid" or not ops:
            return check
        first, *further = verdicts_by_anomaly(ops, call, verdict, final_index, fields)
        if first is not verdict:
            # Its anomaly was renamed, to say whether the load or the final state shows it. Report the new name.
            failure = checker_failure(ops, call.name, first)
            check = replace(check, failure=failure, details=check.details | {"anomaly": failure.anomaly})
        return _with_further(check, ops, further)
    except Exception as error:  # noqa: BLE001 - any exception in a checker makes the verdict unknown
        return crashed(call.name, error)


def _completed_user_verdict(ops: Sequence[Op], call: CheckerCall, verdict: Verdict) -> Verdict:
    """Add a proof to the verdict of a user's checker, and mask any credentials in its text."""
    cites_operations = verdict.proof or verdict.at
    if verdict.valid == "invalid" and verdict.evidence and not cites_operations:
        # The checker gave only text. Search for a few operations that produce its first message.
        verdict = replace(verdict, proof=find_proof(ops, call, verdict.evidence))
    return replace(
        verdict,
        evidence=tuple(map(mask, verdict.evidence)),
        reason=mask(verdict.reason),
        cause=verdict.cause and mask(verdict.cause),
    )


def _with_further(check: Check, ops: Sequence[Op], further: Sequence[Verdict]) -> Check:
    """Add what else is wrong with the history, which still counts if the user accepts the first anomaly as known."""
    failures = [checker_failure(ops, check.name, one) for one in further if one.valid == "invalid"]
    if failures:
        names = {"other_anomalies": [failure.anomaly for failure in failures]}
        check = replace(check, details=check.details | names, other_failures=tuple(failures))
    undecided = next((one for one in further if one.valid == "unknown"), None)
    if undecided is not None:
        # A part of the history could not be decided. Note that, so that the check becomes unknown, and not valid, if
        # the user accepts all the anomalies that were found.
        check = replace(check, unexamined=unexamined(check.name, str(undecided.cause), undecided.code))
    return check


def check_of_verdict(ops: Sequence[Op], name: str, verdict: Verdict) -> Check:
    """Like `check_of`, and locate the failure."""
    failure = None
    if verdict.valid == "invalid" and ops:
        failure = checker_failure(ops, name, verdict)
    return check_of(name, verdict, failure)
