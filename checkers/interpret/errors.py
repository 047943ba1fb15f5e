"""The meaning of the error of a read or a cas.

Such an operation counts as failed or indeterminate, which constrains nothing. If its error means that the key was
absent, or that the value differed, a violation could pass. That reading is the stricter one, so it is tried on a pass.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase

from msgspec.structs import replace

from splitbrain.checkers.history import READS, WRITES, History, Op, is_mismatch
from splitbrain.checkers.history.assumptions import VALID, Alternative, Assumption
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.values import show
from splitbrain.checkers.interpret.fields import FieldMapping
from splitbrain.checkers.interpret.vocabulary import hints_at, is_unrelated_error, outcome_of

#: The name of these assumptions in ``--field ignore=``.
REASONS = "reasons"
#: For each meaning that an error can have, the operations that it applies to, and its description.
_MEANINGS = {
    "absent": (READS | {"dequeue", "pop", "poll", "peek"}, "there was no value"),
    "mismatch": (frozenset({"cas"}), "the value was not the expected one"),
}
_ALL, _LISTED_MAX = "*", 3


def _has_error(op: Op) -> bool:
    return op.error is not None and op.type in {"fail", "info"} and type(op.process) is int


def with_stated_meanings(lines: Sequence[Op], mapping: FieldMapping) -> Sequence[Op]:
    """Apply ``--field absent=TEXT`` and ``--field mismatch=TEXT``."""

    def restated(op: Op) -> Op:
        for meaning, pattern in mapping.errors if _has_error(op) else ():
            if op.f not in _MEANINGS[meaning][0] or not _matches(str(op.error), pattern):
                continue
            if meaning == "mismatch" and mapping.terms is None:
                return replace(op, type="fail", error=meaning)
            return replace(op, type="ok", value=None if meaning == "absent" else False, error=None)
        return op

    return list(map(restated, lines)) if mapping.errors else lines


def _matches(error: str, pattern: str) -> bool:
    if pattern == _ALL:
        return not is_unrelated_error(error)
    return error == pattern or fnmatchcase(error.lower(), pattern.lower())


def may_be_answer(op: Op, *, needs_hint: bool = True) -> bool:
    """Whether the error of a completion may have one of the meanings. A stated failure needs unmistakable words."""
    meaning = next((meaning for meaning, (fs, _) in _MEANINGS.items() if op.f in fs), None)
    if meaning is None or not _has_error(op):
        return False
    error = str(op.error)
    if op.type == "fail":
        return outcome_of(error) == meaning and not is_mismatch(op, bare=False)
    return not is_unrelated_error(error) and (hints_at(meaning, error) or not needs_hint)


def assumptions_on_errors(
    history: History, flags: Collection[str], *, has_statuses: bool
) -> Iterator[Assumption]:
    """Yield an assumption for each meaning that some errors could have; `flags` are field names that serve as errors.

    An unfamiliar text counts, unless the file states outcomes, has that error on writes too, or reports that meaning
    in another way.
    """
    if REASONS in history.ignored or not any(map(_has_error, history.samples)):
        return
    lines = history.lines
    events = lines.one_of_each_label() if isinstance(lines, Events) else lines
    failures = {(op.type, op.f, op.error): op for op in events if _has_error(op) and op.error not in flags}
    general = {op.error for op in failures.values() if op.f in WRITES}
    for meaning, (fs, description) in _MEANINGS.items():
        is_explicit = has_statuses or any(op.f in fs and _is_plainly_negative(op) for op in history.samples)
        texts = sorted(
            {
                str(op.error)
                for op in failures.values()
                if op.f in fs and may_be_answer(op, needs_hint=is_explicit or op.error in general)
            }
        )
        if texts:
            fields = tuple(f"{meaning}={text}" for text in (texts if len(texts) <= _LISTED_MAX else [_ALL]))
            yield Assumption(
                f"the error {show(texts[0], 60)}",
                VALID,
                (Alternative(fields, meaning=f"if it means that {description}"),),
                f"--field ignore={REASONS}",
                "was taken to say nothing about the data",
            )


def _is_plainly_negative(op: Op) -> bool:
    if op.f == "cas":
        return op.type == "fail" and is_mismatch(op, bare=False)
    return op.type == "ok" and op.value in (None, "")
