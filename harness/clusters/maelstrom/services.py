"""The services that nodes can build on: ``lin-kv``, ``seq-kv``, ``lww-kv`` and ``lin-tso``.

Guarantees
    lin-kv   linearizable: each request takes effect at the moment at which it arrives.
    seq-kv   sequentially consistent: all writes have one order. A read may see an old state, though never an older one
             than its client has seen or written before.
    lww-kv   last write wins: `REPLICAS` replicas, one of which serves each request; they tell each other now and then,
             and of two writes of a key the later one stays. A compare-and-set is decided by one replica alone.
    lin-tso  gives timestamps: whole numbers, each larger than all that were given before.

Requests of the stores are ``read {key}``, ``write {key, value}`` and ``cas {key, from, to, create_if_not_exists}``.
No fault touches a service; its links have the latency of all links.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

import msgspec

from splitbrain.harness.config.seeds import HasRandom, Streams, below
from splitbrain.harness.workloads.maelstrom.messages import ERRORS, Body, RpcError

REPLICAS = 5
STATES_MAX = 32  # so far back a read of seq-kv may see
_encode = msgspec.json.Encoder(order="deterministic").encode

MALFORMED, NOT_SUPPORTED, NO_KEY, DIFFERS = 12, 10, 20, 22


class Service(Protocol):
    """What answers requests."""

    def answer(self, client: str, body: Body) -> Body:
        """The body of the answer, without `in_reply_to`.

        Raises:
            RpcError: the request is refused.
        """


def _key(body: Body) -> str:
    """Keys are any JSON; 1 and "1" are two."""
    if "key" not in body:
        raise RpcError(MALFORMED, f'a request "{body["type"]}" needs a "key"')
    return _encode(body["key"]).decode()


def changed(state: Mapping[str, Any], body: Body) -> tuple[str, Any]:
    """The key and the new value that a write or a cas leads to.

    Raises:
        RpcError: it is refused.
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
        raise RpcError(DIFFERS, f"current value {state[key]!r} is not {body['from']!r}")
    return key, body["to"]


def _read(state: Mapping[str, Any], body: Body) -> Body:
    key = _key(body)
    if key not in state:
        raise RpcError(NO_KEY, "key does not exist")
    return {"type": "read_ok", "value": state[key]}


class LinKv:
    """See the module."""

    def __init__(self) -> None:
        self._state: dict[str, Any] = {}

    def answer(self, client: str, body: Body) -> Body:
        """At once, on the only state that there is."""
        del client
        if body["type"] == "read":
            return _read(self._state, body)
        key, value = changed(self._state, body)
        self._state[key] = value
        return {"type": f"{body['type']}_ok"}


class SeqKv:
    """See the module."""

    def __init__(self, rng: HasRandom) -> None:
        self._rng = rng
        self._states: list[dict[str, Any]] = [{}]
        self._first = 0  # the number of the oldest state that is kept
        self._seen: dict[str, int] = {}

    def answer(self, client: str, body: Body) -> Body:
        """Reads from a state that may be old, writes to the newest."""
        newest = self._first + len(self._states) - 1
        if body["type"] == "read":
            oldest = max(self._first, self._seen.get(client, 0))
            at = self._seen[client] = oldest + below(self._rng, newest - oldest + 1)
            return _read(self._states[at - self._first], body)
        state = self._states[-1]
        self._seen[client] = newest  # who is refused has seen why
        key, value = changed(state, body)
        self._states.append({**state, key: value})
        self._seen[client] = newest + 1
        if len(self._states) > STATES_MAX:
            del self._states[0]
            self._first += 1
        return {"type": f"{body['type']}_ok"}


class LwwKv:
    """See the module."""

    def __init__(self, rng: HasRandom) -> None:
        self._rng = rng
        self._replicas: list[dict[str, tuple[int, int, Any]]] = [{} for _ in range(REPLICAS)]
        self._time = 0

    def answer(self, client: str, body: Body) -> Body:
        """By some replica, after two others may have met."""
        del client
        self._merge(below(self._rng, REPLICAS), below(self._rng, REPLICAS))
        number = below(self._rng, REPLICAS)
        replica = self._replicas[number]
        state = {key: value for key, (_, _, value) in replica.items()} if body["type"] != "write" else {}
        if body["type"] == "read":
            return _read(state, body)
        key, value = changed(state, body)
        self._time += 1
        replica[key] = (self._time, number, value)
        return {"type": f"{body['type']}_ok"}

    def _merge(self, one: int, other: int) -> None:
        both = dict(self._replicas[one])
        for key, entry in self._replicas[other].items():
            if key not in both or entry[:2] > both[key][:2]:
                both[key] = entry
        self._replicas[one], self._replicas[other] = both, dict(both)


class LinTso:
    """See the module."""

    def __init__(self) -> None:
        self._last = -1

    def answer(self, client: str, body: Body) -> Body:
        """The next number."""
        del client
        if body["type"] != "ts":
            raise RpcError(NOT_SUPPORTED, f'no request is called "{body["type"]}"; there is ts')
        self._last += 1
        return {"type": "ts_ok", "ts": self._last}


def services(streams: Streams) -> dict[str, Service]:
    """All of them, empty."""
    make: Mapping[str, Callable[[], Service]] = {
        "lin-kv": LinKv,
        "seq-kv": lambda: SeqKv(streams.stream("service/seq-kv")),
        "lww-kv": lambda: LwwKv(streams.stream("service/lww-kv")),
        "lin-tso": LinTso,
    }
    return {name: one() for name, one in make.items()}


def served(service: Service, client: str, body: Body) -> Body:
    """The answer with `in_reply_to`, be it an error."""
    try:
        answer = service.answer(client, body)
    except RpcError as error:
        answer = {"type": "error", "code": error.code, "text": f"{ERRORS[error.code].name}: {error.text}"}
    return {**answer, "in_reply_to": body["msg_id"]} if "msg_id" in body else answer
