"""The one judge of histories: `check`, runs, scenarios, live checks and shrinking all call `judge`.

Callers differ only in their budget and in how much is explained. A verdict is given only if it does not depend on an
assumption (`checkers.judge.trials`): first those of the model, then those of the reader.

An *assumption* is a guess about what a file means, a *reading* is the history that results from one set of guesses, and
a *trial* checks the history under another reading. A *target* is the model or checker that a history is checked with.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from splitbrain.checkers.budget import Budget, OverBudget, overtime
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.history import (
    CheckerCall,
    History,
    is_transaction,
    refusal,
)
from splitbrain.checkers.history.assumptions import Alternative, Assumption, notes_on
from splitbrain.checkers.history.synonyms import empty_as_absent
from splitbrain.checkers.history.values import show
from splitbrain.checkers.interpret.in_memory import interpreted
from splitbrain.checkers.interpret.keyed_values import KEYED, WHOLE_VALUES
from splitbrain.checkers.judge.advice import advice_on
from splitbrain.checkers.judge.choice import (
    Choice,
    Target,
    choose,
    choose_sequential,
    transaction_checker,
)
from splitbrain.checkers.judge.judgement import Judgement, limited_by_evidence
from splitbrain.checkers.judge.stored_verdict import compared_with_test
from splitbrain.checkers.judge.targets import SEQUENTIAL, Detail, Request, by_target, is_user_code
from splitbrain.checkers.judge.trials import Trial, settle
from splitbrain.checkers.models import MODELS, Model, Register
from splitbrain.checkers.models.validation import UserModel, as_recorded, validate_model
from splitbrain.checkers.plugins.code_gate import named_by
from splitbrain.checkers.plugins.own_code import is_place, made
from splitbrain.checkers.verdict import ConfirmationScope, Verdict, merge

if TYPE_CHECKING:
    from splitbrain.checkers.linear.commit_log import LoggedRequest

#: Secondary checkers, which a run's header lists beside those of its workload. Their verdict is reported only if they
#: do not pass and the others find no violation.
BESIDE = frozenset({"revisions"})
#: The anomalies of at most so many failing keys are named.
_CLASSIFIED_KEYS = 4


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
) -> Judgement:
    """Check the history with what the caller names, else with what its header names, else with what fits it.

    A `log` of committed requests settles indeterminate operations before the model is checked.

    Raises:
        AmbiguousHistoryError: the verdict depends on an assumption.
        HistoryError: the history cannot be checked so, or its header names code without `allow_code`.
        ValueError: an unknown model or checker.
    """
    model = loaded(model)
    request = Request(
        model, tuple(checkers), (budget or Budget()).started(), algorithm, detail, confirm, log=log
    )
    if detail == "verdict":
        request = request.brief()
    # A name that was given as a model may stand for a checker.
    if isinstance(model, str) and model not in MODELS:
        request = _as_checker(request, model, history)
    elif isinstance(model, str) and etcd.stands_for_checker(model, history):
        request = replace(request, model=None)
    is_requested = request.model is not None or bool(request.checkers)  # the header is then not used
    # Code that the caller names is trusted. Code that only a file's header names needs permission.
    may_load_code = allow_code or is_requested or not history.is_parsed
    with named_by(history.source, allow_code=may_load_code, trusts_own_runs=True):
        if not is_requested:
            model = loaded(history.model)
            request = replace(request, header_model=model)
        calls = request.checkers if is_requested else history.checkers
        # User code gets the events as they were recorded, and built-in checks get them interpreted.
        are_user_code = [is_user_code(target) for target in (model, *calls) if target is not None]
        recorded = _as_in_run(history) if any(are_user_code) or not history.is_parsed else None
        if recorded is None:
            history = as_recorded(history, model)
        else:
            request = replace(request, recorded=recorded)
            history = recorded if are_user_code and all(are_user_code) else interpreted(recorded)
        judged = replace(_under_every_reading(history, request), is_requested=is_requested)
    return _with_anomaly_names(judged, request.budget) if detail == "all" else judged


def _as_in_run(history: History) -> History | None:
    """Return the events as a splitbrain run recorded them, from memory or its file; None for other programs' files."""
    if not history.is_parsed:
        return history
    events = history.read_recorded() if history.read_recorded else None
    if events is None:
        return None
    recorded = history.with_lines(events)
    recorded.assumptions, recorded.notes = (), tuple(note for note in history.notes if note != KEYED)
    return recorded


