"""The system calls of a program on a simulated TCP socket, with the results and poll events of Linux.

The protocol itself is in `Connection` and its `Sender`. The *tracer*, the ptrace program that runs the server, forwards
each call as a `SocketCall`, whose integer arguments are `first` and `second`. It splits a long send or receive into
parts, and repeats a blocking call that returned `would_block`. `DONE` is the result of a call that returns 0.

To save round trips, the tracer answers some calls by itself. `TcpSocket.state` tells it when that is safe, with
the flags of its `sockets.h`.
"""

from __future__ import annotations

import copy
import errno
import socket
import struct
from collections import deque
from collections.abc import Callable

from splitbrain.harness.addons.virtual.net import abi, options
from splitbrain.harness.addons.virtual.net.abi import (
    ALL_EVENTS,
    ERROR,
    HANGUP,
    READ_HANGUP,
    READABLE,
    WRITABLE,
    Address,
    UnsupportedCall,
)
from splitbrain.harness.addons.virtual.net.connection import (
    CLOSED,
    CLOSING,
    ESTABLISHED,
    FIN_WAIT1,
    LAST_ACK,
    LISTEN,
    SYN_SENT,
    Connection,
    ignore_events,
)
from splitbrain.harness.addons.virtual.net.internet import Interface, family_of
from splitbrain.harness.addons.virtual.net.ip_socket import DONE, IpSocket, directions_of, would_block
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.loop import US_PER_S
from splitbrain.harness.sim.pipe import RETRY_US_MIN
from splitbrain.nemesis.linux.tracer.control import (
    CHUNK_BYTES,
    DEFERRED_BYTES_MAX,
    IS_AT_END,
    IS_EMPTY,
    IS_REMOTE,
    IS_STEADY,
    LINGERS,
    LISTENS,
    PREVIEW_BYTES_MAX,
    SocketCall,
    SocketResult,
)

# The defaults of Linux.
BACKLOG_MAX = 4096
INITIAL_SEND_BUFFER, INITIAL_SEGMENT_BYTES = 16_384, 536
#: The fields of `struct tcp_info` that are filled in:
#: the state, the retransmission timeout, both segment sizes, and the unacknowledged segments.
TCP_INFO = struct.Struct("=B7xI4x3I204x")
_AWAITING_ACK_OF_FIN = (FIN_WAIT1, CLOSING, LAST_ACK)
_STEADY_WITH_INPUT = IS_REMOTE | IS_STEADY | WRITABLE | READABLE
_STEADY_AND_EMPTY = IS_REMOTE | IS_STEADY | WRITABLE | IS_EMPTY


class Listener:
    """The connections that wait for `accept`."""

    def __init__(self, owner: IpSocket) -> None:
        self.backlog = 0
        self.queue: deque[Connection] = deque()
        self._owner = owner
        self._deferred: dict[Connection, None] = {}  # held back by TCP_DEFER_ACCEPT until they have data

    def admit(self, client: Connection) -> bool:
        """Complete a client's handshake and return True; or return False if the backlog is full."""
        if len(self.queue) > self.backlog:
            return False
        connection = Connection(self._owner.interface, copy.copy(self._owner.options))
        connection.answer(client)
        self._deferred[connection] = None
        if delay_s := connection.options.defer_accept_s:
            connection.on_events = lambda _events: self._offer(connection)
            connection.interface.internet.loop.post(delay_s * US_PER_S, self._offer, connection)
        else:
            self._offer(connection)
        return True

    def _offer(self, connection: Connection) -> None:
        """Move a connection into the queue for `accept`, unless that has been done."""
        if connection in self._deferred:
            del self._deferred[connection]
            self.queue.append(connection)
            self._owner.notify(READABLE)

    def close(self) -> None:
        """Reset all connections."""
        connections, self._deferred = [*self.queue, *self._deferred], {}
        for connection in connections:
            connection.abort()


