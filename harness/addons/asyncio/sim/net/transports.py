"""The asyncio transports of simulated TCP connections, servers and UDP sockets.

Theory of operation
    A connection is two endpoints, each an asyncio transport, and one `Pipe` for each direction. A sender whose data
    stays unacknowledged times out after `TIMEOUT_US`, or after its ``TCP_USER_TIMEOUT`` if that is set.

    A partition leaves a connection half-open. When a process dies, its kernel sends a reset on each connection. If a
    partition blocks that reset, the peer finds out later: its next segment that gets through is answered by a reset.

    An asyncio protocol is called in the `contextvars` context of its own process. So the event loop drops the call if
    that process is dead, and delays it if the process is paused.

    Hang-ups and failures are timestamped in `host.incarnation`, the record of the host's current process. If that
    process later dies of an exception, `harness.addons.asyncio.scenario.crashes` uses them to tell whether the network
    was the cause.
"""

from __future__ import annotations

import asyncio
import contextvars
import errno
import functools
import socket
import sys
from collections.abc import Callable, Sequence
from typing import Any

from splitbrain.harness.addons.asyncio.sim.net.protocols import NetProcess, NetWorld
from splitbrain.harness.addons.asyncio.sim.net.sockets import ReceiveBuffer, SimSocket
from splitbrain.harness.sim import ports
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import Crashed, os_error
from splitbrain.harness.sim.pipe import CHUNK_BYTES, EOF, Pipe, blocked, drops, transit_us

TIMEOUT_US = 60_000_000  # how long data may stay unacknowledged; Linux gives up after minutes
HIGH_WATER = 64 * 1024  # asyncio's default limit of a write buffer
# The capacity of the sender's and receiver's socket buffers. Data up to this size is still sent after a close.
KERNEL_BYTES = 1024 * 1024
# How many datagrams are buffered while reading is paused; the rest are dropped, as by a kernel.
HELD_DATAGRAMS_MAX = 256
DATAGRAM_BYTES_MAX = 65_507

Address = tuple[str, int]


