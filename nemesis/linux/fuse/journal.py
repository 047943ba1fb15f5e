"""An undo log for the files below a directory, with which a power loss can be simulated.

Changes are applied to the real files at once. The journal remembers how to undo each change while it is *pending*, and
a change becomes *durable* simply by forgetting that. A *name change* is a creation, rename or removal. The journal
follows one of the models of `nemesis.crash_model`.

1. Syncing a file makes its contents durable, and syncing a directory its entries.
2. Many systems rely on ext4, where syncing a file also commits the file's name and all earlier name changes. The strict
   model does so too, but only `NAME_DELAY_NS` after the sync. The other models do so at once, and there syncing any
   directory makes all name changes durable.
3. Owners, modes and times are durable at once.
4. Beyond the limits below, the oldest changes become durable, as when a kernel writes back under memory pressure.
5. The journal is not thread-safe; callers hold a lock.
6. Methods such as `write` make a change and record it. The context managers, such as `writing`, only record the change
   that the caller makes in their block, unless the block raises `OSError`.
7. Except in the ordered model, a failed sync *drops* the pending writes of its file, as on Linux. Programs still read
   them, but no later sync stores them. `evict` finally undoes them, as if their pages had left the cache.
8. Punching a hole or zeroing a range is a write of zeros. Collapsing or inserting a range makes the file's contents
   durable: Linux writes its pages back first, and moves its blocks atomically.
"""

from __future__ import annotations

import ctypes
import errno
import os
import stat
import time
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from splitbrain.nemesis import crash_model, crash_names
from splitbrain.nemesis.crash_model import (
    SECTOR_BYTES,
    Change,
    DroppedWrites,
    PendingFile,
    RandomSource,
    Truncate,
    Write,
)
from splitbrain.nemesis.discards import Discard, Kind, summarize
from splitbrain.nemesis.target import DiskRule

PENDING_BYTES_MAX = 256 << 20
PENDING_FILES_MAX = PENDING_NAMES_MAX = 1_500  # each holds a descriptor
RECORD_BYTES = 200  # the memory that a change takes beside its data
COPY_BYTES = 1 << 30
NAME_DELAY_NS = 1_000_000_000
AT_FDCWD, RENAME_EXCHANGE = -100, 2
# The modes of fallocate.
KEEP_SIZE, PUNCH_HOLE, COLLAPSE_RANGE, ZERO_RANGE, INSERT_RANGE, WRITE_ZEROES = 1, 2, 8, 16, 32, 128
FREES_SPACE = PUNCH_HOLE | COLLAPSE_RANGE


class _Undo(NamedTuple):
    """The bytes that a change replaced at an offset, and the size of the file before it."""

    at: int
    data: bytes
    size: int

    def replaced_by(self, part: Write) -> bytes:
        """Return the bytes that a part of the write replaced, with zeros beyond the old end of the file."""
        return self.data[part.at - self.at : part.end - self.at].ljust(len(part.data), b"\0")


class _FailedFile(NamedTuple):
    """A file with writes that a failed sync has dropped."""

    descriptor: int
    dropped: DroppedWrites[_Undo]


@dataclass(slots=True)
class _DirtyFile:
    """A file's unsynced changes, the undo record of each, and the memory that they take."""

    descriptor: int
    changes: list[Change] = field(default_factory=list)
    undo: list[_Undo] = field(default_factory=list)
    held_bytes: int = 0


class _Removed(NamedTuple):
    """An entry that lost its name; `content` is a descriptor for a file and the target for a symbolic link."""

    status: os.stat_result
    content: int | str | None


@dataclass(eq=False, slots=True)
class NameChange:
    """A creation, rename or removal.

    Attributes:
        path: the name that was created, removed, or renamed to.
        inode: the inode that `path` names afterwards; None for a removal.
        source: for a rename, the old name.
        removed: the entry that `path` named before, if any.
        is_exchange: whether `path` and `source` were swapped.
        durable_ns: once its file has been synced, the time at which this change becomes durable too (rule 2).
        is_durable_on_ext4: whether only the strict model can still lose it.
    """

    path: str
    inode: int | None = None
    source: str | None = None
    removed: _Removed | None = None
    is_exchange: bool = False
    at_ns: int = 0
    durable_ns: int | None = None
    is_durable_on_ext4: bool = False

    @property
    def paths(self) -> crash_names.Paths:
        """The paths that it affects."""
        return (self.path,) if self.source is None else (self.path, self.source)

    def as_discard(self) -> Discard:
        """Describe it for a report."""
        names = " to ".join(path.removeprefix("./") for path in reversed(self.paths))
        kind: Kind = "rename" if self.source is not None else "removal" if self.inode is None else "creation"
        return Discard(names, self.at_ns, kind=kind, is_strict_only=self.is_durable_on_ext4)


