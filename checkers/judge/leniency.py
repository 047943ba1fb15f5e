"""Finds the observations that a model excuses: reads of null, failed comparisons, doubtful flags and revisions.

A strict check tries a model that uses them. If that passes too, they are checked; otherwise they count as unchecked.

For revisions it is also enough that ``revisions:reads=store`` passes, if that check finds no violation without the
revisions of reads.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from types import NoneType

from msgspec import structs

from splitbrain.checkers.history import READS, SCAN, WRITES, History, Op, is_mismatch
from splitbrain.checkers.history.assumptions import assume_option
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.scans import ATOMIC
from splitbrain.checkers.history.summaries import answers_of
from splitbrain.checkers.history.values import KEY_CHARS, freeze, same, show
from splitbrain.checkers.interpret.fields.vocabulary import is_acknowledgment
from splitbrain.checkers.judge.strength import LateReads, accesses
from splitbrain.checkers.linear import scans
from splitbrain.checkers.models import Model, MultiRegister, Register
from splitbrain.checkers.models.effects import Use
from splitbrain.checkers.models.registers import LENIENT_MODELS
from splitbrain.checkers.models.versioned import PUT
from splitbrain.checkers.verdict.unchecked import Unchecked

#: The words of these parts in `NAMED_ASSUMPTIONS`.
NULLS, REVISIONS = "nulls", "revisions"
_CONDITIONAL = ("cas", "acquire", "release")


def excused_parts(
    history: History, model: Model, passes: Callable[[Model], bool] | None
) -> Iterator[Unchecked]:
    """Yield what a lenient model has excused in a valid history. A strict check gives `passes`, which tries a model."""
    if not isinstance(model, Register | MultiRegister) or model.strict_nil:
        return
    if NULLS not in history.ignored:
        model = replace(model, strict_nil=True)
        nulls = _late_nulls(history, model)
        if passes is not None and (nulls or isinstance(model, MultiRegister) or _null_reads(history.samples)):
            nulls = [] if passes(model) else nulls or _null_reads(history.lines)
        if nulls:
            yield unchecked_nulls(model.name, nulls[0], len(nulls))
            return
    if passes is None or not isinstance(model, Register) or "reasons" in history.ignored:
        return
    if any(map(_is_mismatch, history.samples)) and not passes(replace(model, uses_mismatch=True)):
        failed = list(filter(_is_mismatch, history.lines))
        yield Unchecked(
            part="reasons",
            f="cas",
            count=len(failed),
            example=show(failed[0].error),
            index=failed[0].index,
            options=("--model etcd-register",),
        )


def unchecked_atomicity(
    history: History, model: Model, passes: Callable[[History], bool] | None
) -> Iterator[Unchecked]:
    """Yield the successful scans, if they were checked key by key and nothing declares that to be enough.

    A strict check gives `passes`, which tries them as atomic ones.
    """
    if scans.has_scans(history, model) and scans.declared_atomicity(history, model) is None:
        declared = history.with_lines(history.lines)
        declared.ignored = history.ignored | {ATOMIC}
        if passes is not None and passes(declared):
            return
        events = [op for op in history.lines if op.f == SCAN and op.type == "ok"]
        for first in events[:1]:
            yield Unchecked(
                part="atomicity",
                f=SCAN,
                count=len(events),
                example=show(freeze(first.value), KEY_CHARS),
                index=first.index,
                options=(assume_option(ATOMIC),),
            )


def unchecked_nulls(model: str, example: Op, count: int) -> Unchecked:
    """Describe the reads of null that the model of this name lets match any value."""
    options = (f"--model {LENIENT_MODELS[model]}",) if model in LENIENT_MODELS else ()
    return Unchecked(
        part="nulls", f=example.f, count=count, example="null", index=example.index, options=options
    )


def _is_mismatch(op: Op) -> bool:
    return op.type == "fail" and is_mismatch(op, bare=False)


def _null_reads(events: Sequence[Op]) -> list[Op]:
    answers = (op for op in events if op.type == "ok" and type(op.process) is int)
    return [op for op in answers if any(is_read and value is None for is_read, _, value in accesses(op))]


def _late_nulls(history: History, model: Register | MultiRegister) -> list[Op]:
    """Return the reads of null that began when their key was known to hold a value."""
    lines = history.lines
    if isinstance(model, Register):
        has_initial = model.start is not None
        if not any(op.value is None and op.type == "ok" and op.f in READS for op in history.samples):
            return []
        if isinstance(lines, Events) and lines.table.late_null_read(has_initial) == 0:
            return []
        if has_initial:
            return _null_reads(lines)
    late = LateReads()
    return [op for op in lines if type(op.process) is int and None in late.add(op, learns_from_reads=True)]


def doubtful_flags(history: History, uses: Mapping[str, Use], *, needs_contrast: bool) -> list[Op]:
    """Return the completions that count as successes, although their result, null or 0, may report a rejection.

    With `needs_contrast`, another operation of the same name must report its success, as by true or 1.
    """
    if "results" in history.ignored:
        return []
    fs = [f for f, use in uses.items() if f == PUT or (f in _CONDITIONAL and Use.RESULT not in use)]
    return [op for f in fs for op in _doubtful_flags_of(history, f, needs_contrast=needs_contrast)]


def _doubtful_flags_of(history: History, f: str, *, needs_contrast: bool) -> list[Op]:
    """Return the successful completions of `f` whose result is null or 0, if its results look like flags.

    For example, if one cas returned 1 and another 0, the latter is doubtful. If the first returned 7, neither is.
    """
    # The samples have one event of each kind, so most histories are settled without a pass over all events.
    result_types = set()
    writes_have_results = False
    for op in history.samples:
        if op.type != "ok":
            continue
        if op.f == f:
            result_types.add(type(op.value))
        if op.f in WRITES and op.value is not None:
            writes_have_results = True
    if result_types.isdisjoint((int, NoneType)):
        return []
    # Only a cas is doubtful by itself, and only in a history that records no failed comparison in the usual way.
    if not needs_contrast:
        needs_contrast = f != "cas" or any(map(_is_mismatch, history.samples))
    # Null is the usual acknowledgment, except in a history whose writes have results.
    if result_types == {NoneType} and (needs_contrast or not writes_have_results):
        return []

    negative = []
    has_contrast = False
    for invocation, completion in answers_of(history, f):
        result = completion.value
        if result is None:
            negative.append(completion)
        elif same(result, 0):
            if not same(invocation.value, 0):  # a result that repeats the argument is no flag
                negative.append(completion)
        elif result and not same(result, invocation.value):
            if not (result == 1 or is_acknowledgment(result)):  # the results are data, and not flags
                return []
            has_contrast = True
    if needs_contrast and not has_contrast:
        return []
    return negative


def as_rejections(history: History, completions: Sequence[Op]) -> History:
    """Return the history in which these operations returned false."""
    rejected = {
        id(op): structs.replace(op, value=False)
        if op.f == PUT
        else structs.replace(op, type="fail", error="mismatch")
        for op in completions
    }
    return history.with_lines([rejected.get(id(op), op) for op in history.lines])


def flag_message(example: Op, as_success: str, as_rejection: str) -> str:
    """Explain that the verdict depends on the meaning of a doubtful flag."""
    return (
        f"the {example.f} at index {example.index} returned {show(freeze(example.value))}. The history is {as_success} "
        f"if that means success, but {as_rejection} if it means a rejection; record a rejection as false, as with "
        f"bool(result), or give {assume_option('results')} if it means success"
    )


def unchecked_revisions(history: History, option: str) -> Unchecked:
    """Describe the revisions of a history that has some, and the option that checks them."""
    events = [op for op in history.lines if op.revision is not None]
    return Unchecked(
        part="revisions",
        f=", ".join(sorted({op.f for op in events})),
        count=len(events),
        example=str(events[0].revision),
        index=events[0].index,
        options=(option,),
    )
