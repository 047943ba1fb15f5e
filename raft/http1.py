"""A minimal HTTP/1.1 server on asyncio transports. It parses requests (`Call`) and writes responses (`Answer`).

Theory of operation
    A connection is an `asyncio.Protocol`, because a stream with its own task costs more than all other work for a small
    request. The requests of one connection are handled in order, one at a time; pipelined ones wait in the buffer. A
    handler responds once, immediately or later, from the loop's thread. A *watch* is a long poll: its handler waits for
    a change, and returns a callback that cancels the wait if the client disconnects.

Rules of this module
    1. Everything that a client can make grow is bounded: the head, the body, pipelined data, the time for an incomplete
       request, the number of connections, and the bytes that all connections hold together. A connection whose client
       does not read its responses gets no further ones.
    2. A malformed request gets an error response. The connection is then closed, because the start of the next request
       cannot be found.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from typing import NamedTuple, TypeAlias, cast

HEAD_BYTES_MAX = 16 << 10
BODY_BYTES_MAX = 4 << 20
HEADERS_MAX = 100
CONNECTIONS_MAX = 10_000
REQUESTS_BYTES_MAX = 80 << 20  # received and not answered yet, on all connections; small requests are exempt
RESPONSES_BYTES_MAX = 80 << 20  # written and not sent yet, on all connections
_SMALL_BYTES = 4 << 10  # the largest request that is exempt from `REQUESTS_BYTES_MAX`
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
# "Half call" means a partly received request.
_HALF_CALL_S_MAX = 30.0  # the time in which a client must complete a request that it has begun
_EMPTY_LINES_MAX = 2  # tolerated before a request
_REASONS = {
    200: "OK",
    202: "Accepted",
    307: "Temporary Redirect",
    400: "Bad Request",
    401: "Unauthorized",
    403: "Forbidden",
    404: "Not Found",
    405: "Method Not Allowed",
    408: "Request Timeout",
    409: "Conflict",
    410: "Gone",
    413: "Content Too Large",
    500: "Internal Server Error",
    502: "Bad Gateway",
    503: "Service Unavailable",
    504: "Gateway Timeout",
}
_CR = 13  # the byte of a carriage return
_JSON = ("Content-Type", "application/json")
_STATUS_LINES = {status: f"HTTP/1.1 {status} {reason}\r\n" for status, reason in _REASONS.items()}


class Call(NamedTuple):
    """An HTTP request. Header names are in lower case."""

    method: str
    path: str
    query: str
    headers: dict[str, str]
    body: bytes


class Answer(NamedTuple):
    """An HTTP response. With `chunks`, the body is streamed from that iterator."""

    status: int
    body: bytes
    headers: tuple[tuple[str, str], ...] = ()
    chunks: AsyncIterator[bytes] | None = None


class Refusal(Exception):
    """The rejection of a request, with an HTTP status and an error message."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


Respond: TypeAlias = Callable[[Answer], None]
#: May return a callback, which runs if the client disconnects before the response.
Handler: TypeAlias = Callable[[Call, Respond], Callable[[], None] | None]


class Http1:
    """The handler and the shared limits of all connections. Use it as `loop.create_server(http1.connection, ...)`."""

    def __init__(
        self, handle: Handler, refuse: Callable[[Refusal], Answer], connections_max: int = CONNECTIONS_MAX
    ) -> None:
        self.handle = handle
        self.connections_max = connections_max
        self.refuse = refuse  # builds the response for an error
        self.connections: dict[Connection, None] = {}  # oldest first
        self.requests_bytes = 0
        self._unsent: dict[asyncio.Transport, int] = {}  # bytes as last measured, the longest waiting first
        self._unsent_bytes = 0

    def note_unsent(self, transport: asyncio.Transport, size: int) -> None:
        """Record a write buffer; beyond `RESPONSES_BYTES_MAX`, abort the connections that have waited longest."""
        unsent = self._unsent
        self._unsent_bytes += size - unsent.get(transport, 0)
        if size:
            unsent[transport] = size
        else:
            unsent.pop(transport, None)
        while self._unsent_bytes > RESPONSES_BYTES_MAX and len(unsent) > 1:
            oldest = next(iter(unsent))
            self._unsent_bytes -= unsent.pop(oldest)
            oldest.abort()

    def connection(self) -> Connection:
        """Create the protocol object for a new connection."""
        return Connection(self)

    def make_room(self) -> bool:
        """Return whether another connection fits. At the limit, close the oldest idle connection to make room."""
        if len(self.connections) < self.connections_max:
            return True
        idle = next((connection for connection in self.connections if connection.is_idle), None)
        if idle is not None:
            idle.close()
            self.connections.pop(idle)
        return idle is not None

    def close(self) -> None:
        """Close all connections."""
        for connection in list(self.connections):
            connection.close()


