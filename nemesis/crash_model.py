"""Decides which unsynced changes survive a crash, both for the simulator's disk and for the FUSE disk.

A change is *pending* from when a program makes it until its file is synced. A write is *torn* if only a part of it
reaches the disk. There are three models of a power loss.

The strict model (`power_loss`, `DroppedWrites`, `nemesis.crash_names`), which is the default
    - A power loss keeps no pending write, or only the newest ones, or a random subset; a kept write may be torn.
    - A sector is written whole, so it never holds a later write without the earlier ones.
    - The size of a file changes in order, as on ext4, XFS and Btrfs: of several appends, a prefix survives.
    - A failed sync drops the pending writes of its file. No later sync stores them, unless their sector is rewritten.

The ext4 model
    - It treats the contents of files as the strict model does, and names as the ordered model does.
    - A sync of a file also makes its name durable.

The ordered model (`surviving_changes`, `surviving_names`), for plans whose `crash_model` names it
    - A power loss discards all pending writes, except for the beginning of a file's first one if that is torn.
    - A prefix of the pending creations, renames and removals of the whole disk is kept.

In all models, when the simulator kills a node without a power loss, each pending write is independently kept, lost
or torn.

>>> from random import Random
>>> pending = [Write(1, 0, b"first"), Write(1, 5, b"second")]
>>> surviving_changes(pending, DiskRule(lose_unsynced=True), Random(1))
[]
>>> surviving_changes(pending, DiskRule(lose_unsynced=True, torn_write=1.0), Random(1))
[Write(inode=1, at=0, data=b'firs', at_ns=0)]
"""

from __future__ import annotations

import errno
import itertools
from collections.abc import Iterator, Sequence
from typing import Generic, NamedTuple, Protocol, TypeVar

from splitbrain.nemesis.discards import Discard
from splitbrain.nemesis.target import DiskRule

SECTOR_BYTES, BLOCK_BYTES = 512, 4096
TORN_PROBABILITY = 0.3  # the probability that a pending write which survives a crash is torn
# The shares of power losses that keep no write, which exposes a missing sync, and that keep only the newest writes,
# which exposes a missing barrier. The others keep a random subset.
NONE_SHARE, NEWEST_SHARE = 0.25, 0.5
ONE_MORE_PROBABILITY = 0.4  # when only the newest writes are kept: that one more, older write is kept too
TRUNCATE_PROBABILITY = 0.6  # that a pending truncation survives

T = TypeVar("T")


class RandomSource(Protocol):
    """A seeded random number generator."""

    def random(self) -> float:
        """Return a number in [0, 1)."""


