"""The hosts (simulated machines) of a virtual cluster, the routes between them, and the encoding of addresses."""

from __future__ import annotations

import errno
import functools
import ipaddress
import socket
import struct
from typing import Any

from splitbrain.harness.addons.virtual.net.abi import Address
from splitbrain.harness.addons.virtual.net.bindings import Bindings
from splitbrain.harness.addons.virtual.net.taps import Taps
from splitbrain.harness.addons.virtual.net.traffic import Traffic
from splitbrain.harness.sim import ports
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import SimNetwork

#: The name and address of the host on which the adapter's clients run.
CLIENTS, CLIENTS_ADDRESS = "clients", "10.0.1.1"
MTU, LOOPBACK_MTU = 1500, 65535
WILDCARDS = (ports.ANY, ports.ANY6)
SOCKADDR_BYTES, SOCKADDR6_BYTES_MIN = 16, 24


class Internet:
    """All hosts of a cluster, with the links between them (`network`) and the record of their packets (`traffic`).

    It implements `harness.sim.pipe.Links`, which the simulator's TCP pipes need.
    """

    def __init__(self, loop: SimLoop, network: SimNetwork, traffic: Traffic) -> None:
        self.loop, self.network, self.traffic = loop, network, traffic
        self.interfaces: dict[str, Interface] = {}  # by address
        self.taps: Taps | None = None  # set if single requests may be broken

    def emit(self, source: str, text: str, /) -> None:
        """Ignore a pipe's log message; `traffic` already records what happens to each segment."""


class Interface:
    """The network stack of one host. Like a kernel, it persists when the host's programs are killed."""

    def __init__(self, internet: Internet, name: str, address: str, clock: SimClock) -> None:
        self.internet, self.name, self.address, self.clock = internet, name, address, clock
        self.tcp_ports: Bindings[Any] = Bindings()
        self.udp_ports: Bindings[Any] = Bindings()
        internet.interfaces[address] = internet.interfaces[ports.address6(address)] = self

    def route(self, address: str) -> Interface | None:
        """Return the host that a packet from this host to an address reaches; None if there is no such host."""
        is_own = ports.is_loopback(address) or address in WILDCARDS
        return self if is_own else self.internet.interfaces.get(address)

    def mtu_to(self, address: str) -> int:
        """Return the size of the largest IP packet to an address."""
        return LOOPBACK_MTU if self.route(address) is self else MTU


def family_of(sockaddr: bytes) -> int:
    """Return the family of a `sockaddr`, or raise `OSError`."""
    if len(sockaddr) < 2:
        raise os_error(errno.EINVAL)
    return int.from_bytes(sockaddr[:2], "little")


def decode_address(sockaddr: bytes, *, is_ipv6: bool) -> Address:
    """Parse a `sockaddr_in` or `sockaddr_in6`, or raise `OSError`.

    >>> decode_address(encode_address(("10.0.0.1", 80), is_ipv6=True), is_ipv6=True)
    ('10.0.0.1', 80)
    """
    if len(sockaddr) < (SOCKADDR6_BYTES_MIN if is_ipv6 else SOCKADDR_BYTES):
        raise os_error(errno.EINVAL)
    if family_of(sockaddr) != (socket.AF_INET6 if is_ipv6 else socket.AF_INET):
        raise os_error(errno.EAFNOSUPPORT)
    return unpack_host(sockaddr[8:24] if is_ipv6 else sockaddr[4:8]), int.from_bytes(sockaddr[2:4], "big")


def encode_address(address: Address, *, is_ipv6: bool) -> bytes:
    """Return the `sockaddr` that a socket of this family reports."""
    host, port = pack_host(address[0], is_ipv6=is_ipv6), socket.htons(address[1])
    if is_ipv6:
        return struct.pack("=HH4x16s4x", socket.AF_INET6, port, host)
    return struct.pack("=HH4s8x", socket.AF_INET, port, host)


@functools.lru_cache(maxsize=1024)
def unpack_host(packed: bytes) -> str:
    """Parse an IP address of 4 or 16 bytes. A mapped IPv4 address becomes a plain one."""
    return ports.normalize_address(str(ipaddress.ip_address(packed)))


@functools.lru_cache(maxsize=1024)
def pack_host(host: str, *, is_ipv6: bool) -> bytes:
    """Return an IP address as 4 bytes, or with `is_ipv6` as 16, in which an IPv4 address is mapped."""
    return ipaddress.ip_address(ports.MAPPED + host if is_ipv6 and ":" not in host else host).packed
