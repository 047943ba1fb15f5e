"""Checking a history in one call: by the model or the checkers that are named, else by those that its header names.

>>> from splitbrain.checkers.history import Op
>>> lines = [
...     Op(0, 10, 0, "invoke", "write", value=1), Op(1, 20, 0, "ok", "write", value=1),
...     Op(2, 30, 1, "invoke", "read"), Op(3, 40, 1, "ok", "read", value=2),
... ]
>>> check(lines).valid
'invalid'
"""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from splitbrain.checkers.budget import OUT_OF_MEMORY, Budget, OverBudget, guarded, now_s, overtime
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.history import (
    READS,
    CheckerCall,
    CheckerCallError,
    History,
    HistoryError,
    Unused,
    is_transaction,
)
from splitbrain.checkers.history.synonyms import empty_as_absent, in_terms_of
from splitbrain.checkers.history.usage import (
    NOTHING_ANSWERED,
    UnusedPart,
    notes_on,
    refusal,
    settle,
    unused_parts,
    why_unobserved,
)
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.fields import Fields, mapping_of
from splitbrain.checkers.interpret.files import read_history
from splitbrain.checkers.interpret.in_memory import Lines, history_of
from splitbrain.checkers.interpret.records import ALONE
from splitbrain.checkers.judge.choice import (
    Choice,
    Rival,
    choose,
    choose_by_shape,
    default_model,
    option_of,
    transaction_checker,
)
from splitbrain.checkers.judge.stored_verdict import compared_with_test, verdicts_of_run
from splitbrain.checkers.linear import check_linearizable
from splitbrain.checkers.models import MODELS, Model, Register, StringKv, model_by_name, uses_of
from splitbrain.checkers.models.validation import UserModel, as_recorded, terms_of, validate_model
from splitbrain.checkers.plugins.code_gate import named_by
from splitbrain.checkers.plugins.own_code import absolute, is_place, made
from splitbrain.checkers.plugins.user_checker import given_checker, is_own
from splitbrain.checkers.verdict import Verdict, merge


def check(
    history: str | Path | History | Lines,
    model: str | Model | None = None,
    *,
    checkers: Any = (),
    initial: Any = None,
    budget: Budget | None = None,
    fields: Sequence[str] = (),
    allow_code: bool = False,
) -> Verdict:
    """Check whether a correct system could have produced the history, and return the verdict.

    Args:
        history: a path, an open file, a `History`, or events in memory: `Op` objects, or dicts as in a JSON file.
        model: the name of a model (docs/models.md), or a user-defined model. By default, the model is taken from the
            history's header, or else inferred from its operations.
        checkers: one checker or a list, to use instead of a model: names (docs/workloads.md) such as
            `"list-append:model=serializable"`, or user-defined objects (docs/own-workload.md).
        initial: the initial value of each object, for a built-in model.
        budget: the time and memory limits, beyond which the verdict is `unknown`.
        fields: the roles of the history's custom fields, each as ``ROLE=FIELD`` (docs/history-format.md).
        allow_code: whether to run Python code that the history's header names. The user's own runs do not need it.

    Raises:
        HistoryError: the history cannot be read, names code that is not allowed, or no model fits its operations.
        ValueError: a model or checker is unknown, or both `model` and `checkers` are given.
    """
    one = isinstance(checkers, str) or not isinstance(checkers, Iterable)
    calls = [] if checkers is None else [call_of(call) for call in ([checkers] if one else checkers)]
    if model is not None and calls and calls != [CheckerCall(SEQUENTIAL)]:
        raise ValueError("check was given a model and checkers: give one of them")
    budget = (budget or Budget()).before_reading()
    model = loaded(model)
    read = read_within(budget, lambda: _history_of(history, mapping_of(fields, terms_of(model))))
    if isinstance(read, Verdict):
        return read
    if initial is not None:
        if not isinstance(model, str | None):
            raise ValueError(
                "initial applies only to built-in models; a user-defined model has its own initial()"
            )
        read = copy.copy(read)
        read.initial = initial
    return judge(read, model, checkers=calls, budget=budget, allow_code=allow_code).verdict(read)


