"""Names of operations and fields, and words for outcomes, that the readers recognize.

An *outcome* says how an operation ended: ``ok``, ``fail``, ``info`` (unknown), ``absent`` (the key was not found) or
``mismatch`` (a cas found another value). A *path* such as ``output.value`` names a nested field.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any

from splitbrain._lazily import lazy_pattern
from splitbrain.checkers.history import READS
from splitbrain.checkers.history.synonyms import REFUSABLE, REMOVALS, TAKES
from splitbrain.checkers.interpret.fields.span_fields import ANSWERS
from splitbrain.checkers.interpret.records import OUTCOMES, field_of

#: The names of the operations that built-in models know, and their synonyms.
OPERATIONS = (
    READS
    | REFUSABLE
    | REMOVALS
    | TAKES
    | {"set", "add", "subtract", "increment", "contains", "final-read", "peek", "size"}
)

# The patterns for errors are compiled on first use, since most files have no errors.

#: The patterns from here to `_MISMATCH` must match a whole error text, or a whole clause of it, after everything but
#: letters has been removed. This one is a template for the words that may surround the message.
_AROUND = "(?:err|error|status|http)?(?:the)?(?:{})(?:error|exception)?"
_NOT_THERE = "(?:is|was|does)?(?:not|nt)(?:found|exists?)"
_ITEM = "(?:key|value|item|entry|record|row|object|document)"
_NO_KEY = _AROUND.format(f"no(?:such)?key(?:found)?|{_ITEM}{_NOT_THERE}")
#: The fixed errors with which common client libraries report an absent key.
_OF_LIBRARIES = (
    "redisnil|sqlnorowsinresultset|mongonodocumentsinresult|memcachecachemiss|zknodedoesnotexist|"
    "(?:leveldb|pebble|rocksdb)notfound"
)
_NOT_FOUND = _AROUND.format(f"{_NOT_THERE}|enoent|{_OF_LIBRARIES}")
_MISMATCH = _AROUND.format(
    "(?:cas|compare|value|version|revision|etag)*mismatch(?:ed)?|(?:failed)?precondition(?:failed)?|errversion"
)
#: A text without one of these fragments names neither an absent key nor a mismatch.
_KEYWORDS = lazy_pattern("key|found|exist|enoent|mismatch|precondition|version|nil|result|miss")
#: The name of a key inside a message: a quoted text, a word with a digit, or one between "key" and "not".
_DATA = r"""(?<![a-z])'[^']*'|"[^"]*"|[a-z]*\d[a-z\d]*|(?<=key_)[^_]+(?=_(?:not|does))"""
#: Parts of a distributed system. An error about one of them is not about the data.
_COMPONENT = (
    r"(?:leader|primary|master|quorum|majority|replica|shard|region|cluster|partition|peer|member|host|server|route|"
    r"upstream|backend|service|endpoint|session|checksum|protocol|(?<![a-z])(?:term|epoch)(?![a-z]))"
)
#: Errors of the network, the cluster or the client, which say nothing about the data.
_TRANSIENT = (
    r"time_?d?_?out|deadline|connect|conn(?:_|re)|socket|pipe|eof|network|unreach|unavail|transport|dial|reset|closed|"
    r"(?<!s)elect|(?<![a-z])(?:io|dns|tls)(?![a-z])|interrupt|crash|kill|shut|stopped|down|busy|overload|throttl|"
    r"limit|quota|too_many|maybe|indeterm|refused|denied|auth|locked|pointer|not_ready|bad_request|"
    r"(?:no|empty)_(?:response|reply|answer)"
)
#: Errors that say nothing about the data, provided that they have no hint (`_HINTS`).
_UNRELATED = (
    rf"{_TRANSIENT}|{_COMPONENT}|(?<![a-z])node(?![a-z])|cancel|abort|retry|again|internal|(?<!\d)5\d\d(?!\d)|"
    r"^(?:true|1|unknown_error)$"
)
#: Errors that stay unrelated despite a hint, because it is about a component: "leader not found", "no such host".
_NOT_ABOUT_DATA = (
    rf"{_TRANSIENT}|(?:such|find|missing|expected)_?(?:the_|a_)?{_COMPONENT}|no_{_COMPONENT}|"
    rf"{_COMPONENT}(?:_?(?:id|version|is|was|does)|_[a-z]*\d+)*_?(?:not|n't|mis|nil|null|differ)"
)
#: For each meaning of an error, the words that suggest it without proving it.
_HINTS = {
    "absent": (
        r"found|find|(?:not|n'?t|non)_?(?:exist|present)|(?<![a-z])(?:miss|nil|null)|missing|absent|such|empty|"
        r"no_?(?:value|row|node(?!s|_av)|data|doc|entry|item|record|result)|key_?error|unknown_?key|(?<!\d)404(?!\d)"
    ),
    "mismatch": (
        r"match|condition|compar|(?<!un)expect|differ|(?<![a-z])cas(?![te])|version|^exists$|(?<!\d)412(?!\d)"
    ),
}
#: Values that suggest a failure. `^_\d+$` is a negative number, whose minus sign was normalized to an underscore.
_FAILURE = (
    r"^[45]\d\d$|^_\d+$|fail|err|abort|roll_?(?:ed_?)?back|reject|refus|den(?:y|ied)|conflict|cancel|discard|drop|"
    r"expire|unavailable|deadline|exceeded|time_?d?_?out|^(?:no|not)_|^n[oa]c?k$"
)
#: The patterns and sets from here on are matched against normalized field names.
_STATUS_NAME = lazy_pattern(r"(?:^|_)(?:status|state|outcome|result|code|rc)(?:$|_)")
_FLAG_PREFIX = lazy_pattern(r"^(?:is|was|has|did|cas)_|\?$")
_FLAG_NAMES = {"swapped": "ok", "err": "info"}
_FOUND_NAMES = frozenset({"found", "exists", "existed", "present"})
#: Names of fields that describe how an operation was served, and never what it did.
_ANNOTATION = lazy_pattern(
    r"(?:^|_)(?:latency|duration|elapsed|took|rtt|time|timestamp|ts|at|ns|us|ms|index|seq|sequence|position|link|"
    r"trace|span|uuid|node|host|server|endpoint|addr|address|replica|leader|term|attempts?|retry|retries|retried|weight|"
    r"debug|comment|note|level|logger|pid|run|seed|test)(?:$|_)|^(?:op|req|request|msg)_?id$"
)
_TIME_NAME = lazy_pattern(
    r"^(?:t|when|now|date|(?:t_?)?(?:ns|us|ms|nanos|micros|millis))$|^(?:unix|epoch_|wall|mono)|clock|stamp|time(?!_?d?_?out)|"
    r"(?:^|_)(?:ts|at)(?:$|_)"
)
_KEY_NAME = lazy_pattern(
    r"key|^(?:k|obj|object|reg|register|item|path|row|cell|var|variable|resource|name|lock|queue|slot|target)(?:_?id)?$"
)
_ERROR_NAME = lazy_pattern(r"(?:^|_)(?:err|error|errno|exception|exc|failure)|^err")


