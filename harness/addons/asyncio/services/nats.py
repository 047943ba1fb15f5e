"""A fake NATS server for programs in the simulator: subjects with wildcards, queue groups, requests and headers.

A client sends lines of text; a payload follows the line that gives its size. Brackets mark optional arguments:

    SUB subject [queue-group] sid               subscribe; `sid` is the client's ID for the subscription
    UNSUB sid [count]                           unsubscribe, now or after `count` messages in total
    PUB subject [reply-to] size                 publish
    HPUB subject [reply-to] header-size size    publish with headers, which are the start of the payload

JetStream requests get the status "no responders", as from a real server with JetStream turned off.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
from collections.abc import Callable, Coroutine
from typing import Any

from splitbrain.harness.addons.asyncio.sim.world.host import Host

PORT = 4222
PAYLOAD_MAX = 1024 * 1024
NO_RESPONDERS = b"NATS/1.0 503\r\n\r\n"


def nats(*, port: int = PORT) -> Callable[[Host], Coroutine[Any, Any, None]]:
    """Return a program for `Sim.node` that runs a NATS server without JetStream."""

    async def serve(host: Host) -> None:
        clients: dict[_Client, None] = {}  # an ordered set, so that delivery is deterministic

        async def on_client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            client = _Client(reader, writer, clients)
            clients[client] = None
            info = {
                "server_id": host.name, "server_name": host.name, "version": "2.10.0", "proto": 1, "headers": True,
                "host": host.address, "port": port, "max_payload": PAYLOAD_MAX, "client_id": len(clients),
            }  # fmt: skip
            writer.write(f"INFO {json.dumps(info)}\r\n".encode())
            try:
                with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                    await client.serve()
            finally:
                del clients[client]
                writer.close()

        async with await asyncio.start_server(on_client, port=port) as server:
            await server.serve_forever()

    return serve


class _Subscription:
    """A client's subscription: `sid` is the client's ID for it, and `group` its queue group, if any."""

    def __init__(self, client: _Client, sid: bytes, subject: bytes, group: bytes | None) -> None:
        self.client = client
        self.sid = sid
        self.group = group
        self.delivered = 0
        self.messages_max: int | None = None  # after so many messages in total, it ends by itself
        self._words = subject.split(b".")

    def matches(self, subject: bytes) -> bool:
        """Whether a subject matches: `*` stands for one word, and a final `>` for one or more."""
        words = subject.split(b".")
        if self._words[-1] == b">":
            wanted = self._words[:-1]
            return len(words) > len(wanted) and _words_match(wanted, words)
        return len(words) == len(self._words) and _words_match(self._words, words)


def _words_match(wanted: list[bytes], words: list[bytes]) -> bool:
    return all(want in (b"*", word) for want, word in zip(wanted, words, strict=False))


class _Client:
    """The server's side of one client connection. `clients` holds all connections, for routing messages."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, clients: dict[_Client, None]
    ) -> None:
        self.subscriptions: dict[bytes, _Subscription] = {}
        self._reader = reader
        self._writer = writer
        self._clients = clients
        self._options: dict[str, Any] = {}  # from the client's CONNECT

    async def serve(self) -> None:
        """Handle commands until the client disconnects or violates the protocol."""
        while line := await self._reader.readline():
            name, *words = line.split(maxsplit=1)
            try:
                await self._handle_command(name.upper(), words[0] if words else b"")
            except (ValueError, IndexError):
                self._writer.write(b"-ERR 'Unknown Protocol Operation'\r\n")
                return

    async def _handle_command(self, name: bytes, rest: bytes) -> None:
        arguments = rest.split()
        if name == b"PING":
            self._writer.write(b"PONG\r\n")
            return
        if name == b"PONG":
            return
        if name == b"CONNECT":
            self._options = json.loads(rest)
        elif name == b"SUB":
            subject, sid = arguments[0], arguments[-1]
            group = arguments[1] if len(arguments) > 2 else None
            self.subscriptions[sid] = _Subscription(self, sid, subject, group)
        elif name == b"UNSUB":
            self._unsubscribe(*arguments)
        elif name in (b"PUB", b"HPUB"):
            await self._publish(arguments, header_size=int(arguments[-2]) if name == b"HPUB" else 0)
        else:
            raise ValueError(name)
        if self._options.get("verbose"):
            self._writer.write(b"+OK\r\n")

    def _unsubscribe(self, sid: bytes, total: bytes = b"0") -> None:
        """End a subscription once it has received `total` messages, which may be at once."""
        subscription = self.subscriptions.get(sid)
        if subscription is not None and int(total) > subscription.delivered:
            subscription.messages_max = int(total)
        else:
            self.subscriptions.pop(sid, None)

    async def _publish(self, arguments: list[bytes], header_size: int) -> None:
        """Read the payload of a PUB or HPUB; deliver it to all plain subscribers and one member per queue group."""
        size = int(arguments[-1])
        if not 0 <= header_size <= size <= PAYLOAD_MAX:
            raise ValueError(size)
        data = (await self._reader.readexactly(size + 2))[:-2]  # without the final CRLF
        required_arguments = 3 if header_size else 2  # all but the optional reply-to
        subject = arguments[0]
        reply = arguments[1] if len(arguments) > required_arguments else None

        wants_own_messages = self._options.get("echo", True)
        receivers = []
        queue_groups: dict[bytes, list[_Subscription]] = {}
        for client in self._clients:
            if client is self and not wants_own_messages:
                continue
            for subscription in client.subscriptions.values():
                if not subscription.matches(subject):
                    continue
                if subscription.group is None:
                    receivers.append(subscription)
                else:
                    queue_groups.setdefault(subscription.group, []).append(subscription)
        for members in queue_groups.values():
            receivers.append(random.choice(members))
        for subscription in receivers:
            subscription.client.deliver(subscription, subject, reply, data, header_size)

        # Answer a request that no subscriber receives with a status message, if the client has asked for that.
        if not receivers and reply is not None and self._options.get("no_responders"):
            for subscription in list(self.subscriptions.values()):
                if subscription.matches(reply):
                    self.deliver(subscription, reply, None, NO_RESPONDERS, len(NO_RESPONDERS))

    def deliver(
        self, subscription: _Subscription, subject: bytes, reply: bytes | None, data: bytes, header_size: int
    ) -> None:
        """Send a message to this client. The first `header_size` bytes of `data` are its headers."""
        subscription.delivered += 1
        if subscription.delivered == subscription.messages_max:
            del self.subscriptions[subscription.sid]
        head = [b"HMSG" if header_size else b"MSG", subject, subscription.sid, *([reply] if reply else [])]
        head += [b"%d" % header_size] if header_size else []
        self._writer.write(b" ".join([*head, b"%d\r\n" % len(data)]) + data + b"\r\n")
