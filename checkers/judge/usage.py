"""Finds the arguments and results that a model or checker leaves out.

Each comes with a `Doubt`, whose other meanings are the models that check it. If there are none, a pass is withheld.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Literal

from splitbrain.checkers.history import WRITES, History, Op
from splitbrain.checkers.history.assumptions import (
    INVALID,
    VALID,
    Alternative,
    Assumption,
    Doubt,
    assume_field,
    assume_option,
)
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.scans import SCAN_NAMES
from splitbrain.checkers.history.summaries import answers_of, distinct_values, event_counts, own_results
from splitbrain.checkers.history.synonyms import synonym_in
from splitbrain.checkers.history.values import FALSE, TRUE, freeze, show
from splitbrain.checkers.judge.leniency import Excuse
from splitbrain.checkers.judge.results import (
    KEY_UPDATES,
    REPORTING_SET,
    Evidence,
    as_rejections,
    evidence_of,
    first_result,
    new_values_as_successes,
    possible_rejections,
    with_unwrapped_results,
    written_values,
)
from splitbrain.checkers.models import model_by_name, uses_of
from splitbrain.checkers.models.effects import Use
from splitbrain.checkers.models.registers import NO_RESULT, REPORTING_KV
from splitbrain.checkers.verdict.unchecked import Unchecked

#: For a model or checker, the models of the same object that check more of its results.
_FULLER_MODELS = {
    **dict.fromkeys(
        ("register", "cas-register", "etcd-register", "kv", "string-kv", "revision-register", "revision-kv"),
        (REPORTING_KV,),
    ),
    **dict.fromkeys(("counter", "eventual-counter"), ("add-and-get", "get-and-add")),
    **dict.fromkeys(("set", "set-full", "eventual-set"), (REPORTING_SET,)),
    **dict.fromkeys(("mutex", "owned-mutex"), ("fenced-mutex",)),
    "reentrant-mutex": ("reentrant-fenced-mutex",),
}
#: The lock models that check the arguments that ``mutex`` ignores.
_MODELS_WITH_OWNERS = ("owned-mutex", "fenced-mutex")
_EXAMPLE_CHARS = 30


def ignored_parts(history: History, name: str, uses: Mapping[str, Use]) -> Iterator[Excuse]:
    """Yield the arguments and results that carry information, and that the model or checker `name` does not use."""
    if example := ignored_argument(history, uses):
        stricter = [Alternative(target=model) for model in _MODELS_WITH_OWNERS if name == "mutex"]
        yield _excuse("arguments", example, _count_like(history, example), stricter)
    for f in _fs_with_ignored_results(history, uses):
        if example := first_result(history, f) or _reported_change(history, name, f):
            # The other operations do not depend on a scan, which none of those models takes.
            rewrite = None if history.client_fs().isdisjoint(SCAN_NAMES) else _without_scans
            meaning = "on a copy of the history without its scans" if rewrite else ""
            stricter = [
                Alternative(target=model, meaning=meaning, rewrite=rewrite)
                for model in models_checking(name, f)
                if _supports(model, history)
            ]
            yield _excuse("results", example, _count_like(history, example), stricter)


def _reported_change(history: History, name: str, f: str) -> Op | None:
    """Return an update of a set that returns true, unless that must be right even if it means "changed"."""
    if REPORTING_SET not in models_checking(name, f):
        return None
    if not any(op.value is True and (op.type, op.f) == ("ok", f) for op in history.samples):
        return None
    changes = [answer for answer in answers_of(history, f) if answer.completion.value is True]
    additions = [hashable([op.key, op.value]) for op in history.lines if (op.type, op.f) == ("invoke", "add")]
    are_new = f == "add" and not history.initial and len(set(additions)) == len(additions)
    return changes[0].completion if changes and not are_new else None


def _excuse(
    part: Literal["results", "arguments"], example: Op, count: int, stricter: list[Alternative]
) -> Excuse:
    shown = show(freeze(example.value), _EXAMPLE_CHARS)
    options = tuple(f"{one.option} {one.meaning}".strip() for one in stricter)
    unchecked = Unchecked(
        part=part, f=example.f, count=count, example=shown, index=example.index, options=options
    )
    subject = f"the {part.removesuffix('s')} of each {example.f} (such as {shown} at index {example.index})"
    remedy = f"declare it irrelevant with {assume_option(part)}, or check it with your own model"
    return unchecked, Doubt(
        subject, VALID, tuple(stricter), remedy, "was not checked", topic=f"{part} of {example.f}"
    )


def _supports(model: str, history: History) -> bool:
    known = uses_of(model_by_name(model)) or {}
    return all(f in SCAN_NAMES or synonym_in(known, f) for f in history.client_fs())


def _without_scans(history: History) -> History:
    return history.with_lines([op for op in history.lines if op.f not in SCAN_NAMES])


def ignored_new_values(history: History, plain: History) -> Iterator[Excuse]:
    """Yield the results of a cas that were taken for its new value, although they may be a wrong previous one."""
    if "results" not in history.ignored and (replaced := new_values_as_successes(history, plain)):
        yield _excuse(
            "results", replaced[0], len(replaced), [Alternative((assume_field("previous_values"),))]
        )


def doubts_on_successes(history: History, name: str, uses: Mapping[str, Use]) -> Iterator[Doubt]:
    """Yield the doubts about a violation that may rest on results which the model `name` has taken for successes."""
    remedy = f"give {assume_option('results')} if it means success"
    if "cas" in _fs_with_ignored_results(history, uses) and models_checking(name, "cas"):
        if (example := first_result(history, "cas")) and example.value is not None:
            found = Alternative(
                target=REPORTING_KV, meaning="if a cas returns a flag, or the value that it found"
            )
            yield Doubt(
                _result_of(example), INVALID, (found,), remedy, "was taken for a success", topic="found"
            )
    suspects = possible_rejections(history, uses)
    if not suspects:
        return
    fields = _nulls_as_failures(history, suspects)
    if isinstance(suspects[0].value, dict):
        remedy = f"name the field with the outcome, as in --field outcome=result.ok, or {remedy}"
    elif not fields:
        remedy = f'record a rejection as false or as "fail", or {remedy}'
    rejected = Alternative(
        fields, meaning="if it means a rejection", rewrite=partial(as_rejections, suspects)
    )
    yield Doubt(
        _result_of(suspects[0]), INVALID, (rejected,), remedy, "was taken for a success", topic="rejections"
    )


def _nulls_as_failures(history: History, suspects: Sequence[Op]) -> tuple[str, ...]:
    """Return the value of ``--field`` that makes just these completions fail; nothing if it would change others."""
    fs = {op.f for op in suspects}
    are_nulls = all(op.value is None for op in suspects)
    # The option also fails any other operation without a result. A rejected cas says more than a failure.
    if are_nulls and fs <= {"acquire", "release"} and len(fs) == len(history.origin.fs_without_result):
        return (f"outcome={history.origin.result_field}:null=fail",)
    return ()


def _result_of(op: Op) -> str:
    return f"the result {show(freeze(op.value), _EXAMPLE_CHARS)} of the {op.f} at index {op.index}"


def _count_like(history: History, example: Op) -> int:
    counts = event_counts(history, with_value=True)
    return sum(count for op, count in counts if (op.type, op.f) == (example.type, example.f))


def _fs_with_ignored_results(history: History, uses: Mapping[str, Use]) -> list[str]:
    if "results" in history.ignored:
        return []
    return sorted(f for f in history.client_fs() & uses.keys() if Use.RESULT not in uses[f])


def models_checking(name: str, f: str) -> list[str]:
    return [
        model
        for model in _FULLER_MODELS.get(name, ())
        if Use.RESULT in (uses_of(model_by_name(model)) or {}).get(f, Use.NOTHING)
    ]


def ignored_argument(history: History, uses: Mapping[str, Use]) -> Op | None:
    """Return an invocation with an ignored argument, if those vary. Recorders often fill those of reads."""
    fs = {f for f, use in uses.items() if use is Use.NOTHING}
    if "arguments" in history.ignored or not any(
        op.f in fs and op.type == "invoke" and op.value is not None for op in history.samples
    ):
        return None
    given = [invocation for invocation, _ in answers_of(history, *fs) if invocation.value is not None]
    return next((op for op in given if op.value != given[0].value), None)


def ignored_evidence(history: History, name: str, uses: Mapping[str, Use]) -> Evidence:
    """Return how clearly the results that this model ignores, and that another one checks, show the state."""
    fs = [f for f in _fs_with_ignored_results(history, uses) if models_checking(name, f)]
    history = with_unwrapped_results(history, fs)
    return max((evidence_of(history, f, uses) for f in fs), default=Evidence.NONE)


def only_acknowledged(plain: History) -> set[str]:
    """Return the updates whose results `with_plain_results` has all replaced, so that `REPORTING_KV` checks none."""
    return {f for f in plain.client_fs() & KEY_UPDATES if distinct_values(plain, "ok", [f]) == {NO_RESULT}}


def assumptions_on_nulls(history: History, acknowledged: set[str]) -> Iterator[Assumption]:
    """Yield an assumption for each update that returns only null, although others return previous values."""
    if not acknowledged or not history.ignored.isdisjoint(("results", "nulls")):
        return
    reported = distinct_values(history, "ok", {*WRITES, "delete"} - acknowledged)
    if reported.isdisjoint(written_values(history) - {TRUE, FALSE}):
        return
    for f in sorted(acknowledged - {"cas"}):
        if next(own_results(history, f), None) is None:
            remedy = (
                f"other updates return the previous value, so give {assume_option('nulls')} if a {f} does not"
            )
            yield Assumption(f"the result of each {f} (taken for an acknowledgment)", remedy=remedy)