_SCOPE_NAMES = frozenset(
    {"table", "namespace", "ns", "bucket", "collection", "database", "db", "tenant", "group"}
)
_OWNER_NAME = lazy_pattern(r"owner|holder|session|client|user|^who$")
_UPDATE_RESULT_NAME = lazy_pattern(
    r"^(?:prev|previous|prior)(?:_?(?:val|value|kv))?$|^old_?val(?:ue)?$|affected|^row_?count$|"
    r"^(?:(?:is|was|n|num)_)?(?:deleted|removed|added|created|changed|existed)(?:_?count)?$"
)
_CONDITION_NAME = lazy_pattern(
    r"^(?:nx|xx|create_?only|(?:pre)?conditions?(?:_?expression)?)$|"
    r"^(?:only_?)?if(?:_|$|absent|present|not|exist|none|match|eq|val|version|generation|unmodified)"
)
_FLAG_CONDITION_NAME = lazy_pattern(r"^(?:nx|xx)$|only$|absent|present|exist")
#: Options of a write, each with the values that require an absent key, and those that are another condition.
_WRITE_OPTIONS = (
    (r"(?:allow_?)?(?:overwrite|replace|clobber)(?:_?existing)?", "false|0|no", "^$"),
    (
        r"(?:fail|error)_?if_?(?:exists?|present)|no_?(?:overwrite|clobber|replace)|must_?not_?exist|insert_?only",
        "true|1|yes",
        "^$",
    ),
    (r"prev_?exists?", "false|0", "true|1"),
    (r"must_?exist|update_?only", "^$", "true|1"),
    (r"cas", "0", r"\d+"),
    (
        r"(?:write_?)?(?:mode|policy)|flags?|opt(?:ion)?s?|op_?type",
        r"(?:.*[^a-z])?(?:nx|create(?:_?(?:only|new))?|(?:o_)?excl|no_?overwrite|if_?(?:absent|not_?exists))(?:\W.*)?",
        r"(?:.*[^a-z])?(?:xx|nx|if_?exists)(?:[^a-z].*)?",
    ),
)
_EXPIRY_NAME = lazy_pattern(
    r"(?:^|_)ttl|expir|^(?:ex|px|exat|pxat|time_?to_?live|lease_?(?:time|duration|m?s$).*)$"
)
_OLD_NAME = lazy_pattern(r"^(?:old|from|expected|expect|prev|previous|compare|if_match)(?:_?val(?:ue)?)?$")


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
    if name in {"404", "412"}:
        return "absent" if name == "404" else "mismatch"
    if not _KEYWORDS.search(name):  # most texts are data
        return None
    # "get 'k1': key not found" has the clauses "get" and "keynotfound". A bare "not found" must be the whole text,
    # since in a clause it could be about anything.
    clauses = [re.sub("[^a-z]", "", clause) for clause in re.split("[:=,;(]", re.sub(_DATA, "", name))]
    if any(re.fullmatch(_NO_KEY, clause) for clause in clauses) or re.fullmatch(_NOT_FOUND, "".join(clauses)):
        return "absent"
    return (
        "mismatch"
        if any(re.fullmatch(_MISMATCH, clause) for clause in clauses) and not re.search(_UNRELATED, name)
        else None
    )


