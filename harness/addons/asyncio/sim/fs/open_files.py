"""The open files of a simulated process, and the file functions of `os` that act on them.

`harness.addons.asyncio.sim.patches.files` directs a node's calls here. There are three layers, as in a real process:
`Files` is the table of descriptors, an `OpenFile` is what a descriptor refers to, and a `RawFile` is the Python object
around a descriptor. Paths are resolved by the host's `Tree`, an overlay of the simulated disk on the real one. In this
module a `name` is a path in the form that the tree uses, and "real" means on the machine that runs the simulator.
`tree.files` is the simulated disk (not a `Files`), and `tree.find` returns the inode of a name on that disk, or None.

Simulated descriptors have numbers that no real file has. `open` uses Python's own buffers, so a kill loses their
contents, as in reality. Writes of a dead process, made when Python frees its files, are discarded.
"""

from __future__ import annotations

import contextlib
import errno
import io
import os
import posixpath
import stat
import weakref
from collections.abc import Callable, Iterator
from typing import Any, NoReturn, Self

from splitbrain.harness.addons.asyncio.sim.fs.tree import ALWAYS_REAL, NAME_BYTES_MAX, Tree
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import Crashed, eio, os_error
from splitbrain.harness.sim.kernel.protocols import BaseProcess
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

FILES_MAX = 10_000  # open at once in one process
# Flags of `os.open` and `os.pwritev`; some builds of Python lack the names.
DIRECTORY_FLAG = getattr(os, "O_DIRECTORY", 0)
O_TMPFILE_BIT = getattr(os, "O_TMPFILE", 0) & ~DIRECTORY_FLAG
SYNC_OPEN_FLAGS = getattr(os, "O_SYNC", 0) | getattr(os, "O_DSYNC", 0)
SYNC_WRITE_FLAGS = getattr(os, "RWF_SYNC", 4) | getattr(os, "RWF_DSYNC", 2)
APPEND_WRITE_FLAG = getattr(os, "RWF_APPEND", 16)
_open_real, _open_fd, _readlink = open, os.open, os.readlink  # the originals, which are patched during a run
# Every disk reports 256 GiB, half of it free.
DISK_USAGE = os.statvfs_result(
    (4096, 4096, 1 << 26, 1 << 25, 1 << 25, 1 << 24, 1 << 23, 1 << 23, 0, NAME_BYTES_MAX)
)


