"""An HTTP service for programs in the simulator: answers that a test writes down, or functions that make them."""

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

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.world.host import Host

PORT = 80
ESCAPED_SLASH = "\ud800"  # a lone surrogate, which no decoded path contains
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


Answer = Any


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
    known = [(_pattern(route), answer) for route, answer in routes.items()]

    async def serve(_host: Host) -> None:
        async def on_client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                    while await _exchange(reader, writer, known):
                        pass
            finally:  # also where a function of the test raises
                writer.close()

        async with await asyncio.start_server(on_client, port=port) as listening:
            await listening.serve_forever()

    return serve


def _pattern(route: str) -> re.Pattern[str]:
    method, _, path = route.partition(" ")
    if not (method.isupper() and path.startswith("/")):
        raise ConfigError(f"the route {route!r} has no method and path; write it as 'GET /users/{{name}}'")
    parts = re.split(r"\{(\w+)\}", path)
    named = (f"(?P<{part}>[^/]+)" if place % 2 else re.escape(part) for place, part in enumerate(parts))
    return re.compile(f"{method} {''.join(named)}")


async def _exchange(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, known: list[tuple[re.Pattern[str], Answer]]
) -> bool:
    """One request and its answer; whether more may follow."""
    try:
        line = (await reader.readline()).decode("latin-1").split()
        if not line:
            return False
        method, target, version = line
        headers = await _headers(reader)
        if version != "HTTP/1.0" and headers.get("expect", "").lower() == "100-continue":
            writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        body = await _body(reader, headers)
    except ValueError:
        _write(writer, HTTPStatus.BAD_REQUEST, "malformed HTTP request", keep=False)
        return False
    url = urlsplit(target)
    # An escaped slash is part of its segment.
    path = "/".join(unquote(segment).replace("/", ESCAPED_SLASH) for segment in url.path.split("/"))
    candidates = [f"{name} {path}" for name in ((method, "GET") if method == "HEAD" else (method,))]
    status: int = HTTPStatus.NOT_FOUND
    answer: Answer = f"there is no route {method} {unquote(url.path)}"
    for asked, (pattern, found) in itertools.product(candidates, known):
        if match := pattern.fullmatch(asked):
            query = dict(parse_qsl(url.query, keep_blank_values=True))
            parts = {name: part.replace(ESCAPED_SLASH, "/") for name, part in match.groupdict().items()}
            request = Request(method, unquote(url.path), query, headers, body, parts)
            status, answer = await _answer(found, request)
            break
    keep = version != "HTTP/1.0" and "close" not in headers.get("connection", "").lower()
    _write(writer, status, answer, keep=keep, has_body=method != "HEAD")
    await writer.drain()
    return keep


async def _headers(reader: asyncio.StreamReader) -> dict[str, str]:
    found: dict[str, str] = {}
    count = 0
    while line := (await reader.readline()).decode("latin-1").strip():
        name, colon, value = line.partition(":")
        if not colon or (count := count + 1) > HEADERS_MAX:
            raise ValueError(line)
        name = name.strip().lower()
        found[name] = f"{found[name]}, {value.strip()}" if name in found else value.strip()
    return found


async def _body(reader: asyncio.StreamReader, headers: Mapping[str, str]) -> bytes:
    if headers.get("transfer-encoding", "").lower() != "chunked":
        return await reader.readexactly(_size(headers.get("content-length", "0"), 10))
    parts = []
    while size := _size((await reader.readline()).split(b";")[0].decode("latin-1"), 16):
        parts.append((await reader.readexactly(size + 2))[:-2])
        if sum(map(len, parts)) > BODY_MAX:
            raise ValueError(size)
    await _headers(reader)  # trailers
    return b"".join(parts)


def _size(text: str, base: int) -> int:
    size = int(text, base)
    if not 0 <= size <= BODY_MAX:
        raise ValueError(text)
    return size


async def _answer(found: Answer, request: Request) -> tuple[int, Any]:
    if callable(found):
        found = found(request)
        found = await found if inspect.isawaitable(found) else found
    if isinstance(found, tuple) and len(found) == 2 and isinstance(found[0], int):
        return found
    return HTTPStatus.OK, found


def _write(
    writer: asyncio.StreamWriter, status: int, answer: Any, *, keep: bool, has_body: bool = True
) -> None:
    if status in BODILESS:  # the next answer would be taken for a body
        writer.write(f"HTTP/1.1 {int(status)} {HTTPStatus(status).phrase}\r\n\r\n".encode())
        return
    if isinstance(answer, bytes):
        kind, body = "application/octet-stream", answer
    elif isinstance(answer, str):
        kind, body = "text/plain; charset=utf-8", answer.encode()
    else:
        kind, body = "application/json", json.dumps(answer).encode()
    phrase = HTTPStatus(status).phrase if status in HTTPStatus._value2member_map_ else "Other"
    head = [f"HTTP/1.1 {int(status)} {phrase}", f"Content-Type: {kind}", f"Content-Length: {len(body)}"]
    head += [] if keep else ["Connection: close"]
    writer.write("\r\n".join([*head, "", ""]).encode() + (body if has_body else b""))
