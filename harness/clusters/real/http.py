"""A small HTTP/1.1 client for requests to nodes, which knows whether a failed request may have been sent.

Each client process keeps one connection to each node. The system's `HttpCodec` encodes and decodes the requests.

Invariants
    1. `NotSent` means that no byte of the request was passed to the kernel: the connection was refused or timed out.
       Any failure from the first byte on is `Lost`.
    2. Nothing is sent twice. An idle connection that the node has closed is replaced before anything is written; if
       it breaks later, the request is `Lost`.
    3. A request that is cancelled or times out loses its connection, so that a late response is never taken for that
       of the next request.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

from splitbrain.harness.definition.drivers.base import Call, HttpCodec, Service
from splitbrain.harness.definition.drivers.transport import Lost, NotSent

# This must be shorter than a client's timeout for an attempt. If the transport gives up first, it can report `NotSent`;
# if the client does, the outcome is unknown. It is still ample for a connection within one machine.
CONNECT_TIMEOUT_S = 0.2
BODY_BYTES_MAX = 16 << 20


class Connection(NamedTuple):
    """An open connection, as asyncio's reader and writer."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    @property
    def is_stale(self) -> bool:
        """Whether the peer has closed the connection, or has sent unrequested data."""
        # There is no public way to ask whether bytes wait to be read.
        return self.reader.at_eof() or self.writer.is_closing() or bool(self.reader._buffer)  # type: ignore[attr-defined]  # noqa: SLF001

    def drop(self) -> None:
        """Abort the connection."""
        self.writer.transport.abort()


class Answer(NamedTuple):
    """An HTTP response; `is_keep_alive` is whether the connection stays open."""

    status: int
    body: bytes
    is_keep_alive: bool


class BadAnswer(Exception):
    """The response is not valid HTTP."""


Dial = Callable[[str], Awaitable[Connection]]


class HttpTransport:
    """The connections of one client process; see `harness.definition.drivers.transport`."""

    def __init__(
        self,
        dial: Dial,
        service: Service,
        on_close: Callable[[HttpTransport], None],
        connect_timeout_s: float = CONNECT_TIMEOUT_S,
        key_prefix: str = "",
    ) -> None:
        self.key_prefix = key_prefix
        self._connect_timeout_s = connect_timeout_s
        self._dial = dial
        assert isinstance(service, HttpCodec), "other systems have clients of their own"
        self._service = service
        self._on_close = on_close
        self._idle: dict[str, Connection] = {}

    async def request(self, node: str, request: Any, timeout_s: float | None = None) -> Any:
        """Send the request once, and return the decoded response."""
        async with asyncio.timeout(timeout_s):
            return await self._request(node, request)

    async def _request(self, node: str, request: Any) -> Any:
        call = self._service.encode(request)
        connection = await self._connection(node)
        try:
            answer = await exchange(connection, call, node)
            response = self._service.decode(answer.status, answer.body)
        except (OSError, EOFError, BadAnswer, asyncio.LimitOverrunError) as error:
            connection.drop()
            raise Lost(f"{node}: {str(error) or type(error).__name__}") from None
        except BaseException:
            connection.drop()
            raise
        if answer.is_keep_alive and node not in self._idle:
            self._idle[node] = connection
        else:
            connection.drop()
        return response

    async def close(self) -> None:
        self.drop()
        self._on_close(self)

    def drop(self) -> None:
        """Abort all idle connections."""
        for connection in self._idle.values():
            connection.drop()
        self._idle.clear()

    async def _connection(self, node: str) -> Connection:
        idle = self._idle.pop(node, None)
        if idle is not None:
            if not idle.is_stale:
                return idle
            idle.drop()
        try:
            async with asyncio.timeout(self._connect_timeout_s):
                return await self._dial(node)
        except (OSError, TimeoutError) as error:
            raise NotSent(f"{node}: {str(error) or 'no connection in time'}") from None


async def exchange(connection: Connection, call: Call, host: str) -> Answer:
    """Send a request and read its response.

    Raises:
        OSError: the connection broke.
        EOFError: it was closed before the response was complete.
        BadAnswer: the response is malformed.
    """
    head = (
        f"{call.method} {call.path} HTTP/1.1\r\nHost: {host}\r\n"
        f"Content-Type: application/json\r\nContent-Length: {len(call.body)}\r\n\r\n"
    )
    connection.writer.write(head.encode("latin-1") + call.body)
    await connection.writer.drain()
    status, length, is_keep_alive = _parse_head(await connection.reader.readuntil(b"\r\n\r\n"))
    return Answer(status, await connection.reader.readexactly(length), is_keep_alive)


@functools.lru_cache(maxsize=256)  # most heads differ only in their Content-Length
def _parse_head(head: bytes) -> tuple[int, int, bool]:
    """Parse a response's head into its status, the length of its body, and whether the connection stays open."""
    status_line, *lines = head.decode("latin-1").split("\r\n")
    version, _, code_and_reason = status_line.partition(" ")
    if not version.startswith("HTTP/1.") or not code_and_reason[:3].isdigit():
        raise BadAnswer(f"{status_line[:100]!r} is not an HTTP/1.1 response")
    headers = dict(_parse_header(line) for line in lines if line)
    return (
        int(code_and_reason[:3]),
        _content_length(headers),
        headers.get("connection", "").lower() != "close",
    )


def _parse_header(line: str) -> tuple[str, str]:
    name, _, value = line.partition(":")
    return name.strip().lower(), value.strip()


def _content_length(headers: Mapping[str, str]) -> int:
    length = headers.get("content-length", "")
    if not length.isdigit() or int(length) > BODY_BYTES_MAX:
        raise BadAnswer(f"a body of {length[:20] or 'unknown'} bytes; at most {BODY_BYTES_MAX} are read")
    return int(length)


async def fetch(dial: Dial, node: str, path: str, timeout_s: float) -> Answer | None:
    """GET a path on a new connection; return None on any failure or timeout."""
    connection: Connection | None = None
    try:
        async with asyncio.timeout(timeout_s):
            connection = await dial(node)
            return await exchange(connection, Call("GET", path, b""), node)
    except (OSError, EOFError, TimeoutError, BadAnswer, asyncio.LimitOverrunError):
        return None
    finally:
        if connection is not None:
            connection.drop()
