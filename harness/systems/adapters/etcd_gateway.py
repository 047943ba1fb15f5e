"""A client of etcd, over the JSON gateway of its version 3 API."""

from __future__ import annotations

import contextlib
import json
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from splitbrain.harness.definition.drivers.contract import COMPACTED, Aborted, Refused, client_state
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.systems.adapters.http import BadStatus, Http
from splitbrain.harness.systems.adapters.leases import Leases

KEYS_MAX = 1_000
_EXTERNAL_KEY = b64encode(b'"splitbrain_').decode()  # twelve bytes, so it also starts a longer encoding
LOCKED_WRITE_TIMEOUT_S = 30.0


def json_base64(value: Any) -> str:
    """Encode a key or a value for the gateway, as JSON in base64."""
    return b64encode(json.dumps(value).encode()).decode()


def value_and_revision(response: Any) -> tuple[Any, int]:
    """Return the value and the modification revision in the response to a read of one key; None and 0 if absent."""
    if "kvs" not in response:
        return None, 0
    return decode_value(b64decode(response["kvs"][0].get("value", ""))), int(
        response["kvs"][0]["mod_revision"]
    )


def key_and_value(kv: Any) -> tuple[str, Any]:
    """Decode an entry of a range or of a watch. That of a delete has no value."""
    return decode_value(b64decode(kv["key"])), decode_value(b64decode(kv["value"])) if "value" in kv else None


def range_of(prefix: str) -> dict[str, str]:
    """Return the fields of a request that select all keys with a prefix."""
    start = json.dumps(prefix).removesuffix('"')  # keys are stored as JSON strings
    return {"key": _base64(start), "range_end": _base64(start[:-1] + chr(ord(start[-1]) + 1))}


def put(key: str, value: Any, lease: str = "0") -> dict[str, Any]:
    """Return a write as a step of a transaction. The value None deletes the key, and the lease "0" is no lease."""
    deletion = {"request_delete_range": {"key": json_base64(key)}}
    return (
        deletion
        if value is None
        else {"request_put": {"key": json_base64(key), "value": json_base64(value), "lease": lease}}
    )


def _with_keys(message: Any, change: Callable[[str], str]) -> Any:
    if isinstance(message, list):
        return [_with_keys(item, change) for item in message]
    if not isinstance(message, dict):
        return message
    return {
        name: change(value) if name in ("key", "range_end") and value else _with_keys(value, change)
        for name, value in message.items()
    }


def _unquoted(key: str) -> str:
    return b64encode(b64decode(key)[1:].removesuffix(b'"')).decode() if key.startswith(_EXTERNAL_KEY) else key


def _quoted(key: str) -> str:
    return b64encode(b'"%s"' % b64decode(key)).decode()