class Connection(asyncio.Protocol):
    """One client's connection."""

    def __init__(self, http1: Http1) -> None:
        self._http1 = http1
        self._transport: asyncio.Transport
        self._buffer = bytearray()
        self._needed_bytes = 0  # the length of the next request, once its head has been read
        self._call_bytes = 0  # the length of the request that is being handled
        self._counted_bytes = 0  # this connection's part of `Http1.requests_bytes`
        self._keep_alive = True  # another request may follow
        self._busy = False  # a request is being handled
        self._head_only = False  # its method is HEAD
        self._chunked = True  # its client supports chunked encoding
        self._dispatching = False  # `_dispatch_calls` is running, and must not be re-entered
        self._at_eof = False  # the client has closed its side
        self._empty_lines = 0  # skipped before the next request
        self._continue_sent = False  # "100 Continue" was sent for the next request
        self._timer: asyncio.TimerHandle | None = None  # for an incomplete request
        self._stream_task: asyncio.Task[None] | None = None  # sends a streamed response
        self._on_disconnect: Callable[[], None] | None = None  # the result of the `Handler`
        self._may_write = asyncio.Event()
        self._may_write.set()

    @property
    def is_idle(self) -> bool:
        """Whether no request is being handled or received."""
        return not (self._busy or self._buffer)

    # -- transport callbacks -----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection, or reject it if there are too many."""
        self._transport = cast("asyncio.Transport", transport)  # uvloop's has the interface, but not the type
        if not self._http1.make_room():
            self._keep_alive = False
            self._write(self._http1.refuse(Refusal(503, "this server has too many connections")))
            return
        self._http1.connections[self] = None

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the pending watch or stream, and release this connection's share of the limits."""
        del exc
        self._http1.connections.pop(self, None)
        self._stop_timer()
        if self._stream_task is not None:
            self._stream_task.cancel()
        if self._on_disconnect is not None and self._busy:
            self._on_disconnect()
        if self._on_disconnect is not None or self._stream_task is not None:
            # A cancelled request never gets its response, which would otherwise release its bytes.
            self._call_bytes = 0
        self._buffer.clear()
        self._count_bytes()
        self._http1.note_unsent(self._transport, 0)

    def pause_writing(self) -> None:
        """Stop handling requests while the client is behind with reading."""
        self._may_write.clear()

    def resume_writing(self) -> None:
        """Continue with the buffered requests."""
        self._may_write.set()
        self._http1.note_unsent(self._transport, 0)
        if not self._busy:
            self._after_response()

    def data_received(self, data: bytes) -> None:
        """Buffer the bytes, and handle the requests that they complete."""
        self._buffer += data
        self._count_bytes()
        if self._http1.requests_bytes > REQUESTS_BYTES_MAX and len(self._buffer) > _SMALL_BYTES:
            self._shed_load()
        elif not self._busy and self._may_write.is_set():
            self._dispatch_calls()
        elif len(self._buffer) > HEAD_BYTES_MAX:
            self._transport.pause_reading()

    def _count_bytes(self) -> None:
        """Update this connection's share of `Http1.requests_bytes`."""
        held = len(self._buffer) + self._call_bytes
        self._http1.requests_bytes += held - self._counted_bytes
        self._counted_bytes = held

    def _shed_load(self) -> None:
        """Drop the buffered requests, and close the connection after the pending response, if there is one."""
        self._buffer.clear()
        self._count_bytes()
        self._stop_timer()
        self._keep_alive = False
        if not self._busy and not self._transport.is_closing():
            message = f"this server holds more than {REQUESTS_BYTES_MAX} bytes of requests; try again later"
            self._write(self._http1.refuse(Refusal(503, message)))

    def eof_received(self) -> bool:
        """Return True to keep a half-closed connection open for its pending responses.

        A client that waits for a watch or a stream is not kept: its EOF usually means that it has disconnected, which
        would go unnoticed until the next write. Nor is a TLS connection, because Python's TLS does not support
        half-closing.
        """
        self._at_eof = True
        is_watching = self._on_disconnect is not None or self._stream_task is not None
        uses_tls = self._transport.get_extra_info("sslcontext") is not None
        owes_response = self._busy or (bool(self._buffer) and not self._may_write.is_set())
        return owes_response and not is_watching and not uses_tls

    # -- requests ----------------------------------------------------------------------------------

    def close(self) -> None:
        self._keep_alive = False
        self._transport.close()

    def _dispatch_calls(self) -> None:
        """Handle buffered requests until one is incomplete or must wait for its response."""
        self._dispatching = True
        try:
            while self._buffer and not self._busy and self._keep_alive and self._may_write.is_set():
                call = self._next_call()
                if call is None:
                    self._wait_for_more()
                    break
                self._stop_timer()
                self._busy = True
                self._on_disconnect = self._http1.handle(call, self._respond)
        except Refusal as refusal:
            self._keep_alive = False
            self._write(self._http1.refuse(refusal))
        finally:
            self._dispatching = False
            self._count_bytes()

    def _wait_for_more(self) -> None:
        if self._at_eof:
            self.close()
        elif self._buffer:
            self._start_timer()
        else:  # it was an empty line
            self._stop_timer()

    def _skip_empty_lines(self) -> None:
        """Drop the empty lines that some clients send after a body (RFC 9112, section 2.2)."""
        while self._buffer.startswith(b"\r\n") and self._empty_lines < _EMPTY_LINES_MAX:
            del self._buffer[:2]
            self._empty_lines += 1

    def _next_call(self) -> Call | None:
        """Parse the next request and remove it from the buffer; return None if it is incomplete."""
        if len(self._buffer) < self._needed_bytes:
            return None
        if self._buffer[0] == _CR:
            self._skip_empty_lines()
        buffer = self._buffer
        head_end = buffer.find(b"\r\n\r\n", 0, HEAD_BYTES_MAX)
        if head_end < 0:
            if len(buffer) >= HEAD_BYTES_MAX:
                raise Refusal(413, f"the head of the request is longer than {HEAD_BYTES_MAX} bytes")
            return None
        request_line, *lines = buffer[:head_end].decode("latin-1").split("\r\n")
        parts = request_line.split(" ")
        if len(parts) != 3 or not parts[2].startswith("HTTP/1.") or _CONTROL_CHARACTER.search(request_line):
            raise Refusal(400, f"{request_line[:100]!r} is not an HTTP/1.1 request")
        method, target, version = parts
        headers = _parse_headers(lines)
        length = _body_length(headers)
        body_start, body_end = head_end + 4, head_end + 4 + length
        if len(buffer) < body_end:
            self._needed_bytes = body_end
            if "expect" in headers and not self._continue_sent:
                self._continue_sent = True
                self._transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            return None
        body = bytes(buffer[body_start:body_end])
        del buffer[:body_end]
        self._needed_bytes, self._call_bytes = 0, body_end
        self._continue_sent = False
        self._empty_lines = 0
        self._keep_alive = _is_keep_alive(version, headers.get("connection", ""))
        self._chunked = version != "HTTP/1.0"
        # HEAD is handled as GET, and the response's body is omitted (RFC 9110, section 9.3.2).
        self._head_only = method == "HEAD"
        path, _, query = target.partition("?")
        # The target may be a whole URL.
        if path[:1] != "/":
            path, _, query = _origin_form(target).partition("?")
        return Call("GET" if self._head_only else method, path, query, headers, body)

    def _start_timer(self) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_HALF_CALL_S_MAX, self._on_timer)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_timer(self) -> None:
        self._timer = None
        self._keep_alive = False
        self._write(
            self._http1.refuse(Refusal(408, f"the request is incomplete after {_HALF_CALL_S_MAX:.0f} s"))
        )

    # -- responses ---------------------------------------------------------------------------------

    def _respond(self, answer: Answer) -> None:
        # Release the request's bytes now, unless a stream follows: `_stream` releases them when it ends.
        if answer.chunks is None or self._head_only or self._transport.is_closing():
            self._call_bytes = 0
            self._count_bytes()
        if self._transport.is_closing():
            return
        if answer.chunks is not None and self._head_only:
            self._write_head_of_stream(answer)
            self._end_stream()
            return
        if answer.chunks is not None:
            self._stream_task = asyncio.get_running_loop().create_task(self._stream(answer, answer.chunks))
            return
        self._write(answer)
        self._after_response()

    def _after_response(self) -> None:
        """Continue with the buffered requests, and close the connection if the client has no more."""
        self._busy = False
        if self._dispatching:
            return
        if self._buffer:
            if not self._at_eof:
                self._transport.resume_reading()
            self._dispatch_calls()
        # After the client's EOF, stay open only for a pending response, or for requests that wait until it reads.
        if self._at_eof and not self._busy and not (self._buffer and not self._may_write.is_set()):
            self.close()

    def _write(self, answer: Answer) -> None:
        head = (
            f"{_STATUS_LINES[answer.status]}Content-Length: {len(answer.body)}\r\n{self._headers(answer)}\r\n"
        )
        self._send(head.encode("latin-1") + (b"" if self._head_only else answer.body))
        self._head_only = False  # the next request may be rejected before its method is known
        if not self._keep_alive:
            self._transport.close()

    def _send(self, data: bytes) -> None:
        self._transport.write(data)
        if not self._may_write.is_set():  # the transport's buffer is above its high-water mark
            self._http1.note_unsent(self._transport, self._transport.get_write_buffer_size())

    def _headers(self, answer: Answer) -> str:
        if not answer.headers:
            return "Content-Type: application/json\r\n" + (
                "" if self._keep_alive else "Connection: close\r\n"
            )
        headers = answer.headers
        if not any(name == "Content-Type" for name, _ in headers):
            headers = (_JSON, *headers)
        if not self._keep_alive:
            headers = (*headers, ("Connection", "close"))
        return "".join(f"{name}: {value}\r\n" for name, value in headers)

    async def _stream(self, answer: Answer, chunks: AsyncIterator[bytes]) -> None:
        """Send chunks as they are produced, no faster than the client reads them."""
        # Without chunked encoding, the end of the connection marks the end of the body.
        self._keep_alive = self._keep_alive and self._chunked
        self._write_head_of_stream(answer)
        async for chunk in chunks:
            if chunk:
                self._send(b"%x\r\n%b\r\n" % (len(chunk), chunk) if self._chunked else chunk)
                await self._may_write.wait()
        self._stream_task = None
        self._call_bytes = 0
        self._count_bytes()
        if self._chunked:
            self._transport.write(b"0\r\n\r\n")
        self._end_stream()

    def _end_stream(self) -> None:
        if not self._keep_alive:
            self._transport.close()
        self._after_response()

    def _write_head_of_stream(self, answer: Answer) -> None:
        coding = "Transfer-Encoding: chunked\r\n" if self._chunked else ""
        head = f"{_STATUS_LINES[answer.status]}{coding}{self._headers(answer)}\r\n"
        self._transport.write(head.encode("latin-1"))


