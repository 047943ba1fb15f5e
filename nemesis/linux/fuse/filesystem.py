"""The FUSE operations that mfusepy calls, passed through to a real directory.

On the way, a `Gate` injects faults, and a `Journal` records how to undo each unsynced change. A `Sentinel` is a hidden
file whose writeback reveals calls of `sync` and `syncfs`, which the kernel does not pass on to a FUSE server.

`Gate.reach("snapshot")` marks a crash point: if a fault has armed it, the node crashes there. Every rename counts as
that point, since systems publish a snapshot by renaming it.

Paths arrive as `/name`. The working directory is the real directory, so `f".{path}"` is the real file. `info` is
libfuse's `fuse_file_info`, and its file handle `fh` is a descriptor of the real file. The kernel keeps locks itself,
and sends the dirty pages of a mapping as ordinary writes: on `msync`, on `fsync`, and when the mapping ends.

libfuse does not remove a file that is open: it renames it to `.fuse_hiddenN`, and unlinks that later. Such a name would
keep its directory from being removed, and could survive a power loss. So here the file is removed at once, and the
hidden name leads to a descriptor.

A write with `O_DSYNC` syncs the whole file. So does `msync`, for each shared mapping, unless the file was opened with
`O_RDONLY`. The kernel's own writeback makes everything durable, like `sync`.
"""

from __future__ import annotations

import errno
import os
import stat
import threading
from collections.abc import Callable
from typing import Any

from splitbrain.nemesis.linux.fuse.gate import Gate
from splitbrain.nemesis.linux.fuse.journal import FREES_SPACE, RENAME_EXCHANGE, Journal, NameChange
from splitbrain.nemesis.linux.fuse.sentinel import NAME as SENTINEL
from splitbrain.nemesis.linux.fuse.sentinel import Sentinel

HIDDEN = ".fuse_hidden"
_STAT_FIELDS = (
    "st_mode",
    "st_ino",
    "st_nlink",
    "st_uid",
    "st_gid",
    "st_rdev",
    "st_size",
    "st_blocks",
    "st_blksize",
)
_STATVFS_FIELDS = (
    "f_bsize",
    "f_frsize",
    "f_blocks",
    "f_bfree",
    "f_bavail",
    "f_files",
    "f_ffree",
    "f_namemax",
)
_UTIME_NOW, _UTIME_OMIT = (1 << 30) - 1, (1 << 30) - 2
_RENAME_NOREPLACE = 1  # the kernel enforces it