def _under_every_reading(history: History, request: Request) -> Judgement:
    """Check the history, and test the assumptions of its reader."""
    judged = _judge_reading(history, request)
    # `KEYED` is the note that the reader split values of the form [key, value].
    if KEYED in history.notes and history.reinterpret and _has_crashed(judged):
        # The model may unpack [key, value] itself.
        whole = _reread(history, Alternative((WHOLE_VALUES,)))
        if not _has_crashed(other := _judge_reading(whole, request)):
            history, judged = whole, other
    if not history.names_processes and _needs_processes(judged):
        raise refusal(
            history,
            "this check needs the process of each operation, but no field identifies it; name that "
            "field with --field process=FIELD",
        )

    def recheck(alternative: Alternative) -> str:
        other = _reread(history, alternative)
        return _validity(_judge_reading(other, request.brief()), other)

    validity = _validity(judged, history)
    # A violation may be an artifact of clocks that disagree; signs of that are further assumptions.
    skew = history.find_skew(history) if history.find_skew and validity == "invalid" else ()
    trials = settle(history, (*history.assumptions, *skew), validity, recheck)
    return replace(judged, trials=(*trials, *judged.trials)).noting(notes_on(history.assumptions))


def _validity(judged: Judgement, history: History) -> str:
    """Return the combined verdict: valid, invalid or unknown. A pass on too little evidence counts as unknown."""
    return merge([limited_by_evidence(verdict, history) for verdict in judged.verdicts]).valid


def _has_crashed(judged: Judgement) -> bool:
    """Whether a user-defined model raised an exception before any algorithm could give a verdict."""
    first = judged.verdicts[0]
    return (
        isinstance(judged.model, UserModel) and first.valid == "unknown" and first.algorithm in {"", "none"}
    )


def _reread(history: History, alternative: Alternative) -> History:
    """Read the history again, with the ``--field`` and ``--order`` options of the alternative."""
    if history.reinterpret is None:  # it was pickled
        raise refusal(history, "the history cannot be read again")
    other = history.reinterpret(alternative.fields, alternative.order)
    other.initial, other.truncated = history.initial, history.truncated
    return other


def _judge_reading(history: History, request: Request) -> Judgement:
    """Check one reading of a history with all that applies to it."""
    model, checkers = request.model, request.checkers
    # The caller's checkers; or the header's, if the caller named nothing.
    calls = checkers or (() if model is not None else history.checkers)
    if not checkers and any(call.name in BESIDE for call in calls) and not history.has_revisions():
        # No response has a revision, for example because every read found an absent key.
        calls = tuple(call for call in calls if call.name not in BESIDE) or calls
    parts = [_judge_with_checker(history, call, request) for call in calls]
    if not parts and model is None and history.model is None:
        return _judge_with_choice(history, choose(history), request)
    # A model is checked if no checker ran, or if the header names one in addition to its checkers.
    if not parts or not (
        checkers or history.model is None or etcd.stands_for_checker(history.model, history)
    ):
        named: Any = request.header_model if model is None else model
        judged = _with_assumptions_tested(history, by_target(history, named, request), request)
        parts.insert(0, replace(judged, why=choose(history).why if model is None else ""))
    verdicts = [verdict for part in parts for verdict in part.verdicts]
    trials = tuple(trial for part in parts for trial in part.trials)
    return replace(parts[0], verdicts=verdicts if checkers else _verdicts_to_report(verdicts), trials=trials)


def _judge_with_checker(history: History, call: CheckerCall, request: Request) -> Judgement:
    """Check with one checker. ``sequential`` with a built-in model is treated as a check of that model."""
    model_name = call.options.get("model", "")
    if call.name != SEQUENTIAL or call.options.keys() - {"model"} or model_name not in ("", *MODELS):
        return _with_assumptions_tested(history, by_target(history, call, request), request)
    request = replace(request, is_sequential=True)
    if model := model_name or request.model:
        judged = _with_assumptions_tested(history, by_target(history, model, request), request)
    else:
        judged = _judge_with_choice(history, choose_sequential(history), request)
    return replace(judged, model=None, why="")  # callers would look for a linearization of the model


def _with_assumptions_tested(
    history: History, judged: Judgement, request: Request, chosen: Sequence[Assumption] = ()
) -> Judgement:
    """Test the assumptions of a model or checker: those of its choice, and the parts that it leaves out."""

    def recheck(alternative: Alternative) -> str:
        return _validity(by_target(history, alternative.target, request.brief()), history)

    trials = settle(history, (*chosen, *judged.unused), _validity(judged, history), recheck)
    unchecked = (trial.assumption for trial in trials if not trial.outcomes)
    return replace(judged, trials=(*judged.trials, *trials)).noting(notes_on(unchecked))