def rules_out(meaning: str, text: str) -> bool:
    """Whether an error is known not to have the meaning ``absent`` or ``mismatch``.

    >>> [rules_out("absent", text) for text in ("leader not found", "conflict", "server returned 404", "E17")]
    [True, True, False, False]
    """
    outcome = outcome_of(text)
    if outcome == "info" or (outcome, meaning) == ("fail", "absent"):
        return True
    # An error with a hint needs stronger evidence to be dismissed. One that names either meaning outright (the keys of
    # `_HINTS`) is never dismissed.
    pattern = _NOT_ABOUT_DATA if any(hints_at(any_meaning, text) for any_meaning in _HINTS) else _UNRELATED
    return outcome not in _HINTS and re.search(pattern, field_of(text)) is not None


def hints_at(meaning: str, text: str) -> bool:
    """Whether an error has a word that goes with the meaning ``absent`` or ``mismatch``."""
    return outcome_of(text) == meaning or re.search(_HINTS[meaning], field_of(text)) is not None


def may_name_answer(error: Any) -> bool:
    """Whether an error is a text that hints at an absent key or a mismatch."""
    return isinstance(error, str) and any(hints_at(meaning, error) for meaning in _HINTS)


def is_acknowledgment(result: Any) -> bool:
    """Whether the result of an update only says that it succeeded."""
    return result is True or result in ("", [], (), {}) or outcome_of(result) == "ok"


