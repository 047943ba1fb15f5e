"""Applies what the user has declared about errors and results: ``absent=``, ``mismatch=`` and ``zero-is-absent``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import Op
from splitbrain.checkers.history.synonyms import LOOKUPS, REMOVALS
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.statement_tags import usual_name
from splitbrain.checkers.interpret.words import CONSTRAINED, VALUE_STORING, rules_out
from splitbrain.checkers.verdict.unchecked import RECORDER_ERROR

#: The words of these assumptions in `NAMED_ASSUMPTIONS`.
REASONS, ZEROS = "reasons", "zeros"
#: The operations whose errors can have each meaning.
OPERATIONS_BY_MEANING = {"absent": LOOKUPS | REMOVALS, "mismatch": frozenset({"cas"})}
#: The pattern for every error that is not known to be about something else.
ANY_ERROR = "*"
#: What a recorder appends to an error that the user has declared as an expected rejection.
DECLARED = " (declared definite)"
_RECORDER_SUFFIX = rf" \(from .*\)$|{re.escape(DECLARED)}$"


def declared_meaning(f: str, error: str, mapping: FieldMapping) -> str | None:
    """Return ``absent`` or ``mismatch`` if the user has given that meaning to the error of such an operation."""
    if error.startswith(RECORDER_ERROR):  # not an answer of the system
        return None
    for meaning, pattern in mapping.errors:
        is_constrained = meaning == "mismatch" and pattern != ANY_ERROR and f in CONSTRAINED
        if f not in OPERATIONS_BY_MEANING[meaning] and not is_constrained:
            continue
        if not rules_out(meaning, error) if pattern == ANY_ERROR else matches_pattern(error, pattern):
            return meaning
    return None


def matches_pattern(error: str, pattern: str) -> bool:
    """Whether an error is the declared text, or matches its wildcards regardless of case."""
    texts = {error, re.sub(_RECORDER_SUFFIX, "", error, flags=re.DOTALL)}
    return any(text == pattern or fnmatchcase(text.lower(), pattern.lower()) for text in texts)


def spelling_of_result(result: object) -> str | None:
    """Spell a result as ``--field absent=`` takes it."""
    if isinstance(result, str):
        return result or '""'
    return str(result).lower() if isinstance(result, int) else None


def with_stated_meanings(lines: Sequence[Op], mapping: FieldMapping) -> Sequence[Op]:
    """Return the events with the declarations applied."""
    if mapping.has_meanings:
        lines = [_restated(op, mapping) for op in lines]
    if ZEROS in mapping.ignored:
        lines = list(map(_without_zeros, lines))
    return lines


def _restated(op: Op, mapping: FieldMapping) -> Op:
    if op.type == "ok" and op.f in LOOKUPS and spelling_of_result(op.value) in mapping.sentinels:
        return replace(op, value=None)
    if op.f == "cas" and isinstance(op.value, list) and op.value:
        if spelling_of_result(op.value[0]) in mapping.sentinels:  # it expects an absent key
            op = replace(op, value=[None, *op.value[1:]])
    if op.error is None or op.type not in ("fail", "info") or type(op.process) is not int:
        return op
    f = usual_name(op.f)  # a statement is declared before it is renamed
    meaning = declared_meaning(f, str(op.error), mapping)
    if meaning is None:
        return op
    # Built-in models take a mismatch as a failure. A user's model gets the result false.
    if meaning == "mismatch" and mapping.terms is None:
        return replace(op, type="fail", error=meaning)
    return replace(op, type="ok", value=None if f in LOOKUPS else False, error=None)


def _without_zeros(op: Op) -> Op:
    if op.f == "cas" and isinstance(op.value, list):
        return replace(op, value=list(map(_null_for_zero, op.value)))
    if op.f in LOOKUPS or (op.f in VALUE_STORING and op.f != "add"):
        return replace(op, value=_null_for_zero(op.value))
    return op


def _null_for_zero(value: Any) -> Any:
    return None if type(value) in (int, str) and not value else value
