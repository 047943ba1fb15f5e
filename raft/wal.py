"""A node's disk as files: a segmented write-ahead log, and snapshots beside it.

The *records* (`raft.core.records`) are changes to a node's entries, its snapshot, and its *hard state* (term and vote).
`replay` folds a sequence of them into the `Saved` state.

Theory of operation
    All records that wait for the same sync form one frame: length, checksum, records. A frame is written only after the
    previous one is durable. After each sync, and before the acknowledgement, an empty frame follows: the *seal*. It is
    not synced. So recovery can tell two cases apart. A broken last frame is a torn write: none of it was acknowledged,
    and it is truncated. A broken frame before an intact one, even a seal, was once durable: the disk has lost
    acknowledged data, and the node refuses to start (see "Protocol-Aware Recovery", FAST 2018).

    The log is a sequence of segments, `wal-<number>`; a new one starts when the last is full. A snapshot is written to
    a temporary file, synced and renamed. It has a frame for each part of its data, and a last one for its identity, so
    that other commits can come between its parts. A new segment then starts with a checkpoint, which holds all state
    that is not in the snapshot. Older files are removed once the checkpoint is durable.

    A segment is preallocated where the disk allows it (its *room*). A sync then need not update the file's length,
    which costs more than the data. Preallocated space reads as zeros, which cannot start a frame, and is truncated
    before the next segment starts.

    Everything that `load` returns must be durable, because the node acts on it. A killed process, unlike a power loss,
    leaves unsynced writes in the page cache, so `Disk.read` syncs the file first.

    `Wal.commit` touches no other state of the node, so it may run in a thread.

Rules of this module
    1. Any I/O error propagates and ends the process. After a failed sync the contents of the disk are unknown, and a
       retry would only hide that.
    2. File names are durable only after their directory is synced.
    3. Whatever recovery discards is logged as a warning, with the file, the position and the number of bytes.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Sequence
from typing import Protocol

import msgspec

from splitbrain.raft import logs
from splitbrain.raft.core import (
    Config,
    Entry,
    HardState,
    Record,
    Saved,
    SaveEntries,
    SaveHardState,
    SaveSnapshot,
    Snapshot,
    SnapshotPart,
    TruncateFrom,
    replay,
)
from splitbrain.raft.framing import HEADER_BYTES, frame, unframe

_SEGMENT_MAGIC = b"raft-wal 1\n"
_CHECKPOINT_MAGIC = b"raft-chk 1\n"
_SNAPSHOT_MAGIC = b"raft-snapshot 2\n"
_ONE_FRAME_SNAPSHOT_MAGIC = b"raft-snapshot 1\n"  # written up to version 0.12
_UNFINISHED_SNAPSHOT = "snapshot.tmp"
# These are matched in full, so that an operator's backup copies in the directory are ignored.
_SEGMENT_NAME = re.compile("wal-[0-9a-f]{16}")
_SNAPSHOT_NAME = re.compile("snapshot-[0-9a-f]{16}-[0-9a-f]{16}")
_UNDECODABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_SNAPSHOT_FRAME_BYTES = 1 << 20
REMEDY = (
    "If a majority of the voters has the data, start this server with an empty directory; if not, use "
    "`python -m splitbrain.raft restore`"
)


class CorruptLog(Exception):
    """Durable data cannot be read back. The message gives the location and the remedy."""


class Disk(Protocol):
    """The file operations that the log needs. A simulated disk may tear, lose or corrupt writes."""

    def names(self) -> list[str]:
        """Return the names of all files."""

    def read(self, name: str) -> bytes:
        """Sync a file, which an earlier process may have left in the page cache, and return its contents."""

    def append(self, name: str, data: bytes) -> None:
        """Append to a file, creating it if needed."""

    def reserve(self, name: str, size: int) -> bool:
        """Preallocate a file to this size; return False if the disk cannot.

        Appends continue at the end of the data, and the rest reads as zeros.
        """

    def sync(self, name: str) -> None:
        """Make the contents of a file durable."""

    def sync_names(self) -> None:
        """Sync the directory, so that its file names are durable."""

    def rename(self, old: str, new: str) -> None:
        """Rename a file, replacing any file of the new name."""

    def truncate(self, name: str, size: int) -> None:
        """Truncate a file to this size."""

    def remove(self, name: str) -> None:
        """Remove a file."""


class _SnapshotMark(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A log record that refers to a snapshot file. Its tag follows those of the core's records, 1 to 4."""

    index: int
    term: int
    config: Config


_Stored = SaveHardState | TruncateFrom | SaveEntries | _SnapshotMark
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[_Stored]).decode
_SEAL = frame(_encode([]))


