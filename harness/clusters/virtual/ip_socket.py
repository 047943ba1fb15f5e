"""The addresses and options of the TCP and UDP sockets of a traced program."""

from __future__ import annotations

import _socket
import contextlib
import errno
import socket
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import cast

from splitbrain.harness.clusters.virtual.internet import Address, Interface, encode_address, unix_socket
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.net import ports
from splitbrain.nemesis.linux.tracer.control import SocketCall

BUFFER_BYTES = 64 * 1024  # the kernel doubles it
INTEGER = struct.Struct("=i")
#: They apply to the Unix socket, where the tracer reads them. All other options are only stored.
TIMEOUTS = (socket.SO_RCVTIMEO, socket.SO_SNDTIMEO)
TCP_INFO_BYTES = 232


class UnsupportedCall(Exception):
    """A program needs something that is not simulated; the message names the call."""


@contextlib.contextmanager
def borrowed(call: SocketCall) -> Iterator[socket.socket]:
    """Use the program's own socket during a call, without changing whether it blocks."""
    theirs = _socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0, call.descriptor)
    try:
        yield cast("socket.socket", theirs)
    finally:
        theirs.detach()


class IpSocket:
    """The state of one socket.

    Attributes:
        error: the number of the error that the program has not yet been told of, or 0.
        path: the name of the program's Unix socket, once it is bound.
    """

    type: int
    protocol: int

    def __init__(self, interface: Interface, table: ports.Ports, *, is_ipv6: bool) -> None:
        self.interface, self.is_ipv6 = interface, is_ipv6
        self.local: Address = (ports.ANY6 if is_ipv6 else ports.ANY, 0)
        self.remote: Address | None = None
        self.options: dict[tuple[int, int], bytes] = {}
        self.error = 0
        self.path = ""
        self._table = table

    def encode(self, address: Address) -> bytes:
        """Return an address as this socket reports it."""
        return encode_address(address, is_ipv6=self.is_ipv6)

    def peer_name(self) -> bytes:
        """Perform `getpeername`."""
        if self.remote is None:
            raise os_error(errno.ENOTCONN)
        return self.encode(self.remote)

    def source_for(self, destination: str) -> str:
        """Return the address from which this socket sends to another."""
        is_any = self.local[0] in (ports.ANY, ports.ANY6)
        return ports.source_address(self.interface.address, destination) if is_any else self.local[0]

    # -- binding

    def bind(self, call: SocketCall, address: Address) -> None:
        """Perform `bind`."""
        host, port = address
        if self.local[1]:
            raise os_error(errno.EINVAL)
        if ports.is_group(host):
            raise UnsupportedCall("bind to a multicast address")
        if self.interface.route(host) is not self.interface:
            raise os_error(errno.EADDRNOTAVAIL)
        for other in self._table.owners(port):
            other.release_if_closed()
        port = port or self.interface.free_port()
        is_shared = bool(self.number(socket.SOL_SOCKET, socket.SO_REUSEPORT))
        only_ipv6 = bool(self.number(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY))
        self._table.add(port, host, self, is_shared=is_shared, only_ipv6=only_ipv6)
        self.local, self.path = (host, port), self.interface.internet.new_path()
        with borrowed(call) as theirs:
            theirs.bind(self.path)

    def release_if_closed(self) -> None:
        """Release the port if the program has closed the socket. An open one rejects the probe for its type."""
        with unix_socket(socket.SOCK_SEQPACKET) as probe:
            if probe.connect_ex(self.path) == errno.ECONNREFUSED:
                self.release()

    def release(self) -> None:
        """Release the port."""
        if self.path:
            self._table.remove(self)
            Path(self.path).unlink()
            self.path = ""

    # -- options

    def number(self, level: int, name: int) -> int:
        """Return the value that the program gave to an option, or 0."""
        return int.from_bytes(self.options.get((level, name), b""), "little")

    def set_option(self, call: SocketCall) -> None:
        """Perform `setsockopt`."""
        option = call.first, call.second
        if option in (
            (socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP),
            (socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP),
        ):
            raise UnsupportedCall("setsockopt to join a multicast group")
        if call.first == socket.SOL_SOCKET and call.second in TIMEOUTS:
            with borrowed(call) as theirs:
                theirs.setsockopt(*option, call.value)
        self.options[option] = call.value

    def get_option(self, level: int, name: int) -> bytes:
        """Perform `getsockopt`."""
        if (level, name) in self.options:
            return self.options[level, name]
        match level, name:
            case socket.SOL_SOCKET, socket.SO_LINGER:
                return bytes(8)
            case socket.SOL_SOCKET, socket.SO_RCVTIMEO | socket.SO_SNDTIMEO:
                return bytes(16)
            case socket.IPPROTO_TCP, socket.TCP_INFO:
                return b"\1".ljust(TCP_INFO_BYTES, b"\0")  # established, and no statistics
            case socket.SOL_SOCKET, socket.SO_ERROR:
                value, self.error = self.error, 0
            case socket.SOL_SOCKET, socket.SO_TYPE:
                value = self.type
            case socket.SOL_SOCKET, socket.SO_PROTOCOL:
                value = self.protocol
            case socket.SOL_SOCKET, socket.SO_DOMAIN:
                value = socket.AF_INET6 if self.is_ipv6 else socket.AF_INET
            case socket.SOL_SOCKET, socket.SO_SNDBUF | socket.SO_RCVBUF:
                value = 2 * BUFFER_BYTES
            case _:
                value = 0
        return INTEGER.pack(value)
