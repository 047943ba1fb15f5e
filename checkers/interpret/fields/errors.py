"""The meaning of the error of a read, removal or cas, and of a result that may stand for no value.

    write x=1, then a read of x that fails with     the other reading
    "no such key"                                   is tried: if x was absent, the write was lost
    "leader not found"                              is ruled out: the error is about the cluster

An operation with an error counts as failed or indeterminate, which constrains nothing. If the error means that the key
was absent, or that the value differed, a violation could pass. That reading is the stricter one, so it is tried on a
pass. A sentinel such as -1 counts as a value, so its other reading is tried on a violation.

An error such as ``E17`` suggests neither meaning. It is tried as an absent key only if the file has no statuses,
reports absent keys in no other way, and has no put, add or enqueue that fails with it too. The same holds for a
mismatch of a cas. Below splitbrain's own header, errors are not tried, but counted as unchecked.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Hashable, Iterator, Sequence
from functools import lru_cache
from typing import Literal

from msgspec.structs import replace

from splitbrain.checkers.history import READS, WRITES, History, Op, is_mismatch
from splitbrain.checkers.history.assumptions import (
    INVALID,
    UNUSED,
    VALID,
    Alternative,
    Assumption,
    assume_option,
    field_options,
)
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.summaries import distinct_values, event_counts
from splitbrain.checkers.history.synonyms import REMOVALS, SPELLINGS, TAKES
from splitbrain.checkers.history.values import FALSE, show
from splitbrain.checkers.interpret.fields import FieldMapping
from splitbrain.checkers.interpret.fields.field_table import LOOKUPS
from splitbrain.checkers.interpret.fields.program_errors import is_program_error, matches_pattern, wording_of
from splitbrain.checkers.interpret.fields.vocabulary import hints_at, outcome_of, rules_out
from splitbrain.checkers.interpret.records import VALUE_STORING
from splitbrain.checkers.models.registers import LENIENT_MODELS
from splitbrain.checkers.verdict.unchecked import RECORDER_ERROR, Unchecked
from splitbrain.checkers.verdict.words import counted

#: The words of these assumptions in `NAMED_ASSUMPTIONS`.
REASONS, SENTINELS = "reasons", "sentinels"
#: For each meaning that an error can have, the operations that it applies to, and its description.
_MEANINGS = {
    "absent": (LOOKUPS | REMOVALS, "there was no value"),
    "mismatch": (frozenset({"cas"}), "the value was not the expected one"),
}
#: The pattern for every error that is not ruled out, and the number of error texts above which it replaces them.
_ALL, _LISTED_MAX = "*", 3
_NULL_WORDS = frozenset(
    {"nil", "(nil)", "<nil>", "null", "none", "empty", "absent", "miss", "missing", "undefined"}
)
#: A quoted key in an error, as in ``KeyError: 'timeout'``.
_QUOTED = re.compile(r"""(?<!\w)b?('[^']*'|"[^"]*")""")
#: The most texts of drivers' errors that are counted separately.
_TEXTS_MAX = 1_000


def _has_error(op: Op) -> bool:
    return op.error is not None and op.type in {"fail", "info"} and type(op.process) is int


def with_stated_meanings(lines: Sequence[Op], mapping: FieldMapping) -> Sequence[Op]:
    """Apply ``--field absent=TEXT`` and ``--field mismatch=TEXT``."""

    def restated(op: Op) -> Op:
        if _is_lookup(op) and _spelling(op.value) in mapping.sentinels:
            return replace(op, value=None)
        for meaning, pattern in mapping.errors if _has_error(op) else ():
            if op.f not in _MEANINGS[meaning][0] or not _matches(str(op.error), pattern, meaning):
                continue
            # Built-in models take a mismatch as a failure. User-defined ones (with `terms`) get the result False.
            if meaning == "mismatch" and mapping.terms is None:
                return replace(op, type="fail", error=meaning)
            return replace(op, type="ok", value=None if op.f in LOOKUPS else False, error=None)
        return op

    return list(map(restated, lines)) if mapping.has_meanings else lines


