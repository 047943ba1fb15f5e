"""The replacement of `socket.socket`, and of `select` for such sockets.

A socket has an address and, after `connect` or `accept`, an endpoint: the asyncio transport for its end of the
connection (`harness.addons.asyncio.sim.net.transports`). A program uses a socket in one of two ways:

- It hands the socket to the event loop, which attaches the program's asyncio protocol to the endpoint.
- It calls `recv` and `send` directly. Then a `ReceiveBuffer` is attached as the protocol, and plays the kernel's part.
  A non-blocking call raises `BlockingIOError` if it cannot proceed. A blocking call waits in virtual time if it is made
  in a thread, and raises `NotSimulated` if it would block the event loop.

The world is the running simulation, with all its hosts; `world.current()` is the simulated process that is running.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import errno
import io
import ipaddress
import os
import select
import socket
import struct
import sys
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Literal, NamedTuple, NoReturn, Self, TypeVar, cast

from splitbrain.harness.addons.asyncio.sim.net import resolver
from splitbrain.harness.addons.asyncio.sim.net.protocols import NetWorld
from splitbrain.harness.addons.asyncio.sim.process import threads
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.ports import ANY, ANY6, family_of, normalize_address, to_sockaddr

if sys.platform != "win32":
    import fcntl


POLL_S = 1.0  # a thread in `select` polls this often, in case it misses a notification
SEND_BUFFER_BYTES = 1024 * 1024  # the size of the kernel's send buffer; `send` blocks when it is full
MEMBERSHIP_OPTIONS = {  # the options that join (True) or leave (False) a multicast group
    (socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP): True,
    (socket.IPPROTO_IP, socket.IP_DROP_MEMBERSHIP): False,
    (socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP): True,
    (socket.IPPROTO_IPV6, socket.IPV6_LEAVE_GROUP): False,
}
RECVPKTINFO = getattr(socket, "IPV6_RECVPKTINFO", -1)
PKTINFO = getattr(socket, "IPV6_PKTINFO", -1)
POLLIN, POLLOUT = getattr(select, "POLLIN", 1), getattr(select, "POLLOUT", 4)  # Windows has no `poll`
_real_socket = socket.socket

T = TypeVar("T")
Condition = Literal["readable", "writable"]


class _Chunk(NamedTuple):
    """Received bytes; a datagram also has its source, and the address that it was sent to."""

    data: bytes
    source: Any = None
    destination: str = ""


class SimSocket:
    """A simulated socket.

    Attributes:
        endpoint: its asyncio transport; None until it is connected or, for datagrams, first used.
        bound: the address that it was bound to, as `getsockname` reports it.
        groups: the multicast groups that it has joined.
        waiters: callbacks that are called once, the next time that the socket may have become readable or writable.
    """

    def __init__(
        self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None, *,  # noqa: A002
        endpoint: Any = None, bound: Any = None,
    ) -> None:  # fmt: skip
        del fileno
        self.family = socket.AF_INET if family == -1 else socket.AddressFamily(family)
        # The mask removes flags such as ``SOCK_NONBLOCK`` from the type.
        self.type = socket.SOCK_STREAM if type == -1 else socket.SocketKind(type & 0xF)
        self.proto = 0 if proto == -1 else proto
        self.endpoint = endpoint
        self.bound = bound
        self.groups: set[str] = set()
        self._options: dict[Any, Any] = {}  # the values from `setsockopt`, by (level, option)
        self._timeout = None if threads.simulated() is None else _world().current().socket_timeout
        self._fd = 0  # 0 until `fileno` assigns a descriptor
        self._inheritable = False
        self._closed = False
        # The program has called `close`; a file from `makefile` may keep it open.
        self._close_requested = False
        self._io_refs = 0  # open files from `makefile`; the name is that of `socket.socket`
        self._listener: _Listener | None = None
        self._buffer: ReceiveBuffer | None = None
        self._connecting: asyncio.Task[Any] | None = None
        self._error = 0  # the value of SO_ERROR
        self.waiters: list[Callable[[], None]] = []
        self._loop_callbacks: dict[Condition, asyncio.Handle] = {}  # from `add_reader` and `add_writer`

    def __repr__(self) -> str:
        """Leave out the memory address, which differs between runs."""
        return f"<socket {self.getsockname()}>"

    # -- options ----------------------------------------------------------------------------------------------

    def setblocking(self, flag: bool) -> None:  # noqa: FBT001 - the socket's signature
        self._timeout = None if flag else 0.0

    def settimeout(self, timeout: float | None) -> None:
        self._timeout = timeout

    def gettimeout(self) -> float | None:
        return self._timeout

    def getblocking(self) -> bool:
        return self._timeout != 0.0

    def setsockopt(self, *args: Any) -> None:
        """Store an option; only address reuse, IPv6, multicast and ``TCP_USER_TIMEOUT`` have an effect."""
        level_and_option, value = args[:2], args[2]
        self._options[level_and_option] = value
        is_join = MEMBERSHIP_OPTIONS.get(level_and_option)
        if is_join is not None:
            address_bytes = 4 if args[0] == socket.IPPROTO_IP else 16
            group = str(ipaddress.ip_address(bytes(value[:address_bytes])))
            if is_join:
                self.groups.add(group)
            else:
                self.groups.discard(group)

    @property
    def timeout_us(self) -> int:
        """The value of ``TCP_USER_TIMEOUT``, or 0."""
        name = getattr(socket, "TCP_USER_TIMEOUT", None)  # Linux alone has it
        return 1000 * int(self._options.get((socket.IPPROTO_TCP, name), 0))

    @property
    def is_shared(self) -> bool:
        """Whether other sockets may bind the same address."""
        options = [socket.SO_REUSEPORT] if hasattr(socket, "SO_REUSEPORT") else []
        options += [socket.SO_REUSEADDR] if self.type == socket.SOCK_DGRAM else []
        return any(self._options.get((socket.SOL_SOCKET, option)) for option in options)

    @property
    def only_ipv6(self) -> bool:
        """The value of ``IPV6_V6ONLY``."""
        return bool(self._options.get((socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)))

    @property
    def loops_back(self) -> bool:
        """Whether its own host receives its broadcasts and multicasts."""
        options = (
            (socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP),
            (socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP),
        )
        return all(self._options.get(option, 1) not in (0, b"\0") for option in options)

    def getsockopt(self, *args: Any) -> Any:
        if args[:2] == (socket.SOL_SOCKET, socket.SO_ERROR):
            error, self._error = self._error, 0
            return error
        if args[:2] == (socket.SOL_SOCKET, socket.SO_TYPE):
            return int(self.type)
        return self._options.get(args[:2], 0)

    def set_inheritable(self, inheritable: bool) -> None:  # noqa: FBT001 - the socket's signature
        self._inheritable = inheritable

    def get_inheritable(self) -> bool:
        return self._inheritable

    def handle_fcntl(self, command: int, flags: int = 0) -> int:
        """Simulate `fcntl.fcntl`."""
        if command == fcntl.F_GETFD:
            return 0 if self._inheritable else fcntl.FD_CLOEXEC
        if command == fcntl.F_SETFD:
            self._inheritable = not flags & fcntl.FD_CLOEXEC
        elif command == fcntl.F_GETFL:
            return os.O_RDWR | (os.O_NONBLOCK if self._timeout == 0.0 else 0)
        elif command == fcntl.F_SETFL:
            self.setblocking(not flags & os.O_NONBLOCK)
        return 0

    def fileno(self) -> int:
        if self._closed:
            return -1
        if not self._fd:
            world = _world()
            self._fd = world.next_fd()
            world.sockets[self._fd] = self
        return self._fd

    # -- addresses --------------------------------------------------------------------------------------------

    def bind(self, address: Any) -> None:
        if self.family == socket.AF_UNIX:
            self.bound = address
            return
        world = _world()
        local_host = world.current().host
        ip_address = resolver.bind_address(world, address[0], address[1], self.family)
        port = address[1] or local_host.free_port()
        ports = local_host.datagram_ports if self.type == socket.SOCK_DGRAM else local_host.ports
        ports.check(port, ip_address, is_shared=self.is_shared, only_ipv6=self.only_ipv6)
        self.bound = to_sockaddr(ip_address, port, self.family)

    @classmethod
    def for_address(cls, address: str, port: Any) -> SimSocket:
        """Create a socket that only reports this address, for `Server.sockets`."""
        if not address:
            return cls(socket.AF_UNIX, bound=port)
        return cls(family_of(address), bound=to_sockaddr(address, port, family_of(address)))

    def address(self) -> tuple[str, Any]:
        """Return the bound (address, port) as `harness.sim.ports` has them; for a Unix socket, ("", path)."""
        if self.bound is None:
            return (ANY6 if self.family == socket.AF_INET6 else ANY), 0
        return (
            ("", self.bound)
            if self.family == socket.AF_UNIX
            else (normalize_address(self.bound[0]), self.bound[1])
        )

    def getsockname(self) -> Any:
        if self.endpoint is not None:
            return self.endpoint.get_extra_info("sockname")
        if self.bound is not None:
            return self.bound
        return "" if self.family == socket.AF_UNIX else to_sockaddr(*self.address(), self.family)

    def getpeername(self) -> Any:
        peer = self.endpoint.get_extra_info("peername") if self.endpoint is not None else None
        if peer is None:
            raise os_error(errno.ENOTCONN)
        return peer

    # -- connections ------------------------------------------------------------------------------------------

    def connect(self, address: Any) -> None:
        if self.type == socket.SOCK_DGRAM:
            self.connect_datagrams(address)
            return
        if self._connecting is None:
            loop = _world().loop
            connecting = loop.sock_connect(cast("Any", self), address)
            self._connecting = _in_loop(loop.create_task, connecting)
            self._connecting.add_done_callback(self._on_connect_done)
            if self._timeout == 0.0:
                raise BlockingIOError(errno.EINPROGRESS, "Operation now in progress")
        self._wait(self._connecting.done)
        error = None if self._connecting.cancelled() else self._connecting.exception()
        self._connecting = None
        if error is not None:
            raise error

    def connect_datagrams(self, address: Any) -> None:
        """Connect a datagram socket."""
        self._buffer = ReceiveBuffer(self)
        _world().open_datagrams(self._buffer, self, address)

    def connect_ex(self, address: Any) -> int:
        try:
            self.connect(address)
        except OSError as error:
            return error.errno or errno.EIO
        return 0

    def _on_connect_done(self, task: asyncio.Task[Any]) -> None:
        """Store the outcome of `connect` in SO_ERROR: 0 for success, and EIO for an error that has no number."""
        error = None if task.cancelled() else task.exception()
        self._error = getattr(error, "errno", None) or (errno.EIO if error is not None else 0)
        self.notify_readiness()

    def listen(self, _backlog: int = 128) -> None:
        if self._listener is None:
            if self.bound is None:
                self.bind(self.address())
            self._listener = _Listener(_world(), self)

    def unlisten(self) -> None:
        """Stop listening, because the loop takes over the address."""
        if self._listener is not None:
            self._listener.close()
            self._listener = None

    def accept(self) -> tuple[SimSocket, Any]:
        listener = self._listener
        if listener is None:
            raise os_error(errno.EINVAL)
        self._wait(lambda: bool(listener.backlog))
        endpoint = listener.backlog.popleft()
        return SimSocket(self.family, self.type, endpoint=endpoint), endpoint.get_extra_info("peername")

    # -- bytes ------------------------------------------------------------------------------------------------

    def _open_buffer(self) -> ReceiveBuffer:
        """Return the receive buffer. The first call attaches it as the protocol of the socket's transport."""
        if self._buffer is None:
            if self.endpoint is None and self.type == socket.SOCK_STREAM:
                raise os_error(errno.ENOTCONN)
            self._buffer = ReceiveBuffer(self)
            if self.endpoint is None:
                _world().open_datagrams(self._buffer, self, None)
            else:
                self.endpoint.attach(self._buffer)
        return self._buffer

    def recv(self, size: int, flags: int = 0) -> bytes:
        return self._receive(size, flags).data

    def recvfrom(self, size: int, flags: int = 0) -> tuple[bytes, Any]:
        return self._receive(size, flags)[:2]

    def recvmsg(self, size: int, ancbufsize: int = 0, flags: int = 0) -> tuple[bytes, list[Any], int, Any]:
        if flags & getattr(socket, "MSG_ERRQUEUE", 0):  # errors are raised here, and never queued
            raise os_error(errno.EAGAIN)
        data, source, destination = self._receive(size, flags)
        ancdata = []
        if ancbufsize and destination and self._options.get((socket.IPPROTO_IPV6, RECVPKTINFO)):
            packed = ipaddress.IPv6Address(to_sockaddr(destination, 0, socket.AF_INET6)[0]).packed
            # C's `in6_pktinfo`: the destination address, and the index of the network interface.
            ancdata = [(socket.IPPROTO_IPV6, PKTINFO, packed + struct.pack("=I", 1))]
        return data, ancdata, 0, source

    def _receive(self, size: int, flags: int) -> _Chunk:
        buffer = self._open_buffer()
        if not buffer.readable:
            buffer.pull()
        self._wait(lambda: buffer.readable, 0.0 if flags & getattr(socket, "MSG_DONTWAIT", 0) else None)
        return buffer.take(size, is_peek=bool(flags & socket.MSG_PEEK))

    def recv_into(self, buffer: Any, size: int = 0, flags: int = 0) -> int:
        return self.recvfrom_into(buffer, size, flags)[0]

    def recvfrom_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> tuple[int, Any]:
        data, source = self.recvfrom(nbytes or memoryview(buffer).nbytes, flags)
        memoryview(buffer).cast("B")[: len(data)] = data
        return len(data), source

    def recvmsg_into(self, buffers: Any, ancbufsize: int = 0, flags: int = 0) -> tuple[Any, ...]:
        views = [memoryview(buffer).cast("B") for buffer in buffers]
        data, ancdata, message_flags, source = self.recvmsg(sum(map(len, views)), ancbufsize, flags)
        stream = io.BytesIO(data)  # each `readinto` fills one buffer, and continues where the last one ended
        return sum(map(stream.readinto, views)), ancdata, message_flags, source

    def sendfile(self, file: Any, offset: int = 0, count: int | None = None) -> int:
        data = read_file_part(file, offset, count)
        self.sendall(data)
        return len(data)

    def dup(self) -> NoReturn:
        raise NotSimulated("a socket cannot be duplicated in the simulator; use the socket itself")

    def send(self, data: Any, _flags: int = 0) -> int:
        if self.type == socket.SOCK_DGRAM:
            return self.sendto(data, None)
        buffer = self._open_buffer()
        self._wait(lambda: buffer.writable_bytes > 0)
        if buffer.error is not None or buffer.transport.is_closing():
            raise BrokenPipeError(errno.EPIPE, "Broken pipe")
        piece = bytes(memoryview(data).cast("B")[: buffer.writable_bytes])
        _in_loop(buffer.transport.write, piece)
        return len(piece)

    def sendall(self, data: Any, _flags: int = 0) -> None:
        remaining = memoryview(data).cast("B")
        while remaining:
            remaining = remaining[self.send(remaining) :]

    def sendto(self, data: Any, *args: Any) -> int:
        if self.endpoint is None:
            self._open_buffer()
        _in_loop(self.endpoint.send, bytes(data), args[-1])  # the address is last, after optional flags
        return len(data)

    def sendmsg(self, buffers: Any, ancdata: Any = (), flags: int = 0, address: Any = None) -> int:
        if any(item[:2] == (socket.SOL_SOCKET, getattr(socket, "SCM_RIGHTS", 1)) for item in ancdata):
            raise NotSimulated(
                "files are not sent through sockets in the simulator; let the program that needs the file open it"
            )
        data = b"".join(buffers)
        return self.send(data, flags) if address is None else self.sendto(data, address)

    def shutdown(self, how: int) -> None:
        if self.endpoint is None:
            raise os_error(errno.ENOTCONN)
        if how in (socket.SHUT_WR, socket.SHUT_RDWR):
            self._open_buffer().transport.write_eof()

    def makefile(self, *args: Any, **options: Any) -> Any:
        makefile: Any = _real_socket.makefile
        return makefile(self, *args, **options)

    def _decref_socketios(self) -> None:
        """Count a closed file from `makefile`; the standard library calls this method by name."""
        self._io_refs -= 1
        if self._close_requested:
            self.close()

    def end(self) -> None:
        """Close the socket gracefully, because its process has exited."""
        self._io_refs = 0
        self._open_buffer()
        self.close()

    def detach(self) -> int:
        fd = self.fileno()
        self._closed = True
        return fd

    def close(self) -> None:
        self._close_requested = True
        if self._closed or self._io_refs > 0:
            return
        self._closed = True
        if threads.simulated() is None:  # the run is over, and Python frees what is left
            return
        self.unlisten()
        if self._buffer is not None:
            self._buffer.transport.close()
        if self._fd and _world().sockets.get(self._fd) is self:
            del _world().sockets[self._fd]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    # -- waiting ----------------------------------------------------------------------------------------------

    def _wait(self, ready: Callable[[], bool], call_timeout: float | None = None) -> None:
        """Block the calling thread until `ready()`, within the socket's timeout.

        Raise `BlockingIOError` instead if the socket is non-blocking. A `call_timeout` of 0 makes this one call
        non-blocking (``MSG_DONTWAIT``).
        """
        while not ready():
            if 0.0 in (self._timeout, call_timeout):
                raise os_error(errno.EAGAIN)
            if not threads.in_thread():
                raise NotSimulated(
                    "a blocking socket would block the event loop until the network answers; use "
                    "asyncio.open_connection, or a thread"
                )
            try:
                with _woken_by([self]) as woken:
                    woken.result(self._timeout)
            except concurrent.futures.TimeoutError:
                raise TimeoutError("timed out") from None

    async def when_ready(self, call: Callable[..., Any], *args: Any) -> Any:
        """Retry a non-blocking call until it succeeds; for the loop's `sock_*` methods."""
        while True:
            timeout, self._timeout = self._timeout, 0.0
            try:
                return call(*args)
            except BlockingIOError:
                waiter = asyncio.get_running_loop().create_future()
                # Resolve the waiter at the next change of the socket, unless it has been cancelled by then.
                self.waiters.append(lambda waiter=waiter: waiter.done() or waiter.set_result(None))  # type: ignore[misc]
            finally:
                self._timeout = timeout
            await waiter

    def notify_readiness(self) -> None:
        """Tell the waiters and the loop's callbacks that the socket may have become readable or writable."""
        pending, self.waiters = self.waiters, []
        for wake in pending:
            wake()
        for condition in list(self._loop_callbacks):
            self._schedule_loop_callback(condition)

    def set_loop_callback(self, condition: Condition, handle: asyncio.Handle | None) -> bool:
        """Set the callback of `add_reader` or `add_writer`, or remove it if `handle` is None.

        Return whether the condition had a callback before.
        """
        previous = self._loop_callbacks.pop(condition, None)
        if handle is not None:
            self._loop_callbacks[condition] = handle
            if self.endpoint is not None or self.type == socket.SOCK_DGRAM:
                self._open_buffer()
            self._schedule_loop_callback(condition)
        return previous is not None

    def _schedule_loop_callback(self, condition: Condition) -> None:
        """Schedule the loop's callback for a condition, if that holds."""
        handle = self._loop_callbacks.get(condition)
        if handle is not None and self._condition_holds(condition):
            _world().loop.call_soon(
                self._run_loop_callback, condition, handle, context=cpython.context_of(handle)
            )

    def _run_loop_callback(self, condition: Condition, handle: asyncio.Handle) -> None:
        """Run the callback if it is still due, and schedule it again while the condition holds (level-triggered)."""
        if self._loop_callbacks.get(condition) is handle and self._condition_holds(condition):
            cpython.call_directly(handle)
            self._schedule_loop_callback(condition)

    def is_ready(self, condition: Condition) -> bool:
        """Whether the condition holds, for a program that reads and writes the socket directly."""
        if self._buffer is None and getattr(self.endpoint, "is_unattached", False):
            self._open_buffer()
        return self._condition_holds(condition)

    def _condition_holds(self, condition: Condition) -> bool:
        """Whether the socket is readable or writable now, as `select` would report it."""
        if self._listener is not None:
            return condition == "readable" and bool(self._listener.backlog)
        if self._connecting is not None and not self._connecting.done():
            return False
        if self._buffer is None and self.endpoint is not None:
            # The program's asyncio protocol consumes all data, so only the end of the stream makes it readable.
            has_ended = self.endpoint.is_closing() or getattr(self.endpoint, "peer_ended", False)
            return condition == "writable" or has_ended
        if self._buffer is None:  # not connected: it is ready only to report that `connect` has failed
            return self._connecting is not None
        return self._buffer.readable if condition == "readable" else self._buffer.writable_bytes > 0


