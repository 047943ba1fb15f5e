"""The write-ahead log's directory on a real file system, locked for one process."""

from __future__ import annotations

import errno
import os
import sys
import zlib
from pathlib import Path

if sys.platform != "win32":  # there, only the simulator imports this module
    import fcntl

#: Space is preallocated only if this many times as much is free.
_FREE_FACTOR = 64
_OPEN_FILES_MAX = 8  # cached file descriptors
_DEFAULT_REMEDY = "name a directory that can be written"
_REMEDIES = {
    errno.ENOSPC: "free some space, and start this server again",
    errno.EDQUOT: "raise the quota or remove other files, and start this server again",
    errno.EFBIG: "raise the limit on the size of files (ulimit -f), and start this server again",
    errno.EMFILE: "raise the limit on open files (ulimit -n), and start this server again",
    errno.EIO: "the device is failing: move the data to another one, or start this server with an empty directory",
    errno.EROFS: "mount its file system such that it can be written, or name a directory that can be written",
    errno.EACCES: "give this server's user read and write permission on it and its files",
    errno.EPERM: "give this server's user read and write permission on it and its files",
}


class DirectoryInUse(Exception):
    """Another process has the directory open."""


def unusable(directory: str | Path, error: OSError) -> OSError:
    """Return an error that names the data directory, the cause and the remedy.

    >>> print(unusable("data/n1", OSError(errno.ENOSPC, "No space left on device")))
    data_dir data/n1 cannot be used: No space left on device; free some space, and start this server again
    """
    remedy = _REMEDIES.get(error.errno or 0, _DEFAULT_REMEDY)
    return OSError(f"data_dir {directory} cannot be used: {error.strerror or error}; {remedy}")


class FileDisk:
    """Files in one directory, which is locked for as long as the object is open.

    With `unsafe_no_sync`, which is for benchmarks, nothing is synced, so a power loss destroys acknowledged writes.
    """

    def __init__(self, directory: str | Path, *, unsafe_no_sync: bool = False) -> None:
        self.directory = Path(directory)
        self._syncs = not unsafe_no_sync
        self.directory.mkdir(parents=True, exist_ok=True)
        self._descriptors: dict[str, int] = {}
        # For each open file, the offset at which its data ends and any preallocated space begins.
        self._data_ends: dict[str, int] = {}
        self._lock_descriptor = os.open(self.directory / "lock", os.O_CREAT | os.O_RDWR, 0o600)
        try:
            fcntl.flock(self._lock_descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            os.close(self._lock_descriptor)
            if not isinstance(error, BlockingIOError):  # a file system without locks, say
                raise
            raise DirectoryInUse(
                f"{self.directory} is in use by another process: give each node a directory of its own"
            ) from error
        self.sync_names()

    def close(self) -> None:
        """Close all files, and unlock the directory."""
        for descriptor in self._descriptors.values():
            os.close(descriptor)
        self._descriptors.clear()
        os.close(self._lock_descriptor)

    def owner(self) -> str | None:
        """Return the name of the server that claimed the directory; None if the claim is missing or damaged."""
        line = os.pread(self._lock_descriptor, os.fstat(self._lock_descriptor).st_size, 0)
        name, _, _ = line.rpartition(b" ")
        return name.decode() if name and line == _encode_claim(name) else None

    def claim(self, name: str) -> None:
        """Record the owner of the directory in the lock file."""
        line = _encode_claim(name.encode())
        os.ftruncate(self._lock_descriptor, 0)
        self._write(self._lock_descriptor, 0, line)
        if self._syncs:
            os.fsync(self._lock_descriptor)

    def names(self) -> list[str]:
        """Return the names of all files except the lock."""
        return sorted(path.name for path in self.directory.iterdir() if path.name != "lock")

    def read(self, name: str) -> bytes:
        """Sync a file, which a killed process may have left only in the page cache, and return its contents."""
        with (self.directory / name).open("rb") as file:
            if self._syncs:
                os.fdatasync(file.fileno())
            return file.read()

    def append(self, name: str, data: bytes) -> None:
        """Write after the file's data, into any preallocated space."""
        self._data_ends[name] = self._write(self._descriptor_of(name), self._data_ends[name], data)

    def reserve(self, name: str, size: int) -> bool:
        """Extend a file with real zeros: space that is only allocated would need a metadata update at each sync.

        Return False if the disk is nearly full, to leave its space for data.
        """
        descriptor = self._descriptor_of(name)
        current_size = os.fstat(descriptor).st_size
        if size > current_size:
            disk = os.fstatvfs(descriptor)
            if disk.f_bavail * disk.f_frsize < _FREE_FACTOR * (size - current_size):
                return False
            self._write(descriptor, current_size, bytes(size - current_size))
        return True

    def sync(self, name: str) -> None:
        """Make the contents of a file durable."""
        descriptor = self._descriptor_of(name)
        if self._syncs:
            os.fdatasync(descriptor)

    def sync_names(self) -> None:
        """Sync the directory, so that its file names are durable."""
        if not self._syncs:
            return
        descriptor = os.open(self.directory, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def rename(self, old: str, new: str) -> None:
        self._close(old)
        self._close(new)
        (self.directory / old).rename(self.directory / new)

    def truncate(self, name: str, size: int) -> None:
        os.ftruncate(self._descriptor_of(name), size)
        self._data_ends[name] = min(size, self._data_ends[name])

    def remove(self, name: str) -> None:
        self._close(name)
        (self.directory / name).unlink()

    def _descriptor_of(self, name: str) -> int:
        """Return a cached descriptor for writing to a file, creating the file if needed."""
        descriptor = self._descriptors.get(name)
        if descriptor is None:
            while len(self._descriptors) >= _OPEN_FILES_MAX:  # the oldest file is no longer written
                self._close(next(iter(self._descriptors)))
            flags = os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC
            descriptor = self._descriptors[name] = os.open(self.directory / name, flags, 0o600)
            self._data_ends[name] = os.fstat(descriptor).st_size
        return descriptor

    @staticmethod
    def _write(descriptor: int, offset: int, data: bytes) -> int:
        """Write all data at an offset, and return the offset after it."""
        view = memoryview(data)
        while view:
            count = os.pwrite(descriptor, view, offset)
            view, offset = view[count:], offset + count
        return offset

    def _close(self, name: str) -> None:
        descriptor = self._descriptors.pop(name, None)
        if descriptor is not None:
            os.close(descriptor)


def _encode_claim(name: bytes) -> bytes:
    """Encode an owner's name with a checksum, so that damage cannot look like the name of another server."""
    return b"%b %08x\n" % (name, zlib.crc32(name))