class Endpoint(asyncio.Transport):
    """One end of a connection.

    Attributes:
        out: the `Pipe` that carries its data to `peer`, the other end.
        peer_ended: whether the peer's end of stream has arrived.
        server: the server that accepted the connection; None at the client's end.
        only_writes: whether it stands for the write end of an `os.pipe`, whose protocol has no `eof_received`.
        pipe: if it stands for an `os.pipe`, the file object, kept so that Python does not close it.
    """

    def __init__(self, world: NetWorld, host: str, local: Any, remote: Any) -> None:
        family = socket.AF_UNIX if isinstance(local, str) else ports.family_of(local[0])
        sock = SimSocket(family, endpoint=self)
        super().__init__({"sockname": local, "peername": remote, "socket": sock})
        self._sock = sock
        self.host = host
        self.out: Pipe  # set by `connected_endpoints`
        self.peer: Endpoint
        self._world = world
        self._protocol: asyncio.BaseProtocol | None = None
        self._context: contextvars.Context | None = None
        self._process = world.current()
        self._reading = True
        self._open = True
        self._reset_error: Exception | None = None  # kept for a protocol that attaches after the reset
        self._eof_sent = False
        self._buffered = 0  # bytes written and not yet delivered
        self._writing_paused = False
        self._high, self._low = HIGH_WATER, HIGH_WATER // 4
        # The program has closed it, but more than `KERNEL_BYTES` are unsent, so `connection_lost` has to wait.
        self._flushing = False
        self.peer_ended = False
        self.server: Server | None = None
        self.only_writes = False
        self.pipe: Any = None

    # -- between the two ends ---------------------------------------------------------------------------------

    @property
    def timeout_us(self) -> int:
        """The time that its kernel waits for an acknowledgement."""
        return self._sock.timeout_us or TIMEOUT_US

    def assign_to(self, process: NetProcess) -> None:
        """Assign an accepted connection to a process, so that it is reset if the process dies before attaching."""
        self._process = process
        process.endpoints[self] = None

    def attach(self, protocol: asyncio.BaseProtocol) -> None:
        """Connect the endpoint to a protocol of the running process."""
        self._process.endpoints.pop(self, None)
        self._process = self._world.current()
        self._context = contextvars.copy_context()
        self._protocol = protocol
        if not self._open:  # the connection broke before the process could attach
            protocol.connection_made(self)
            self._call_in_process(protocol.connection_lost, self._reset_error)
            return
        self._process.endpoints[self] = None
        protocol.connection_made(self)
        self.peer.out.resume()  # deliver the data that has waited for a protocol

    @property
    def readable(self) -> bool:
        """Whether data can be delivered now; a closed endpoint takes everything and answers with a reset."""
        return not self._open or (self._protocol is not None and self._reading)

    @property
    def is_unattached(self) -> bool:
        """Whether no protocol is attached yet."""
        return self._protocol is None

    def receive(self, item: bytes | None) -> None:
        """Handle bytes, or `EOF` (which is None) for the end of the stream."""
        if item is EOF and self._open:
            self._world.hosts[self.host].incarnation.hung_up_us = self._world.loop.now_us
        if not self._open or not self._process.alive:
            if item is not EOF and not self._flushing:
                self._send_reset()
        elif isinstance(self._protocol, ReceiveBuffer):
            # This protocol stands for the kernel's buffer, which fills even while the process is paused.
            self.peer_ended = self.peer_ended or item is EOF
            if item is EOF:
                self._eof_received()
            else:
                self._data_received(item)
        elif item is EOF:
            self.peer_ended = True
            self._call_in_process(self._eof_received)
        else:
            wire = self._world.network.wire  # an optional listener for all traffic between hosts
            if wire is not None and self.host != self.peer.host:
                wire.arrived(self.peer.host, self.host, item)
            self._world.loop.call_soon(self._data_received, item, context=self._context)

    def delivered(self, count: int) -> None:
        """Remove acknowledged bytes from the write buffer."""
        self._buffered -= count
        if self._flushing and self._buffered <= KERNEL_BYTES:
            self._mark_ended(None)
        if self._writing_paused and self._buffered <= self._low:
            self._writing_paused = False
            if self._open and self._protocol is not None:
                self._call_in_process(self._protocol.resume_writing)

    def reset(self, error: Exception | None) -> None:
        """Break the connection at this end."""
        if self._open or self._flushing:
            self._world.emit(self.host, f"loses its connection with {self.peer.host}: {error}")
            self._world.hosts[self.host].incarnation.broken_us = self._world.loop.now_us
            self._reset_error = error
            self.out.drop()
            self._mark_ended(error)

    def _mark_ended(self, error: BaseException | None) -> None:
        """Mark the connection as ended, and call the protocol's `connection_lost`."""
        self._open = self._flushing = False
        self._process.endpoints.pop(self, None)
        if self.server is not None:
            self.server.on_connection_ended(self)
        if self._protocol is not None:
            self._call_in_process(self._protocol.connection_lost, error)

    def on_process_death(self) -> None:
        """Reset the connection, because its process has died."""
        if self._open or self._flushing:
            self._open = self._flushing = False
            self.out.drop()
            self._send_reset()

    def _send_reset(self) -> None:
        world, src, dst = self._world, self.host, self.peer.host
        if drops(world, src, dst):
            return  # the other end learns of it when it sends something
        error = os_error(errno.ECONNRESET)
        world.loop.post(transit_us(world, src, dst), self._deliver_reset, error)

    def _deliver_reset(self, error: Exception) -> None:
        if not blocked(self._world, self.host, self.peer.host):
            # A peer that has already read the end of the stream would notice the reset only in a write, as EPIPE.
            self.peer.reset(os_error(errno.EPIPE) if self.peer.peer_ended else error)

    def _call_in_process(self, callback: Callable[..., object], *args: Any) -> None:
        """Schedule a callback in the context of the endpoint's process."""
        self._world.loop.call_soon(callback, *args, context=self._context)

    def _data_received(self, data: bytes) -> None:
        protocol, method = self._protocol, "data_received"
        try:
            # Like asyncio, call `data_received` even on a protocol that derives from `BaseProtocol` alone.
            if isinstance(protocol, asyncio.BufferedProtocol):
                method = "buffer_updated"
                _feed_buffered_protocol(protocol, data)
            else:
                protocol.data_received(data)  # type: ignore[union-attr]
        except BaseException as error:  # noqa: BLE001 - as asyncio
            self._on_protocol_error(method, error)

    def _eof_received(self) -> None:
        try:
            if self.only_writes or not self._protocol.eof_received():  # type: ignore[union-attr]
                self.close()
        except BaseException as error:  # noqa: BLE001 - as asyncio
            self._on_protocol_error("eof_received", error)

    def _on_protocol_error(self, method: str, error: BaseException) -> None:
        """Pass a protocol's exception to the loop's handler, and close the connection."""
        if isinstance(error, SystemExit | KeyboardInterrupt | Crashed):
            raise error
        message = f"Fatal error: protocol.{method}() call failed."
        context = {"message": message, "exception": error, "transport": self, "protocol": self._protocol}
        self._world.loop.call_exception_handler(context)
        self._force_close(error)

    # -- asyncio's interface ----------------------------------------------------------------------------------

    def write(self, data: Any) -> None:
        if not isinstance(data, (bytes, bytearray, memoryview)):
            cpython.SocketTransport.write(self, data)  # raises asyncio's own TypeError
        if self._open and self._eof_sent:
            raise RuntimeError("Cannot call write() after write_eof()")
        if not self._open or not data or not self._process.alive:
            return
        payload = bytes(data)
        self._buffered += len(payload)
        if len(payload) <= CHUNK_BYTES:
            self._push(payload)
        else:
            for begin in range(0, len(payload), CHUNK_BYTES):
                self._push(payload[begin : begin + CHUNK_BYTES])
        if self._buffered > self._high and not self._writing_paused and self._protocol is not None:
            self._writing_paused = True
            self._protocol.pause_writing()

    def _push(self, item: bytes | None) -> None:
        """Send bytes or `EOF` once the process's earlier disk calls, which would block a real one, are done."""
        self._process.after_disk(self.out.push, item)

    def write_eof(self) -> None:
        if self._open and not self._eof_sent:
            self._eof_sent = True
            self._push(EOF)

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        if not self._open or not self._process.alive:
            return
        self.write_eof()
        if self._buffered > KERNEL_BYTES:
            self._open, self._flushing = False, True
        else:
            self._mark_ended(None)
        self.peer.out.resume()

    def abort(self) -> None:
        """Close at once: the bytes that the kernel has taken are sent, and the rest is lost."""
        self._force_close(None)

    def _force_close(self, error: BaseException | None) -> None:
        if (self._open or self._flushing) and self._process.alive:
            self.out.cut(KERNEL_BYTES)  # keeps only this much of the data in flight
            # Reopen, so that `write_eof` sends the end of the stream again: `cut` may have removed an earlier one.
            self._eof_sent = False
            self._open = True
            self.write_eof()
            self._mark_ended(error)
            self.peer.out.resume()

    def is_closing(self) -> bool:
        return not self._open

    def pause_reading(self) -> None:
        self._reading = False

    def resume_reading(self) -> None:
        self._reading = True
        self.peer.out.resume()

    def is_reading(self) -> bool:
        return self._reading and self._open

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        assert self._protocol is not None, "an endpoint is handed out with its protocol"
        return self._protocol

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._low, self._high = write_limits(high, low)

    def get_write_buffer_size(self) -> int:
        return self._buffered

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return (self._low, self._high)