class Write(NamedTuple):
    """A write of `data` at the byte offset `at` of an inode, made at the time `at_ns`."""

    inode: int
    at: int
    data: bytes
    at_ns: int = 0

    @property
    def end(self) -> int:
        """The offset after the last byte."""
        return self.at + len(self.data)

    @property
    def sectors(self) -> range:
        """The numbers of the sectors that the write touches."""
        return range(self.at // SECTOR_BYTES, -(-self.end // SECTOR_BYTES))  # the end is rounded up

    def within(self, start: int, end: int) -> Write:
        """Return the part between two offsets of the file, which may be empty."""
        start = max(start, self.at)
        return Write(self.inode, start, self.data[start - self.at : max(0, end - self.at)], self.at_ns)

    def in_sector(self, sector: int) -> Write:
        """Return the part in one sector."""
        return self.within(sector * SECTOR_BYTES, (sector + 1) * SECTOR_BYTES)


class Truncate(NamedTuple):
    """A change of the size of an inode."""

    inode: int
    size: int
    at_ns: int = 0


Change = Write | Truncate


class PendingFile(NamedTuple):
    """The size of a file at its last sync, and its changes since; a change is identified by its time."""

    size: int
    changes: Sequence[Change]


def faulty_write(rule: DiskRule, at: int, length: int, file_size: int) -> int:
    """Return the result of a real node's write that `rule.write_error` affects: a short count, or a negative errno."""
    if at + length <= file_size:  # a full disk cannot fail a write to bytes that the file already has
        return -errno.EIO
    return (fitting_bytes(at, length, file_size) if rule.short_writes else 0) or -errno.ENOSPC


def fitting_bytes(at: int, length: int, file_size: int) -> int:
    """Return how much of a write a full disk stores. `nemesis/linux/disk.c` has the same rule.

    Linux cuts a write at a block boundary beyond the end of the file. Few small writes cross one during a brief fault,
    so the others are cut as if blocks were smaller. Thus a record that is aligned to its size, a power of two up to a
    block, is never cut, O_DIRECT keeps its alignment, and nothing fits of the remainder.

    >>> fitting_bytes(4000, 700, 4000), fitting_bytes(4096, 604, 4096), fitting_bytes(30, 30, 30)
    (96, 0, 2)
    """
    block_bytes = BLOCK_BYTES
    while block_bytes:
        last_boundary = (at + length - 1) // block_bytes * block_bytes
        if last_boundary >= max(at, file_size):
            return last_boundary - at
        block_bytes //= 2
    return 0


def power_loss(
    files: Sequence[PendingFile], rule: DiskRule, rng: RandomSource, *, atomic_bytes: int = SECTOR_BYTES
) -> list[list[Change]]:
    """Return, for each file, the pending changes that survive a power loss in the strict model.

    If nothing of a file survives, `rule.torn_write` may still keep the beginning of its first write. That write is cut
    at a multiple of `atomic_bytes` if it is an append, and otherwise at a sector boundary.
    """
    writes = [change for file in files for change in file.changes if isinstance(change, Write)]
    chosen = _choose_sectors(sorted(writes, key=lambda write: write.at_ns), rng)
    # For each file, split the changes into stored and lost parts, and keep the stored parts that its size allows.
    survivors = [list(_with_ordered_sizes(size, _by_sector(changes, chosen, rng))) for size, changes in files]
    if all(kept == list(file.changes) for file, kept in zip(files, survivors, strict=True)):
        survivors = [[] for _ in files]  # a loss of nothing would test no more than a kill
    # Where nothing survives, tear the first write as the ordered model does. This extends the lists in `survivors`.
    for (size, changes), kept in zip(files, survivors, strict=True):
        if not kept and isinstance(first := changes[0], Write):
            unit = atomic_bytes if first.at >= size else SECTOR_BYTES
            kept.extend(surviving_changes(changes, rule, rng, atomic_bytes=unit))
    return survivors


def _choose_sectors(writes: Sequence[Write], rng: RandomSource) -> dict[int, Sequence[int]]:
    """Choose the sectors of each write that reach the disk, keyed by `at_ns`, which identifies the write."""
    style = rng.random()  # selects one of three outcomes; see `NONE_SHARE`
    if style < NONE_SHARE or not writes:  # keep nothing
        return {}
    if style >= NONE_SHARE + NEWEST_SHARE:  # keep a random subset
        return {
            write.at_ns: _random_sectors(write, rng) if rng.random() < TORN_PROBABILITY else write.sectors
            for write in writes
            if rng.random() < 0.5
        }
    # Keep only the newest writes. A single write has no older one to overtake, so only its sectors can be reordered.
    if len(writes) == 1:
        (write,) = writes
        return {write.at_ns: _random_sectors(write, rng)} if len(write.sectors) > 1 else {}
    count = 1
    while count < len(writes) - 1 and rng.random() < ONE_MORE_PROBABILITY:
        count += 1
    return {write.at_ns: write.sectors for write in writes[-count:]}


def _by_sector(
    changes: Sequence[Change], chosen: dict[int, Sequence[int]], rng: RandomSource
) -> Iterator[tuple[Change, bool]]:
    """Split a file's changes into parts, and yield each part with whether it reaches the disk.

    A sector that is stored for one write also holds all earlier writes to that sector.
    """
    times_ns = sorted(change.at_ns for change in changes)
    newest_stored_ns = {sector: at_ns for at_ns in times_ns for sector in chosen.get(at_ns, ())}
    for change in changes:
        if isinstance(change, Truncate):
            yield change, rng.random() >= 1 - TRUNCATE_PROBABILITY
            continue
        start = change.sectors.start * SECTOR_BYTES
        # Each run of consecutive sectors that are all stored, or all lost, becomes one part.
        stored_flags = [newest_stored_ns.get(sector, -1) >= change.at_ns for sector in change.sectors]
        for is_stored, run in itertools.groupby(stored_flags):
            end = start + len(list(run)) * SECTOR_BYTES
            yield change.within(start, end), is_stored
            start = end


def _with_ordered_sizes(size: int, parts: Iterator[tuple[Change, bool]]) -> Iterator[Change]:
    """Yield the stored parts, but keep the changes of the file's size in order.

    Once an append or a truncation is lost, the size is frozen: only later writes within that size survive.
    """
    is_frozen = False
    for part, is_stored in parts:
        if is_stored and not is_frozen:
            size = part.size if isinstance(part, Truncate) else max(size, part.end)
            yield part
        elif isinstance(part, Truncate):
            # Later writes beyond the truncated size went to newly allocated blocks, which are lost too.
            is_frozen, size = True, min(size, part.size)
        elif not is_stored:
            # A lost append freezes the size; a lost overwrite does not.
            is_frozen = is_frozen or part.end > size
        elif part.at < size:  # stored, but the size is frozen
            yield part.within(0, size)


def discarded(file: str, changes: Sequence[Change], kept: Sequence[Change]) -> Iterator[Discard]:
    """Describe the parts of a file's changes that are not among its survivors."""
    kept_by_change = {
        at_ns: list(kept_parts) for at_ns, kept_parts in itertools.groupby(kept, lambda part: part.at_ns)
    }
    for change in changes:
        kept_parts = kept_by_change.get(change.at_ns, [])
        if isinstance(change, Write):
            kept_offsets = (
                offset for part in kept_parts if isinstance(part, Write) for offset in (part.at, part.end)
            )
            # The offsets alternate between the start and the end of a lost range.
            borders = [change.at, *kept_offsets, change.end]
            gaps = zip(borders[::2], borders[1::2], strict=True)
            yield from (Discard(file, change.at_ns, start, end) for start, end in gaps if start < end)
        elif not kept_parts:
            yield Discard(file, change.at_ns, change.size, kind="truncation")


class DroppedWrites(Generic[T]):
    """The writes to one file whose sync has failed. The caller can attach a value to each, such as an undo record.

    Linux marks their pages clean, so programs still read them, but the disk never gets them.
    """

    def __init__(self) -> None:
        self._sectors: dict[int, list[tuple[Write, T]]] = {}

    def add(self, change: Change, value: T) -> None:
        """Drop a pending write, or apply a pending truncation to the writes before it."""
        if isinstance(change, Truncate):
            self.revive(change)  # for a truncation, this only deletes the parts beyond the new size
            return
        for sector in change.sectors:
            self._sectors.setdefault(sector, []).append((change.in_sector(sector), value))

    def revive(self, change: Change) -> list[tuple[Write, T]]:
        """Account for a new change, and return the dropped parts that become pending again.

        A write makes its sectors dirty, so the dropped parts in those sectors are removed and returned. A truncation
        just deletes the dropped parts beyond the new size.
        """
        if isinstance(change, Write):
            return [part for sector in change.sectors for part in self._sectors.pop(sector, ())]
        for sector in [sector for sector in self._sectors if sector >= change.size // SECTOR_BYTES]:
            parts = self._sectors.pop(sector)
            if remaining := [
                (write.within(0, change.size), value) for write, value in parts if write.at < change.size
            ]:
                self._sectors[sector] = remaining
        return []

    def parts(self) -> list[tuple[Write, T]]:
        """Return the dropped parts by sector, and within a sector by time."""
        return [part for sector in sorted(self._sectors) for part in self._sectors[sector]]

    def discarded(self, file: str) -> list[Discard]:
        """Describe the dropped parts."""
        return [Discard(file, part.at_ns, part.at, part.end, "dropped write") for part, _ in self.parts()]


def surviving_changes(
    changes: Sequence[Change], rule: DiskRule, rng: RandomSource, *, atomic_bytes: int = 1
) -> list[Change]:
    """Return one file's pending changes that survive a kill, or a power loss in the ordered model.

    `rule.lose_unsynced` selects the power loss, which cuts a torn write at a multiple of `atomic_bytes`.
    """
    if rule.lose_unsynced:
        first = changes[0]
        if not (isinstance(first, Write) and rule.torn_write and rng.random() < rule.torn_write):
            return []
        # Cut the write at a random offset of the file, rounded down to a multiple of `atomic_bytes`.
        end = first.at + int(rng.random() * len(first.data))
        aligned_end = end - end % atomic_bytes
        return [first._replace(data=first.data[: max(0, aligned_end - first.at)])]
    # A kill: each change is lost with probability 1/2, and a write that is not lost may be torn.
    torn_probability = max(TORN_PROBABILITY, rule.torn_write)
    kept: list[Change] = []
    for change in changes:
        if rng.random() < 0.5:
            continue
        if isinstance(change, Write) and rng.random() < torn_probability:
            kept += map(change.in_sector, _random_sectors(change, rng))
        else:
            kept.append(change)
    return kept


def surviving_names(count: int, rng: RandomSource) -> int:
    """Return how many of `count` pending creations, renames and removals are kept; they are the earliest."""
    return int(rng.random() * (count + 1))


def _random_sectors(write: Write, rng: RandomSource) -> list[int]:
    return [sector for sector in write.sectors if rng.random() < 0.5]
