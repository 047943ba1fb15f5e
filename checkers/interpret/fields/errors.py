"""Applies the meanings that the user has declared for errors and results."""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase

from msgspec.structs import replace

from splitbrain.checkers.history import Op
from splitbrain.checkers.history.synonyms import LOOKUPS, REMOVALS
from splitbrain.checkers.interpret.fields import FieldMapping
from splitbrain.checkers.interpret.fields.vocabulary import rules_out
from splitbrain.checkers.verdict.unchecked import RECORDER_ERROR

#: The operations that each meaning of an error applies to.
_OPERATIONS = {"absent": LOOKUPS | REMOVALS, "mismatch": frozenset({"cas"})}
#: What a recorder appends to an error that the user has declared as an expected rejection.
DECLARED = " (declared definite)"
_RECORDER_SUFFIX = rf" \(from .*\)$|{re.escape(DECLARED)}$"


def _has_error(op: Op) -> bool:
    return op.error is not None and op.type in {"fail", "info"} and type(op.process) is int


def with_stated_meanings(lines: Sequence[Op], mapping: FieldMapping) -> Sequence[Op]:
    """Apply ``--field absent=TEXT`` and ``--field mismatch=TEXT``."""

    def restated(op: Op) -> Op:
        if op.type == "ok" and op.f in LOOKUPS and _spelling(op.value) in mapping.sentinels:
            return replace(op, value=None)
        for meaning, pattern in mapping.errors if _has_error(op) else ():
            if op.f not in _OPERATIONS[meaning] or not _matches(str(op.error), pattern, meaning):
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
    if pattern == "*":
        return not rules_out(meaning, error)
    return matches_pattern(error, pattern)


def _spelling(result: object) -> str | None:
    """Spell a result as ``--field absent=`` takes it."""
    if isinstance(result, str):
        return result or '""'
    return str(result).lower() if isinstance(result, int) else None


def matches_pattern(error: str, pattern: str) -> bool:
    """Whether an error is the declared text, or matches its wildcards regardless of case."""
    texts = {error, re.sub(_RECORDER_SUFFIX, "", error, flags=re.DOTALL)}
    return any(text == pattern or fnmatchcase(text.lower(), pattern.lower()) for text in texts)
