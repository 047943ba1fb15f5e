"""The base class of simulated TCP and UDP sockets: their addresses, binding and options.

The tracer, the ptrace program that runs a server, forwards each socket system call as a `SocketCall`. Its fields
`first` and `second` are two integer arguments, whose meaning depends on the call. An `Address` is (host, port), where
`host` is an IP address as text; it is IPv6 if it contains ":".
"""

from __future__ import annotations

import errno
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from splitbrain.harness.addons.virtual.net import options
from splitbrain.harness.addons.virtual.net.abi import INTEGER, Address, UnsupportedCall
from splitbrain.harness.addons.virtual.net.bindings import Binding, Bindings
from splitbrain.harness.addons.virtual.net.internet import (
    WILDCARDS,
    Interface,
    decode_address,
    encode_address,
    family_of,
)
from splitbrain.harness.sim import ports
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.nemesis.linux.tracer.control import SocketCall, SocketResult

DONE = SocketResult()  # the call returns 0
_LOOPBACKS = {ports.ANY: ports.LOOPBACK, ports.ANY6: ports.LOOPBACK6}


def would_block(timeout_us: int, error: int = errno.EAGAIN) -> SocketResult:
    """Return the result of a call that must wait. The tracer retries a blocking call at the socket's next event.

    A non-blocking call fails with `error`, and so does a blocking one after `timeout_us` (0 for no limit).
    """
    return SocketResult(-error, timeout_ns=1000 * timeout_us)


def directions_of(call: SocketCall) -> tuple[bool, bool]:
    """Return whether a `shutdown` is for reading, and whether it is for writing."""
    direction = call.first
    if direction not in (socket.SHUT_RD, socket.SHUT_WR, socket.SHUT_RDWR):
        raise os_error(errno.EINVAL)
    return direction != socket.SHUT_WR, direction != socket.SHUT_RD