def _matches(error: str, pattern: str, meaning: str) -> bool:
    """Whether an error matches the TEXT of ``--field absent=`` or ``mismatch=``, which may have wildcards."""
    if error.startswith(RECORDER_ERROR):  # not an answer of the system
        return False
    if pattern == _ALL:
        return not rules_out(meaning, error)
    return matches_pattern(error, pattern)


def may_be_answer(op: Op, *, needs_hint: bool = True) -> bool:
    """Whether the error of a completion may have one of the meanings."""
    meaning = next((meaning for meaning, (fs, _) in _MEANINGS.items() if op.f in fs), None)
    if meaning is None or not _has_error(op) or (op.type == "fail" and is_mismatch(op, bare=False)):
        return False
    error = str(op.error)
    return not rules_out(meaning, error) and (not needs_hint or hints_at(meaning, error))


class ErrorCounts:
    """Counts the errors of operations, in bounded memory.

    Those that may mean a lost key are unchecked data, and so are programming and decoding errors. The others are the
    errors of a driver, and get only a note.
    """

    def __init__(self) -> None:
        self._examples: dict[tuple[Literal["reasons", "errors"], str], Op] = {}  # by part and operation
        self._counts: Counter[tuple[str, str]] = Counter()
        self._patterns: set[str] = set()
        self._driver_texts: Counter[str] = Counter()
        self._driver_count = 0

    @classmethod
    def of(cls, history: History) -> ErrorCounts:
        """Count those of a history."""
        errors = cls()
        for op, count in event_counts(history, with_error=True):
            errors.add(op, history.ignored, count)
        return errors

    def add(self, op: Op, ignored: Collection[str], count: int = 1) -> None:
        """Count an event if it has an error. `ignored` is `History.ignored`."""
        if not _has_error(op) or op.error == "mismatch":
            return
        error = str(op.error)
        wording = wording_of(error, op.key if isinstance(op.key, str) else None)
        if REASONS in ignored and not error.startswith(RECORDER_ERROR):
            self._add_harmless(error, count)
        elif (
            op.f in LOOKUPS
            and not error.startswith(RECORDER_ERROR)
            and (text := _pattern_of_absence(wording))
        ):
            self._add_unchecked("reasons", op, count)
            if len(self._patterns) < _LISTED_MAX:
                self._patterns.add(text)
        elif is_program_error(wording, is_definite=op.type == "fail"):
            self._add_unchecked("errors", op, count)
        else:
            self._add_harmless(error, count)

    def _add_harmless(self, error: str, count: int) -> None:
        self._driver_count += count
        if error in self._driver_texts or len(self._driver_texts) < _TEXTS_MAX:
            self._driver_texts[error] += count

    def _add_unchecked(self, part: Literal["reasons", "errors"], op: Op, count: int) -> None:
        self._counts[part, op.f] += count
        self._examples.setdefault((part, op.f), op)

    def parts(self, model: str) -> Iterator[Unchecked]:
        """Yield the counts of unchecked errors, with the options that check them in place of this model."""
        for (part, f), op in sorted(self._examples.items()):
            is_absence = part == "reasons"
            fields = (
                [f"absent={text}" for text in sorted(self._patterns)] if is_absence else _declarations(op)
            )
            other_model = f" --model {LENIENT_MODELS[model]}" if model in LENIENT_MODELS else ""
            yield Unchecked(
                part=part,
                f=f,
                count=self._counts[part, f],
                example=show(op.error, 60 if is_absence else 160),
                index=op.index,
                options=(field_options(fields) + other_model,) if fields else (),
            )

    def notes(self) -> tuple[str, ...]:
        """Return a note on the errors of drivers, if there are any."""
        if not self._driver_count:
            return ()
        text, count = min(self._driver_texts.items(), key=lambda item: (-item[1], item[0]))
        operations = counted(self._driver_count, "operation")
        return (
            f"{operations} ended with an error; the commonest is {show(text, 80)} ({counted(count, 'time')})",
        )