def loaded(model: str | Model | None) -> str | Model | None:
    """Load and validate a user-defined model; return the name of any other as it is."""
    if isinstance(model, str):
        return own_model(model) if is_place(model) else model
    return None if model is None else validate_model(model)


def read_within(budget: Budget, read: Callable[[], History]) -> History | Verdict:
    """Return the history that is read, or the verdict ``unknown`` if reading it exceeds the budget."""
    try:
        with guarded(budget, None):
            return read()
    except OverBudget as error:
        return Verdict(valid="unknown", checker="reader", cause=str(error))


#: The one checker that can be combined with a model.
SEQUENTIAL = "sequential"
#: Checkers that a run names in its header beside those of its workload: told where they alone find something.
BESIDE = frozenset({"revisions"})
#: Longer histories are not checked a second time for the sake of a note.
RIVAL_LINES_MAX = 50_000
_RIVAL_SECONDS = 5.0
_CLASSIFIED_KEYS = 4


@dataclass(frozen=True, slots=True)
class Judgement:
    """What was said of a history.

    Attributes:
        verdicts: of the model first, where there is one, then of the checkers.
        model: the one that it was checked with.
        why: a sentence on where that comes from, if the user did not name it.
        history: as the model saw it, with the model's names for the operations.
        is_requested: whether the user named the model or the checkers.
    """

    verdicts: list[Verdict]
    model: Model | None = None
    why: str = ""
    history: History | None = None
    is_requested: bool = False

    def noting(self, notes: Sequence[str]) -> Judgement:
        """Return the same with notes added to the first verdict."""
        first, *others = self.verdicts
        return replace(self, verdicts=[replace(first, notes=(*first.notes, *notes)), *others])

    def verdict(self, history: History, *, needs_reads: bool = True) -> Verdict:
        """All of them together, as far as the history tells enough, with what the run said of itself.

        With `needs_reads`, a history whose reads never succeeded is not valid.
        """
        verdicts = [as_known(one, history) for one in self.verdicts]
        if (
            needs_reads
            and all(one.valid == "valid" for one in verdicts)
            and (
                cause := why_unobserved(
                    self.history or history, by_names=not isinstance(self.model, UserModel)
                )
            )
        ):
            verdicts[0] = replace(verdicts[0], valid="unknown", cause=cause)
        return merge([*verdicts, *verdicts_of_run(history.source, verdicts, is_requested=self.is_requested)])


def judge(
    history: History,
    model: str | Model | None = None,
    *,
    checkers: Sequence[CheckerCall] = (),
    budget: Budget | None = None,
    algorithm: str = "auto",
    allow_code: bool = False,
) -> Judgement:
    """Check the history with what the user names, else with what its header names, else with what fits it.

    Raises:
        HistoryError: the history cannot be checked so, or its header names code without `allow_code`.
        ValueError: an unknown model or checker.
    """
    model = loaded(model)
    request = _Request(model, tuple(checkers), (budget or Budget()).started(), algorithm)
    if isinstance(model, str) and model not in MODELS:
        request = _as_checker(request, model, history)
    elif isinstance(model, str) and etcd.stands_for_checker(model, history):
        request = replace(request, model=None)

    is_requested = request.model is not None or bool(request.checkers)  # the header is then not used
    is_allowed = allow_code or is_requested or not history.is_parsed
    if not is_requested:
        with named_by(history.source, allow_code=is_allowed, trusts_own_runs=True):
            model = loaded(history.model)
        request = replace(request, header_model=model)
    history = as_recorded(history, model)

    def judge_reading(reading: History, *, is_brief: bool) -> Judgement:
        with named_by(history.source, allow_code=is_allowed, trusts_own_runs=True):
            return replace(_judge(reading, request, is_brief=is_brief), is_requested=is_requested)

    def recheck(other: History) -> str:
        other.initial = history.initial
        return judge_reading(other, is_brief=True).verdict(other, needs_reads=False).valid

    judged = judge_reading(history, is_brief=False)
    if not history.names_processes and _needs_processes(judged):
        raise refusal(
            history,
            "this check needs the process of each operation, but no field identifies it; name that "
            "field with --field process=FIELD",
        )
    validity = judged.verdict(history, needs_reads=False).valid
    return _classified(judged.noting(settle(history, validity, recheck)), request.budget)


