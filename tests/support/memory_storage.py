"""In-memory storage for a node's records, which `raft.core.records` defines.

A storage may lose, in a crash, any suffix of what was written after the last finished sync, and nothing else.
To simulate a worse disk, damage the list of records before `load`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from splitbrain.raft.core.records import Record, Saved, replay


class MemoryStorage:
    """A disk in memory whose syncs finish at once; the reference for every other storage.

    >>> from splitbrain.raft.core import SaveHardState
    >>> disk = MemoryStorage()
    >>> disk.write([SaveHardState(1, "a")])
    >>> disk.crash()  # not synced, so lost
    >>> disk.load().hard_state.term
    0
    """

    def __init__(self) -> None:
        self.durable: list[Record] = []
        self.pending: list[Record] = []

    def load(self) -> Saved:
        """Replay the durable records."""
        return replay(self.durable)

    def write(self, records: Sequence[Record]) -> None:
        """Queue records for the next sync."""
        self.pending.extend(records)

    def sync(self, done: Callable[[], None]) -> None:
        """Make the queued records durable."""
        self.durable.extend(self.pending)
        self.pending.clear()
        done()

    def crash(self) -> None:
        """Discard the records that were not synced."""
        self.pending.clear()
