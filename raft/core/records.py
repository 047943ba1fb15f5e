"""The records that a node writes to its disk, and the state that it recovers from them.

A node's durable state is `replay(records)`. A storage (a list in memory, a simulated disk, segment files) needs to know
nothing else about Raft. It may lose an unsynced suffix of the records, but must never lose, change or reorder others.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

import msgspec

from splitbrain.raft.core.types import Entry, HardState, Index, NodeId, Snapshot, Term


class SaveHardState(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """Replaces the `HardState`."""

    term: Term
    voted_for: NodeId | None
    blank_id: int = 0


class TruncateFrom(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """Removes the entry at `index` and all that follow it."""

    index: Index


class SaveEntries(msgspec.Struct, frozen=True, array_like=True, tag=3, gc=False):
    """Appends entries; the first follows the last one kept."""

    entries: tuple[Entry, ...]


class SaveSnapshot(msgspec.Struct, frozen=True, array_like=True, tag=4, gc=False):
    """Replaces the entries up to the snapshot's index.

    Entries after it stay if the log has the snapshot's last entry; otherwise they belong to another history,
    and the whole log goes (Figure 13, steps 6 and 7).
    """

    snapshot: Snapshot


class SnapshotPart(msgspec.Struct, frozen=True, gc=False):
    """Changes nothing. It lets the storage write `data` up to `end` ahead of a `SaveSnapshot` with these data."""

    data: bytes
    end: int


Record: TypeAlias = SaveHardState | TruncateFrom | SaveEntries | SaveSnapshot | SnapshotPart


class Saved(msgspec.Struct, frozen=True):
    """All a node remembers across a crash: `currentTerm`, `votedFor`, `log[]` (Figure 2), and a snapshot."""

    hard_state: HardState = HardState()
    entries: tuple[Entry, ...] = ()
    snapshot: Snapshot | None = None


NOTHING_SAVED = Saved()


def replay(records: Iterable[Record], start: Saved = NOTHING_SAVED) -> Saved:
    """Return the state that results from applying records to `start`; raise ValueError if entries are missing.

    >>> from splitbrain.raft.core.types import Entry, EntryKind
    >>> first, other = Entry(1, 1, EntryKind.NOOP), Entry(1, 2, EntryKind.NOOP)
    >>> saved = replay([SaveEntries((first,)), SaveHardState(2, "a"), TruncateFrom(1), SaveEntries((other,))])
    >>> saved.hard_state, saved.entries == (other,)
    (HardState(term=2, voted_for='a', blank_id=0), True)
    >>> replay([SnapshotPart(b"data", 2)], saved) == saved
    True
    """
    hard_state, snapshot = start.hard_state, start.snapshot
    entries = list(start.entries)
    next_index = _next_index(entries, snapshot)
    for record in records:
        if isinstance(record, SaveEntries):  # the common case
            new = record.entries
            if new and new[0].index != next_index:
                raise ValueError(
                    f"entry {new[0].index} was saved where {next_index} belongs: records are missing"
                )
            entries += new
            next_index += len(new)
        elif isinstance(record, SaveHardState):
            hard_state = HardState(record.term, record.voted_for, record.blank_id)
        elif not isinstance(record, SnapshotPart):
            if isinstance(record, TruncateFrom):
                first = entries[0].index if entries else 1
                del entries[max(0, record.index - first) :]
            else:
                snapshot = record.snapshot
                entries = _after(entries, snapshot)
            next_index = _next_index(entries, snapshot)
    return Saved(hard_state, tuple(entries), snapshot)


def _next_index(entries: list[Entry], snapshot: Snapshot | None) -> Index:
    return entries[-1].index + 1 if entries else (snapshot.index if snapshot else 0) + 1


def _after(entries: list[Entry], snapshot: Snapshot) -> list[Entry]:
    """Return the entries after a snapshot, or none if the log lacks the snapshot's last entry."""
    position = snapshot.index - entries[0].index if entries else -1
    same_history = 0 <= position < len(entries) and entries[position].term == snapshot.term
    return entries[position + 1 :] if same_history else []
