"""Checks a history with one model or checker. The judge calls the algorithms only here."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Literal, cast

from msgspec import structs

from splitbrain.checkers.budget import OUT_OF_MEMORY, Budget
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.history import (
    DELETE_RANGE,
    READS,
    SCAN,
    CheckerCall,
    CheckerCallError,
    History,
    HistoryError,
    Op,
    refusal,
    step_name,
)
from splitbrain.checkers.history.assumptions import assume_option, option_of
from splitbrain.checkers.history.calls import FORM_CAVEAT, calls_of
from splitbrain.checkers.history.initial_rows import InitialRows, with_rows_written
from splitbrain.checkers.history.scans import ATOMIC, NON_ATOMIC, as_scans
from splitbrain.checkers.history.summaries import own_results
from splitbrain.checkers.history.synonyms import REMOVALS, in_terms_of
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.judge.initial_objects import by_initial_value
from splitbrain.checkers.judge.judgement import Judgement
from splitbrain.checkers.judge.leniency import (
    REVISIONS,
    as_rejections,
    doubtful_flags,
    excused_parts,
    flag_message,
    unchecked_atomicity,
    unchecked_revisions,
)
from splitbrain.checkers.judge.results import possible_refusals, with_plain_results, with_unwrapped_results
from splitbrain.checkers.judge.trials import Trial
from splitbrain.checkers.judge.usage import (
    assumption_on,
    assumptions_on_nulls,
    models_checking,
    only_acknowledged,
    unchecked_new_values,
    unchecked_parts,
)
from splitbrain.checkers.linear import check_linearizable, scans
from splitbrain.checkers.models import Model, details_of, model_by_name, uses_of
from splitbrain.checkers.models.effects import Use
from splitbrain.checkers.models.registers import REPORTING_KV, Register, ReportingKv, StringKv
from splitbrain.checkers.models.revisions import REVISION_MODELS
from splitbrain.checkers.models.validation import UserModel, terms_of
from splitbrain.checkers.plugins.user_checker import CheckerObject, is_own
from splitbrain.checkers.verdict import ConfirmationScope, Verdict

if TYPE_CHECKING:
    from splitbrain.checkers.history.assumptions import Assumption
    from splitbrain.checkers.linear.commit_log import LoggedRequest
    from splitbrain.checkers.verdict.unchecked import Unchecked

#: The one checker that can be combined with a model.
SEQUENTIAL = "sequential"
_BY_KEY_NOTE = (
    "scans are not declared atomic, so their keys were checked one by one; if a scan is a snapshot, give "
    + assume_option(ATOMIC)
)
_CHECKERS_OF_REVISIONS = frozenset({REVISIONS, "watch", etcd.CHECKER})
#: How much is worked out beyond the verdict: nothing, a counterexample, or also names of anomalies and advice.
Detail = Literal["verdict", "counterexample", "all"]


@dataclass(frozen=True, slots=True)
class Request:
    """The options of one check.

    Attributes:
        is_sequential: whether models are checked for sequential consistency.
        is_named: whether the target was named, rather than inferred from the operations.
        log: the committed requests, which settle indeterminate operations.
        recorded: the events of a run before they were interpreted, for user code.
        is_strict: whether a pass must also hold for the data that its model excuses.
    """

    model: str | Model | None
    checkers: tuple[CheckerCall, ...]
    budget: Budget
    algorithm: str
    detail: Detail
    confirm: ConfirmationScope
    header_model: str | Model | None = None
    is_sequential: bool = False
    is_named: bool = False
    log: Sequence[LoggedRequest] | None = None
    recorded: History | None = None
    is_strict: bool = False

    def brief(self) -> Request:
        """Return the request for a trial, of which only the verdict counts."""
        return replace(self, detail="verdict", confirm="none")


def is_user_code(target: str | Model | CheckerCall) -> bool:
    """Whether a loaded model or a checker is user-defined."""
    if isinstance(target, CheckerCall):
        return isinstance(target, CheckerObject) or is_own(target.name)
    # A user's model that declares itself a register has no terms, and so counts as built in.
    return terms_of(target) is not None


def by_target(history: History, target: str | Model | CheckerCall, request: Request) -> Judgement:
    """Check with one checker or one model, which may be a name.

    Raises:
        ValueError: there is no such target, or the history does not fit it.
    """
    judged = _by_target_alone(history, target, request)
    if not history.origin.has_statements:
        return judged
    from splitbrain.checkers.judge.statement_reads import with_statement_rules  # noqa: PLC0415 - few logs need it

    judged = with_statement_rules(judged, history, target)
    verdict = judged.verdicts[0]
    if verdict.valid == "invalid" and verdict.checker == "rw-register":
        _expect_comparable_reads(_steps_as_events(history), history)
    return judged


def _by_target_alone(history: History, target: str | Model | CheckerCall, request: Request) -> Judgement:
    """Do as `by_target`, without the further rules for logs of statements."""
    if request.recorded is not None and is_user_code(target):
        history = request.recorded
    if isinstance(target, CheckerCall):
        return _by_checker(history, target, request)
    if isinstance(target, str) and isinstance(history.initial, Mapping) and target != "revision-kv":
        uses = uses_of(model_by_name(target)) or {}
        if write := next((f for f in ("write", "put") if f in uses), None):
            history = with_rows_written(history, write)
        elif (
            "txn" not in uses
            and not request.is_sequential
            and any(op.key is not None for op in history.samples)
        ):
            rows = InitialRows((str(key), value) for key, value in history.initial.items())
            return by_initial_value(
                history,
                rows,
                lambda part: _judged_by_model(part, model_by_name(target, part.initial), request),
            )
    model = model_by_name(target, history.initial) if isinstance(target, str) else target
    return _judged_by_model(history, model, request)


def _judged_by_model(history: History, model: Model, request: Request) -> Judgement:
    """Check the history in the model's terms, and note what that leaves unchecked."""
    is_built_in = not isinstance(model, UserModel)
    # `uses` says, for each operation that the model knows, whether its argument and its result are checked.
    uses = uses_of(model) or {}
    takes_scans = scans.takes_scans(model)

    # Rename synonyms to the operation names that the model knows. A built-in model also gets plain results.
    history = in_terms_of(history, uses, history.client_fs())
    if takes_scans:
        history = as_scans(history)
    plain = history
    if is_built_in:
        fs = {f for f, use in uses.items() if Use.RESULT in use}
        if "results" not in history.ignored:
            fs.add("cas")  # its result may say that it failed
        history = with_unwrapped_results(history, fs)
        plain = with_plain_results(history, model.name, is_named=request.is_named)

    verdict = _by_model(plain, model, request)
    if verdict.valid == "invalid" and is_built_in:
        _expect_comparable_reads(plain.samples, plain)
        _expect_keys_on_reads(plain, verdict)

    # Find the arguments and results that the model has not looked at.
    trials: tuple[Trial, ...] = ()
    if isinstance(model, UserModel) and verdict.valid == "valid":
        if not uses:  # it declares nothing, but the check has seen which results its step never read
            uses = dict.fromkeys(model.fs_with_unread_results(), Use.ARGUMENT)
    elif model.name == REPORTING_KV:
        acknowledged = only_acknowledged(plain)
        uses = {**uses, **dict.fromkeys(acknowledged, Use.ARGUMENT)}
        trials = tuple(Trial(assumption, {}) for assumption in assumptions_on_nulls(history, acknowledged))
    uses_with_ranges = dict(uses)
    if takes_scans:
        uses_with_ranges[DELETE_RANGE] = Use.ARGUMENT
    unchecked = _unchecked(history, model.name, uses_with_ranges, request)
    # With unchecked data, the judge tries a model that checks the results instead.
    if is_built_in and not any(unchecked.values()):
        _expect_clear_flags(history, model, uses, verdict, request)
        if verdict.valid == "invalid":
            _expect_no_refusals(history, model, uses, unchecked, request)
    if verdict.valid != "valid":
        return Judgement([verdict], model, history=plain, unchecked=unchecked, trials=trials)

    # A pass also says what the model has excused. A strict check first tries to check that too, with these functions.
    passes_model: Callable[[Model], bool] | None = None
    passes_history: Callable[[History], bool] | None = None
    if request.is_strict:
        passes_model = partial(_passes, plain, request=request)
        passes_history = partial(_passes, model=model, request=request)
    for part in list(unchecked):
        if _are_true_misses(part, history, model, request):
            del unchecked[part]
    if model.name == REPORTING_KV:
        for new_values in unchecked_new_values(history, plain):  # it names the option that checks them
            unchecked = {part: doubt for part, doubt in unchecked.items() if part.f != "cas"}
            unchecked[new_values] = None
    unchecked |= dict.fromkeys(excused_parts(plain, model, passes_model))
    if not request.is_sequential:
        unchecked |= dict.fromkeys(unchecked_atomicity(plain, model, passes_history))
    if not request.is_strict:  # a strict check tries them in `ignored_revisions`
        unchecked |= dict.fromkeys(_unchecked_scan_revisions(plain, model, request))

    notes = []
    if scans.has_scans(plain, model) and not request.is_sequential:
        if scans.declared_atomicity(plain, model) is False:
            notes.append(_BY_KEY_NOTE)
    return Judgement([verdict], model, history=plain, unchecked=unchecked, trials=trials).noting(notes)


