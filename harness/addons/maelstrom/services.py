"""Maelstrom's built-in services, which nodes can send requests to.

    lin-kv   a linearizable store: each request takes effect when it arrives.
    seq-kv   a sequentially consistent store: writes have a total order. A request may act on an old state if it leaves
             that unchanged, as a read, a failed cas or a write of the same value does. The state is never older than
             one that its client has already read or written.
    lww-kv   a last-write-wins store: a random one of `REPLICAS` replicas serves each request, and random pairs merge
             their states, keeping the later write of each key. Each replica has a logical clock of its own, so an
             earlier write may count as the later one. One replica alone decides a compare-and-set.
    lin-tso  a timestamp oracle, which returns strictly increasing integers.

The stores accept ``read {key}``, ``write {key, value}`` and ``cas {key, from, to, create_if_not_exists}``. Faults do
not affect services, and their links have the same latency as all others.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

import msgspec

from splitbrain.harness.addons.maelstrom.workloads.messages import ERRORS, Body, RpcError
from splitbrain.harness.seeds import HasRandom, Streams, below

REPLICAS = 5
STATES_MAX = 32  # the number of recent states on which a request to seq-kv may act
_encode = msgspec.json.Encoder(order="deterministic").encode

MALFORMED, NOT_SUPPORTED, NO_KEY, PRECONDITION_FAILED = 12, 10, 20, 22  # Maelstrom's error codes


class Service(Protocol):
    """A handler of requests from nodes."""

    def answer(self, client: str, body: Body) -> Body:
        """Return the body of the response, without `in_reply_to`.

        Raises:
            RpcError: the request is rejected.
        """


def _key(body: Body) -> str:
    """Return the request's key as canonical JSON. A key can be any JSON value, so 1 and "1" differ."""
    if "key" not in body:
        raise RpcError(MALFORMED, f'a request "{body["type"]}" needs a "key"')
    return _encode(body["key"]).decode()


def _new_entry(state: Mapping[str, Any], body: Body) -> tuple[str, Any]:
    """Return the key and the new value that a write or a cas produces, without changing the state.

    Raises:
        RpcError: the request is malformed, or the comparison fails.
    """
    key, kind = _key(body), body["type"]
    needed = {"write": ("value",), "cas": ("from", "to")}.get(kind)
    if needed is None:
        raise RpcError(NOT_SUPPORTED, f'no request is called "{kind}"; there are read, write and cas')
    for name in needed:
        if name not in body:
            raise RpcError(MALFORMED, f'a request "{kind}" needs "{name}"')
    if kind == "write":
        return key, body["value"]
    if key not in state:
        if body.get("create_if_not_exists"):
            return key, body["to"]
        raise RpcError(NO_KEY, "key does not exist")
    if _encode(state[key]) != _encode(body["from"]):
        raise RpcError(PRECONDITION_FAILED, f"current value {state[key]!r} is not {body['from']!r}")
    return key, body["to"]


def _read(state: Mapping[str, Any], body: Body) -> Body:
    key = _key(body)
    if key not in state:
        raise RpcError(NO_KEY, "key does not exist")
    return {"type": "read_ok", "value": state[key]}


class LinKv:
    """The linearizable store ``lin-kv``."""

    def __init__(self) -> None:
        self._state: dict[str, Any] = {}

    def answer(self, client: str, body: Body) -> Body:
        del client
        if body["type"] == "read":
            return _read(self._state, body)
        key, value = _new_entry(self._state, body)
        self._state[key] = value
        return {"type": f"{body['type']}_ok"}


class SeqKv:
    """The sequentially consistent store ``seq-kv``."""

    def __init__(self, rng: HasRandom) -> None:
        self._rng = rng
        self._states: list[dict[str, Any]] = [{}]
        self._oldest_number = 0  # the number of the oldest state that is kept
        self._newest_seen: dict[str, int] = {}  # the number of the newest state that each client has seen

    def answer(self, client: str, body: Body) -> Body:
        """Serve a request from a random state that is new enough for the client, unless it would change that state."""
        newest = self._oldest_number + len(self._states) - 1
        oldest = max(self._oldest_number, self._newest_seen.get(client, 0))
        state_number = self._newest_seen[client] = oldest + below(self._rng, newest - oldest + 1)
        state = self._states[state_number - self._oldest_number]
        if body["type"] == "read":
            return _read(state, body)
        key, value = _new_entry(state, body)
        if key in state and _encode(state[key]) == _encode(value):
            return {"type": f"{body['type']}_ok"}

        state = self._states[-1]
        self._newest_seen[client] = newest  # the cas may fail here, which reveals the newest state
        key, value = _new_entry(state, body)
        self._states.append({**state, key: value})
        self._newest_seen[client] = newest + 1
        if len(self._states) > STATES_MAX:
            del self._states[0]
            self._oldest_number += 1
        return {"type": f"{body['type']}_ok"}


class LwwKv:
    """The last-write-wins store ``lww-kv``. Each replica maps a key to (time, writing replica, value)."""

    def __init__(self, rng: HasRandom) -> None:
        self._rng = rng
        self._replicas: list[dict[str, tuple[int, int, Any]]] = [{} for _ in range(REPLICAS)]
        self._clocks = [0] * REPLICAS

    def answer(self, client: str, body: Body) -> Body:
        """Merge two random replicas, then serve the request from a random one."""
        del client
        self._merge(below(self._rng, REPLICAS), below(self._rng, REPLICAS))
        number = below(self._rng, REPLICAS)
        replica = self._replicas[number]
        # A write does not depend on the state, so the copy is saved then.
        state = {key: value for key, (_, _, value) in replica.items()} if body["type"] != "write" else {}
        if body["type"] == "read":
            return _read(state, body)
        key, value = _new_entry(state, body)
        self._clocks[number] += 1
        replica[key] = (self._clocks[number], number, value)
        return {"type": f"{body['type']}_ok"}

    def _merge(self, first: int, second: int) -> None:
        merged = dict(self._replicas[first])
        for key, entry in self._replicas[second].items():
            if key not in merged or entry[:2] > merged[key][:2]:  # by time, and then by replica
                merged[key] = entry
        self._replicas[first], self._replicas[second] = merged, dict(merged)
        self._clocks[first] = self._clocks[second] = max(self._clocks[first], self._clocks[second])


class LinTso:
    """The timestamp oracle ``lin-tso``."""

    def __init__(self) -> None:
        self._last = -1

    def answer(self, client: str, body: Body) -> Body:
        del client
        if body["type"] != "ts":
            raise RpcError(NOT_SUPPORTED, f'no request is called "{body["type"]}"; there is ts')
        self._last += 1
        return {"type": "ts_ok", "ts": self._last}


def services(streams: Streams) -> dict[str, Service]:
    """Return a new instance of each service, by name."""
    factories: Mapping[str, Callable[[], Service]] = {
        "lin-kv": LinKv,
        "seq-kv": lambda: SeqKv(streams.stream("service/seq-kv")),
        "lww-kv": lambda: LwwKv(streams.stream("service/lww-kv")),
        "lin-tso": LinTso,
    }
    return {name: factory() for name, factory in factories.items()}


def serve(service: Service, client: str, body: Body) -> Body:
    """Return a service's response, or the error for a rejected request, with `in_reply_to` set."""
    try:
        answer = service.answer(client, body)
    except RpcError as error:
        answer = {"type": "error", "code": error.code, "text": f"{ERRORS[error.code].name}: {error.text}"}
    return {**answer, "in_reply_to": body["msg_id"]} if "msg_id" in body else answer
