"""The UDP sockets of a traced program, each of which is a Unix socket that is connected to one of the harness."""

from __future__ import annotations

import contextlib
import errno
import socket
from collections import deque
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.clusters.virtual.internet import Address, Interface, unix_socket
from splitbrain.harness.clusters.virtual.ip_socket import BUFFER_BYTES, IpSocket, UnsupportedCall, borrowed
from splitbrain.harness.clusters.virtual.traffic import Traffic
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.net import ports
from splitbrain.nemesis.linux.tracer.control import SocketCall

DATAGRAM_BYTES_MAX = 65_507


class Datagram(NamedTuple):
    """A message on the simulated network."""

    source: Address
    destination: Address
    data: bytes
    sent_us: int


def record(traffic: Traffic, src: str, dst: str, datagram: Datagram, *, is_lost: bool) -> None:
    """Add a datagram to the journal."""
    traffic.add(datagram.sent_us, src, dst, f"udp {datagram.destination[1]}", datagram.data, is_lost=is_lost)


def deliver(interface: Interface, src: str, datagram: Datagram) -> None:
    """Pass a datagram that has reached a host to the socket that is bound to its port, if there is one."""
    host, port = datagram.destination
    bound = interface.udp_ports.find(port, host, datagram.source)
    is_queued = bound is not None and bound.owner.queue(datagram)
    record(interface.internet.traffic, src, interface.name, datagram, is_lost=not is_queued)


class UdpSocket(IpSocket):
    """A datagram socket. The kernel queues the contents of what arrives, and this class their senders."""

    type, protocol = socket.SOCK_DGRAM, socket.IPPROTO_UDP
    _socket: socket.socket  # while it is bound

    def __init__(self, interface: Interface, *, is_ipv6: bool) -> None:
        super().__init__(interface, interface.udp_ports, is_ipv6=is_ipv6)
        self._senders: deque[Address] = deque()

    def bind(self, call: SocketCall, address: Address) -> None:
        """Perform `bind`."""
        super().bind(call, address)
        self._socket, path = unix_socket(socket.SOCK_DGRAM), self.interface.internet.new_path()
        self.interface.watch(self._socket, self._send_written)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * BUFFER_BYTES)
        self._socket.bind(path)
        self._socket.connect(self.path)
        with borrowed(call) as theirs:
            theirs.connect(path)
        Path(path).unlink()

    def release(self) -> None:
        """Release the port, after sending what the program wrote last."""
        if self.path:
            self._send_written(0)
            self.interface.discard(self._socket)
        super().release()

    def connect(self, call: SocketCall, remote: Address) -> None:
        """Perform `connect`. It succeeds for any address: programs use that to find their own."""
        if not self.local[1]:
            self.bind(call, self.local)
        self.local, self.remote = (self.source_for(remote[0]), self.local[1]), remote

    def send_to(self, call: SocketCall, destination: Address) -> None:
        """Perform a send that names its destination."""
        if len(call.payload) > DATAGRAM_BYTES_MAX:
            raise os_error(errno.EMSGSIZE)
        if not self.local[1]:
            self.bind(call, self.local)
        self._send(call.payload, destination)

    def _send_written(self, _events: int) -> None:
        with contextlib.suppress(BlockingIOError, ConnectionError):
            while self.path:
                data = self._socket.recv(DATAGRAM_BYTES_MAX)
                self.interface.wake(0)
                if self.remote is not None:
                    self._send(data, self.remote)

    def _send(self, data: bytes, destination: Address) -> None:
        internet, host = self.interface.internet, destination[0]
        if ports.is_group(host) or ports.is_broadcast(host):
            raise UnsupportedCall("sendto a multicast or broadcast address")
        if (target := self.interface.route(host)) is not None:
            datagram = Datagram(
                (self.source_for(host), self.local[1]), destination, data, internet.loop.now_us
            )
            internet.network.send(self.interface.name, target.name, datagram)

    def queue(self, datagram: Datagram) -> bool:
        """Make a datagram readable; return False if the socket is full, closed, or connected to another sender."""
        if self.remote not in (None, datagram.source):
            return False
        try:
            self._socket.send(datagram.data, socket.MSG_NOSIGNAL)
        except OSError:
            self.release_if_closed()
            return False
        self._senders.append(datagram.source)
        self.interface.wake(0)
        return True

    def sender(self, flags: int) -> bytes | None:
        """Return the address of the datagram that the program has just received."""
        if not self._senders:  # the socket was shut down
            return None
        return self.encode(self._senders[0] if flags & socket.MSG_PEEK else self._senders.popleft())
