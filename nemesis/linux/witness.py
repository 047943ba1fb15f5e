"""Samples the frames that arrive at a node, before and apart from our rules, to notice traffic that a fault misses.

A packet socket sees every frame, which would cost as much as a queue. But one frame from each source is enough. So the
socket's filter, a classic BPF program, is extended by each source that was seen, until `restart` resets it.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
import socket
import struct
from collections.abc import Collection

import msgspec

from splitbrain.nemesis.linux import packet

ETHERTYPE_ALL, IPV4, ARP, IPV6 = 0x0003, 0x0800, 0x0806, 0x86DD
SAMPLES_MAX = 1_000
FILTERED_SOURCES_MAX = 32  # the kernel limits the size of a filter; further sources only cost more time
FRAMES_PER_ROUND_MAX = 256
# From linux/filter.h: the instructions, and the offsets at which a filter finds facts that are not in the packet.
_LOAD_WORD, _JUMP_IF_EQUAL, _JUMP_IF_GREATER, _RETURN = 0x20, 0x15, 0x25, 0x06
_PROTOCOL, _PACKET_TYPE, _DEVICE_TYPE, _LINK_HEADER = -0x1000, -0x1000 + 4, -0x1000 + 28, -0x200000
_SO_ATTACH_FILTER, _LOOPBACK_DEVICE, _MULTICAST = 26, 772, 2

_INSTRUCTION = struct.Struct("HBBi")  # the code, how far to jump if true and if false, and the operand
_Pattern = tuple[tuple[int, int], ...]  # matches a frame that has each of these values at its offset
_IGNORE = _INSTRUCTION.pack(_RETURN, 0, 0, 0)
_RECEIVE = _INSTRUCTION.pack(_RETURN, 0, 0, packet.HEADERS_BYTES)


@functools.lru_cache(maxsize=SAMPLES_MAX)
def _ignoring(pattern: _Pattern) -> bytes:
    """Return the part of a filter that ignores the frames with this pattern."""
    program = b""
    for position, (offset, value) in enumerate(pattern):
        rest_of_pattern = 2 * (len(pattern) - position) - 1
        program += _INSTRUCTION.pack(_LOAD_WORD, 0, 0, offset)
        program += _INSTRUCTION.pack(_JUMP_IF_EQUAL, 0, rest_of_pattern, value)
    return program + _IGNORE


#: Higher types than multicast are the frames for other hosts, and those that the node sends.
_PROLOGUE = (
    _INSTRUCTION.pack(_LOAD_WORD, 0, 0, _PACKET_TYPE)
    + _INSTRUCTION.pack(_JUMP_IF_GREATER, 0, 1, _MULTICAST)
    + _IGNORE
    + _ignoring(((_DEVICE_TYPE, _LOOPBACK_DEVICE),))
    + _ignoring(((_PROTOCOL, ARP),))
)


class Sample(msgspec.Struct, frozen=True):
    """One frame.

    Attributes:
        source: its IP address; "" if it is not an IP packet.
        mac: its source's MAC address; "" on a device without those.
        is_unicast: whether it is an IP packet for this node alone.
        description: such as "UDP to 239.1.2.3 port 9000".
    """

    source: str
    mac: str
    is_unicast: bool
    description: str


class Witness:
    """The packet socket of one node."""

    def __init__(self) -> None:
        self.socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETHERTYPE_ALL))
        self.socket.setblocking(False)
        self._open_ports: Collection[int] = ()
        self._is_watching = False
        #: None stands for a source that is of no interest.
        self._samples: dict[_Pattern, Sample | None] = {}
        self._attach(_IGNORE)

    def restart(self, *, is_watching: bool, open_ports: Collection[int]) -> None:
        """Forget all frames so far. Those from or to the `open_ports` will not be sampled."""
        was_watching, self._is_watching = self._is_watching, False
        self.receive()
        self._samples, self._is_watching, self._open_ports = {}, is_watching, open_ports
        if is_watching:
            self._filter()
        elif was_watching:
            self._attach(_IGNORE)

    @property
    def samples(self) -> list[Sample]:
        """One frame from each source, for unicast and for multicast."""
        return [sample for sample in self._samples.values() if sample is not None]

    def receive(self) -> None:
        """Read the waiting frames."""
        count_before = len(self._samples)
        with contextlib.suppress(OSError):  # there are no more, or a device has gone
            for _ in range(FRAMES_PER_ROUND_MAX):
                content, (_, ethertype, packet_type, _, mac) = self.socket.recvfrom(packet.HEADERS_BYTES)
                if self._is_watching and len(self._samples) < SAMPLES_MAX:
                    self._add(content, ethertype, packet_type, mac)
        if count_before < min(len(self._samples), FILTERED_SOURCES_MAX):
            self._filter()

    def _add(self, content: bytes, ethertype: int, packet_type: int, mac: bytes) -> None:
        pattern: _Pattern = ((_PROTOCOL, ethertype), (_PACKET_TYPE, packet_type))
        if ethertype not in (IPV4, IPV6):
            end_of_source = int.from_bytes(mac[2:6], signed=True)
            pattern += ((_LINK_HEADER + 8, end_of_source),)
            self._samples[pattern] = Sample("", mac.hex(":"), False, f"a frame of type {ethertype:#06x}")
            return
        headers = packet.parse(content)
        if headers is None or headers.is_link_control:
            return
        words = struct.unpack(f">{len(headers.source) // 4}i", headers.source)
        source_at = packet.IPV6_SOURCE_AT if ethertype == IPV6 else packet.IPV4_SOURCE_AT
        pattern += tuple((source_at + 4 * number, word) for number, word in enumerate(words))
        if headers.protocol == packet.TCP and any(port in self._open_ports for port in headers.ports):
            self._samples.setdefault(pattern, None)
        elif self._samples.get(pattern) is None:
            # A damaged MAC address may be that of a group.
            is_unicast = packet_type == socket.PACKET_HOST or (
                packet_type == socket.PACKET_MULTICAST and not headers.is_multicast
            )
            source = packet.address_text(headers.source)
            self._samples[pattern] = Sample(source, mac.hex(":"), is_unicast, headers.describe())

    def _filter(self) -> None:
        """Let the socket receive the frames for this node whose source has not been seen yet."""
        seen = list(self._samples)[:FILTERED_SOURCES_MAX]
        self._attach(b"".join([_PROLOGUE, *map(_ignoring, seen), _RECEIVE]))

    def _attach(self, program: bytes) -> None:
        buffer = ctypes.create_string_buffer(program)
        option = struct.pack("HP", len(program) // _INSTRUCTION.size, ctypes.addressof(buffer))
        self.socket.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, option)
