"""Pure functions on raw IP packets, with which `nemesis.linux.nfqueue` reads, duplicates, corrupts and resets them.

    header   bytes   length                   protocol   hop limit   addresses   also
    IPv4     20+     2-3, with the header     9          8           12-19       0: its size; 6-7: fragment; 10-11: sum
    IPv6     40      4-5, without the header  6          7           8-39        extension headers may follow

>>> udp = bytes.fromhex("4500001d000000004011000001010101020202020035003500090000") + b"x"
>>> with_checksum(udp)[26:28].hex()
'816c'
"""

from __future__ import annotations

import functools
import ipaddress
import struct
from typing import NamedTuple

IGMP, TCP, UDP, ICMPV6, SCTP = 2, 6, 17, 58, 132
RST, ACK = 4, 16
HEADERS_BYTES = 128  # so much of a packet is enough for `parse`
IPV4_SOURCE_AT, IPV6_SOURCE_AT = 12, 8
CHECKSUM_AT = {TCP: 16, UDP: 6}  # the offset of the checksum in each protocol's header
_NAMES = {1: "ICMP", TCP: "TCP", UDP: "UDP", ICMPV6: "ICMPv6", 112: "VRRP", SCTP: "SCTP"}
_OPTION_HEADERS, _FRAGMENT_HEADER = (0, 43, 60), 44  # the extension headers of IPv6
#: The ICMPv6 types of multicast listener discovery (MLD) and of neighbour discovery.
_LINK_CONTROL_TYPES = frozenset((*range(130, 138), 143))
_PORTS = struct.Struct(">HH")


class Fragment(NamedTuple):
    """The part of a datagram's payload that one packet carries. `datagram` is the same for all its fragments."""

    datagram: bytes
    offset: int
    size_bytes: int
    is_last: bool


class Headers(NamedTuple):
    """The fields of a packet's headers.

    Attributes:
        source, destination: addresses, of 4 or 16 bytes.
        protocol, payload_at: the protocol above IP, and the offset of its header.
        ports: the source and the destination port; empty for other protocols, and for later fragments.
        is_link_control: whether it is neighbour discovery, MLD or IGMP. Like ARP, those are not the nodes' traffic.
    """

    source: bytes
    destination: bytes
    protocol: int
    payload_at: int
    size_bytes: int
    hop_limit: int
    fragment: Fragment | None
    ports: tuple[int, ...]
    is_link_control: bool

    @property
    def is_ipv6(self) -> bool:
        return len(self.source) == 16

    @property
    def is_multicast(self) -> bool:
        return self.destination[0] == 0xFF if self.is_ipv6 else self.destination[0] >> 4 == 0xE

    def describe(self) -> str:
        """Return a text such as "UDP to 239.1.2.3 port 9000"."""
        text = (
            f"{_NAMES.get(self.protocol, f'IP protocol {self.protocol}')} to {address_text(self.destination)}"
        )
        return f"{text} port {self.ports[1]}" if self.ports else text


@functools.lru_cache(maxsize=1024)
def address_text(address: bytes) -> str:
    """Return an address as `ip` prints it."""
    return str(ipaddress.ip_address(address))  # PySyncObj replaces `socket.inet_ntop`


def parse(packet: bytes) -> Headers | None:
    """Read the headers at the start of a packet; None if it is not IP."""
    if len(packet) >= 20 and packet[0] >> 4 == 4:
        source, destination, hop_limit = packet[12:16], packet[16:20], packet[8]
        protocol, at, size_bytes = packet[9], (packet[0] & 15) * 4, packet[2] << 8 | packet[3]
        fragment_offset, has_more_fragments = (packet[6] & 0x1F) << 8 | packet[7], packet[6] & 0x20
    elif len(packet) >= 40 and packet[0] >> 4 == 6:
        source, destination, hop_limit = packet[8:24], packet[24:40], packet[7]
        protocol, at, size_bytes = packet[6], 40, 40 + (packet[4] << 8 | packet[5])
        fragment_offset = has_more_fragments = 0
        while protocol in _OPTION_HEADERS and at + 8 <= len(packet):
            protocol, at = packet[at], at + 8 * (packet[at + 1] + 1)
        if protocol == _FRAGMENT_HEADER and at + 8 <= len(packet):
            fragment_offset, has_more_fragments = (
                packet[at + 2] << 5 | packet[at + 3] >> 3,
                packet[at + 3] & 1,
            )
            protocol, at = packet[at], at + 8
    else:
        return None
    ports: tuple[int, ...] = ()
    is_link_control = protocol == IGMP
    if not fragment_offset and at + 4 <= len(packet):
        if protocol in (TCP, UDP, SCTP):
            ports = _PORTS.unpack_from(packet, at)
        elif protocol == ICMPV6:
            is_link_control = packet[at] in _LINK_CONTROL_TYPES
    fragment = None
    if fragment_offset or has_more_fragments:
        # The ID is in the last bytes of IPv6's fragment header. That of IPv4 counts for each protocol.
        identity = packet[at - 4 : at] if len(source) == 16 else packet[4:6] + packet[9:10]
        datagram = source + destination + identity
        fragment = Fragment(datagram, 8 * fragment_offset, size_bytes - at, not has_more_fragments)
    return Headers(source, destination, protocol, at, size_bytes, hop_limit, fragment, ports, is_link_control)


