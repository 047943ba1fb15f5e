"""Finds the recorded arguments and results that a model or checker ignores, and reports them as assumptions.

An `Assumption` is a guess that the judge tests with other models. It names the verdicts that a wrong guess could
overturn: `VALID`, `EITHER`, or ``()`` for none. `History.samples` is a subset of the events with every kind of event.

A model declares what it uses in its attribute ``uses``; without that, it is taken to use everything. The other results
of the operations of one name are of one of three kinds:

    acknowledgments   null, the argument, or a constant such as "OK". They carry no information.
    receipts          unrelated to the written values, such as revisions, or the value of a concurrent write in
                      place of a write's own. No model checks them; a note names them. Lengths must be possible.
    observations      all others. A pass stands only if a model that checks them confirms it.

Some results fit two kinds, such as a 1 from every enqueue. They count as observations unless they contradict the
object's state at least `_CONVENTION_MIN` times.

``f`` is the name of an operation, as in Jepsen, and ``fs`` is a set of such names. An *answer* is a successful
operation. A *put* adds an element to a queue or stack, and a *take* removes one; the put of a key-value store is called
a write.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import READS, WRITES, History, Op, collector_paused
from splitbrain.checkers.history.assumptions import EITHER, VALID, Alternative, Assumption
from splitbrain.checkers.history.calls import calls_of, hashable
from splitbrain.checkers.history.events import Events, pairs_of
from splitbrain.checkers.history.synonyms import ACKNOWLEDGED, REMOVALS, TAKES
from splitbrain.checkers.history.values import FALSE, TRUE, freeze, same, show
from splitbrain.checkers.interpret.fields import leaves
from splitbrain.checkers.interpret.vocabulary import (
    flag_outcome,
    is_acknowledgment,
    is_error_name,
    is_update_result_name,
    outcome_of,
)
from splitbrain.checkers.linear import check_linearizable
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
#: The lock models that check the arguments that ``mutex`` ignores.
_MODELS_WITH_OWNERS = ("owned-mutex", "fenced-mutex")
#: If an addition returns a map, these fields may hold the counter.
_COUNTER_NAMES = frozenset({"value", "count", "counter", "total", "new_value"})
#: Updates that may return the previous value of their key.
_REPLACING = WRITES | {"delete"}
_PUTS = frozenset({"enqueue", "push"})
#: If all puts return the same number, and it is above 1 and below this, it is taken for a length, not a status code.
_STATUS_CODE_MIN = 100
#: Results that contradict the object's state so often, and never show it, follow a convention. Fewer may be a fault.
_CONVENTION_MIN = 3
#: The name in ``--field ignore=`` that confirms that an update which always returns null only acknowledges.
_NULLS = "nulls"
_LENGTHS_BUDGET = Budget(seconds=10.0)
#: The shortcut `_columns_have_only_acknowledgments` gives up at this many distinct results.
_SPELLINGS_MAX = 4


class _Answer(NamedTuple):
    """A successful operation."""

    invocation: Op
    completion: Op

    @property
    def is_silent(self) -> bool:
        """Whether the result is null or repeats the argument."""
        return self.completion.value is None or same(self.completion.value, self.invocation.value)

    @property
    def is_plain_swap(self) -> bool:
        """Whether it is a cas whose result only says that it swapped, whatever the other updates return."""
        return self.invocation.f == "cas" and (self.is_silent or self.completion.value is True)

    def returns_operand(self, position: int) -> bool:
        """Whether it is a cas that returns its expected value (0), or its new one (1)."""
        pair = self.invocation.value
        is_cas = self.invocation.f == "cas" and isinstance(pair, list | tuple) and len(pair) == 2
        return is_cas and same(self.completion.value, pair[position])


class UnusedPart(NamedTuple):
    """The arguments or results of the operations of one name, which carry information that a check leaves out.

    Attributes:
        part: ``arguments`` or ``results``, which is also its name in ``--field ignore=``.
        op: an event that has one.
        is_observation: whether they may show the state of the object.
        is_evident: whether they can hardly be anything else, so that they decide the choice of a model.
        is_failure: whether the result of `op` says that it failed, although it was recorded as ``ok``.
    """

    part: str
    op: Op
    is_observation: bool = False
    is_evident: bool = False
    is_failure: bool = False


def assumptions_of(history: History, name: str, uses: Mapping[str, Use]) -> Iterator[Assumption]:
    """Yield what the model or checker of this name assumes by leaving out parts of operations."""
    for part in unused_parts(history, uses):
        f, noun = part.op.f, part.part.removesuffix("s")
        subject = (
            f"the {noun} of each {f} (such as {show(freeze(part.op.value), 30)} at index {part.op.index})"
        )
        if part.is_failure:
            remedy = "name the field with the outcome, as in --field outcome=result.ok, or give --field ignore=results"
            yield Assumption(subject, EITHER, remedy=remedy)
            continue
        # The models to try, because they check the part that this one ignores.
        models: Sequence[str] = _MODELS_WITH_OWNERS if (name, noun) == ("mutex", "argument") else ()
        if part.is_observation:
            models = [fuller for fuller in _FULLER_MODELS.get(name, ()) if _checks_result(fuller, f)]
        # The result of a cas may say that it failed, which can overturn either verdict.
        is_conditional = f == "cas" and part.is_observation and bool(models)
        yield Assumption(
            subject,
            EITHER if is_conditional else VALID if models or part.is_observation else (),
            tuple(Alternative(target=model) for model in models),
            f"leave the {part.part} out, with --field ignore={part.part} or by not recording them",
            needs_one=True,
        )
    if name == REPORTING_KV and history.ignored.isdisjoint(("results", _NULLS)):
        yield from _assumptions_on_nulls(history)


def _assumptions_on_nulls(history: History) -> Iterator[Assumption]:
    """Yield an assumption for each kind of update whose results all count as acknowledgments.

    If other updates return previous values, a null may instead say that the key was absent, and hide a lost value.
    """
    updates = _answers(history, *WRITES, "delete")
    results = {hashable(update.completion.value) for update in updates}
    has_previous_values = not results.isdisjoint(_written_values(history) - {NO_RESULT, TRUE, FALSE})
    for f in sorted({update.completion.f for update in updates}):
        if all(update.completion.value is NO_RESULT for update in updates if update.completion.f == f):
            overwrites = _count_overwrites(updates, f, exists_at_first=history.initial is not None)
            is_doubtful = has_previous_values and 0 < overwrites < _CONVENTION_MIN
            yield Assumption(
                f"the result of each {f} (taken for an acknowledgment)",
                VALID if is_doubtful else (),
                remedy=f"other updates return the previous value, so give --field ignore={_NULLS} if a {f} does not",
            )


def _count_overwrites(updates: Sequence[_Answer], f: str, *, exists_at_first: bool) -> int:
    """Count the operations `f` that found a value in their key, by the order of completions."""
    exists: dict[Hashable, bool] = {}
    count = 0
    for op, _ in updates:
        key = hashable(op.key)
        count += op.f == f and exists.get(key, exists_at_first)
        exists[key] = op.f in WRITES
    return count


def _checks_result(model: str, f: str) -> bool:
    return Use.RESULT in (uses_of(model_by_name(model)) or {}).get(f, Use.NOTHING)


@collector_paused()
def unused_parts(history: History, uses: Mapping[str, Use]) -> list[UnusedPart]:
    """Find the arguments and results that carry information and that `uses` does not declare."""
    parts = [] if "arguments" in history.ignored else _unused_arguments(history, uses)
    if "results" in history.ignored:
        return parts
    for f in sorted(history.client_fs() & uses.keys()):
        # Whether the result may report a change. With "subtract", the object is a counter and not a set.
        may_report = f in {"delete", "remove"} or (f == "add" and "subtract" not in uses)
        if Use.RESULT not in uses[f] and not _columns_have_only_acknowledgments(
            history, f, may_report=may_report
        ):
            parts += _unused_results(history, _answers(history, f), may_report=may_report)
    return parts


def _answers(history: History, *fs: str) -> list[_Answer]:
    """Return the clients' successful operations that have one of these names."""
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
    """Return the ignored arguments, if they vary. Those of reads do not count, since recorders often fill them."""
    fs_without_use = {f for f, use in uses.items() if use is Use.NOTHING}
    if not any(
        op.f in fs_without_use and op.type == "invoke" and op.value is not None for op in history.samples
    ):
        return []
    given = [
        answer.invocation
        for answer in _answers(history, *fs_without_use)
        if answer.invocation.value is not None
    ]
    differing = next((op for op in given if op.value != given[0].value), None)
    return [] if differing is None else [UnusedPart("arguments", differing)]