def _classified(judged: Judgement, budget: Budget) -> Judgement:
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
            found = anomalies.anomalies_of(first, history, model, keys)
    except OverBudget:
        return judged
    return replace(judged, verdicts=[anomalies.with_names(first, found), *others])


@dataclass(frozen=True, slots=True)
class _Request:
    """The options of one check."""

    model: str | Model | None
    checkers: tuple[CheckerCall, ...]
    budget: Budget
    algorithm: str
    header_model: str | Model | None = None


def _needs_processes(judged: Judgement) -> bool:
    """Whether a verdict rests on the order of each client's operations, rather than on real time."""
    names = (name for verdict in judged.verdicts for name in (verdict.checker, verdict.model))
    return any("session" in name or name.endswith(("causal", SEQUENTIAL)) for name in names)


def _as_checker(request: _Request, name: str, history: History) -> _Request:
    """Take a name that is no model for an isolation level or a checker, as other tools do."""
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


def _judge(history: History, request: _Request, *, is_brief: bool = False) -> Judgement:
    """Check one reading of a history; `is_brief` leaves out the work that only adds notes."""
    model, checkers = request.model, request.checkers
    if checkers == (CheckerCall(SEQUENTIAL),):
        return _sequentially(history, request)
    calls = checkers or (() if model is not None else history.checkers)
    if not checkers and any(call.name in BESIDE for call in calls) and not history.has_revisions():
        calls = (
            tuple(call for call in calls if call.name not in BESIDE) or calls
        )  # as where every read found nothing
    verdicts = [_by_checker(call, history, request.budget) for call in calls]
    if verdicts and (checkers or history.model is None or etcd.stands_for_checker(history.model, history)):
        return Judgement(verdicts if checkers else _told(verdicts))
    if model is None and history.model is None:
        return _by_choice(history, choose(history), request, is_brief=is_brief)
    judged = _by_named_model(history, request.header_model if model is None else model, request)
    why = choose(history).why if model is None else ""
    return Judgement(_told([*judged.verdicts, *verdicts]), judged.model, why, judged.history)


def _sequentially(history: History, request: _Request) -> Judgement:
    """Check sequential consistency with the named model, or else with the one that fits the operations."""
    from splitbrain.checkers.workloads.sequential import check_sequential  # noqa: PLC0415 - few ask

    model = request.model
    if model is None and any(is_transaction(op.value) for op in history.samples):
        call = CheckerCall(transaction_checker(history), {"model": SEQUENTIAL})
        return Judgement([_by_checker(call, history, request.budget)])
    if model is None:
        model = default_model(history)[0]
        model = "" if model in {"register", "cas-register"} else model  # they let a read of null pass
        history = empty_as_absent(history) if model == "kv" else history
    return Judgement([check_sequential(history, model=model, budget=request.budget)])


def _expect_comparable_reads(history: History) -> None:
    """Reject a history whose reads all wrap their values, as in ``{"value": 3}`` for a written 3.

    Raises:
        AmbiguousHistoryError: they do.
    """
    events = [op for op in history.samples if op.value is not None and type(op.process) is int]
    reads = [op for op in events if op.type == "ok" and op.f in {*READS, "dequeue", "pop"}]
    written = [
        op.value for op in events if op.type == "invoke" and op.f in {"write", "put", "enqueue", "push"}
    ]
    is_wrapped = reads and all(isinstance(op.value, list | dict) for op in reads)
    if (
        is_wrapped
        and written
        and not any(isinstance(one, list | dict) for one in (*written, history.initial))
    ):
        raise refusal(
            history,
            f"the {reads[0].f} at index {reads[0].index} returned {show(freeze(reads[0].value), 40)}, but written "
            f"values have another form, such as {show(freeze(written[0]), 40)}; record both in the same form, name the "
            "part that holds the value with --field result=FIELD, or write your own model",
        )


