"""The HTTP API of a server, for clients and operators. `docs/raft-http.md` documents every endpoint.

    GET PUT POST DELETE  /v1/keys/{key}     read, set, compare and set, remove
    GET DELETE           /v1/keys?prefix=   the keys of a prefix, or from start= to end=
    POST                 /v1/txn            compare, then, else; or a list of reads, writes and appends
    GET                  /v1/watch?key=     a stream of changes, one JSON value per line
    GET POST DELETE      /v1/leases[/{id}]  list, grant, read, keep alive, revoke
    POST DELETE          /v1/sessions[/{id}]
    POST                 /v1/request        a whole `raft.api.Request`; 200 and the `Response`, whatever it is
    GET POST             /members           list, add, promote, remove
    POST                 /found             found a cluster (`raft.founding`)
    GET                  /backup            a consistent copy of the state (`raft.backups`)
    POST                 /transfer          transfer leadership
    GET                  /health /leader /status /metrics /v1/log /v1/digest

A server that is not the leader responds 307 with the leader's address, or 503 if it knows none. If proxying is enabled,
it forwards the request instead. 504 means that the write may or may not have taken effect. The headers `Client` and
`Seq` make a write safe to retry: with the same pair, it takes effect once.

A `Call` is an HTTP request and an `Answer` an HTTP response; `Request` and `Response` are those of `raft.api`.
The *node* (`raft.node`) is this server's Raft member, and the *store* its replicated state machine. A *watch* is a
request that waits for changes of keys; `watches.forget(reply)` cancels one.
"""

from __future__ import annotations

import asyncio
import itertools
import uuid
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from typing import TYPE_CHECKING, Any

import msgspec

from splitbrain.raft import backups, limits, logs, metrics
from splitbrain.raft.api import (
    Command,
    Compacted,
    Done,
    Get,
    NotLeader,
    Reply,
    Request,
    Response,
    Unknown,
    Watch,
)
from splitbrain.raft.browsers import reject_web_page
from splitbrain.raft.founding import FoundingEndpoints
from splitbrain.raft.http1 import Answer, Call, Http1, Refusal, Respond
from splitbrain.raft.http_admin import Admin
from splitbrain.raft.http_calls import (
    WATCH_WAIT_MS_MAX,
    answer_of,
    command_of,
    encode,
    error,
    reject_deep_json,
    watch_of,
)
from splitbrain.raft.proxy import FORWARDED, Proxy
from splitbrain.raft.redirects import redirect
from splitbrain.raft.security import token_matches

if TYPE_CHECKING:
    from splitbrain.raft.server import Server

_WATCH_WAIT_MS = 10_000  # an idle stream sends an empty list of events this often
_ANONYMOUS_CLIENTS = 64  # client names that the requests without a `Client` header share
_BACKUP_STEP_BYTES = 256 << 10
_BACKUP_PAUSE_S = 0.001  # between two steps, so that other events come first
_OPEN_PATHS = ("/health", "/leader")  # for probes, which have no token
_decode_request = msgspec.json.Decoder(Request).decode


class _PendingRequest:
    """A request that the node has not answered yet."""

    __slots__ = ("deadline_s", "reply")

    def __init__(self, reply: Reply, deadline_s: float) -> None:
        self.reply: Reply | None = reply  # None once the request is answered
        self.deadline_s = deadline_s