class Wal:
    """The log of one node. `load` first; then `commit` records, one batch at a time.

    With `salvages`, `load` discards the last segment from any damage on, although that may have been acknowledged.
    """

    def __init__(
        self,
        disk: Disk,
        *,
        segment_bytes: int = 16 << 20,
        room_bytes: int = 256 << 10,
        salvages: bool = False,
    ) -> None:
        self.disk = disk
        self._salvages = salvages
        self.segment_bytes = segment_bytes
        self.room_bytes = room_bytes  # preallocated at a time
        self._hard_state = HardState()
        self._entries: list[Entry] = []  # kept for the next checkpoint
        self._snapshot: Snapshot | None = None
        self._last_part: SnapshotPart | None = None  # how far the unfinished snapshot file has come
        self._segment = 0  # the number of the segment that is being written
        self._segment_used = 0  # the length of its data
        self._segment_reserved = 0  # its preallocated length, or 0
        self._is_sealed = False  # it ends with a seal

    # -- reading -----------------------------------------------------------------------------------

    def load(self) -> Saved | None:
        """Recover the saved state and truncate a torn write; return None for an empty disk."""
        segments = self._segments()
        if not segments:
            self._begin_segment(1, b"")
            return None
        records: list[Record] = []
        for number in segments:
            records += self._read_segment(number, last=number == segments[-1])
        try:
            saved = replay(records)
        except ValueError as error:
            raise CorruptLog(f"the log has a gap: {error}. {REMEDY}") from None
        self._hard_state, self._entries, self._snapshot = (
            saved.hard_state,
            list(saved.entries),
            saved.snapshot,
        )
        if records and not self._is_sealed:  # the node may now acknowledge its last frame
            self._seal()
        return saved

    def _segments(self) -> list[int]:
        """Return the segment numbers from the newest checkpoint on, and remove unfinished files."""
        names = self.disk.names()
        for name in names:
            if name.endswith(".tmp"):
                _log_discarded("an unfinished snapshot", name, 0, len(self.disk.read(name)))
                self.disk.remove(name)
        numbers = sorted(int(name.removeprefix("wal-"), 16) for name in names if _is_segment(name))
        if not numbers and any(name.startswith("snapshot-") for name in names):
            raise CorruptLog(f"there are snapshots and no log. {REMEDY}")
        # False means a torn checkpoint: a crash interrupted it, so the older segments still hold the state.
        if len(numbers) > 1 and self._is_checkpoint(numbers[-1]) is False:
            self._drop_unfinished(_segment_name(numbers.pop()))
        # Without any checkpoint, the log must be complete from segment 1.
        first = next((number for number in reversed(numbers) if self._is_checkpoint(number)), 1)
        used = [number for number in numbers if number >= first]
        if numbers and used != list(range(first, first + len(used))):
            raise CorruptLog(f"segments are missing; there are only {numbers}. {REMEDY}")
        return used

    def _drop_unfinished(self, name: str) -> None:
        """Remove a segment with a torn checkpoint, unless acknowledged records follow it."""
        data = self.disk.read(name)
        if _intact_frame_after(data, len(_CHECKPOINT_MAGIC)) is not None:
            raise CorruptLog(f"the checkpoint of {name} is damaged, and records follow it. {REMEDY}")
        _log_discarded("an unfinished checkpoint", name, 0, len(data))
        self.disk.remove(name)

    def _is_checkpoint(self, number: int) -> bool | None:
        """Return True if a segment begins with a whole checkpoint, False if with a torn one, and None if with none."""
        data = self.disk.read(_segment_name(number))
        if not data.startswith(_CHECKPOINT_MAGIC):
            return None
        return unframe(data, len(_CHECKPOINT_MAGIC)) is not None

    def _read_segment(self, number: int, *, last: bool) -> list[Record]:
        """Return the records of a segment, and make it the segment that is being written."""
        name = _segment_name(number)
        data = self.disk.read(name)
        self._segment, self._segment_used, self._segment_reserved = number, len(data), 0
        self._is_sealed = False
        records: list[Record] = []
        # Both magic strings have the same length. Offset 0 means that the magic string itself is torn or damaged.
        offset = len(_SEGMENT_MAGIC) if data.startswith((_SEGMENT_MAGIC, _CHECKPOINT_MAGIC)) else 0
        while offset and offset < len(data):
            framed = unframe(data, offset)  # the body, and the offset of the next frame
            if framed is None and not self._is_sealed:
                # A seal is synced only with the next frame, so a power loss may keep that frame without it.
                framed = unframe(data, offset + len(_SEAL))
            if framed is None:
                break
            try:
                stored = _decode(framed[0])
            except _UNDECODABLE as error:
                raise CorruptLog(
                    f"{name} has an unreadable record at byte {offset} ({error}). {REMEDY}"
                ) from None
            records += map(self._unstore, stored)
            self._is_sealed = not stored
            offset = framed[1]
        if offset < len(data) or not offset:
            self._cut_tail(name, data, offset, last=last)
        return records

    def _unstore(self, stored: _Stored) -> Record:
        """Convert a stored record to a record of the core, which for a snapshot means reading its file."""
        return self._read_snapshot(stored) if isinstance(stored, _SnapshotMark) else stored

    def _cut_tail(self, name: str, data: bytes, offset: int, *, last: bool) -> None:
        """Truncate a torn last frame and unused preallocation; raise `CorruptLog` for any other damage."""
        if not last or (data.startswith(_CHECKPOINT_MAGIC) and offset == len(_CHECKPOINT_MAGIC)):
            torn = False  # a checkpoint was durable before anything it replaces was removed
        else:
            torn = self._salvages or _intact_frame_after(data, offset) is None
        if not torn:
            raise CorruptLog(f"{name} is damaged at byte {offset}, in what was durable. {REMEDY}")
        if (size := len(data.rstrip(b"\0")) - offset) > 0:  # zeros alone are preallocated room
            _log_discarded("a torn or damaged end", name, offset, size)
        self.disk.truncate(name, offset)
        if offset == 0:
            self.disk.append(name, _SEGMENT_MAGIC)
            offset = len(_SEGMENT_MAGIC)
        self.disk.sync(name)
        self._segment_used = offset

    def _read_snapshot(self, mark: _SnapshotMark) -> SaveSnapshot:
        name = _snapshot_name(mark.index, mark.term)
        data = self.disk.read(name) if name in self.disk.names() else b""
        is_one_frame = data.startswith(_ONE_FRAME_SNAPSHOT_MAGIC)
        bodies = _frames_of_snapshot(data)
        del data  # it may be large
        try:
            if is_one_frame and len(bodies) == 1:
                return SaveSnapshot(msgspec.msgpack.decode(bodies[0], type=Snapshot))
        except _UNDECODABLE as error:
            raise CorruptLog(f"{name} holds no snapshot ({error}). {REMEDY}") from None
        if is_one_frame or not bodies or bodies.pop() != _encode((mark.index, mark.term)):
            raise CorruptLog(f"{name} is missing or damaged, and the log before it is gone. {REMEDY}")
        return SaveSnapshot(Snapshot(mark.index, mark.term, mark.config, b"".join(bodies)))

    # -- writing -----------------------------------------------------------------------------------

    def commit(self, records: Sequence[Record]) -> None:
        """Append records, and return once they are durable."""
        parts = [record for record in records if isinstance(record, SnapshotPart)]
        if parts:
            self._write_part(parts[-1])
            self.disk.sync(_UNFINISHED_SNAPSHOT)
            records = [record for record in records if not isinstance(record, SnapshotPart)]
            if not records:
                return
        if any(isinstance(record, SaveSnapshot) for record in records):
            self._commit_with_snapshot(records)
            return
        self._remember(records)
        data = frame(_encode(records))
        name = _segment_name(self._segment)
        if self._segment_used + len(data) + len(_SEAL) > self._segment_reserved:
            room = self._segment_used + len(data) + self.room_bytes
            self._segment_reserved = room if self.disk.reserve(name, room) else 0
        self.disk.append(name, data)
        self.disk.sync(name)
        self._segment_used += len(data)
        self._is_sealed = False
        if self._segment_used >= self.segment_bytes:
            self._begin_segment(self._segment + 1, b"")  # which shows as well that the frame was durable
        else:
            self._seal()

    def _seal(self) -> None:
        self.disk.append(_segment_name(self._segment), _SEAL)
        self._segment_used += len(_SEAL)
        self._is_sealed = True

    def _remember(self, records: Sequence[Record]) -> None:
        """Apply records to the in-memory copy of the state, from which the next checkpoint is written."""
        if not any(isinstance(record, (TruncateFrom, SaveSnapshot)) for record in records):
            for record in records:  # the common case, which avoids copying the entries
                if isinstance(record, SaveEntries):
                    self._entries.extend(record.entries)
                elif isinstance(record, SaveHardState):
                    self._hard_state = HardState(record.term, record.voted_for, record.blank_id)
            return
        saved = replay(records, Saved(self._hard_state, tuple(self._entries), self._snapshot))
        self._hard_state, self._entries, self._snapshot = (
            saved.hard_state,
            list(saved.entries),
            saved.snapshot,
        )

    def _commit_with_snapshot(self, records: Sequence[Record]) -> None:
        """Write the snapshot file, start a segment with a checkpoint, and remove the older files."""
        self._remember(records)
        snapshot = self._snapshot
        assert snapshot is not None
        name = _snapshot_name(snapshot.index, snapshot.term)
        mark = _SnapshotMark(snapshot.index, snapshot.term, snapshot.config)
        self._write_part(SnapshotPart(snapshot.data, len(snapshot.data)))
        self._last_part = None
        self.disk.append(_UNFINISHED_SNAPSHOT, frame(_encode((mark.index, mark.term))))
        self.disk.sync(_UNFINISHED_SNAPSHOT)
        self.disk.rename(_UNFINISHED_SNAPSHOT, name)
        self.disk.sync_names()
        state = SaveHardState(*msgspec.structs.astuple(self._hard_state))
        tail = [TruncateFrom(snapshot.index + 1), SaveEntries(tuple(self._entries))]
        self._begin_segment(self._segment + 1, _encode([state, mark, *tail]))
        self._remove_older(name)

    def _write_part(self, part: SnapshotPart) -> None:
        """Continue the unfinished snapshot file, or begin it anew if it holds other data."""
        last, self._last_part = self._last_part, part
        if last is not None and last.data is part.data and last.end <= part.end:
            first = last.end
        else:
            if last is not None:
                self.disk.remove(_UNFINISHED_SNAPSHOT)
            self.disk.append(_UNFINISHED_SNAPSHOT, _SNAPSHOT_MAGIC)
            first = 0
        for start in range(first, part.end, _SNAPSHOT_FRAME_BYTES):
            end = min(start + _SNAPSHOT_FRAME_BYTES, part.end)
            self.disk.append(_UNFINISHED_SNAPSHOT, frame(part.data[start:end]))

    def _begin_segment(self, number: int, body: bytes) -> None:
        """Create a durable segment. A non-empty `body` becomes its checkpoint."""
        # Recovery treats trailing zeros or a torn seal as damage in every segment but the last.
        has_room = self._segment_reserved > self._segment_used
        if has_room:
            self.disk.truncate(_segment_name(self._segment), self._segment_used)
        if has_room or self._is_sealed:
            self.disk.sync(_segment_name(self._segment))
        name = _segment_name(number)
        data = _CHECKPOINT_MAGIC + frame(body) if body else _SEGMENT_MAGIC
        self.disk.append(name, data)
        self.disk.sync(name)
        self.disk.sync_names()
        self._segment, self._segment_used, self._segment_reserved = number, len(data), 0
        self._is_sealed = False

    def _remove_older(self, snapshot_name: str) -> None:
        """Remove the files that the newest checkpoint replaces, oldest first, so that a crash leaves no gap."""
        for name in sorted(self.disk.names()):
            old_segment = _is_segment(name) and name < _segment_name(self._segment)
            old_snapshot = _SNAPSHOT_NAME.fullmatch(name) is not None and name != snapshot_name
            if old_segment or old_snapshot:
                self.disk.remove(name)
        self.disk.sync_names()