def descriptor_of(file: Any) -> int:
    """Return the file descriptor of a file or socket; a descriptor is returned unchanged."""
    return file if isinstance(file, int) else file.fileno()


def read_file_part(file: Any, offset: int, count: int | None) -> bytes:
    """Read the part of a file that `sendfile` sends."""
    file.seek(offset)
    data: bytes = file.read() if count is None else file.read(count)
    return data


@contextlib.contextmanager
def grouped_errors(*, is_grouped: bool) -> Iterator[None]:
    """Raise a failure to connect as an `ExceptionGroup`, if the caller has passed `all_errors`."""
    try:
        yield
    except OSError as error:
        if is_grouped:
            raise ExceptionGroup("create_connection failed", [error]) from None
        raise


class SimPoll:
    """The replacement of `select.poll`."""

    def __init__(self) -> None:
        self._events: dict[int, int] = {}

    def register(self, file: Any, events: int = POLLIN | POLLOUT) -> None:
        self._events[descriptor_of(file)] = events

    modify = register

    def unregister(self, file: Any) -> None:
        del self._events[descriptor_of(file)]

    def poll(self, timeout: float | None = None) -> list[tuple[int, int]]:
        conditions: dict[int, Condition] = {POLLIN: "readable", POLLOUT: "writable"}
        requested = [
            (file, event) for file, events in self._events.items() for event in conditions if events & event
        ]
        ready = _wait_for_any(
            [(file, conditions[event]) for file, event in requested],
            None if timeout is None else timeout / 1000,
        )
        revents: dict[int, int] = {}
        for index in ready:
            file, event = requested[index]
            revents[file] = revents.get(file, 0) | event
        return list(revents.items())


