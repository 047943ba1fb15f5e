"""Questions on values that a file's own writes do not explain.

    put x=1, which returns "Full"       nothing wrote "Full", so it may say that the put was refused
    put x=2, with if_match: "9f2c"      nothing wrote "9f2c", so it is an ETag, and no expected value

Neither gives a field a role: the reader either keeps the usual meaning of its name, or asks.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator, Sequence

from splitbrain.checkers.history import WRITES, History
from splitbrain.checkers.history.assumptions import VALID, Alternative, Doubt, assume_option, field_options
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.summaries import answers_of, own_results
from splitbrain.checkers.history.synonyms import REFUSABLE, REMOVALS
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.habits import Entry
from splitbrain.checkers.interpret.layout import Row
from splitbrain.checkers.interpret.meanings import ZEROS
from splitbrain.checkers.interpret.names import field_of, word
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.words import (
    INCREMENTS,
    STORING,
    VALUE_STORING,
    is_acknowledgment,
    is_observing,
    is_update_result_name,
)

_COUNTING = INCREMENTS | {"add", "subtract"}
_UPDATES = (REFUSABLE - {"txn"}) | STORING | REMOVALS | _COUNTING | {"insert", "commit"}


def ask_about_results(history: History, fs: Collection[str], path: str, questions: Questions) -> None:
    """Ask about a result that may be an outcome. `fs` are the operations that have results of their own."""
    if not history.ignored.isdisjoint(("results", "previous_values")):
        return
    fs = [f for f in sorted(_UPDATES.intersection(fs)) if any(own_results(history, f))]
    if not fs:
        return
    written = _written(history)
    results = [answer for answer in answers_of(history, *fs) if not answer.is_silent]
    results = [answer for answer in results if not is_acknowledgment(answer.completion.value)]
    are_flags = {hashable(op.value) for _, op in results if op.f in STORING or op.f == "cas"} == {0, 1}
    for invocation, op in results:
        is_previous_value = (hashable(invocation.key), hashable(op.value)) in written
        if (is_previous_value and not are_flags) or _is_usual_result(op.f, op.value, are_flags=are_flags):
            continue
        field, value = path, 0 if are_flags else op.value
        if isinstance(value, dict) and value:
            name, value = next(iter(value.items()))
            field += f".{name}"
        outcome = f"outcome={field}:{word(value)[:40]}={'mismatch' if op.f == 'cas' else 'fail'},*=ok"
        counts = f"{field_options([f'rows={path}'])} if it counts rows, " if op.value in (0, 1) else ""
        questions.ask(
            path,
            f"the {op.f} on {history.locate and history.locate(op.index, op.type)} returns "
            f"{show(freeze(op.value), 30)}, which may say that it had no effect: give "
            f"{field_options([outcome])} if so, or info as its meaning if it may have "
            f"had one; {counts}{field_options([f'result={path}'])} if it is a result, or {assume_option('results')}",
        )
        return


def doubts_on_increments(history: History, fs: Collection[str]) -> Iterator[Doubt]:
    """Doubt a pass if the field for results only repeats the amounts of these operations, as after lost updates."""
    for f in sorted(INCREMENTS.intersection(fs)):
        if "results" not in history.ignored and not any(own_results(history, f)):
            sums = Alternative(target="add-and-get", meaning="if it is the counter")
            subject = f"the result of each {f}, which equals its amount,"
            yield Doubt(
                subject, VALID, (sums,), assume_option("results"), "was taken for that", topic="amounts"
            )


def _is_usual_result(f: str, result: object, *, are_flags: bool) -> bool:
    """Whether the name of an update explains its result: a sum, a token, or a flag for what it found."""
    if isinstance(result, dict):  # the judge looks into it
        is_sum = f in _COUNTING and [type(member) for member in result.values()] == [int]
        return is_sum or any(is_update_result_name(field_of(name)) for name in result)
    if (
        f == "commit"
    ):  # `checkers.interpret.statements` knows its words, and the code of a serialization failure
        return isinstance(result, str | bool) or result in (0, 40001)
    if f in _COUNTING:
        return not isinstance(result, str)
    if f in REMOVALS or f == "insert":
        return isinstance(result, bool) or (f in REMOVALS and result in (0, 1))
    if f in ("acquire", "lock"):
        return type(result) is int and result > 0
    return type(result) is int and result == 0 and f in WRITES and not are_flags  # a usual initial value


def _written(history: History) -> set[tuple[Hashable, Hashable]]:
    """Return each key with each value that an update may have given it."""
    return {
        (
            hashable(op.key),
            hashable(op.value[-1] if op.f == "cas" and isinstance(op.value, list) and op.value else op.value),
        )
        for op in history.lines
        if op.type == "invoke" and not is_observing(op.f)
    }


def ask_about_missing_values(history: History, questions: Questions) -> None:
    """Ask if no write has a value. If the user has declared that they write null, withhold a pass."""
    samples = [op for op in history.samples if type(op.process) is int]
    writes = [op for op in samples if op.type == "invoke" and op.f in VALUE_STORING]
    if not writes or any(op.value is not None for op in writes):
        return
    remedy = "record it in the field value of the invocation, or name its field with --field value=FIELD"
    if ZEROS in history.ignored:
        subject = f"the value of each {writes[0].f}"
        history.assumptions += (Doubt(subject, VALID, (), remedy, "was taken for null", topic=ZEROS),)
    else:
        questions.ask(ZEROS, f"no {writes[0].f} is invoked with a value: {remedy}")


def ask_about_conditions(
    rows: Sequence[Row], entries: Sequence[Entry], path: str, questions: Questions
) -> None:
    """Ask if a field such as ``if_match`` has a value that no update writes."""
    written = {
        hashable(entry.argument[-1] if entry.f == "cas" and entry.argument else entry.argument)
        for entry in entries
    }
    for row in rows:
        expected = row.get("if_match")
        if expected not in (None, "") and hashable(expected) not in written:
            questions.ask(
                path,
                f'the field "{path}" has the value {show(freeze(expected), 30)}, which no operation writes: give '
                f"{field_options([f'old={path}'])} if it is the expected value; if it is an ETag or a version, "
                "translate the file with --convert FILE.py:FUNCTION (docs/convert.md)",
            )
            return
