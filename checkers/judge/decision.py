"""The one judge of histories: `check`, runs, scenarios, live checks and shrinking all call `judge`.

    select    select(request, history)           -> a Choice for each model and checker
    decide    decide(history, choices, request)  -> Judgement

A verdict is given only if it does not depend on a meaning that the user has left open (`checkers.judge.doubts`).
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from splitbrain.checkers.budget import Budget, OverBudget, overtime
from splitbrain.checkers.history import (
    CheckerCall,
    History,
    refusal,
)
from splitbrain.checkers.history.assumptions import (
    Alternative,
    Assumption,
    Doubt,
    field_options,
    notes_on,
    option_of,
)
from splitbrain.checkers.history.synonyms import empty_as_absent
from splitbrain.checkers.history.values import show
from splitbrain.checkers.interpret.in_memory import interpreted, with_declarations
from splitbrain.checkers.interpret.nans import doubts_on_nans
from splitbrain.checkers.interpret.options import mapping_of
from splitbrain.checkers.interpret.statements import GROUPED_NOTE, with_transactions
from splitbrain.checkers.judge.advice import advice_on, notes_on_missed_commits, notes_on_shared_revision
from splitbrain.checkers.judge.choice import (
    Choice,
)
from splitbrain.checkers.judge.cut_line import doubts_on_cut
from splitbrain.checkers.judge.doubts import Inquiry, Outcome, question
from splitbrain.checkers.judge.errors import ErrorCounts, doubts_on_bare_failures, doubts_on_sentinels
from splitbrain.checkers.judge.judgement import Judgement, limited_by_evidence
from splitbrain.checkers.judge.leniency import doubts_on_revisions
from splitbrain.checkers.judge.selection import SECONDARY_CHECKERS, resolve_name, select, takes_transactions
from splitbrain.checkers.judge.stored_verdict import compared_with_test, stored_verdicts
from splitbrain.checkers.judge.strength import with_strength
from splitbrain.checkers.judge.targets import (
    SEQUENTIAL,
    Detail,
    Request,
    by_target,
    checks_revisions,
    is_user_code,
)
from splitbrain.checkers.judge.trials import Trial, require_certainty
from splitbrain.checkers.models import Model, Register
from splitbrain.checkers.models.validation import UserModel, as_recorded, terms_of, validate_model
from splitbrain.checkers.plugins.code_gate import named_by
from splitbrain.checkers.plugins.own_code import is_place, made
from splitbrain.checkers.verdict import ConfirmationScope, Verdict, merge

if TYPE_CHECKING:
    from splitbrain.checkers.linear.commit_log import LoggedRequest

#: The anomalies of at most so many failing keys are named.
_CLASSIFIED_KEYS = 4
#: The checkers of logs and watches find these by comparing an operation with the one before it in its process.
_ANOMALIES_OF_ONE_CLIENT = frozenset({"poll-skip", "nonmonotonic-poll", "nonmonotonic-send", "not-resumed"})


def judge(  # noqa: PLR0913 - all but two are keyword-only
    history: History,
    model: str | Model | None = None,
    *,
    checkers: Sequence[CheckerCall] = (),
    budget: Budget | None = None,
    algorithm: str = "auto",
    allow_code: bool = False,
    detail: Detail = "all",
    confirm: ConfirmationScope = "counterexample",
    log: Sequence[LoggedRequest] | None = None,
    strict: bool = False,
    is_run: bool = False,
    doubts_pass: bool = True,
) -> Judgement:
    """Check the history with what the caller names, else with what its header names, else with what fits it.

    A `log` of committed requests settles indeterminate operations before the model is checked. `is_run` and
    `doubts_pass` are described in `Request`; a caller that only seeks violations switches the latter off.

    Raises:
        AmbiguousHistoryError: the verdict depends on an assumption; with `strict`, a pass has any, or unchecked data.
        HistoryError: the history cannot be checked so, or its header names code without `allow_code`.
        ValueError: an unknown model or checker.
    """
    model = loaded(model)
    if budget is None:
        budget = Budget()
    request = Request(
        model=model,
        checkers=tuple(checkers),
        budget=budget.started(),
        algorithm=algorithm,
        detail=detail,
        confirm=confirm,
        log=log,
        is_strict=strict,
        is_run=is_run,
        doubts_pass=doubts_pass,
    )
    if detail == "verdict":
        request = request.brief()
    request = resolve_name(request, history)
    is_requested = request.model is not None or bool(request.checkers)  # the header is then not used
    if stored := stored_verdicts(history.source):
        # A run has tested its own pass, with what its adapter declares, and its verdict counts here too.
        has_question = any(verdict.code == "ambiguous-history" for verdict in stored)
        request = replace(
            request, is_run=True, doubts_pass=doubts_pass and (is_requested or strict or has_question)
        )
    # Code that the caller names is trusted. Code that only a file's header names needs permission.
    may_load_code = allow_code or is_requested or not history.is_parsed
    with named_by(history.source, allow_code=may_load_code, trusts_own_runs=True):
        if is_requested:
            calls = request.checkers
        else:
            model = loaded(history.model)
            request = replace(request, header_model=model)
            calls = history.checkers

        # User code gets the events as they were recorded, and built-in checks get them interpreted.
        are_user_code = [is_user_code(target) for target in (model, *calls) if target is not None]
        has_user_code = any(are_user_code)
        is_recorded = not history.origin.is_interpreted and (has_user_code or not history.is_parsed)
        if is_recorded:
            request = replace(request, recorded=history)
        if history.origin.is_interpreted:
            history = as_recorded(history, model)
        elif not has_user_code or not all(are_user_code):
            history = interpreted(history)

        targets: list[str | Model | CheckerCall] = list(calls)
        target_model = request.model or request.header_model
        if target_model is not None:
            targets.insert(0, target_model)
        history, judged = _with_statements(history, targets, request)
        judged = replace(judged, is_requested=is_requested)

    # The verdict is known. Say what it leaves unchecked, and how much a pass has shown.
    is_pass = _validity(judged, history) == "valid"
    judged = _with_unchecked(judged, history, request)
    if is_pass and detail != "verdict":
        judged = with_strength(judged, history)
        if not is_recorded and not calls:
            judged = judged.noting(notes_on_shared_revision(history, judged.model))
    if is_pass and strict:
        guesses = [
            trial for trial in judged.trials if not (isinstance(trial.assumption, Doubt) and trial.outcomes)
        ]
        require_certainty(history, judged.verdicts[0].unchecked, guesses)
    if detail == "all":
        return _with_anomaly_names(judged, request.budget)
    return judged


def _with_statements(
    history: History, targets: Sequence[str | Model | CheckerCall], request: Request
) -> tuple[History, Judgement]:
    """Check the history with its statements grouped into transactions, unless a target takes them one by one."""
    field = history.origin.statement_field
    grouped = history
    if all(map(takes_transactions, targets)):
        grouped = with_transactions(history)
    elif field and with_transactions(history) is not history:
        raise refusal(
            history,
            f'the field "{field}" describes statements of transactions, which this check takes one by one: give '
            f"--model kv or an isolation level, or {field_options([f'ignore={field}'])}",
        )
    judged = _checked(grouped, request)
    if grouped is not history:
        judged = replace(judged, history=judged.history or grouped)
        if "txn" in grouped.client_fs():  # else the statements were only renamed
            judged = judged.noting([GROUPED_NOTE])
    return grouped, judged


def _checked(history: History, request: Request) -> Judgement:
    """Select the checks, run them, and add what the reader has ignored."""
    choices = select(request, history)
    judged = decide(history, choices, request)
    if not history.names_processes and _needs_processes(judged):
        raise refusal(
            history,
            "this check needs the process of each operation, but no field identifies it; name that "
            "field with --field process=FIELD",
        )
    guesses = [guess for guess in history.assumptions if not isinstance(guess, Doubt)]
    first, *others = judged.verdicts
    if first.valid == "invalid" and (warning := _warning_on_times(history, choices[0].target)):
        judged = replace(judged, verdicts=[replace(first, evidence=(warning, *first.evidence)), *others])
    trials = (*(Trial(guess, {}) for guess in guesses), *judged.trials)
    return replace(judged, trials=trials).noting(notes_on(guesses))


def _warning_on_times(history: History, model: object) -> str:
    """Return a warning if the model reads times, and they lie so close that their unit may be wrong; else ""."""
    details_read = getattr(model, "details_read", ())  # only a user's model has these
    if not history.timed or {"call_ns", "ret_ns"}.isdisjoint(details_read):
        return ""
    times = [op.time_ns for op in history.lines]
    span_ns = max(times) - min(times)
    if span_ns >= 10**9:
        return ""
    return (
        f"the model reads times, and this history lasts only {span_ns} ns. Whole numbers without a unit count as "
        "nanoseconds; if yours have another unit, this violation may not be real (docs/own-model.md#expiry)"
    )


def _with_unchecked(judged: Judgement, history: History, request: Request) -> Judgement:
    """Put the counts of unchecked data and of errors beside the first verdict."""
    first, *others = judged.verdicts
    errors = ErrorCounts.of(history)
    unchecked = list(judged.unchecked)
    for part in errors.parts(first.model, is_run=request.is_run):
        # A strict check asks what the error of a read means, even if the pass holds under both meanings.
        if request.is_strict or part.part != "reasons" or not judged.has_settled("absent"):
            unchecked.append(part)
    judged = replace(judged, verdicts=[first.with_unchecked(unchecked), *others])
    return judged if first.valid == "invalid" else judged.noting(errors.notes())


def _validity(judged: Judgement, history: History) -> str:
    """Return the combined verdict: valid, invalid or unknown. A pass on too little evidence counts as unknown."""
    return merge([limited_by_evidence(verdict, history) for verdict in judged.verdicts]).valid


def _declared(history: History, fields: Sequence[str], target: object) -> History:
    """Return the same events under further declarations: ``assume=``, ``absent=`` and ``mismatch=``."""
    if not fields:
        return history
    mapping, statements = mapping_of(fields, terms_of(target)), history.origin.ungrouped
    if statements is None:
        return with_declarations(history, mapping)
    return with_transactions(with_declarations(statements, mapping))


def decide(history: History, choices: Sequence[Choice], request: Request) -> Judgement:
    """Run the selected checks on a history, and test their verdict under the meanings that it leaves open.

    Raises:
        AmbiguousHistoryError: the verdict depends on one of those.
    """
    if any(checks_revisions(choice.target) for choice in choices):
        request = replace(request, checks_revisions=True)
    parts = [_decide_one(history, choice, request) for choice in choices]
    validity = merge(limited_by_evidence(part.verdicts[0], history) for part in parts).valid
    questions = []
    for number, choice in enumerate(choices):
        if parts[number].verdicts[0].valid == validity != "unknown":
            parts[number], unsettled = _with_doubts_tested(history, parts[number], choice, request)
            questions.append(unsettled)
    # A pass needs every check, but one certain violation is enough.
    if any(questions) and (validity == "valid" or all(questions)):
        raise question(history, validity, [trial for unsettled in questions for trial in unsettled])

    verdicts = [verdict for part in parts for verdict in part.verdicts]
    return replace(
        parts[0],
        verdicts=verdicts if request.checkers else _verdicts_to_report(verdicts),
        trials=tuple(trial for part in parts for trial in part.trials),
        unchecked=dict(item for part in parts for item in part.unchecked.items()),
    )


def _doubts(history: History, judged: Judgement, request: Request) -> Iterator[Doubt]:
    """Yield the doubts about the verdict of one model or checker."""
    yield from judged.doubts
    yield from (guess for guess in history.assumptions if isinstance(guess, Doubt))
    yield from doubts_on_nans(history)
    if judged.verdicts[0].valid == "valid":
        yield from judged.unchecked.values()
        errors = ErrorCounts.of(history)
        yield from errors.doubts_on_answers()
        if not request.is_run:
            yield from errors.doubts_on_lost_results()
            yield from doubts_on_bare_failures(history)
        return
    yield from doubts_on_cut(history, judged.verdicts[0])
    # The events of splitbrain and of Jepsen have null for an absent value, and a user's model has its own ideas.
    defines_null = history.bare_mismatch or history.model or history.checkers or not history.is_parsed
    if (history.origin.has_whole_operations or not defines_null) and terms_of(judged.model) is None:
        yield from doubts_on_sentinels(history, judged.verdicts[0].model)


def _with_doubts_tested(
    history: History, judged: Judgement, choice: Choice, request: Request
) -> tuple[Judgement, list[Trial]]:
    """Return the judgement without the unchecked data that a trial has checked, and the doubts that remain."""
    validity = judged.verdicts[0].valid
    if validity == "valid" and not request.doubts_pass:
        return judged, []
    if validity == "valid" and not request.checks_revisions:
        revisions = doubts_on_revisions(judged.history or history, judged.model)
        judged = replace(judged, doubts=(*judged.doubts, *revisions))
    guesses: dict[str, Assumption] = {}  # those that only a check under another meaning has made, by subject

    def recheck(meaning: Alternative) -> Outcome:
        trial_choice = choice
        if meaning.target is not None:
            is_sequential = choice.is_sequential and not isinstance(meaning.target, CheckerCall)
            trial_choice = Choice(meaning.target, "", is_named=True, is_sequential=is_sequential)
        trial_request = request.brief()
        if request.recorded is not None and is_user_code(trial_choice.target):
            recorded = _declared(request.recorded, meaning.fields, trial_choice.target)
            trial_request = replace(trial_request, recorded=recorded)
        other = _declared(history, meaning.fields, trial_choice.target)
        if meaning.target is not None:
            other = _as_checked(other, choice)
        if meaning.order == "time":
            other = other.with_lines(sorted(other.lines, key=lambda op: op.time_ns))
            other.timed = True
            other.assumptions = tuple(one for one in other.assumptions if not _is_about_order(one))
        if meaning.rewrite is not None:
            other = meaning.rewrite(other)
        trial = _decide_one(other, trial_choice, trial_request)
        guesses.update((one.subject, one) for one in other.assumptions if not isinstance(one, Doubt))
        return Outcome(trial.verdicts[0].valid, list(_doubts(other, trial, request)))

    inquiry = Inquiry(validity, recheck)
    rivals = [rival for rival in choice.assumptions if isinstance(rival, Doubt)]
    doubts = [*rivals, *_doubts(history, judged, request)]
    inquiry.test(doubts)

    for known in history.assumptions:
        guesses.pop(known.subject, None)
    # Those about the other verdict were not tried, and stay assumptions.
    untried = [doubt for doubt in (*rivals, *history.assumptions) if isinstance(doubt, Doubt)]
    untried = [doubt for doubt in untried if validity not in doubt.overturns]
    trials = (*judged.trials, *(Trial(guess, {}) for guess in (*guesses.values(), *untried)))
    unchecked = {
        part: doubt for part, doubt in judged.unchecked.items() if doubt.topic not in inquiry.settled
    }
    judged = replace(judged, trials=(*trials, *inquiry.settled.values()), unchecked=unchecked)
    return judged.noting(notes_on(guesses.values())), list(inquiry.unsettled.values())


def _is_about_order(assumption: Assumption) -> bool:
    return any(alternative.order for alternative in assumption.alternatives)


def _as_checked(history: History, choice: Choice) -> History:
    """Return the history with the convention for absent keys that goes with this choice."""
    if choice.target == "kv" and (choice.test is not None or not choice.is_named):
        return empty_as_absent(history)
    return history


def _decide_one(history: History, choice: Choice, request: Request) -> Judgement:
    request = replace(request, is_sequential=choice.is_sequential, is_named=choice.is_named)
    as_read = history
    history = _as_checked(history, choice)
    judged = _with_initial_of_test(history, choice, _check_choice(history, choice, request), request)
    judged = judged.noting(notes_on(trial.assumption for trial in judged.trials))
    if history is not as_read:
        remedy = "--field 'absent=\"\"'"
        empty = Assumption("a read of the empty string", remedy=remedy, chosen="was taken for an absent key")
        judged = _noting_convention(judged, empty, choice)
    if choice.is_sequential:  # callers would look for a linearization of the model
        judged = replace(judged, model=None, why="")
    if request.detail == "all":
        judged = judged.noting(
            advice_on(history, choice.assumptions, limited_by_evidence(judged.verdicts[0], history), request)
        )
        judged = judged.noting(notes_on_missed_commits(history, judged.verdicts[0], request))
    if choice.test is None:
        return judged
    return replace(
        judged, verdicts=[compared_with_test(limited_by_evidence(judged.verdicts[0], history), choice.test)]
    )


def _noting_convention(
    judged: Judgement, assumption: Assumption, choice: Choice, outcome: str | None = None
) -> Judgement:
    """Record that a convention was inferred. `outcome` is the verdict of the choice without it, if that was tried."""
    alternative = Alternative(target=choice.target)
    assumption = msgspec.structs.replace(assumption, alternatives=(alternative,))
    return replace(
        judged,
        trials=(*judged.trials, Trial(assumption, {} if outcome is None else {alternative.option: outcome})),
    )


def _check_choice(history: History, choice: Choice, request: Request) -> Judgement:
    """Check with the chosen target, or with its other convention or its fallback where those apply."""
    judged = replace(by_target(history, choice.target, request), why=choice.why)
    verdict = judged.verdicts[0]
    if choice.convention is not None and verdict.valid != "valid":
        other = _check_choice(history, choice.convention, request)
        if other.verdicts[0].valid != "invalid" or _holds_longer(other.verdicts[0], verdict):
            target = choice.convention.target
            results = Assumption(
                "the result of each update", remedy=option_of(target), chosen=f"was read as in {target}"
            )
            return _noting_convention(other, results, choice, verdict.valid)
    if choice.fallback is not None and verdict.valid == "unknown" and history.has_answer():
        other = by_target(history, choice.fallback, request)
        if other.verdicts[0].valid != "unknown":
            why = (
                f"model {choice.fallback} was used because the {verdict.checker} check was inconclusive "
                f"({verdict.cause})"
            )
            return replace(other, why=why)
    return judged


def _holds_longer(verdict: Verdict, other: Verdict) -> bool:
    """Whether both are violations, and that of the first comes later in the history."""
    if verdict.failing_index is None or other.failing_index is None:
        return False
    return verdict.failing_index > other.failing_index


def _with_initial_of_test(history: History, choice: Choice, judged: Judgement, request: Request) -> Judgement:
    """Check again with an inferred initial value, if Knossos passed the run; Jepsen does not store that value."""
    test = choice.test
    if (
        judged.verdicts[0].valid != "invalid"
        or not isinstance(judged.model, Register)
        or history.initial is not None
    ):
        return judged
    if test is None or not test.reports("knossos.model") or test.recorded()[0] != "valid":
        return judged
    from splitbrain.checkers.judge.hints import initial_candidate  # noqa: PLC0415 - only for these

    # A copy, so that the caller's history keeps its initial value.
    with_initial = history.with_lines(history.lines)
    with_initial.initial = initial_candidate(judged.history or history, judged.model)
    if with_initial.initial is None:
        return judged
    other = _check_choice(with_initial, choice, request)
    if other.verdicts[0].valid == "invalid":
        return judged
    shown = show(with_initial.initial, 40)
    note = f"assumed --initial {shown}, because Knossos passed this run and that value is read before any write of it"
    initial = Assumption(
        "the initial value", remedy=f"--initial {shlex.quote(shown)}", chosen=f"was taken to be {shown}"
    )
    return _noting_convention(other.noting([note]), initial, choice, "invalid")


def _with_anomaly_names(judged: Judgement, budget: Budget) -> Judgement:
    """Name the anomalies of the first keys that violate a built-in model; a user's model is not run again."""
    model, history = judged.model, judged.history
    first, *others = judged.verdicts
    if model is None or history is None or (first.valid, first.checker) != ("invalid", "linearizable"):
        return judged
    keys = first.failing_keys[:_CLASSIFIED_KEYS] if first.keys > 1 else None
    if isinstance(model, UserModel):
        return judged
    from splitbrain.checkers.linear import anomalies  # noqa: PLC0415 - only for invalid histories

    try:
        with overtime(budget):
            named_anomalies = anomalies.anomalies_of(first, history, model, keys)
    except OverBudget:
        return judged
    return replace(judged, verdicts=[anomalies.with_names(first, named_anomalies), *others])


