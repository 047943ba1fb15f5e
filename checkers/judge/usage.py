"""Counts the recorded data that a model or checker leaves out.

A named model defines the question, so these counts never change its verdict. If the model was only inferred, data that
another model would check is also an assumption, and that model is tried.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from splitbrain.checkers.history import WRITES, History, Op
from splitbrain.checkers.history.assumptions import (
    EITHER,
    VALID,
    Alternative,
    Assumption,
    assume_option,
    option_of,
)
from splitbrain.checkers.history.scans import SCAN_NAMES
from splitbrain.checkers.history.summaries import answers_of, distinct_values, event_counts, own_results
from splitbrain.checkers.history.synonyms import synonym_in
from splitbrain.checkers.history.values import FALSE, TRUE, freeze, show
from splitbrain.checkers.judge.results import (
    KEY_UPDATES,
    REPORTING_SET,
    Evidence,
    evidence_of,
    first_result,
    new_values_as_successes,
    reports_failure,
    with_plain_results,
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


def unchecked_parts(history: History, name: str, uses: Mapping[str, Use]) -> Iterator[Unchecked]:
    """Yield the arguments and results that carry information, and that the model or checker `name` does not use."""
    if example := ignored_argument(history, uses):
        options = tuple(map(option_of, _MODELS_WITH_OWNERS if name == "mutex" else ()))
        yield Unchecked(
            part="arguments",
            f=example.f,
            count=_count_like(history, example),
            example=show(freeze(example.value), _EXAMPLE_CHARS),
            index=example.index,
            options=options,
        )
    for f in _fs_with_ignored_results(history, uses):
        if example := first_result(history, f, uses):
            yield unchecked_results(name, example, _count_like(history, example), history.client_fs())


def unchecked_results(name: str, example: Op, count: int, fs: Collection[str] = ()) -> Unchecked:
    """Describe the results, of which `example` has one, that the model or checker `name` leaves out.

    `fs` are the operations of the history, which a model must support to be offered.
    """
    options = []
    for model in models_checking(name, example.f):
        known = uses_of(model_by_name(model)) or {}
        unknown = [f for f in fs if f not in known and not synonym_in(known, f)]
        if not unknown:
            options.append(option_of(model))
        elif all(f in SCAN_NAMES for f in unknown):  # the other operations do not depend on a scan
            options.append(f"{option_of(model)} on a copy of the history without its scans")
    return Unchecked(
        part="results",
        f=example.f,
        count=count,
        example=show(freeze(example.value), _EXAMPLE_CHARS),
        index=example.index,
        options=tuple(options),
    )


def unchecked_new_values(history: History, plain: History) -> Iterator[Unchecked]:
    """Yield the results of a cas that were taken for its new value, although they may be a wrong previous one."""
    if "results" in history.ignored:
        return
    if replaced := new_values_as_successes(history, plain):
        yield Unchecked(
            part="results",
            f="cas",
            count=len(replaced),
            example=show(freeze(replaced[0].value), _EXAMPLE_CHARS),
            index=replaced[0].index,
            options=(assume_option("previous_values"),),
        )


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


def assumption_on(part: Unchecked, history: History, name: str, uses: Mapping[str, Use]) -> Assumption | None:
    """Return the assumption that the inferred target `name` may leave out this part, if that is in doubt."""
    f = part.f
    subject = f"the {part.part.removesuffix('s')} of each {f} (such as {part.example} at index {part.index})"
    history = with_unwrapped_results(history, [f])
    models: Sequence[str] = _MODELS_WITH_OWNERS if part.part == "arguments" else models_checking(name, f)
    has_maps = any((op.type, op.f) == ("ok", f) and isinstance(op.value, dict) for op in history.samples)
    if has_maps and any(reports_failure(op.value) for op in own_results(history, f)):
        remedy = f"name the field with the outcome, as in --field outcome=result.ok, or give {assume_option('results')}"
        return Assumption(subject, EITHER, remedy=remedy)
    if not part.options or (part.part == "results" and not evidence_of(history, f, uses)):
        return None
    meaning = ""
    remedy = f"leave the {part.part} out, with {assume_option(part.part)} or by not recording them"
    if f == "cas" and models == [REPORTING_KV]:
        if new_values_as_successes(history, with_plain_results(history, REPORTING_KV, is_named=False)):
            meaning = "if a cas that succeeds returns its new value"
            declaration = f"{option_of(REPORTING_KV)} {assume_option('previous_values')}"
            remedy = f"give {declaration} if a cas returns the previous value, or {remedy}"
    return Assumption(
        subject,
        EITHER if f == "cas" else VALID,  # the result of a cas may say that it failed
        tuple(Alternative(target=model, meaning=meaning) for model in models),
        remedy,
        needs_one=True,
    )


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