def _passes(history: History, model: Model, request: Request) -> bool:
    return _by_model(history, model, request.brief()).valid == "valid"


def _are_true_misses(part: Unchecked, history: History, model: Model, request: Request) -> bool:
    """Whether these results only say that removals found nothing, as ``absent=`` does, and a fuller model agrees."""
    if not request.is_strict or isinstance(model, UserModel):
        return False
    if (
        part.part != "results"
        or part.f not in REMOVALS
        or any(op.value is not False for op in own_results(history, part.f))
    ):
        return False
    for name in models_checking(model.name, part.f):
        with suppress(HistoryError):  # it may not know all the operations
            trial = by_target(history, name, replace(request.brief(), is_named=True))
            return trial.verdicts[0].valid == "valid" and all(other.f != part.f for other in trial.unchecked)
    return False


def _expect_clear_flags(
    history: History, model: Model, uses: Mapping[str, Use], verdict: Verdict, request: Request
) -> None:
    """Reject a violation, or a strict pass, that rests on taking a result of null or 0 for a success.

    Raises:
        AmbiguousHistoryError: the verdict differs if those operations were rejected.
    """
    is_pass = verdict.valid == "valid"
    if verdict.valid == "unknown" or (is_pass and not request.is_strict):
        return
    if flags := doubtful_flags(history, uses, needs_contrast=is_pass):
        rejected = with_plain_results(as_rejections(history, flags), model.name, is_named=request.is_named)
        other = _by_model(rejected, model, request.brief())
        if (other.valid == "valid") != is_pass:
            raise refusal(history, flag_message(flags[0], verdict.valid, other.valid))