def with_checksum(packet: bytes) -> bytes:
    """Return a packet with its TCP or UDP checksum recomputed. Fragments and other protocols already have theirs."""
    headers = parse(packet)
    if headers is None or headers.fragment or headers.protocol not in CHECKSUM_AT:
        return packet
    segment, offset = bytearray(packet[headers.payload_at :]), CHECKSUM_AT[headers.protocol]
    if len(segment) < offset + 2:
        return packet
    segment[offset : offset + 2] = b"\0\0"
    # IPv6 has wider fields in another order, which gives the same sum.
    pseudo_header = headers.source + headers.destination + struct.pack(">HH", headers.protocol, len(segment))
    checksum = internet_checksum(pseudo_header + bytes(segment))
    # In UDP, a checksum of zero means "no checksum".
    segment[offset : offset + 2] = (checksum or (0xFFFF if headers.protocol == UDP else 0)).to_bytes(2, "big")
    return packet[: headers.payload_at] + bytes(segment)


def with_no_hops(packet: bytes) -> bytes:
    """Return a packet with the hop limit 0. The kernel delivers such a multicast only to this machine."""
    at = 7 if packet[0] >> 4 == 6 else 8
    return packet[:at] + b"\0" + packet[at + 1 :]


def internet_checksum(data: bytes) -> int:
    """Return the complement of the ones' complement sum of all 16-bit words.

    That sum equals the data, read as one integer, modulo 65535; but a remainder of 0 stands for 65535 unless all
    words are zero.

    >>> hex(internet_checksum(bytes.fromhex("0001f203f4f5f6f7")))
    '0x220d'
    """
    padded = data + b"\0" * (len(data) % 2)
    number = int.from_bytes(padded, "big")
    return ~((number % 0xFFFF) or (0xFFFF if number else 0)) & 0xFFFF


def as_reset(packet: bytes) -> bytes:
    """Turn a TCP segment into a bare header with RST set. For any other packet, return nothing.

    If the segment arrives in order, it resets the receiver at once (RFC 9293, section 3.10.7.4). The sender is reset
    at its next send, because the receiver no longer knows the connection.
    """
    headers = parse(packet)
    if (
        headers is None
        or headers.protocol != TCP
        or headers.fragment
        or len(packet) < headers.payload_at + 20
    ):
        return b""
    # Keep only the headers, and correct the length and the checksum in that of IP.
    at = headers.payload_at
    reset = bytearray(packet[: at + 20])
    if headers.is_ipv6:
        reset[4:6] = (len(reset) - 40).to_bytes(2, "big")
    else:
        reset[2:4] = len(reset).to_bytes(2, "big")
        reset[10:12] = b"\0\0"
        reset[10:12] = internet_checksum(bytes(reset[:at])).to_bytes(2, "big")
    # Set TCP's header length (5 words, so no options) and its flags.
    reset[at + 12 : at + 14] = bytes((5 << 4, RST | ACK))
    return with_checksum(bytes(reset))


def with_bit_flipped(packet: bytes, where: float) -> bytes:
    """Flip one bit after the IP header, at the relative position `where`, from 0 (first) to 1 (last).

    >>> with_bit_flipped(bytes.fromhex("4500001500000000ff110000010101010202020200"), 0.0)[-1]
    1
    """
    ip_header_bytes = (packet[0] & 15) * 4 if packet and packet[0] >> 4 == 4 else 40  # IPv4, or else IPv6
    body_bits = (len(packet) - ip_header_bytes) * 8
    if body_bits <= 0:
        return packet
    bit = min(int(where * body_bits), body_bits - 1)
    damaged = bytearray(packet)
    damaged[ip_header_bytes + bit // 8] ^= 1 << (bit % 8)
    return bytes(damaged)
