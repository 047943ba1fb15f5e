"""Forwarding of a client's HTTP request to the leader, for clients that cannot follow a redirect.

A `Call` is an HTTP request, and an `Answer` is an HTTP response.

Rules of this module
    1. A request is sent once. If no connection could be made, nothing was sent, and the response is 503. After any
       later failure the request may have taken effect, and the response is 504.
    2. A forwarded request is not forwarded again. Otherwise it would loop between two servers that each believe the
       other to be the leader.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import NamedTuple

from splitbrain.raft.http1 import RESPONSES_BYTES_MAX, Answer, Call
from splitbrain.raft.http_calls import error
from splitbrain.raft.settings import Address

_IDLE_MAX = 64  # pooled connections to one server
_HOP_BY_HOP = ("connection", "content-length", "expect", "host", "keep-alive", "transfer-encoding")
FORWARDED = "raft-forwarded-by"  # the header that marks a forwarded request


class _Connection(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class Proxy:
    """An HTTP client for the other servers, with a pool of idle connections to each."""

    def __init__(self, name: str, tls: ssl.SSLContext | None, timeout_s: float) -> None:
        self._name = name
        self._tls = tls
        self._timeout_s = timeout_s
        self._idle: dict[Address, list[_Connection]] = {}
        self._receiving_bytes = 0  # of all responses that are being read

    def close(self) -> None:
        """Close the idle connections."""
        for pool in self._idle.values():
            for connection in pool:
                connection.writer.transport.abort()
        self._idle.clear()

    async def forward(self, address: Address, call: Call) -> Answer:
        """Send a request to the server at this address, and return its response, or 503 or 504 on failure."""
        try:
            async with asyncio.timeout(self._timeout_s):
                connection = await self._connect(address)
        except (OSError, TimeoutError) as cause:
            return error(503, f"the leader cannot be reached: {str(cause) or 'no connection in time'}")
        answer = None
        try:
            async with asyncio.timeout(self._timeout_s):
                answer, reusable = await self._exchange(connection, self._head(address, call) + call.body)
        except (OSError, EOFError, ValueError, TimeoutError, asyncio.LimitOverrunError) as cause:
            return error(504, f"the leader did not answer: {str(cause) or 'not in time'}")
        finally:
            # The exchange failed or was cancelled, so the connection is in an unknown state.
            if answer is None:
                connection.writer.transport.abort()
        pool = self._idle.setdefault(address, [])
        if reusable and len(pool) < _IDLE_MAX:
            pool.append(connection)
        else:
            connection.writer.close()
        return answer

    async def _connect(self, address: Address) -> _Connection:
        pool = self._idle.get(address, [])
        while pool:
            connection = pool.pop()
            if not (connection.reader.at_eof() or connection.writer.is_closing()):
                return connection
            connection.writer.close()
        return _Connection(*await asyncio.open_connection(address.host, address.port, ssl=self._tls))

    def _head(self, address: Address, call: Call) -> bytes:
        headers = [(name, value) for name, value in call.headers.items() if name not in _HOP_BY_HOP]
        headers += [("host", f"{address.host}:{address.port}"), (FORWARDED, self._name)]
        headers.append(("content-length", str(len(call.body))))
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers)
        target = f"{call.path}?{call.query}" if call.query else call.path
        return f"{call.method} {target} HTTP/1.1\r\n{lines}\r\n".encode("latin-1")

    async def _exchange(self, connection: _Connection, request_bytes: bytes) -> tuple[Answer, bool]:
        """Send a request; return the response, and whether the connection may be reused."""
        connection.writer.write(request_bytes)
        head = (await connection.reader.readuntil(b"\r\n\r\n")).decode("latin-1")
        status_line, *lines = head.split("\r\n")
        headers = {}
        for line in lines:
            name, _, value = line.partition(":")
            headers[name.strip().lower()] = value.strip()
        # Reject a response without a length (-1), or one that exceeds the budget that all responses being read share.
        length = int(headers["content-length"]) if "content-length" in headers else -1
        if not 0 <= length <= RESPONSES_BYTES_MAX - self._receiving_bytes:
            raise ValueError("the answer is not of a length that can be passed on now")
        self._receiving_bytes += length
        try:
            body = await connection.reader.readexactly(length)
        finally:
            self._receiving_bytes -= length
        kept_headers = [
            (name, headers[name.lower()]) for name in ("Location", "Content-Type") if name.lower() in headers
        ]
        return Answer(int(status_line.split(" ")[1]), body, tuple(kept_headers)), headers.get(
            "connection"
        ) != "close"
