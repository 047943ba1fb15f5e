"""A TCP and UDP proxy between a driver and a node, which drops a response to reveal whether the driver retries.

`splitbrain verify` runs it on loopback in the clients' process. When it is *armed*, it drops the response to the next
request, once, and cuts that connection: the node has performed the request, and the driver cannot know. It can also
leave the connection open and silent, which looks like a delayed response until the driver times out.
Over UDP, it drops one datagram.

While the proxy is open, it patches `socket.connect`, so a Python driver reaches the proxy however it learned the node's
address, for example from a sentinel. A driver that is a C library must be given `ADDRESS`.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Any

ADDRESS = "127.7.7.7"
CHUNK_BYTES = 1 << 16
Ends = tuple[asyncio.StreamWriter, asyncio.StreamWriter]  # one proxied connection: to the driver, to the node


class _Direct(socket.socket):
    """A socket that bypasses the patched `socket.connect`."""

    def connect(self, address: Any) -> None:
        super(socket.socket, self).connect(address)


def can_listen_on(port: int) -> bool:
    """The port of an external node may be privileged, or be in use on all addresses of this machine."""
    with contextlib.suppress(OSError), socket.create_server((ADDRESS, port)):
        return True
    return False


class Wiretap:
    """The proxy to one node.

    Attributes:
        passed: the number of bytes that drivers have sent through it.
        cut: the number of responses that it has dropped.
    """

    def __init__(self) -> None:
        self.passed = 0
        self.cut = 0
        self._armed = self._stalls = False
        self._spared = 0  # the responses that still pass before one is dropped
        # The connections, and the UDP sockets to the node, that have had a request since the proxy was armed.
        self._requested: set[Ends | socket.socket] = set()
        self._server: asyncio.Server | None = None
        # The proxy's own, and one for each driver's.
        self._udp_sockets: dict[tuple[str, int], socket.socket] = {}

    async def open(self, address: str, port: int) -> None:
        """Listen on the same port as the node at that address, or else on any, which only Python drivers find."""
        targets = [str(info[4][0]) for info in socket.getaddrinfo(address, port, type=socket.SOCK_STREAM)]

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await self._connect(reader, writer, targets, port)

        self._server = await asyncio.start_server(serve, ADDRESS, port if can_listen_on(port) else 0)
        own_port = self._server.sockets[0].getsockname()[1]
        self._redirect_connections([address, *targets], port, own_port)
        listener = self._udp_socket((ADDRESS, own_port))
        listener.bind((ADDRESS, own_port))
        asyncio.get_running_loop().add_reader(listener, self._forward_request, listener, (address, port))

    def _udp_socket(self, owner: tuple[str, int]) -> socket.socket:
        udp = self._udp_sockets[owner] = _Direct(socket.AF_INET, socket.SOCK_DGRAM)
        udp.setblocking(False)
        return udp

    def _forward_request(self, listener: socket.socket, node: tuple[str, int]) -> None:
        with contextlib.suppress(OSError):
            request, driver = listener.recvfrom(CHUNK_BYTES)
            if (to_node := self._udp_sockets.get(driver)) is None:
                to_node = self._udp_socket(driver)
                to_node.connect(node)
                asyncio.get_running_loop().add_reader(
                    to_node, self._forward_response, to_node, listener, driver
                )
            self.passed += len(request)
            self._requested.add(to_node)
            to_node.send(request)

    def _forward_response(
        self, to_node: socket.socket, listener: socket.socket, driver: tuple[str, int]
    ) -> None:
        with contextlib.suppress(OSError):
            response = to_node.recv(CHUNK_BYTES)
            if not self._drops_response(to_node):
                listener.sendto(response, driver)

    def _drops_response(self, connection: Ends | socket.socket) -> bool:
        """Return whether this is the response to drop, and disarm the proxy if so."""
        if not self._armed or connection not in self._requested:
            return False
        if self._spared:
            self._spared -= 1
            self._requested.discard(connection)
            return False
        self._armed = False
        self.cut += 1
        return True

    def _redirect_connections(self, addresses: list[str], port: int, own_port: int) -> None:
        """Patch `socket.socket`, which inherits the real methods from a C class; `super()` still reaches those."""

        def redirected(target: Any) -> Any:
            if not (isinstance(target, tuple) and target[0] in addresses and target[1] == port):
                return target
            return f"::ffff:{ADDRESS}" if ":" in target[0] else ADDRESS, own_port

        def connect(self: socket.socket, target: Any) -> None:
            super(socket.socket, self).connect(redirected(target))

        def connect_ex(self: socket.socket, target: Any) -> int:
            return super(socket.socket, self).connect_ex(redirected(target))

        setattr(socket.socket, "connect", connect)  # noqa: B010 - mypy takes methods for constant
        setattr(socket.socket, "connect_ex", connect_ex)  # noqa: B010

    @property
    def is_open(self) -> bool:
        """Whether connections to the node are redirected to the proxy."""
        return self._server is not None

    def arm(self, *, stalls: bool = False, spared: int = 0) -> None:
        """Drop the response that follows the next `spared` ones, and cut its connection unless the proxy `stalls`."""
        self._armed, self._stalls, self._spared = True, stalls, spared
        self._requested.clear()

    async def _connect(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, addresses: list[str], port: int
    ) -> None:
        for address in addresses:
            with contextlib.suppress(OSError):
                node_socket = _Direct(socket.AF_INET6 if ":" in address else socket.AF_INET)
                node_socket.setblocking(False)
                await asyncio.get_running_loop().sock_connect(node_socket, (address, port))
                node_reader, node_writer = await asyncio.open_connection(sock=node_socket)
                break
        else:
            writer.transport.abort()
            return
        ends = (writer, node_writer)
        await asyncio.gather(
            self._forward(reader, node_writer, ends, is_response=False),
            self._forward(node_reader, writer, ends, is_response=True),
        )

    async def _forward(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        ends: Ends,
        *,
        is_response: bool,
    ) -> None:
        """Copy one direction of a connection, drop a response if armed, and abort both ends when the copying stops."""
        is_stalled = False
        with contextlib.suppress(OSError):
            while chunk := await reader.read(CHUNK_BYTES):
                if is_response and self._drops_response(ends):
                    if self._stalls:
                        self._requested.discard(ends)
                        is_stalled = True
                        continue
                    break  # cuts the connection
                # Drop the rest of a stalled response too, until the driver's next request adds `ends` again.
                if is_stalled and ends not in self._requested:
                    continue
                if not is_response:
                    self.passed += len(chunk)
                    self._requested.add(ends)
                writer.write(chunk)
                await writer.drain()
        for end in ends:
            end.transport.abort()

    def close(self) -> None:
        """Stop listening, and restore `socket.connect`."""
        while self._udp_sockets:
            with self._udp_sockets.popitem()[1] as udp:
                asyncio.get_running_loop().remove_reader(udp)
        if self._server is not None:
            del socket.socket.connect, socket.socket.connect_ex  # uncovers the inherited methods
            self._server.close()
            self._server = None