def _expect_no_refusals(
    history: History, model: Model, uses: Mapping[str, Use], parts: Iterable[Unchecked], request: Request
) -> None:
    """Reject a violation that rests on taking operations for successes whose ignored results may say otherwise.

    Raises:
        AmbiguousHistoryError: the history is valid if those operations had no effect.
    """
    suspects: list[Op] = []
    options: list[str] = []
    for part in parts:
        if part.part == "results" and (found := possible_refusals(history, part.f, uses)):
            suspects += found
            options += part.options if part.f == "cas" else ()
    if not suspects:
        return
    failed = {
        id(op): structs.replace(op, type="fail", error="mismatch" if op.f == "cas" else None)
        for op in suspects
    }
    other = history.with_lines([failed.get(id(op), op) for op in history.lines])
    if not _passes(with_plain_results(other, model.name, is_named=request.is_named), model, request):
        return
    first = suspects[0]
    by_model = "".join(f"use {option} if a cas returns the value that it found, " for option in options)
    raise refusal(
        history,
        f"the {first.f} at index {first.index} returned {show(freeze(first.value), 40)}, which the model "
        f"{model.name} ignores. The history is invalid if that means success, but valid if it means a rejection; "
        f'{by_model}record a rejection with the type "fail", or give {assume_option("results")} if it means success',
    )


