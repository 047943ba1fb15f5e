"""Sockets that programs make themselves, on simulated connections.

Theory of operation
    A socket is an address, and after `connect` or `accept` one end of a connection. Most programs hand it to the loop,
    which takes the end over. Who reads and writes by hand gets what the kernel would give: `BlockingIOError` where a
    non-blocking call would wait, and in a thread a blocking call waits on virtual time. The loop's own thread cannot
    wait, and a blocking call there is refused.

    `add_reader` and `add_writer` call back as long as there is something to read, or room to write.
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
from typing import Any, NoReturn, Self, cast

from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.net import resolver
from splitbrain.harness.sim.net.ports import ANY, ANY6, family_of, plain, seen
from splitbrain.harness.sim.net.protocols import NetWorld
from splitbrain.harness.sim.process import threads

if sys.platform != "win32":
    import fcntl


LOOK_S = 1.0  # the longest that a thread selects without a look, should nobody tell it of a change
ROOM_BYTES = 1024 * 1024  # that a kernel takes before `send` would block
JOINS = {  # which options join a group, and which leave it
    (socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP): True,
    (socket.IPPROTO_IP, socket.IP_DROP_MEMBERSHIP): False,
    (socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP): True,
    (socket.IPPROTO_IPV6, socket.IPV6_LEAVE_GROUP): False,
}
RECVPKTINFO = getattr(socket, "IPV6_RECVPKTINFO", -1)
PKTINFO = getattr(socket, "IPV6_PKTINFO", -1)
POLLIN, POLLOUT = getattr(select, "POLLIN", 1), getattr(select, "POLLOUT", 4)  # Windows has no `poll`
_real_socket = socket.socket


class SimSocket:
    """As `socket.socket`; see the module.

    Attributes:
        endpoint: its end of a connection.
        bound: the address that it was bound to.
        groups: of multicast, that it has joined.
        watchers: are called once, when there may be something to read, or room to write.
    """

    def __init__(
        self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None, *,  # noqa: A002
        endpoint: Any = None, bound: Any = None,
    ) -> None:  # fmt: skip
        del fileno
        self.family = socket.AF_INET if family == -1 else socket.AddressFamily(family)
        self.type = socket.SOCK_STREAM if type == -1 else socket.SocketKind(type & 0xF)
        self.proto = 0 if proto == -1 else proto
        self.endpoint = endpoint
        self.bound = bound
        self.groups: set[str] = set()
        self._options: dict[Any, Any] = {}
        self._timeout: float | None = (
            None if threads.simulated() is None else _world().current().socket_timeout
        )
        self._fd = 0
        self._inheritable = False
        self._closed = False
        self._let_go = False  # closed by its program, though a file of `makefile` may still use it
        self._io_refs = 0  # of `makefile`
        self._listener: _Listener | None = None
        self._taken: _Taken | None = None
        self._connecting: asyncio.Task[Any] | None = None
        self._error = 0
        self.watchers: list[Callable[[], None]] = []
        self._callbacks: dict[str, asyncio.Handle] = {}

    def __repr__(self) -> str:
        """Without the place in memory, which differs from run to run."""
        return f"<socket {self.getsockname()}>"

    # -- what is only remembered ------------------------------------------------------------------------------

    def setblocking(self, flag: bool) -> None:  # noqa: FBT001 - the socket's signature
        """Whether calls wait."""
        self._timeout = None if flag else 0.0

    def settimeout(self, timeout: float | None) -> None:
        """How long calls wait."""
        self._timeout = timeout

    def gettimeout(self) -> float | None:
        """How long calls wait."""
        return self._timeout

    def getblocking(self) -> bool:
        """Whether calls wait."""
        return self._timeout != 0.0

    def setsockopt(self, *args: Any) -> None:
        """Remembered; those of shared addresses, IPv6, groups and ``TCP_USER_TIMEOUT`` have an effect."""
        self._options[args[:2]] = args[2]
        joins = JOINS.get(args[:2])
        if joins is not None:
            length = 4 if args[0] == socket.IPPROTO_IP else 16
            group = str(ipaddress.ip_address(bytes(args[2][:length])))
            (self.groups.add if joins else self.groups.discard)(group)

    @property
    def patience_us(self) -> int:
        """How long data may stay unacknowledged before the connection breaks; 0 where nobody has said so."""
        name = getattr(socket, "TCP_USER_TIMEOUT", None)  # Linux alone has it
        return 1000 * int(self._options.get((socket.IPPROTO_TCP, name), 0))

    @property
    def is_shared(self) -> bool:
        """Whether others may listen on its address, too."""
        options = [socket.SO_REUSEPORT] if hasattr(socket, "SO_REUSEPORT") else []
        options += [socket.SO_REUSEADDR] if self.type == socket.SOCK_DGRAM else []
        return any(self._options.get((socket.SOL_SOCKET, option)) for option in options)

    @property
    def only_ipv6(self) -> bool:
        """Whether it takes no IPv4."""
        return bool(self._options.get((socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)))

    @property
    def hears_itself(self) -> bool:
        """Whether its own host hears what it sends to many."""
        options = (
            (socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP),
            (socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP),
        )
        return all(self._options.get(option, 1) not in (0, b"\0") for option in options)

    def getsockopt(self, *args: Any) -> Any:
        """What was set; the last error is forgotten when it is asked for."""
        if args[:2] == (socket.SOL_SOCKET, socket.SO_ERROR):
            error, self._error = self._error, 0
            return error
        if args[:2] == (socket.SOL_SOCKET, socket.SO_TYPE):
            return int(self.type)
        return self._options.get(args[:2], 0)

    def set_inheritable(self, inheritable: bool) -> None:  # noqa: FBT001 - the socket's signature
        """Remembered: there are no children."""
        self._inheritable = inheritable

    def get_inheritable(self) -> bool:
        """What was set."""
        return self._inheritable

    def control(self, command: int, flags: int = 0) -> int:
        """As `fcntl.fcntl`."""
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
        """A number that no real file has; -1 once it is closed."""
        if self._closed:
            return -1
        if not self._fd:
            world = _world()
            self._fd = world.next_fd()
            world.sockets[self._fd] = self
        return self._fd

    # -- addresses --------------------------------------------------------------------------------------------

    def bind(self, address: Any) -> None:
        """The address to listen on, or to connect from."""
        if self.family == socket.AF_UNIX:
            self.bound = address
            return
        world = _world()
        here = world.current().host
        text = resolver.bind_address(world, address[0], address[1], self.family)
        port = address[1] or here.free_port()
        ports = here.datagram_ports if self.type == socket.SOCK_DGRAM else here.ports
        ports.check(port, text, is_shared=self.is_shared, only_ipv6=self.only_ipv6)
        self.bound = seen(text, port, self.family)

    @classmethod
    def at(cls, address: str, port: Any) -> SimSocket:
        """One that listens there, for who asks for its name."""
        if not address:
            return cls(socket.AF_UNIX, bound=port)
        return cls(family_of(address), bound=seen(address, port, family_of(address)))

    def address(self) -> tuple[str, Any]:
        """What it is bound to, as `harness.sim.net.ports` has it."""
        if self.bound is None:
            return (ANY6 if self.family == socket.AF_INET6 else ANY), 0
        return ("", self.bound) if self.family == socket.AF_UNIX else (plain(self.bound[0]), self.bound[1])

    def getsockname(self) -> Any:
        """The address of this end."""
        if self.endpoint is not None:
            return self.endpoint.get_extra_info("sockname")
        if self.bound is not None:
            return self.bound
        return "" if self.family == socket.AF_UNIX else seen(*self.address(), self.family)

    def getpeername(self) -> Any:
        """The address of the other end."""
        peer = self.endpoint.get_extra_info("peername") if self.endpoint is not None else None
        if peer is None:
            raise OSError(errno.ENOTCONN, "Transport endpoint is not connected")
        return peer

    # -- connections ------------------------------------------------------------------------------------------

    def connect(self, address: Any) -> None:
        """Connect; without waiting it goes on by itself, and the socket is writable when it is done."""
        if self.type == socket.SOCK_DGRAM:
            self.connect_datagrams(address)
            return
        if self._connecting is None:
            loop = _world().loop
            self._connecting = _in_loop(
                lambda: loop.create_task(loop.sock_connect(cast("Any", self), address))
            )
            self._connecting.add_done_callback(self._connected)
            if self._timeout == 0.0:
                raise BlockingIOError(errno.EINPROGRESS, "Operation now in progress")
        self._wait(self._connecting.done)
        error = None if self._connecting.cancelled() else self._connecting.exception()
        self._connecting = None
        if error is not None:
            raise error

    def connect_datagrams(self, address: Any) -> None:
        """Send to that address only, and hear of it if nobody is there."""
        self._taken = _Taken(self)
        _world().open_datagrams(self._taken, self, address)

    def connect_ex(self, address: Any) -> int:
        """As `connect`; the number of the error."""
        try:
            self.connect(address)
        except OSError as error:
            return error.errno or errno.EIO
        return 0

    def _connected(self, task: asyncio.Task[Any]) -> None:
        error = None if task.cancelled() else task.exception()
        self._error = getattr(error, "errno", None) or (errno.EIO if error is not None else 0)
        self.changed()

    def listen(self, _backlog: int = 128) -> None:
        """Take connections from now on, for `accept` or for the loop."""
        if self._listener is None:
            if self.bound is None:
                self.bind(self.address())
            self._listener = _Listener(_world(), self)

    def unlisten(self) -> None:
        """The loop listens in its place."""
        if self._listener is not None:
            self._listener.close()
            self._listener = None

    def accept(self) -> tuple[SimSocket, Any]:
        """The next connection."""
        listener = self._listener
        if listener is None:
            raise OSError(errno.EINVAL, "Invalid argument")
        self._wait(lambda: bool(listener.waiting))
        endpoint = listener.waiting.popleft()
        return SimSocket(self.family, self.type, endpoint=endpoint), endpoint.get_extra_info("peername")

    # -- bytes ------------------------------------------------------------------------------------------------

    def _bytes(self) -> _Taken:
        if self._taken is None:
            if self.endpoint is None and self.type == socket.SOCK_STREAM:
                raise OSError(errno.ENOTCONN, "Transport endpoint is not connected")
            self._taken = _Taken(self)
            if self.endpoint is None:
                _world().open_datagrams(self._taken, self, None)
            else:
                self.endpoint.attach(self._taken)
        return self._taken

    def recv(self, size: int, flags: int = 0) -> bytes:
        """Bytes, or none at the end."""
        return self._receive(size, flags)[0]

    def recvfrom(self, size: int, flags: int = 0) -> tuple[bytes, Any]:
        """Bytes and where they come from."""
        return self._receive(size, flags)[:2]

    def recvmsg(self, size: int, room: int = 0, flags: int = 0) -> tuple[bytes, list[Any], int, Any]:
        """Bytes, where they come from, and at which address they arrived if the socket was told to say so."""
        if flags & getattr(socket, "MSG_ERRQUEUE", 0):  # errors are raised here, and never queued
            raise BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable")
        data, source, address = self._receive(size, flags)
        beside = []
        if room and address and self._options.get((socket.IPPROTO_IPV6, RECVPKTINFO)):
            packed = ipaddress.IPv6Address(seen(address, 0, socket.AF_INET6)[0]).packed
            beside = [(socket.IPPROTO_IPV6, PKTINFO, packed + struct.pack("=I", 1))]
        return data, beside, 0, source

    def _receive(self, size: int, flags: int) -> tuple[bytes, Any, str]:
        taken = self._bytes()
        if not taken.readable:
            taken.pull()
        self._wait(lambda: taken.readable, 0.0 if flags & getattr(socket, "MSG_DONTWAIT", 0) else None)
        return taken.take(size, is_kept=bool(flags & socket.MSG_PEEK))

    def recv_into(self, buffer: Any, size: int = 0, flags: int = 0) -> int:
        """As `recv`, into a buffer."""
        data = self.recv(size or memoryview(buffer).nbytes, flags)
        memoryview(buffer).cast("B")[: len(data)] = data
        return len(data)

    def recvfrom_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> tuple[int, Any]:
        """As `recvfrom`, into a buffer."""
        data, source = self.recvfrom(nbytes or memoryview(buffer).nbytes, flags)
        memoryview(buffer).cast("B")[: len(data)] = data
        return len(data), source

    def recvmsg_into(self, buffers: Any, room: int = 0, flags: int = 0) -> tuple[int, list[Any], int, Any]:
        """As `recvmsg`, into several buffers."""
        views = [memoryview(buffer).cast("B") for buffer in buffers]
        data, ancillary, flags, source = self.recvmsg(sum(map(len, views)), room, flags)
        stream = io.BytesIO(data)
        return sum(map(stream.readinto, views)), ancillary, flags, source

    def sendfile(self, file: Any, offset: int = 0, count: int | None = None) -> int:
        """Send the contents of a file."""
        data = file_part(file, offset, count)
        self.sendall(data)
        return len(data)

    def dup(self) -> NoReturn:
        """Raise `NotSimulated`: a simulated socket has one owner."""
        raise NotSimulated("a socket cannot be duplicated in the simulator; use the socket itself")

    def send(self, data: Any, _flags: int = 0) -> int:
        """Write as much as there is room for."""
        if self.type == socket.SOCK_DGRAM:
            return self.sendto(data, None)
        taken = self._bytes()
        self._wait(lambda: taken.room > 0)
        if taken.error is not None or taken.transport.is_closing():
            raise BrokenPipeError(errno.EPIPE, "Broken pipe")
        piece = bytes(memoryview(data).cast("B")[: taken.room])
        _in_loop(lambda: taken.transport.write(piece))
        return len(piece)

    def sendall(self, data: Any, _flags: int = 0) -> None:
        """Write all."""
        left = memoryview(data).cast("B")
        while left:
            left = left[self.send(left) :]

    def sendto(self, data: Any, *args: Any) -> int:
        """Send a datagram."""
        if self.endpoint is None:
            self._bytes()
        _in_loop(lambda: self.endpoint.send(bytes(data), args[-1]))
        return len(data)

    def sendmsg(self, buffers: Any, beside: Any = (), flags: int = 0, address: Any = None) -> int:
        """Send what is in several buffers.

        Raises:
            NotSimulated: open files are to go with it.
        """
        if any(one[:2] == (socket.SOL_SOCKET, getattr(socket, "SCM_RIGHTS", 1)) for one in beside):
            raise NotSimulated(
                "files are not sent through sockets in the simulator; let the program that needs the file open it"
            )
        data = b"".join(buffers)
        return self.send(data, flags) if address is None else self.sendto(data, address)

    def shutdown(self, how: int) -> None:
        """End one direction or both."""
        if self.endpoint is None:
            raise OSError(errno.ENOTCONN, "Transport endpoint is not connected")
        if how in (socket.SHUT_WR, socket.SHUT_RDWR):
            self._bytes().transport.write_eof()

    def makefile(self, *args: Any, **options: Any) -> Any:
        """As a file."""
        makefile: Any = _real_socket.makefile
        return makefile(self, *args, **options)

    def _decref_socketios(self) -> None:
        self._io_refs -= 1
        if self._let_go:
            self.close()

    def end(self) -> None:
        """Its process is over: what was written arrives, and then the end."""
        self._io_refs = 0
        self._bytes()
        self.close()

    def detach(self) -> int:
        """Its number; the socket knows nothing of it any more."""
        number = self.fileno()
        self._closed = True
        return number

    def close(self) -> None:
        """Close the connection if no protocol has taken it, and listen no more."""
        self._let_go = True
        if self._closed or self._io_refs > 0:
            return
        self._closed = True
        if threads.simulated() is None:  # the run is over, and Python frees what is left
            return
        self.unlisten()
        if self._taken is not None:
            self._taken.transport.close()
        if self._fd and _world().sockets.get(self._fd) is self:
            del _world().sockets[self._fd]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    # -- waiting ----------------------------------------------------------------------------------------------

    def _wait(self, ready: Callable[[], bool], timeout: float | None = None) -> None:
        """Until it is so.

        Raises:
            BlockingIOError: it is not, and the socket does not wait.
            TimeoutError: it has not become so.
            NotSimulated: the loop's own thread would wait.
        """
        while not ready():
            if 0.0 in (self._timeout, timeout):
                raise BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable")
            if not threads.in_thread():
                raise NotSimulated(
                    "a blocking socket would stop the event loop until the network answers; use "
                    "asyncio.open_connection, or a thread"
                )
            waiter: concurrent.futures.Future[None] = concurrent.futures.Future()
            self.watchers.append(lambda waiter=waiter: waiter.done() or waiter.set_result(None))  # type: ignore[misc]
            try:
                waiter.result(self._timeout)
            except concurrent.futures.TimeoutError:
                raise TimeoutError("timed out") from None

    async def until(self, call: Callable[[], Any]) -> Any:
        """What a non-blocking call gives once it need not wait; for the loop's `sock_*`."""
        while True:
            timeout, self._timeout = self._timeout, 0.0
            try:
                return call()
            except BlockingIOError:
                waiter = asyncio.get_running_loop().create_future()
                self.watchers.append(lambda waiter=waiter: waiter.done() or waiter.set_result(None))  # type: ignore[misc]
            finally:
                self._timeout = timeout
            await waiter

    def changed(self) -> None:
        """There may be something to read, or room to write."""
        watchers, self.watchers = self.watchers, []
        for watcher in watchers:
            watcher()
        for what in list(self._callbacks):
            self._call_back(what)

    def watch(self, what: str, handle: asyncio.Handle | None) -> bool:
        """Call back while it is readable or writable; whether there was a callback before."""
        before = self._callbacks.pop(what, None)
        if handle is not None:
            self._callbacks[what] = handle
            if self.endpoint is not None or self.type == socket.SOCK_DGRAM:
                self._bytes()
            self._call_back(what)
        return before is not None

    def _call_back(self, what: str) -> None:
        handle = self._callbacks.get(what)
        if handle is not None and self._is(what):
            _world().loop.call_soon(self._run, what, handle, context=cpython.context_of(handle))

    def _run(self, what: str, handle: asyncio.Handle) -> None:
        if self._callbacks.get(what) is handle and self._is(what):
            cpython.call_directly(handle)
            self._call_back(what)

    def is_ready(self, what: str) -> bool:
        """Whether it is readable or writable, for a program that then reads by hand."""
        if self._taken is None and getattr(self.endpoint, "is_free", False):
            self._bytes()
        return self._is(what)

    def _is(self, what: str) -> bool:
        if self._listener is not None:
            return what == "readable" and bool(self._listener.waiting)
        if self._connecting is not None and not self._connecting.done():
            return False
        if self._taken is None and self.endpoint is not None:  # a protocol reads it, and leaves only the end
            return (
                what == "writable"
                or self.endpoint.is_closing()
                or getattr(self.endpoint, "peer_ended", False)
            )
        if self._taken is None:
            return self._connecting is not None
        return self._taken.readable if what == "readable" else self._taken.room > 0


