"""Collects the fragments of large IP datagrams, so that a fault can treat each datagram as a whole.

Only the first fragment has the ports. And if some fragments of a datagram arrive, the receiver keeps them for 30 s or
more; once that memory is full, it drops all large datagrams. It would wait for the last fragment anyway, so holding the
others until then adds no delay.

    arrives                          result
    id 7, bytes 1480 to 2960         held
    id 7, bytes 0 to 1480            held; it has the ports
    id 7, bytes 2960 to 3000, last   all three, in the order of their bytes
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from splitbrain.nemesis.linux.packet import Fragment

HOLD_S_MAX = 5.0  # more than the jitter of netem can put between two fragments

_Packet = TypeVar("_Packet")


@dataclass(slots=True)
class _Datagram(Generic[_Packet]):
    deadline_s: float
    packets: list[tuple[int, _Packet]] = field(default_factory=list)  # each with its offset
    offsets: set[int] = field(default_factory=set)
    received_bytes: int = 0
    size_bytes: int | None = None  # the last fragment shows it

    def in_order(self) -> list[_Packet]:
        return [packet for _, packet in sorted(self.packets, key=lambda entry: entry[0])]


class Datagrams(Generic[_Packet]):
    """The incomplete datagrams of one queue. The kernel's limit on the queue's length bounds them."""

    def __init__(self) -> None:
        self._held: dict[Hashable, _Datagram[_Packet]] = {}  # the oldest first

    def add(self, fragment: Fragment, packet: _Packet, now_s: float) -> list[_Packet]:
        """Hold a fragment. If it completes its datagram, return all packets of that."""
        if fragment.datagram not in self._held:
            self._held[fragment.datagram] = _Datagram(now_s + HOLD_S_MAX)
        datagram = self._held[fragment.datagram]
        datagram.packets.append((fragment.offset, packet))
        if fragment.offset not in datagram.offsets:  # the network may have duplicated it
            datagram.offsets.add(fragment.offset)
            datagram.received_bytes += fragment.size_bytes
        if fragment.is_last:
            datagram.size_bytes = fragment.offset + fragment.size_bytes
        if datagram.received_bytes != datagram.size_bytes:
            return []
        return self._held.pop(fragment.datagram).in_order()

    def holds(self, fragment: Fragment) -> bool:
        """Whether another fragment of the same datagram is being held."""
        return fragment.datagram in self._held

    def expired(self, now_s: float) -> Iterator[list[_Packet]]:
        """Give up the datagrams that have waited too long, and yield the packets of each."""
        while self._held:
            key = next(iter(self._held))
            if self._held[key].deadline_s > now_s:
                return
            yield self._held.pop(key).in_order()
