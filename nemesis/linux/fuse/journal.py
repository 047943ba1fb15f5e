"""Changes the files below the current directory, and remembers how to undo each change until it is synced.

Rules of this module
    1. Syncing a file makes its contents durable. As on ext4, XFS and Btrfs, it also makes the file's own name durable,
       with all name changes before that one. Syncing any directory makes all name changes durable.
    2. Owners, modes and times are durable at once.
    3. Beyond the limits below, the oldest changes become durable, as when a kernel writes back under memory pressure.
    4. One caller at a time.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from splitbrain.nemesis import crash_model
from splitbrain.nemesis.crash_model import SECTOR_BYTES, Change, RandomSource, Truncate, Write
from splitbrain.nemesis.target import DiskRule

PENDING_BYTES_MAX = 256 << 20
PENDING_FILES_MAX = PENDING_NAMES_MAX = 1_500  # each holds a descriptor
RECORD_BYTES = 200  # the memory that a change takes beside its data
COPY_BYTES = 1 << 30


class _Undo(NamedTuple):
    """The bytes that a change replaced at an offset, and the size of the file before it."""

    at: int
    data: bytes
    size: int


@dataclass(slots=True)
class _DirtyFile:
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
        inode: what `path` names afterwards; None for a removal.
        source: the name that this inode had before, of a rename.
        removed: what `path` named before.
    """

    path: str
    inode: int | None = None
    source: str | None = None
    removed: _Removed | None = None


class Discarded(NamedTuple):
    """How many unsynced bytes and name changes a power loss discarded."""

    byte_count: int
    name_count: int


