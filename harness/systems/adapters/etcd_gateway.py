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
    """A key or a value, as the gateway wants it."""
    return b64encode(json.dumps(value).encode()).decode()


def found_in(said: Any) -> tuple[Any, int]:
    """What a range of one key holds, and the revision that wrote it; None and 0 where there is nothing."""
    if "kvs" not in said:
        return None, 0
    return json.loads(b64decode(said["kvs"][0]["value"])), int(said["kvs"][0]["mod_revision"])


def put(key: str, value: Any, lease: str = "0") -> dict[str, Any]:
    """A write, as part of a transaction; None removes the key."""
    removed = {"request_delete_range": {"key": text(key)}}
    return (
        removed
        if value is None
        else {"request_put": {"key": text(key), "value": text(value), "lease": lease}}
    )


class Gateway(Http):
    """A connection to one member."""

    def call(self, name: str, **asked: Any) -> Any:
        """One request."""
        return self.ask("POST", f"/v3/{name}", asked)

    def txn(self, versions: Mapping[str, int], then: list[Any]) -> tuple[bool, list[Any]]:
        """Do all or nothing, if these keys were last written then."""
        held = [{"key": text(key), "target": "MOD", "mod_revision": at} for key, at in versions.items()]
        said = self.call("kv/txn", compare=held, success=then)
        return said.get("succeeded", False), said.get("responses", [])


def all_keys(etcd: Gateway, revision: int = 0) -> tuple[int, dict[str, Any]]:
    """What the member itself holds, the first `KEYS_MAX` keys, and at which revision; without one, that of now.

    HashKV would be shorter, but the gateway of etcd 3.4 has only Hash, which is not meant to be used beside writes.
    """
    every = b64encode(b"\0").decode()
    said = etcd.call(
        "kv/range", key=every, range_end=every, serializable=True, revision=revision, limit=KEYS_MAX
    )
    held = {b64decode(kv.pop("key")).decode(errors="replace"): kv for kv in said.get("kvs", ())}
    return revision or int(said["header"]["revision"]), held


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
        (_, since), (had, _) = (found_in(answer["response_range"]) for answer in answers[1:])
        time.sleep(self.lock_hold_ms / 1000)
        # An application waits for its write. Hanging up would cancel one that a paused member has not read yet.
        with etcd.waiting(LOCKED_WRITE_TIMEOUT_S):
            if not etcd.txn({lock: since} if fencing else {}, [put(key, [*(had or ()), element])])[0]:
                raise Aborted("the lease ended before the write")
        with contextlib.suppress(OSError, BadStatus):  # the element is added, and the lease ends by itself
            self.revoke(etcd, lease)

    def write_watched(self, etcd: Gateway, key: str, value: Any) -> int:
        return int(etcd.call("kv/put", key=text(key), value=text(value))["header"]["revision"])

    def changes(self, etcd: Gateway, own: str | None, from_start: bool, _wait_ms: int) -> dict[str, Any]:  # noqa: FBT001 - the contract
        # Keys are JSON texts: a quotation mark comes first.
        begin = f'"{own or ""}watched/'
        where = {"key": _base64(begin), "range_end": _base64(begin[:-1] + chr(ord("/") + 1))}
        last = etcd.call("kv/range", **where, sort_order="DESCEND", sort_target="MOD", limit=1)
        now, upto = int(last["header"]["revision"]), found_in(last)[1]
        after = 0 if from_start else client_state().get("upto", now)
        events: list[list[Any]] = []
        if upto > after:
            for said in etcd.stream("/v3/watch", {"create_request": {**where, "start_revision": after + 1}}):
                for kv in (event["kv"] for event in said["result"].get("events", ())):
                    key = json.loads(b64decode(kv["key"])).removeprefix(own or "")
                    events.append([int(kv["mod_revision"]), key, json.loads(b64decode(kv["value"]))])
                if events and events[-1][0] >= upto:
                    break
            else:  # a member that is killed may end the answer as if it were whole
                raise ConnectionError("the member ended the watch before its last change")
        client_state()["upto"] = now
        return {"from": after, "to": now, "events": [event for event in events if event[0] <= now]}


def _base64(name: str) -> str:
    return b64encode(name.encode()).decode()