def _by_target(history: History, target: Any, request: _Request) -> Judgement:
    """Check with one checker or one model, which may be a name."""
    if isinstance(target, CheckerCall):
        return Judgement([_by_checker(target, history, request.budget)])
    if isinstance(target, str):
        target = model_by_name(target, history.initial)
    history = in_terms_of(history, uses_of(target) or (), history.client_fs())
    verdict = check_linearizable(
        history, target, budget=request.budget, algorithm=request.algorithm, confirm="counterexample"
    )
    if verdict.valid == "invalid" and not isinstance(target, UserModel):
        _expect_comparable_reads(history)
    return Judgement([verdict], target, history=history)


def _parts_unused_by(judged: Judgement) -> list[UnusedPart]:
    """The arguments and results that the model left out.

    Raises:
        AmbiguousHistoryError: an append returns a string, which shows the state.
    """
    uses = None if judged.model is None else uses_of(judged.model)
    if uses is None or judged.history is None:
        return []
    # No model uses more of a register's operations, so a long history is not searched for the sake of a note.
    is_long_register = isinstance(judged.model, Register) and len(judged.history) > RIVAL_LINES_MAX
    parts = [] if is_long_register else unused_parts(judged.history, uses)
    for part in parts if judged.verdicts[0].valid == "valid" else ():
        if isinstance(judged.model, StringKv) and part.op.f == "append" and isinstance(part.op.value, str):
            raise refusal(
                judged.history,
                f"no built-in model checks {part.subject}, and they could change the verdict; write "
                "your own model, or ignore them with --field ignore=results",
            )
    return parts


def _note_on(parts: Sequence[UnusedPart]) -> tuple[str, ...]:
    return notes_on([Unused(part.subject) for part in parts])


def _by_named_model(history: History, model: Any, request: _Request) -> Judgement:
    """Check with a model. If it leaves out arguments or results that another model checks, that one must agree.

    Raises:
        AmbiguousHistoryError: it does not.
    """
    judged = _by_target(history, model, request)
    parts = _parts_unused_by(judged)
    if parts and judged.model is not None and judged.verdicts[0].valid == "valid":
        choice = choose_by_shape(history)
        if choice.target in _FULLER_MODELS.get(judged.model.name, ()):
            fuller = _decided(history, choice, request)
            if fuller.verdicts[0].valid != "valid":
                raise refusal(
                    history,
                    (
                        f"the verdict depends on {' and '.join(part.subject for part in parts)}. The model "
                        f"{judged.model.name} ignores them. To check these values, use "
                        f"{option_of(choice.target)} (the verdict is then {fuller.verdicts[0].valid}). To "
                        f"ignore them, use --field ignore={','.join(part.part for part in parts)}"
                    ),
                )
    return judged.noting(_note_on(parts))


#: For a model, those that check the same object and use more of its operations.
_FULLER_MODELS = {
    "counter": ("add-and-get",),
    "set": ("set-with-results",),
    "mutex": ("owned-mutex", "fenced-mutex"),
    "owned-mutex": ("fenced-mutex",),
}


def _decided(history: History, choice: Choice, request: _Request) -> Judgement:
    """Check with the chosen target, or with its other convention or its fallback where those apply."""
    judged = replace(_by_target(history, choice.target, request), why=choice.why)
    verdict = judged.verdicts[0]
    if choice.convention is not None and verdict.valid != "valid":
        other = _by_target(history, choice.convention, request)
        if other.verdicts[0].valid != "invalid":
            return replace(other, why=choice.why.replace(str(choice.target), choice.convention, 1))
    if choice.fallback is not None and verdict.valid == "unknown" and history.has_answer():
        other = _by_target(history, choice.fallback, request)
        if other.verdicts[0].valid != "unknown":
            why = (
                f"model {choice.fallback} was used because the {verdict.checker} check was inconclusive "
                f"({verdict.cause})"
            )
            return replace(other, why=why)
    return judged


