"""Recorded arguments and results that a model or checker does not look at, as assumptions.

A model declares what it uses in its attribute ``uses``; without that, it is taken to use everything. The other results
of the operations of one name are of one of three kinds:

    acknowledgments   null, the argument, or a constant such as "OK". They say nothing.
    receipts          unrelated to the written values, such as revisions, or the value of a concurrent write in
                      place of a write's own. No model checks them; a note names them.
    observations      all others. A pass stands only if a model that checks them confirms it.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import WRITES, History, Op
from splitbrain.checkers.history.assumptions import VALID, Alternative, Assumption
from splitbrain.checkers.history.calls import calls_of, hashable
from splitbrain.checkers.history.events import Events, pairs_of
from splitbrain.checkers.history.synonyms import ACKNOWLEDGED
from splitbrain.checkers.history.values import freeze, same, show
from splitbrain.checkers.interpret.vocabulary import is_acknowledgment
from splitbrain.checkers.models import model_by_name, uses_of
from splitbrain.checkers.models.effects import Use
from splitbrain.checkers.models.registers import NO_RESULT, REPORTING_KV

REPORTING_SET = "set-with-results"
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
_MODELS_WITH_OWNERS = ("owned-mutex", "fenced-mutex")
_SPELLINGS_MAX = 4  # of acknowledgments that are recognized on columns


class _Answer(NamedTuple):
    """A successful operation."""

    invocation: Op
    completion: Op

    @property
    def is_silent(self) -> bool:
        return self.completion.value is None or same(self.completion.value, self.invocation.value)


class UnusedPart(NamedTuple):
    """The arguments or results of the operations of one name, which carry information that a check leaves out.

    Attributes:
        part: ``arguments`` or ``results``, which is also its name in ``--field ignore=``.
        op: an event that has one.
        is_observation: whether they may show the state of the object.
        is_evident: whether they can hardly be anything else, so that they decide the choice of a model.
    """

    part: str
    op: Op
    is_observation: bool = False
    is_evident: bool = False


def assumptions_of(history: History, name: str, uses: Mapping[str, Use]) -> Iterator[Assumption]:
    """Yield what the model or checker of this name assumes by leaving out parts of operations."""
    for part in unused_parts(history, uses):
        f, noun = part.op.f, part.part.removesuffix("s")
        subject = (
            f"the {noun} of each {f} (such as {show(freeze(part.op.value), 30)} at index {part.op.index})"
        )
        models: Sequence[str] = _MODELS_WITH_OWNERS if (name, noun) == ("mutex", "argument") else ()
        if part.is_observation:
            models = [one for one in _FULLER_MODELS.get(name, ()) if _checks_result(one, f)]
        yield Assumption(
            subject,
            VALID if models or part.is_observation else (),
            tuple(Alternative(target=model) for model in models),
            f"leave the {part.part} out, with --field ignore={part.part} or by not recording them",
            needs_one=True,
        )


def _checks_result(model: str, f: str) -> bool:
    return Use.RESULT in (uses_of(model_by_name(model)) or {}).get(f, Use.NOTHING)


def unused_parts(history: History, uses: Mapping[str, Use]) -> list[UnusedPart]:
    """Find the arguments and results that carry information and that `uses` does not declare."""
    parts = [] if "arguments" in history.ignored else _unused_arguments(history, uses)
    if "results" in history.ignored:
        return parts
    for f in sorted(history.client_fs() & uses.keys()):
        may_report = f in {"delete", "remove"} or (f == "add" and "subtract" not in uses)
        if Use.RESULT not in uses[f] and not _columns_show_none(history, f, may_report=may_report):
            parts += _unused_results(history, _answers(history, f), may_report=may_report)
    return parts


def _answers(history: History, *fs: str) -> list[_Answer]:
    invocations: dict[int | str, Op] = {}
    answers = []
    for op in history.lines:
        if op.f not in fs or type(op.process) is not int:
            continue
        if op.type == "invoke":
            invocations[op.process] = op
        elif op.type == "ok" and op.process in invocations:
            answers.append(_Answer(invocations[op.process], op))
    return answers


def _unused_arguments(history: History, uses: Mapping[str, Use]) -> list[UnusedPart]:
    """A constant carries no information. Recorders often fill the argument of a read, so that does not count."""
    unread = {f for f, use in uses.items() if use is Use.NOTHING}
    if not any(op.f in unread and op.type == "invoke" and op.value is not None for op in history.samples):
        return []
    given = [one.invocation for one in _answers(history, *unread) if one.invocation.value is not None]
    other = next((op for op in given if op.value != given[0].value), None)
    return [] if other is None else [UnusedPart("arguments", other)]


def _columns_show_none(history: History, f: str, *, may_report: bool) -> bool:
    """Whether the columns of a scanned history show that all results are acknowledgments."""
    pairs = pairs_of(history, needs_indexes=False) if isinstance(history.lines, Events) else None
    if pairs is None:
        return False
    places = pairs.distinct_results(pairs.table.words.number_of(f), _SPELLINGS_MAX)
    return len(places) < _SPELLINGS_MAX and all(
        _says_nothing(history.lines[place].value, may_report=may_report) for place in places
    )


def _says_nothing(result: Any, *, may_report: bool) -> bool:
    return is_acknowledgment(result) and not (may_report and result is True)


def _unused_results(history: History, answers: Sequence[_Answer], *, may_report: bool) -> list[UnusedPart]:
    """Classify results; with `may_report`, true and 1 may mean that the operation changed something."""
    others = [
        one
        for one in answers
        if not one.is_silent and not _says_nothing(one.completion.value, may_report=may_report)
    ]
    if not others:
        return []
    results = [hashable(one.completion.value) for one in answers]
    distinct, first = set(results), others[0].completion
    written = _written(history)
    if len(distinct) == 1 and _is_status(others, written, may_report=may_report):
        return []
    if not may_report and (
        _are_receipts(answers, others, written) or _are_current_values(history, answers, others)
    ):
        return [UnusedPart("results", first)]
    is_flag = may_report and distinct - {None} in ({freeze(False)}, {freeze(False), freeze(True)}, {0, 1})
    return [
        UnusedPart("results", first, True, is_flag or (None in distinct and distinct <= {None, *written}))
    ]


def _written(history: History) -> set[Hashable]:
    values = (
        op.value[-1] if op.f == "cas" and isinstance(op.value, list | tuple) and op.value else op.value
        for op in history.lines
        if op.type == "invoke"
    )
    return {hashable(history.initial), *map(hashable, values)} - {None}


def _is_status(answers: Sequence[_Answer], written: set[Hashable], *, may_report: bool) -> bool:
    """Whether a result that all operations share is a code for success, such as 0, 1 or "STORED"."""
    invocation, completion = answers[0]
    result, f = completion.value, completion.f
    if isinstance(result, bool) or (
        f in {"add", "subtract"} and invocation.value is None and type(result) is int
    ):
        return False
    if result in (0, 1):
        return not (may_report and result == 1)
    is_amount = isinstance(result, int | float) and f not in ACKNOWLEDGED
    return len(answers) > 1 and not is_amount and hashable(result) not in written


def _are_receipts(answers: Sequence[_Answer], others: Sequence[_Answer], written: set[Hashable]) -> bool:
    """Whether all results have one type, and most differ from each other and from the written values."""
    f, kinds = answers[0].completion.f, {type(one.completion.value) for one in answers}
    if len(answers) < 2 or len(kinds) > 1 or 2 * len(others) <= len(answers):
        return False
    if kinds == {int} and f in {"enqueue", "push", "append"}:  # a length or an offset
        return all(one.completion.value >= 0 for one in answers)
    fresh = {
        (hashable(one.invocation.key), result)
        for one in others
        if (result := hashable(one.completion.value)) not in written
    }
    return (kinds == {dict} or (f in ACKNOWLEDGED and kinds != {bool})) and 2 * len(fresh) > len(answers)


def _are_current_values(history: History, answers: Sequence[_Answer], others: Sequence[_Answer]) -> bool:
    """Whether writes return the key's value at the time of their response: their own, or that of a concurrent write."""
    if (
        others[0].completion.f not in WRITES
        or any(one.completion.value is None for one in answers)
        or len(others) == len(answers)
    ):
        return False
    unexplained = {id(one.completion) for one in others}
    writes = [call for call in calls_of(history) if call.f in WRITES and call.status != "fail"]
    ends: dict[
        Hashable, float
    ] = {}  # for a key and a value, the latest return among the writes invoked so far
    invoked = 0
    for call in sorted(
        (one for one in writes if id(one.complete) in unexplained), key=lambda one: one.ret or 0
    ):
        while invoked < len(writes) and (write := writes[invoked]).call < (call.ret or 0):
            written = hashable([write.key, write.argument])
            ends[written] = max(ends.get(written, -1), write.ret or math.inf)
            invoked += 1
        if ends.get(hashable([call.key, call.result]), -1) < call.call:
            return False
    return True


def with_plain_results(history: History, model: str) -> History:
    """Spell results as the models with results take them: counts of 0 and 1 as booleans, and acknowledgments alike."""
    if model not in {REPORTING_KV, REPORTING_SET}:
        return history
    fs = ("add", "remove") if model == REPORTING_SET else (*WRITES, "delete")
    parts = unused_parts(history, dict.fromkeys(fs, Use.ARGUMENT))
    observed = {part.op.f for part in parts if part.is_observation}
    plain: dict[int, Any] = {}  # by the identity of a completion
    for f in fs:
        answers = _answers(history, f)
        results = {hashable(one.completion.value) for one in answers}
        if f not in WRITES and results <= {0, 1} and (f in observed or (f == "delete" and not observed)):
            plain |= {id(one.completion): bool(one.completion.value) for one in answers}
        elif model == REPORTING_KV and f not in observed and (observed or results != {None}):
            plain |= {id(one.completion): NO_RESULT for one in answers}
        elif f in WRITES and None not in results:  # runs record the argument in place of null
            plain |= {id(one.completion): NO_RESULT for one in answers if one.is_silent}
    return history.with_lines(
        [replace(op, value=plain[id(op)]) if id(op) in plain else op for op in history.lines]
    )
