"""Pure functions that encode and decode the netlink messages of the kernel's packet queue (nfnetlink_queue).

A message consists of a netlink header (16 bytes: length, type, flags, sequence, port), a subsystem header (4 bytes:
family, version, queue number) and attributes (length, type, value, padded to 4 bytes). Netlink's own headers use host
byte order and the queue's fields use network byte order, so both occur in one message.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator

# From linux/netlink.h.
NLMSG_ERROR = 2
NLM_F_REQUEST, NLM_F_ACK = 1, 4
# Message types of the queue subsystem (3) and what they carry, from linux/netfilter/nfnetlink_queue.h.
MSG_PACKET, MSG_VERDICT, MSG_CONFIG = 3 << 8, 3 << 8 | 1, 3 << 8 | 2
CFG_CMD, CFG_PARAMS, CFG_QUEUE_MAXLEN, CFG_MASK, CFG_FLAGS = 1, 2, 3, 4, 5
CMD_BIND, CMD_UNBIND = 1, 2
COPY_PACKET = 2
FLAG_FAIL_OPEN, FLAG_GSO = 1, 1 << 2
ATTR_PACKET_HDR, ATTR_VERDICT_HDR, ATTR_DEVICE, ATTR_PAYLOAD = 1, 2, 5, 10
DROP, ACCEPT = 0, 1

HEADER_BYTES = 16
_HEADER = struct.Struct("=IHHII")  # the netlink header
_ATTRIBUTE = struct.Struct("=HH")  # the length and the type of an attribute
#: The start of a packet message after its netlink header: the queue number, the length and the type of the first
#: attribute, and the packet id.
_PACKET = struct.Struct(">2xHHHI")
#: The netlink header, the subsystem header, and the verdict attribute.
_VERDICT = struct.Struct("=IHHII BBH HHII")
_TYPE_MASK = 0x3FFF  # the top two bits of an attribute's type are flags
_VERDICT_ATTRIBUTE_BYTES = 12


def messages(buffer: bytearray, size: int) -> Iterator[tuple[int, int, int]]:
    """Yield the type, start and end of each message in the first `size` bytes of the buffer."""
    start = 0
    while start + HEADER_BYTES <= size:
        length, kind = struct.unpack_from("=IH", buffer, start)
        yield kind, start, start + length
        start += max(HEADER_BYTES, (length + 3) & ~3)  # the length, rounded up to a multiple of 4


def packet(buffer: bytearray, start: int) -> tuple[int, int]:
    """Return the queue number and packet id of a packet message, whose first attribute is its header."""
    queue_number, _, _, packet_id = _PACKET.unpack_from(buffer, start + HEADER_BYTES)
    return queue_number, packet_id


def attribute(buffer: bytearray, start: int, end: int, wanted: int) -> bytes:
    """Return an attribute of a packet message, such as `ATTR_PAYLOAD`; empty if it has none."""
    offset = start + HEADER_BYTES + 4  # the attributes follow the subsystem header
    while offset + _ATTRIBUTE.size <= end:
        length, kind = _ATTRIBUTE.unpack_from(buffer, offset)
        if kind & _TYPE_MASK == wanted:
            return bytes(buffer[offset + 4 : offset + length])  # without the attribute's header
        offset += max(_ATTRIBUTE.size, (length + 3) & ~3)  # the length, rounded up to a multiple of 4
    return b""


def error(buffer: bytearray, start: int) -> int:
    """Return the errno of an error message; 0 for an acknowledgement."""
    (code,) = struct.unpack_from("=i", buffer, start + HEADER_BYTES)
    return -int(code)


def is_about_configuration(buffer: bytearray, start: int) -> bool:
    """Whether an error message answers a configuration. A verdict fails too, if its queue was given up meanwhile."""
    (request_kind,) = struct.unpack_from("=H", buffer, start + HEADER_BYTES + 8)  # in the request's header
    return bool(request_kind == MSG_CONFIG)


def encode_verdict(queue_number: int, packet_id: int, decision: int, replacement: bytes = b"") -> bytes:
    """Encode a verdict, which tells the kernel to `ACCEPT` or `DROP` a packet, optionally with new content."""
    extra = _attribute(ATTR_PAYLOAD, replacement) if replacement else b""
    flags, sequence, port, family, version = NLM_F_REQUEST, 0, 0, 0, 0
    head = (
        _VERDICT.size + len(extra),
        MSG_VERDICT,
        flags,
        sequence,
        port,
        family,
        version,
        socket.htons(queue_number),
    )
    body = (_VERDICT_ATTRIBUTE_BYTES, ATTR_VERDICT_HDR, socket.htonl(decision), socket.htonl(packet_id))
    return _VERDICT.pack(*head, *body) + extra


def configuration(queue_number: int, attributes: dict[int, bytes]) -> bytes:
    """Encode a message that configures a queue and requests an acknowledgement."""
    body = struct.pack(">BBH", 0, 0, queue_number)
    body += b"".join(_attribute(kind, value) for kind, value in attributes.items())
    return _HEADER.pack(HEADER_BYTES + len(body), MSG_CONFIG, NLM_F_REQUEST | NLM_F_ACK, 0, 0) + body


def bind() -> dict[int, bytes]:
    """Return the configuration that binds a queue."""
    return {CFG_CMD: struct.pack(">BBH", CMD_BIND, 0, socket.AF_INET)}


def capacity(packets_max: int, *, passes_overflow: bool) -> dict[int, bytes]:
    """Return the configuration that limits a queue's length, and accepts large (GSO) segments unsplit.

    A packet that fits neither into the queue nor into the socket is dropped, or passes at once.
    """
    flags = FLAG_GSO | (FLAG_FAIL_OPEN if passes_overflow else 0)
    return {
        CFG_QUEUE_MAXLEN: struct.pack(">I", packets_max),
        CFG_MASK: struct.pack(">I", FLAG_GSO | FLAG_FAIL_OPEN),
        CFG_FLAGS: struct.pack(">I", flags),
    }


def unbind() -> dict[int, bytes]:
    """Return the configuration that gives a queue up. The kernel drops the packets that still await a verdict."""
    return {CFG_CMD: struct.pack(">BBH", CMD_UNBIND, 0, socket.AF_INET)}


def copy_mode(size_bytes: int) -> dict[int, bytes]:
    """Return the configuration that requests so many bytes of each packet."""
    return {CFG_PARAMS: struct.pack(">IB", size_bytes, COPY_PACKET)}


def _attribute(kind: int, value: bytes) -> bytes:
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value + b"\0" * (-len(value) % 4)
