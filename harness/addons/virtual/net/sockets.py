"""The simulated sockets of one program, and the dispatch of its system calls to them.

The *tracer*, the ptrace program that runs it, forwards each socket call as a `SocketCall`, whose integer arguments are
`first` and `second`. The tracer keeps a copy of each socket's poll state, so that it can answer `poll` and some other
calls by itself. `take_changes` keeps that copy up to date.
"""

from __future__ import annotations

import errno
import functools
import socket
import sys
from collections.abc import Callable

from splitbrain.harness.addons.virtual.net.abi import READABLE, Address
from splitbrain.harness.addons.virtual.net.internet import CLIENTS_ADDRESS, Interface
from splitbrain.harness.addons.virtual.net.ip_socket import DONE, IpSocket, would_block
from splitbrain.harness.addons.virtual.net.tcp import TcpSocket
from splitbrain.harness.addons.virtual.net.udp import UdpSocket
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.nemesis.linux.tracer.control import CHANGE, Operation, SocketCall, SocketResult

#: The socket method that performs each operation, such as `bind` for BIND. The table itself opens, closes and accepts.
_METHODS = {operation.value: sys.intern(operation.name.lower()) for operation in Operation}
_SEND = Operation.SEND.value


class SocketTable:
    """The sockets of one simulated machine, by inode; a `nemesis.linux.tracer.control.Sockets`.

    Args:
        wake: schedules the program to run, so that it sees a new event.
        on_unavailable: called with a description of a socket option that was rejected because it is not simulated.

    Attributes:
        responses: how often the machine has sent to a client.
    """

    def __init__(
        self, interface: Interface, wake: Callable[[], None], on_unavailable: Callable[[str], None]
    ) -> None:
        self._interface, self._wake, self._on_unavailable = interface, wake, on_unavailable
        self._sockets: dict[int, IpSocket] = {}
        # By inode: the new poll events of each socket that may have changed.
        self._events: dict[int, int] = {}
        self._is_in_call = False
        self.responses = 0
        self._handlers: dict[int, Callable[[SocketCall], SocketResult]] = {
            Operation.OPEN: self._open,
            Operation.CLOSE: self._close,
            Operation.ACCEPT: self._accept,
        }

    def perform(self, call: SocketCall) -> SocketResult:
        """Perform a call."""
        handler = self._handlers.get(call.operation) or getattr(
            self._sockets[call.inode], _METHODS[call.operation], _not_supported
        )
        is_send = call.operation == _SEND
        if is_send or not call.is_deferred:  # the tracer knows the state after any other deferred call
            self._events.setdefault(call.inode, 0)
        if is_send and (peer := self._sockets[call.inode].peer()):
            self.responses += peer[0] == CLIENTS_ADDRESS
        self._is_in_call = True
        try:
            return handler(call)
        except OSError as error:
            if error.errno == errno.ENOPROTOOPT:
                verb = "set" if call.operation == Operation.SET_OPTION else "get"
                self._on_unavailable(f"{verb}sockopt with level {call.first} and option {call.second}")
            return SocketResult(-(error.errno or errno.EIO))
        finally:
            self._is_in_call = False

    def take_changes(self) -> list[bytes]:
        """Return an encoded `CHANGE` for each socket that may have changed: its state, events and short input."""
        changes = []
        for inode, events in self._events.items():
            sock = self._sockets.get(inode)
            state = sock.state() if sock is not None else 0
            preview = sock.preview() if state & READABLE and isinstance(sock, TcpSocket) else b""
            changes.append(CHANGE.pack(inode, state, events, len(preview)) + preview)
        self._events.clear()
        return changes

    def ends_of(self, inode: int) -> tuple[Address, Address | None]:
        """Return the local and the remote address of a socket."""
        return self._sockets[inode].local, self._sockets[inode].peer()

    def close_all(self) -> None:
        """Close the sockets of a program that has ended."""
        for sock in self._sockets.values():
            sock.close()
        self._sockets.clear()
        self._events.clear()

    def _notify(self, inode: int, events: int) -> None:
        self._events[inode] = self._events.get(inode, 0) | events
        if not self._is_in_call:
            self._wake()

    def _open(self, call: SocketCall) -> SocketResult:
        family, socket_type = call.first, call.second
        socket_class = TcpSocket if socket_type == socket.SOCK_STREAM else UdpSocket
        notify = functools.partial(self._notify, call.inode)
        self._sockets[call.inode] = socket_class(self._interface, notify, is_ipv6=family == socket.AF_INET6)
        return DONE

    def _close(self, call: SocketCall) -> SocketResult:
        return self._sockets.pop(call.inode).close()

    def _accept(self, call: SocketCall) -> SocketResult:
        listener, inode = self._sockets[call.inode], call.first
        if not isinstance(listener, TcpSocket):
            return _not_supported(call)
        if not listener.accept_queue():
            return would_block(listener.options.receive_timeout_us)
        # The tracer only asks whether a connection waits; it calls again with the new socket's inode.
        if not inode:
            return DONE
        connection, notify = listener.accept_queue().popleft(), functools.partial(self._notify, inode)
        self._sockets[inode] = TcpSocket(
            self._interface, notify, is_ipv6=listener.is_ipv6, accepted=connection
        )
        notify(0)  # no event, but the tracer needs the new socket's state
        return SocketResult(address=listener.encode(connection.remote))


def _not_supported(_call: SocketCall) -> SocketResult:
    raise os_error(errno.EOPNOTSUPP)