class OpenFile:
    """An open file description, to which several descriptors may refer.

    The simulated disk overlays the real one (`harness.addons.asyncio.sim.fs.tree`). A real file that is only read is
    not copied to it: its bytes are passed as `real_contents`, and used until a process writes to the file.
    """

    def __init__(
        self, files: Files, inode: int | None, path: str, flags: int, *, is_directory: bool = False,
        real_contents: bytes = b"",
    ) -> None:  # fmt: skip
        self.files = files
        self.path = path
        self.flags = flags
        self.is_directory = is_directory
        self.position = 0
        self.descriptors = 1  # how many refer to it
        self.inode: int | None = None  # None while the real file is read
        self._real_contents = real_contents
        self._disk = files.tree.files
        self._directory_inode = files.tree.find(path) if is_directory else None
        # The number of the inode's failed syncs that this file has reported, or that preceded its opening.
        self._known_sync_failures = 0
        if inode is not None:
            self.switch_to_copy(inode)
        elif not is_directory:
            files.tree.add_reader(path, self)

    def switch_to_copy(self, inode: int) -> None:
        """Use this inode of the simulated disk from now on, even if the file is later renamed or removed."""
        if self.files.process.alive:
            self.inode = inode
            self._known_sync_failures = self._disk.failed_syncs[inode]
            self._disk.acquire(inode)

    def copy_up(self) -> int:
        """Return the inode, copying the real file to the simulated disk if necessary."""
        return self.files.tree.copy_up(self.path) if self.inode is None else self.inode

    def _content(self) -> bytes | bytearray:
        return self._real_contents if self.inode is None else self._disk.content(self.inode)

    @property
    def reads(self) -> bool:
        return not self.flags & os.O_WRONLY

    @property
    def writes(self) -> bool:
        return bool(self.flags & (os.O_WRONLY | os.O_RDWR))

    @property
    def size(self) -> int:
        return len(self._content())

    def read(self, size: int, at: int | None = None) -> bytes:
        """Read at an offset, by default at the file position."""
        if self.is_directory:
            raise os_error(errno.EISDIR)
        if not self.reads:
            raise os_error(errno.EBADF)
        begin = self.position if at is None else at
        data = bytes(self._content()[begin : begin + size])
        if at is None:
            self.position += len(data)
        return data

    def write(self, data: Any, at: int | None = None) -> int:
        """Write at an offset, by default at the file position; with `O_APPEND` at the end."""
        if not self.writes:
            raise os_error(errno.EBADF)
        payload = bytes(data)
        if not self.files.process.alive:
            return len(payload)
        begin = self.size if self.flags & os.O_APPEND else (self.position if at is None else at)
        old_size = self.size
        try:
            self._disk.write_inode(self.copy_up(), begin, payload)
            written = len(payload)
        except OSError:
            # A full disk may have taken a part, by which the file has grown. Report that as a short write.
            written = max(0, min(len(payload), self.size - max(begin, old_size)))
            if not written:
                raise
        self.files.tree.touch(self.copy_up())
        if at is None:
            self.position = begin + written
        if self.flags & SYNC_OPEN_FLAGS:
            self.sync()
        return written

    def resize(self, size: int) -> None:
        """Truncate or extend the file."""
        if not self.writes:
            raise os_error(errno.EINVAL)
        if not self.files.process.alive:
            return
        if size > self.size:
            self._disk.write_inode(self.copy_up(), self.size, bytes(size - self.size))
        else:
            self._disk.truncate_inode(self.copy_up(), size)
        self.files.tree.touch(self.copy_up())

    def sync(self) -> None:
        """Make the contents durable, or for a directory the names."""
        if not self.files.process.alive:
            return
        if self.is_directory:
            tree = self.files.tree
            has_moved = tree.find(self.path) != self._directory_inode or not tree.is_directory(self.path)
            # If the directory has been renamed or removed, its current name is unknown, so sync all directories.
            self._disk.sync_names(None if has_moved else self.path)
        elif self.inode is not None:
            try:
                self._disk.sync_inode(self.inode)
                if self._known_sync_failures < self._disk.failed_syncs[self.inode]:
                    raise eio("sync")  # Linux reports a failure once to each file that was open
            finally:
                self._known_sync_failures = self._disk.failed_syncs[self.inode]

    def seek(self, offset: int, whence: int) -> int:
        at = offset + {os.SEEK_SET: 0, os.SEEK_CUR: self.position, os.SEEK_END: self.size}[whence]
        if at < 0:
            raise os_error(errno.EINVAL)
        self.position = at
        return at

    def close(self) -> None:
        """Drop one descriptor."""
        self.descriptors -= 1
        if self.inode is not None:
            fully_closed = None if self.descriptors else self  # None while other descriptors keep it open
            self.files.tree.locks.on_close(self.inode, self.files.process, fully_closed)
        if not self.descriptors and self.files.process.alive and self.inode is not None:
            self._disk.release(self.inode)


