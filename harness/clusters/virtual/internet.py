"""The addresses and routes of a virtual cluster, and the harness's ends of each host's sockets."""

from __future__ import annotations

import errno
import ipaddress
import itertools
import select
import socket
import struct
from collections.abc import Callable
from typing import Any

from splitbrain.harness.clusters.virtual.traffic import Traffic
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import SimNetwork
from splitbrain.harness.sim.net import ports

EPHEMERAL_PORTS = range(32768, 61000)

Address = tuple[str, int]


class Internet:
    """The hosts of a cluster and their links; a `harness.sim.net.pipe.Links`.

    Args:
        directory: a short path for the names of Unix sockets.
    """

    def __init__(self, loop: SimLoop, network: SimNetwork, traffic: Traffic, directory: str) -> None:
        self.loop, self.network, self.traffic = loop, network, traffic
        self.interfaces: dict[str, Interface] = {}  # by address
        self._paths = (f"{directory}/{number:09}" for number in itertools.count())
        self._relay = unix_socket(socket.SOCK_STREAM)
        self._relay.bind(self.new_path())
        self._relay.listen()

    def new_path(self) -> str:
        """Return an unused name for a Unix socket."""
        return next(self._paths)

    def pair_with(self, theirs: socket.socket) -> socket.socket:
        """Connect a program's stream socket, and return the other end."""
        theirs.connect(self._relay.getsockname())
        ours = self._relay.accept()[0]
        ours.setblocking(False)
        return ours

    def emit(self, source: str, text: str, /) -> None:
        """Ignore an event of a pipe: `traffic` has its effect."""

    def close(self) -> None:
        """Close all sockets of the harness."""
        self._relay.close()
        for interface in self.interfaces.values():
            interface.close()


class Interface:
    """One host on the network. `wake` requests a step of its program within so many microseconds."""

    def __init__(self, internet: Internet, name: str, address: str, wake: Callable[[int], None]) -> None:
        self.internet, self.name, self.address, self.wake = internet, name, address, wake
        self.tcp_ports, self.udp_ports = ports.Ports(), ports.Ports()
        self._ephemeral = itertools.cycle(EPHEMERAL_PORTS)
        self._poller = select.epoll()
        self._watched: dict[int, tuple[int, Callable[[int], None], Any]] = {}
        self._serials = itertools.count()
        internet.interfaces[address] = internet.interfaces[ports.address6(address)] = self

    def route(self, address: str) -> Interface | None:
        """Return the host that an address means on this one."""
        is_own = ports.is_loopback(address) or address in (ports.ANY, ports.ANY6)
        return self if is_own else self.internet.interfaces.get(address)

    def free_port(self) -> int:
        """Return the next ephemeral port that no socket is bound to."""
        for port in itertools.islice(self._ephemeral, len(EPHEMERAL_PORTS)):
            if port not in self.tcp_ports and port not in self.udp_ports:
                return port
        raise os_error(errno.EADDRNOTAVAIL)

    def watch(self, file: Any, callback: Callable[[int], None], events: int = select.EPOLLIN) -> None:
        """Own a socket or a pipe, and call back with its events after each step that has caused new ones."""
        self._watched[file.fileno()] = next(self._serials), callback, file
        self._poller.register(file, events | select.EPOLLET)

    def change_events(self, file: Any, events: int) -> None:
        """Replace the events for which a file is watched."""
        self._poller.modify(file, events | select.EPOLLET)

    def discard(self, file: Any) -> None:
        """Close a watched file."""
        del self._watched[file.fileno()]
        self._poller.unregister(file)
        file.close()

    def collect(self) -> None:
        """Handle what the program has written, read or closed, in an order that descriptors do not influence."""
        ready = self._poller.poll(0, len(self._watched) + 1)
        for (_, callback, _), events in sorted((self._watched[number], events) for number, events in ready):
            callback(events)

    def close(self) -> None:
        """Close all watched files."""
        for _, _, file in self._watched.values():
            file.close()
        self._watched.clear()
        self._poller.close()


def unix_socket(kind: int) -> socket.socket:
    """Create a Unix socket that never blocks."""
    return socket.socket(socket.AF_UNIX, kind | socket.SOCK_NONBLOCK)


def decode_address(sockaddr: bytes) -> Address:
    """Parse a `sockaddr_in` or `sockaddr_in6`, or raise `OSError`.

    >>> decode_address(encode_address(("10.0.0.1", 80), is_ipv6=True))
    ('10.0.0.1', 80)
    """
    family, port = int.from_bytes(sockaddr[:2], "little"), int.from_bytes(sockaddr[2:4], "big")
    if family == socket.AF_INET and len(sockaddr) >= 8:
        return socket.inet_ntoa(sockaddr[4:8]), port
    if family == socket.AF_INET6 and len(sockaddr) >= 24:
        return ports.plain(str(ipaddress.IPv6Address(sockaddr[8:24]))), port
    raise os_error(errno.EAFNOSUPPORT)


def encode_address(address: Address, *, is_ipv6: bool) -> bytes:
    """Return the `sockaddr` that a socket of this family reports."""
    host, port = address
    if not is_ipv6:
        return struct.pack("=HH4s8x", socket.AF_INET, socket.htons(port), socket.inet_aton(host))
    packed = ipaddress.IPv6Address(host if ":" in host else ports.MAPPED + host).packed
    return struct.pack("=HH4x16s4x", socket.AF_INET6, socket.htons(port), packed)
