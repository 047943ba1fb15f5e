"""The table of names: the role that a field has if no option gives it one.

    {"client": 1, "op": "get", "key": "x", "result": 7, "start": 3, "end": 4, "host": "a", "zone": "eu"}

    client   op  key  result  start  end     host        zone
    process  f   key  result  call   return  annotation  none, so the reader asks

A *path* such as ``input.key`` names a field inside a request or a response, and ``input_key`` means the same. The
words ``op_``, ``cas_``, ``_value`` and ``_code`` add nothing to the names that they can stand beside.

An *annotation* says how an operation was served, and never what it did or saw. To fix a misread file, add a name here,
or let the reader ask.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from splitbrain.checkers.interpret.times import time_role

ANNOTATION = "annotation"
#: The fields that may hold a map of further fields.
REQUESTS, RESPONSES = ("input", "request", "args"), ("output", "response", "reply", "result", "answer")
#: The roles of the fields whose values are copied into events.
DATA_ROLES = frozenset({"key", "value", "argument", "result", "old", "new", "if_value", "if_match"})
#: The roles of the fields that are true or false, and the usual words for that.
FLAG_ROLES = ("found", "if_absent", "final", "scan_reverse", "scan_more")
FLAGS = {
    **dict.fromkeys(("true", "t", "yes", "y", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "0"), False),
}
#: The roles of the fields that hold one of a few words.
WORD_ROLES = frozenset({"f", "type", "kind", "outcome", "error", "node", *FLAG_ROLES})
#: Fields of these names number the operations, or else they may be keys.
SERIALS = ("id", "uuid", "index")
#: The roles of the fields that may name the client, by precedence.
CLIENT_ROLES = ("process", "thread", "connection")
SCAN_ROLES = tuple(
    f"scan_{bound}"
    for bound in ("prefix", "start", "after", "end", "last", "limit", "reverse", "more", "keys")
)

#: The names of each role, without underscores. `checkers.interpret.times` has those of times and durations.
_NAMES = {
    "process": "process client clientid processid",
    "thread": "thread threadid worker workerid",
    "connection": "connection connectionid conn connid session sessionid",
    "type": "type event",
    "f": "f op operation method cmd command action",
    "kind": "kind",  # the name of the operation, or in a list of events whether it is a call
    "id": "id opid requestid reqid callid",
    "index": "index",
    "key": "key k",
    "value": "value val v",
    "argument": "arg argument input request args",
    "result": "result output out response reply answer observed got returnvalue",
    "old": "old from expected expect",
    "new": "new to",
    "if_value": "ifvalue ifeq ifequal ifequals",
    "if_match": "ifmatch",
    "if_absent": "nx ifabsent ifnotexist ifnotexists onlyifabsent createonly",
    "version": "expectedversion ifversion",
    "ttl": "ttl",
    "outcome": "status outcome statuscode httpstatus ok success succeeded applied committed acked acknowledged "
    "swapped timeout timedout unknown indeterminate uncertain ambiguous",
    "error": "error err errormessage errormsg errmsg",
    "found": "found exists",
    "revision": "revision",
    "final": "final final?",
    "node": "node",
    "txn": "txn tx trx xid transaction txnid txid trxid xactid transactionid",
    "rows": "rows rowcount rowsaffected affectedrows affected",
    "scan_prefix": "prefix keyprefix startswith",
    "scan_start": "startkey fromkey rangestart lowerbound minkey gte",
    "scan_after": "after startafter afterkey exclusivestartkey gt",
    "scan_end": "rangeend before endexclusive lt",
    "scan_last": "endinclusive lte",
    "scan_limit": "limit maxkeys maxresults pagesize",
    "scan_reverse": "reverse reversed descending desc order sortorder direction",
    "scan_more": "more hasmore truncated istruncated",
    "scan_keys": "keys",
    ANNOTATION: "host hostname server endpoint ip port peer replica leader term nodeid serverid "
    "trace traceid span spanid parentid correlationid msgid opindex seq sequence line lineno unnamed:0 "
    "attempt attempts retry retries pid logger loglevel severity comment note notes debug "
    "rtt rttms rttus rttns timeoutms timeouts",
}
_ROLES = {name: role for role, names in _NAMES.items() for name in names.split()} | {"": ANNOTATION}

#: The words that add nothing to a name, each with the roles of the names that it may precede, or follow.
_PREFIXES = {"cas": ("old", "new", "outcome", "result")}
_SUFFIXES = {
    **dict.fromkeys(("value", "val"), ("old", "new", "argument", "result")),
    **dict.fromkeys(("code", "type", "kind", "text"), ("error",)),
    "count": (ANNOTATION,),
}
#: After ``cas_``, each of these is the flag ``swapped``.
_SUCCESSES = ("ok", "success", "succeeded", "applied")

#: The parts of names that stand for a parameter of an operation. It changes what the operation does, even if it is
#: the same on every line.
_PARAMETERS = (
    "amount delta by step increment quantity count n size capacity permits weight priority ttl ex px expire expires "
    "expiry expiration lease mode shared exclusive reentrant option options opts flag flags xx if condition overwrite "
    "consistency isolation stale default"
)

_UNKNOWN_IF_TRUE = {"true": "info", "false": "ok", "null": "ok"}
_IS_DESCENDING = {"asc": "null", "ascending": "null", "desc": "true", "descending": "true"}
#: The words of the fields whose names give their values another meaning, as ``--field`` would state them.
_WORDS: Mapping[str, Mapping[str, str]] = {
    "swapped": {"false": "mismatch"},
    **dict.fromkeys(("order", "sortorder", "direction"), _IS_DESCENDING),
    **dict.fromkeys(
        ("timeout", "timedout", "unknown", "indeterminate", "uncertain", "ambiguous"), _UNKNOWN_IF_TRUE
    ),
}


def field_of(name: Any) -> str:
    """Spell the name of a field in lower case, with underscores and without a leading colon; "" if it is no string.

    >>> field_of(":Start Time"), field_of(3)
    ('start_time', '')
    """
    return _normalized(name) if isinstance(name, str) else ""


@lru_cache(1 << 10)
def _normalized(name: str) -> str:
    lowered = name.strip().removeprefix(":").lower()
    return lowered if lowered.isalpha() else lowered.replace(" ", "_").replace("-", "_")


def word(value: Any) -> str:
    """Spell a value as ``--field`` names it.

    >>> word(None), word(False), word(":Timed-Out"), word(200)
    ('null', 'false', 'timed_out', '200')
    """
    return "null" if value is None else field_of(str(value))


def spelling(path: str) -> str:
    """Return the last name of a path as the table spells it.

    >>> spelling("output.is_swapped"), spelling("input.range_end"), spelling("result_found")
    ('swapped', 'rangeend', 'found')
    """
    return _spelled(_simplified(path).rpartition(".")[2])


def _spelled(name: str) -> str:
    plain = name.replace("_", "")
    return plain if plain in _ROLES else re.sub(r"^(?:is|was)_|\?$", "", name).replace("_", "")


@lru_cache(1 << 10)
def _simplified(path: str) -> str:
    """Return the path that a compound name stands for; any other path stays as it is.

    >>> [_simplified(path) for path in ("input_val", "op_key", "expected_value", "cas_ok", "key_value")]
    ['input.val', 'key', 'expected', 'swapped', 'key_value']
    """
    group, dot, name = path.rpartition(".")
    if "_" not in name or role_of_simple(path) is not None:
        return path
    prefix, _, after_prefix = name.partition("_")
    before_suffix, _, suffix = name.rpartition("_")
    if prefix in ("op", "operation") and not group:
        return "kind" if after_prefix in ("type", "name") else _simplified(after_prefix)
    if prefix == "cas" and after_prefix in _SUCCESSES:
        return f"{group}{dot}swapped"
    # Beside other fields, "request_start" may be a time, and "request_key" may identify a request for its retries.
    is_doubtful = after_prefix == "start" or name == "request_key"
    if prefix in (*REQUESTS, *RESPONSES) and not group and not is_doubtful:
        return _simplified(f"{prefix}.{after_prefix}")
    for rest, roles in (
        (after_prefix, _PREFIXES.get(prefix, ())),
        (before_suffix, _SUFFIXES.get(suffix, ())),
    ):
        if _ROLES.get(_spelled(rest)) in roles:
            return f"{group}{dot}{rest}"
    return path


@lru_cache(1 << 10)
def role_of(path: str) -> str | None:
    """Return the role that the name of a field gives it; None if it gives none.

    >>> [role_of(path) for path in ("val", "input.value", "output.value", "meta.host", "meta.key", "errno")]
    ['value', 'argument', 'result', 'annotation', None, None]
    """
    return role_of_simple(_simplified(path))


def role_of_simple(path: str) -> str | None:
    """Like `role_of`, but give a compound name no role."""
    group, _, name = path.rpartition(".")
    role = _ROLES.get(_spelled(name)) or time_role(name)
    if not group:
        return role
    if _ROLES.get(group.partition(".")[0]) == ANNOTATION or role in (ANNOTATION, "duration", "node"):
        return ANNOTATION
    if group in REQUESTS:
        if name in ("start", "version"):
            return "scan_start" if name == "start" else "version"
        if role in ("value", "type", "kind"):
            return "argument" if role == "value" else "f"
        return None if role in ("result", "outcome", "error", "found", "call", "return", "time") else role
    if group in RESPONSES:
        if role == "value":
            return "result"
        return (
            role if role in ("result", "outcome", "error", "found", "revision", "rows", "scan_more") else None
        )
    return None


def is_parameter(path: str) -> bool:
    """Whether the name of a field says that it changes what an operation does.

    >>> is_parameter("ttl_ms"), is_parameter("input.lock_mode"), is_parameter("env")
    (True, True, False)
    """
    return role_of(path) is not None or not set(_PARAMETERS.split()).isdisjoint(re.split("[._]", path))


def words_of(path: str) -> Mapping[str, str]:
    """Return the meaning that the name of a field gives to its values."""
    return _WORDS.get(spelling(path), {})