def _by_choice(history: History, choice: Choice, request: _Request, *, is_brief: bool) -> Judgement:
    """Check with what the evidence suggests, and with its rivals.

    Raises:
        AmbiguousHistoryError: a decisive rival disagrees.
    """
    if choice.target == "kv":
        history = empty_as_absent(history)
    judged = _with_initial_of_test(history, choice, _decided(history, choice, request), request)
    verdict = as_known(judged.verdicts[0], history)
    rivals = [
        rival
        for rival in choice.rivals
        if rival.against == verdict.valid and not _is_ruled_out(rival, verdict)
    ]
    for rival in (rival for rival in rivals if rival.is_decisive):
        other = _validity_with(history, rival, request)
        if other not in {verdict.valid, None}:
            raise refusal(
                history,
                "the verdict depends on what the operations mean. The history is "
                f"{_reading(rival, other)}, but {verdict.valid} with {option_of(choice.target)}. Pass "
                "the option that describes your system",
            )
    if not is_brief:
        judged = judged.noting(
            _note_on_rivals(history, [rival for rival in rivals if not rival.is_decisive], request)
        )
    if choice.test is not None and not is_brief:
        judged = replace(
            judged, verdicts=[compared_with_test(as_known(judged.verdicts[0], history), choice.test)]
        )
    return judged.noting(_note_on(_parts_unused_by(judged)))


def _with_initial_of_test(
    history: History, choice: Choice, judged: Judgement, request: _Request
) -> Judgement:
    """Jepsen does not store a register's initial value. If Knossos passed the run, it is the value never written."""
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

    started = history.with_lines(history.lines)
    started.initial = other_initial(judged.history or history, judged.model)
    if started.initial is None:
        return judged
    note = (
        f"assumed --initial {show(started.initial, 40)}, because Knossos passed this run and no "
        "operation writes that value"
    )
    return _decided(started, choice, request).noting([note])


def _validity_with(history: History, rival: Rival, request: _Request) -> str | None:
    """The rival's verdict; None if the operations or the initial value do not fit it."""
    try:
        return _by_target(history, rival.target, request).verdicts[0].valid
    except ValueError:
        return None


def _reading(rival: Rival, validity: str | None) -> str:
    return f"{validity} with {option_of(rival.target)} (which applies {rival.meaning})"


def _note_on_rivals(history: History, rivals: Sequence[Rival], request: _Request) -> list[str]:
    """Name the first rival that disagrees, and the first that could not be decided in the time for a note."""
    deadline_s = now_s() + min(request.budget.seconds_left(), _RIVAL_SECONDS)
    notes: list[str] = []
    for rival in rivals:
        seconds = (deadline_s - now_s()) / 2
        validity: str | None = "unknown"
        if seconds > 0 and len(history) <= RIVAL_LINES_MAX:
            validity = _validity_with(
                history,
                rival,
                replace(request, budget=replace(request.budget, seconds=seconds, started_s=now_s())),
            )
        if validity == "unknown":
            notes = notes or [
                (
                    f"use {option_of(rival.target)} {rival.meaning}. The verdict may differ with that "
                    "option; a quick trial was inconclusive"
                )
            ]
        elif validity not in {rival.against, None}:
            note = (
                f"the history is {validity} with {option_of(rival.target)}; use that option {rival.meaning}"
            )
            return [*notes, note]
    return notes


def _is_ruled_out(rival: Rival, verdict: Verdict) -> bool:
    """Whether the anomalies that were found already violate the rival's isolation level."""
    level = rival.target.options.get("model") if isinstance(rival.target, CheckerCall) else None
    return level in (*verdict.violated, *verdict.also_violated)


def _told(verdicts: Sequence[Verdict]) -> list[Verdict]:
    """Without those beside, unless they alone have found something."""
    others = [one for one in verdicts if one.checker not in BESIDE]
    if others and merge(others).valid == "invalid":
        return others
    return [one for one in verdicts if one in others or one.valid != "valid"] or [*verdicts]


def own_model(place: str) -> Model:
    """The user's model at FILE.py:CLASS: an object, or a class that can be called without arguments.

    Raises:
        ValueError: there is nothing like that; one sentence that names the place, the fault and the remedy.
    """
    found = made("--model", place, "docs/own-model.md")
    try:
        return validate_model(found)
    except Exception as error:
        raise ValueError(
            f"--model {place}: {type(error).__name__}: {error}; give a class without arguments in its "
            "constructor; see docs/own-model.md"
        ) from error


