"""The forms in which updates report what they found, for the models that check that.

A result *shows the state* if it is a flag, a previous value, a counter or a token. The others, such as status codes,
revisions and IDs, are beyond every built-in model, and `checkers.judge.usage` counts them.

*Acknowledgments* are the argument, a word such as "OK", true, and a map of those. So is null, unless other operations
of the same name say "OK" or true: it may then mean a rejection.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from enum import IntEnum
from types import NoneType
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import WRITES, History, Op, collector_paused, is_mismatch
from splitbrain.checkers.history.calls import calls_of, hashable
from splitbrain.checkers.history.summaries import Answer, answers_of, own_results
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.history.values import FALSE, TRUE, same
from splitbrain.checkers.interpret.names import field_of, role_of, spelling
from splitbrain.checkers.interpret.words import is_acknowledgment, is_update_result_name, outcome_of
from splitbrain.checkers.models.effects import Use
from splitbrain.checkers.models.registers import NO_RESULT, REPORTING_KV
from splitbrain.checkers.models.versioned import PUT

REPORTING_SET = "set-with-results"
#: The updates that may return the previous value of their key.
KEY_UPDATES = WRITES | {"delete", "cas"}
#: If an addition returns a map, these fields may hold the counter.
_COUNTER_NAMES = frozenset({"value", "count", "counter", "total", "new_value"})


class Evidence(IntEnum):
    """How clearly results show the state of the object."""

    NONE = 0
    POSSIBLE = 1
    CLEAR = 2


def first_result(history: History, f: str) -> Op | None:
    """Return the first completion of `f` that says more than that it succeeded."""
    has_acknowledgment = False
    for op in own_results(history, f):
        if not acknowledges(op.value):
            return op
        has_acknowledgment = has_acknowledgment or bool(op.value)
    if has_acknowledgment and any((op.type, op.f, op.value) == ("ok", f, None) for op in history.samples):
        return next((op for _, op in answers_of(history, f) if op.value is None), None)
    return None


def acknowledges(result: Any) -> bool:
    """Whether the result of an update is a word, a flag or a map that only says that it succeeded."""
    if not isinstance(result, dict):
        return is_acknowledgment(result)
    return all(
        _is_success_flag(name) if value is True else value is None or is_acknowledgment(value)
        for name, value in _fields_of(result).items()
    )


def _may_report_change(f: str, known: Collection[str]) -> bool:
    """Whether true may mean that the operation changed something. With ``subtract``, an add is that of a counter."""
    return f in REMOVALS or (f == "add" and "subtract" not in known)


@collector_paused()
def evidence_of(history: History, f: str, known: Collection[str], *, is_declared: bool = False) -> Evidence:
    """Classify the results of `f`. With `is_declared`, they are previous values unless their form rules that out."""
    may_be_flag = _may_report_change(f, known)
    if all(
        is_acknowledgment(op.value) and not (may_be_flag and op.value is True)
        for op in own_results(history, f)
    ):
        return Evidence.NONE
    answers = list(answers_of(history, f))
    results = {hashable(answer.completion.value) for answer in answers}
    written = written_values(history)
    if len(results) == 1 and _is_status(history, answers, written, may_be_flag=may_be_flag):
        return Evidence.NONE
    if _truth_values(history, answers, written):
        return (
            Evidence.CLEAR if may_be_flag and (FALSE in results or results == {0, 1}) else Evidence.POSSIBLE
        )
    if (
        _are_receipts(answers, results, written, is_declared=is_declared)
        or all(_returns_operand(answer, 1) for answer in answers)
        or _are_current_values(history, answers)
    ):
        return Evidence.NONE
    has_absent = f != "cas" and not results.isdisjoint((None, ""))
    return Evidence.CLEAR if has_absent and results <= {None, "", *written} else Evidence.POSSIBLE


def written_values(history: History) -> set[Hashable]:
    """Return the initial value and all values that operations try to store."""
    values = (
        op.value[-1] if op.f == "cas" and isinstance(op.value, list | tuple) and op.value else op.value
        for op in history.lines
        if op.type == "invoke" and op.value is not None
    )
    return {hashable(history.initial), *map(hashable, values)} - {None}


def _is_status(
    history: History, answers: Sequence[Answer], written: set[Hashable], *, may_be_flag: bool
) -> bool:
    """Whether a result that all operations share is a code for success, such as 0, 1, 200 or "STORED"."""
    invocation, completion = answers[0]
    result, f = completion.value, completion.f
    if result is False or (f in {"add", "subtract"} and invocation.value is None):
        return False
    if may_be_flag and result in (0, 1):
        # It may count the changed items, unless all updates return it. In a set, all can have changed something.
        updates = answers_of(history, *WRITES, "add", *REMOVALS)
        is_shared = all(same(update.completion.value, result) for update in updates)
        return is_shared and (
            result == 0 or any(not write.is_silent for write in answers_of(history, *WRITES))
        )
    if result in (0, 1):
        return True
    if hashable(result) in written or outcome_of(str(result)) == "absent":
        return False
    if isinstance(result, int | float):
        return f in KEY_UPDATES | REMOVALS and 200 <= result < 300
    return len(answers) > 1  # a status repeats, unlike a wrong previous value


def _are_receipts(
    answers: Sequence[Answer], results: set[Hashable], written: set[Hashable], *, is_declared: bool
) -> bool:
    """Whether results are unrelated to the values, as revisions, sizes and IDs are: of one type, and not written."""
    f = answers[0].completion.f
    result_type, *other_types = {type(answer.completion.value) for answer in answers}
    if other_types or result_type is bool or (f not in KEY_UPDATES and result_type is not dict):
        return False
    may_be_count = f == "delete" and not results.isdisjoint((0, 1))
    if is_declared and (result_type in map(type, written) or may_be_count):
        return False
    if result_type is int:  # a revision may equal a value by chance, and -1 or 0 may stand for an absent key
        return any(isinstance(result, int) and result > 0 for result in results - written)
    return results.isdisjoint(written)


def _returns_operand(answer: Answer, position: int) -> bool:
    """Whether it is a cas that returns its expected value (0), or its new one (1)."""
    pair = answer.invocation.value
    is_cas = answer.invocation.f == "cas" and isinstance(pair, list | tuple) and len(pair) == 2
    return is_cas and same(answer.completion.value, pair[position])


def _are_current_values(history: History, answers: Sequence[Answer]) -> bool:
    """Whether writes return the key's value at the time of their response: their own, or that of a concurrent write."""
    informative = [answer for answer in answers if not answer.is_silent]
    if (
        answers[0].completion.f not in WRITES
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


def _truth_values(
    history: History, answers: Sequence[Answer], written: set[Hashable]
) -> dict[Hashable, bool]:
    """Return the truth value of each result if the results are flags, and otherwise an empty map.

    For a write, true means that the key existed.
    """
    results = {hashable(answer.completion.value) for answer in answers}
    is_write = answers[0].completion.f in WRITES
    if is_write and (len(results) != 2 or results <= written or None in results):
        return {}
    if results <= {0, 1} or results <= {TRUE, FALSE, None}:
        # Stores differ in whether a write reports a new key or an existing one. The first write of a key shows which.
        is_inverted = is_write and bool((_creating_write(history) or answers[0].completion).value)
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


def _creating_write(history: History) -> Op | None:
    """Return the completion of a write that ended before any other write of its key began."""
    keys: dict[int | str, Hashable] = {}  # by process
    invoked: Counter[Hashable] = Counter()  # by key
    for op in (op for op in history.lines if op.f in WRITES):
        if op.type == "invoke":
            keys[op.process] = hashable(op.key)
            invoked[keys[op.process]] += 1
        elif op.type == "ok" and invoked[keys.get(op.process)] == 1:
            return op
    return None


def with_unwrapped_results(history: History, wanted: Collection[str]) -> History:
    """Where an update returns a map such as ``{"deleted": 1, "revision": 7}``, keep the field with what it found."""
    updates = {*WRITES, "add", "cas", *REMOVALS}.intersection(wanted)
    fs = {
        op.f for op in history.samples if op.type == "ok" and op.f in updates and isinstance(op.value, dict)
    }
    unwrapped: dict[int, Op] = {}  # by the identity of a completion
    for f in fs:
        completions = [answer.completion for answer in answers_of(history, f) if not answer.is_silent]
        maps = [_fields_of(op.value) for op in completions]
        names = {name for fields in maps for name, value in fields.items() if _holds_result(f, name, value)}
        # Unwrap only if exactly one field qualifies; `*names` is then that one name.
        for op, fields in zip(completions, maps, strict=True) if len(names) == 1 else ():
            result = fields.get(*names)
            is_refused = f == "cas" and not result  # Go omits a flag that is false
            unwrapped[id(op)] = (
                replace(op, type="fail", error="mismatch") if is_refused else replace(op, value=result)
            )
    return history.with_lines([unwrapped.get(id(op), op) for op in history.lines]) if unwrapped else history


def _fields_of(result: Any) -> dict[str, Any]:
    """Return the members of a result that is a map by their paths, to a depth of two."""
    fields: dict[str, Any] = {}
    for name, value in result.items() if isinstance(result, dict) else ():
        if isinstance(value, dict):
            fields |= {f"{field_of(name)}.{field_of(inner)}": member for inner, member in value.items()}
        else:
            fields[field_of(name)] = value
    return fields


def _is_success_flag(name: str) -> bool:
    return spelling(name) == "swapped" or outcome_of(spelling(name)) == "ok"


def _holds_result(f: str, name: str, value: Any) -> bool:
    """Whether this field of the map that an update returns says what the update found."""
    if f == "cas":
        return isinstance(value, bool) and _is_success_flag(name)
    is_counter = f == "add" and type(value) is int and name in _COUNTER_NAMES
    return is_counter or (value is not None and is_update_result_name(name))


def _reports_failure(result: Any) -> bool:
    """Whether a result is a map with an error, or with a flag of success that is false."""
    return any(
        (value is False and _is_success_flag(name))
        or (role_of(spelling(name)) == "error" and value and outcome_of(value) != "ok")
        for name, value in _fields_of(result).items()
    )


@collector_paused()
def with_plain_results(history: History, model: str, *, is_named: bool) -> History:
    """Normalize results for the models that check them: flags become booleans, and acknowledgments look alike."""
    plain: dict[int, Op] = {}  # by the identity of a completion
    if any(op.f == "contains" and op.type == "ok" and type(op.value) is int for op in history.samples):
        answers = list(answers_of(history, "contains"))
        flags = {} if all(answer.is_silent for answer in answers) else _truth_values(history, answers, set())
        plain |= {id(op): replace(op, value=flags.get(hashable(op.value), op.value)) for _, op in answers}
    fs = {REPORTING_SET: ("add", "remove"), REPORTING_KV: (*WRITES, "delete", "cas")}.get(model, ())
    observed = _observing_updates(history, fs, is_named=is_named)
    for f in history.client_fs().intersection(fs):
        if f in WRITES and "previous_values" in history.ignored:  # then no result is a mere acknowledgment
            continue
        answers = list(answers_of(history, f))
        flags = (
            _truth_values(history, answers, written_values(history))
            if answers and (f in observed or (f == "delete" and not observed))
            else {}
        )
        results = _plain_results(answers, flags, observed)
        if "previous_values" in history.ignored and not flags:  # then its new value acknowledges no cas
            for number, answer in enumerate(answers):
                if _returns_operand(answer, 1):
                    results[number] = answer.completion.value
        for (_, op), result in zip(answers, results, strict=True):
            is_refused = f == "cas" and bool(flags) and result is False
            plain[id(op)] = (
                replace(op, type="fail", error="mismatch") if is_refused else replace(op, value=result)
            )
    return history.with_lines([plain.get(id(op), op) for op in history.lines]) if plain else history


def new_values_as_successes(history: History, plain: History) -> list[Op]:
    """Return each completion of a cas that returned its new value, and that `plain` has as a mere acknowledgment."""
    replaced = []
    if "cas" in history.client_fs():
        acknowledged = {op.index for _, op in answers_of(plain, "cas") if op.value == NO_RESULT}
        for answer in answers_of(history, "cas"):
            if _returns_operand(answer, 1) and answer.completion.index in acknowledged:
                replaced.append(answer.completion)
    return replaced


def possible_rejections(history: History, uses: Mapping[str, Use]) -> list[Op]:
    """Return the successful completions whose result, which the model ignores, may say that they had no effect."""
    if "results" in history.ignored:
        return []
    suspects = []
    for f in sorted(history.client_fs() & uses.keys()):
        is_ignored = Use.RESULT not in uses[f]
        if f == PUT or (is_ignored and f in ("cas", "acquire", "release")):
            suspects += _doubtful_flags(history, f)
        if is_ignored:
            suspects += _odd_results(history, f, uses)
            if any((op.type, op.f) == ("ok", f) and isinstance(op.value, dict) for op in history.samples):
                suspects += [op for _, op in answers_of(history, f) if _reports_failure(op.value)]
    return suspects


def as_rejections(completions: Sequence[Op], history: History) -> History:
    """Return the history in which these operations had no effect."""
    indexes = {op.index for op in completions}

    def rejected(op: Op) -> Op:
        if op.f == PUT:
            return replace(op, value=False)
        return replace(op, type="fail", error="mismatch" if op.f == "cas" else None)

    return history.with_lines(
        [rejected(op) if op.type == "ok" and op.index in indexes else op for op in history.lines]
    )


def _doubtful_flags(history: History, f: str) -> list[Op]:
    """Return the successful completions of `f` whose result is null or 0, if its results look like flags.

    For example, if one cas returned 1 and another 0, the latter is doubtful. If the first returned 7, neither is.
    """
    # The samples have one event of each kind, so most histories are settled without a pass over all events.
    answered = [op for op in history.samples if op.type == "ok"]
    result_types = {type(op.value) for op in answered if op.f == f}
    if result_types.isdisjoint((int, NoneType)):
        return []
    # Only a cas is doubtful by itself, and only in a history that records no failed comparison in the usual way.
    needs_contrast = f != "cas" or any(
        op.type == "fail" and is_mismatch(op, bare=False) for op in history.samples
    )
    # Null is the usual acknowledgment, except in a history whose writes have results.
    writes_have_results = any(op.f in WRITES and op.value is not None for op in answered)
    if (
        not any(own_results(history, f))
        if needs_contrast
        else result_types == {NoneType} and not writes_have_results
    ):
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


def _odd_results(history: History, f: str, known: Collection[str]) -> list[Op]:
    """Return each cas that returns neither operand, or each write with an odd result among acknowledgments."""
    if (f != "cas" and f not in WRITES) or not any(own_results(history, f)):
        return []
    answers = list(answers_of(history, f))
    written = written_values(history)
    if not evidence_of(history, f, known) or _truth_values(history, answers, written):
        return []
    odd = [one for one in answers if not one.is_silent and not is_acknowledgment(one.completion.value)]
    if f == "cas":
        return [one.completion for one in odd if not (_returns_operand(one, 0) or _returns_operand(one, 1))]
    if 2 * len(odd) > len(answers):
        return []
    return [op for _, op in odd if hashable(op.value) not in written]  # a written one is a previous value


def _observing_updates(history: History, known: Collection[str], *, is_named: bool) -> set[str]:
    """Return the updates whose results a model checks.

    If it is named, or writes show the state, so must the other updates. Only revisions or IDs may stand beside those.
    """
    fs = history.client_fs().intersection(known)
    observed = {f for f in fs if evidence_of(history, f, known)}
    if not is_named and observed.isdisjoint(WRITES):
        return observed
    others = (f for f in fs - observed if evidence_of(history, f, known, is_declared=True))
    return observed | {f for f in others if not (observed and _are_serial(history, f))}


def _are_serial(history: History, f: str) -> bool:
    """Whether the results of `f`, which have one type, are rising numbers or distinct IDs."""
    results = [answer.completion.value for answer in answers_of(history, f)]
    distinct = set(map(hashable, results))
    if len(distinct) == 1 or not distinct.isdisjoint((0, hashable(history.initial))):
        return False
    if type(results[0]) is not int:
        return len(distinct) == len(results)
    may_restart = f in WRITES and "delete" in history.client_fs() and min(results) == 1  # a key's version
    return may_restart or not has_fall(history, lambda op: op.value if op.f == f else None)


def has_fall(history: History, number_of: Callable[[Op], int | None]) -> bool:
    """Whether a completion has a lower number than one on the same key that ended before its operation began."""
    highest: dict[Hashable, int] = {}  # by key
    floors: dict[int | str, tuple[Hashable, int]] = {}  # by process: the key, and its highest number so far
    for op in history.lines:
        if op.type == "invoke":
            key = hashable(op.key)
            floors[op.process] = key, highest.get(key, 0)
        elif op.type == "ok" and op.process in floors and (number := number_of(op)) is not None:
            key, floor = floors[op.process]
            if number < floor:
                return True
            highest[key] = max(highest.get(key, 0), number)
    return False


def _plain_results(
    answers: Sequence[Answer], flags: Mapping[Hashable, bool], observed: set[str]
) -> list[Any]:
    """Return the results of the operations of one name, as the model expects them.

    `flags` has the truth value of each result that is a flag, and `observed` the names whose results are observations.
    A result that is no observation becomes `NO_RESULT`, the models' value for a plain acknowledgment.
    """
    if not answers:
        return []
    f = answers[0].completion.f
    results = [answer.completion.value for answer in answers]
    if f in {"add", "remove"}:  # the updates of a set keep a result that is no flag
        return [flags.get(hashable(result), result) for result in results]
    if flags:
        return [flags.get(hashable(result), NO_RESULT) for result in results]

    if f not in observed:
        # The exception is writes or deletes that return only null while no other update observes anything.
        may_report_null = not observed and f != "cas"
        if not may_report_null or any(result is not None for result in results):
            return [NO_RESULT] * len(results)

    if f == "cas":
        expected, new = 0, 1  # the positions of its operands
        # A cas that never returns its expected value returns the value after the swap, rather than the previous one.
        if not any(_returns_operand(answer, expected) for answer in answers):
            for number, answer in enumerate(answers):
                if _returns_operand(answer, new):
                    results[number] = NO_RESULT
    elif f in WRITES and None not in results:  # runs record the argument in place of null
        for number, answer in enumerate(answers):
            if answer.is_silent:
                results[number] = NO_RESULT
    return results
