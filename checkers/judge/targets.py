"""Checks a history with one model or checker. The judge calls the algorithms only here."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Literal, cast

from msgspec import structs

from splitbrain.checkers.budget import OUT_OF_MEMORY, Budget
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.history import (
    DELETE_RANGE,
    READS,
    CheckerCall,
    CheckerCallError,
    History,
    HistoryError,
    Op,
    refusal,
    step_name,
)
from splitbrain.checkers.history.assumptions import field_options
from splitbrain.checkers.history.calls import FORM_CAVEAT, calls_of, hashable
from splitbrain.checkers.history.initial_rows import InitialRows, with_rows_written
from splitbrain.checkers.history.scans import ATOMIC, NON_ATOMIC, as_scans
from splitbrain.checkers.history.synonyms import REFUSABLE, in_terms_of
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.habits import is_padding
from splitbrain.checkers.interpret.meanings import ZEROS
from splitbrain.checkers.interpret.names import field_of, role_of
from splitbrain.checkers.judge.errors import with_declared_mismatches
from splitbrain.checkers.judge.initial_objects import by_initial_value
from splitbrain.checkers.judge.judgement import Judgement
from splitbrain.checkers.judge.leniency import (
    REVISIONS,
    doubts_on_comparisons,
    excused_atomicity,
    excused_nulls,
)
from splitbrain.checkers.judge.results import with_plain_results, with_unwrapped_results, written_values
from splitbrain.checkers.judge.trials import Trial
from splitbrain.checkers.judge.usage import (
    assumptions_on_nulls,
    doubts_on_successes,
    ignored_new_values,
    ignored_parts,
    only_acknowledged,
)
from splitbrain.checkers.linear import check_linearizable, scans
from splitbrain.checkers.models import Model, model_by_name, uses_of
from splitbrain.checkers.models.effects import Use
from splitbrain.checkers.models.registers import REPORTING_KV, Register
from splitbrain.checkers.models.validation import UserModel, terms_of
from splitbrain.checkers.plugins.user_checker import CheckerObject, is_own
from splitbrain.checkers.verdict import ConfirmationScope, Verdict

if TYPE_CHECKING:
    from splitbrain.checkers.history.assumptions import Doubt
    from splitbrain.checkers.linear.commit_log import LoggedRequest

#: The one checker that can be combined with a model.
SEQUENTIAL = "sequential"
_BY_KEY_NOTE = "a scan is declared to be no snapshot, so its keys were checked one by one"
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
        is_strict: whether a pass must have no assumption at all.
        is_run: whether the events are those of a run, which has its own checks of programming and decoding errors.
        doubts_pass: whether a pass is tried under the stricter meanings.
        checks_revisions: whether another checker reads the revisions.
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
    is_run: bool = False
    doubts_pass: bool = True
    checks_revisions: bool = False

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

    judged = with_statement_rules(judged, history, target, request.budget)
    verdict = judged.verdicts[0]
    if verdict.valid == "invalid" and verdict.checker == "rw-register":
        _expect_comparable_reads(_steps_as_events(history), history)
    return judged


def _by_target_alone(history: History, target: str | Model | CheckerCall, request: Request) -> Judgement:
    """Do as `by_target`, without the further rules for logs of statements."""
    if request.recorded is not None and is_user_code(target):
        history = request.recorded
    history = with_declared_mismatches(history)
    if ZEROS in history.ignored and is_padding(history.initial):  # as the reads of it are
        history = history.with_lines(history.lines)
        history.initial = None
    if isinstance(target, CheckerCall):
        return _by_checker(history, target, request)
    if isinstance(target, Register) and target.start is None and isinstance(history.initial, Mapping):
        history = with_rows_written(history, "write")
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
        if not getattr(model, "as_recorded", False):
            history = _without_refusals(history)
    elif model.name == REPORTING_KV:
        acknowledged = only_acknowledged(plain)
        uses = {**uses, **dict.fromkeys(acknowledged, Use.ARGUMENT)}
        trials = tuple(Trial(assumption, {}) for assumption in assumptions_on_nulls(history, acknowledged))
    uses_with_ranges = dict(uses)
    if takes_scans:
        uses_with_ranges[DELETE_RANGE] = Use.ARGUMENT
    unchecked = dict(ignored_parts(history, model.name, uses_with_ranges))
    if verdict.valid != "valid":
        doubts: tuple[Doubt, ...] = ()
        if is_built_in and verdict.valid == "invalid":
            doubts = tuple(doubts_on_successes(history, model.name, uses))
        return Judgement([verdict], model, history=plain, unchecked=unchecked, trials=trials, doubts=doubts)

    # A pass also says what the model has excused.
    if model.name == REPORTING_KV:
        for new_values, doubt in ignored_new_values(history, plain):  # it names the option that checks them
            unchecked = {part: other for part, other in unchecked.items() if part.f != "cas"}
            unchecked[new_values] = doubt
    unchecked.update(excused_nulls(plain, model))
    if not request.is_sequential:
        unchecked.update(excused_atomicity(plain, model))

    notes = []
    if scans.has_scans(plain, model) and not request.is_sequential:
        if scans.declared_atomicity(plain, model) is False:
            notes.append(_BY_KEY_NOTE)
    doubts = tuple(doubts_on_comparisons(plain, model))
    return Judgement(
        [verdict], model, history=plain, unchecked=unchecked, trials=trials, doubts=doubts
    ).noting(notes)


def _without_refusals(history: History) -> History:
    """Make the updates that returned false failures. `UserModel` has given them that meaning."""

    def is_refusal(op: Op) -> bool:
        return op.value is False and op.type == "ok" and op.f in REFUSABLE

    if not any(map(is_refusal, history.samples)):
        return history
    return history.with_lines(
        [structs.replace(op, type="fail") if is_refusal(op) else op for op in history.lines]
    )


def checks_revisions(target: str | Model | CheckerCall) -> bool:
    """Whether it is a checker that reads revisions. A user's checker is taken to do so."""
    return isinstance(target, CheckerCall) and (target.name in _CHECKERS_OF_REVISIONS or is_user_code(target))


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
    return Judgement([verdict], unchecked=dict(ignored_parts(renamed, call.name, uses)))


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
        remedy = "unwrap it with --convert FILE.py:FUNCTION"
        if path := _path_of_value(reads, history):
            remedy = f"name the part that holds the value with {field_options([f'result={path}'])}"
        raise refusal(
            history,
            f"the {reads[0].f} at index {reads[0].index} returned {show(freeze(reads[0].value), 40)}, but written "
            f"values have another form, such as {show(freeze(written[0]), 40)}; record both in the same form, "
            f"{remedy} or write your own model. {FORM_CAVEAT}",
        )


def _path_of_value(reads: Sequence[Op], history: History) -> str:
    """Return the path of the member of the reads' maps that holds the value; "" if ``--field`` can select none."""
    members = [item for op in reads if isinstance(op.value, dict) for item in op.value.items()]
    names = [field_of(name) for name, _ in members if role_of(field_of(name)) == "value"]
    if not names:
        written = written_values(history)
        names = [field_of(name) for name, member in members if hashable(member) in written]
    if len(set(names)) != 1 or not history.origin.result_field:
        return ""
    return f"{history.origin.result_field}.{names[0]}"
