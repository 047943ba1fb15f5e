"""A client of etcd, over the JSON gateway of its version 3 API."""

from __future__ import annotations

import contextlib
import json
import time
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.systems.adapters.http import BadStatus, Http
from splitbrain.harness.systems.adapters.leases import Leases
from splitbrain.harness.systems.contract import Aborted, Refused, client_state
from splitbrain.harness.systems.damaged_values import decode_value

KEYS_MAX = 1_000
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


def put(key: str, value: Any, lease: str = "0") -> dict[str, Any]:
    """Return a write as a step of a transaction. The value None deletes the key, and the lease "0" is no lease."""
    deletion = {"request_delete_range": {"key": json_base64(key)}}
    return (
        deletion
        if value is None
        else {"request_put": {"key": json_base64(key), "value": json_base64(value), "lease": lease}}
    )


class Gateway(Http):
    """A connection to one member."""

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

    def changes(self, etcd: Gateway, own: str | None, from_start: bool, _wait_ms: int) -> dict[str, Any]:  # noqa: FBT001 - the contract
        """Return the changes of the watched keys since this client's last call, as `[revision, key, value]`.

        `own` is the prefix of all keys of this run, if it has one.
        """
        # Keys are stored as JSON strings, so each begins with a quotation mark.
        prefix = f'"{own or ""}watched/'
        # The range of all keys with that prefix ends where its last character, "/", is incremented.
        key_range = {"key": _base64(prefix), "range_end": _base64(prefix[:-1] + chr(ord("/") + 1))}
        # A watch never ends by itself, so first find the last change, at which to stop reading.
        last_changed = etcd.call("kv/range", **key_range, sort_order="DESCEND", sort_target="MOD", limit=1)
        store_revision = int(last_changed["header"]["revision"])
        _, last_change_revision = value_and_revision(last_changed)
        # Continue where the client's previous call ended; its first call starts at the current revision.
        after = 0 if from_start else client_state().get("upto", store_revision)
        events: list[list[Any]] = []
        if last_change_revision > after:
            for response in etcd.stream(
                "/v3/watch", {"create_request": {**key_range, "start_revision": after + 1}}
            ):
                for kv in (event["kv"] for event in response["result"].get("events", ())):
                    key = json.loads(b64decode(kv["key"])).removeprefix(own or "")
                    events.append([int(kv["mod_revision"]), key, decode_value(b64decode(kv["value"]))])
                if events and events[-1][0] >= last_change_revision:
                    break
            else:  # a member that is killed may end the stream as if it were complete
                raise ConnectionError("the member ended the watch before its last change")
        client_state()["upto"] = store_revision
        return {
            "from": after,
            "to": store_revision,
            "events": [event for event in events if event[0] <= store_revision],
        }


def _base64(name: str) -> str:
    return b64encode(name.encode()).decode()