def _columns_have_only_acknowledgments(history: History, f: str, *, may_report: bool) -> bool:
    """Whether all results of `f` are acknowledgments; a shortcut for histories that are stored in integer columns.

    False is also returned if the shortcut does not apply.
    """
    pairs = pairs_of(history, needs_indexes=False) if isinstance(history.lines, Events) else None
    if pairs is None:
        return False
    places = pairs.distinct_results(pairs.table.words.number_of(f), _SPELLINGS_MAX)
    return len(places) < _SPELLINGS_MAX and all(
        _is_only_acknowledgment(history.lines[place].value, may_report=may_report) for place in places
    )


def _is_only_acknowledgment(result: Any, *, may_report: bool) -> bool:
    return is_acknowledgment(result) and not (may_report and result is True)


def _unused_results(history: History, answers: Sequence[_Answer], *, may_report: bool) -> list[UnusedPart]:
    """Classify results; with `may_report`, true and 1 may mean that the operation changed something."""
    informative = [
        answer
        for answer in answers
        if not answer.is_silent
        and not _is_only_acknowledgment(answer.completion.value, may_report=may_report)
    ]
    if not informative or all(answer.returns_operand(1) for answer in answers):
        return []
    if failed := next(
        (answer.completion for answer in informative if _reports_failure(answer.completion.value)), None
    ):
        return [UnusedPart("results", failed, is_failure=True)]
    return _informative_results(history, answers, informative, may_report=may_report)