def descriptor_of(file: Any) -> int:
    """Return the file descriptor of a file or socket; a descriptor is returned unchanged."""
    return file if isinstance(file, int) else file.fileno()


def file_part(file: Any, offset: int, count: int | None) -> bytes:
    """Read what `sendfile` sends."""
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
    """As `select.poll`, for simulated sockets."""

    def __init__(self) -> None:
        self._asked: dict[int, int] = {}

    def register(self, file: Any, events: int = POLLIN | POLLOUT) -> None:
        """Watch a socket for these events."""
        self._asked[descriptor_of(file)] = events

    modify = register

    def unregister(self, file: Any) -> None:
        """Watch it no more."""
        del self._asked[descriptor_of(file)]

    def poll(self, timeout: float | None = None) -> list[tuple[int, int]]:
        """What has happened, within so many milliseconds."""
        names = {POLLIN: "readable", POLLOUT: "writable"}
        asked = [(file, event) for file, events in self._asked.items() for event in names if events & event]
        ready = ready_of(
            [(file, names[event]) for file, event in asked], None if timeout is None else timeout / 1000
        )
        found: dict[int, int] = {}
        for number in ready:
            file, event = asked[number]
            found[file] = found.get(file, 0) | event
        return list(found.items())


def select_sockets(readers: Any, writers: Any, _others: Any, timeout: float | None = None) -> Any:
    """As `select.select`, for simulated sockets."""
    asked = [(file, "readable") for file in readers] + [(file, "writable") for file in writers]
    ready = [asked[number] for number in ready_of(asked, timeout)]
    return tuple(
        [file for file, what in ready if what == wanted] for wanted in ("readable", "writable", "other")
    )


