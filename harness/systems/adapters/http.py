"""A client for JSON over HTTP, and the base class of its adapters. It keeps one connection open, and never retries.

>>> isinstance(NotConnected("nobody is there"), OSError)
True
"""

from __future__ import annotations

import contextlib
import functools
import gzip
import http.client
import json
import socket
import ssl
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from http import HTTPStatus
from typing import Any

from splitbrain.harness.definition.drivers.contract import (
    Node,
    System,
    filled,
    is_declared_refusal,
    offered_if,
    operation_effects,
)
from splitbrain.harness.definition.drivers.damaged_values import PREFIX as UNDECODABLE
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.systems.adapters.guarded import OneKey, has_conditional_write

CONTINUE = 100
ACCEPTED = 202
NO_CONTENT = 204
PARTIAL_CONTENT = 206
NOT_FOUND = 404
CONFLICT = 409
GONE = 410
PRECONDITION_FAILED = 412
ABSENT = (NOT_FOUND, GONE)
_UPDATES = ("PUT", "PATCH", "DELETE")  # many APIs also read with POST


class NotConnected(OSError):
    """No connection was made, so nothing was sent, and the operation has certainly had no effect."""


class BadStatus(Exception):
    """The response has an error status. The message is the status and the start of the body, as in `503 no leader`."""

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"{status} {body[:200].decode(errors='replace').strip()}")
        self.status = status
        self.body = body


@functools.cache
def tls_context_of(ca_file: str) -> ssl.SSLContext | None:
    """Return a context that trusts the certificates in a file; None for ""."""
    return ssl.create_default_context(cafile=ca_file) if ca_file else None


def url_host(address: str) -> str:
    """Put an IPv6 address in brackets."""
    return f"[{address}]" if ":" in address else address


def open_socket(address: str, port: int, timeout_s: float, ca_file: str) -> socket.socket:
    """Connect, with TLS unless `ca_file` is "". Its error names a cause that a retrying driver would hide."""
    tls, plain = tls_context_of(ca_file), socket.create_connection((address, port), timeout_s)
    return tls.wrap_socket(plain, server_hostname=address) if tls else plain


class _Response(http.client.HTTPResponse):
    """Skips every interim response (RFC 9110, 15.2); the standard library skips only the status 100."""

    def _read_status(self) -> tuple[str, int, str]:
        version, status, reason = super()._read_status()  # type: ignore[misc]
        return version, CONTINUE if 102 <= status < 200 else status, reason


class _Connection(http.client.HTTPConnection):
    """Sends the head and the body of a request in one segment, so that the server wakes once."""

    response_class = _Response
    _unsent = b""
    tls: ssl.SSLContext | None = None

    def connect(self) -> None:
        super().connect()
        if self.tls is not None:
            self.sock = self.tls.wrap_socket(self.sock, server_hostname=self.host)

    def send(self, data: Any) -> None:
        self._unsent += data

    def getresponse(self) -> http.client.HTTPResponse:
        request, self._unsent = self._unsent, b""
        super().send(request)
        return super().getresponse()


