"""The table of leases, and the queue of deadlines that leases and sessions use.

A lease, as in etcd, has a time to live that its client renews. When it ends, the keys attached to it are deleted. Times
are in microseconds of the cluster's clock, which advances by timestamps in the log (`raft.clock`).

Rules of this module
    1. Nothing expires by itself: the state machine calls `Deadlines.due` when the log's clock advances, and only then.
    2. Names that are due together expire in the order of their deadlines, and then of the names.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator

import msgspec


class Deadlines:
    """Names with a deadline each, in microseconds of the cluster's clock.

    >>> deadlines = Deadlines()
    >>> deadlines.set("a", 10); deadlines.set("b", 5); deadlines.set("a", 20)
    >>> deadlines.next_us, list(deadlines.due(7)), deadlines.next_us
    (5, ['b'], 20)
    """

    __slots__ = ("_by_name", "_heap")

    def __init__(self) -> None:
        self._by_name: dict[str, int] = {}
        self._heap: list[tuple[int, str]] = []  # may hold stale deadlines, which are skipped lazily

    def set(self, name: str, at_us: int) -> None:
        """Set or replace the deadline of a name."""
        self._by_name[name] = at_us
        heapq.heappush(self._heap, (at_us, name))
        if len(self._heap) > 2 * len(self._by_name) + 64:  # most items are stale, so rebuild the heap
            self._heap = sorted((due_us, key) for key, due_us in self._by_name.items())

    def drop(self, name: str) -> None:
        """Remove a name, if present."""
        self._by_name.pop(name, None)

    def at_us(self, name: str) -> int:
        """Return the deadline of a name."""
        return self._by_name[name]

    @property
    def next_us(self) -> int | None:
        """The earliest deadline."""
        heap = self._heap
        while heap and self._by_name.get(heap[0][1]) != heap[0][0]:
            heapq.heappop(heap)
        return heap[0][0] if heap else None

    def due(self, clock_us: int) -> Iterator[str]:
        """Remove and yield the names whose deadline is at or before `clock_us`."""
        while (next_us := self.next_us) is not None and next_us <= clock_us:
            name = heapq.heappop(self._heap)[1]
            del self._by_name[name]
            yield name


class StoredLease(msgspec.Struct, frozen=True, array_like=True):
    """A lease in a snapshot. Its keys are recovered from their records, which name the lease."""

    name: str
    ttl_us: int
    ends_us: int


class Lease:
    """The time to live of a lease, and the keys attached to it."""

    __slots__ = ("keys", "ttl_us")

    def __init__(self, ttl_us: int) -> None:
        self.ttl_us = ttl_us
        self.keys: dict[str, None] = {}  # an ordered set


class LeaseTable:
    """All leases by name, with their deadlines."""

    __slots__ = ("deadlines", "key_count", "leases")

    def __init__(self) -> None:
        self.leases: dict[str, Lease] = {}
        self.key_count = 0  # of all leases together
        self.deadlines = Deadlines()

    def grant(self, name: str, ttl_us: int, clock_us: int) -> None:
        self.leases[name] = Lease(ttl_us)
        self.deadlines.set(name, clock_us + ttl_us)

    def keep_alive(self, name: str, clock_us: int) -> int:
        """Renew a lease from `clock_us`, and return its time to live."""
        ttl_us = self.leases[name].ttl_us
        self.deadlines.set(name, clock_us + ttl_us)
        return ttl_us

    def end(self, name: str) -> list[str]:
        """Remove a lease, and return its keys in sorted order."""
        self.deadlines.drop(name)
        keys = sorted(self.leases.pop(name).keys)
        self.key_count -= len(keys)
        return keys

    def move(self, key: str, old: str, new: str) -> None:
        """Move a key from one lease to another; "" means no lease."""
        if old != new:
            if old in self.leases and key in self.leases[old].keys:
                del self.leases[old].keys[key]
                self.key_count -= 1
            if new in self.leases:
                self.leases[new].keys[key] = None
                self.key_count += 1

    def stored(self) -> list[StoredLease]:
        """Return all leases for a snapshot."""
        return [
            StoredLease(name, lease.ttl_us, self.deadlines.at_us(name)) for name, lease in self.leases.items()
        ]

    def restore(self, stored: list[StoredLease]) -> None:
        """Replace the leases with those of a snapshot. The caller then attaches the keys with `move`."""
        self.leases = {lease.name: Lease(lease.ttl_us) for lease in stored}
        self.key_count = 0
        self.deadlines = Deadlines()
        for lease in stored:
            self.deadlines.set(lease.name, lease.ends_us)