def select_sockets(readers: Any, writers: Any, _others: Any, timeout: float | None = None) -> Any:
    """Simulate `select.select`."""
    requested: list[tuple[Any, Condition]] = [(file, "readable") for file in readers]
    requested += [(file, "writable") for file in writers]
    ready = [requested[index] for index in _wait_for_any(requested, timeout)]
    # No socket ever has the condition "other", so the third list, of exceptional conditions, is empty.
    return tuple(
        [file for file, condition in ready if condition == wanted]
        for wanted in ("readable", "writable", "other")
    )


def _wait_for_any(requested: list[tuple[Any, Condition]], timeout_s: float | None) -> list[int]:
    """Wait until one of the conditions holds or the time is up; return the indexes of those that hold."""
    world = _world()
    fds = [descriptor_of(file) for file, _ in requested]
    for fd in fds:
        if fd not in world.sockets:
            raise NotSimulated(
                f"select waits for the file {fd}, which is not simulated; use asyncio's streams, or a "
                "socket made while the program runs"
            )
    end_us = None if timeout_s is None else world.loop.now_us + round(timeout_s * 1e6)
    sockets = [world.sockets[fd] for fd in dict.fromkeys(fds)]
    while True:
        ready = [index for index, fd in enumerate(fds) if world.sockets[fd].is_ready(requested[index][1])]
        left_s = POLL_S if end_us is None else (end_us - world.loop.now_us) / 1e6
        if ready or left_s <= 0:
            return ready
        if not threads.in_thread():
            raise NotSimulated(
                "select would block the event loop until something happens; use asyncio's streams, add_reader, "
                "or a thread"
            )
        with _woken_by(sockets) as woken, contextlib.suppress(concurrent.futures.TimeoutError):
            woken.result(min(left_s, POLL_S))