class FileSystem:
    """One mounted directory; `caller` returns the user, group and process of the current call.

    Attributes:
        mutex: guards the journal and the real files.
        writers: the handles that are open for writing.
        cached: the inodes whose pages the kernel may keep when they are opened again.
    """

    use_ns = flag_nopath = flag_nullpath_ok = True  # settings that mfusepy reads

    def __init__(
        self,
        directory: str,
        journal: Journal,
        gate: Gate,
        sentinel: Sentinel,
        caller: Callable[[], tuple[int, int, int]],
    ) -> None:
        self._root = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        self.mutex = threading.Lock()
        self.writers: set[int] = set()
        self.cached: set[int] = set()
        self._journal = journal
        self._gate = gate
        self._caller = caller
        self._sentinel = sentinel
        self._inodes: dict[int, int] = {}  # the inode of each handle
        #: The handles whose next sync must fail, because a sync of the same file failed through another handle.
        self._pending_sync_errors: set[int] = set()
        self._hidden = {SENTINEL: sentinel.descriptor}  # the descriptor behind each hidden name
        #: By thread: the removal that it last made to hide a file.
        self._last_hidden: dict[int, NameChange] = {}

    def init(self, _path: str) -> None:
        """Enter the real directory, before any other call. It cannot be done earlier: libfuse changes to `/`."""
        os.fchdir(self._root)

    # -- attributes -----------------------------------------------------------------------------------------------

    def getattr(self, path: str | None, info: Any = None) -> dict[str, int]:
        target = self._real_file(path, info)
        status = os.fstat(target) if isinstance(target, int) else os.lstat(target)
        times = {
            "st_atime": status.st_atime_ns,
            "st_mtime": status.st_mtime_ns,
            "st_ctime": status.st_ctime_ns,
        }
        return {name: getattr(status, name) for name in _STAT_FIELDS} | times

    def chmod(self, path: str | None, mode: int) -> None:
        os.chmod(self._real_file(path), stat.S_IMODE(mode))

    def chown(self, path: str | None, uid: int, gid: int) -> None:
        target = self._real_file(path)
        is_descriptor = isinstance(target, int)  # Python rejects follow_symlinks=False for a descriptor
        os.chown(target, uid, gid, follow_symlinks=is_descriptor)

    def utimens(self, path: str | None, times_ns: tuple[int, int] | None = None) -> None:
        target = self._real_file(path)
        is_descriptor = isinstance(target, int)
        if times_ns is None or _UTIME_NOW in times_ns:
            os.utime(target, follow_symlinks=is_descriptor)
            return
        old = os.stat(target, follow_symlinks=is_descriptor)
        accessed_ns = old.st_atime_ns if times_ns[0] == _UTIME_OMIT else times_ns[0]
        modified_ns = old.st_mtime_ns if times_ns[1] == _UTIME_OMIT else times_ns[1]
        os.utime(target, ns=(accessed_ns, modified_ns), follow_symlinks=is_descriptor)

    def statfs(self, _path: str) -> dict[str, int]:
        space = os.statvfs(".")
        full = {"f_bfree": 0, "f_bavail": 0} if self._gate.is_full else {}
        return {name: getattr(space, name) for name in _STATVFS_FIELDS} | full

    def readlink(self, path: str) -> str:
        return os.readlink(f".{path}")

    def _real_file(self, path: str | None, info: Any = None) -> int | str:
        """Return the descriptor or the real path to which a call refers."""
        if info is not None:
            return int(info.fh)
        if path is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        return self._hidden.get(os.path.basename(path), f".{path}")

    # -- directories ----------------------------------------------------------------------------------------------

    def opendir(self, path: str) -> int:
        return os.open(f".{path}", os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)

    def readdir(self, _path: None, descriptor: int) -> list[tuple[str, dict[str, int], int]]:
        # No file type is returned, so programs call stat for it. The inode is needed: they skip entries with inode 0.
        with os.scandir(descriptor) as entries:
            inodes = {entry.name: entry.inode() for entry in entries}
        inodes = dict.fromkeys((".", ".."), os.fstat(descriptor).st_ino) | inodes
        return [(name, {"st_ino": inode}, 0) for name, inode in inodes.items()]

    def releasedir(self, _path: None, descriptor: int) -> None:
        os.close(descriptor)

    def fsyncdir(self, _path: None, _is_data_only: int, descriptor: int) -> None:
        self._gate.sync(descriptor, lambda: self._locked(self._journal.sync_directory, descriptor))

    # -- names ----------------------------------------------------------------------------------------------------

    def mkdir(self, path: str, mode: int) -> None:
        self._make(path, lambda real: os.mkdir(real, mode))

    def mknod(self, path: str, mode: int, device: int) -> None:
        self._make(path, lambda real: os.mknod(real, mode, device))

    def symlink(self, path: str, target: str) -> None:
        self._make(path, lambda real: os.symlink(target, real))

    def link(self, path: str, existing: str) -> None:
        with self.mutex:
            os.link(f".{existing}", f".{path}", follow_symlinks=False)
            self._journal.created(f".{path}")

    def _make(self, path: str, make: Callable[[str], None]) -> None:
        """Create a directory entry by calling `make` with its real path, give it to the calling user, and record it."""
        self._gate.before_change()
        uid, gid, _ = self._caller()
        with self.mutex:
            make(f".{path}")
            if uid != os.geteuid():
                os.lchown(f".{path}", uid, gid)
            self._journal.created(f".{path}")

    def unlink(self, path: str) -> None:
        with self.mutex:
            if (descriptor := self._hidden.pop(os.path.basename(path), None)) is not None:
                os.close(descriptor)
            else:
                self._journal.remove(f".{path}")

    def rmdir(self, path: str) -> None:
        with self.mutex:
            self._journal.remove(f".{path}", is_directory=True)

    def rename_with_flags(self, old: str, new: str, flags: int) -> None:
        """Serve `renameat2`."""
        if flags == RENAME_EXCHANGE:
            self._gate.reach("snapshot")
            self._locked(self._journal.exchange, f".{old}", f".{new}")
        elif flags in (0, _RENAME_NOREPLACE):
            self.rename(old, new)
        else:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))

    def rename(self, old: str, new: str) -> None:
        thread = threading.get_ident()
        if os.path.basename(new).startswith(HIDDEN):  # libfuse is removing an open file
            with self.mutex:
                self._hidden[os.path.basename(new)] = os.open(f".{old}", os.O_RDONLY | os.O_NOFOLLOW)
                self._last_hidden[thread] = self._journal.remove(f".{old}")
            return
        # To replace an open file, libfuse hides it and then renames, both in one thread. The journal must treat the two
        # steps as one atomic rename, and the crash point must not fall between them.
        removal = self._last_hidden.pop(thread, None)
        if removal is not None and (removal.path != f".{new}" or os.path.lexists(removal.path)):
            removal = None  # that removal was not the first step of this rename
        if removal is None:
            self._gate.reach("snapshot")
        with self.mutex:
            self._journal.rename(f".{old}", f".{new}", after=removal)
        if removal is not None:  # crash only now, since the old file was already gone before this call
            self._gate.reach("snapshot")

    # -- files ----------------------------------------------------------------------------------------------------

    def create(self, path: str, mode: int, info: Any) -> None:
        self._make(path, lambda real: os.mknod(real, stat.S_IFREG | stat.S_IMODE(mode)))
        self.open(path, info)

    def open(self, path: str, info: Any) -> None:
        """Open without the caller's flags: the kernel turns O_APPEND into offsets, and O_SYNC into syncs."""
        if path == f"/{SENTINEL}":
            info.fh = self._sentinel.descriptor
            return
        writes = (info.flags & (os.O_ACCMODE | os.O_TRUNC)) != os.O_RDONLY  # for writing, or with O_TRUNC
        info.fh = self._open(path, os.O_RDWR if writes else os.O_RDONLY)
        status = os.fstat(info.fh)
        info.keep_cache = status.st_ino in self.cached and status.st_nlink == 1  # each name has its own pages
        self.cached.add(status.st_ino)
        with self.mutex:
            self._inodes[info.fh] = status.st_ino
            if writes:
                self.writers.add(info.fh)
        if info.flags & os.O_TRUNC:
            self._locked(self._journal.truncate, info.fh, 0)

    def _open(self, path: str | None, access: int) -> int:
        target = self._real_file(path)
        if isinstance(target, int):
            return os.open(f"/proc/self/fd/{target}", access)
        return os.open(target, access | os.O_NOFOLLOW)

    def release(self, _path: None, info: Any) -> None:
        with self.mutex:
            self.writers.discard(info.fh)
            self._pending_sync_errors.discard(info.fh)
            if self._inodes.pop(info.fh, None) is not None:
                os.close(info.fh)

    def read(self, _path: None, size: int, at: int, info: Any) -> bytes:
        return os.pread(info.fh, size, at)

    def write(self, _path: None, data: bytes, at: int, info: Any) -> int:
        if info.fh == self._sentinel.descriptor:
            self._sentinel.note_write()
            return len(data)
        # A mapped page has its space already.
        length = self._gate.before_write(info.fh, at, len(data), needs_space=not info.writepage)
        with self.mutex:
            if info.writepage:
                self._sentinel.note_mapped_write()
            return self._journal.write(info.fh, at, data[:length])

    def truncate(self, path: str | None, size: int, info: Any = None) -> None:
        descriptor = self._open(path, os.O_RDWR) if info is None else os.dup(info.fh)
        try:
            self._locked(self._journal.truncate, descriptor, size)
        finally:
            os.close(descriptor)

    def fallocate(self, _path: None, mode: int, at: int, length: int, info: Any) -> None:
        self._gate.before_change(needs_space=not mode & FREES_SPACE)
        self._locked(self._journal.allocate, info.fh, mode, at, length)

    def fsync(self, _path: None, _is_data_only: int, info: Any) -> None:
        self._gate.sync(info.fh, lambda: self._commit(info.fh), lambda: self._fail(info.fh))

    def _commit(self, handle: int) -> None:
        """Make a file's changes durable. Like Linux, then report an earlier failed sync if this handle has not yet."""
        with self.mutex:
            self._journal.sync_file(handle)
            if handle in self._pending_sync_errors:
                self._pending_sync_errors.remove(handle)
                raise OSError(errno.EIO, os.strerror(errno.EIO))

    def _fail(self, handle: int) -> None:
        """Drop the file's pending writes. Like Linux, report that once to each handle that is open now."""
        with self.mutex:
            if self._journal.fail_sync(handle):
                self._pending_sync_errors.update(
                    other for other, inode in self._inodes.items() if inode == self._inodes[handle]
                )
            self._pending_sync_errors.discard(handle)

    def _locked(self, call: Callable[..., None], *arguments: Any) -> None:
        with self.mutex:
            call(*arguments)
