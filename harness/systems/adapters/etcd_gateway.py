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

KEYS_MAX = 1_000
LOCKED_WRITE_TIMEOUT_S = 30.0


def text(value: Any) -> str:
    """Encode a key or a value for the gateway, as JSON in base64."""
    return b64encode(json.dumps(value).encode()).decode()


def found_in(response: Any) -> tuple[Any, int]:
    """Return the value and the modification revision in the response to a read of one key; None and 0 if absent."""
    if "kvs" not in response:
        return None, 0
    return json.loads(b64decode(response["kvs"][0]["value"])), int(response["kvs"][0]["mod_revision"])


def put(key: str, value: Any, lease: str = "0") -> dict[str, Any]:
    """Return a write as a step of a transaction; the value None deletes the key."""
    removed = {"request_delete_range": {"key": text(key)}}
    return (
        removed
        if value is None
        else {"request_put": {"key": text(key), "value": text(value), "lease": lease}}
    )


class Gateway(Http):
    """A connection to one member."""

    def call(self, name: str, **fields: Any) -> Any:
        """POST these fields to an endpoint of the API, and return the response."""
        return self.ask("POST", f"/v3/{name}", fields)

    def txn(self, versions: Mapping[str, int], then: list[Any]) -> tuple[bool, list[Any]]:
        """Run the steps atomically if each key has this modification revision; return whether, and the responses."""
        conditions = [{"key": text(key), "target": "MOD", "mod_revision": at} for key, at in versions.items()]
        response = self.call("kv/txn", compare=conditions, success=then)
        return response.get("succeeded", False), response.get("responses", [])


def all_keys(etcd: Gateway, revision: int = 0) -> tuple[int, dict[str, Any]]:
    """Return a revision, by default the current one, and the member's own first `KEYS_MAX` keys at that revision.

    HashKV would be cheaper, but the gateway of etcd 3.4 has only Hash, which must not be used during writes.
    """
    every = b64encode(b"\0").decode()
    response = etcd.call(
        "kv/range", key=every, range_end=every, serializable=True, revision=revision, limit=KEYS_MAX
    )
    keys = {b64decode(kv.pop("key")).decode(errors="replace"): kv for kv in response.get("kvs", ())}
    return revision or int(response["header"]["revision"]), keys


class Coordination(Leases):
    """Leases and watches. Each client asks for all changes since the last one that it has seen."""

    lock_hold_ms = 300  # the work under a lock, between its read and its write

    def grant(self, etcd: Gateway, ttl_ms: int) -> Any:
        return etcd.call("lease/grant", TTL=-(-ttl_ms // 1000))["ID"]

    def put_with(self, etcd: Gateway, key: str, value: Any, lease: Any) -> None:
        etcd.txn({}, [put(key, value, lease)])

    def keep_alive(self, etcd: Gateway, lease: Any) -> bool:
        return "TTL" in etcd.call("lease/keepalive", ID=lease)["result"]

    def revoke(self, etcd: Gateway, lease: Any) -> None:
        etcd.call("lease/revoke", ID=lease)

    def add_locked(self, etcd: Gateway, key: str, element: Any, ttl_ms: int, fencing: bool) -> None:  # noqa: FBT001 - the contract
        """Read the set and write it back, behind a lock by lease; with `fencing` only while the lock is still held.

        A client does not wait for a lock that is taken: a fault should find it holding one, not queueing for one.
        """
        lock = f"{key}/lock"
        reads = [{"request_range": {"key": text(name)}} for name in (lock, key)]
        try:
            is_locked = False
            if "kvs" not in etcd.call("kv/range", key=text(lock)):
                lease = self.grant(etcd, ttl_ms)
                is_locked, answers = etcd.txn({lock: 0}, [put(lock, lease, lease), *reads])
        except Exception as error:
            raise Refused(f"not locked: {type(error).__name__}: {error}") from error
        if not is_locked:
            raise Aborted("another client has the lock")
        (_, lock_revision), (elements, _) = (found_in(answer["response_range"]) for answer in answers[1:])
        time.sleep(self.lock_hold_ms / 1000)
        # An application waits for its write. Hanging up would cancel one that a paused member has not read yet.
        with etcd.waiting(LOCKED_WRITE_TIMEOUT_S):
            if not etcd.txn(
                {lock: lock_revision} if fencing else {}, [put(key, [*(elements or ()), element])]
            )[0]:
                raise Aborted("the lease ended before the write")
        with contextlib.suppress(OSError, BadStatus):  # the element is added, and the lease ends by itself
            self.revoke(etcd, lease)

    def write_watched(self, etcd: Gateway, key: str, value: Any) -> int:
        return int(etcd.call("kv/put", key=text(key), value=text(value))["header"]["revision"])

    def changes(self, etcd: Gateway, own: str | None, from_start: bool, _wait_ms: int) -> dict[str, Any]:  # noqa: FBT001 - the contract
        """Return the watched changes since this client's last call; `own` is the run's key prefix, if it has one."""
        # Keys are JSON texts: a quotation mark comes first.
        begin = f'"{own or ""}watched/'
        where = {"key": _base64(begin), "range_end": _base64(begin[:-1] + chr(ord("/") + 1))}
        last = etcd.call("kv/range", **where, sort_order="DESCEND", sort_target="MOD", limit=1)
        now, upto = int(last["header"]["revision"]), found_in(last)[1]
        after = 0 if from_start else client_state().get("upto", now)
        events: list[list[Any]] = []
        if upto > after:
            for response in etcd.stream(
                "/v3/watch", {"create_request": {**where, "start_revision": after + 1}}
            ):
                for kv in (event["kv"] for event in response["result"].get("events", ())):
                    key = json.loads(b64decode(kv["key"])).removeprefix(own or "")
                    events.append([int(kv["mod_revision"]), key, json.loads(b64decode(kv["value"]))])
                if events and events[-1][0] >= upto:
                    break
            else:  # a member that is killed may end the stream as if it were complete
                raise ConnectionError("the member ended the watch before its last change")
        client_state()["upto"] = now
        return {"from": after, "to": now, "events": [event for event in events if event[0] <= now]}


def _base64(name: str) -> str:
    return b64encode(name.encode()).decode()