def suggests_failure(word: str) -> bool:
    """Whether a value, spelled as in a mapping, may report a failure, although it does not say of which kind.

    >>> [suggests_failure(word) for word in ("409", "rolled_back", "not_leader", "eu_west")]
    [True, True, True, False]
    """
    return re.search(_FAILURE, word) is not None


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


def may_hold_answers(path: str) -> bool:
    """Whether a field of this name holds results, among which may be words for outcomes."""
    return leaf(path) in ANSWERS and not path.startswith("input.")


def is_found_flag(path: str) -> bool:
    """Whether the name says that a read found its key."""
    return _FLAG_PREFIX.sub("", leaf(path)) in _FOUND_NAMES


def may_hold_times(path: str) -> bool:
    """Whether the name suggests the time of an event."""
    return _TIME_NAME.search(leaf(path)) is not None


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


def is_condition_name(path: str) -> bool:
    """Whether the name suggests a condition under which an update takes effect."""
    return _CONDITION_NAME.search(leaf(path)) is not None or is_write_option(path)


@lru_cache(1 << 10)
def _option_values(path: str) -> tuple[str, ...]:
    return next((option[1:] for option in _WRITE_OPTIONS if re.fullmatch(option[0], leaf(path))), ())


def is_write_option(path: str) -> bool:
    """Whether some values of this field make a write conditional, as in ``overwrite: false`` or ``flags: "NX"``."""
    return bool(_option_values(path))


def requires_absence(path: str, value: Any) -> bool:
    """Whether such an option lets a write succeed only if its key is absent."""
    return any(re.fullmatch(words, field_of(str(value))) for words in _option_values(path)[:1])


def states_condition(path: str, value: Any) -> bool:
    """Whether this value of a field with the name of a condition makes its operation conditional.

    >>> states_condition("nx", 0), states_condition("if_match", 0), states_condition("if_match", "")
    (False, True, False)
    """
    if is_write_option(path):
        return value != "" and any(
            re.fullmatch(words, field_of(str(value))) for words in _option_values(path)
        )
    if _FLAG_CONDITION_NAME.search(leaf(path)):
        return value not in (None, "", 0, "0", "false")
    return value not in (None, "")


def is_expiry_name(path: str) -> bool:
    """Whether the name suggests a time after which a key or a lock disappears."""
    return _EXPIRY_NAME.search(leaf(path)) is not None


def is_update_result_name(path: str) -> bool:
    """Whether the name suggests what an update found: the previous value, or whether it changed anything.

    >>> [is_update_result_name(path) for path in ("rows_affected", "prev_kv.value", "prev_kv.version", "revision")]
    [True, True, False, False]
    """
    return _UPDATE_RESULT_NAME.search(leaf(path.removesuffix(".value"))) is not None


def is_error_name(path: str) -> bool:
    """Whether the name suggests an error message or code."""
    return any(_ERROR_NAME.search(name) for name in path.split("."))


@lru_cache(1 << 10)
def is_annotation(path: str) -> bool:
    """Whether the name says that the field cannot matter to a verdict, as a latency or a trace identifier."""
    has_role = (
        is_key_name(path)
        or is_scope_name(path)
        or is_error_name(path)
        or flag_outcome(path) is not None
        or is_expiry_name(path)
        or is_condition_name(path)
    )
    return not has_role and not is_status_name(path) and _ANNOTATION.search(leaf(path)) is not None


def is_creating(f: str) -> bool:
    """Whether the name of an operation says that it writes only an absent key, as ``setnx`` does."""
    return (
        re.fullmatch(r"(?:set|put|write|insert)_?(?:nx|if_?(?:absent|not_?exists?))", field_of(f)) is not None
    )