def _informative_results(
    history: History, answers: Sequence[_Answer], informative: Sequence[_Answer], *, may_report: bool
) -> list[UnusedPart]:
    """Classify the results of `answers`. `informative` are the answers that are not plain acknowledgments."""
    distinct, first = {hashable(answer.completion.value) for answer in answers}, informative[0].completion
    written = _written_values(history)
    # One constant that looks like a status: an acknowledgment, a receipt, or rarely a wrong length.
    if len(distinct) == 1 and _is_status(history, informative, written, may_report=may_report):
        may_be_length = first.f in {*_PUTS, "append"} and type(first.value) is int
        if may_be_length and first.value == 1 and _may_be_faulty_length(history, first.f):
            return [UnusedPart("results", first, True)]
        may_be_flag = may_report and first.value in (0, 1)
        may_be_previous = first.f in _REPLACING and _has_written_type(first.value, written)
        return [UnusedPart("results", first)] if may_be_length or may_be_flag or may_be_previous else []
    if _truth_values(answers, written):
        is_evident = may_report and (FALSE in distinct or distinct == {0, 1})
        return [UnusedPart("results", first, True, is_evident)]
    if _are_receipts(history, answers, informative, written) or _are_current_values(
        history, answers, informative
    ):
        return [UnusedPart("results", first)]
    # Anything else is an observation. It is evident if the results are written values and some mean "absent".
    has_absent = first.f != "cas" and not distinct.isdisjoint((None, ""))
    return [UnusedPart("results", first, True, has_absent and distinct <= {None, "", *written})]