class RawFile(io.RawIOBase):
    """The unbuffered file on which `open` builds its buffers."""

    def __init__(self, files: Files, fd: int, name: Any, mode: str, *, closes: bool) -> None:
        super().__init__()
        self.name = name
        self.mode = mode
        self._files = files
        self._fd = fd
        self._closes = closes  # `closefd` of `open`
        files.lookup(fd)  # raises if the descriptor is not open

    @property
    def _opened(self) -> OpenFile:
        if self.closed:
            raise ValueError("I/O operation on closed file.")
        return self._files.lookup(self._fd)  # looked up each time, since `os.dup2` may replace it

    def readable(self) -> bool:
        return self._opened.reads

    def writable(self) -> bool:
        return self._opened.writes

    def seekable(self) -> bool:
        return True

    def fileno(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        # Make NumPy read through Python: its C code cannot use a simulated descriptor.
        if cpython.is_numpy_probe():
            raise io.UnsupportedOperation("fileno")
        return self._fd

    def readinto(self, buffer: Any) -> int:
        return _read_into_buffers([buffer], self._opened.read)

    def write(self, data: Any) -> int:
        return self._opened.write(memoryview(data).cast("B"))

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self._opened.seek(offset, whence)

    def truncate(self, size: int | None = None) -> int:
        size = self._opened.position if size is None else size
        self._opened.resize(size)
        return size

    def close(self) -> None:
        if not self.closed:
            super().close()
            if self._closes:
                self._files.close_if_open(self._fd)

    def __repr__(self) -> str:
        return f"<file name={self.name!r} mode={self.mode!r}>"


class Files:
    """The descriptor table of one process.

    A method that has the name of a function of `os` simulates that function. Those with nothing to simulate, such as
    `fchown`, only call `lookup`, which raises EBADF if the descriptor is not open.
    """

    def __init__(self, process: BaseProcess, tree: Tree, next_fd: Callable[[], int]) -> None:
        self._next_fd = next_fd
        self.process = process
        self.tree = tree
        self.cwd = tree.home
        self.sqlite: str | None = None  # the name of its SQLite VFS
        self._umask = 0o022
        self._opened: dict[int, OpenFile] = {}
        self._buffers: dict[int, weakref.ref[Any]] = {}  # what `open` returned, by descriptor

    # -- descriptors ------------------------------------------------------------------------------------------

    def lookup(self, fd: int) -> OpenFile:
        """Return the open file of a descriptor, or raise EBADF."""
        opened = self._opened.get(fd)
        if opened is None:
            raise os_error(errno.EBADF)
        return opened

    def knows(self, fd: Any) -> bool:
        """Whether the descriptor is in this table."""
        return fd in self._opened

    def close_if_open(self, fd: int) -> None:
        """Close the descriptor, if it is open."""
        opened = self._opened.pop(fd, None)
        self._buffers.pop(fd, None)
        if opened is not None:
            opened.close()

    def buffered(self, fd: int, file: Any) -> Any:
        """Register a file object to be flushed when the process exits, and return it."""
        self._buffers[fd] = weakref.ref(file)
        return file

    def flush(self) -> None:
        """Flush the files that the program has not closed, as Python does when it exits."""
        for reference in list(self._buffers.values()):
            file = reference()
            if file is not None and not file.closed:
                with contextlib.suppress(OSError, ValueError):
                    file.flush()

    def detach(self, fd: int) -> OpenFile:
        """Remove a descriptor from the table, and return its file, which stays open."""
        return self._opened.pop(fd)

    def _add(self, opened: OpenFile) -> int:
        if len(self._opened) >= FILES_MAX:
            raise os_error(errno.EMFILE)
        fd = self._next_fd()
        self._opened[fd] = opened
        return fd

    def _name(self, path: Any, dir_fd: int | None = None, *, follows: bool = True) -> str:
        """Resolve a path to its name in the `Tree`; raise `Crashed` if the process is dead."""
        if not self.process.alive:
            raise Crashed("it is dead")
        text = os.fsdecode(path)
        if not text:
            raise os_error(errno.ENOENT, text)
        base = self.cwd if dir_fd is None else self.tree.absolute_path(self.lookup(dir_fd).path)
        name = self.tree.name(text, base, follows=follows)
        if text.endswith("/") and self.tree.exists(name) and not self.tree.is_directory(name):
            raise os_error(errno.ENOTDIR, text)
        return name

    # -- opening ----------------------------------------------------------------------------------------------

    def open(self, path: Any, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
        name = self._name(path, dir_fd)
        if dir_fd is None and self.is_real(path):
            return _open_fd(path, self._check_read_only(name, flags), mode)
        if flags & O_TMPFILE_BIT:  # `tempfile` then falls back to a named file
            raise os_error(errno.EOPNOTSUPP, self.tree.absolute_path(name))
        writes = flags & (os.O_WRONLY | os.O_RDWR | os.O_TRUNC)
        if self.tree.is_directory(name):
            if writes or flags & os.O_CREAT:
                raise os_error(errno.EISDIR, os.fspath(path))
            return self._add(OpenFile(self, None, name, flags, is_directory=True))
        if not self.tree.exists(name):
            if not flags & os.O_CREAT:
                raise self.tree.not_found_error(name)
            return self._add(OpenFile(self, self.tree.create(name, mode & ~self._umask), name, flags))
        # From here on, the name is an existing file.
        if flags & DIRECTORY_FLAG or (flags & os.O_EXCL and flags & os.O_CREAT):
            error = errno.ENOTDIR if flags & DIRECTORY_FLAG else errno.EEXIST
            raise os_error(error, os.fspath(path))
        if not writes and self.tree.find(name) is None:  # a real file that is only read needs no copy
            return self._add(OpenFile(self, None, name, flags, real_contents=self.tree.read_real(name)))
        inode = self.tree.copy_up(name)
        if flags & os.O_TRUNC:
            self.tree.files.truncate_inode(inode, 0)
            self.tree.touch(inode)
        return self._add(OpenFile(self, inode, name, flags))

    def is_real(self, path: Any) -> bool:
        """Whether the path is a device or an installed file, which the real `os.open` opens."""
        name = self._name(path)
        return self.tree.is_always_real(name) and self.tree.find(name) is None

    def _check_read_only(self, name: str, flags: int) -> int:
        """Return the flags for opening a real file, or raise `PermissionError` for a write to an installed one."""
        path = self.tree.absolute_path(name)
        if flags & (os.O_WRONLY | os.O_RDWR) and not path.startswith(ALWAYS_REAL):
            raise PermissionError(errno.EACCES, "Sources and installed packages are read-only", path)
        return flags

    def close(self, fd: int) -> None:
        self.lookup(fd)
        self.close_if_open(fd)

    def dup(self, fd: int) -> int:
        opened = self.lookup(fd)
        opened.descriptors += 1
        return self._add(opened)

    # -- by descriptor ----------------------------------------------------------------------------------------

    def read(self, fd: int, length: int) -> bytes:
        return self.lookup(fd).read(length)

    def pread(self, fd: int, length: int, offset: int) -> bytes:
        return self.lookup(fd).read(length, offset)

    def write(self, fd: int, data: Any) -> int:
        return self.lookup(fd).write(data)

    def pwrite(self, fd: int, data: Any, offset: int) -> int:
        return self.lookup(fd).write(data, offset)

    def writev(self, fd: int, buffers: Any) -> int:
        return self.lookup(fd).write(b"".join(buffers))

    def pwritev(self, fd: int, buffers: Any, offset: int, flags: int = 0) -> int:
        opened = self.lookup(fd)
        position = None if offset == -1 else offset  # -1 means the file position
        at = opened.size if flags & APPEND_WRITE_FLAG else position
        written = opened.write(b"".join(buffers), at)
        if flags & SYNC_WRITE_FLAGS:
            opened.sync()
        return written

    def readv(self, fd: int, buffers: Any) -> int:
        return _read_into_buffers(buffers, self.lookup(fd).read)

    def readinto(self, fd: int, buffer: Any) -> int:
        return self.readv(fd, [buffer])

    def preadv(self, fd: int, buffers: Any, offset: int, _flags: int = 0) -> int:
        return _read_into_buffers(buffers, lambda size: self.lookup(fd).read(size, offset))

    def sendfile(self, out_fd: int, in_fd: int, offset: int | None, count: int) -> int:
        return self.lookup(out_fd).write(self.lookup(in_fd).read(count, offset))

    def copy_file_range(
        self, src: int, dst: int, count: int, offset_src: int | None = None, offset_dst: int | None = None
    ) -> int:
        return self.lookup(dst).write(self.lookup(src).read(count, offset_src), offset_dst)

    def dup2(self, fd: int, fd2: int, inheritable: bool = True) -> int:  # noqa: FBT001, FBT002 - as in `os`
        del inheritable
        if not self.knows(fd2):
            raise NotSimulated(
                "os.dup2 of a simulated file needs the number of another one; to write the output of a program into a "
                "file, set sys.stdout, or give the file to subprocess"
            )
        if fd != fd2:
            opened = self.lookup(fd)
            opened.descriptors += 1
            self._opened[fd2].close()
            self._opened[fd2] = opened
        return fd2

    def get_inheritable(self, fd: int) -> bool:
        self.lookup(fd)
        return False

    isatty = get_inheritable  # also always False

    def fchown(self, fd: int, *_ignored: int) -> None:
        self.lookup(fd)

    posix_fadvise = set_blocking = set_inheritable = fchown

    def fstatvfs(self, fd: int) -> os.statvfs_result:
        self.lookup(fd)
        return DISK_USAGE

    def lseek(self, fd: int, position: int, whence: int) -> int:
        return self.lookup(fd).seek(position, whence)

    def ftruncate(self, fd: int, length: int) -> None:
        self.lookup(fd).resize(length)

    def fsync(self, fd: int) -> None:
        self.lookup(fd).sync()

    fdatasync = fsync

    def fstat(self, fd: int) -> os.stat_result:
        opened = self.lookup(fd)
        inode = opened.inode
        return self.tree.stat(opened.path) if inode is None else self.tree.stat_inode(inode)

    def fchmod(self, fd: int, mode: int) -> None:
        self.tree.set_mode(self.lookup(fd).copy_up(), mode)

    def posix_fallocate(self, fd: int, offset: int, length: int) -> None:
        opened = self.lookup(fd)
        if offset + length > opened.size:
            opened.resize(offset + length)

    def get_blocking(self, fd: int) -> bool:
        self.lookup(fd)
        return True

    # -- by path ----------------------------------------------------------------------------------------------

    def stat(self, path: Any, *, dir_fd: int | None = None, follow_symlinks: bool = True) -> os.stat_result:
        if isinstance(path, int):
            return self.fstat(path)
        name = self._name(path, dir_fd, follows=follow_symlinks)
        try:
            return self.tree.stat(name) if follow_symlinks else self.tree.link_stat(name)
        except FileNotFoundError:
            raise self.tree.not_found_error(name) from None

    def lstat(self, path: Any, *, dir_fd: int | None = None) -> os.stat_result:
        return self.stat(path, dir_fd=dir_fd, follow_symlinks=False)

    def access(self, path: Any, mode: int, *, dir_fd: int | None = None, **_options: Any) -> bool:
        try:
            name = self._name(path, dir_fd)
        except OSError:
            return False
        if not self.tree.exists(name) or (mode & os.W_OK and self.tree.is_always_real(name)):
            return False
        return not mode & os.X_OK or bool(self.tree.stat(name).st_mode & 0o111)

    def listdir(self, path: Any = ".") -> list[Any]:
        name = self.lookup(path).path if isinstance(path, int) else self._name(path)
        children = self.tree.children(name)
        return [os.fsencode(child) for child in children] if isinstance(path, bytes) else children

    def scandir(self, path: Any = ".") -> ScandirIterator:
        if isinstance(path, int):
            return ScandirIterator(self, "", self.lookup(path).path, self.listdir(path))
        return ScandirIterator(self, os.fspath(path), self._name(path), self.listdir(path))

    def mkdir(self, path: Any, mode: int = 0o777, *, dir_fd: int | None = None) -> None:
        self.tree.make_directory(self._name(path, dir_fd, follows=False), mode & ~self._umask)

    def umask(self, mask: int) -> int:
        previous, self._umask = self._umask, mask & 0o777
        return previous

    def rmdir(self, path: Any, *, dir_fd: int | None = None) -> None:
        self.tree.remove_directory(self._name(path, dir_fd, follows=False))

    def unlink(self, path: Any, *, dir_fd: int | None = None) -> None:
        name = self._name(path, dir_fd, follows=False)
        if not self.tree.exists(name):
            raise self.tree.not_found_error(name)
        self.tree.remove(name)

    remove = unlink

    def rename(
        self, src: Any, dst: Any, *, src_dir_fd: int | None = None, dst_dir_fd: int | None = None
    ) -> None:
        self.tree.rename(
            self._name(src, src_dir_fd, follows=False), self._name(dst, dst_dir_fd, follows=False)
        )

    replace = rename

    def link(
        self, src: Any, dst: Any, *, src_dir_fd: int | None = None, dst_dir_fd: int | None = None,
        **_options: Any,
    ) -> None:  # fmt: skip
        self.tree.link(self._name(src, src_dir_fd), self._name(dst, dst_dir_fd))

    def truncate(self, path: Any, length: int) -> None:
        fd = path if isinstance(path, int) else self.open(path, os.O_WRONLY)
        self.ftruncate(fd, length)
        if fd is not path:  # it was opened just for this call
            self.close(fd)

    def chmod(self, path: Any, mode: int, *, dir_fd: int | None = None, **_options: Any) -> None:
        if isinstance(path, int):
            self.fchmod(path, mode)
        else:
            self.tree.set_mode(self.tree.copy_up(self._name(path, dir_fd)), mode)

    def chown(self, path: Any, *_owner: int, dir_fd: int | None = None, **_options: Any) -> None:
        if not isinstance(path, int):
            self.tree.copy_up(self._name(path, dir_fd))

    def utime(
        self, path: Any, times: Any = None, *, ns: Any = None, dir_fd: int | None = None, **_options: Any
    ) -> None:
        inode = (
            self.lookup(path).copy_up()
            if isinstance(path, int)
            else self.tree.copy_up(self._name(path, dir_fd))
        )
        # Both `ns` and `times` are (access time, modification time); only the latter is stored.
        at_ns = ns[1] if ns is not None else (round(times[1] * 1e9) if times is not None else None)
        self.tree.touch(inode, at_ns)

    lchown = chown

    def statvfs(self, path: Any) -> os.statvfs_result:
        if not isinstance(path, int):
            self.stat(path)
        return DISK_USAGE

    def readlink(self, path: Any, *, dir_fd: int | None = None) -> Any:
        name = self._name(path, dir_fd, follows=False)
        if not stat.S_ISLNK(self.tree.link_stat(name).st_mode):
            raise os_error(errno.EINVAL, path)
        target = self.tree.target(name) or _readlink(self.tree.absolute_path(name))
        return os.fsencode(target) if isinstance(path, bytes) else target

    def listxattr(self, _path: Any = None, **_options: Any) -> list[str]:
        return []

    def getxattr(self, *_args: Any, **_options: Any) -> NoReturn:
        raise os_error(errno.ENODATA)

    def setxattr(self, *_args: Any, **_options: Any) -> NoReturn:
        raise os_error(errno.ENOTSUP)

    def sync(self) -> None:
        for name in self.tree.files.names():
            self.tree.files.sync(name)
        self.tree.files.sync_names()

    def getcwd(self) -> str:
        return self.cwd

    def getcwdb(self) -> bytes:
        return os.fsencode(self.cwd)

    def chdir(self, path: Any) -> None:
        name = self.lookup(path).path if isinstance(path, int) else self._name(path)
        if not self.tree.is_directory(name):
            error = errno.ENOTDIR if self.tree.exists(name) else self.tree.not_found_error(name).errno
            raise os_error(error or errno.ENOENT, name if isinstance(path, int) else os.fspath(path))
        self.cwd = self.tree.absolute_path(name) if name else self.tree.home  # the name of `home` is empty

    fchdir = chdir

    def symlink(
        self, src: Any, dst: Any, _is_directory: Any = None, *, dir_fd: int | None = None, **_options: Any
    ) -> None:
        self.tree.make_link(os.fsdecode(src), self._name(dst, dir_fd, follows=False))

    def mkfifo(self, *_args: Any, **_options: Any) -> NoReturn:
        raise NotSimulated("simulated disks have no named pipes; use os.pipe or a Unix socket")

    mknod = mkfifo


class ScandirIterator:
    """The result of `os.scandir`."""

    def __init__(self, files: Files, path: Any, name: str, children: list[Any]) -> None:
        self._entries = iter([DirEntry(files, path, name, child) for child in children])

    def __iter__(self) -> Iterator[DirEntry]:
        return self._entries

    def __next__(self) -> DirEntry:
        return next(self._entries)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """Do nothing: no resource is held."""


class DirEntry:
    """The replacement of `os.DirEntry`."""

    def __init__(self, files: Files, directory: Any, name: str, child: Any) -> None:
        self.name = child
        self.path = posixpath.join(directory, child) if directory else child
        self._tree = files.tree
        text = os.fsdecode(child)
        self._name = f"{name}/{text}" if name else text

    def __fspath__(self) -> Any:
        return self.path

    def __repr__(self) -> str:
        return f"<DirEntry {self.name!r}>"

    def inode(self) -> int:
        return self._tree.stat(self._name).st_ino

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        if not follow_symlinks:
            return self._tree.link_stat(self._name)
        return self._tree.stat(self._tree.name(self._tree.absolute_path(self._name), "/"))

    def _is(self, mode_test: Callable[[int], bool], *, follow_symlinks: bool) -> bool:
        try:
            return mode_test(self.stat(follow_symlinks=follow_symlinks).st_mode)
        except FileNotFoundError:
            return False

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        return self._is(stat.S_ISDIR, follow_symlinks=follow_symlinks)

    def is_file(self, *, follow_symlinks: bool = True) -> bool:
        return self._is(stat.S_ISREG, follow_symlinks=follow_symlinks)

    def is_symlink(self) -> bool:
        return self._is(stat.S_ISLNK, follow_symlinks=False)

    def is_junction(self) -> bool:
        return False


def _read_into_buffers(buffers: Any, read: Callable[[int], bytes]) -> int:
    """Read as many bytes as the buffers hold, and scatter them."""
    views = [memoryview(buffer).cast("B") for buffer in buffers]
    stream = io.BytesIO(read(sum(map(len, views))))
    return sum(map(stream.readinto, views))


# -- `open` ----------------------------------------------------------------------------------------------------------

FLAGS_BY_MODE = {
    "r": os.O_RDONLY,
    "w": os.O_WRONLY | os.O_CREAT | os.O_TRUNC,
    "a": os.O_WRONLY | os.O_CREAT | os.O_APPEND,
    "x": os.O_WRONLY | os.O_CREAT | os.O_EXCL,
}


def open_file(  # noqa: PLR0913, PLR0917 - as the built-in function
    files: Files, file: Any, mode: str = "r", buffering: int = -1, encoding: str | None = None,
    errors: str | None = None, newline: str | None = None, closefd: bool = True, opener: Any = None,  # noqa: FBT001, FBT002
) -> Any:  # fmt: skip
    """Simulate the built-in `open`."""
    text_options = (encoding, errors, newline)
    letter, flags = _parse_mode(mode, text_options)
    if not letter or not (closefd or isinstance(file, int)):
        return _open_real(os.devnull, mode, buffering, *text_options, closefd)  # raises the proper error
    if isinstance(file, int):
        fd = file
    elif opener is not None:
        fd = opener(file, flags)
    else:
        fd = files.open(file, flags, 0o666)
    if not files.knows(fd):  # a real descriptor, as of a device or an installed file
        return _open_real(fd, mode, buffering, *text_options, closefd)
    if opener is None and not isinstance(file, int) and files.lookup(fd).is_directory:
        files.close(fd)
        raise os_error(errno.EISDIR, os.fspath(file))
    raw = RawFile(files, fd, file, mode, closes=closefd)
    if letter == "a":
        raw.seek(0, os.SEEK_END)
    return files.buffered(fd, _wrap_in_buffers(raw, mode, buffering, *text_options))


def _parse_mode(mode: str, text_options: tuple[Any, ...]) -> tuple[str, int]:
    """Return a mode's main letter (r, w, a or x) and its flags for `os.open`, or ("", 0) if the mode is invalid."""
    letters = [letter for letter in mode if letter in FLAGS_BY_MODE]
    if (
        len(letters) != 1
        or set(mode) - {*"rwaxbt+"}
        or ("b" in mode and ("t" in mode or text_options != (None,) * 3))
    ):
        return "", 0
    flags = FLAGS_BY_MODE[letters[0]]
    if "+" in mode:
        flags = (flags & ~os.O_WRONLY) | os.O_RDWR
    return letters[0], flags


def _wrap_in_buffers(raw: Any, mode: str, buffering: int, encoding: Any, errors: Any, newline: Any) -> Any:
    """Wrap a raw file in the buffering and text layers that `open` would use."""
    if buffering == 0:
        if "b" not in mode:
            raise ValueError("can't have unbuffered text I/O")
        return raw
    size = buffering if buffering > 1 else io.DEFAULT_BUFFER_SIZE
    buffer_class: Any = (
        io.BufferedRandom if "+" in mode else (io.BufferedReader if "r" in mode else io.BufferedWriter)
    )
    buffered = buffer_class(raw, size)
    if "b" in mode:
        return buffered
    wrapped = io.TextIOWrapper(buffered, encoding, errors, newline, line_buffering=buffering == 1)
    wrapped.mode = mode  # type: ignore[misc]
    return wrapped