def _feed_buffered_protocol(protocol: asyncio.BufferedProtocol, data: bytes) -> None:
    """Feed data to a `BufferedProtocol`, one buffer at a time."""
    while data:
        buffer = memoryview(protocol.get_buffer(len(data)))
        count = min(len(buffer), len(data))
        buffer[:count] = data[:count]
        protocol.buffer_updated(count)
        data = data[count:]


def connected_endpoints(
    world: NetWorld, a: tuple[str, Any, Any], b: tuple[str, Any, Any]
) -> tuple[Endpoint, Endpoint]:
    """Create both ends of a connection. Each of `a` and `b` is (host name, local address, remote address)."""
    left, right = Endpoint(world, *a), Endpoint(world, *b)
    left.peer, right.peer = right, left
    left.out, right.out = Pipe(world, left, right), Pipe(world, right, left)
    return left, right


class Server(asyncio.AbstractServer):
    """The replacement of `asyncio.Server`."""

    def __init__(
        self, world: NetWorld, addresses: Sequence[tuple[str, Any]], accept: Callable[[], asyncio.BaseProtocol], *,
        is_shared: bool = False, only_ipv6: bool = False,
    ) -> None:  # fmt: skip
        self.world = world
        self.addresses = tuple(addresses)
        self.accept = accept  # the protocol factory
        self.process = world.current()
        self.context = contextvars.copy_context()
        self._bind_options = {"is_shared": is_shared, "only_ipv6": only_ipv6}
        self._closed = False
        # Programs read this private attribute of asyncio's server, since there is no public one.
        self._ssl_context: Any = None
        self._forever: asyncio.Future[None] | None = None  # what `serve_forever` awaits
        self._finished = world.loop.create_future()  # resolved when `wait_closed` may return
        self._accepted: dict[Endpoint, None] = {}

    @property
    def sockets(self) -> tuple[Any, ...]:
        return () if self._closed else tuple(SimSocket.for_address(*address) for address in self.addresses)

    def check_addresses_free(self) -> None:
        """Raise `OSError` if an address is in use."""
        for address, port in self.addresses:
            self.process.host.ports.check(port, address, **self._bind_options)

    def on_connection(self, endpoint: Endpoint) -> None:
        """Accept a connection; runs in the context of the server's process."""
        endpoint.server = self
        self._accepted[endpoint] = None
        endpoint.attach(self.accept())

    def on_connection_ended(self, endpoint: Endpoint) -> None:
        """Note that an accepted connection has ended."""
        self._accepted.pop(endpoint, None)
        self._finish_if_done()

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        self.process.host.ports.remove(self)
        if self._forever is not None:
            self._forever.cancel()
        self._finish_if_done()

    if sys.version_info >= (3, 13):

        def close_clients(self) -> None:
            for endpoint in list(self._accepted):
                endpoint.close()

        def abort_clients(self) -> None:
            for endpoint in list(self._accepted):
                endpoint.abort()

    def _finish_if_done(self) -> None:
        # Before Python 3.12, `wait_closed` did not wait for the connections.
        if self._closed and not self._finished.done() and (sys.version_info < (3, 12) or not self._accepted):
            self._finished.set_result(None)

    async def wait_closed(self) -> None:
        await asyncio.shield(self._finished)

    async def start_serving(self) -> None:
        if not self._closed and not self.is_serving():
            for address, port in self.addresses:
                self.process.host.ports.add(port, address, self, **self._bind_options)

    async def serve_forever(self) -> None:
        if self._forever is not None:
            raise RuntimeError(f"server {self!r} is already being awaited on serve_forever()")
        if self._closed:
            raise RuntimeError(f"server {self!r} is closed")
        await self.start_serving()
        self._forever = self.world.loop.create_future()
        try:
            await self._forever
        finally:
            self._forever = None
            self.close()

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return self._finished.get_loop()

    def is_serving(self) -> bool:
        return self.process.host.ports.has(self)

    def __repr__(self) -> str:
        return f"<Server sockets={self.sockets!r}>"