def _truth_values(answers: Sequence[_Answer], written: set[Hashable]) -> dict[Hashable, bool]:
    """Return the truth value of each result if the results are flags, and otherwise an empty map.

    For a write, true means that the key existed.
    """
    results = {hashable(answer.completion.value) for answer in answers}
    is_write = answers[0].completion.f in WRITES
    if is_write and (len(results) != 2 or results <= written or None in results):
        return {}
    if results <= {0, 1} or results <= {TRUE, FALSE, None}:
        # Stores differ in whether a write reports a new key or an existing one. The first write of a key shows which.
        first_result_by_key = {
            hashable(answer.invocation.key): bool(answer.completion.value) for answer in reversed(answers)
        }
        is_inverted = is_write and 2 * sum(first_result_by_key.values()) > len(first_result_by_key)
        return {result: bool(result) != is_inverted for result in results - {None}}
    # Otherwise look for words for "did not exist", such as "created", and at most one for the opposite.
    negative = {
        result
        for result in results - written
        if (
            result in (201, "created") if is_write else result is FALSE or outcome_of(str(result)) == "absent"
        )
    }
    positive = results - negative - {None}
    is_pair = bool(negative) and len(positive) <= 1 and positive.isdisjoint(written)
    return dict.fromkeys(negative, False) | dict.fromkeys(positive, True) if is_pair else {}


def _written_values(history: History) -> set[Hashable]:
    """Return the initial value and all values that operations try to store."""
    values = (
        op.value[-1] if op.f == "cas" and isinstance(op.value, list | tuple) and op.value else op.value
        for op in history.lines
        if op.type == "invoke" and op.value is not None
    )
    return {hashable(history.initial), *map(hashable, values)} - {None}


def _is_status(
    history: History, answers: Sequence[_Answer], written: set[Hashable], *, may_report: bool
) -> bool:
    """Whether a result that all operations share is a code for success, such as 0, 1 or "STORED"."""
    invocation, completion = answers[0]
    result, f = completion.value, completion.f
    # A 0 or 1 may count the changed items. It is a status if all updates share it; a 1 must also have come from several
    # removals that changed nothing.
    if may_report and result in (0, 1) and result is not False:
        updates = _answers(history, *WRITES, "add", *REMOVALS)
        is_shared = all(same(update.completion.value, result) for update in updates)
        return is_shared and (result == 0 or _count_removals_of_absent(updates) >= _CONVENTION_MIN)
    # A boolean may be a flag, and the number that an addition without an amount returns may be the counter.
    if isinstance(result, bool) or (
        f in {"add", "subtract"} and invocation.value is None and type(result) is int
    ):
        return False
    if result in (0, 1):
        return True
    is_length = f in _PUTS and type(result) is int and 0 < result < _STATUS_CODE_MIN
    if is_length or hashable(result) in written or outcome_of(str(result)) == "absent":
        return False
    if f in _REPLACING and type(result) is int and _has_written_type(result, written):
        return 200 <= result < 300  # any other number is rather a previous value than a status of HTTP
    is_amount = isinstance(result, int | float) and f not in ACKNOWLEDGED | REMOVALS
    return not is_amount and (len(answers) > 1 or result in (200, 201, 204))


def _has_written_type(result: Any, written: set[Hashable]) -> bool:
    return type(result) in map(type, written)


def _count_removals_of_absent(updates: Sequence[_Answer]) -> int:
    """Count the removals of what was absent, by the order of completions."""
    exists: dict[Hashable, bool] = {}
    count = 0
    for op, _ in updates:
        item = hashable([op.key, op.value if op.f in {"add", "remove"} else None])
        count += op.f in REMOVALS and not exists.get(item)
        exists[item] = op.f not in REMOVALS
    return count