def _needs_processes(judged: Judgement) -> bool:
    """Whether a verdict rests on the order of each client's operations, rather than on real time."""
    anomalies = {
        name for verdict in judged.verdicts if verdict.valid == "invalid" for name in verdict.anomalies
    }
    if anomalies and anomalies <= _ANOMALIES_OF_ONE_CLIENT:
        return True
    names = (name for verdict in judged.verdicts for name in (verdict.checker, verdict.model))
    return any("session" in name or name.endswith(("causal", SEQUENTIAL)) for name in names)


def _verdicts_to_report(verdicts: Sequence[Verdict]) -> list[Verdict]:
    """Return the verdicts to report. That of a secondary checker is dropped if it passed or another is invalid.

    If that would leave nothing, all are returned.
    """
    others = [verdict for verdict in verdicts if verdict.checker not in SECONDARY_CHECKERS]
    if others and merge(others).valid == "invalid":
        return others
    return [verdict for verdict in verdicts if verdict in others or verdict.valid != "valid"] or [*verdicts]


def loaded(model: str | Model | None) -> str | Model | None:
    """Load and validate a user-defined model; return the name of any other as it is."""
    if isinstance(model, str):
        return own_model(model) if is_place(model) else model
    return None if model is None else validate_model(model)


def own_model(place: str) -> Model:
    """Load the user's model at FILE.py:CLASS: an object, or a class that can be called without arguments.

    Raises:
        ValueError: there is no such model. The message names the import spec, the problem and the remedy.
    """
    model = made("--model", place, "docs/own-model.md")
    try:
        return validate_model(model)
    except Exception as error:
        raise ValueError(
            f"--model {place}: {type(error).__name__}: {error}; give a class without arguments in its "
            "constructor; see docs/own-model.md"
        ) from error
