"""Translation between HTTP and the store's commands and responses, which `raft.api` defines.

`command_of` turns an HTTP request (`Call`) into a command, and `answer_of` turns the store's response into an HTTP
response (`Answer`). Raising `Refusal` rejects a request with an HTTP status.

The store has two kinds of transaction: `Txn` is a list of reads, writes and appends, and `If` is etcd's compare, then,
else. In `Delete` and `Watch`, an `end` of None means a single key, and "" means a range without an upper bound.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import accumulate
from typing import Any
from urllib.parse import parse_qsl, unquote

import msgspec

from splitbrain.raft.api import (
    Branch,
    Cas,
    CloseSession,
    Command,
    Compacted,
    Compare,
    Delete,
    Done,
    Expired,
    Get,
    Grant,
    If,
    KeepAlive,
    LeaseInfo,
    Leases,
    Mismatch,
    OpenSession,
    OverLimit,
    Put,
    Range,
    Refused,
    Response,
    Revoke,
    Txn,
    Watch,
    prefix_end,
)
from splitbrain.raft.http1 import Answer, Call, Refusal

WATCH_WAIT_MS_MAX = 60_000
_RANGE_PARAMETERS = ("prefix", "start", "end")  # the query parameters that select a range of keys

encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode


DEPTH_MAX = 100  # of nested lists and objects
# Translates an opening bracket to 1 and a closing one to -1, as signed bytes. Their running sum is the depth.
_DEPTH_STEPS = bytes(1 if byte in b"[{" else 255 for byte in range(256))
_OTHER_THAN_BRACKETS = bytes(byte for byte in range(256) if byte not in b"[]{}")


def reject_deep_json(body: bytes) -> None:
    """Reject JSON that is nested so deeply that one replica might run out of stack where another does not.

    Raises:
        Refusal: the nesting exceeds `DEPTH_MAX`.
    """
    if body.count(b"[") + body.count(b"{") <= DEPTH_MAX:
        return
    # Brackets in strings do not count. Without escaped quotes, every second piece between quotes is a string.
    unescaped = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    outside_strings = b"".join(unescaped.split(b'"')[::2])
    steps = memoryview(outside_strings.translate(_DEPTH_STEPS, _OTHER_THAN_BRACKETS)).cast("b")
    if max(accumulate(steps), default=0) > DEPTH_MAX:
        raise Refusal(400, f"the JSON is nested more than {DEPTH_MAX} deep")


# -- bodies --------------------------------------------------------------------------------------------------


class _CasBody(msgspec.Struct, forbid_unknown_fields=True):
    expected: Any
    new: Any


class _TtlBody(msgspec.Struct, forbid_unknown_fields=True):
    ttl_ms: int
    lease: str = ""


class _Condition(msgspec.Struct, forbid_unknown_fields=True):
    key: str
    target: str
    operand: Any
    relation: str = "="


class _PutOp(msgspec.Struct, forbid_unknown_fields=True):
    key: str
    value: Any
    lease: str = ""


class _KeyOp(msgspec.Struct, forbid_unknown_fields=True):
    key: str


class _KeysOp(msgspec.Struct, forbid_unknown_fields=True):
    key: str = ""
    end: str | None = None
    prefix: str | None = None


class _RangeOp(msgspec.Struct, forbid_unknown_fields=True):
    start: str = ""
    end: str | None = None
    prefix: str | None = None
    limit: int = 1_000


class _Op(msgspec.Struct, forbid_unknown_fields=True):
    """An operation of a transaction; exactly one field is set."""

    put: _PutOp | None = None
    get: _KeyOp | None = None
    delete: _KeysOp | None = None
    range: _RangeOp | None = None
    txn: _TxnBody | None = None


class _TxnBody(msgspec.Struct, forbid_unknown_fields=True, rename={"otherwise": "else"}):
    compare: list[_Condition] = []
    then: list[_Op] = []
    otherwise: list[_Op] = []


class _OpsBody(msgspec.Struct, forbid_unknown_fields=True):
    ops: tuple[tuple[str, str, Any], ...]
    guards: tuple[tuple[str, Any], ...] = ()


_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_cas = msgspec.json.Decoder(_CasBody).decode
_decode_ttl = msgspec.json.Decoder(_TtlBody).decode
_decode_txn = msgspec.json.Decoder(_TxnBody).decode
_decode_ops = msgspec.json.Decoder(_OpsBody).decode


# -- from calls to commands ----------------------------------------------------------------------------------


def command_of(call: Call) -> Command | None:
    """Translate an HTTP request into a command; return None if its path belongs to no command.

    Raises:
        Refusal: the method or the query is invalid.
        msgspec.DecodeError: the body is invalid.
    """
    kind, _, rest = call.path.removeprefix("/v1/").partition("/")
    translate = _TRANSLATORS.get(kind) if call.path.startswith("/v1/") else None
    return translate(call, _unquoted(rest)) if translate is not None else None


def _unquoted(text: str) -> str:
    """Decode a part of the path strictly, so that two names with invalid UTF-8 cannot become the same name."""
    return unquote(_utf8(text), errors="strict")


def _utf8(text: str) -> str:
    """Recover unescaped UTF-8 from a request head, which was decoded as Latin-1."""
    return text if text.isascii() else text.encode("latin-1").decode()


def _on_keys(call: Call, key: str) -> Command:
    if not key:
        if call.method == "GET":
            _allow_parameters(call, *_RANGE_PARAMETERS, "limit")
            return Range(*_key_range(call), integer_parameter(call, "limit", 1_000), detail=True)
        if call.method == "DELETE" and call.query:
            _allow_parameters(call, *_RANGE_PARAMETERS)
            start, end = _key_range(call)
            # An `end` of None would delete only the key `start`.
            return Delete(start, end or "")
        raise Refusal(405, f"there is no {call.method} of keys without naming one, or a prefix")
    if call.method == "GET":
        return Get(key, detail=True)
    if call.method == "PUT":
        _allow_parameters(call, "lease")
        return Put(key, _decode(call.body), _parameter(call, "lease") or "")
    if call.method == "POST":
        body = _decode_cas(call.body)
        return Cas(key, body.expected, body.new)
    if call.method == "DELETE":
        return Delete(key)
    raise Refusal(405, f"there is no {call.method} of a key")


def _on_txn(call: Call, _rest: str) -> Command:
    _allow_methods(call, "POST")
    # A body with "ops" is a `Txn`; any other is an `If`.
    if "ops" in _decode_members(call.body):
        ops = _decode_ops(call.body)
        return Txn(ops.ops, ops.guards)
    return _to_if(_decode_txn(call.body))


def _to_if(body: _TxnBody) -> If:
    return If(
        tuple(
            Compare(condition.key, condition.target, condition.relation, condition.operand)
            for condition in body.compare
        ),
        tuple(map(_to_branch, body.then)),
        tuple(map(_to_branch, body.otherwise)),
    )


def _to_branch(op: _Op) -> Branch:
    given = [field for field in (op.put, op.get, op.delete, op.range, op.txn) if field is not None]
    if len(given) != 1:
        raise Refusal(400, "each operation of a transaction is one of put, get, delete, range and txn")
    match given[0]:
        case _PutOp(key, value, lease):
            return Put(key, value, lease)
        case _KeyOp(key):
            return Get(key, detail=True)
        case _KeysOp(key, end, prefix):
            return Delete(key, end) if prefix is None else Delete(prefix, prefix_end(prefix))
        case _RangeOp(start, end, prefix, limit):
            if prefix is not None:
                start, end = prefix, prefix_end(prefix)
            return Range(start, end, limit, detail=True)
        case _TxnBody() as inner:
            return _to_if(inner)
    raise AssertionError(given)


def _on_leases(call: Call, lease: str) -> Command:
    if not lease:
        if call.method == "GET":
            return Leases()
        _allow_methods(call, "POST", "GET")
        body = _decode_ttl(call.body)
        return Grant(body.ttl_ms, body.lease)
    _allow_methods(call, "GET", "POST", "DELETE")
    if call.method == "GET":
        return LeaseInfo(lease)
    return KeepAlive(lease) if call.method == "POST" else Revoke(lease)


def _on_sessions(call: Call, session: str) -> Command:
    if not session:
        _allow_methods(call, "POST")
        return OpenSession(_decode_ttl(call.body).ttl_ms)
    _allow_methods(call, "POST", "DELETE")
    if call.headers.get("client") != session:
        raise Refusal(
            400, f"this request needs the headers Client: {session} and Seq, the request's sequence number"
        )
    return KeepAlive() if call.method == "POST" else CloseSession()


def watch_of(call: Call) -> Watch:
    """Translate the query of `GET /v1/watch` into a command."""
    _allow_parameters(call, "key", *_RANGE_PARAMETERS, "after", "wait_ms", "limit")
    key = _parameter(call, "key")
    start, end = _key_range(call)
    # -1 stands for an absent `after`, with which the watch starts at the current revision.
    after = integer_parameter(call, "after", -1)
    # With `key`, watch that single key; without it, the range from `start` to `end`.
    return Watch(
        start if key is None else key,
        (end or "") if key is None else None,
        after if after >= 0 else None,
        min(integer_parameter(call, "wait_ms", 0), WATCH_WAIT_MS_MAX),
        integer_parameter(call, "limit", 1_000),
    )


# By the path's first segment after /v1/. Each gets the rest of the path: a key, a lease, a session, or "".
_TRANSLATORS: dict[str, Callable[[Call, str], Command]] = {
    "keys": _on_keys,
    "txn": _on_txn,
    "leases": _on_leases,
    "sessions": _on_sessions,
}


def _allow_methods(call: Call, *methods: str) -> None:
    if call.method not in methods:
        raise Refusal(405, f"there is no {call.method} {call.path}; there is {', '.join(methods)}")


def _key_range(call: Call) -> tuple[str, str | None]:
    prefix = _parameter(call, "prefix")
    if prefix is not None:
        return prefix, prefix_end(prefix)
    return _parameter(call, "start") or "", _parameter(call, "end")


def _allow_parameters(call: Call, *names: str) -> None:
    """Reject unknown query parameters: a misspelt `prefix` would select all keys."""
    for name in _parameters(call):
        if name not in names:
            raise Refusal(400, f"the query has {name[:30]!r}; there is {', '.join(names)}")


def _parameters(call: Call) -> dict[str, str]:
    return dict(parse_qsl(_utf8(call.query), keep_blank_values=True, errors="strict")) if call.query else {}


def _parameter(call: Call, name: str) -> str | None:
    return _parameters(call).get(name)


def integer_parameter(call: Call, name: str, default: int) -> int:
    """Return a query parameter as a non-negative integer."""
    text = _parameter(call, name)
    if text is None:
        return default
    if not (text.isascii() and text.isdigit()) or len(text) > 18:
        raise Refusal(400, f"{name} is {text[:30]!r}; it must be a whole number")
    return int(text)


# -- from responses to JSON ----------------------------------------------------------------------------------


def answer_of(kind: type[Command], key: str, response: Response) -> Answer:
    """Build the HTTP response to a command of this kind; `key` is that of a Get.

    The command itself is not kept while it waits: parsed values may take many times the memory of the request.
    """
    match response:
        case Done():
            return _success_answer(kind, key, response)
        case Mismatch(current, mod_revision, revision):
            return as_json(409, {"current": current, "mod_revision": mod_revision, "revision": revision})
        case Expired(what, name):
            return error(404, f"there is no {what} {name!r}: it has ended, or never existed")
        case Compacted(revision):
            return as_json(410, {"compacted": revision})
        case _:
            return error(
                _STATUSES.get(type(response), 504), getattr(response, "reason", "the leader is not known")
            )


# Any other failure is 504: the request may or may not have taken effect.
_STATUSES: dict[type, int] = {OverLimit: 413, Refused: 503}
# The JSON member under which the result of each of these commands is returned.
_RESULT_FIELDS: dict[type, str] = {Leases: "leases", Txn: "ops", Revoke: "deleted"}


def _success_answer(kind: type[Command], key: str, done: Done) -> Answer:
    revisions = {"mod_revision": done.mod_revision, "revision": done.revision}
    if kind is Get:
        # The value is the key's record, or None for an absent key.
        return as_json(200, {**(done.value or {"key": key, "value": None}), **revisions})
    if kind in (Put, Cas, Delete):
        deleted = {} if done.value is None else {"deleted": done.value}
        return as_json(200, {"ok": True, **deleted, **revisions})
    if kind in _RESULT_FIELDS:
        return as_json(200, {_RESULT_FIELDS[kind]: done.value, "revision": done.revision})
    if kind is Watch:
        return as_json(200, done.value)
    if done.value and not isinstance(done.value, dict):  # the cached reply to another kind of command
        return error(
            400, "this Client and Seq were used for a different request; give each request a higher Seq"
        )
    return as_json(200, {**(done.value or {"ok": True}), "revision": done.revision})


def as_json(status: int, value: Any) -> Answer:
    """Build a response with a JSON body."""
    return Answer(status, encode(value))


def error(status: int, message: str) -> Answer:
    """Build a response with an error message."""
    return as_json(status, {"error": message})