def _are_receipts(
    history: History, answers: Sequence[_Answer], informative: Sequence[_Answer], written: set[Hashable]
) -> bool:
    """Whether results are receipts: revisions or IDs that differ from each other and the written values, or lengths."""
    f, result_types = answers[0].completion.f, {type(answer.completion.value) for answer in answers}
    if result_types == {dict} and all(hashable(answer.completion.value) not in written for answer in answers):
        return True
    if f in {*WRITES, "delete", "cas"} and len(answers) == 1:  # too few to show a pattern of their own
        answers = [
            answer for answer in _answers(history, *WRITES, "delete", "cas") if not answer.is_plain_swap
        ]
        informative, result_types = (
            [answer for answer in answers if not answer.is_silent],
            {type(answer.completion.value) for answer in answers},
        )
    # A pattern needs several results of one type, most of which are not acknowledgments.
    if len(answers) < 2 or len(result_types) > 1 or 2 * len(informative) <= len(answers):
        return False
    results = {(hashable(answer.invocation.key), hashable(answer.completion.value)) for answer in answers}
    if result_types == {int} and f in {*_PUTS, "append"}:
        if min(answer.completion.value for answer in answers) < 0:
            return False
        if f == "append" and not _has_only_appends(history):  # a write or a removal resets the length
            return True
        is_unique = len(results) == len(answers)
        return (is_unique and _are_offsets_or_ids(history, answers)) or _are_lengths(history, f)
    may_have_receipts = result_types == {dict} or (f in {*ACKNOWLEDGED, "delete"} and result_types != {bool})
    are_mostly_unwritten = 2 * sum(result not in written for _, result in results) > len(answers)
    may_be_previous = f in _REPLACING and _has_written_type(answers[0].completion.value, written)
    return (
        may_have_receipts
        and are_mostly_unwritten
        and (not may_be_previous or _are_revisions_or_ids(history, answers))
    )


def _are_revisions_or_ids(history: History, answers: Sequence[_Answer]) -> bool:
    """Whether the results of updates behave as revisions or IDs do, unlike wrong previous values.

    Writes of different values to a key then have different results, and numbers never fall.
    """
    numbers = [answer.completion.value for answer in answers if type(answer.completion.value) is int]
    if "delete" in history.client_fs() and min(numbers, default=None) in (0, 1):
        return True  # the version of a key may start again after a delete
    arguments: dict[Hashable, Any] = {}  # by key and result
    for invocation, completion in (answer for answer in answers if answer.completion.f in WRITES):
        first_argument = arguments.setdefault(hashable([invocation.key, completion.value]), invocation.value)
        if not same(first_argument, invocation.value):
            return False
    fs = {answer.completion.f for answer in answers}
    return not numbers or not _has_fall(history, lambda op: op.value if op.f in fs else None)


def _has_only_appends(history: History) -> bool:
    return history.client_fs() <= {"append", *READS}


def _initial_length(history: History) -> int:
    return len(history.initial) if isinstance(history.initial, list | tuple) else 0


def _are_offsets_or_ids(history: History, answers: Sequence[_Answer]) -> bool:
    """Whether the distinct numbers that puts or appends return are offsets or IDs, rather than faulty lengths."""
    f = answers[0].completion.f
    longest = _initial_length(history) + sum(op.f == f and op.type == "invoke" for op in history.lines)
    # At least half of the numbers exceed any possible length.
    if 2 * sum(answer.completion.value <= longest for answer in answers) <= len(answers):
        return True
    if _has_fall(history, lambda op: op.value if op.f == f else None):
        return False
    numbers = {(hashable(answer.invocation.key), answer.completion.value) for answer in answers}
    # The length of a text is not the number of appends.
    is_of_text = f == "append" and any(op.f in READS and isinstance(op.value, str) for op in history.samples)
    if is_of_text or any(number == 0 for _, number in numbers):
        return True
    # The numbers never fall. Unlike lengths, they may skip values, and keep rising after a take.
    gaps = sum(number > 1 and (key, number - 1) not in numbers for key, number in numbers)
    return gaps + _count_puts_after_takes(history, f) >= _CONVENTION_MIN


def has_falling_revision(history: History) -> bool:
    """Whether the revision of a key goes back. That of an absent key may be 0."""
    return history.has_revisions() and _has_fall(history, lambda op: op.revision or None)