class TcpSocket(IpSocket):
    """A socket that is new, listening or connected."""

    type, protocol = socket.SOCK_STREAM, socket.IPPROTO_TCP

    def __init__(
        self,
        interface: Interface,
        notify: Callable[[int], None],
        *,
        is_ipv6: bool,
        accepted: Connection | None = None,
    ) -> None:
        super().__init__(interface, interface.tcp_ports, notify, is_ipv6=is_ipv6)
        if accepted is not None:
            self.options, self.local = accepted.options, accepted.local
        self._connection = accepted or Connection(interface, self.options)
        self._connection.on_events = notify
        self._listener: Listener | None = None
        self._is_connecting = False  # no `connect` has reported the result of the handshake yet
        self._is_connected = accepted is not None  # remains true after the connection has ended

    def state(self) -> int:
        """Return the poll events that hold now, combined with the flags for the tracer."""
        if self._listener is not None:
            state = 0
            if self._listener.queue:
                state |= READABLE
            if not self.options.receive_timeout_us:  # an accept would wait without a timeout
                state |= LISTENS
            return state
        connection = self._connection
        if self._is_steady():
            return _STEADY_WITH_INPUT if connection.unread else _STEADY_AND_EMPTY

        # The general case: first errors and hangups, then the input side, then the output side.
        state = 0
        if connection.error:
            state |= ERROR
        if connection.state == CLOSED or (connection.is_read_shut and connection.is_write_shut):
            state |= HANGUP

        if connection.is_read_shut:
            state |= READABLE | READ_HANGUP
        elif connection.unread:
            if len(connection.unread) >= connection.low_water():
                state |= READABLE
        elif not state and not self.options.receive_timeout_us:  # a receive would wait without a timeout
            state = IS_EMPTY

        if connection.state != SYN_SENT:
            # As on Linux, a socket also counts as writable if a send would fail at once.
            if connection.is_write_shut or connection.sender is None:
                state |= WRITABLE
            elif connection.sender.is_writable():
                state |= WRITABLE

        if connection.is_remote:
            state |= IS_REMOTE
        if connection.has_peer_finished and not connection.unread:
            state |= IS_AT_END
        if self.options.lingers and self.options.linger_s:  # a close may wait
            state |= LINGERS
        return state

    def _has_default_blocking(self) -> bool:
        """Return whether it is connected, and has no option that changes when a call waits."""
        connection, socket_options = self._connection, self.options
        return connection.state == ESTABLISHED and not (
            connection.is_read_shut
            or socket_options.receive_timeout_us
            or socket_options.linger_s
            or socket_options.unsent_low_water
            or socket_options.receive_low_water > 1
        )

    def _is_steady(self) -> bool:
        """Return whether a short send and a close cannot wait, fail, or affect this host's other sockets."""
        sender = self._connection.sender
        if sender is None or not self._connection.is_remote or not self._has_default_blocking():
            return False
        # The tracer may accept `DEFERRED_BYTES_MAX` by itself. Even then, the send buffer must be at most half full.
        return 2 * (sender.queued() + DEFERRED_BYTES_MAX) <= sender.capacity()

    def preview(self) -> bytes:
        """Return a copy of the unread input, from which the tracer can answer a receive by itself.

        Return b"" if the input is long, or if reading it could unblock the peer.
        """
        unread = self._connection.unread
        # The buffer is less than half full, so the peer is not blocked.
        can_preview = (
            0 < len(unread) < min(PREVIEW_BYTES_MAX, self._connection.window())
            and self._has_default_blocking()
        )
        return bytes(unread) if can_preview else b""

    def peer(self) -> Address | None:
        return None if self._connection.state in (CLOSED, SYN_SENT) else self._connection.remote

    def has_port(self) -> bool:
        return self.binding is not None or self._connection.state != CLOSED

    def take_error(self) -> int:
        error, self._connection.error = self._connection.error, 0
        return error

    # -- listening

    def listen(self, call: SocketCall) -> SocketResult:
        """Perform `listen`."""
        if self._is_connecting or self._is_connected:
            raise os_error(errno.EINVAL)
        if self._listener is None:
            binding = self.binding or self.claim(self.local[0])
            self.bindings.check(binding)
            self._listener, binding.is_listening = Listener(self), True
            self.bindings.add(binding, self._listener)
        backlog = call.first % 2**32  # as unsigned, so a negative backlog means the maximum
        self._listener.backlog = min(backlog, BACKLOG_MAX)
        return DONE

    def accept_queue(self) -> deque[Connection]:
        """Return the connections that wait for `accept`, or raise `OSError` if it does not listen."""
        if self._listener is None:
            raise os_error(errno.EINVAL)
        return self._listener.queue

    def _stop_listening(self) -> None:
        if self._listener is not None and self.binding is not None:
            self._listener.close()
            self._listener, self.binding.is_listening = None, False
            # Keep the port bound, but without a listener that receives its new connections.
            self.bindings.remove(self.binding)
            self.bindings.add(self.binding)
            self._release_ephemeral_port()

    def _release_ephemeral_port(self) -> None:
        """Give up the port, unless the program has chosen it with `bind`."""
        _, requested_port = self.requested
        if not requested_port:
            self.release()

    # -- connecting

    def connect(self, call: SocketCall) -> SocketResult:
        """Perform `connect`. The first call starts the handshake, and a later one may report its result."""
        is_blocking = call.first
        has_waited = call.second  # the tracer is repeating a blocking call
        is_first = not self._is_connecting  # no earlier `connect` is pending
        if family_of(call.address) == socket.AF_UNSPEC:
            self._disconnect()
            return DONE
        if self._is_connected or self._listener is not None:
            raise os_error(errno.EISCONN if self._listener or self._connection.sender else errno.EINVAL)
        if is_first and not has_waited:
            self._start_handshake(self.destination(call.address, is_ipv6=self.is_ipv6))
        # The first non-blocking call reports EINPROGRESS even if the handshake has already ended.
        if self._connection.state == SYN_SENT or (is_first and not is_blocking):
            return would_block(
                self.options.send_timeout_us, errno.EINPROGRESS if is_first or has_waited else errno.EALREADY
            )
        if self._connection.state == CLOSED:  # the handshake has failed
            error = self.take_error() or errno.ECONNABORTED
            self._disconnect()
            raise os_error(error)
        self._is_connecting, self._is_connected = False, True
        return DONE

    def _start_handshake(self, remote: Address) -> None:
        if (target := self.interface.route(remote[0])) is None:
            raise os_error(errno.ENETUNREACH)
        host = self.source_for(remote[0])
        port = self.binding.port if self.binding is not None else self.bindings.free_port(remote)
        if self.bindings.is_connected((host, port), remote):
            raise os_error(errno.EADDRNOTAVAIL)
        self._release_ephemeral_port()  # the connection holds it from now on
        self.move_to(host, port)
        self._is_connecting, self._connection.error = True, 0
        self._connection.connect(target, self.local, remote)

    def _disconnect(self) -> None:
        """Stop listening or abort the connection, so that the socket can connect again."""
        self._stop_listening()
        old, self._connection = self._connection, Connection(self.interface, self.options)
        self._connection.error = old.error if old.state == CLOSED else errno.ECONNRESET
        old.on_events, self._connection.on_events = ignore_events, self.notify
        old.abort()
        self._is_connecting = self._is_connected = False
        self.move_to(self.requested[0], self.local[1])
        self.notify(ALL_EVENTS)

    def shutdown(self, call: SocketCall) -> SocketResult:
        """Perform `shutdown`."""
        ends_reading, ends_writing = directions_of(call)
        connection = self._connection
        self.notify(ALL_EVENTS)
        if self._listener is not None or connection.state == SYN_SENT:
            if ends_reading or self._listener is None:
                self._disconnect()
            return DONE
        if self._is_connecting:
            self._is_connecting, self._is_connected = False, True
        was_closed = connection.state == CLOSED
        connection.is_read_shut |= ends_reading
        if ends_writing:
            connection.shut_down_output()
        if was_closed:
            raise os_error(errno.ENOTCONN)
        return DONE

    def close(self) -> SocketResult:
        self._stop_listening()
        self.release()
        self._connection.close()
        if not self.options.lingers or self._connection.state not in _AWAITING_ACK_OF_FIN:
            return DONE
        # SO_LINGER: the call waits until the peer acknowledges the FIN, or the linger time ends.
        self._connection.on_events = self._check_linger
        return SocketResult(timeout_ns=1000 * US_PER_S * self.options.linger_s)

    def _check_linger(self, events: int) -> None:
        if self._connection.state not in _AWAITING_ACK_OF_FIN:
            self._connection.on_events = ignore_events
            self.notify(events)

    # -- data

    def send(self, call: SocketCall) -> SocketResult:
        """Perform one part of a send; `call.done_bytes` were sent in earlier parts."""
        flags, connection = call.first, self._connection
        if flags & abi.MSG_OOB:
            raise UnsupportedCall("send with MSG_OOB")
        if flags & abi.MSG_FASTOPEN:  # as with net.ipv4.tcp_fastopen = 0
            raise os_error(errno.EOPNOTSUPP)
        if connection.state == SYN_SENT:
            return would_block(self.options.send_timeout_us)
        if connection.sender is None or connection.is_write_shut:
            if not call.done_bytes:
                self.raise_error()
            raise os_error(errno.EPIPE)
        size = connection.sender.write(call.payload, has_more=bool(flags & abi.MSG_MORE))
        return SocketResult(size) if size or not call.payload else would_block(self.options.send_timeout_us)

    def receive(self, call: SocketCall) -> SocketResult:
        """Perform one part of a receive; `call.done_bytes` were received in earlier parts."""
        flags, buffer_bytes = call.first, call.second
        received_bytes, connection = call.done_bytes, self._connection
        if flags & abi.MSG_ERRQUEUE:
            raise os_error(errno.EAGAIN)
        if self._listener is not None:
            raise os_error(errno.ENOTCONN)
        if flags & abi.MSG_OOB:
            raise os_error(errno.EINVAL)
        start = received_bytes if flags & abi.MSG_PEEK else 0  # a peek has left its earlier parts in `unread`
        available = len(connection.unread) - start
        if available <= 0:
            return self._receive_nothing(received_bytes)
        size = min(available, buffer_bytes - received_bytes, CHUNK_BYTES)
        data = b"" if flags & abi.MSG_TRUNC else bytes(connection.unread[start : start + size])
        if not flags & abi.MSG_PEEK:
            connection.consume(size)
        wants_more = (
            available > size or flags & abi.MSG_WAITALL or received_bytes + size < connection.low_water()
        )
        return SocketResult(size, data, is_partial=bool(wants_more) and received_bytes + size < buffer_bytes)

    def _receive_nothing(self, done_bytes: int) -> SocketResult:
        """Handle a receive that finds no input: raise the pending error, report the end of the stream, or wait."""
        connection = self._connection
        if not done_bytes and not connection.has_peer_finished:
            self.raise_error()
        if connection.is_read_shut:
            return DONE
        if connection.state == CLOSED:
            raise os_error(errno.ENOTCONN)
        return would_block(self.options.receive_timeout_us)

    def queue_size(self, call: SocketCall) -> SocketResult:
        """Perform an `ioctl` that asks for the number of unread, unacknowledged or unsent bytes."""
        sender = self._connection.sender
        request = call.first
        if request == abi.SIOCATMARK:
            return DONE
        if self._listener is not None:
            raise os_error(errno.EINVAL)
        if request == abi.SIOCINQ or sender is None:
            return SocketResult(len(self._connection.unread))
        return SocketResult(sender.queued() if request == abi.SIOCOUTQ else len(sender.unsent))

    # -- options

    def set_option(self, call: SocketCall) -> SocketResult:
        level, name, sender = call.first, call.second, self._connection.sender
        if level == socket.SOL_SOCKET and name in (options.SO_TIMESTAMP, options.SO_TIMESTAMPNS):
            raise os_error(errno.ENOPROTOOPT)
        super().set_option(call)
        match level, name:
            case (socket.SOL_SOCKET, socket.SO_KEEPALIVE) | (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE):
                self._connection.restart_keepalive()
            case socket.IPPROTO_TCP, socket.TCP_NODELAY if sender is not None and self.options.no_delay:
                sender.flush()
            case socket.IPPROTO_TCP, socket.TCP_CORK if sender is not None and not self.options.cork:
                sender.flush()
            case socket.SOL_SOCKET, socket.SO_RCVLOWAT:
                self.notify(self.state() & READABLE)
        return DONE

    def option_value(self, level: int, name: int) -> int | bytes:
        sender = self._connection.sender
        segment_bytes = (
            sender.segment_bytes if sender else self.options.segment_bytes or INITIAL_SEGMENT_BYTES
        )
        match level, name:
            case socket.SOL_SOCKET, socket.SO_SNDBUF:
                return sender.capacity() if sender else self.options.send_buffer or INITIAL_SEND_BUFFER
            case socket.SOL_SOCKET, socket.SO_RCVBUF:
                return self._connection.capacity()
            case socket.IPPROTO_TCP, socket.TCP_MAXSEG:
                return segment_bytes
            case socket.IPPROTO_TCP, socket.TCP_INFO if self._listener is not None:
                return TCP_INFO.pack(LISTEN, 0, 0, 0, len(self._listener.queue))
            case socket.IPPROTO_TCP, socket.TCP_INFO:
                # The number of unacknowledged segments, rounded up.
                in_flight = -(-sender.unacknowledged // segment_bytes) if sender else 0
                return TCP_INFO.pack(
                    self._connection.state, RETRY_US_MIN, segment_bytes, segment_bytes, in_flight
                )
        return super().option_value(level, name)