def _declarations(op: Op) -> list[str]:
    """Return the value of ``--field`` that would make errors of this type an answer, if the operation has one."""
    kind = str(op.error).partition(":")[0]
    return [
        f"{meaning}={_escaped(wording_of(kind))}*"
        for meaning, (fs, _) in _MEANINGS.items()
        if op.f in fs and kind != RECORDER_ERROR
    ]


def _escaped(pattern: str) -> str:
    """Keep a bracket, as in ``[Errno 2]``, from starting a set of characters."""
    return pattern.replace("[", "[[]")


@lru_cache(1 << 10)
def _pattern_of_absence(error: str) -> str | None:
    """Return a TEXT for ``absent=`` that matches the error for any key; None if it does not hint at an absent key."""
    kind, colon, _ = error.partition(":")
    patterns = (f"{kind}*" if colon else "", _QUOTED.sub("*", error), error)
    return next(
        (_escaped(text) for text in patterns if hints_at("absent", text) and not rules_out("absent", text)),
        None,
    )


def assumptions_on_errors(
    history: History, flags: Collection[str], *, has_statuses: bool, has_mismatches: bool
) -> Iterator[Assumption]:
    """Yield an assumption for each meaning, ``absent`` or ``mismatch``, that some errors could have.

    Whether the judge must try a meaning depends on the evidence:

    - If writes have the same error, it is tried only if its text names the meaning outright. The same holds for the
      error of a ``fail``, if the file also reports the meaning in another way, such as by a read of null.
    - Any other error with a hint is tried.
    - An error without a hint is tried only if the file has no statuses, no update has that error, and the file reports
      the meaning in no other way, not even by an error with a hint.

    Args:
        history: the history whose errors are examined.
        flags: names of fields that were turned into errors; those errors are skipped.
        has_statuses: whether the file states the outcomes of operations.
        has_mismatches: whether the errors of a cas are examined too.
    """
    if REASONS in history.ignored or not any(map(_has_error, history.samples)):
        return
    events = history.lines
    if isinstance(events, Events):  # they offer one example of each combination of type, name, error and node
        events = events.one_of_each_label()
    failures = {(op.type, op.f, op.error): op for op in events if _has_error(op) and op.error not in flags}

    # A write cannot find its key absent, so an error that writes have too is probably about something else.
    errors_of_writes = set()
    errors_of_updates = set()
    for op in failures.values():
        if op.f in WRITES:
            errors_of_writes.add(op.error)
        if SPELLINGS.get(op.f, op.f) in VALUE_STORING:
            errors_of_updates.add(op.error)
    fs_with_hints = set()  # the lookups that have an error which hints at an absent key
    for op in failures.values():
        if op.f in LOOKUPS and op.error not in errors_of_writes and may_be_answer(op):
            fs_with_hints.add(op.f)

    for meaning, (fs, _description) in _MEANINGS.items():
        if meaning == "mismatch" and not has_mismatches:
            continue
        reports_meaning_otherwise = any(op.f in fs and _is_plainly_negative(op) for op in history.samples)
        tried: set[str] = set()
        untried: set[str] = set()
        for op in failures.values():
            if op.f not in fs or not may_be_answer(op, needs_hint=False):
                continue
            # The error must name the meaning outright, or hint at it, or need do neither; see the docstring.
            if op.error in errors_of_writes or (op.type == "fail" and reports_meaning_otherwise):
                is_plausible = outcome_of(op.error) == meaning
            elif has_statuses or reports_meaning_otherwise or op.f in fs_with_hints:
                is_plausible = may_be_answer(op, needs_hint=True)
            elif op.f in REMOVALS or op.error in errors_of_updates:
                is_plausible = may_be_answer(op, needs_hint=True)
            else:
                is_plausible = True
            if is_plausible:
                tried.add(str(op.error))
            else:
                untried.add(str(op.error))
        untried -= tried
        if tried:
            yield _on_errors(meaning, sorted(tried), is_tried=True)
        if untried:
            yield _on_errors(meaning, sorted(untried), is_tried=False)


