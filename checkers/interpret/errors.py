"""The meaning of the error of a read, removal or cas, and of a result that may stand for no value.

An operation with an error counts as failed or indeterminate, which constrains nothing. If the error means that the key
was absent, or that the value differed, a violation could pass. That reading is the stricter one, so it is tried on a
pass. A sentinel such as -1 counts as a value, so its other reading is tried on a violation.

A *lookup* is an operation that returns a stored value, such as a read or a dequeue. A *hint* is a word in an error,
such as "missing", that suggests a meaning without proving it. An `Assumption` records a guess, the verdicts that it
could overturn, and the other readings that the judge must try.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase

from msgspec.structs import replace

from splitbrain.checkers.history import READS, WRITES, History, Op, is_mismatch
from splitbrain.checkers.history.assumptions import INVALID, UNUSED, VALID, Alternative, Assumption
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.synonyms import REMOVALS, SPELLINGS, TAKES
from splitbrain.checkers.history.values import show
from splitbrain.checkers.interpret.field_table import LOOKUPS
from splitbrain.checkers.interpret.fields import FieldMapping
from splitbrain.checkers.interpret.records import VALUE_STORING
from splitbrain.checkers.interpret.vocabulary import hints_at, outcome_of, rules_out

#: The names of these assumptions in ``--field ignore=``.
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
#: Objects start empty, so a sentinel shows among the first events.
_SENTINEL_EVENTS = 1000


def _has_error(op: Op) -> bool:
    return op.error is not None and op.type in {"fail", "info"} and type(op.process) is int


def with_stated_meanings(lines: Sequence[Op], mapping: FieldMapping) -> Sequence[Op]:
    """Apply ``--field absent=TEXT`` and ``--field mismatch=TEXT``."""
    sentinels = {text for meaning, text in mapping.errors if meaning == "absent"}

    def restated(op: Op) -> Op:
        if _is_lookup(op) and _spelling(op) in sentinels:
            return replace(op, value=None)
        for meaning, pattern in mapping.errors if _has_error(op) else ():
            if op.f not in _MEANINGS[meaning][0] or not _matches(str(op.error), pattern, meaning):
                continue
            # Built-in models take a mismatch as a failure. User-defined ones (with `terms`) get the result False.
            if meaning == "mismatch" and mapping.terms is None:
                return replace(op, type="fail", error=meaning)
            return replace(op, type="ok", value=None if op.f in LOOKUPS else False, error=None)
        return op

    return list(map(restated, lines)) if mapping.errors else lines


def _matches(error: str, pattern: str, meaning: str) -> bool:
    """Whether an error matches the TEXT of ``--field absent=`` or ``mismatch=``, which may have wildcards."""
    if pattern == _ALL:
        return not rules_out(meaning, error)
    return error == pattern or fnmatchcase(error.lower(), pattern.lower())


def may_be_answer(op: Op, *, needs_hint: bool = True) -> bool:
    """Whether the error of a completion may have one of the meanings."""
    meaning = next((meaning for meaning, (fs, _) in _MEANINGS.items() if op.f in fs), None)
    if meaning is None or not _has_error(op) or (op.type == "fail" and is_mismatch(op, bare=False)):
        return False
    error = str(op.error)
    return not rules_out(meaning, error) and (not needs_hint or hints_at(meaning, error))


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
    lines = history.lines
    # Events in columns offer one example of each combination of type, name, error and node.
    events = lines.one_of_each_label() if isinstance(lines, Events) else lines
    failures = {(op.type, op.f, op.error): op for op in events if _has_error(op) and op.error not in flags}
    errors_of_writes = {op.error for op in failures.values() if op.f in WRITES}
    errors_of_updates = {op.error for op in failures.values() if SPELLINGS.get(op.f, op.f) in VALUE_STORING}
    fs_with_hints = {
        op.f
        for op in failures.values()
        if op.f in LOOKUPS and op.error not in errors_of_writes and may_be_answer(op)
    }
    for meaning in _MEANINGS if has_mismatches else ("absent",):
        fs, description = _MEANINGS[meaning]
        reports_meaning_otherwise = any(op.f in fs and _is_plainly_negative(op) for op in history.samples)
        tried, untried = set[str](), set[str]()
        for op in (op for op in failures.values() if op.f in fs and may_be_answer(op, needs_hint=False)):
            if op.error in errors_of_writes or (op.type == "fail" and reports_meaning_otherwise):
                is_plausible = outcome_of(op.error) == meaning
            else:
                needs_hint = (
                    has_statuses
                    or reports_meaning_otherwise
                    or op.f in REMOVALS | fs_with_hints
                    or op.error in errors_of_updates
                )
                is_plausible = may_be_answer(op, needs_hint=needs_hint)
            (tried if is_plausible else untried).add(str(op.error))
        # `overturns` lists the verdicts on which the judge must try the other reading; () only reports the guess.
        for texts, overturns in ((sorted(tried), VALID), (sorted(untried - tried), ())):
            if texts:
                fields = tuple(
                    f"{meaning}={text}" for text in (texts if len(texts) <= _LISTED_MAX else [_ALL])
                )
                yield Assumption(
                    f"the error {show(texts[0], 60)}",
                    overturns,
                    (Alternative(fields, meaning=f"if it means that {description}"),),
                    f"--field ignore={REASONS}",
                    "was taken to say nothing about the data" if overturns else UNUSED,
                )


def is_absent_by(op: Op, mappings: Collection[str]) -> bool:
    """Whether the error of a lookup names an absent key, and one of these values of ``--field`` reads it so."""
    is_named = op.f in LOOKUPS and _has_error(op) and outcome_of(op.error) == "absent"
    return is_named and any(f"absent={text}" in mappings for text in (op.error, _ALL))


def _is_lookup(op: Op) -> bool:
    """Whether the event is the successful completion of a lookup."""
    return op.type == "ok" and op.f in LOOKUPS


def _spelling(op: Op) -> str | None:
    """Spell a result as ``--field absent=`` takes it."""
    if isinstance(op.value, str):
        return op.value or '""'
    return str(op.value).lower() if isinstance(op.value, int) else None


def returns_null_word(op: Op) -> bool:
    """Whether the result of a completion is a text such as ``"nil"`` or ``"NOT_FOUND"``."""
    is_text = _is_lookup(op) and isinstance(op.value, str)
    return is_text and (op.value.lower() in _NULL_WORDS or outcome_of(op.value) == "absent")


def assumptions_on_sentinels(history: History) -> Iterator[Assumption]:
    """Yield an assumption for a result that is never written, and that the file may have in place of null.

    Without removals, a number is rather the initial value, which `checkers.judge.hints` suggests.
    """
    if SENTINELS in history.ignored or any(_is_lookup(op) and op.value is None for op in history.samples):
        return
    events = history.lines[:_SENTINEL_EVENTS]
    written = {None} | {
        _spelling(op) for op in events if op.type == "invoke" and op.f not in LOOKUPS | REMOVALS
    }
    has_removals = not history.client_fs().isdisjoint(TAKES | REMOVALS)
    for op in filter(_is_lookup, events):
        # Numbers and texts that programs return for "nothing".
        is_usual_sentinel = op.value in (0, -1) or (op.value == "" and op.f not in READS)
        if (returns_null_word(op) or (has_removals and is_usual_sentinel)) and _spelling(op) not in written:
            yield Assumption(
                f"the result {show(op.value, 60)} of {op.f}",
                INVALID,
                (Alternative((f"absent={_spelling(op)}",), meaning="if it means that there was no value"),),
                f"--field ignore={SENTINELS}",
                "was taken for a value",
            )
            return


def _is_plainly_negative(op: Op) -> bool:
    """Whether a completion reports a mismatch or an absent value in a form that needs no guess."""
    if op.f == "cas":
        return op.type == "fail" and is_mismatch(op, bare=False)
    return _is_lookup(op) and op.value in (None, "")