def ignored_revisions(
    history: History, judged: Judgement, calls: Sequence[CheckerCall], request: Request
) -> Unchecked | None:
    """Check the revisions that a pass has left out, and describe them unless they pass too."""
    model = judged.model
    are_checked = _has_checked_revisions(judged, calls)
    if REVISIONS in history.ignored or not history.has_revisions():
        return None
    history = judged.history or history
    # No model checks the revision of a scan.
    if model is not None and scans.has_scans(history, model) and _has_old_scan(history, request):
        return unchecked_revisions(history, option_of(CheckerCall(REVISIONS)))
    if are_checked:
        return None

    # Try them with the model that has revisions, or else with their own checker.
    target: str | CheckerCall = CheckerCall(REVISIONS)
    if isinstance(model, Register | ReportingKv | StringKv) and "append" not in history.client_fs():
        target = "revision-register"
    trial = replace(request.brief(), is_named=True)
    if by_target(history, target, trial).verdicts[0].valid == "valid":
        return None
    # Reads report the revision of their key in some histories, and that of the store in others. If they pass as the
    # store's, the target needs to fit only the revisions of the other operations.
    with_store_reads = CheckerCall(REVISIONS, {"reads": "store"})
    if by_target(history, with_store_reads, trial).verdicts[0].valid == "valid":
        lines = [structs.replace(op, revision=None) if op.f in READS else op for op in history.lines]
        if by_target(history.with_lines(lines), target, trial).verdicts[0].valid != "invalid":
            return None
    return unchecked_revisions(history, option_of(target))


def _has_checked_revisions(judged: Judgement, calls: Sequence[CheckerCall]) -> bool:
    """Whether the model or one of the checkers reads revisions. A user's checker is taken to do so."""
    if judged.model is not None and "revision" in details_of(judged.model):
        return True
    for call in calls:
        if call.name in _CHECKERS_OF_REVISIONS or is_user_code(call):
            return True
    for verdict in judged.verdicts:
        if verdict.model in REVISION_MODELS or verdict.checker in _CHECKERS_OF_REVISIONS:
            return True
    return False


def _unchecked_scan_revisions(history: History, model: Model, request: Request) -> Iterator[Unchecked]:
    """Yield the revisions of scans, which no model checks, if the checker of revisions would not pass them."""
    is_relevant = (
        request.detail == "all" and REVISIONS not in history.ignored and scans.has_scans(history, model)
    )
    if is_relevant and _has_old_scan(history, request):
        of_scans = history.with_lines([op for op in history.lines if op.f == SCAN])
        yield unchecked_revisions(of_scans, option_of(CheckerCall(REVISIONS)))


def _has_old_scan(history: History, request: Request) -> bool:
    """Whether scans have revisions, and the checker of revisions does not pass."""
    return (
        any(op.f == SCAN and op.revision is not None for op in history.samples)
        and by_target(history, CheckerCall(REVISIONS), request.brief()).verdicts[0].valid != "valid"
    )


def _unchecked(
    history: History, name: str, uses: Mapping[str, Use], request: Request
) -> dict[Unchecked, Assumption | None]:
    """Return `Judgement.unchecked` for the target of this name."""
    return {
        part: None if request.is_named else assumption_on(part, history, name, uses)
        for part in unchecked_parts(history, name, uses)
    }


def _by_model(history: History, model: Model, request: Request) -> Verdict:
    explain = request.detail != "verdict"
    if request.is_sequential:
        from splitbrain.checkers.workloads.sequential import check_sequential  # noqa: PLC0415 - rarely needed, so loaded on demand

        return check_sequential(history, model=model, budget=request.budget, explain=explain)
    if request.log is not None:
        from splitbrain.checkers.linear.commit_log import check_with_log  # noqa: PLC0415 - most have no log

        return check_with_log(history, model, request.log, budget=request.budget, confirm=request.confirm)
    if (
        scans.declared_atomicity(history, model)
        and scans.takes_scans(model)
        and DELETE_RANGE in history.client_fs()
    ):
        return _with_atomic_ranges(history, model, request)
    return check_linearizable(
        history,
        model,
        budget=request.budget,
        algorithm=request.algorithm,
        explain=explain,
        confirm=request.confirm,
    )


def _with_atomic_ranges(history: History, model: Model, request: Request) -> Verdict:
    """Check each key, and then the operations that did not fail as transactions, which may update several keys."""
    by_key = history.with_lines(list(history.lines))
    by_key.ignored = history.ignored - {ATOMIC} | {NON_ATOMIC}
    if (verdict := _by_model(by_key, model, request)).valid != "valid":
        return verdict
    failed = {
        id(op) for call in calls_of(by_key) if call.status == "fail" for op in (call.invoke, call.complete)
    }
    rest = history.with_lines([op for op in by_key.lines if id(op) not in failed])
    whole = _by_checker(rest, CheckerCall("rw-register"), request).verdicts[0]
    if whole.valid == "valid" and any(operation.status == "mismatch" for operation in history.operations):
        # A failed cas has observed its key too, which no transaction can express.
        from splitbrain.checkers.linear.atomic_scans import with_range_deletes  # noqa: PLC0415 - few histories need it

        register = model if isinstance(model, Register) else cast("Register", model_by_name("kv"))
        whole = with_range_deletes(history, register, request.budget, explain=request.detail != "verdict")
    return verdict if whole.valid == "valid" else whole