class Gateway(Http):
    """A connection to one member.

    Callers encode keys as JSON. But the server must see the prefix of an external run at the very start of a key, where
    its permissions look for it. So such keys lose their quotes in a request, and get them back in its response.
    """

    def ask(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        sent = _with_keys(body, _unquoted)
        response = super().ask(method, path, sent, headers)
        return response if sent == body else _with_keys(response, _quoted)

    def stream(self, path: str, body: Any) -> Iterator[Any]:
        sent = _with_keys(body, _unquoted)
        for response in super().stream(path, sent):
            yield response if sent == body else _with_keys(response, _quoted)

    def call(self, name: str, **fields: Any) -> Any:
        """POST these fields to an endpoint of the API, and return the response."""
        return self.ask("POST", f"/v3/{name}", fields)

    def txn(self, versions: Mapping[str, int], then: list[Any]) -> tuple[bool, list[Any]]:
        """Run the steps atomically if each key has its modification revision; return success, and the responses."""
        conditions = [
            {"key": json_base64(key), "target": "MOD", "mod_revision": at} for key, at in versions.items()
        ]
        response = self.call("kv/txn", compare=conditions, success=then)
        return response.get("succeeded", False), response.get("responses", [])


def all_keys(etcd: Gateway, revision: int = 0) -> tuple[int, dict[str, Any]]:
    """Return a revision, by default the current one, and the member's own first `KEYS_MAX` keys at that revision.

    HashKV would be cheaper, but the gateway of etcd 3.4 has only Hash, which must not be used during writes.
    """
    all_keys_bound = b64encode(b"\0").decode()  # a range from "\0" to "\0" selects all keys
    response = etcd.call(
        "kv/range",
        key=all_keys_bound,
        range_end=all_keys_bound,
        serializable=True,
        revision=revision,
        limit=KEYS_MAX,
    )
    keys = {b64decode(kv.pop("key")).decode(errors="replace"): kv for kv in response.get("kvs", ())}
    return revision or int(response["header"]["revision"]), keys


class Coordination(Leases):
    """A mixin with etcd's operations for the workloads `lease`, `lock-set` and `watch`."""

    lock_hold_ms = 300  # the work under a lock, between its read and its write

    def grant(self, etcd: Gateway, ttl_ms: int) -> Any:
        return etcd.call("lease/grant", TTL=-(-ttl_ms // 1000))["ID"]  # in seconds, rounded up

    def put_with(self, etcd: Gateway, key: str, value: Any, lease: Any) -> None:
        etcd.txn({}, [put(key, value, lease)])

    def keep_alive(self, etcd: Gateway, lease: Any) -> bool:
        # The response has no TTL if the lease has expired.
        return "TTL" in etcd.call("lease/keepalive", ID=lease)["result"]

    def revoke(self, etcd: Gateway, lease: Any) -> None:
        etcd.call("lease/revoke", ID=lease)

    def add_locked(self, etcd: Gateway, key: str, element: Any, ttl_ms: int, fencing: bool) -> None:  # noqa: FBT001 - the contract
        """Add an element to a set: take a leased lock, read the set, wait, and write it back.

        With `fencing`, the write succeeds only while the lock is still held. A client gives up if the lock is taken, so
        that faults tend to hit clients that hold a lock, rather than clients that wait for one.
        """
        lock = f"{key}/lock"
        reads = [{"request_range": {"key": json_base64(name)}} for name in (lock, key)]
        try:
            is_locked = False
            if "kvs" not in etcd.call("kv/range", key=json_base64(lock)):
                lease = self.grant(etcd, ttl_ms)
                # The modification revision 0 means that the key is absent.
                is_locked, answers = etcd.txn({lock: 0}, [put(lock, lease, lease), *reads])
        except Exception as error:
            raise Refused(f"not locked: {type(error).__name__}: {error}") from error
        if not is_locked:
            raise Aborted("another client has the lock")
        # The first answer is that of the write; the others are those of `reads`.
        (_, lock_revision), (elements, _) = (
            value_and_revision(answer["response_range"]) for answer in answers[1:]
        )
        time.sleep(self.lock_hold_ms / 1000)
        # Wait long for the write, as a real application would. Closing the connection would cancel a write that a
        # paused member has not read yet, and such a late write is what this workload tests.
        with etcd.waiting(LOCKED_WRITE_TIMEOUT_S):
            conditions = {lock: lock_revision} if fencing else {}
            is_written, _ = etcd.txn(conditions, [put(key, [*(elements or ()), element])])
            if not is_written:
                raise Aborted("the lease ended before the write")
        with contextlib.suppress(OSError, BadStatus):  # the element is added, and the lease ends by itself
            self.revoke(etcd, lease)

    def write_watched(self, etcd: Gateway, key: str, value: Any) -> int:
        return int(etcd.call("kv/put", key=json_base64(key), value=json_base64(value))["header"]["revision"])

    def delete_watched(self, etcd: Gateway, key: str) -> int | bool:
        """Return the revision of the delete, or False if the key was absent."""
        response = etcd.call("kv/deleterange", key=json_base64(key))
        return "deleted" in response and int(response["header"]["revision"])

    def changes(self, etcd: Gateway, own: str | None, from_start: bool, _wait_ms: int) -> dict[str, Any]:  # noqa: FBT001 - the contract
        """Return the changes of the watched keys since this client's last call, as `[revision, key, value]`.

        `own` is the prefix of all keys of this run, if it has one.
        """
        key_range = range_of(f"{own or ''}watched/")
        # A watch never ends by itself, so stop at the last write that is still in effect. Later deletes must wait.
        last_written = etcd.call("kv/range", **key_range, sort_order="DESCEND", sort_target="MOD", limit=1)
        _, last = value_and_revision(last_written)
        # Continue where the client's previous call ended; its first call starts at the current revision.
        after = 0 if from_start else client_state().get("upto", int(last_written["header"]["revision"]))
        try:
            entries = _watch(etcd, key_range, after, last)
        except _Compacted as compacted:
            after = compacted.oldest_revision - 1
            if not from_start:
                client_state()["upto"] = after
                raise
            entries = _watch(etcd, key_range, after, last)
        events = [
            [revision, key.removeprefix(own or ""), value]
            for revision, key, value in entries
            if revision <= last
        ]
        client_state()["upto"] = max(after, last)
        return {"from": after, "to": max(after, last), "events": events}


class _Compacted(Aborted):
    """A watch was cancelled. It may start again at `oldest_revision`."""

    def __init__(self, oldest_revision: int) -> None:
        super().__init__(COMPACTED)
        self.oldest_revision = oldest_revision


def _watch(etcd: Gateway, key_range: Mapping[str, str], after: int, last: int) -> list[tuple[int, str, Any]]:
    """Return the revision, key and value of each event after a revision, at least up to `last`."""
    events: list[tuple[int, str, Any]] = []
    if last <= after:
        return events
    request = {"create_request": {**key_range, "start_revision": after + 1}}
    for response in etcd.stream("/v3/watch", request):
        result = response["result"]
        if "compact_revision" in result:
            raise _Compacted(int(result["compact_revision"]))
        entries = (event["kv"] for event in result.get("events", ()))
        events += [(int(kv["mod_revision"]), *key_and_value(kv)) for kv in entries]
        if events and events[-1][0] >= last:
            return events
    # A member that is killed may end the stream as if it were complete.
    raise ConnectionError("the member ended the watch before its last change")


def _base64(name: str) -> str:
    return b64encode(name.encode()).decode()
