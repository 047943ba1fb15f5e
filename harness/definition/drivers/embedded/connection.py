"""A client's connection to the host of an embedded store.

A request is one line of JSON, `[time left, state, method, argument, ...]`. The response has two lines: `["ok", result]`
or the name of an exception class with its message, and then the new state. The state is the client's `client_state()`
in the node, as a Python literal. The client keeps it, so that it outlasts the connection and the node's process.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.definition.drivers.contract import Aborted, Refused, client_state, time_left_s

NO_STATE = "{}"
_STATE_KEY = "splitbrain.embedded"


class StoreError(Exception):
    """An exception of the library, after which the outcome of the operation is unknown."""


_ERRORS = {error.__name__: error for error in (Aborted, Refused, StoreError)}


class HostConnection:
    """One session of the store."""

    def __init__(self, address: str, port: int, timeout_s: float) -> None:
        self._socket = socket.create_connection((address, port), timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._responses = self._socket.makefile("rb", buffering=1 << 16)

    def call(self, method: str, *arguments: Any) -> Any:
        """Call a method of the adapter in the node, with the session as its first argument."""
        state = client_state()
        self._socket.sendall(encode([time_left_s(), state.get(_STATE_KEY, NO_STATE), method, *arguments]))
        line, new_state = self._responses.readline(), self._responses.readline()
        if not new_state.endswith(b"\n"):
            raise ConnectionError("the store's process has ended")
        state[_STATE_KEY] = new_state[:-1].decode()
        outcome, result = json.loads(line)
        if outcome in _ERRORS:
            raise _ERRORS[outcome](result)
        return result

    def close(self) -> None:
        self._responses.close()
        self._socket.close()


def encode(message: list[Any]) -> bytes:
    """Return the line of a request or a response."""
    parts = [_with_text_keys(part) if isinstance(part, Mapping) else part for part in message]
    return json.dumps(parts, default=_as_json).encode() + b"\n"


def _with_text_keys(mapping: Mapping[Any, Any]) -> dict[Any, Any]:
    return {_as_json(key) if isinstance(key, bytes) else key: value for key, value in mapping.items()}


def _as_json(value: Any) -> Any:
    return (
        bytes(value).decode("latin-1") if isinstance(value, bytes | bytearray | memoryview) else list(value)
    )
