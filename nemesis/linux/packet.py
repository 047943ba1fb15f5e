"""Pure functions on raw IPv4 packets, with which `nemesis.linux.nfqueue` duplicates, corrupts and resets TCP and UDP.

The offsets are those of the IPv4 header: byte 0 holds the version and the header's length in 32-bit words, bytes 2-3
the total length, 6-7 the fragment flag and offset, 9 the protocol, 10-11 the checksum, and 12-19 the two addresses.
IPv4 and TCP headers without options have 20 bytes each, and an IPv6 header has 40.

>>> udp = bytes.fromhex("4500001d000000004011000001010101020202020035003500090000") + b"x"
>>> with_checksum(udp)[26:28].hex()
'816c'
"""

from __future__ import annotations

TCP, UDP = 6, 17
RST, ACK = 4, 16
CHECKSUM_AT = {TCP: 16, UDP: 6}  # the offset of the checksum in each protocol's header
_FRAGMENT_MASK = 0x3FFF  # the flag "more fragments" and the fragment offset; both are 0 in a whole packet


def with_checksum(packet: bytes) -> bytes:
    """Return an IPv4 packet with its TCP or UDP checksum recomputed; empty for fragments and other protocols."""
    if len(packet) < 20 or packet[0] >> 4 != 4:  # not IPv4
        return b""
    ip_header_bytes, protocol = (packet[0] & 15) * 4, packet[9]
    is_fragment = int.from_bytes(packet[6:8], "big") & _FRAGMENT_MASK
    offset = CHECKSUM_AT.get(protocol)
    if offset is None or is_fragment or len(packet) < ip_header_bytes + offset + 2:
        return b""
    segment = bytearray(packet[ip_header_bytes:])
    segment[offset : offset + 2] = b"\0\0"
    pseudo_header = packet[12:20] + bytes((0, protocol)) + len(segment).to_bytes(2, "big")
    checksum = internet_checksum(pseudo_header + bytes(segment))
    # In UDP, a checksum of zero means "no checksum".
    segment[offset : offset + 2] = (checksum or (0xFFFF if protocol == UDP else 0)).to_bytes(2, "big")
    return packet[:ip_header_bytes] + bytes(segment)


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
    """Turn a TCP segment into a bare header with RST set. Return any other packet unchanged.

    If the segment arrives in order, it resets the receiver at once (RFC 9293, section 3.10.7.4). The sender is reset
    at its next send, because the receiver no longer knows the connection.
    """
    is_ipv4 = len(packet) >= 20 and packet[0] >> 4 == 4
    ip_header_bytes = (packet[0] & 15) * 4 if is_ipv4 else 0
    if (
        not is_ipv4
        or packet[9] != TCP
        or len(packet) < ip_header_bytes + 20
        or int.from_bytes(packet[6:8], "big") & _FRAGMENT_MASK
    ):
        return packet
    # Keep only the two headers, and correct the IP header's total length and checksum.
    reset = bytearray(packet[: ip_header_bytes + 20])
    reset[2:4] = len(reset).to_bytes(2, "big")
    reset[10:12] = b"\0\0"
    reset[10:12] = internet_checksum(bytes(reset[:ip_header_bytes])).to_bytes(2, "big")
    # Set TCP's header length (5 words, so no options) and its flags.
    reset[ip_header_bytes + 12 : ip_header_bytes + 14] = bytes((5 << 4, RST | ACK))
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
