"""A NATS server for programs in the simulator: subjects with wildcards, queue groups, requests and headers.

There is no JetStream: who asks for it is told that nobody responds, as by a server that has it switched off.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
from collections.abc import Callable, Coroutine
from typing import Any

from splitbrain.harness.sim.world.host import Host

PORT = 4222
PAYLOAD_MAX = 1024 * 1024
NOBODY = b"NATS/1.0 503\r\n\r\n"


def nats(*, port: int = PORT) -> Callable[[Host], Coroutine[Any, Any, None]]:
    """Return a program for `Sim.node` that runs a NATS server without JetStream."""

    async def serve(host: Host) -> None:
        clients: dict[_Client, None] = {}  # in the order in which they came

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

        async with await asyncio.start_server(on_client, port=port) as listening:
            await listening.serve_forever()

    return serve


class _Subscription:
    def __init__(self, client: _Client, sid: bytes, subject: bytes, group: bytes | None) -> None:
        self.client = client
        self.sid = sid
        self.group = group
        self.left: int | None = None  # messages until it ends
        self._words = subject.split(b".")

    def takes(self, subject: bytes) -> bool:
        """Whether it is for this subject: `*` stands for a word, and `>` for all that follow."""
        words = subject.split(b".")
        if self._words[-1] == b">":
            wanted = self._words[:-1]
            return len(words) > len(wanted) and _fit(wanted, words)
        return len(words) == len(self._words) and _fit(self._words, words)


def _fit(wanted: list[bytes], words: list[bytes]) -> bool:
    return all(want in (b"*", word) for want, word in zip(wanted, words, strict=False))


class _Client:
    """One connection; messages go to the subscriptions of all."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, clients: dict[_Client, None]
    ) -> None:
        self.subscriptions: dict[bytes, _Subscription] = {}
        self._reader = reader
        self._writer = writer
        self._clients = clients
        self._options: dict[str, Any] = {}

    async def serve(self) -> None:
        """Until the client goes, or says what is no NATS."""
        while line := await self._reader.readline():
            name, *words = line.split(maxsplit=1)
            try:
                await self._run(name.upper(), words[0] if words else b"")
            except (ValueError, IndexError):
                self._writer.write(b"-ERR 'Unknown Protocol Operation'\r\n")
                return

    async def _run(self, name: bytes, rest: bytes) -> None:
        words = rest.split()
        if name == b"PING":
            self._writer.write(b"PONG\r\n")
            return
        if name == b"PONG":
            return
        if name == b"CONNECT":
            self._options = json.loads(rest)
        elif name == b"SUB":
            sid = words[-1]
            self.subscriptions[sid] = _Subscription(self, sid, words[0], words[1] if len(words) > 2 else None)
        elif name == b"UNSUB":
            self._unsubscribe(*words)
        elif name in (b"PUB", b"HPUB"):
            await self._publish(words, headers=int(words[-2]) if name == b"HPUB" else 0)
        else:
            raise ValueError(name)
        if self._options.get("verbose"):
            self._writer.write(b"+OK\r\n")

    def _unsubscribe(self, sid: bytes, after: bytes = b"0") -> None:
        found = self.subscriptions.get(sid)
        if found is not None and int(after):
            found.left = int(after)
        else:
            self.subscriptions.pop(sid, None)

    async def _publish(self, words: list[bytes], headers: int) -> None:
        size = int(words[-1])
        if not 0 <= headers <= size <= PAYLOAD_MAX:
            raise ValueError(size)
        data = (await self._reader.readexactly(size + 2))[:-2]
        subject, reply = words[0], words[1] if len(words) > (3 if headers else 2) else None
        takers = [
            one for client in self._clients for one in client.subscriptions.values() if one.takes(subject)
        ]
        if not self._options.get("echo", True):
            takers = [one for one in takers if one.client is not self]
        groups: dict[bytes, list[_Subscription]] = {}
        for one in takers:
            if one.group is not None:
                groups.setdefault(one.group, []).append(one)
        chosen = [one for one in takers if one.group is None] + [
            random.choice(group) for group in groups.values()
        ]
        for one in chosen:
            one.client.deliver(one, subject, reply, data, headers)
        if not chosen and reply is not None and self._options.get("no_responders"):
            for one in list(self.subscriptions.values()):
                if one.takes(reply):
                    self.deliver(one, reply, None, NOBODY, len(NOBODY))

    def deliver(
        self, to: _Subscription, subject: bytes, reply: bytes | None, data: bytes, headers: int
    ) -> None:
        """Send a message, of which so many bytes are headers."""
        to.left = to.left - 1 if to.left is not None else None
        if to.left == 0:
            del self.subscriptions[to.sid]
        head = [b"HMSG" if headers else b"MSG", subject, to.sid, *([reply] if reply else [])]
        head += [b"%d" % headers] if headers else []
        self._writer.write(b" ".join([*head, b"%d\r\n" % len(data)]) + data + b"\r\n")