def ready_of(asked: list[tuple[Any, str]], timeout_s: float | None) -> list[int]:
    """The places of those sockets that are ready, once one is or the time is over.

    Raises:
        NotSimulated: one is a real file, or the loop's own thread would have to wait.
    """
    world = _world()
    numbers = [descriptor_of(file) for file, _ in asked]
    for number in numbers:
        if number not in world.sockets:
            raise NotSimulated(
                f"select waits for the file {number}, which is of the real world; use asyncio's streams, or a socket "
                "made while the program runs"
            )
    end_us = None if timeout_s is None else world.loop.now_us + round(timeout_s * 1e6)
    watched = [world.sockets[number] for number in dict.fromkeys(numbers)]
    while True:
        ready = [at for at, number in enumerate(numbers) if world.sockets[number].is_ready(asked[at][1])]
        left_s = LOOK_S if end_us is None else (end_us - world.loop.now_us) / 1e6
        if ready or left_s <= 0:
            return ready
        if not threads.in_thread():
            raise NotSimulated(
                "select would stop the event loop until something happens; use asyncio's streams, add_reader, or a "
                "thread"
            )
        with _woken_by(watched) as woken, contextlib.suppress(concurrent.futures.TimeoutError):
            woken.result(min(left_s, LOOK_S))


