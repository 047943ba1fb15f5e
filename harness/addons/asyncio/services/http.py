"""A fake HTTP/1.1 server for programs in the simulator. A route has a fixed response, or a function that makes one."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import json
import re
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from splitbrain.harness.addons.asyncio.sim.world.host import Host
from splitbrain.harness.errors import ConfigError

PORT = 80
# Stands for %2F while routes are matched. It is a lone surrogate, which no decoded path contains.
ESCAPED_SLASH = "\ud800"
BODY_MAX = 64 * 1024 * 1024
HEADERS_MAX = 200
BODILESS = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request received by the `http` service.

    Attributes:
        query: the query parameters, by name.
        headers: the headers, by lowercase name.
        parts: the path parameters of the route: `parts["name"]` for ``/users/{name}``.
    """

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes
    parts: Mapping[str, str]

    def json(self) -> Any:
        """Return the body, parsed as JSON."""
        return json.loads(self.body)


Answer = Any  # the response of a route; `http` lists its forms


def http(routes: Mapping[str, Answer], *, port: int = PORT) -> Callable[[Host], Coroutine[Any, Any, None]]:
    """Return a program for `Sim.node` that serves these HTTP routes.

    Args:
        routes: a mapping from method and path, such as ``"GET /users/{name}"``, to a response. A response is a body
            (bytes, a string or a JSON value), a status and a body, such as ``(503, "busy")``, or a function that takes
            the `Request` and returns one of these.
        port: the port to listen on.

    Raises:
        ConfigError: a route does not consist of a method and a path.
    """
    compiled_routes = [(_pattern(route), answer) for route, answer in routes.items()]

    async def serve(_host: Host) -> None:
        async def on_client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                    while await _serve_request(reader, writer, compiled_routes):
                        pass
            finally:  # also if a route's function raises
                writer.close()

        async with await asyncio.start_server(on_client, port=port) as server:
            await server.serve_forever()

    return serve


def _pattern(route: str) -> re.Pattern[str]:
    """Compile a route such as ``GET /users/{name}`` to a pattern with one named group per path parameter."""
    method, _, path = route.partition(" ")
    if not (method.isupper() and path.startswith("/")):
        raise ConfigError(f"the route {route!r} has no method and path; write it as 'GET /users/{{name}}'")
    parts = re.split(r"\{(\w+)\}", path)  # literal text at even indexes, the names of parameters at odd ones
    pieces = (f"(?P<{part}>[^/]+)" if index % 2 else re.escape(part) for index, part in enumerate(parts))
    return re.compile(f"{method} {''.join(pieces)}")


async def _serve_request(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    compiled_routes: list[tuple[re.Pattern[str], Answer]],
) -> bool:
    """Read one request and write its response. Return whether the connection stays open."""
    try:
        request_line = (await reader.readline()).decode("latin-1").split()
        if not request_line:
            return False
        method, target, version = request_line
        headers = await _read_headers(reader)
        if version != "HTTP/1.0" and headers.get("expect", "").lower() == "100-continue":
            writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        body = await _read_body(reader, headers)
    except ValueError:
        _write_response(writer, HTTPStatus.BAD_REQUEST, "malformed HTTP request", keep_alive=False)
        return False
    url = urlsplit(target)
    # An escaped slash is part of its segment.
    path = "/".join(unquote(segment).replace("/", ESCAPED_SLASH) for segment in url.path.split("/"))
    # A HEAD request without a route of its own uses the route for GET.
    candidates = [f"{name} {path}" for name in ((method, "GET") if method == "HEAD" else (method,))]
    status: int = HTTPStatus.NOT_FOUND
    content: Answer = f"there is no route {method} {unquote(url.path)}"
    for candidate, (pattern, route_answer) in itertools.product(candidates, compiled_routes):
        if match := pattern.fullmatch(candidate):
            query = dict(parse_qsl(url.query, keep_blank_values=True))
            parts = {name: part.replace(ESCAPED_SLASH, "/") for name, part in match.groupdict().items()}
            request = Request(method, unquote(url.path), query, headers, body, parts)
            status, content = await _resolve_response(route_answer, request)
            break
    keep_alive = version != "HTTP/1.0" and "close" not in headers.get("connection", "").lower()
    _write_response(writer, status, content, keep_alive=keep_alive, has_body=method != "HEAD")
    await writer.drain()
    return keep_alive


async def _read_headers(reader: asyncio.StreamReader) -> dict[str, str]:
    """Read headers up to an empty line, joining repeated ones. Raise `ValueError` if they are malformed or too many."""
    headers: dict[str, str] = {}
    count = 0
    while line := (await reader.readline()).decode("latin-1").strip():
        name, colon, value = line.partition(":")
        if not colon or (count := count + 1) > HEADERS_MAX:
            raise ValueError(line)
        name = name.strip().lower()
        headers[name] = f"{headers[name]}, {value.strip()}" if name in headers else value.strip()
    return headers


async def _read_body(reader: asyncio.StreamReader, headers: Mapping[str, str]) -> bytes:
    if headers.get("transfer-encoding", "").lower() != "chunked":
        return await reader.readexactly(_parse_size(headers.get("content-length", "0"), 10))
    chunks = []
    while size := _parse_size((await reader.readline()).split(b";")[0].decode("latin-1"), 16):
        chunks.append((await reader.readexactly(size + 2))[:-2])  # without the CRLF after the chunk
        if sum(map(len, chunks)) > BODY_MAX:
            raise ValueError(size)
    await _read_headers(reader)  # trailers
    return b"".join(chunks)


def _parse_size(text: str, base: int) -> int:
    size = int(text, base)
    if not 0 <= size <= BODY_MAX:
        raise ValueError(text)
    return size


async def _resolve_response(answer: Answer, request: Request) -> tuple[int, Any]:
    """Return the status and body of a route's response, calling it first if it is a function."""
    if callable(answer):
        answer = answer(request)
        answer = await answer if inspect.isawaitable(answer) else answer
    if isinstance(answer, tuple) and len(answer) == 2 and isinstance(answer[0], int):
        return answer
    return HTTPStatus.OK, answer


def _write_response(
    writer: asyncio.StreamWriter, status: int, content: Any, *, keep_alive: bool, has_body: bool = True
) -> None:
    """Write a response whose body is `content`, with a fitting content type. `has_body` is False for a HEAD request."""
    if status in BODILESS:  # the client expects no body, and would take one for the next response
        writer.write(f"HTTP/1.1 {int(status)} {HTTPStatus(status).phrase}\r\n\r\n".encode())
        return
    if isinstance(content, bytes):
        content_type, body = "application/octet-stream", content
    elif isinstance(content, str):
        content_type, body = "text/plain; charset=utf-8", content.encode()
    else:
        content_type, body = "application/json", json.dumps(content).encode()
    is_standard_status = status in HTTPStatus._value2member_map_
    phrase = HTTPStatus(status).phrase if is_standard_status else "Other"
    head = [
        f"HTTP/1.1 {int(status)} {phrase}",
        f"Content-Type: {content_type}",
        f"Content-Length: {len(body)}",
    ]
    head += [] if keep_alive else ["Connection: close"]
    writer.write("\r\n".join([*head, "", ""]).encode() + (body if has_body else b""))
