"""Digests of a server's state at log indexes that all servers agree on, for comparing replicas.

Theory of operation
    Servers that have applied the same entries hold the same state, but a client that polls them in turn finds each at
    a different index. So a request for digests also schedules one for the next index that is a multiple of
    `INTERVAL_ENTRIES`. Servers that are polled at about the same time take it at the same index, and return it at the
    next poll. A server that is never polled computes no digest.

    A digest maps each part of the state to its hash, so a comparison can name the part that differs.

``GET /digest`` returns ``{"applied_index": n, "digests": {"n": {"key x": "5d3c", ...}, ...}}``.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from splitbrain.raft.keys import canonical

if TYPE_CHECKING:
    from splitbrain.raft.core import Entry
    from splitbrain.raft.kv import KeyValue

INTERVAL_ENTRIES = 64  # entries between the indexes at which digests are scheduled
DIGESTS_KEPT = 8  # digests that a server retains
KEYS_MAX = 1_000  # up to this many keys are hashed one by one; more share one hash

Digest = dict[str, str]


class Digests:
    """The recent digests of one server.

    Attributes:
        due: the index of the latest scheduled digest; 0 before the first request.
    """

    def __init__(self) -> None:
        self.due = 0
        self._by_index: dict[int, Digest] = {}

    def split(self, entries: Sequence[Entry]) -> Iterator[Sequence[Entry]]:
        """Split a batch of entries after the one at which a digest is due, if it contains that entry."""
        count = self.due - entries[0].index + 1
        if 0 < count < len(entries):
            yield entries[:count]
            entries = entries[count:]
        yield entries

    def applied(self, index: int, machine: KeyValue) -> None:
        """Take a digest if one is due at the index that was just applied."""
        if index == self.due:
            self.take(index, machine)

    def take(self, index: int, machine: KeyValue) -> None:
        """Record the digest of the state at this index, and drop the oldest beyond `DIGESTS_KEPT`."""
        if index not in self._by_index:
            self._by_index[index] = digest_of(machine)
        for old in list(self._by_index)[:-DIGESTS_KEPT]:
            del self._by_index[old]

    def poll(self, index: int, machine: KeyValue) -> dict[int, Digest]:
        """Return the recent digests by index, including one of the current `index`, and schedule the next."""
        if self.due <= index:
            self.due = index - index % INTERVAL_ENTRIES + INTERVAL_ENTRIES
        self.take(index, machine)
        return self._by_index


def digest_of(machine: KeyValue) -> Digest:
    """Return a short hash of each part of the state. Up to `KEYS_MAX`, each key is a separate part."""
    parts = machine.parts()
    if len(parts["keys"]) <= KEYS_MAX:
        parts |= {f"key {record.key}": record for record in parts.pop("keys")}
    return {name: hashlib.blake2b(canonical(part), digest_size=8).hexdigest() for name, part in parts.items()}
