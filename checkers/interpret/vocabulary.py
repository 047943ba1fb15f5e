"""Names of operations and fields, and words for outcomes, that the readers recognize."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any

from splitbrain.checkers.history import READS, WRITES
from splitbrain.checkers.interpret.records import OUTCOMES, field_of

#: Operations whose answer only says whether they took effect.
ACKNOWLEDGED = WRITES | {"cas", "enqueue", "push", "release", "unlock"}
#: Operations for which the answer ``false`` means that they did not take effect.
REFUSABLE = ACKNOWLEDGED | {"append", "acquire", "lock", "txn"}
OPERATIONS = (
    READS
    | REFUSABLE
    | {"set", "delete", "add", "subtract", "increment", "remove", "contains", "dequeue", "pop", "final-read"}
)

_ABSENT = re.compile(r"no_?(such_?)?key|not_?found|not_?exist|^404$|^enoent$")
_MISMATCH = re.compile(r"mismatch|precondition|^err_?version$|^412$")
_FAILURE = re.compile(
    r"^[45]\d\d$|^_\d+$|fail|err|abort|roll_?(?:ed_?)?back|reject|refus|den(?:y|ied)|conflict|cancel|discard|drop|"
    r"expire|unavailable|deadline|exceeded|time_?d?_?out|^(?:no|not)_|^n[oa]c?k$"
)
_STATUS_NAME = re.compile(r"(?:^|_)(?:status|state|outcome|result|code|rc)(?:$|_)")
_FLAG_PREFIX = re.compile(r"^(?:is|was|has|did|cas)_|\?$")
_FLAG_NAMES = {"swapped": "ok", "ok": "ok", "err": "info", "timedout": "info"}
_FOUND_NAMES = frozenset({"found", "exists", "present"})
#: Names of fields that describe how an operation was served, and never what it did.
_ANNOTATION = re.compile(
    r"(?:^|_)(?:latency|duration|elapsed|took|rtt|time|timestamp|ts|at|ns|us|ms|index|seq|sequence|position|link|"
    r"trace|span|uuid|node|host|server|endpoint|addr|address|replica|leader|term|attempts?|retry|retries|retried|weight|"
    r"debug|comment|note|level|logger|pid|run|seed|test)(?:$|_)|^(?:op|req|request|msg)_?id$"
)
_KEY_NAME = re.compile(
    r"key|^(?:k|obj|object|reg|register|item|path|row|cell|var|variable|resource|name|lock|queue|slot|target)(?:_?id)?$"
)
_ERROR_NAME = re.compile(r"(?:^|_)(?:err|error|errno|exception|exc|failure)|^err")


_SCOPE_NAMES = frozenset(
    {"table", "namespace", "ns", "bucket", "collection", "database", "db", "tenant", "group"}
)
_OWNER_NAME = re.compile(r"owner|holder|session|client|user|^who$")
_OLD_NAME = re.compile(r"^(?:old|from|expected|expect|prev|previous|compare|if_match)(?:_?val(?:ue)?)?$")


def leaf(path: str) -> str:
    """Return the last name of a path such as ``output.value``."""
    return path.rpartition(".")[2]


def outcome_of(value: Any) -> str | None:
    """Return the outcome that a word names, one of `checkers.interpret.fields.MEANINGS`, or None.

    >>> outcome_of("Timed-Out"), outcome_of("ErrNoKey"), outcome_of("red"), outcome_of(True)
    ('info', 'absent', None, None)
    """
    return _outcome_of_word(value) if isinstance(value, str) and len(value) < 200 else None


@lru_cache(1 << 10)
def _outcome_of_word(text: str) -> str | None:
    name = field_of(text)
    if name in OUTCOMES:
        return None if name in {"true", "false", "invoke"} else OUTCOMES[name]
    return "absent" if _ABSENT.search(name) else "mismatch" if _MISMATCH.search(name) else None


def suggests_failure(word: str) -> bool:
    """Whether a value, spelled as in a mapping, may report a failure, although it does not say of which kind.

    >>> [suggests_failure(word) for word in ("409", "rolled_back", "not_leader", "eu_west")]
    [True, True, True, False]
    """
    return _FAILURE.search(word) is not None


def is_status_name(path: str) -> bool:
    """Whether the name suggests the status of an operation."""
    return _STATUS_NAME.search(leaf(path)) is not None


def flag_outcome(path: str) -> str | None:
    """Return the outcome that ``true`` means in a field of this name, or None if the name does not say.

    >>> flag_outcome("output.swapped"), flag_outcome("is_timeout"), flag_outcome("cached")
    ('ok', 'info', None)
    """
    name = _FLAG_PREFIX.sub("", leaf(path))
    return _FLAG_NAMES.get(name) or (None if name == "invoke" else OUTCOMES.get(name))


def is_found_flag(path: str) -> bool:
    """Whether the name says that a read found its key."""
    return _FLAG_PREFIX.sub("", leaf(path)) in _FOUND_NAMES


def is_key_name(path: str) -> bool:
    """Whether the name suggests the object of an operation."""
    return _KEY_NAME.search(leaf(path)) is not None


def is_scope_name(path: str) -> bool:
    """Whether the name suggests a set of keys, such as a table."""
    return leaf(path) in _SCOPE_NAMES


def is_owner_name(path: str) -> bool:
    """Whether the name suggests the owner of a lock."""
    return _OWNER_NAME.search(leaf(path)) is not None


def is_old_name(path: str) -> bool:
    """Whether the name suggests the value that a conditional write expects."""
    return _OLD_NAME.search(leaf(path)) is not None


def is_error_name(path: str) -> bool:
    """Whether the name suggests an error message or code."""
    return any(_ERROR_NAME.search(name) for name in path.split("."))


def is_annotation(path: str) -> bool:
    """Whether the name says that the field cannot matter to a verdict, as a latency or a trace identifier."""
    has_role = (
        is_key_name(path) or is_scope_name(path) or is_error_name(path) or flag_outcome(path) is not None
    )
    return not has_role and not is_status_name(path) and _ANNOTATION.search(leaf(path)) is not None