class Http:
    """A client of one server, for one request at a time. It sends `headers` with each, and uses HTTPS with `tls`."""

    last_status = 0
    _headers: Mapping[str, str] = {}

    def __init__(
        self,
        address: str,
        port: int,
        timeout_s: float,
        headers: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._connection = _Connection(address, port, timeout=timeout_s)
        self._connection.tls = tls
        self._headers = headers or {}

    def ask(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """Send a request, and return the response's body: parsed if it is JSON, and otherwise as text.

        A `body` of bytes is sent as it is, and any other as JSON. The exceptions are those of `request`.
        """
        data = _content(*self.request(method, path, body, headers))
        try:
            return json.loads(data) if data else None
        except ValueError:
            return data.decode(errors="replace")

    def request(
        self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None
    ) -> tuple[bytes, http.client.HTTPMessage]:
        """Like `ask`, but return the response's bytes and its headers.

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
        self.last_status = response.status
        _note_effects(method, response.status)
        if not 200 <= response.status < 300:
            raise BadStatus(response.status, data)
        return data, response.headers

    def find(self, path: str, headers: dict[str, str] | None = None, *, absent: bytes | None = None) -> Any:
        """GET a path and return the response's body, or None for a 404, or a 410 that is no declared refusal.

        If `absent` is given, only a 404 with exactly that body returns None, and any other raises. A node that is still
        starting may respond with 404 merely because it does not know the route yet.
        """
        try:
            return self.ask("GET", path, None, headers)
        except BadStatus as error:
            has_expected_body = absent is None or absent == error.body.strip()
            if not (_means_absent(error, is_declared_refusal) and has_expected_body):
                raise
            return None

    def done(self, *ask_arguments: Any, no: bytes = b"") -> bool:
        """Send a conditional request, with the arguments of `ask`, and return whether its condition held.

        A failed condition is the status 409 or 412, or an error whose body contains the text `no`.
        """
        try:
            self.ask(*ask_arguments)
        except BadStatus as error:
            is_condition_false = error.status in (CONFLICT, PRECONDITION_FAILED) or (no and no in error.body)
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
                connection.close()  # after a failed TLS handshake
                raise NotConnected(str(error)) from error
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        connection.request(method, path, data, {**self._headers, **(headers or {})})
        return connection.getresponse()

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()


def _means_absent(error: BadStatus, is_refusal: Callable[[BaseException], bool]) -> bool:
    """Whether a status says that a key has no value."""
    if error.status == GONE:  # what is gone may be the key, or a node that has left the cluster
        return not is_refusal(error)
    return error.status == NOT_FOUND


def _note_effects(method: str, status: int) -> None:
    """Note what one response shows about the current operation, which may consist of several requests."""
    effects = operation_effects()
    if status == ACCEPTED:
        effects.has_written = True
        effects.is_only_accepted = True
    elif method in _UPDATES:
        if 200 <= status < 300:
            effects.has_written = True
    elif status < 400 or status in ABSENT:  # after a 202, the adapter has asked for the outcome
        effects.is_only_accepted = False


def _content(data: bytes, headers: http.client.HTTPMessage) -> bytes:
    return gzip.decompress(data) if headers.get("Content-Encoding", "").lower() == "gzip" else data


def _may_be_cut(data: bytes, headers: http.client.HTTPMessage) -> bool:
    """Whether a body is no JSON, and only the end of the connection has marked its end."""
    has_length = "Content-Length" in headers or "Transfer-Encoding" in headers
    return not has_length and not _is_json(data)


def _is_json(data: bytes) -> bool:
    return not str(decode_value(data)).startswith(UNDECODABLE)


class HttpSystem(OneKey, System):
    """The base class of adapters for a key-value API over HTTP. Its connection is an `Http`.

    With `key_path`, it reads with GET, writes with PUT and deletes with DELETE. For any other API, define `find` and
    `write`. If you define `put_at`, `OneKey` derives cas, sets, queues, counters, unique IDs and locks.

    Attributes:
        key_path: the path of a key, such as `/kv/{key}`. Its body is the value as JSON, and its version is its ETag.
        request_headers: sent with every request.
        http_user, http_password: for basic authentication.
        token: a bearer token for an external cluster.
        tls_ca_file: turns on HTTPS, and has the certificates to trust.
        tls_context: for other settings of HTTPS, such as a client certificate. All connections share it.
    """

    key_path: str | None = None
    request_headers: Mapping[str, str] = {"Content-Type": "application/json"}
    http_user = ""
    http_password = ""
    token = ""
    tls_ca_file = ""
    tls_context: ssl.SSLContext | None = None
    refusals: tuple[type[BaseException], ...] = (NotConnected,)

    def connect(self, node: Node, timeout_s: float) -> Http:
        """Return a client of the node's `port`. It connects with its first request."""
        headers = dict(self.request_headers)
        if self.http_user:
            login = f"{self.http_user}:{self.http_password}"
            headers["Authorization"] = f"Basic {b64encode(login.encode()).decode()}"
        elif self.token and self.external_prefix:
            headers["Authorization"] = f"Bearer {self.token}"
        return Http(
            node.address, self.port, timeout_s, headers, self.tls_context or tls_context_of(self.tls_ca_file)
        )

    def find(self, db: Http, key: str) -> tuple[Any, Any]:
        """Return the key's value and its ETag; None and None for a 204, a 404, or a 410 that is no declared refusal."""
        try:
            data, headers = db.request("GET", _path_of(self, key))
            if db.last_status == NO_CONTENT:
                return None, None
            if _may_be_cut(data, headers):  # a node that has died cannot answer again
                data, headers = db.request("GET", _path_of(self, key))
        except BadStatus as error:
            if not _means_absent(error, self.is_refusal):
                raise
            return None, None

        if db.last_status == PARTIAL_CONTENT:
            raise BadStatus(db.last_status, data)
        content = _content(data, headers)
        if db.last_status == ACCEPTED and not (content and _is_json(content)):  # the value is not ready
            raise BadStatus(db.last_status, data)
        return decode_value(content), headers["ETag"]

    @offered_if(lambda system: system.key_path or has_conditional_write(system))
    def write(self, db: Http, key: str, value: Any) -> Any:
        """PUT the value to `key_path`. Without one, write it with `put_at`."""
        if self.key_path is None:
            return super().write(db, key, value)
        db.ask("PUT", _path_of(self, key), json.dumps(value).encode())
        return None

    @offered_if(lambda system: system.key_path)
    def delete(self, db: Http, key: str) -> None:
        """DELETE `key_path`. A 404 counts as a success, and so does a 410 that is no declared refusal.

        A 405 or a 501 means that the server has no deletes, which then stay untested.
        """
        try:
            db.ask("DELETE", _path_of(self, key))
        except BadStatus as error:
            if error.status in (HTTPStatus.METHOD_NOT_ALLOWED, HTTPStatus.NOT_IMPLEMENTED):
                raise NotImplementedError(f"the server has no DELETE: {error}") from error
            if not _means_absent(error, self.is_refusal):
                raise


def _path_of(system: HttpSystem, key: str) -> str:
    if system.key_path is None or "{key}" not in system.key_path:
        raise NotImplementedError(
            f'key_path is {system.key_path!r}; give one like "/kv/{{key}}", or define `find`'
        )
    return filled(system.key_path, key=key)