class Journal:
    """The unsynced changes of one file system.

    Attributes:
        write_backs: how often a limit made changes durable.
    """

    def __init__(self) -> None:
        self.write_backs = 0
        self._files: dict[int, _DirtyFile] = {}  # by inode, the oldest first
        self._names: list[NameChange] = []
        self._held_bytes = 0

    # -- contents -------------------------------------------------------------------------------------------------

    def write(self, descriptor: int, at: int, data: bytes) -> int:
        """Write to a file that is open for reading and writing; return the number of bytes written."""
        status = os.fstat(descriptor)
        old = os.pread(descriptor, len(data), at) if at < status.st_size else b""
        written = os.pwrite(descriptor, data, at)
        self._record(descriptor, Write(status.st_ino, at, data[:written]), _Undo(at, old, status.st_size))
        return written

    def truncate(self, descriptor: int, size: int) -> None:
        """Shorten or extend a file."""
        status = os.fstat(descriptor)
        cut_bytes = max(0, status.st_size - size)
        old = os.pread(descriptor, min(cut_bytes, PENDING_BYTES_MAX), size).rstrip(b"\0")
        os.ftruncate(descriptor, size)
        if cut_bytes > PENDING_BYTES_MAX:
            self.write_backs += 1
            self._drop(status.st_ino)
        elif size != status.st_size:
            self._record(descriptor, Truncate(status.st_ino, size), _Undo(size, old, status.st_size))

    def sync_file(self, descriptor: int) -> None:
        """Make the contents and the name of a file durable."""
        inode = os.fstat(descriptor).st_ino
        self._drop(inode)
        for count in range(len(self._names), 0, -1):
            if self._names[count - 1].inode == inode:
                self._commit_names(count)
                return

    def _record(self, descriptor: int, change: Change, undo: _Undo) -> None:
        file = self._files.get(change.inode)
        if file is None:
            file = self._files[change.inode] = _DirtyFile(os.dup(descriptor))
        file.changes.append(change)
        file.undo.append(undo)
        size = RECORD_BYTES + len(undo.data) + (len(change.data) if isinstance(change, Write) else 0)
        file.held_bytes += size
        self._held_bytes += size
        if self._is_full():
            self._write_back()

    def _is_full(self) -> bool:
        return self._held_bytes > PENDING_BYTES_MAX or len(self._files) > PENDING_FILES_MAX

    def _write_back(self) -> None:
        self.write_backs += 1
        for inode in [inode for inode, file in self._files.items() if not os.fstat(file.descriptor).st_nlink]:
            self._drop(inode)
        while self._is_full():
            self._drop(next(iter(self._files)))

    def _drop(self, inode: int) -> None:
        if (file := self._files.pop(inode, None)) is not None:
            self._held_bytes -= file.held_bytes
            os.close(file.descriptor)

    # -- names ----------------------------------------------------------------------------------------------------

    def created(self, path: str) -> None:
        """Record an entry that the caller has just created."""
        self._append(NameChange(path, os.lstat(path).st_ino))

    def remove(self, path: str, *, is_directory: bool = False) -> NameChange:
        """Remove a name."""
        change = NameChange(
            path, removed=_replacing(path, lambda: (os.rmdir if is_directory else os.unlink)(path))
        )
        self._append(change)
        return change

    def rename(self, source: str, path: str, *, after: NameChange | None = None) -> None:
        """Rename an entry; `after` is an earlier removal of `path` that must be atomic with this."""
        inode = os.lstat(source).st_ino
        if os.path.lexists(path) and os.lstat(path).st_ino == inode:
            return  # two names of one file: POSIX leaves both
        change = NameChange(path, inode, source, _replacing(path, lambda: os.rename(source, path)))
        is_half_durable = after is not None and after not in self._names
        if after is not None and not is_half_durable and self._is_movable(after):
            self._names.remove(after)
            change.removed = after.removed
        self._append(change)
        if is_half_durable:
            self.sync_names()

    def _is_movable(self, change: NameChange) -> bool:
        """Whether no later change concerns the same path, or a directory above it."""
        later = self._names[self._names.index(change) + 1 :]
        return not any(
            f"{change.path}/".startswith(f"{path}/") for other in later for path in (other.path, other.source)
        )

    def sync_names(self) -> None:
        """Make all name changes durable."""
        self._commit_names(len(self._names))

    def _append(self, change: NameChange) -> None:
        self._names.append(change)
        if len(self._names) > PENDING_NAMES_MAX:
            self.write_backs += 1
            self._commit_names(PENDING_NAMES_MAX // 2)

    def _commit_names(self, count: int) -> None:
        for change in self._names[:count]:
            _close(change.removed)
        del self._names[:count]

    # -- the whole disk -------------------------------------------------------------------------------------------

    def sync_all(self) -> None:
        """Make everything durable."""
        for inode in list(self._files):
            self._drop(inode)
        self.sync_names()

    def lose_power(self, rule: DiskRule, rng: RandomSource) -> Discarded:
        """Undo the changes that do not survive by `nemesis.crash_model`, while no process uses the files."""
        byte_count = sum(_crash(file, rule, rng) for file in self._files.values())
        lost = self._names[crash_model.surviving_names(len(self._names), rng) :]
        for change in reversed(lost):
            _undo(change)
        self.sync_all()
        return Discarded(byte_count, len(lost))


def _crash(file: _DirtyFile, rule: DiskRule, rng: RandomSource) -> int:
    """Reset a file to its last sync, apply the changes that survive, and return the number of lost bytes."""
    for at, data, size in reversed(file.undo):
        os.ftruncate(file.descriptor, size)
        os.pwrite(file.descriptor, data, at)
    kept = crash_model.surviving_changes(file.changes, rule, rng, atomic_bytes=SECTOR_BYTES)
    for change in kept:
        if isinstance(change, Write):
            os.pwrite(file.descriptor, change.data, change.at)
        else:
            os.ftruncate(file.descriptor, change.size)
    return _written_bytes(file.changes) - _written_bytes(kept)


def _written_bytes(changes: list[Change]) -> int:
    return sum(len(change.data) for change in changes if isinstance(change, Write))


def _replacing(path: str, call: Callable[[], None]) -> _Removed | None:
    """Make a call that removes whatever `path` names, and return what is needed to restore that."""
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
        call()
    except OSError:
        _close(removed)
        raise
    return removed


def _close(removed: _Removed | None) -> None:
    if removed is not None and isinstance(removed.content, int):
        os.close(removed.content)


def _undo(change: NameChange) -> None:
    if change.source is not None:
        os.rename(change.path, change.source)
    elif change.inode is not None:
        (os.rmdir if stat.S_ISDIR(os.lstat(change.path).st_mode) else os.unlink)(change.path)
    if change.removed is not None:
        _restore(change.path, change.removed)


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
        # Only with a directory descriptor does Python call linkat, which can follow the link. This path ignores it.
        os.link(f"/proc/self/fd/{descriptor}", path, src_dir_fd=descriptor, follow_symlinks=True)
        return
    with open(path, "xb") as copy:
        while os.sendfile(copy.fileno(), descriptor, None, COPY_BYTES):
            pass