class DatagramEndpoint(asyncio.DatagramTransport):
    """A datagram transport; each datagram arrives once, twice or never."""

    def __init__(
        self, world: NetWorld, sock: SimSocket, remote: Address | None, protocol: asyncio.DatagramProtocol
    ) -> None:
        # The remote address, in the form that the program sees.
        self._peer = ports.to_sockaddr(*remote, sock.family) if remote is not None else None
        super().__init__({"sockname": sock.bound, "peername": self._peer, "socket": sock})
        sock.endpoint = self
        self._world = world
        self._sock = sock
        self._local = sock.address()
        self._remote = remote
        self._protocol = protocol
        self.process = world.current()
        self._context = contextvars.copy_context()
        self._open = True
        self._held: list[tuple[Address, bytes, str]] | None = None  # what arrives while reading is paused
        self._limits = write_limits(None, None)
        address, port = self._local
        self.process.host.datagram_ports.add(
            port, address, self, is_shared=sock.is_shared, only_ipv6=sock.only_ipv6
        )

    def sendto(self, data: bytes | bytearray | memoryview[Any], addr: Any = None) -> None:
        if not isinstance(data, (bytes, bytearray, memoryview)):
            raise TypeError(f"data argument must be a bytes-like object, not {type(data).__name__!r}")
        if self._remote is not None and addr not in (None, self._peer, self._remote):
            raise ValueError(f"Invalid address: must be None or {self._peer}")
        if not self._open or not self.process.alive:
            return
        try:
            self.send(bytes(data), addr)
        except OSError as error:
            self._protocol.error_received(error)

    def send(self, data: bytes, to: Any = None) -> None:
        """Send a datagram, to the connected peer if there is one, or raise `OSError`."""
        to = self._remote or to
        if to is None:
            raise OSError(errno.EDESTADDRREQ, "Destination address required")
        if len(data) > DATAGRAM_BYTES_MAX:
            raise OSError(errno.EMSGSIZE, "Message too long")
        local_host = self.process.host
        name = to[0]
        if name == "<broadcast>":
            name = "255.255.255.255"
        address = ports.normalize_address(name)
        if ports.is_broadcast(address) and not self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST):
            raise PermissionError(errno.EACCES, "Permission denied: broadcasts need allow_broadcast=True")

        # Find the receiving hosts.
        if ports.is_multicast(address) or ports.is_broadcast(address):
            targets = list(self._world.hosts.values())
            if not self._sock.loops_back:
                targets = [host for host in targets if host is not local_host]
        else:
            target = local_host.find_host(address)
            is_host_name = not ports.is_address(address)
            if target is not None:
                targets = [target]
                if is_host_name:  # receivers see an IP address
                    address = ports.LOOPBACK if target is local_host else target.address
            elif is_host_name:
                raise socket.gaierror(socket.EAI_NONAME, f"Name or service not known: {address!r}")
            else:
                targets = []  # a datagram to an IP address that no host has is silently lost

        # Choose the source address that the receivers see.
        source_ip = self._local[0]
        if ports.is_loopback(source_ip) and targets != [local_host]:
            raise OSError(errno.EINVAL, f"Invalid argument: {source_ip} reaches its own host only")
        if source_ip in (ports.ANY, ports.ANY6):
            source_ip = ports.source_address(local_host.address, address)
        source = (source_ip, self._local[1])
        destination = (address, to[1])
        message = (source, destination, data)
        for host in targets:
            self.process.after_disk(self._world.network.send, local_host.name, host.name, message)

    def receive(self, source: Address, data: bytes, address: str) -> None:
        """Handle a datagram that has arrived at this address."""
        if self._held is not None:
            if len(self._held) < HELD_DATAGRAMS_MAX:
                self._held.append((source, data, address))
        elif self._open and self.process.alive and self._remote in (None, source):
            received: Any = self._protocol.datagram_received
            if isinstance(self._protocol, ReceiveBuffer):
                received = functools.partial(self._protocol.message_received, address)
            sender = ports.to_sockaddr(*source, self._sock.family)
            self._world.loop.call_soon(received, data, sender, context=self._context)

    def receive_multicast(self, address: str, source: Address, data: bytes) -> None:
        """Handle a broadcast, or a multicast if the socket has joined its group."""
        if ports.is_broadcast(address) or address in self._sock.groups:
            self.receive(source, data, address)

    def on_port_unreachable(self) -> None:
        """Report an ICMP "port unreachable", which only a connected socket sees."""
        if self._open and self.process.alive and self._remote is not None:
            self.process.host.incarnation.broken_us = self._world.loop.now_us
            error = ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
            self._world.loop.call_soon(self._protocol.error_received, error, context=self._context)

    def close(self) -> None:
        if self._open:
            self._open = False
            self.process.host.datagram_ports.remove(self)
            self._world.loop.call_soon(self._protocol.connection_lost, None, context=self._context)

    abort = close

    def is_closing(self) -> bool:
        return not self._open

    def pause_reading(self) -> None:
        self._held = self._held or []

    def resume_reading(self) -> None:
        held, self._held = self._held or [], None
        for datagram in held:
            self.receive(*datagram)

    def is_reading(self) -> bool:
        return self._open and self._held is None

    def set_protocol(self, protocol: Any) -> None:
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._limits = write_limits(high, low)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._limits


def write_limits(high: int | None, low: int | None) -> tuple[int, int]:
    """Return the low and the high limit of a write buffer, with asyncio's defaults."""
    high = high if high is not None else (4 * low if low is not None else HIGH_WATER)
    low = low if low is not None else high // 4
    if not high >= low >= 0:
        raise ValueError(f"high ({high!r}) must be >= low ({low!r}) must be >= 0")
    return low, high
