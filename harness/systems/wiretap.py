"""A proxy between a driver and a node, which can keep an answer back: so it shows what a driver does by itself.

It listens on loopback, in the process of the clients, and passes bytes on. When it is `armed`, the answer to the
next request is swallowed and its connection cut, once: the node has done what it was asked, and the driver cannot know.
It can also leave that connection open and silent, which is how a delayed answer looks until the driver times out.

Drivers of Python are led to it wherever they learned the address of the node, as from a sentinel or from another node:
while it is open, `socket.connect` goes to the proxy instead. Drivers that are libraries of C must be given `ADDRESS`.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Any

ADDRESS = "127.7.7.7"
PART_BYTES = 1 << 16
Ends = tuple[asyncio.StreamWriter, asyncio.StreamWriter]  # of the driver and of the node


class _Direct(socket.socket):
    """Goes where it is told; what `Wiretap` puts in front of `socket.socket` is not asked."""

    def connect(self, address: Any) -> None:
        super(socket.socket, self).connect(address)


class Wiretap:
    """See the module.

    Attributes:
        passed: bytes that drivers have sent through it.
        cut: answers that were swallowed.
    """

    def __init__(self) -> None:
        self.passed = 0
        self.cut = 0
        self._armed = self._stalls = False
        self._asked: set[Ends] = set()  # connections with a request since then
        self._server: asyncio.Server | None = None

    async def open(self, address: str, port: int) -> None:
        """Listen on the same port as the node at that address."""

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await self._connect(reader, writer, address, port)

        self._server = await asyncio.start_server(serve, ADDRESS, port)
        self._lead_here(address, port)

    def _lead_here(self, address: str, port: int) -> None:
        def place(asked: Any) -> Any:
            is_node = isinstance(asked, tuple) and asked[:2] == (address, port)
            return (ADDRESS, port) if is_node else asked

        def connect(self: socket.socket, asked: Any) -> None:
            super(socket.socket, self).connect(place(asked))

        def connect_ex(self: socket.socket, asked: Any) -> int:
            return super(socket.socket, self).connect_ex(place(asked))

        setattr(socket.socket, "connect", connect)  # noqa: B010 - mypy takes methods for constant
        setattr(socket.socket, "connect_ex", connect_ex)  # noqa: B010

    @property
    def is_open(self) -> bool:
        """Whether drivers are led to it."""
        return self._server is not None

    def arm(self, *, stalls: bool = False) -> None:
        """Swallow the answer to the next request, and cut its connection unless the proxy `stalls`."""
        self._armed, self._stalls = True, stalls
        self._asked.clear()

    async def _connect(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, address: str, port: int
    ) -> None:
        try:
            end = _Direct(socket.AF_INET)
            end.setblocking(False)
            await asyncio.get_running_loop().sock_connect(end, (address, port))
            node_reader, node_writer = await asyncio.open_connection(sock=end)
        except OSError:
            writer.transport.abort()
            return
        ends = (writer, node_writer)
        await asyncio.gather(
            self._pass(reader, node_writer, ends, is_answer=False),
            self._pass(node_reader, writer, ends, is_answer=True),
        )

    async def _pass(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        ends: Ends,
        *,
        is_answer: bool,
    ) -> None:
        is_stalled = False
        with contextlib.suppress(OSError):
            while part := await reader.read(PART_BYTES):
                if is_answer and self._armed and ends in self._asked:
                    self._armed = False
                    self.cut += 1
                    if self._stalls:
                        self._asked.discard(ends)
                        is_stalled = True
                        continue
                    break
                if is_stalled and ends not in self._asked:  # the rest of that answer
                    continue
                if not is_answer:
                    self.passed += len(part)
                    self._asked.add(ends)
                writer.write(part)
                await writer.drain()
        for end in ends:
            end.transport.abort()

    def close(self) -> None:
        """Listen no more."""
        if self._server is not None:
            del socket.socket.connect, socket.socket.connect_ex
            self._server.close()
            self._server = None