class IpSocket(ABC):
    """One socket. A method that takes a `SocketCall` performs it, or raises the `OSError` that the program gets.

    Attributes:
        bindings: the ports of its protocol that are in use on its machine.
        notify: reports the poll events that have just occurred.
        requested: the address that the program gave to `bind`.
        local: its actual address. Where `requested` has a wildcard or port 0, each connection fills that in anew.
        binding: its entry in `bindings`, if it holds a port.
    """

    type: int
    protocol: int

    def __init__(
        self, interface: Interface, bindings: Bindings[Any], notify: Callable[[int], None], *, is_ipv6: bool
    ) -> None:
        self.interface, self.bindings, self.notify, self.is_ipv6 = interface, bindings, notify, is_ipv6
        self.options = options.Options()
        self.requested: Address = (ports.ANY6 if is_ipv6 else ports.ANY, 0)
        self.local = self.requested
        self.binding: Binding | None = None

    @abstractmethod
    def state(self) -> int:
        """Return its current poll events, plus flags for the tracer such as `IS_EMPTY` (see `tracer.control`)."""

    @abstractmethod
    def peer(self) -> Address | None:
        """Return the address to which it is connected."""

    @abstractmethod
    def take_error(self) -> int:
        """Return the pending error or 0, and clear it."""

    @abstractmethod
    def close(self) -> SocketResult:
        """Handle the close of its last descriptor."""

    def raise_error(self) -> None:
        """Raise the pending error, if there is one."""
        if error := self.take_error():
            raise os_error(error)

    # -- addresses

    def encode(self, address: Address) -> bytes:
        """Return an address as this socket reports it."""
        return encode_address(address, is_ipv6=self.is_ipv6)

    def local_name(self, _call: SocketCall) -> SocketResult:
        """Perform `getsockname`."""
        return SocketResult(address=self.encode(self.local))

    def peer_name(self, _call: SocketCall) -> SocketResult:
        """Perform `getpeername`."""
        if (peer := self.peer()) is None or not peer[1]:  # a peer with port 0 counts as none
            raise os_error(errno.ENOTCONN)
        return SocketResult(address=self.encode(peer))

    def destination(self, sockaddr: bytes, *, is_ipv6: bool) -> Address:
        """Parse the address of a `connect` or a send, and check that this socket can reach it."""
        host, port = decode_address(sockaddr, is_ipv6=is_ipv6)
        local_host = self.local[0]
        # A wildcard as the destination means this machine: the socket's own IPv4 address, or else loopback.
        has_own_ipv4_address = local_host != ports.ANY and ":" not in local_host
        host = local_host if host == ports.ANY and has_own_ipv4_address else _LOOPBACKS.get(host, host)
        if ":" not in host and self.options.only_ipv6:
            raise os_error(errno.ENETUNREACH)
        if ":" in host and ":" not in local_host:
            raise os_error(errno.EAFNOSUPPORT)
        if ports.is_loopback(local_host) and self.interface.route(host) is not self.interface:
            raise os_error(errno.EINVAL)
        return host, port

    def source_for(self, destination: str) -> str:
        """Return the IP address from which this socket sends to `destination`."""
        # The socket's own address will not do if it is a wildcard, or of the other IP version.
        needs_route = self.local[0] in WILDCARDS or (":" in self.local[0]) != (":" in destination)
        return ports.source_address(self.interface.address, destination) if needs_route else self.local[0]

    # -- binding

    def has_port(self) -> bool:
        """Return whether it holds a port."""
        return self.binding is not None

    def bind(self, call: SocketCall) -> SocketResult:
        """Perform `bind`."""
        sockaddr = call.address
        if not self.is_ipv6 and family_of(sockaddr) == socket.AF_UNSPEC and not any(sockaddr[4:8]):
            sockaddr = bytes([socket.AF_INET]) + sockaddr[1:]  # Linux accepts AF_UNSPEC with 0.0.0.0
        host, port = decode_address(sockaddr, is_ipv6=self.is_ipv6)
        if ports.is_multicast(host):
            raise UnsupportedCall("bind to a multicast address")
        if self.interface.route(host) is not self.interface and not self.options.free_bind:
            raise os_error(errno.EADDRNOTAVAIL)
        if self.has_port() or (self.options.only_ipv6 and ":" not in host):
            raise os_error(errno.EINVAL)
        # Reset the local address first, so that it is the wildcard if `claim` fails because the port is in use.
        self.local = ports.ANY6 if self.is_ipv6 else ports.ANY, self.local[1]
        if port or not self.options.bind_without_port:
            self.claim(host, port)
        else:
            self.local = host, 0
        self.requested = host, port
        # As on Linux, binding to a specific IPv6 address sets IPV6_V6ONLY.
        self.options.only_ipv6 |= ":" in host and host != ports.ANY6
        return DONE

    def claim(self, host: str, port: int = 0) -> Binding:
        """Bind to a port, or to any free one if `port` is 0; raise `OSError` if it is in use."""
        binding = Binding(host, port or self.bindings.free_port(), self.options)
        self.bindings.check(binding)
        # A UDP socket receives as soon as it is bound; a TCP socket only once it listens.
        self.bindings.add(binding, self if self.type == socket.SOCK_DGRAM else None)
        self.binding, self.local = binding, (host, binding.port)
        return binding

    def move_to(self, host: str, port: int) -> None:
        """Change the local address. Connecting replaces a wildcard by a real address, and disconnecting restores it."""
        self.local = host, port
        if self.binding is not None:
            self.binding.host = host

    def release(self) -> None:
        """Give up the port."""
        if self.binding is not None:
            self.bindings.remove(self.binding)
            self.binding = None

    # -- options

    def _has_level(self, level: int) -> bool:
        return level in (socket.SOL_SOCKET, socket.IPPROTO_IP, self.protocol) or (
            self.is_ipv6 and level == socket.IPPROTO_IPV6
        )

    def set_option(self, call: SocketCall) -> SocketResult:
        """Perform `setsockopt`."""
        level, name = call.first, call.second
        option = level, name
        if not self._has_level(level):
            raise os_error(errno.ENOPROTOOPT)
        if option == (socket.IPPROTO_IPV6, socket.IPV6_V6ONLY) and self.has_port():
            raise os_error(errno.EINVAL)
        options.set_option(self.options, option, call.payload)
        return DONE

    def get_option(self, call: SocketCall) -> SocketResult:
        """Perform `getsockopt`."""
        level, name = call.first, call.second
        if not self._has_level(level):
            raise os_error(errno.ENOPROTOOPT if self.is_ipv6 else errno.EOPNOTSUPP)
        value = self.option_value(level, name)
        return SocketResult(payload=value if isinstance(value, bytes) else INTEGER.pack(value))

    def option_value(self, level: int, name: int) -> int | bytes:
        """Return the value of an option, including the read-only ones that describe the socket's state."""
        match level, name:
            case socket.SOL_SOCKET, socket.SO_ERROR:
                return self.take_error()
            case socket.SOL_SOCKET, socket.SO_TYPE:
                return self.type
            case socket.SOL_SOCKET, socket.SO_PROTOCOL:
                return self.protocol
            case socket.SOL_SOCKET, socket.SO_DOMAIN:
                return socket.AF_INET6 if self.is_ipv6 else socket.AF_INET
            case socket.SOL_SOCKET, socket.SO_ACCEPTCONN:
                return self.binding is not None and self.binding.is_listening
            case socket.SOL_SOCKET, socket.SO_SNDLOWAT:
                return 1
            case socket.IPPROTO_IP, socket.IP_OPTIONS:
                return b""
            case (socket.IPPROTO_IP, options.IP_MTU) | (socket.IPPROTO_IPV6, options.IPV6_MTU):
                if (peer := self.peer()) is None:
                    raise os_error(errno.ENOTCONN)
                return self.interface.mtu_to(peer[0])
        return options.get_option(self.options, (level, name))