def _has_fall(history: History, number_of: Callable[[Op], Any]) -> bool:
    """Whether a completion has a lower number than one on the same key that ended before its operation began."""
    highest: dict[Hashable, int] = {}  # by key
    floors: dict[int | str, tuple[Hashable, int]] = {}  # by process: the key, and its highest number so far
    for op in history.lines:
        if op.type == "invoke":
            key = hashable(op.key)
            floors[op.process] = key, highest.get(key, 0)
        elif op.type == "ok" and op.process in floors and type(number := number_of(op)) is int:
            key, floor = floors[op.process]
            if number < floor:
                return True
            highest[key] = max(highest.get(key, 0), number)
    return False


def _count_puts_after_takes(history: History, f: str) -> int:
    """Count the puts that are the first to complete after an element was taken from their container."""
    shortened: set[Hashable] = set()
    count = 0
    for invocation, completion in _answers(history, f, *TAKES):
        key = hashable(invocation.key)
        if completion.f == f:
            count += key in shortened
            shortened.discard(key)
        elif completion.value is not None:
            shortened.add(key)
    return count


def _may_be_faulty_length(history: History, f: str) -> bool:
    """Whether the 1 that every put returns may be a faulty length.

    That is so if 1 cannot always be the length, yet too few puts contradict it to show that it is a mere convention.
    """
    if f == "append" and not _has_only_appends(history):
        return False
    sizes: Counter[Hashable] = Counter()  # by key
    puts_into_nonempty = 0  # the puts that found an element, by the order of completions
    for invocation, completion in _answers(history, f, *TAKES):
        key = hashable(invocation.key)
        if completion.f == f:
            puts_into_nonempty += _initial_length(history) + sizes[key] > 0
            sizes[key] += 1
        else:
            sizes[key] -= completion.value is not None
    return puts_into_nonempty < _CONVENTION_MIN and not _are_lengths(history, f)


def _are_lengths(history: History, f: str) -> bool:
    """Whether each put returns the length of its queue or stack in one order of all puts and takes."""
    from splitbrain.checkers.linear.observed_containers import with_lengths  # noqa: PLC0415 - few histories have lengths

    model = with_lengths(f, _initial_length(history))
    counted = history.with_lines([op for op in history.lines if op.f in model.steps])
    return check_linearizable(counted, model, budget=_LENGTHS_BUDGET, explain=False).valid == "valid"


def _are_current_values(history: History, answers: Sequence[_Answer], informative: Sequence[_Answer]) -> bool:
    """Whether writes return the key's value at the time of their response: their own, or that of a concurrent write."""
    if (
        informative[0].completion.f not in WRITES
        or any(item.completion.value is None for item in answers)
        or len(informative) == len(answers)
    ):
        return False
    unexplained = {id(item.completion) for item in informative}
    writes = [call for call in calls_of(history) if call.f in WRITES and call.status != "fail"]
    # For a key and a value, the latest return among the writes invoked so far.
    latest_returns: dict[Hashable, float] = {}
    # Sweep over the writes that returned another value, in the order of their returns. Each needs a write of that value
    # that overlaps it. `call.call` and `call.ret` are the positions of the invocation and the completion.
    next_write = 0
    for call in sorted(
        (item for item in writes if id(item.complete) in unexplained), key=lambda item: item.ret or 0
    ):
        while next_write < len(writes) and (write := writes[next_write]).call < (call.ret or 0):
            written = hashable([write.key, write.argument])
            latest_returns[written] = max(latest_returns.get(written, -1), write.ret or math.inf)
            next_write += 1
        if latest_returns.get(hashable([call.key, call.result]), -1) < call.call:
            return False
    return True