def _on_errors(meaning: str, texts: Sequence[str], *, is_tried: bool) -> Assumption:
    """Return the assumption that these errors lack the meaning. The judge tests it on a pass if it `is_tried`."""
    _fs, description = _MEANINGS[meaning]
    patterns = texts if len(texts) <= _LISTED_MAX else [_ALL]
    fields = tuple(f"{meaning}={pattern}" for pattern in patterns)
    subject = f"the error {show(texts[0], 60)}"
    alternatives = (Alternative(fields, meaning=f"if it means that {description}"),)
    remedy = assume_option(REASONS)
    if is_tried:
        return Assumption(subject, VALID, alternatives, remedy, "was taken to say nothing about the data")
    # It overturns no verdict, and is only reported.
    return Assumption(subject, (), alternatives, remedy, UNUSED)


def is_absent_by(op: Op, mappings: Collection[str]) -> bool:
    """Whether the error of a lookup names an absent key, and one of these values of ``--field`` reads it so."""
    is_named = op.f in LOOKUPS and _has_error(op) and outcome_of(op.error) == "absent"
    return is_named and any(f"absent={text}" in mappings for text in (op.error, _ALL))


def _is_lookup(op: Op) -> bool:
    """Whether the event is the successful completion of a lookup."""
    return op.type == "ok" and op.f in LOOKUPS


def _spelling(result: object) -> str | None:
    """Spell a result as ``--field absent=`` takes it."""
    if isinstance(result, str):
        return result or '""'
    return str(result).lower() if isinstance(result, int) else None


def returns_null_word(op: Op) -> bool:
    """Whether the result of a completion is a text such as ``"nil"`` or ``"NOT_FOUND"``."""
    return _is_lookup(op) and _is_null_word(op.value)


def _is_null_word(result: object) -> bool:
    return isinstance(result, str) and (result.lower() in _NULL_WORDS or outcome_of(result) == "absent")


def may_have_sentinels(history: History) -> bool:
    """Whether some result may stand for null. Without removals, a number is rather the initial value."""
    lookups = list(filter(_is_lookup, history.samples))
    if SENTINELS in history.ignored or any(
        op.value is None or (op.f in READS and op.value == "") for op in lookups
    ):
        return False
    return _has_removals(history) or any(isinstance(op.value, str) for op in lookups)


def _has_removals(history: History) -> bool:
    return not history.client_fs().isdisjoint(TAKES | REMOVALS)


def assumptions_on_sentinels(history: History) -> Iterator[Assumption]:
    """Yield an assumption for a result that is never written, and that the file may have in place of null."""
    fs = history.client_fs()
    written = distinct_values(history, "invoke", fs - LOOKUPS - REMOVALS)
    usual: set[Hashable] = {0, -1, "", FALSE} if _has_removals(history) else set()
    for f in sorted(fs & LOOKUPS):
        unwritten = distinct_values(history, "ok", [f]) - written
        for result in sorted(
            (result for result in unwritten if result in usual or _is_null_word(result)), key=show
        ):
            option = f"absent={_spelling(result) or show(result)}"
            yield Assumption(
                f"the result {show(result, 60)} of {f}",
                INVALID,
                (Alternative((option,), meaning="if it means that there was no value"),),
                assume_option(SENTINELS),
                "was taken for a value",
            )
            return


def _is_plainly_negative(op: Op) -> bool:
    """Whether a completion reports a mismatch or an absent value in a form that needs no guess."""
    if op.f == "cas":
        return op.type == "fail" and is_mismatch(op, bare=False)
    return _is_lookup(op) and op.value in (None, "")