def _by_checker(call: CheckerCall, history: History, budget: Budget) -> Verdict:
    from splitbrain.checkers.judge.catalogue import CHECKERS, run_checker  # noqa: PLC0415 - most histories need none of these

    try:
        verdict = run_checker(call, history, confirm="counterexample", budget=budget)
    except (HistoryError, CheckerCallError):
        raise
    except MemoryError:
        return Verdict(valid="unknown", checker=call.name, cause=OUT_OF_MEMORY)
    except Exception as error:  # noqa: BLE001 - a checker that crashes is never a pass
        cause = (
            f"the checker {call.name} failed with {type(error).__name__}: {error}; if the history has "
            "the operations that this checker expects (docs/workloads.md), this is a bug in splitbrain"
        )
        return Verdict(valid="unknown", checker=call.name, cause=cause)
    uses = CHECKERS[call.name].uses if call.name in CHECKERS else None
    return (
        replace(verdict, notes=(*verdict.notes, *_note_on(unused_parts(history, uses)))) if uses else verdict
    )


def _history_of(given: str | Path | History | Lines, fields: Fields) -> History:
    if isinstance(given, History):
        return given
    if isinstance(given, str | Path):
        return read_history(given, fields=fields)
    return history_of(given, fields)


def as_known(verdict: Verdict, history: History) -> Verdict:
    """The verdict, as far as the history tells enough for it.

    The beginning of a history that is cut off may be wrong, and then the whole is, but never valid. Neither is one that
    does not say when its operations began, if the check needs that, nor one in which nothing was answered.
    """
    if verdict.valid != "valid":
        return verdict
    if history.truncated:
        cause = "the history is truncated, so only its beginning was checked; no violation was found there"
        return replace(verdict, valid="unknown", cause=cause)
    if lacks_real_time(verdict, history):
        cause = (
            "no violation was found, but the history has no invoke events, so stale reads cannot be "
            "detected; record the invocation of each operation too"
        )
        return replace(verdict, valid="unknown", cause=cause)
    if not history.has_answer():
        return replace(verdict, valid="unknown", cause=NOTHING_ANSWERED)
    return verdict


def lacks_real_time(verdict: Verdict, history: History) -> bool:
    """Whether the history has only completions, and the check needs to know when operations began."""
    if ALONE not in history.notes:
        return False
    from splitbrain.checkers.judge.catalogue import CHECKERS  # noqa: PLC0415 - most histories need none of these

    if verdict.parts:
        return any(lacks_real_time(part, history) for part in verdict.parts)
    if verdict.checker in {"list-append", "rw-register"}:
        return any(
            re.match("strict-|PL-SS|strong-(?!session)", model) for model in verdict.model.split(" and ")
        )
    return verdict.checker not in CHECKERS or CHECKERS[verdict.checker].uses_real_time


def call_of(text: Any) -> CheckerCall:
    """A checker as it is written on the command line: NAME or NAME:OPTION=VALUE,OPTION=VALUE, or FILE.py:CLASS.

    A program may give an object with a method `check` instead, or a function.

    >>> call_of("list-append:model=serializable").options
    {'model': 'serializable'}
    """
    if isinstance(text, CheckerCall):
        return text
    if not isinstance(text, str):
        return given_checker(text)
    if is_own(text):
        return CheckerCall(absolute(text))
    name, _, given = text.partition(":")
    try:
        return CheckerCall(name, dict(map(setting, filter(None, given.split(",")))))
    except ValueError as error:
        raise CheckerCallError(f"checker {text!r}: {error}") from None


def setting(text: str) -> tuple[str, Any]:
    """An option as it is typed: NAME=VALUE, the value as JSON where it is that, else as a word.

    Raises:
        ValueError: it is not of that form.

    >>> setting("keys=3"), setting("model=serializable")
    (('keys', 3), ('model', 'serializable'))
    """
    name, sign, value = text.partition("=")
    if not sign or not name:
        raise ValueError(f"{text!r} is not NAME=VALUE")
    try:
        return name, json.loads(value)
    except json.JSONDecodeError:
        return name, value