def _frames_of_snapshot(data: bytes) -> list[bytes]:
    """Return the bodies of a snapshot file's frames; none if the file is damaged."""
    if not data.startswith((_SNAPSHOT_MAGIC, _ONE_FRAME_SNAPSHOT_MAGIC)):
        return []
    bodies = []
    offset = len(_SNAPSHOT_MAGIC)  # both have the same length
    while offset < len(data):
        framed = unframe(data, offset)
        if framed is None:
            return []
        body, offset = framed
        bodies.append(body)
    return bodies


def _log_discarded(description: str, name: str, offset: int, size: int) -> None:
    logs.event(
        f"recovery discarded {description}", level=logging.WARNING, file=name, position=offset, bytes=size
    )


def _intact_frame_after(data: bytes, broken_offset: int) -> int | None:
    """Return the offset of the first intact frame after a broken one, or None. Trailing zeros are skipped."""
    end = min(len(data) - HEADER_BYTES, len(data.rstrip(b"\0")))
    # Trying every offset would be slow. A frame starts with its length as four little-endian bytes, and must fit into
    # the file, so its fourth byte is at most `len(data) >> 24`. Such small bytes are rare, since JSON text has none.
    high_byte = re.compile(b"[\\x00-\\x%02x]" % min(len(data) >> 24, 255))
    offsets = (match.start() - 3 for match in high_byte.finditer(data, broken_offset + 4, max(0, end + 3)))
    return next((offset for offset in offsets if unframe(data, offset) is not None), None)


def _segment_name(number: int) -> str:
    return f"wal-{number:016x}"


def _is_segment(name: str) -> bool:
    return _SEGMENT_NAME.fullmatch(name) is not None


def _snapshot_name(index: int, term: int) -> str:
    return f"snapshot-{index:016x}-{term:016x}"
