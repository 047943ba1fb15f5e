"""Which unsynced changes survive a crash: the one model of the simulator's disk and of the FUSE disk.

- Each pending write is kept or lost on its own, and a kept one may be torn at sector boundaries.
- Under `DiskRule.lose_unsynced` all are lost, except for the beginning of a file's first one if that is torn.
- A prefix of the pending name changes is kept, as by a journaling file system.

>>> from random import Random
>>> pending = [Write(1, 0, b"first"), Write(1, 5, b"second")]
>>> surviving_changes(pending, DiskRule(lose_unsynced=True), Random(1))
[]
>>> surviving_changes(pending, DiskRule(lose_unsynced=True, torn_write=1.0), Random(1))
[Write(inode=1, at=0, data=b'firs')]
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple, Protocol

from splitbrain.nemesis.target import DiskRule

SECTOR_BYTES = 512
TORN_PROBABILITY = 0.3  # the probability that a pending write which survives a crash is torn


class RandomSource(Protocol):
    """A seeded random number generator."""

    def random(self) -> float:
        """Return a number in [0, 1)."""


class Write(NamedTuple):
    """Bytes at an offset of an inode."""

    inode: int
    at: int
    data: bytes


class Truncate(NamedTuple):
    """A change of the size of an inode."""

    inode: int
    size: int


Change = Write | Truncate


def surviving_changes(
    changes: Sequence[Change], rule: DiskRule, rng: RandomSource, *, atomic_bytes: int = 1
) -> list[Change]:
    """Return what reaches the disk of one file's pending changes; no tear splits a block of `atomic_bytes`."""
    if rule.lose_unsynced:
        first = changes[0]
        if not (isinstance(first, Write) and rule.torn_write and rng.random() < rule.torn_write):
            return []
        end = first.at + int(rng.random() * len(first.data))
        return [first._replace(data=first.data[: max(0, end - end % atomic_bytes - first.at)])]
    torn = max(TORN_PROBABILITY, rule.torn_write)
    kept: list[Change] = []
    for change in changes:
        if rng.random() < 0.5:
            continue
        if isinstance(change, Write) and rng.random() < torn:
            kept += _some_sectors(change, rng)
        else:
            kept.append(change)
    return kept


def surviving_names(count: int, rng: RandomSource) -> int:
    """Return how many of `count` pending creations, renames and removals are kept; they are the earliest."""
    return int(rng.random() * (count + 1))


def _some_sectors(write: Write, rng: RandomSource) -> Iterator[Write]:
    begin, end = write.at, write.at + len(write.data)
    while begin < end:
        border = min(end, (begin // SECTOR_BYTES + 1) * SECTOR_BYTES)
        if rng.random() < 0.5:
            yield Write(write.inode, begin, write.data[begin - write.at : border - write.at])
        begin = border