class Discarded(NamedTuple):
    """How many unsynced bytes and name changes a power loss discarded, and which."""

    byte_count: int
    name_count: int
    changes: tuple[Discard, ...] = ()


class Journal:
    """The unsynced changes of one file system.

    Attributes:
        write_backs: how often a limit made changes durable.
        model: the name of its crash model.
    """

    def __init__(
        self, *, model: str = "strict", root: str = ".", now_ns: Callable[[], int] = time.monotonic_ns
    ) -> None:
        self._root, self._now_ns = root, now_ns
        self.model = model
        self._failed: dict[int, _FailedFile] = {}  # by inode
        self._failed_bytes = 0
        self.last_change_ns = 0  # strictly increasing, so that a time identifies one change
        self.write_backs = 0
        self._has_lost_power = False
        self._files: dict[int, _DirtyFile] = {}  # by inode, the oldest first
        self._name_changes: list[NameChange] = []
        self._held_bytes = 0

    # -- contents -------------------------------------------------------------------------------------------------

    def write(self, descriptor: int, at: int, data: bytes) -> int:
        """Write to a file that is open for reading and writing; return the number of bytes written."""
        written = 0  # the lambda is called after the block, and so returns the result of pwrite
        with self.writing(descriptor, at, len(data), lambda: written):
            written = os.pwrite(descriptor, data, at)
        return written

    @contextmanager
    def writing(self, descriptor: int, at: int, size: int, written: Callable[[], int]) -> Iterator[None]:
        """Record a write of up to `size` bytes at the offset `at`. Afterwards, `written` returns its actual size."""
        status = os.fstat(descriptor)
        old = os.pread(descriptor, min(size, status.st_size - at), at) if at < status.st_size else b""
        yield
        if data := os.pread(descriptor, written(), at):
            self._record(descriptor, Write(status.st_ino, at, data), _Undo(at, old, status.st_size))

    def truncate(self, descriptor: int, size: int) -> None:
        """Shorten or extend a file."""
        with self.resizing(descriptor, size):
            os.ftruncate(descriptor, size)

    @contextmanager
    def resizing(self, descriptor: int, size: int | None) -> Iterator[None]:
        """Record a change of a file's size to `size`. Pass None if the new size is unknown but cannot be smaller."""
        status = os.fstat(descriptor)
        cut_bytes = 0 if size is None else max(0, status.st_size - size)
        # Trailing zeros need not be kept: the undo extends the file to its old size, which fills it with zeros.
        old = _read_to_last_data(descriptor, size or 0, min(cut_bytes, PENDING_BYTES_MAX)).rstrip(b"\0")
        yield
        if (size := os.fstat(descriptor).st_size) != status.st_size:
            self._record(descriptor, Truncate(status.st_ino, size), _Undo(size, old, status.st_size))
        if cut_bytes > PENDING_BYTES_MAX:  # the undo record is incomplete
            self.write_backs += 1
            self._forget_undo(status.st_ino)

    def allocate(self, descriptor: int, mode: int, at: int, length: int) -> None:
        """Perform a mode of `fallocate` that the kernel passes on to FUSE, without reserving space."""
        with self.allocating(descriptor, mode, at, length):
            if mode & (PUNCH_HOLE | ZERO_RANGE):  # more file systems can punch a hole than zero a range
                _call_libc(
                    "fallocate64", descriptor, PUNCH_HOLE | KEEP_SIZE, *map(ctypes.c_int64, (at, length))
                )
            if not mode & KEEP_SIZE and os.fstat(descriptor).st_size < at + length:
                os.ftruncate(descriptor, at + length)

    @contextmanager
    def allocating(self, descriptor: int, mode: int, at: int, length: int) -> Iterator[None]:
        """Record a call of `fallocate` in any mode (rule 8)."""
        status = os.fstat(descriptor)
        is_zeroing = mode & (PUNCH_HOLE | ZERO_RANGE | WRITE_ZEROES)
        zeroed_bytes = max(0, min(length, status.st_size - at)) if is_zeroing else 0
        if mode & (COLLAPSE_RANGE | INSERT_RANGE) or zeroed_bytes > PENDING_BYTES_MAX:
            yield
            self.write_backs += 1
            self._forget_undo(status.st_ino)
            if failed := self._failed.get(status.st_ino):  # its undo records no longer apply from `at` on
                failed.dropped.revive(Truncate(status.st_ino, at))
            return
        with (
            self.resizing(descriptor, None),
            self.writing(descriptor, at, zeroed_bytes, lambda: zeroed_bytes),
        ):
            yield

    def sync_file(self, descriptor: int, until_ns: int | None = None) -> None:
        """Make a file's contents durable, and its name as rule 2 describes.

        `until_ns` is an earlier value of `last_change_ns`. If it is given, later changes stay pending.
        """
        inode = os.fstat(descriptor).st_ino
        file = self._files.get(inode)
        if file is None or until_ns is None or file.changes[-1].at_ns <= until_ns:
            self._forget_undo(inode)
        else:  # only the first `count` changes become durable
            count = sum(change.at_ns <= until_ns for change in file.changes)
            freed = sum(map(_size_of, file.changes[:count], file.undo))
            del file.changes[:count], file.undo[:count]
            file.held_bytes -= freed
            self._held_bytes -= freed
        # Find the latest pending change that gave this file a name.
        name_change = next((change for change in reversed(self._name_changes) if change.inode == inode), None)
        if name_change is not None and name_change.durable_ns is None:
            name_change.durable_ns = self._now_ns() + (NAME_DELAY_NS if self.model == "strict" else 0)
            self._note_ext4_commit(self._name_changes.index(name_change) + 1)
            self._commit_due_names()

    def fail_sync(self, descriptor: int) -> bool:
        """Drop the pending writes of a file, and return whether there were any. They stay readable until `evict`."""
        inode = os.fstat(descriptor).st_ino
        file = self._files.get(inode)
        has_room = self._failed_bytes < PENDING_BYTES_MAX and len(self._failed) < PENDING_FILES_MAX
        if file is None or self.model == "ordered" or not has_room:
            return False
        if inode not in self._failed:
            self._failed[inode] = _FailedFile(os.dup(file.descriptor), DroppedWrites())
        for change, undo in zip(file.changes, file.undo, strict=True):
            self._failed[inode].dropped.add(change, undo)
        self._failed_bytes += file.held_bytes
        self._forget_undo(inode)
        return True

    def has_dropped_writes(self) -> bool:
        """Whether `evict` would change a file."""
        return any(dropped.parts() and os.fstat(file).st_nlink for file, dropped in self._failed.values())

    def evict(self) -> list[Discard]:
        """Undo the writes that failed syncs have dropped, while no process uses the files."""
        discards = []
        for inode, (descriptor, dropped) in self._failed.items():
            for part, undo in reversed(dropped.parts()):
                os.pwrite(descriptor, undo.replaced_by(part), part.at)
                # If this part extended the file and is still its end, cut it off, unless later changes are pending.
                was_append = undo.size < part.end
                if inode not in self._files and was_append and part.end == os.fstat(descriptor).st_size:
                    os.ftruncate(descriptor, max(part.at, undo.size))
            discards += dropped.discarded(_name_of(descriptor, self._root))
            os.close(descriptor)
        self._failed.clear()
        self._failed_bytes = 0
        return discards

    def _record(self, descriptor: int, change: Change, undo: _Undo) -> None:
        """Record a change. Dropped writes in the sectors that it touches become pending again, as on Linux."""
        if (failed := self._failed.get(change.inode)) is not None:
            for part, earlier in failed.dropped.revive(change):
                self._add_pending(descriptor, part, _Undo(part.at, earlier.replaced_by(part), undo.size))
        self._add_pending(descriptor, change, undo)

    def _add_pending(self, descriptor: int, change: Change, undo: _Undo) -> None:
        """Add a change and its undo record to the file's pending ones."""
        self.last_change_ns = max(self.last_change_ns + 1, self._now_ns())
        change = change._replace(at_ns=self.last_change_ns)
        file = self._files.get(change.inode)
        if file is None:
            file = self._files[change.inode] = _DirtyFile(os.dup(descriptor))
        file.changes.append(change)
        file.undo.append(undo)
        size = _size_of(change, undo)
        file.held_bytes += size
        self._held_bytes += size
        if self._is_full():
            self._write_back()

    def _is_full(self) -> bool:
        return self._held_bytes > PENDING_BYTES_MAX or len(self._files) > PENDING_FILES_MAX

    def _write_back(self) -> None:
        """Get back under the limits, by making durable first the deleted files and then the oldest ones."""
        self.write_backs += 1
        for inode in [inode for inode, file in self._files.items() if not os.fstat(file.descriptor).st_nlink]:
            self._forget_undo(inode)
        while self._is_full():
            oldest_inode = next(iter(self._files))
            self._forget_undo(oldest_inode)

    def _forget_undo(self, inode: int) -> None:
        """Forget a file's undo records, which makes its changes durable."""
        if (file := self._files.pop(inode, None)) is not None:
            self._held_bytes -= file.held_bytes
            os.close(file.descriptor)

    # -- names ----------------------------------------------------------------------------------------------------

    def _real_path(self, path: str) -> str:
        return os.path.join(self._root, path)

    def created(self, path: str) -> None:
        """Record an entry that the caller has just created."""
        self._append(NameChange(path, os.lstat(self._real_path(path)).st_ino))

    def remove(self, path: str, *, is_directory: bool = False) -> NameChange:
        """Remove a name."""
        with self.removing(path):
            (os.rmdir if is_directory else os.unlink)(self._real_path(path))
        return self._name_changes[-1]

    @contextmanager
    def removing(self, path: str) -> Iterator[None]:
        """Record the removal of a name."""
        with _replacing(self._real_path(path)) as removed:
            yield
        self._append(NameChange(path, removed=removed))

    def rename(self, source: str, path: str, *, after: NameChange | None = None) -> None:
        """Rename an entry.

        libfuse replaces an open file in two steps: it removes `path`, and then renames. Pass that removal as `after`,
        so that a power loss keeps both steps or neither.
        """
        with self.renaming(source, path, after=after):
            os.rename(self._real_path(source), self._real_path(path))

    @contextmanager
    def renaming(self, source: str, path: str, *, after: NameChange | None = None) -> Iterator[None]:
        """Record a rename; see `rename` for `after`."""
        inode = os.lstat(self._real_path(source)).st_ino
        with _replacing(self._real_path(path)) as removed:
            yield
        if removed is not None and removed.status.st_ino == inode:  # two names of one file: POSIX leaves both
            _close(removed)
            return
        change = NameChange(path, inode, source, removed)
        # If the removal is already durable, the rename must become durable too. Otherwise merge the two changes.
        is_removal_durable = after is not None and after not in self._name_changes
        if after is not None and not is_removal_durable and self._is_movable(after):
            self._name_changes.remove(after)
            change.removed = after.removed
        self._append(change)
        if is_removal_durable:
            self.sync_names()

    def exchange(self, source: str, path: str) -> None:
        """Swap two entries atomically."""
        _exchange(self._real_path(source), self._real_path(path))
        self.exchanged(source, path)

    def exchanged(self, source: str, path: str) -> None:
        """Record that two entries have just been swapped."""
        self._append(NameChange(path, os.lstat(self._real_path(path)).st_ino, source, is_exchange=True))

    def _is_movable(self, change: NameChange) -> bool:
        """Whether a change can move to the end of the log: no later one concerns its path, or a directory above it."""
        later = self._name_changes[self._name_changes.index(change) + 1 :]
        return not any(
            f"{change.path}/".startswith(f"{path}/") for other in later for path in (other.path, other.source)
        )

    def sync_names(self) -> None:
        """Make all name changes durable."""
        self._commit_names(range(len(self._name_changes)))

    def sync_directory(self, descriptor: int) -> None:
        """Make the entries of a directory durable."""
        if self.model != "strict":
            self.sync_names()
            return
        self._note_ext4_commit(len(self._name_changes))
        # Spell it like the paths of name changes: "./a/b", or "." for the root.
        directory = f"./{_name_of(descriptor, self._root)}".removesuffix("/.")
        self._commit_due_names()
        self._commit_names(
            crash_names.synced_with(directory, [change.paths for change in self._name_changes])
        )

    def _note_ext4_commit(self, count: int) -> None:
        """Note that ext4 would have made the oldest `count` pending name changes durable by now."""
        for change in self._name_changes[:count]:
            change.is_durable_on_ext4 = True

    def _commit_due_names(self) -> None:
        """Make durable the latest name change whose `durable_ns` has passed, and all name changes before it."""
        now_ns = self._now_ns()
        for count in range(len(self._name_changes), 0, -1):
            if (durable_ns := self._name_changes[count - 1].durable_ns) is not None and durable_ns <= now_ns:
                self._commit_names(range(count))
                return

    def _append(self, change: NameChange) -> None:
        change.at_ns = self._now_ns()
        self._name_changes.append(change)
        if len(self._name_changes) > PENDING_NAMES_MAX:
            self.write_backs += 1
            self._commit_names(range(PENDING_NAMES_MAX // 2))

    def _commit_names(self, positions: Container[int]) -> None:
        """Make the name changes at these positions durable, by forgetting them."""
        changes, self._name_changes = self._name_changes, []
        for position, change in enumerate(changes):
            if position in positions:
                _close(change.removed)
            else:
                self._name_changes.append(change)

    # -- the whole disk -------------------------------------------------------------------------------------------

    def sync_all(self) -> None:
        """Make all pending changes durable."""
        for inode in list(self._files):
            self._forget_undo(inode)
        self.sync_names()

    def inject_power_loss(self, torn_write: float, rng: RandomSource, *, is_sync_blocked: bool) -> Discarded:
        """Apply a power-loss fault.

        The first power loss discards all pending writes, which reliably exposes a node that never syncs. Later ones may
        keep some writes, in any order. So may the first, if it interrupts a sync (`is_sync_blocked`).
        """
        reorders = self._has_lost_power or is_sync_blocked
        self._has_lost_power = True
        return self.lose_power(DiskRule(lose_unsynced=True, torn_write=torn_write), rng, reorders=reorders)

    def lose_power(self, rule: DiskRule, rng: RandomSource, *, reorders: bool = True) -> Discarded:
        """Undo the changes that do not survive by `nemesis.crash_model`, while no process uses the files.

        With `reorders`, a write may survive although an earlier one is lost.
        """
        # First the contents of the files.
        discards: list[Discard] = []
        survivors = self._survivors(rule, rng, reorders=reorders and self.model != "ordered")
        for (inode, file), kept in zip(list(self._files.items()), survivors, strict=True):
            _roll_back(file, kept)
            discards += crash_model.discarded(_name_of(file.descriptor, self._root), file.changes, kept)
            self._forget_undo(inode)
        discards += self.evict()
        # Then the names: make the survivors durable, and undo the rest, newest first.
        self._commit_due_names()
        if self.model == "strict":
            kept_names = crash_names.survivors([change.paths for change in self._name_changes], rng)
            self._note_ext4_commit(max(kept_names, default=0))
            self._commit_names(kept_names)
        else:
            self._commit_names(range(crash_model.surviving_names(len(self._name_changes), rng)))
        lost_names = [change.as_discard() for change in self._name_changes]
        for change in reversed(self._name_changes):
            _undo_name_change(change, self._real_path)
        self.sync_names()  # this only forgets the changes that were just undone
        byte_count = sum(discard.end - discard.start for discard in discards if discard.end)
        return Discarded(byte_count, len(lost_names), summarize([*discards, *lost_names]))

    def _survivors(self, rule: DiskRule, rng: RandomSource, *, reorders: bool) -> list[list[Change]]:
        files = [PendingFile(file.undo[0].size, file.changes) for file in self._files.values()]
        if reorders:
            return crash_model.power_loss(files, rule, rng)
        return [
            crash_model.surviving_changes(file.changes, rule, rng, atomic_bytes=SECTOR_BYTES)
            for file in files
        ]


def _size_of(change: Change, undo: _Undo) -> int:
    return RECORD_BYTES + len(undo.data) + (len(change.data) if isinstance(change, Write) else 0)


def _read_to_last_data(descriptor: int, start: int, size: int) -> bytes:
    """Read a range of a file, except for a hole at its end. Logs are often preallocated."""
    end = start
    try:
        while end < start + size:
            end = os.lseek(descriptor, os.lseek(descriptor, end, os.SEEK_DATA), os.SEEK_HOLE)
    except OSError as error:
        if error.errno != errno.ENXIO:  # which means that no data follows
            end = start + size
    return os.pread(descriptor, min(size, end - start), start)


def _roll_back(file: _DirtyFile, kept: list[Change]) -> None:
    """Reset a file to its last sync, and apply the changes that survive."""
    for at, data, size in reversed(file.undo):
        os.ftruncate(file.descriptor, size)
        os.pwrite(file.descriptor, data, at)
    for change in kept:
        if isinstance(change, Write):
            os.pwrite(file.descriptor, change.data, change.at)
        else:
            os.ftruncate(file.descriptor, change.size)


def _name_of(descriptor: int, root: str) -> str:
    """Return the path that an open file has now, relative to a directory."""
    return os.path.relpath(
        Path(f"/proc/self/fd/{descriptor}").readlink(), Path("/proc/self/cwd").readlink() / root
    )


def _exchange(path: str, other: str) -> None:
    _call_libc("renameat2", AT_FDCWD, os.fsencode(path), AT_FDCWD, os.fsencode(other), RENAME_EXCHANGE)


def _call_libc(name: str, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


@contextmanager
def _replacing(path: str) -> Iterator[_Removed | None]:
    """For a block that removes whatever `path` names: yield what is needed to restore that."""
    removed = None
    if os.path.lexists(path):
        status = os.lstat(path)
        content: int | str | None = None
        if stat.S_ISREG(status.st_mode):
            content = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
        elif stat.S_ISLNK(status.st_mode):
            content = os.readlink(path)
        removed = _Removed(status, content)
    try:
        yield removed
    except OSError:
        _close(removed)
        raise


def _close(removed: _Removed | None) -> None:
    if removed is not None and isinstance(removed.content, int):
        os.close(removed.content)


def _undo_name_change(change: NameChange, real: Callable[[str], str]) -> None:
    """Reverse a name change; `real` maps a journal path to the real one."""
    path = real(change.path)
    if change.source is not None:
        (_exchange if change.is_exchange else os.rename)(path, real(change.source))
    elif change.inode is not None:
        (os.rmdir if stat.S_ISDIR(os.lstat(path).st_mode) else os.unlink)(path)
    if change.removed is not None:
        _restore(path, change.removed)


def _restore(path: str, removed: _Removed) -> None:
    status, content = removed
    if isinstance(content, int):
        _restore_file(path, content)
    elif content is not None:
        os.symlink(content, path)
    elif stat.S_ISDIR(status.st_mode):
        os.mkdir(path)
    else:
        os.mknod(path, status.st_mode, status.st_rdev)
    os.lchown(path, status.st_uid, status.st_gid)
    if not stat.S_ISLNK(status.st_mode):
        os.chmod(path, stat.S_IMODE(status.st_mode))


def _restore_file(path: str, descriptor: int) -> None:
    """Link the file again, or copy it: the kernel does not link a file that has no name left."""
    if os.fstat(descriptor).st_nlink:
        # Only linkat can follow the link in /proc, and Python calls linkat only if it gets a directory descriptor.
        # Any descriptor will do, since it is ignored for an absolute path.
        with suppress(FileNotFoundError):  # fuse-overlayfs still counts the removed name
            os.link(f"/proc/self/fd/{descriptor}", path, src_dir_fd=descriptor, follow_symlinks=True)
            return
    with open(path, "xb") as copy:
        while os.sendfile(copy.fileno(), descriptor, None, COPY_BYTES):
            pass