@contextlib.contextmanager
def _woken_by(sockets: list[SimSocket]) -> Iterator[concurrent.futures.Future[None]]:
    """Yield a future that is resolved when one of the sockets changes."""
    woken: concurrent.futures.Future[None] = concurrent.futures.Future()

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    for sock in sockets:
        sock.waiters.append(wake)
    try:
        yield woken
    finally:
        for sock in sockets:
            if wake in sock.waiters:
                sock.waiters.remove(wake)


class ReceiveBuffer(asyncio.Protocol, asyncio.DatagramProtocol):
    """The kernel's receive buffer for a socket that its program reads directly."""

    def __init__(self, owner: SimSocket) -> None:
        self._owner = owner
        self._chunks: deque[_Chunk] = deque()
        self._ended = False
        self.error: Exception | None = None
        self.transport: Any = None

    def pull(self) -> None:
        """If the peer is on the same host, receive its bytes in flight at once, as a real kernel would have."""
        peer = getattr(self.transport, "peer", None)
        if peer is not None:
            peer.out.pull()  # `out` is the pipe that carries the peer's data to this end

    @property
    def readable(self) -> bool:
        """Whether there is data, an error, or the end of the stream."""
        return bool(self._chunks) or self._ended or self.error is not None

    @property
    def writable_bytes(self) -> int:
        """The number of bytes that can be written without blocking."""
        if self.transport.is_closing():
            return SEND_BUFFER_BYTES
        unsent: int = self.transport.get_write_buffer_size()
        return max(0, SEND_BUFFER_BYTES - unsent)

    def take(self, size: int, *, is_peek: bool = False) -> _Chunk:
        """Return up to `size` bytes of the first chunk, and consume them unless `is_peek`.

        The rest of a datagram is discarded. If there is no chunk, raise the pending error or return an empty chunk.
        """
        if not self._chunks:
            error, self.error = self.error, None
            if error is not None:
                raise error
            return _Chunk(b"")
        data, source, destination = self._chunks[0]
        if not is_peek:
            self._chunks.popleft()
            if len(data) > size and self._owner.type == socket.SOCK_STREAM:
                self._chunks.appendleft(_Chunk(data[size:], source, destination))
        return _Chunk(data[:size], source, destination)

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        self._owner.endpoint = transport
        transport.set_write_buffer_limits(high=SEND_BUFFER_BYTES - 1, low=SEND_BUFFER_BYTES // 2)

    def data_received(self, data: bytes) -> None:
        self._chunks.append(_Chunk(data))
        self._owner.notify_readiness()

    def message_received(self, address: str, data: bytes, source: Any) -> None:
        """Store a datagram that has arrived at this address."""
        self._chunks.append(_Chunk(data, source, address))
        self._owner.notify_readiness()

    def error_received(self, exc: Exception) -> None:
        self.error = exc
        self._owner.notify_readiness()

    def eof_received(self) -> bool:
        self._ended = True
        self._owner.notify_readiness()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self._ended, self.error = True, exc
        self._owner.notify_readiness()

    def resume_writing(self) -> None:
        self._owner.notify_readiness()


class _Listener:
    """A port whose connections wait for `accept`."""

    def __init__(self, world: NetWorld, owner: SimSocket) -> None:
        self.context = contextvars.copy_context()
        self.process = world.current()
        self.backlog: deque[Any] = deque()
        self._owner = owner
        self._ports = world.current().host.ports
        address, port = owner.address()
        self._ports.add(port, address, self, is_shared=owner.is_shared, only_ipv6=owner.only_ipv6)

    def on_connection(self, endpoint: Any) -> None:
        """Queue a new connection."""
        self.backlog.append(endpoint)
        self._owner.notify_readiness()

    def close(self) -> None:
        self._ports.remove(self)


def _world() -> NetWorld:
    simulation = threads.simulated()
    if simulation is None:
        raise OSError(errno.EBADF, "Bad file descriptor: the simulation of this socket is over")
    return cast("NetWorld", simulation.world)


def _in_loop(call: Callable[..., T], *args: Any) -> T:
    """Make a call with the world's loop as the running one, which a thread does not have."""
    loop = _world().loop
    previous = cpython.get_running_loop()
    cpython.set_running_loop(loop)
    try:
        return call(*args)
    finally:
        cpython.set_running_loop(previous)