def with_unwrapped_results(history: History) -> History:
    """Where an update returns a map such as ``{"deleted": 1, "revision": 7}``, keep the field with what it found."""
    updates = () if "results" in history.ignored else {*WRITES, "add", "cas", *REMOVALS}
    fs = {
        op.f for op in history.samples if op.type == "ok" and op.f in updates and isinstance(op.value, dict)
    }
    unwrapped: dict[int, Op] = {}  # by the identity of a completion
    for f in fs:
        completions = [answer.completion for answer in _answers(history, f) if not answer.is_silent]
        maps = [_fields_of(op.value) for op in completions]
        names = {name for fields in maps for name, value in fields.items() if _holds_result(f, name, value)}
        # Unwrap only if exactly one field qualifies; `*names` is then that one name.
        for op, fields in zip(completions, maps, strict=True) if len(names) == 1 else ():
            result = fields.get(*names)
            is_refused = f == "cas" and result is False
            unwrapped[id(op)] = (
                replace(op, type="fail", error="mismatch") if is_refused else replace(op, value=result)
            )
    return history.with_lines([unwrapped.get(id(op), op) for op in history.lines]) if unwrapped else history


def _fields_of(result: Any) -> dict[str, Any]:
    return dict(leaves(result)) if isinstance(result, dict) else {}


def _holds_result(f: str, name: str, value: Any) -> bool:
    """Whether this field of the map that an update returns says what the update found."""
    if f == "cas":
        return isinstance(value, bool) and flag_outcome(name) == "ok"
    is_counter = f == "add" and type(value) is int and name in _COUNTER_NAMES
    return is_counter or (value is not None and is_update_result_name(name))


def _reports_failure(result: Any) -> bool:
    """Whether a result is a map with an error, or with a flag of success that is false."""
    return any(
        (value is False and flag_outcome(name) == "ok")
        or (is_error_name(name) and value and outcome_of(value) != "ok")
        for name, value in _fields_of(result).items()
    )


@collector_paused()
def with_plain_results(history: History, model: str) -> History:
    """Normalize results for the models that check them: flags become booleans, and acknowledgments look alike."""
    plain: dict[int, Op] = {}  # by the identity of a completion
    if any(op.f == "contains" and op.type == "ok" and type(op.value) is int for op in history.samples):
        answers = _answers(history, "contains")
        flags = {} if all(answer.is_silent for answer in answers) else _truth_values(answers, set())
        plain |= {id(op): replace(op, value=flags.get(hashable(op.value), op.value)) for _, op in answers}
    fs = {REPORTING_SET: ("add", "remove"), REPORTING_KV: (*WRITES, "delete", "cas")}.get(model, ())
    observed = {
        part.op.f for part in unused_parts(history, dict.fromkeys(fs, Use.ARGUMENT)) if part.is_observation
    }
    for f in history.client_fs().intersection(fs):
        answers = _answers(history, f)
        flags = (
            _truth_values(answers, _written_values(history))
            if answers and (f in observed or (f == "delete" and not observed))
            else {}
        )
        for (_, op), result in zip(answers, _plain_results(answers, flags, observed), strict=True):
            is_refused = f == "cas" and bool(flags) and result is False
            plain[id(op)] = (
                replace(op, type="fail", error="mismatch") if is_refused else replace(op, value=result)
            )
    return history.with_lines([plain.get(id(op), op) for op in history.lines]) if plain else history


def _plain_results(
    answers: Sequence[_Answer], flags: Mapping[Hashable, bool], observed: set[str]
) -> list[Any]:
    """Return the results of the operations of one name; `observed` are the names whose results are observations."""
    results = [answer.completion.value for answer in answers]
    f = answers[0].completion.f if answers else ""
    is_of_set = f in {"add", "remove"}
    if flags or is_of_set:
        return [flags.get(hashable(result), result if is_of_set else NO_RESULT) for result in results]
    # The results are not observations, so all become `NO_RESULT`, the models' value for a plain acknowledgment. The
    # exception is writes or deletes that return only null while no other update observes anything.
    if f not in observed and (observed or f == "cas" or any(result is not None for result in results)):
        return [NO_RESULT] * len(results)
    # A cas that never returns its expected value returns the value after the swap, rather than the previous one.
    if f == "cas" and not any(answer.returns_operand(0) for answer in answers):
        return [NO_RESULT if answer.returns_operand(1) else answer.completion.value for answer in answers]
    if f in WRITES and None not in results:  # runs record the argument in place of null
        return [NO_RESULT if answer.is_silent else answer.completion.value for answer in answers]
    return results