class HttpFront:
    """The HTTP front end of one server: it authorizes and routes requests, and enforces their timeout."""

    def __init__(self, server: Server) -> None:
        settings = server.settings
        self._server = server
        self._loop = asyncio.get_running_loop()
        self.http1 = Http1(
            self.handle, lambda refusal: error(refusal.status, str(refusal)), server.connections_max
        )
        self._traffic = metrics.Traffic()
        self._proxy = Proxy(settings.name, server.tls.dial_clients, settings.request_timeout_ms / 1000)
        self._timeout_s = settings.request_timeout_ms / 1000
        # A request without a `Client` header is never retried. It gets one of a few client names with this prefix, so
        # that such requests do not fill the store's table of sessions, which has one entry for each client name.
        self._anonymous_prefix = f"anonymous-{uuid.uuid4().hex}"
        self._anonymous_seqs = itertools.count(1)
        self._pending: deque[_PendingRequest] = deque()  # in the order of their deadlines
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._routes: dict[tuple[str, str], Callable[[Call], Answer]] = {
            **Admin(server).routes,
            **FoundingEndpoints(server).routes,
            ("GET", "/metrics"): self._on_metrics,
        }

    def close(self) -> None:
        """Close all connections, and cancel the forwarded requests."""
        self.http1.close()
        self._proxy.close()
        for task in self._tasks:
            task.cancel()
        if self._timer is not None:
            self._timer.cancel()

    def handle(self, call: Call, respond: Respond) -> Callable[[], None] | None:
        """Respond to one request, now or later. Return a callback to run if the client disconnects first, or None."""
        try:
            self._authorize(call)
            reject_deep_json(call.body)
            if (call.method, call.path) == ("POST", "/v1/request"):
                return self._on_request(call, respond)
            if (call.method, call.path) == ("GET", "/v1/watch"):
                return self._on_watch(call, respond)
            # Keys, transactions, leases and sessions are commands for the node; the other paths are for operators.
            if (command := command_of(call)) is not None:
                self._on_command(call, command, respond)
            elif (call.method, call.path.removeprefix("/v1")) == ("GET", "/backup"):
                self._on_backup(call, respond)
            else:
                respond(self._route(call))
        except Refusal as refusal:
            headers = (("WWW-Authenticate", "Bearer"),) if refusal.status == 401 else ()
            respond(Answer(refusal.status, error(refusal.status, str(refusal)).body, headers))
        except (msgspec.DecodeError, UnicodeDecodeError, ValueError) as cause:
            respond(error(400, f"invalid request: {cause}"))
        except Exception as cause:  # noqa: BLE001 - report it to the client, and keep the connection
            reason = f"{type(cause).__name__}: {cause}"
            logs.log.error("a call failed", exc_info=cause, extra={"fields": {"path": call.path}})
            respond(error(500, f"internal server error: {reason}"))
        return None

    def _authorize(self, call: Call) -> None:
        settings = self._server.settings
        if settings.token and token_matches(settings.token, call.headers.get("authorization", "")):
            return
        if settings.token and call.path not in _OPEN_PATHS:
            raise Refusal(401, "this needs the header Authorization: Bearer and the token of this cluster")
        reject_web_page(call.headers, settings)

    def _route(self, call: Call) -> Answer:
        """Answer a request that is no command of the store. These paths, except /v1/log, work with and without /v1."""
        path = call.path if call.path.startswith("/v1/log") else call.path.removeprefix("/v1")
        handler = self._routes.get((call.method, path))
        if handler is None:
            known = path in ("/request", "/watch", "/backup") or any(
                path == other for _, other in self._routes
            )
            raise Refusal(405 if known else 404, f"there is no {call.method} {call.path}")
        return handler(call)

    def _on_metrics(self, _call: Call) -> Answer:
        text = metrics.text(self._server, self._traffic, len(self.http1.connections))
        return Answer(200, text.encode(), (("Content-Type", "text/plain; version=0.0.4; charset=utf-8"),))

    def _on_backup(self, call: Call, respond: Respond) -> None:
        """Stream the state as of a linearizable read, which has every write that was acknowledged before."""

        def reply(response: Response) -> None:
            if isinstance(response, Done):
                parts = backups.encoded(self._server.node.machine.pieces(_BACKUP_STEP_BYTES))
                respond(Answer(200, b"", (("Content-Type", "application/octet-stream"),), _in_steps(parts)))
            elif isinstance(response, NotLeader):
                respond(redirect(self._server, response.leader, call))
            else:
                respond(answer_of(Get, "", response))

        self._submit(Request(self._anonymous_prefix, 0, Get("backup")), reply)

    # -- requests ----------------------------------------------------------------------------------

    def _on_request(self, call: Call, respond: Respond) -> Callable[[], None] | None:
        """Serve /v1/request. For a watch, return the callback that cancels it if the client disconnects."""

        def reply(response: Response) -> None:
            if isinstance(response, NotLeader) and self._should_forward(call):
                self._forward(response.leader, call, respond)
            else:
                respond(Answer(200, encode(response)))

        request = _decode_request(call.body)
        if isinstance(request.command, Watch):
            wait_ms = min(request.command.wait_ms, WATCH_WAIT_MS_MAX)
            request = Request(
                request.client, request.seq, msgspec.structs.replace(request.command, wait_ms=wait_ms)
            )
        self._submit(request, reply)
        return (
            (lambda: self._server.node.watches.forget(reply)) if isinstance(request.command, Watch) else None
        )

    def _on_command(self, call: Call, command: Command, respond: Respond) -> None:
        kind, key = type(command), command.key if isinstance(command, Get) else ""

        def reply(response: Response) -> None:
            if not isinstance(response, NotLeader):
                respond(answer_of(kind, key, response))
            elif self._should_forward(call):
                self._forward(response.leader, call, respond)
            else:
                respond(redirect(self._server, response.leader, call))

        self._submit(self._request(call, command), reply)

    def _request(self, call: Call, command: Command) -> Request:
        """Attach the client name and sequence number from the headers to a command, or anonymous ones."""
        client, seq = call.headers.get("client"), call.headers.get("seq", "")
        if client is None:
            number = next(self._anonymous_seqs)
            return Request(f"{self._anonymous_prefix}-{number % _ANONYMOUS_CLIENTS}", number, command)
        # Up to 18 digits always fit into 64 bits.
        if not (seq.isascii() and seq.isdigit()) or len(seq) > 18:
            raise Refusal(
                400, f"Seq is {seq[:30]!r}; with Client it must be a number that increases with every request"
            )
        return Request(client, int(seq), command)

    def _submit(self, request: Request, reply: Reply) -> None:
        """Submit a request to the node, and reply with its response, or with Unknown after the timeout."""
        if (reason := limits.oversized(request)) is not None:
            raise Refusal(413, reason)
        loop, timeout_s = self._loop, self._timeout_s
        if isinstance(request.command, Watch):  # a watch has its own timeout
            self._server.node.on_request(request, reply)
            return
        pending = _PendingRequest(reply, loop.time() + timeout_s)
        queue = self._pending
        while queue and queue[0].reply is None:
            queue.popleft()
        queue.append(pending)
        if self._timer is None:
            self._timer = loop.call_later(timeout_s, self._time_out_requests)
        self._server.node.on_request(request, lambda response: self._reply(pending, response))

    def _reply(self, pending: _PendingRequest, response: Response) -> None:
        reply, pending.reply = pending.reply, None
        if reply is not None:
            # The request arrived one timeout before its deadline.
            took_s = self._loop.time() - pending.deadline_s + self._timeout_s
            self._traffic.add(type(response).__name__, took_s)
            reply(response)

    def _time_out_requests(self) -> None:
        """Time out the overdue requests. One timer serves them all, because they all have the same timeout."""
        self._timer = None
        loop, queue = self._loop, self._pending
        while queue and (queue[0].reply is None or queue[0].deadline_s <= loop.time()):
            self._reply(queue.popleft(), Unknown("no answer within the server's time limit"))
        if queue:
            self._timer = loop.call_later(queue[0].deadline_s - loop.time(), self._time_out_requests)

    # -- forwarding to the leader ------------------------------------------------------------------

    def _should_forward(self, call: Call) -> bool:
        header = call.headers.get("proxy")
        wanted = self._server.settings.proxy if header is None else header.lower() in ("1", "true", "yes")
        # A request that another server has forwarded is never forwarded again, which prevents loops.
        return wanted and FORWARDED not in call.headers

    def _forward(self, leader: str | None, call: Call, respond: Respond) -> None:
        member = self._server.member(leader)
        if member is None or leader == self._server.settings.name:
            respond(error(503, "this server is not the leader, and no leader is known"))
            return

        async def forward() -> None:
            respond(await self._proxy.forward(member.clients, call))

        self._track_task(asyncio.get_running_loop().create_task(forward()))

    def _track_task(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # -- watches -----------------------------------------------------------------------------------

    def _on_watch(self, call: Call, respond: Respond) -> Callable[[], None] | None:
        """Send one response if the request gives `wait_ms`, and otherwise a stream."""
        watch = watch_of(call)
        if watch.wait_ms:

            def reply(response: Response) -> None:
                respond(answer_of(Watch, "", response))

            self._submit(self._watch_request(watch), reply)
            return lambda: self._server.node.watches.forget(reply)
        content = ("Content-Type", "application/x-ndjson")
        respond(Answer(200, b"", (content, ("Cache-Control", "no-store")), self._stream_changes(watch)))
        return None  # the stream ends with its connection

    async def _stream_changes(self, watch: Watch) -> AsyncIterator[bytes]:
        after = watch.after
        if after is None:  # start at the current revision, and report that at once
            after = self._server.node.machine.keys.revision
            yield _json_line({"revision": after, "events": []})
        while True:
            response = await self._next_changes(
                Watch(watch.key, watch.end, after, _WATCH_WAIT_MS, watch.limit)
            )
            match response:
                case Done(value):
                    after = value["revision"]
                    yield _json_line(value)
                case Compacted(revision):
                    yield _json_line({"compacted": revision})
                    return
                case _:
                    yield _json_line({"error": getattr(response, "reason", "the server stops")})
                    return

    async def _next_changes(self, watch: Watch) -> Response:
        future: asyncio.Future[Response] = asyncio.get_running_loop().create_future()

        def reply(response: Response) -> None:
            if not future.done():
                future.set_result(response)

        self._submit(self._watch_request(watch), reply)
        try:
            return await future
        finally:
            self._server.node.watches.forget(reply)

    def _watch_request(self, watch: Watch) -> Request:
        return Request(self._anonymous_prefix, 0, watch)


async def _in_steps(parts: Iterator[bytes]) -> AsyncIterator[bytes]:
    for part in parts:
        yield part
        await asyncio.sleep(_BACKUP_PAUSE_S)


def _json_line(value: Any) -> bytes:
    return encode(value) + b"\n"