@contextlib.contextmanager
def _woken_by(watched: list[SimSocket]) -> Iterator[concurrent.futures.Future[None]]:
    """Has a result as soon as something changes at one of the sockets."""
    woken: concurrent.futures.Future[None] = concurrent.futures.Future()

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    for sock in watched:
        sock.watchers.append(wake)
    try:
        yield woken
    finally:
        for sock in watched:
            if wake in sock.watchers:
                sock.watchers.remove(wake)


class ByHand(asyncio.BaseProtocol):
    """A protocol that is a kernel's buffer, and no part of a program."""

    def message_received(self, address: str, data: bytes, source: Any) -> None:
        """A datagram has arrived at this address."""
        raise NotImplementedError


class _Taken(ByHand, asyncio.Protocol, asyncio.DatagramProtocol):
    """What has arrived for a socket that its program reads by hand."""

    def __init__(self, owner: SimSocket) -> None:
        self._owner = owner
        self._arrived: deque[tuple[bytes, Any, str]] = deque()
        self._ended = False
        self.error: Exception | None = None
        self.transport: Any = None

    def pull(self) -> None:
        """Within a host, what was written can be read at once."""
        peer = getattr(self.transport, "peer", None)
        if peer is not None:
            peer.out.pull()

    @property
    def readable(self) -> bool:
        """Whether there is something, were it the end."""
        return bool(self._arrived) or self._ended or self.error is not None

    @property
    def room(self) -> int:
        """How much can be written; a broken connection takes all, and says so."""
        if self.transport.is_closing() or not hasattr(self.transport, "get_write_buffer_size"):
            return ROOM_BYTES
        unsent: int = self.transport.get_write_buffer_size()
        return max(0, ROOM_BYTES - unsent)

    def take(self, size: int, *, is_kept: bool = False) -> tuple[bytes, Any, str]:
        """What has arrived first, from where, and at which address."""
        if not self._arrived:
            error, self.error = self.error, None
            if error is not None:
                raise error
            return b"", None, ""
        data, source, address = self._arrived[0]
        if not is_kept:
            self._arrived.popleft()
            if len(data) > size and self._owner.type == socket.SOCK_STREAM:
                self._arrived.appendleft((data[size:], source, address))
        return data[:size], source, address

    def connection_made(self, transport: Any) -> None:
        """As `asyncio.Protocol`, like all that follows."""
        self.transport = transport
        self._owner.endpoint = transport
        if hasattr(transport, "set_write_buffer_limits"):
            transport.set_write_buffer_limits(high=ROOM_BYTES - 1, low=ROOM_BYTES // 2)

    def data_received(self, data: bytes) -> None:
        self._arrived.append((data, None, ""))
        self._owner.changed()

    def message_received(self, address: str, data: bytes, source: Any) -> None:
        self._arrived.append((data, source, address))
        self._owner.changed()

    def error_received(self, exc: Exception) -> None:
        self.error = exc
        self._owner.changed()

    def eof_received(self) -> bool:
        self._ended = True
        self._owner.changed()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self._ended, self.error = True, exc
        self._owner.changed()

    def resume_writing(self) -> None:
        self._owner.changed()


class _Listener:
    """A port whose connections wait for `accept`."""

    def __init__(self, world: NetWorld, owner: SimSocket) -> None:
        self.context = contextvars.copy_context()
        self.process = world.current()
        self.waiting: deque[Any] = deque()
        self._owner = owner
        self._ports = world.current().host.ports
        address, port = owner.address()
        self._ports.add(port, address, self, is_shared=owner.is_shared, only_ipv6=owner.only_ipv6)

    def take(self, endpoint: Any) -> None:
        """Somebody has connected."""
        self.waiting.append(endpoint)
        self._owner.changed()

    def close(self) -> None:
        """Listen no more."""
        self._ports.remove(self)


def _world() -> NetWorld:
    simulation = threads.simulated()
    if simulation is None:
        raise OSError(errno.EBADF, "Bad file descriptor: the simulation of this socket is over")
    return cast("NetWorld", simulation.world)


def _in_loop(call: Callable[[], Any]) -> Any:
    """What transports and tasks do needs a running loop, which a thread does not have."""
    loop = _world().loop
    before = cpython.get_running_loop()
    cpython.set_running_loop(loop)
    try:
        return call()
    finally:
        cpython.set_running_loop(before)