def _origin_form(target: str) -> str:
    """Strip the scheme and host from an absolute request target, as sent to proxies (RFC 9112, section 3.2.2).

    >>> _origin_form("http://n1:8001/v1/keys/a?b"), _origin_form("HTTPS://n1?b"), _origin_form("*")
    ('/v1/keys/a?b', '/?b', '*')
    """
    scheme, _, rest = target.partition("://")
    if scheme.lower() not in ("http", "https"):
        return target
    path_start = min((position for mark in "/?" if (position := rest.find(mark)) >= 0), default=len(rest))
    return rest[path_start:] if rest[path_start : path_start + 1] == "/" else "/" + rest[path_start:]


def _parse_headers(lines: list[str]) -> dict[str, str]:
    """Parse header lines into a dictionary.

    Ambiguous headers are rejected, so that this server and a proxy in front of it cannot disagree on the length of a
    request (RFC 9112, sections 5.1, 5.2 and 6.3).
    """
    if len(lines) > HEADERS_MAX:
        raise Refusal(413, f"the request has {len(lines)} headers; at most {HEADERS_MAX} are allowed")
    headers: dict[str, str] = {}
    for line in lines:
        name, colon, value = line.partition(":")
        if not colon or not name or " " in name or "\t" in name or _CONTROL_CHARACTER.search(line):
            raise Refusal(400, f"{line[:100]!r} is not a header")
        name = name.lower()
        if name in headers and name in ("content-length", "transfer-encoding", "host"):
            raise Refusal(400, f"{name} appears twice")
        headers[name] = value.strip()
    return headers


def _body_length(headers: dict[str, str]) -> int:
    if "transfer-encoding" in headers:
        raise Refusal(400, "a body needs Content-Length; chunked encoding is not supported")
    text = headers.get("content-length", "0")
    digits = text.lstrip("0") or "0"
    # The digits are counted first, because `int` rejects very long numbers.
    if not (text.isascii() and text.isdigit()) or len(digits) > 18 or int(digits) > BODY_BYTES_MAX:
        raise Refusal(413, f"a body of {text[:20]} bytes; at most {BODY_BYTES_MAX} are allowed")
    return int(digits)


def _is_keep_alive(version: str, connection: str) -> bool:
    """Whether a connection stays open after a request with this HTTP version and `Connection` header."""
    if not connection:
        return version != "HTTP/1.0"
    options = [option.strip() for option in connection.lower().split(",")]
    return "keep-alive" in options if version == "HTTP/1.0" else "close" not in options