def _judge_with_choice(history: History, choice: Choice, request: Request) -> Judgement:
    """Check with what the evidence suggests."""
    # For a key-value store, a read of "" may be rewritten as a read of an absent key.
    as_read, history = history, empty_as_absent(history) if choice.target == "kv" else history
    judged = _with_initial_of_test(history, choice, _check_choice(history, choice, request), request)
    if history is not as_read:
        judged = _noting_convention(
            judged, "a read of the empty string", "was taken for an absent key", choice.target
        )
    judged = _with_assumptions_tested(history, judged, request, choice.assumptions)
    if request.detail == "all":
        judged = judged.noting(
            advice_on(history, choice.assumptions, limited_by_evidence(judged.verdicts[0], history), request)
        )
    if choice.test is None:
        return judged
    return replace(
        judged, verdicts=[compared_with_test(limited_by_evidence(judged.verdicts[0], history), choice.test)]
    )


def _noting_convention(
    judged: Judgement, subject: str, chosen: str, other: Target, outcome: str = ""
) -> Judgement:
    """Record for ``--explain`` that a convention was inferred from the history.

    `other` is the target that does not assume the convention, and `outcome` is its verdict, if it was tried.
    """
    alternative = Alternative(target=other)
    assumption = Assumption(subject, alternatives=(alternative,), chosen=chosen)
    return replace(
        judged, trials=(*judged.trials, Trial(assumption, {alternative.option: outcome} if outcome else {}))
    )


def _check_choice(history: History, choice: Choice, request: Request) -> Judgement:
    """Check with the chosen target, or with its other convention or its fallback where those apply."""
    judged = replace(by_target(history, choice.target, request), why=choice.why)
    verdict = judged.verdicts[0]
    if choice.convention is not None and verdict.valid != "valid":
        other = by_target(history, choice.convention, request)
        if other.verdicts[0].valid != "invalid":
            other = replace(other, why=choice.why.replace(str(choice.target), choice.convention, 1))
            chosen = f"was read as in {choice.convention}"
            return _noting_convention(
                other, "the result of each update", chosen, choice.target, verdict.valid
            )
    if choice.fallback is not None and verdict.valid == "unknown" and history.has_answer():
        other = by_target(history, choice.fallback, request)
        if other.verdicts[0].valid != "unknown":
            why = (
                f"model {choice.fallback} was used because the {verdict.checker} check was inconclusive "
                f"({verdict.cause})"
            )
            return replace(other, why=why)
    return judged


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
    from splitbrain.checkers.judge.hints import other_initial  # noqa: PLC0415 - only for these

    # A copy, so that the caller's history keeps its initial value.
    with_initial = history.with_lines(history.lines)
    with_initial.initial = other_initial(judged.history or history, judged.model)
    if with_initial.initial is None:
        return judged
    note = (
        f"assumed --initial {show(with_initial.initial, 40)}, because Knossos passed this run and no "
        "operation writes that value"
    )
    judged, chosen = (
        _check_choice(with_initial, choice, request).noting([note]),
        f"was taken to be {show(with_initial.initial, 40)}",
    )
    return _noting_convention(judged, "the initial value", chosen, choice.target, "invalid")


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
    names = (name for verdict in judged.verdicts for name in (verdict.checker, verdict.model))
    return any("session" in name or name.endswith(("causal", SEQUENTIAL)) for name in names)


def _as_checker(request: Request, name: str, history: History) -> Request:
    """If a name that is not a model is an isolation level or a checker, return a request for that check."""
    from splitbrain.checkers.judge.catalogue import CHECKERS  # noqa: PLC0415 - most histories need none of these
    from splitbrain.checkers.transactions.isolation import is_known_name, models_in  # noqa: PLC0415

    if request.checkers:
        return request
    has_transactions = any(is_transaction(op.value) for op in history.samples)
    if name == "linearizable" and not has_transactions:
        return replace(request, model=None)
    if all(map(is_known_name, models_in(name))) and (name != SEQUENTIAL or has_transactions):
        call = CheckerCall(transaction_checker(history), {"model": name})
    elif name in CHECKERS:
        call = CheckerCall(name)
    else:
        return request
    return replace(request, model=None, checkers=(call,))


def _verdicts_to_report(verdicts: Sequence[Verdict]) -> list[Verdict]:
    """Return the verdicts to report. That of a `BESIDE` checker is dropped if it passed or another is invalid.

    If that would leave nothing, all are returned.
    """
    others = [verdict for verdict in verdicts if verdict.checker not in BESIDE]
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
