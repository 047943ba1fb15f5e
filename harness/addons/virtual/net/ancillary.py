"""Simulated UDP datagrams, and the control messages that accompany them in `sendmsg` and `recvmsg`; see cmsg(3)."""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Iterable, Iterator
from socket import IPPROTO_IP, IPPROTO_IPV6, IPPROTO_UDP, SOL_SOCKET

import msgspec

from splitbrain.harness.addons.virtual.net import options
from splitbrain.harness.addons.virtual.net.abi import INTEGER, MSG_CTRUNC, TIME, Address
from splitbrain.harness.addons.virtual.net.internet import WILDCARDS, encode_address, pack_host, unpack_host
from splitbrain.harness.sim import ports
from splitbrain.harness.sim.kernel.failures import os_error

HEADER = struct.Struct("=Qii")  # struct cmsghdr: the size, level and type of a control message
EXTENDED_ERROR = struct.Struct("=I3B9x")  # struct sock_extended_err: errno, origin, ICMP type and ICMP code
#: The origin, type and code of the ICMP message "port unreachable", for IPv4 and for IPv6.
UNREACHABLE, UNREACHABLE6 = (2, 3, 3), (3, 1, 4)
LOOPBACK_INDEX, ETHERNET_INDEX = 1, 2  # the interface numbers of lo and eth0

#: A control message: its level, its type and its data.
Message = tuple[int, int, bytes]


class Datagram(msgspec.Struct, gc=False):
    """A UDP datagram on the simulated network.

    Attributes:
        hops: its TTL, or for IPv6 its hop limit.
        split_bytes: the size of the pieces into which UDP_SEGMENT splits it when it is sent; 0 for no splitting.
        is_refusal: it is on its way back to the sender, and stands for the ICMP error "port unreachable".
        has_route: whether the receiving socket had IP_PKTINFO on at its arrival. Only then does Linux record the
            interface and the local address.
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
    """Apply the control messages of a `sendmsg` to its datagram, or raise `OSError`."""
    ip_level = IPPROTO_IPV6 if datagram.is_ipv6 else IPPROTO_IP
    for level, kind, data in _parse(control):
        # The value of a message that holds a single integer.
        number = int.from_bytes(data, "little", signed=len(data) == INTEGER.size)
        match level, kind, len(data):  # each type of message is valid only with the size of its C type
            case (socket.IPPROTO_IP, options.IP_PKTINFO, 12) | (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, 20):
                # The source address to use: `ipi_spec_dst` of struct in_pktinfo, or `ipi6_addr` of in6_pktinfo.
                host = unpack_host(data[4:8] if level == IPPROTO_IP else data[:16])
                if host not in WILDCARDS and (":" in host) == datagram.is_ipv6:
                    datagram.source = host, datagram.source[1]
            case _ if level not in (SOL_SOCKET, IPPROTO_UDP, ip_level):
                pass  # Linux ignores the messages of other protocols
            case socket.SOL_SOCKET, socket.SCM_RIGHTS | socket.SCM_CREDENTIALS, _:
                pass  # Linux ignores these on an IP socket
            case socket.IPPROTO_UDP, options.UDP_SEGMENT, 2:
                datagram.split_bytes = number
            case (socket.IPPROTO_IP, socket.IP_TTL, 4) | (socket.IPPROTO_IPV6, socket.IPV6_HOPLIMIT, 4):
                datagram.hops = _byte_or_default(number, datagram.hops)
            case (socket.IPPROTO_IP, socket.IP_TOS, 1 | 4) | (socket.IPPROTO_IPV6, socket.IPV6_TCLASS, 4):
                datagram.traffic_class = _byte_or_default(number, datagram.traffic_class)
            case _:
                raise os_error(errno.EINVAL)


def _byte_or_default(number: int, default: int) -> int:
    """Check that a value fits into a byte, and return it; -1 selects the default."""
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
    """Yield the control messages for a received datagram; `wanted` holds the options of the receiving socket."""
    host = datagram.destination[0]
    interface = LOOPBACK_INDEX if ports.is_loopback(host) else ETHERNET_INDEX
    packed_interface = INTEGER.pack(interface if datagram.has_route or datagram.is_ipv6 else 0)
    if wanted.reports_time_ns:
        yield SOL_SOCKET, options.SO_TIMESTAMPNS, TIME.pack(*divmod(arrived_ns, 10**9))
    elif wanted.reports_time_us:
        yield SOL_SOCKET, options.SO_TIMESTAMP, TIME.pack(*divmod(arrived_ns // 1000, 10**6))
    if wanted.reports_destination6:
        yield IPPROTO_IPV6, socket.IPV6_PKTINFO, pack_host(host, is_ipv6=True) + packed_interface
    if datagram.is_ipv6:
        if wanted.reports_hops6:
            yield IPPROTO_IPV6, socket.IPV6_HOPLIMIT, INTEGER.pack(datagram.hops)
        if wanted.reports_class6:
            yield IPPROTO_IPV6, socket.IPV6_TCLASS, INTEGER.pack(datagram.traffic_class)
        return
    if wanted.reports_destination:
        local = pack_host(host if datagram.has_route else ports.ANY, is_ipv6=False)
        yield IPPROTO_IP, options.IP_PKTINFO, packed_interface + local + pack_host(host, is_ipv6=False)
    if wanted.reports_hops:
        yield IPPROTO_IP, socket.IP_TTL, INTEGER.pack(datagram.hops)
    if wanted.reports_class:
        yield IPPROTO_IP, socket.IP_TOS, bytes([datagram.traffic_class])


def describe_refusal(datagram: Datagram, *, is_ipv6: bool) -> Message:
    """Return the control message for a refused datagram in a socket's error queue; `is_ipv6` is the socket's family."""
    error = EXTENDED_ERROR.pack(errno.ECONNREFUSED, *(UNREACHABLE6 if datagram.is_ipv6 else UNREACHABLE))
    data = error + encode_address((datagram.destination[0], 0), is_ipv6=is_ipv6)
    return (IPPROTO_IPV6, options.IPV6_RECVERR, data) if is_ipv6 else (IPPROTO_IP, options.IP_RECVERR, data)


def encode(messages: Iterable[Message], space: int) -> tuple[bytes, int]:
    """Encode as much of the messages as fits into `space` bytes; also return MSG_CTRUNC if they were cut off, or 0."""
    control = b""
    for level, kind, data in messages:
        room = space - len(control) - HEADER.size  # for this message's data
        if room >= 0:  # the header fits; it gives the size of the data that fits too
            message = HEADER.pack(HEADER.size + len(data[:room]), level, kind) + data
            control = (control + message.ljust(socket.CMSG_SPACE(len(data)), b"\0"))[:space]
        if room < len(data):
            return control, MSG_CTRUNC
    return control, 0
