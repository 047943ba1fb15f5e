"""The names of operations, and the words for outcomes and errors, that the reader knows.

An *outcome* says how an operation ended: ``ok``, ``fail``, ``info`` (unknown), ``absent`` (the key was not found) or
``mismatch`` (a cas found another value).
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any

from splitbrain._lazily import lazy_pattern
from splitbrain.checkers.history import TYPES, WRITES
from splitbrain.checkers.history.scans import SCAN_NAMES
from splitbrain.checkers.history.synonyms import LOOKUPS, REFUSABLE, REMOVALS, is_locking_read
from splitbrain.checkers.interpret.names import field_of, word

#: The operations that return a value, and are given none to store.
OBSERVING = LOOKUPS | SCAN_NAMES | {"select", "size", "generate", "drain"}
#: The operations that replace the value of their key, and all that store their argument.
STORING = WRITES | {"set", "update", "upsert"}
VALUE_STORING = WRITES | {"append", "add", "enqueue", "offer", "push"}
#: Operations of these names usually return the counter, unlike ``add``.
INCREMENTS = frozenset({"increment", "incr", "inc", "incrby", "decrement", "decr", "dec", "decrby"})
ACQUIRING = frozenset({"acquire", "lock"})
LOCKING = ACQUIRING | {"release", "unlock"}
#: Operations that a correct system may refuse.
CONDITIONAL = ACQUIRING | {"cas"}
#: Writes that a constraint of the store may reject.
CONSTRAINED = STORING | {"insert"}
#: The names of the operations that built-in models know, and their synonyms.
OPERATIONS = (OBSERVING | REFUSABLE | REMOVALS | STORING | INCREMENTS) | {
    "add",
    "subtract",
    "insert",
    "contains",
    "final-read",
}

_OUTCOME_WORDS = {
    "ok": "ok okay committed applied acknowledged acked success successful succeeded succeed done complete completed "
    "finished",
    "fail": "fail failed failure rejected refused denied aborted abort conflict",
    "info": "info error timeout timed_out time_out timedout unknown indeterminate indeterminable ambiguous pending "
    "crashed crash cancelled canceled lost maybe exception",
}
#: Other programs' words for outcomes. An error leaves the outcome unknown.
OUTCOMES = {name: outcome for outcome, names in _OUTCOME_WORDS.items() for name in names.split()}
#: The words for the two events of an operation. Porcupine's kind of an event is a boolean.
CALLS = frozenset({"call", "callevent", "invoke", "start", "begin", "request", "false", "0"})
RETURNS = frozenset({"return", "returnevent", "ret", "end", "response", "true", "1"})

_FAULT_WORDS = frozenset(
    {
        "nemesis",
        "fault",
        "chaos",
        "phase",
        "marker",
        "kill",
        "crash",
        "restart",
        "pause",
        "resume",
        "partition",
    }
    | {"isolate", "heal"}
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
    "(?:cas|compare|value|version|revision|etag)*mismatch(?:ed)?|(?:failed)?precondition(?:failed)?|errversion|"
    "(?:key)?(?:already)?exists"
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
#: A program has used a variable of its own that was null, as in Lua's "attempt to index a nil value".
_USE_OF_NULL = (
    r"attempt(?:ed)?_to_.{0,200}(?:nil|null)|(?:nil|null)_?(?:reference|map|object)|not_null_constraint"
)
#: Errors of the network, the cluster or the client, which say nothing about the data.
_TRANSIENT = (
    r"time_?d?_?out|deadline|connect|conn(?:_|re)|socket|pipe|eof|network|unreach|unavail|transport|dial|reset|closed|"
    r"(?<!s)elect|(?<![a-z])(?:io|dns|tls)(?![a-z])|interrupt|crash|kill|shut|stopped|down|busy|overload|throttl|"
    r"limit|quota|too_many|maybe|indeterm|refused|denied|auth|locked|pointer|not_ready|bad_request|"
    rf"(?:no|empty)_(?:response|reply|answer)|{_USE_OF_NULL}"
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
        r"match|condition|compar|(?<!un)expect|differ|(?<![a-z])cas(?![te])|version|^exists$|(?<!\d)412(?!\d)|"
        r"unique|duplicate|constraint"
    ),
}
#: The names of the members of a result that say what an update found: the previous value, or whether it changed any.
_UPDATE_RESULT_NAME = (
    r"(?:^|\.)(?:(?:prev|previous|prior)(?:_?(?:val|value|kv))?|old_?val(?:ue)?|\w*affected\w*|row_?count|"
    r"(?:(?:is|was|n|num)_)?(?:deleted|removed|added|created|changed|existed)(?:_?count)?)$"
)


_NOUN = "(?:_?(?:object|blob|item|key|value|row|record|entry|document|op))?"
#: For each usual name of an operation, a pattern for the names that plainly mean it. Any other name may stand for a
#: condition or a result that a renaming would drop.
_PLAIN_NAMES = {
    "get": f"r|(?:get|read|fetch|load|lookup){_NOUN}",
    "put": f"w|(?:put|set|write|store|upsert){_NOUN}",
    "delete": f"(?:delete|del|remove){_NOUN}",
    "cas": f"(?:cas|(?:compare|check)_?(?:and_?)?(?:swap|set)){_NOUN}",
    "acquire": "try_?(?:lock|acquire)|acquire_?lock",
    "release": "release_?lock",
}


def plain_meaning(f: str) -> str | None:
    """Return the usual name that the name of an operation plainly means; None if there is none.

    >>> [plain_meaning(f) for f in ("Fetch-Blob", "tryLock", "Client.Read", "swap_blob")]
    ['get', 'acquire', 'get', None]
    """
    name = field_of(f).rpartition(".")[2]
    return next((usual for usual, pattern in _PLAIN_NAMES.items() if re.fullmatch(pattern, name)), None)


@lru_cache(1 << 10)
def operation_named(text: str) -> str | None:
    """Return the operation that a text names or plainly means; None if built-in models know none."""
    name = field_of(text)
    return name if name in OPERATIONS or is_creating(name) else plain_meaning(name)


def names_fault(text: str) -> bool:
    """Whether a word is about the course of a test: a fault, or a phase.

    >>> names_fault("kill-leader"), names_fault("nemesis"), names_fault("clear")
    (True, True, False)
    """
    return not _FAULT_WORDS.isdisjoint(re.split("[_.:]", field_of(text)))


def is_update_result_name(path: str) -> bool:
    """Whether a member of a result says what an update found, as ``prev_kv.value`` does."""
    return re.search(_UPDATE_RESULT_NAME, path.removesuffix(".value")) is not None


def outcome_of(value: Any) -> str | None:
    """Return the outcome that a word names, one of `checkers.interpret.options.MEANINGS`, or None.

    >>> outcome_of("Timed-Out"), outcome_of("ErrNoKey"), outcome_of("red"), outcome_of(True)
    ('info', 'absent', None, None)
    """
    return _outcome_of_word(value) if isinstance(value, str) and len(value) < 200 else None


@lru_cache(1 << 10)
def _outcome_of_word(text: str) -> str | None:
    name = field_of(text)
    if name in OUTCOMES:
        return OUTCOMES[name]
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

    >>> [rules_out("absent", text) for text in ("leader not found", "aborted", "server returned 404", "E17")]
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


def is_acknowledgment(result: Any) -> bool:
    """Whether the result of an update only says that it succeeded."""
    return result is True or result in ("", [], (), {}) or outcome_of(result) == "ok"


def is_outcome_word(result: Any) -> bool:
    """Whether a result is a word for an outcome. A text with a digit is data, or a message."""
    is_short = isinstance(result, str) and len(result) <= 40
    return is_short and outcome_of(result) is not None and not any(map(str.isdigit, result))


def event_type(value: Any) -> str | None:
    """Return one of `TYPES` for the type of an event; ``return`` if it states no outcome, and None if it is unknown."""
    name = word(value)
    if name in TYPES:
        return name
    if name in ("call", "return"):
        return "invoke" if name == "call" else name
    return None


@lru_cache(1 << 10)
def is_observing(f: str) -> bool:
    """Whether an operation of this name returns a value, and is given none to store."""
    return f in OBSERVING or is_locking_read(f)


def is_nemesis(process: Any) -> bool:
    """Whether a process injects faults, and so is no client."""
    return isinstance(process, str) and field_of(process).startswith("nemesis")


@lru_cache(1 << 10)
def is_creating(f: str) -> bool:
    """Whether the name of an operation says that it writes only an absent key, as ``setnx`` does."""
    name = field_of(f)
    is_write = name.startswith(("set", "put", "write", "insert")) and name not in OPERATIONS
    return (
        is_write
        and re.fullmatch("(?:set|put|write|insert)_?(?:nx|if_?(?:absent|not_?exists?))", name) is not None
    )