def _by_checker(history: History, call: CheckerCall, request: Request) -> Judgement:
    from splitbrain.checkers.judge.catalogue import CHECKERS, run_checker  # noqa: PLC0415 - most histories need none of these

    try:
        verdict = run_checker(call, history, confirm=request.confirm, budget=request.budget)
    except (HistoryError, CheckerCallError):
        raise
    except MemoryError:
        return Judgement(
            [Verdict(valid="unknown", code="over-budget", checker=call.name, cause=OUT_OF_MEMORY)]
        )
    except Exception as error:  # noqa: BLE001 - a checker that crashes is never a pass
        cause = (
            f"the checker {call.name} failed with {type(error).__name__}: {error}; if the history has "
            "the operations that this checker expects (docs/workloads.md), this is a bug in splitbrain"
        )
        return Judgement([Verdict(valid="unknown", code="checker-error", checker=call.name, cause=cause)])
    uses = CHECKERS[call.name].uses if call.name in CHECKERS else None
    if uses is None:
        return Judgement([verdict])
    renamed = in_terms_of(history, uses, history.client_fs())
    return Judgement([verdict], unchecked=_unchecked(renamed, call.name, uses, request))


def _steps_as_events(history: History) -> list[Op]:
    """Return the events, with each read and write of a transaction as an event of its own."""
    events = []
    for op in history.lines:
        if op.f != "txn":
            events.append(op)
            continue
        for step in op.value or ():
            f = {"r": "read", "w": "write"}.get(step_name(step))
            if f is not None:
                events.append(structs.replace(op, f=f, value=step[-1]))
    return events


def _expect_keys_on_reads(history: History, verdict: Verdict) -> None:
    """Reject a violation that rests on reads without a key, if all other operations have one.

    Such a read would be taken for that of a further key, which nothing writes. It is more likely a count or a query.

    Raises:
        AmbiguousHistoryError: those reads are the only violation.
    """
    if verdict.keys < 2 or verdict.failing_keys != ("null",):
        return
    keyless = [call for call in calls_of(history) if call.key is None]
    if keyless and all(call.f in READS for call in keyless):
        raise refusal(
            history,
            f"the {keyless[0].f} at index {keyless[0].invoke.index} has no key, but the writes have keys; give it its "
            "key, or record it as a scan with the keys that it found. A count or a sum cannot be checked",
        )


def _expect_comparable_reads(samples: Sequence[Op], history: History) -> None:
    """Reject a history whose reads all wrap their values, as in ``{"value": 3}`` for a written 3.

    Raises:
        AmbiguousHistoryError: every read returned a list or a map, but no written or initial value is one.
    """
    events = [op for op in samples if op.value is not None and type(op.process) is int]
    reads = [op for op in events if op.type == "ok" and op.f in {*READS, "dequeue", "pop"}]
    written = [
        op.value for op in events if op.type == "invoke" and op.f in {"write", "put", "enqueue", "push"}
    ]
    is_wrapped = reads and all(isinstance(op.value, list | tuple | dict) for op in reads)
    if (
        is_wrapped
        and written
        and not any(isinstance(value, list | tuple | dict) for value in (*written, history.initial))
    ):
        # An option can select a member of a map, but not one of a list.
        by_option = ""
        if isinstance(reads[0].value, dict):
            by_option = "name the part that holds the value, as in --field result=result.value, "
        raise refusal(
            history,
            f"the {reads[0].f} at index {reads[0].index} returned {show(freeze(reads[0].value), 40)}, but written "
            f"values have another form, such as {show(freeze(written[0]), 40)}; record both in the same form, "
            f"{by_option}unwrap it with --convert FILE.py:FUNCTION, or "
            f"write your own model. {FORM_CAVEAT}",
        )
