"""The control messages that accompany datagrams in `sendmsg` and `recvmsg`."""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Iterable, Iterator
from socket import IPPROTO_IP, IPPROTO_IPV6, IPPROTO_UDP, SOL_SOCKET

import msgspec

from splitbrain.harness.clusters.virtual.net import options
from splitbrain.harness.clusters.virtual.net.abi import INTEGER, MSG_CTRUNC, TIME, Address
from splitbrain.harness.clusters.virtual.net.internet import WILDCARDS, encode_address, pack_host, unpack_host
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.net import ports

HEADER = struct.Struct("=Qii")
EXTENDED_ERROR = struct.Struct("=I3B9x")
#: The origin, type and code of the ICMP message "port unreachable".
UNREACHABLE, UNREACHABLE6 = (2, 3, 3), (3, 1, 4)
LOOPBACK_INDEX, ETHERNET_INDEX = 1, 2

#: A level, a type and data.
Message = tuple[int, int, bytes]


class Datagram(msgspec.Struct, gc=False):
    """A message on the simulated network.

    Attributes:
        split_bytes: before it is sent, the size of the datagrams into which UDP_SEGMENT splits it, or 0.
        is_refusal: it returns to its sender, as the ICMP message that no socket has its port.
        has_route: its receiver wanted IP_PKTINFO when it arrived. Otherwise Linux forgets the interface.
    """

    source: Address
    destination: Address
    data: bytes
    sent_us: int
    hops: int
    traffic_class: int
    split_bytes: int = 0
    is_refusal: bool = False
    has_route: bool = False

    @property
    def is_ipv6(self) -> bool:
        """Whether it travels over IPv6."""
        return ":" in self.destination[0]


def apply(control: bytes, datagram: Datagram) -> None:
    """Change a datagram as the control messages of its send request, or raise `OSError`."""
    own_level = IPPROTO_IPV6 if datagram.is_ipv6 else IPPROTO_IP
    for level, kind, data in _parse(control):
        number = int.from_bytes(data, "little", signed=len(data) == INTEGER.size)
        match level, kind, len(data):
            case (socket.IPPROTO_IP, options.IP_PKTINFO, 12) | (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, 20):
                host = unpack_host(data[4:8] if level == IPPROTO_IP else data[:16])
                if host not in WILDCARDS and (":" in host) == datagram.is_ipv6:
                    datagram.source = host, datagram.source[1]
            case _ if level not in (SOL_SOCKET, IPPROTO_UDP, own_level):
                pass  # as on Linux
            case socket.SOL_SOCKET, socket.SCM_RIGHTS | socket.SCM_CREDENTIALS, _:
                pass  # likewise
            case socket.IPPROTO_UDP, options.UDP_SEGMENT, 2:
                datagram.split_bytes = number
            case (socket.IPPROTO_IP, socket.IP_TTL, 4) | (socket.IPPROTO_IPV6, socket.IPV6_HOPLIMIT, 4):
                datagram.hops = _byte(number, datagram.hops)
            case (socket.IPPROTO_IP, socket.IP_TOS, 1 | 4) | (socket.IPPROTO_IPV6, socket.IPV6_TCLASS, 4):
                datagram.traffic_class = _byte(number, datagram.traffic_class)
            case _:
                raise os_error(errno.EINVAL)


def _byte(number: int, default: int) -> int:
    if not -1 <= number <= 0xFF:
        raise os_error(errno.EINVAL)
    return default if number == -1 else number


def _parse(control: bytes) -> Iterator[Message]:
    while len(control) >= HEADER.size:
        size, level, kind = HEADER.unpack_from(control)
        if not HEADER.size <= size <= len(control):
            raise os_error(errno.EINVAL)
        yield level, kind, control[HEADER.size : size]
        control = control[socket.CMSG_SPACE(size - HEADER.size) :]


def describe(datagram: Datagram, wanted: options.Options, arrived_ns: int) -> Iterator[Message]:
    """Yield the control messages that a socket has requested for each datagram."""
    host = datagram.destination[0]
    interface = LOOPBACK_INDEX if ports.is_loopback(host) else ETHERNET_INDEX
    index = INTEGER.pack(interface if datagram.has_route or datagram.is_ipv6 else 0)
    if wanted.reports_time_ns:
        yield SOL_SOCKET, options.SO_TIMESTAMPNS, TIME.pack(*divmod(arrived_ns, 10**9))
    elif wanted.reports_time_us:
        yield SOL_SOCKET, options.SO_TIMESTAMP, TIME.pack(*divmod(arrived_ns // 1000, 10**6))
    if wanted.reports_destination6:
        yield IPPROTO_IPV6, socket.IPV6_PKTINFO, pack_host(host, is_ipv6=True) + index
    if datagram.is_ipv6:
        if wanted.reports_hops6:
            yield IPPROTO_IPV6, socket.IPV6_HOPLIMIT, INTEGER.pack(datagram.hops)
        if wanted.reports_class6:
            yield IPPROTO_IPV6, socket.IPV6_TCLASS, INTEGER.pack(datagram.traffic_class)
        return
    if wanted.reports_destination:
        local = pack_host(host if datagram.has_route else ports.ANY, is_ipv6=False)
        yield IPPROTO_IP, options.IP_PKTINFO, index + local + pack_host(host, is_ipv6=False)
    if wanted.reports_hops:
        yield IPPROTO_IP, socket.IP_TTL, INTEGER.pack(datagram.hops)
    if wanted.reports_class:
        yield IPPROTO_IP, socket.IP_TOS, bytes([datagram.traffic_class])


def describe_refusal(datagram: Datagram, *, is_ipv6: bool) -> Message:
    """Return the control message of an entry in the error queue of a socket of this family."""
    error = EXTENDED_ERROR.pack(errno.ECONNREFUSED, *(UNREACHABLE6 if datagram.is_ipv6 else UNREACHABLE))
    data = error + encode_address((datagram.destination[0], 0), is_ipv6=is_ipv6)
    return (IPPROTO_IPV6, options.IPV6_RECVERR, data) if is_ipv6 else (IPPROTO_IP, options.IP_RECVERR, data)


def encode(messages: Iterable[Message], space: int) -> tuple[bytes, int]:
    """Return as much of the messages as fits into a buffer, and MSG_CTRUNC or 0."""
    control = b""
    for level, kind, data in messages:
        room = space - len(control) - HEADER.size
        if room >= 0:
            message = HEADER.pack(HEADER.size + len(data[:room]), level, kind) + data
            control = (control + message.ljust(socket.CMSG_SPACE(len(data)), b"\0"))[:space]
        if room < len(data):
            return control, MSG_CTRUNC
    return control, 0
