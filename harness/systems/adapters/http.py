"""A client for JSON over HTTP, for adapters. It keeps one connection open, and never retries.

>>> isinstance(NotConnected("nobody is there"), OSError)
True
"""

from __future__ import annotations

import contextlib
import http.client
import json
from collections.abc import Iterator
from typing import Any

from splitbrain.harness.systems.contract import Node

NOT_FOUND, CONFLICT = 404, 409


class NotConnected(OSError):
    """No connection was made, so nothing was sent, and the operation has certainly had no effect."""


class BadStatus(Exception):
    """The response has an error status."""

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"{status} {body[:200].decode(errors='replace').strip()}")
        self.status = status
        self.body = body


class _Connection(http.client.HTTPConnection):
    """Sends the head and the body of a request in one segment, so that the server wakes once."""

    _unsent = b""

    def send(self, data: Any) -> None:
        self._unsent += data

    def getresponse(self) -> http.client.HTTPResponse:
        request, self._unsent = self._unsent, b""
        super().send(request)
        return super().getresponse()


class Http:
    """A client of one server; used for one request at a time."""

    def __init__(self, address: str, port: int, timeout_s: float) -> None:
        self._connection = _Connection(address, port, timeout=timeout_s)

    def ask(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """Send a request, and return the response's body: parsed if it is JSON, and otherwise as text.

        Raises:
            NotConnected: nothing was sent.
            BadStatus: the response has an error status.
            OSError: there was no response, so the outcome is unknown.
        """
        try:
            response = self._send_request(method, path, body, headers)
            data = response.read()
        except BaseException:
            self._connection.close()  # a late response must not be taken for that of the next request
            raise
        if not 200 <= response.status < 300:
            raise BadStatus(response.status, data)
        try:
            return json.loads(data) if data else None
        except ValueError:
            return data.decode(errors="replace")

    def find(self, path: str, headers: dict[str, str] | None = None, *, absent: bytes | None = None) -> Any:
        """GET a path and return the response's body, or None for a 404.

        If `absent` is given, only a 404 with exactly that body returns None, and any other raises. A node that is still
        starting may respond with 404 merely because it does not know the route yet.
        """
        try:
            return self.ask("GET", path, None, headers)
        except BadStatus as error:
            has_expected_body = absent is None or absent == error.body.strip()
            if error.status != NOT_FOUND or not has_expected_body:
                raise
            return None

    def done(self, *ask_arguments: Any, no: bytes = b"") -> bool:
        """Send a conditional request, with the arguments of `ask`, and return whether its condition held.

        A failed condition is the status 409, or an error whose body contains the text `no`.
        """
        try:
            self.ask(*ask_arguments)
        except BadStatus as error:
            is_condition_false = error.status == CONFLICT or (no and no in error.body)
            if not is_condition_false:
                raise
            return False
        return True

    @contextlib.contextmanager
    def waiting(self, timeout_s: float) -> Iterator[None]:
        """Use another timeout for the requests in this block."""
        previous_timeout_s = self._connection.timeout
        self._set_timeout(timeout_s)
        try:
            yield
        finally:
            self._set_timeout(previous_timeout_s)

    def _set_timeout(self, timeout_s: float | None) -> None:
        self._connection.timeout = timeout_s
        if self._connection.sock is not None:
            self._connection.sock.settimeout(timeout_s)

    def stream(self, path: str, body: Any) -> Iterator[Any]:
        """POST a request, and yield each line of the streamed response as JSON; then close the connection."""
        try:
            response = self._send_request("POST", path, body, None)
            while line := response.readline():
                yield json.loads(line)
        finally:
            self._connection.close()

    def _send_request(
        self, method: str, path: str, body: Any, headers: dict[str, str] | None
    ) -> http.client.HTTPResponse:
        connection = self._connection
        if connection.sock is None:
            try:
                connection.connect()
            except OSError as error:
                raise NotConnected(str(error)) from error
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        connection.request(method, path, data, headers or {})
        return connection.getresponse()

    def close(self) -> None:
        self._connection.close()


class OverHttp:
    """A mixin for an adapter whose clients speak HTTP to its `port`."""

    port = 0
    refusals: tuple[type[BaseException], ...] = (NotConnected,)

    def connect(self, node: Node, timeout_s: float) -> Http:
        return Http(node.address, self.port, timeout_s)
