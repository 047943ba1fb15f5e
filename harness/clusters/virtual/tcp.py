"""The TCP sockets of a traced program, each of which is a Unix socket whose other end the harness holds.

The kernel then gives the program the behaviour that it expects:

    a connect in progress   the socket is not writable, because the harness has filled its buffer with padding
    a failed connect        the harness closes its end with the padding unread, which raises POLLERR
    back-pressure           the harness stops reading while `WINDOW_BYTES` are in flight
    a close                 the harness reads the end of the stream, or a reset if the program left data unread
"""

from __future__ import annotations

import contextlib
import errno
import select
import socket
from collections import deque

from splitbrain.harness.clusters.virtual.connection import DATA_TIMEOUT_US, End
from splitbrain.harness.clusters.virtual.internet import Address, Interface, unix_socket
from splitbrain.harness.clusters.virtual.ip_socket import BUFFER_BYTES, INTEGER, IpSocket, borrowed
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.nemesis.linux.tracer.control import SocketCall

PADDING = bytes(BUFFER_BYTES // 2 + 1)  # a Unix socket is writable while a quarter of its buffer is in use
WINDOW_BYTES = 512 * 1024
SEGMENT_BYTES = 64 * 1024
#: A program that has written this much may wait for room. So may one that has made many tiny writes, but that is rare
#: enough to let it wait for `LATE_WAKE_US`.
FULL_BYTES, LATE_WAKE_US = 8 * 1024, 40_000
ABORTIVE_LINGER = 1  # on, for 0 seconds
READING = select.EPOLLIN | select.EPOLLRDHUP


class TcpSocket(IpSocket):
    """A socket that is new, listening or connected."""

    type, protocol = socket.SOCK_STREAM, socket.IPPROTO_TCP

    def __init__(self, interface: Interface, *, is_ipv6: bool) -> None:
        super().__init__(interface, interface.tcp_ports, is_ipv6=is_ipv6)
        self.end: _ProgramEnd | None = None
        self.unaccepted: deque[TcpSocket] = deque()
        self._is_connecting = False

    def listen(self, call: SocketCall) -> None:
        """Perform `listen`."""
        if not self.local[1]:
            self.bind(call, self.local)
        with borrowed(call) as theirs:
            theirs.listen(call.first if call.first >= 0 else socket.SOMAXCONN)
        self.options[socket.SOL_SOCKET, socket.SO_ACCEPTCONN] = INTEGER.pack(1)

    def take(self, local: Address, remote: Address) -> End | None:
        """Queue a connection for `accept`. Return None if it does not listen; raise `BlockingIOError` if it is full."""
        ours = unix_socket(socket.SOCK_STREAM)
        if error := ours.connect_ex(self.path):
            ours.close()
            if error == errno.EAGAIN:
                raise os_error(error)
            self.release_if_closed()
            return None
        accepted = TcpSocket(self.interface, is_ipv6=self.is_ipv6)
        accepted.local, accepted.remote = local, remote
        accepted.options = self.options | {(socket.SOL_SOCKET, socket.SO_ACCEPTCONN): INTEGER.pack(0)}
        accepted.end = _ProgramEnd(accepted, ours, remote)
        self.unaccepted.append(accepted)
        self.interface.wake(0)
        return accepted.end

    def connect(self, call: SocketCall, remote: Address) -> None:
        """Perform `connect`. The first call starts the handshake, and a later one reports its result."""
        if self.end is not None:
            self._report_handshake(self.end)
            return
        if (target := self.interface.route(remote[0])) is None:
            raise os_error(errno.ENETUNREACH)
        self.local = self.source_for(remote[0]), self.local[1] or self.interface.free_port()
        self.release()
        with borrowed(call) as theirs:
            theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
            self.end = _ProgramEnd(self, self.interface.internet.pair_with(theirs), remote)
            theirs.send(PADDING, socket.MSG_DONTWAIT)
        self._is_connecting = True
        self.end.connect(target)
        raise os_error(errno.EINPROGRESS)

    def _report_handshake(self, end: End) -> None:
        if not end.is_established:
            error, self.error = self.error, 0
            raise os_error(errno.EALREADY if end.is_open else error or errno.ECONNABORTED)
        if not self._is_connecting:
            raise os_error(errno.EISCONN)
        self._is_connecting = False


class _ProgramEnd(End):
    """Moves bytes between a connection and the harness's end of a program's socket."""

    def __init__(self, owner: TcpSocket, ours: socket.socket, remote: Address) -> None:
        super().__init__(owner.interface, owner.local, remote)
        self._owner, self._socket = owner, ours
        self._unwritten = b""
        self._events = 0  # all that the socket has had
        self._is_window_full = self._has_sent_eof = False
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
        self.interface.watch(ours, self._on_events, READING)

    def on_established(self) -> None:
        self._owner.remote = self.remote
        self._socket.recv(len(PADDING))
        self.interface.wake(0)
        self._read()

    def on_error(self, error: OSError) -> None:
        self._owner.error = error.errno or errno.ECONNRESET
        self.interface.discard(self._socket)
        self.interface.wake(0)

    def _close(self) -> None:
        self.mark_closed()
        self.interface.discard(self._socket)

    def _abort(self) -> None:
        self._close()
        self.send_reset()

    def _on_events(self, events: int) -> None:
        self._events |= events
        if self.is_open and not self.is_established and events & select.EPOLLHUP:
            self._close()
        if self.is_open and self.is_established:
            self._read()
        if self.is_open and self._unwritten:
            self._write(self._unwritten)

    # -- from the program

    def _read(self) -> None:
        user_timeout_ms = self._owner.number(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
        self.timeout_us = 1000 * user_timeout_ms or DATA_TIMEOUT_US
        try:
            self._send_written()
        except BlockingIOError:
            return
        except ConnectionResetError:
            self._abort()
            return
        if self._has_sent_eof and self._events & select.EPOLLHUP:
            self._close()

    def _send_written(self) -> None:
        while not self._has_sent_eof:
            self._is_window_full = self.unacknowledged >= WINDOW_BYTES and not self._events & select.EPOLLHUP
            if self._is_window_full:
                return
            if data := self._socket.recv(SEGMENT_BYTES):
                self.send(data)
                self.interface.wake(0 if len(data) >= FULL_BYTES else LATE_WAKE_US)
                if len(data) < SEGMENT_BYTES and not self._events & select.EPOLLRDHUP:
                    return
            elif (
                self._events & select.EPOLLHUP
                and self._owner.number(socket.SOL_SOCKET, socket.SO_LINGER) == ABORTIVE_LINGER
            ):
                raise ConnectionResetError
            else:
                self._has_sent_eof = True
                self.send(None)

    def delivered(self, count: int) -> None:
        super().delivered(count)
        if self._is_window_full:
            self._is_window_full = False
            self.interface.internet.loop.post(0, self._on_events, 0)

    # -- to the program

    def on_data(self, item: bytes | None) -> None:
        if item is None:
            self._socket.shutdown(socket.SHUT_WR)
            self.interface.wake(0)
        else:
            self._write(item)

    def _write(self, data: bytes) -> None:
        try:
            with contextlib.suppress(BlockingIOError):
                data = data[self._socket.send(data, socket.MSG_NOSIGNAL) :]
                self.interface.wake(0)
        except BrokenPipeError:  # the program has shut down its reading side; a close is noticed by `_read`
            data = b""
        was_readable, self.readable, self._unwritten = self.readable, not data, data
        if self.readable != was_readable:
            self.interface.change_events(self._socket, READING | (select.EPOLLOUT if data else 0))
        if self.readable and not was_readable:
            self.peer.out.resume()
