"""The socket options that are simulated, with the defaults and ranges of Linux.

Any other option fails with ENOPROTOOPT, as on a kernel without it.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable
from socket import IPPROTO_IP, IPPROTO_IPV6, IPPROTO_TCP, IPPROTO_UDP, SOL_SOCKET

import msgspec

from splitbrain.harness.addons.virtual.net.abi import INTEGER, LINGER, TIME, UnsupportedCall
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.loop import US_PER_S

INT_MAX = 2**31 - 1
BUFFER_BYTES_MAX = 212_992  # net.core.rmem_max and wmem_max
TIMEOUT_S_MAX = 10**9  # a longer timeout counts as none
DEFAULT_HOPS = 64
# Option numbers of Linux that the module `socket` does not always have.
IP_PKTINFO, IP_MTU_DISCOVER, IP_RECVERR, IP_RECVTTL = 8, 10, 11, 12
IP_RECVTOS, IP_MTU, IP_FREEBIND = 13, 14, 15
IP_BIND_ADDRESS_NO_PORT, IP_ADD_SOURCE_MEMBERSHIP = 24, 39
IPV6_MTU_DISCOVER, IPV6_MTU, IPV6_RECVERR = 23, 24, 25
MCAST_JOIN_GROUP, MCAST_JOIN_SOURCE_GROUP = 42, 46
SO_TIMESTAMP, SO_TIMESTAMPNS = 29, 35
TCP_NOTSENT_LOWAT, IPV6_DONTFRAG, UDP_SEGMENT = 25, 62, 103


class Options(msgspec.Struct, gc=False):
    """The options of one socket. An accepted socket starts with a copy of its listener's.

    `_INTEGER_OPTIONS` shows which option sets each field. The suffix 6 marks the IPv6 variant of an option.
    A field `reports_*` requests a control message with each received datagram or error.
    """

    reuse_address: int = 0
    reuse_port: int = 0
    only_ipv6: int = 0
    free_bind: int = 0
    bind_without_port: int = 0
    send_buffer: int = 0  # 0 lets it grow with the traffic
    receive_buffer: int = 0
    receive_low_water: int = 1
    send_timeout_us: int = 0
    receive_timeout_us: int = 0
    lingers: int = 0
    linger_s: int = 0

    # TCP
    keepalive: int = 0
    keepalive_idle_s: int = 7200
    keepalive_interval_s: int = 75
    keepalive_count: int = 9
    user_timeout_ms: int = 0
    syn_retries: int = 6
    no_delay: int = 0
    cork: int = 0
    segment_bytes: int = 0
    unsent_low_water: int = 0
    defer_accept_s: int = 0

    # UDP
    broadcast: int = 0
    datagram_bytes: int = 0
    mtu_discovery: int = 1
    mtu_discovery6: int = 1
    never_fragments6: int = 0
    hops: int = DEFAULT_HOPS
    hops6: int = DEFAULT_HOPS
    traffic_class: int = 0
    traffic_class6: int = 0
    reports_errors: int = 0
    reports_errors6: int = 0
    reports_destination: int = 0
    reports_destination6: int = 0
    reports_hops: int = 0
    reports_hops6: int = 0
    reports_class: int = 0
    reports_class6: int = 0
    reports_time_us: int = 0
    reports_time_ns: int = 0

    # These are stored, but have no effect in the simulation, for the reason given.
    priority: int = 0  # links have one queue
    dont_route: int = 0  # all hosts are neighbours
    quick_ack: int = 1  # acknowledgements are never delayed
    fast_open: int = 0  # no client can use it
    urgent_inline: int = 0  # sending urgent data ends the run
    multicast_hops: int = 1  # using multicast ends the run
    multicast_hops6: int = 1
    multicast_loop: int = 1
    multicast_loop6: int = 1


def _within(low: int, high: int, default: int | None = None) -> Callable[[int], int]:
    """Return a function that checks that a value is in a range. If there is a default, it replaces -1."""

    def check(value: int) -> int:
        if value == -1 and default is not None:
            return default
        if not low <= value <= high:
            raise os_error(errno.EINVAL)
        return value

    return check


def _buffer_of_at_least(low: int) -> Callable[[int], int]:
    """Return the conversion of a buffer size: like Linux, cap it, double it, and apply a minimum."""
    return lambda value: max(low, 2 * min(value % 2**32, BUFFER_BYTES_MAX))


#: The integer options, by (level, name): the field of `Options`, and a function that checks and converts a new value.
_INTEGER_OPTIONS: dict[tuple[int, int], tuple[str, Callable[[int], int]]] = {
    (SOL_SOCKET, socket.SO_REUSEADDR): ("reuse_address", bool),
    (SOL_SOCKET, socket.SO_REUSEPORT): ("reuse_port", bool),
    (SOL_SOCKET, socket.SO_SNDBUF): ("send_buffer", _buffer_of_at_least(4608)),
    (SOL_SOCKET, socket.SO_RCVBUF): ("receive_buffer", _buffer_of_at_least(2304)),
    (SOL_SOCKET, socket.SO_RCVLOWAT): (
        "receive_low_water",
        lambda value: INT_MAX if value < 0 else value or 1,
    ),
    (SOL_SOCKET, socket.SO_KEEPALIVE): ("keepalive", bool),
    (SOL_SOCKET, socket.SO_BROADCAST): ("broadcast", bool),
    (SOL_SOCKET, socket.SO_PRIORITY): ("priority", int),
    (SOL_SOCKET, socket.SO_DONTROUTE): ("dont_route", bool),
    (SOL_SOCKET, socket.SO_OOBINLINE): ("urgent_inline", bool),
    (SOL_SOCKET, SO_TIMESTAMP): ("reports_time_us", bool),
    (SOL_SOCKET, SO_TIMESTAMPNS): ("reports_time_ns", bool),
    (IPPROTO_TCP, socket.TCP_NODELAY): ("no_delay", bool),
    (IPPROTO_TCP, socket.TCP_CORK): ("cork", bool),
    # 0 restores the default, and is exempt from the range.
    (IPPROTO_TCP, socket.TCP_MAXSEG): ("segment_bytes", lambda value: value and _within(88, 32767)(value)),
    (IPPROTO_TCP, socket.TCP_KEEPIDLE): ("keepalive_idle_s", _within(1, 32767)),
    (IPPROTO_TCP, socket.TCP_KEEPINTVL): ("keepalive_interval_s", _within(1, 32767)),
    (IPPROTO_TCP, socket.TCP_KEEPCNT): ("keepalive_count", _within(1, 127)),
    (IPPROTO_TCP, socket.TCP_SYNCNT): ("syn_retries", _within(1, 127)),
    (IPPROTO_TCP, socket.TCP_USER_TIMEOUT): ("user_timeout_ms", _within(0, INT_MAX)),
    (IPPROTO_TCP, TCP_NOTSENT_LOWAT): ("unsent_low_water", int),
    # Linux rounds this up to the time of a retransmission of the handshake: 1, 3, 7 ... seconds.
    (IPPROTO_TCP, socket.TCP_DEFER_ACCEPT): (
        "defer_accept_s",
        lambda value: 2 ** max(value, 0).bit_length() - 1,
    ),
    (IPPROTO_TCP, socket.TCP_QUICKACK): ("quick_ack", bool),
    (IPPROTO_TCP, socket.TCP_FASTOPEN): ("fast_open", _within(0, INT_MAX)),
    (IPPROTO_UDP, UDP_SEGMENT): ("datagram_bytes", _within(0, 65535)),
    (IPPROTO_IP, socket.IP_TOS): ("traffic_class", lambda value: value & 0xFF),
    (IPPROTO_IP, socket.IP_TTL): ("hops", _within(1, 255, DEFAULT_HOPS)),
    (IPPROTO_IP, IP_PKTINFO): ("reports_destination", bool),
    (IPPROTO_IP, IP_MTU_DISCOVER): ("mtu_discovery", _within(0, 5)),
    (IPPROTO_IP, IP_RECVERR): ("reports_errors", bool),
    (IPPROTO_IP, IP_RECVTTL): ("reports_hops", bool),
    (IPPROTO_IP, IP_RECVTOS): ("reports_class", bool),
    (IPPROTO_IP, IP_FREEBIND): ("free_bind", bool),
    (IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT): ("bind_without_port", bool),
    (IPPROTO_IP, socket.IP_MULTICAST_TTL): ("multicast_hops", _within(0, 255, 1)),
    (IPPROTO_IP, socket.IP_MULTICAST_LOOP): ("multicast_loop", bool),
    (IPPROTO_IPV6, socket.IPV6_V6ONLY): ("only_ipv6", bool),
    (IPPROTO_IPV6, socket.IPV6_TCLASS): ("traffic_class6", _within(0, 255, 0)),
    (IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS): ("hops6", _within(0, 255, DEFAULT_HOPS)),
    (IPPROTO_IPV6, socket.IPV6_RECVPKTINFO): ("reports_destination6", bool),
    (IPPROTO_IPV6, socket.IPV6_RECVHOPLIMIT): ("reports_hops6", bool),
    (IPPROTO_IPV6, socket.IPV6_RECVTCLASS): ("reports_class6", bool),
    (IPPROTO_IPV6, IPV6_DONTFRAG): ("never_fragments6", bool),
    (IPPROTO_IPV6, IPV6_MTU_DISCOVER): ("mtu_discovery6", _within(0, 5)),
    (IPPROTO_IPV6, IPV6_RECVERR): ("reports_errors6", bool),
    (IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS): ("multicast_hops6", _within(0, 255, 1)),
    (IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP): ("multicast_loop6", _within(0, 1)),
}
_TIMEOUTS = {
    (SOL_SOCKET, socket.SO_RCVTIMEO): "receive_timeout_us",
    (SOL_SOCKET, socket.SO_SNDTIMEO): "send_timeout_us",
}
_LINGER = SOL_SOCKET, socket.SO_LINGER
_MULTICAST_JOINS = {
    (IPPROTO_IP, socket.IP_ADD_MEMBERSHIP),
    (IPPROTO_IP, IP_ADD_SOURCE_MEMBERSHIP),
    (IPPROTO_IPV6, socket.IPV6_JOIN_GROUP),
    *(
        (level, name)
        for level in (IPPROTO_IP, IPPROTO_IPV6)
        for name in (MCAST_JOIN_GROUP, MCAST_JOIN_SOURCE_GROUP)
    ),
}


def set_option(options: Options, option: tuple[int, int], value: bytes) -> None:
    """Store the value of an option, or raise the `OSError` of `setsockopt`."""
    if option in _MULTICAST_JOINS:
        raise UnsupportedCall("setsockopt to join a multicast group")
    level, _ = option
    if level == IPPROTO_IP and len(value) < INTEGER.size:  # this level also takes one byte
        value = value[:1].ljust(INTEGER.size, b"\0")
    if option in _TIMEOUTS:
        layout = TIME
    elif option == _LINGER:
        layout = LINGER
    else:
        layout = INTEGER
    if len(value) < layout.size:
        raise os_error(errno.EINVAL)
    numbers = layout.unpack_from(value)
    if option in _INTEGER_OPTIONS:
        field, convert = _INTEGER_OPTIONS[option]
        setattr(options, field, convert(*numbers))
    elif option in _TIMEOUTS:
        setattr(options, _TIMEOUTS[option], _timeout_us(*numbers))
    elif option == _LINGER:
        is_on, seconds = numbers
        options.lingers = bool(is_on)
        if options.lingers:
            options.linger_s = seconds % 2**31
    else:
        raise os_error(errno.ENOPROTOOPT)


def _timeout_us(seconds: int, microseconds: int) -> int:
    if not 0 <= microseconds < US_PER_S:
        raise os_error(errno.EDOM)
    if seconds < 0:  # Linux then does not wait at all; 1 is the shortest timeout, since 0 means none
        return 1
    return seconds * US_PER_S + microseconds if seconds < TIMEOUT_S_MAX else 0


def get_option(options: Options, option: tuple[int, int]) -> bytes:
    """Return the value of an option, or raise the `OSError` of `getsockopt`."""
    if option in _INTEGER_OPTIONS:
        field, _ = _INTEGER_OPTIONS[option]
        return INTEGER.pack(getattr(options, field))
    if option in _TIMEOUTS:
        return TIME.pack(*divmod(getattr(options, _TIMEOUTS[option]), US_PER_S))
    if option == _LINGER:
        return LINGER.pack(options.lingers, options.linger_s)
    raise os_error(errno.ENOPROTOOPT)
