"""`open` and the file functions of `os`, for one process of a simulated host.

Theory of operation
    While a world runs, `entropy` puts the functions of `replaced` in the place of the real ones. They ask which process
    calls: a node's own go to its disk (`paths.Tree`), everybody else's to the real one. The test's host has no
    simulated disk, so a test reads and writes real files.

    A file that a program has opened is a number of no real file, with a place in it. `open` puts Python's own buffers
    around it. What is in these when the process is killed was never written.

Rules of this module
    1. What a killed process still writes, when Python frees its files, goes nowhere.
    2. What needs the real kernel (`mmap`, named pipes) is refused with a sentence.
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

from splitbrain.harness.sim.fs.tree import NAME_BYTES_MAX, REAL, Tree, missing
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import Crashed
from splitbrain.harness.sim.kernel.protocols import BaseProcess
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

FILES_MAX = 10_000  # open at once in one process
DIRECTORY = getattr(os, "O_DIRECTORY", 0)
UNNAMED = getattr(os, "O_TMPFILE", 0) & ~DIRECTORY
SYNCED = getattr(os, "O_SYNC", 0) | getattr(os, "O_DSYNC", 0)
_open_real, _open_number, _readlink = open, os.open, os.readlink
# What every disk says of its room: 256 GiB, of which half is free.
ROOM = os.statvfs_result(
    (4096, 4096, 1 << 26, 1 << 25, 1 << 25, 1 << 24, 1 << 23, 1 << 23, 0, NAME_BYTES_MAX)
)


class Opened:
    """One open file: what several numbers may stand for.

    A real file that is only read is not copied to the disk: its bytes are `given`, until somebody writes to it.
    """

    def __init__(
        self, files: Files, inode: int | None, path: str, flags: int, *, is_directory: bool = False, given: bytes = b""
    ) -> None:  # fmt: skip
        self.files = files
        self.path = path
        self.flags = flags
        self.is_directory = is_directory
        self.at = 0
        self.users = 1
        self.inode: int | None = None  # its number on the disk, if it is there
        self._given = given
        self._disk = files.tree.files
        if inode is not None:
            self.copied(inode)
        elif not is_directory:
            files.tree.reads(path, self)

    def copied(self, inode: int) -> None:
        """The file is on the disk now, and stays this one whatever its name will mean."""
        if self.files.process.alive:
            self.inode = inode
            self._disk.use(inode)

    @property
    def own(self) -> int:
        """Its number on the disk, where it is copied if need be."""
        return self.files.tree.own(self.path) if self.inode is None else self.inode

    def _content(self) -> bytes | bytearray:
        return self._given if self.inode is None else self._disk.content(self.inode)

    @property
    def reads(self) -> bool:
        """Whether it may be read."""
        return not self.flags & os.O_WRONLY

    @property
    def writes(self) -> bool:
        """Whether it may be written."""
        return bool(self.flags & (os.O_WRONLY | os.O_RDWR))

    @property
    def size(self) -> int:
        """Of the whole file."""
        return len(self._content())

    def read(self, size: int, at: int | None = None) -> bytes:
        """From a place, or from where it stands."""
        if self.is_directory:
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
        if not self.reads:
            raise bad_number()
        begin = self.at if at is None else at
        data = bytes(self._content()[begin : begin + size])
        if at is None:
            self.at += len(data)
        return data

    def write(self, data: Any, at: int | None = None) -> int:
        """At a place, or where it stands; at the end if it was opened so."""
        if not self.writes:
            raise bad_number()
        sent = bytes(data)
        if not self.files.process.alive:
            return len(sent)
        begin = self.size if self.flags & os.O_APPEND else (self.at if at is None else at)
        before = self.size
        try:
            self._disk.write_inode(self.own, begin, sent)
            written = len(sent)
        except OSError:  # a full disk takes a part, and says so the next time
            written = max(0, min(len(sent), self.size - max(begin, before)))
            if not written:
                raise
        self.files.tree.touch(self.own)
        if at is None:
            self.at = begin + written
        if self.flags & SYNCED:
            self.sync()
        return written

    def cut(self, size: int) -> None:
        """Make it exactly so long."""
        if not self.writes:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        if not self.files.process.alive:
            return
        if size > self.size:
            self._disk.write_inode(self.own, self.size, bytes(size - self.size))
        else:
            self._disk.cut_inode(self.own, size)
        self.files.tree.touch(self.own)

    def sync(self) -> None:
        """Make it durable; of a directory, the names."""
        if not self.files.process.alive:
            return
        if self.is_directory:
            self._disk.sync_names()
        elif self.inode is not None:
            self._disk.sync_inode(self.inode)

    def seek(self, offset: int, whence: int) -> int:
        """Where it stands now."""
        at = offset + {os.SEEK_SET: 0, os.SEEK_CUR: self.at, os.SEEK_END: self.size}[whence]
        if at < 0:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        self.at = at
        return at

    def close(self) -> None:
        """One number less."""
        self.users -= 1
        if self.inode is not None:
            self.files.tree.locks.closed(self.inode, self.files.process, None if self.users else self)
        if not self.users and self.files.process.alive and self.inode is not None:
            self._disk.leave(self.inode)


class RawFile(io.RawIOBase):
    """What `open` builds its buffers on."""

    def __init__(self, files: Files, number: int, name: Any, mode: str, *, closes: bool) -> None:
        super().__init__()
        self.name = name
        self.mode = mode
        self._files = files
        self._number = number
        self._closes = closes
        files.at(number)

    @property
    def _opened(self) -> Opened:
        return self._files.at(self._number)  # `os.dup2` may have put another one there

    def readable(self) -> bool:
        """As all files, like what follows."""
        return self._opened.reads

    def writable(self) -> bool:
        return self._opened.writes

    def seekable(self) -> bool:
        return True

    def fileno(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        if cpython.is_numpy_probe():
            raise io.UnsupportedOperation("fileno")
        return self._number

    def readinto(self, buffer: Any) -> int:
        self._check()
        view = memoryview(buffer).cast("B")
        data = self._opened.read(len(view))
        view[: len(data)] = data
        return len(data)

    def write(self, data: Any) -> int:
        self._check()
        return self._opened.write(memoryview(data).cast("B"))

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._check()
        return self._opened.seek(offset, whence)

    def truncate(self, size: int | None = None) -> int:
        self._check()
        size = self._opened.at if size is None else size
        self._opened.cut(size)
        return size

    def close(self) -> None:
        if not self.closed:
            super().close()
            if self._closes:
                self._files.forget(self._number)

    def _check(self) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file.")

    def __repr__(self) -> str:
        return f"<file name={self.name!r} mode={self.mode!r}>"


class Files:
    """The open files of one process, and what it asks `os` for; methods are named as there."""

    def __init__(self, process: BaseProcess, tree: Tree, next_fd: Callable[[], int]) -> None:
        self._next_fd = next_fd
        self.process = process
        self.tree = tree
        self.cwd = tree.home
        self.sqlite: str | None = None  # see there
        self._mask = 0o022
        self._opened: dict[int, Opened] = {}
        self._buffers: dict[int, weakref.ref[Any]] = {}  # what `open` returned, by number

    # -- numbers ----------------------------------------------------------------------------------------------

    def at(self, number: int) -> Opened:
        """The open file of that number."""
        found = self._opened.get(number)
        if found is None:
            raise bad_number()
        return found

    def knows(self, number: Any) -> bool:
        """Whether it is one of these."""
        return number in self._opened

    def forget(self, number: int) -> None:
        """Close the file, if it is open."""
        opened = self._opened.pop(number, None)
        self._buffers.pop(number, None)
        if opened is not None:
            opened.close()

    def buffered(self, number: int, file: Any) -> Any:
        """The same, to be flushed at the end of the process."""
        self._buffers[number] = weakref.ref(file)
        return file

    def flush(self) -> None:
        """Write what is left in files that the program has not closed, as Python at its end."""
        for kept in list(self._buffers.values()):
            file = kept()
            if file is not None and not file.closed:
                with contextlib.suppress(OSError, ValueError):
                    file.flush()

    def take(self, number: int) -> Opened:
        """The open file, which has no number any more."""
        return self._opened.pop(number)

    def _add(self, opened: Opened) -> int:
        if len(self._opened) >= FILES_MAX:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        number = self._next_fd()
        self._opened[number] = opened
        return number

    def _name(self, path: Any, dir_fd: int | None = None, *, follows: bool = True) -> str:
        if not self.process.alive:
            raise Crashed("it is dead")
        text = os.fsdecode(path)
        if not text:
            raise missing(text)
        base = self.cwd if dir_fd is None else self.tree.real(self.at(dir_fd).path)
        name = self.tree.name(text, base, follows=follows)
        if text.endswith("/") and self.tree.exists(name) and not self.tree.is_directory(name):
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), text)
        return name

    # -- opening ----------------------------------------------------------------------------------------------

    def open(self, path: Any, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
        name = self._name(path, dir_fd)
        if dir_fd is None and self.is_real(path):
            return _open_number(path, self._only_read(name, flags), mode)
        if flags & UNNAMED:  # `tempfile` then takes one with a name
            raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP), self.tree.real(name))
        writes = flags & (os.O_WRONLY | os.O_RDWR | os.O_TRUNC)
        if self.tree.is_directory(name):
            if writes or flags & os.O_CREAT:
                raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), os.fspath(path))
            return self._add(Opened(self, None, name, flags, is_directory=True))
        if not self.tree.exists(name):
            if not flags & os.O_CREAT:
                raise self.tree.absent(name)
            return self._add(Opened(self, self.tree.create(name, mode & ~self._mask), name, flags))
        if flags & DIRECTORY or (flags & os.O_EXCL and flags & os.O_CREAT):
            error = errno.ENOTDIR if flags & DIRECTORY else errno.EEXIST
            raise OSError(error, os.strerror(error), os.fspath(path))
        if not writes and self.tree.find(name) is None:
            return self._add(Opened(self, None, name, flags, given=self.tree.read_real(name)))
        inode = self.tree.own(name)
        if flags & os.O_TRUNC:
            self.tree.files.cut_inode(inode, 0)
            self.tree.touch(inode)
        return self._add(Opened(self, inode, name, flags))

    def is_real(self, path: Any) -> bool:
        """Whether a file is one that programs only read, or none at all but a device."""
        name = self._name(path)
        return self.tree.is_real(name) and self.tree.find(name) is None

    def _only_read(self, name: str, flags: int) -> int:
        path = self.tree.real(name)
        if flags & (os.O_WRONLY | os.O_RDWR) and not path.startswith(REAL):
            raise PermissionError(errno.EACCES, "Sources and installed packages are only read", path)
        return flags

    def close(self, number: int) -> None:
        self.at(number)
        self.forget(number)

    def dup(self, number: int) -> int:
        opened = self.at(number)
        opened.users += 1
        return self._add(opened)

    # -- of open files ----------------------------------------------------------------------------------------

    def read(self, number: int, length: int) -> bytes:
        return self.at(number).read(length)

    def pread(self, number: int, length: int, offset: int) -> bytes:
        return self.at(number).read(length, offset)

    def write(self, number: int, data: Any) -> int:
        return self.at(number).write(data)

    def pwrite(self, number: int, data: Any, offset: int) -> int:
        return self.at(number).write(data, offset)

    def writev(self, number: int, buffers: Any) -> int:
        return self.at(number).write(b"".join(buffers))

    def pwritev(self, number: int, buffers: Any, offset: int, _flags: int = 0) -> int:
        return self.at(number).write(b"".join(buffers), offset)

    def readv(self, number: int, buffers: Any) -> int:
        return _fill(buffers, lambda size: self.at(number).read(size))

    def readinto(self, number: int, buffer: Any) -> int:
        return self.readv(number, [buffer])

    def preadv(self, number: int, buffers: Any, offset: int, _flags: int = 0) -> int:
        return _fill(buffers, lambda size: self.at(number).read(size, offset))

    def sendfile(self, out_fd: int, in_fd: int, offset: int | None, count: int) -> int:
        return self.at(out_fd).write(self.at(in_fd).read(count, offset))

    def copy_file_range(
        self, src: int, dst: int, count: int, offset_src: int | None = None, offset_dst: int | None = None
    ) -> int:
        return self.at(dst).write(self.at(src).read(count, offset_src), offset_dst)

    def dup2(self, fd: int, fd2: int, inheritable: bool = True) -> int:  # noqa: FBT001, FBT002 - as there
        del inheritable
        if not self.knows(fd2):
            raise NotSimulated(
                "os.dup2 of a simulated file needs the number of another one; to write the output of a program into a "
                "file, set sys.stdout, or give the file to subprocess"
            )
        if fd != fd2:
            opened = self.at(fd)
            opened.users += 1
            self._opened[fd2].close()
            self._opened[fd2] = opened
        return fd2

    def get_inheritable(self, number: int) -> bool:
        self.at(number)
        return False

    def set_inheritable(self, number: int, _inheritable: bool) -> None:  # noqa: FBT001 - as there
        self.at(number)

    def fchown(self, number: int, *_owner: int) -> None:
        self.at(number)

    def fstatvfs(self, number: int) -> os.statvfs_result:
        self.at(number)
        return ROOM

    def lseek(self, number: int, position: int, whence: int) -> int:
        return self.at(number).seek(position, whence)

    def ftruncate(self, number: int, length: int) -> None:
        self.at(number).cut(length)

    def fsync(self, number: int) -> None:
        self.at(number).sync()

    fdatasync = fsync

    def fstat(self, number: int) -> os.stat_result:
        opened = self.at(number)
        inode = opened.inode
        return self.tree.stat(opened.path) if inode is None else self.tree.stat_inode(inode)

    def fchmod(self, number: int, mode: int) -> None:
        self.tree.set_mode(self.at(number).own, mode)

    def posix_fallocate(self, number: int, offset: int, length: int) -> None:
        opened = self.at(number)
        if offset + length > opened.size:
            opened.cut(offset + length)

    def posix_fadvise(self, number: int, *_advice: int) -> None:
        self.at(number)

    def isatty(self, number: int) -> bool:
        self.at(number)
        return False

    def set_blocking(self, number: int, _blocking: bool) -> None:  # noqa: FBT001 - as there
        self.at(number)

    def get_blocking(self, number: int) -> bool:
        self.at(number)
        return True

    # -- of paths ---------------------------------------------------------------------------------------------

    def stat(self, path: Any, *, dir_fd: int | None = None, follow_symlinks: bool = True) -> os.stat_result:
        if isinstance(path, int):
            return self.fstat(path)
        name = self._name(path, dir_fd, follows=follow_symlinks)
        try:
            return self.tree.stat(name) if follow_symlinks else self.tree.link_stat(name)
        except FileNotFoundError:
            raise self.tree.absent(name) from None

    def lstat(self, path: Any, *, dir_fd: int | None = None) -> os.stat_result:
        return self.stat(path, dir_fd=dir_fd, follow_symlinks=False)

    def access(self, path: Any, mode: int, *, dir_fd: int | None = None, **_options: Any) -> bool:
        try:
            name = self._name(path, dir_fd)
        except OSError:
            return False
        if not self.tree.exists(name) or (mode & os.W_OK and self.tree.is_real(name)):
            return False
        return not mode & os.X_OK or bool(self.tree.stat(name).st_mode & 0o111)

    def listdir(self, path: Any = ".") -> list[Any]:
        name = self.at(path).path if isinstance(path, int) else self._name(path)
        found = self.tree.children(name)
        return [os.fsencode(one) for one in found] if isinstance(path, bytes) else found

    def scandir(self, path: Any = ".") -> Entries:
        if isinstance(path, int):
            return Entries(self, "", self.at(path).path, self.listdir(path))
        return Entries(self, os.fspath(path), self._name(path), self.listdir(path))

    def mkdir(self, path: Any, mode: int = 0o777, *, dir_fd: int | None = None) -> None:
        self.tree.make_directory(self._name(path, dir_fd, follows=False), mode & ~self._mask)

    def umask(self, mask: int) -> int:
        before, self._mask = self._mask, mask & 0o777
        return before

    def rmdir(self, path: Any, *, dir_fd: int | None = None) -> None:
        self.tree.remove_directory(self._name(path, dir_fd, follows=False))

    def unlink(self, path: Any, *, dir_fd: int | None = None) -> None:
        name = self._name(path, dir_fd, follows=False)
        if not self.tree.exists(name):
            raise self.tree.absent(name)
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
        number = path if isinstance(path, int) else self.open(path, os.O_WRONLY)
        self.ftruncate(number, length)
        if number is not path:
            self.close(number)

    def chmod(self, path: Any, mode: int, *, dir_fd: int | None = None, **_options: Any) -> None:
        if isinstance(path, int):
            self.fchmod(path, mode)
        else:
            self.tree.set_mode(self.tree.own(self._name(path, dir_fd)), mode)

    def chown(self, path: Any, *_owner: int, dir_fd: int | None = None, **_options: Any) -> None:
        if not isinstance(path, int):
            self.tree.own(self._name(path, dir_fd))

    def utime(
        self, path: Any, times: Any = None, *, ns: Any = None, dir_fd: int | None = None, **_options: Any
    ) -> None:
        inode = self.at(path).own if isinstance(path, int) else self.tree.own(self._name(path, dir_fd))
        at_ns = ns[1] if ns is not None else (round(times[1] * 1e9) if times is not None else None)
        self.tree.touch(inode, at_ns)

    lchown = chown

    def statvfs(self, path: Any) -> os.statvfs_result:
        if not isinstance(path, int):
            self.stat(path)
        return ROOM

    def readlink(self, path: Any, *, dir_fd: int | None = None) -> Any:
        name = self._name(path, dir_fd, follows=False)
        if not stat.S_ISLNK(self.tree.link_stat(name).st_mode):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL), path)
        found = self.tree.target(name) or _readlink(self.tree.real(name))
        return os.fsencode(found) if isinstance(path, bytes) else found

    def listxattr(self, _path: Any = None, **_options: Any) -> list[str]:
        return []

    def getxattr(self, *_args: Any, **_options: Any) -> NoReturn:
        raise OSError(errno.ENODATA, os.strerror(errno.ENODATA))

    def setxattr(self, *_args: Any, **_options: Any) -> NoReturn:
        raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))

    def sync(self) -> None:
        for name in self.tree.files.names():
            self.tree.files.sync(name)
        self.tree.files.sync_names()

    def getcwd(self) -> str:
        return self.cwd

    def getcwdb(self) -> bytes:
        return os.fsencode(self.cwd)

    def chdir(self, path: Any) -> None:
        name = self.at(path).path if isinstance(path, int) else self._name(path)
        if not self.tree.is_directory(name):
            raise missing(os.fspath(path))
        self.cwd = self.tree.real(name) if name else self.tree.home

    fchdir = chdir

    def symlink(
        self, src: Any, dst: Any, _is_directory: Any = None, *, dir_fd: int | None = None, **_options: Any
    ) -> None:
        self.tree.make_link(os.fsdecode(src), self._name(dst, dir_fd, follows=False))

    def mkfifo(self, *_args: Any, **_options: Any) -> NoReturn:
        raise NotSimulated("simulated disks have no named pipes; use os.pipe or a Unix socket")

    mknod = mkfifo


class Entries:
    """As what `os.scandir` returns."""

    def __init__(self, files: Files, path: Any, name: str, children: list[Any]) -> None:
        self._left = iter([Entry(files, path, name, one) for one in children])

    def __iter__(self) -> Iterator[Entry]:
        return self._left

    def __next__(self) -> Entry:
        return next(self._left)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """Nothing is kept open."""


class Entry:
    """As `os.DirEntry`."""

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
        """Its number."""
        return self._tree.stat(self._name).st_ino

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        """As `os.stat`."""
        if not follow_symlinks:
            return self._tree.link_stat(self._name)
        return self._tree.stat(self._tree.name(self._tree.real(self._name), "/"))

    def _is(self, kind: Callable[[int], bool], *, follow_symlinks: bool) -> bool:
        try:
            return kind(self.stat(follow_symlinks=follow_symlinks).st_mode)
        except FileNotFoundError:
            return False

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        """Whether it is a directory."""
        return self._is(stat.S_ISDIR, follow_symlinks=follow_symlinks)

    def is_file(self, *, follow_symlinks: bool = True) -> bool:
        """Whether it is a plain file."""
        return self._is(stat.S_ISREG, follow_symlinks=follow_symlinks)

    def is_symlink(self) -> bool:
        """Whether it is a symbolic link."""
        return self._is(stat.S_ISLNK, follow_symlinks=False)

    def is_junction(self) -> bool:
        """Never."""
        return False


def _fill(buffers: Any, read: Callable[[int], bytes]) -> int:
    views = [memoryview(one).cast("B") for one in buffers]
    data = read(sum(map(len, views)))
    at = 0
    for view in views:
        piece = data[at : at + len(view)]
        view[: len(piece)] = piece
        at += len(piece)
    return len(data)


def bad_number() -> OSError:
    """The file is not open, or not for that."""
    return OSError(errno.EBADF, os.strerror(errno.EBADF))


# -- `open` ----------------------------------------------------------------------------------------------------------

FLAGS = {"r": os.O_RDONLY, "w": os.O_WRONLY | os.O_CREAT | os.O_TRUNC, "a": os.O_WRONLY | os.O_CREAT | os.O_APPEND,
         "x": os.O_WRONLY | os.O_CREAT | os.O_EXCL}  # fmt: skip


def open_file(  # noqa: PLR0913, PLR0917 - as the built-in function
    files: Files, file: Any, mode: str = "r", buffering: int = -1, encoding: str | None = None,
    errors: str | None = None, newline: str | None = None, closefd: bool = True, opener: Any = None,  # noqa: FBT001, FBT002
) -> Any:  # fmt: skip
    """As the built-in function."""
    text = (encoding, errors, newline)
    kind, flags = _asked(mode, text)
    if not kind or not (closefd or isinstance(file, int)):
        return _open_real(os.devnull, mode, buffering, *text, closefd)  # says what is wrong with it
    name = file
    if isinstance(file, int):
        if not files.knows(file):
            return _open_real(file, mode, buffering, *text, closefd)
        number = file
    elif opener is not None:
        number = opener(file, flags)
        if not files.knows(number):
            return _open_real(number, mode, buffering, *text)
    else:
        number = files.open(file, flags, 0o666)
        if not files.knows(number):
            return _open_real(number, mode, buffering, *text)
        if files.at(number).is_directory:
            files.close(number)
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), os.fspath(file))
    raw = RawFile(files, number, name, mode, closes=closefd)
    if kind == "a":
        raw.seek(0, os.SEEK_END)
    return files.buffered(number, _buffered(raw, mode, buffering, *text))


def _asked(mode: str, text: tuple[Any, ...]) -> tuple[str, int]:
    """What kind of file, and the flags for it; no kind where that is no mode."""
    kinds = [one for one in mode if one in FLAGS]
    if len(kinds) != 1 or set(mode) - {*"rwaxbt+"} or ("b" in mode and ("t" in mode or text != (None,) * 3)):
        return "", 0
    flags = FLAGS[kinds[0]]
    return kinds[0], flags & ~os.O_WRONLY | os.O_RDWR if "+" in mode else flags


def _buffered(raw: Any, mode: str, buffering: int, encoding: Any, errors: Any, newline: Any) -> Any:
    if buffering == 0:
        if "b" not in mode:
            raise ValueError("can't have unbuffered text I/O")
        return raw
    size = buffering if buffering > 1 else io.DEFAULT_BUFFER_SIZE
    kind: Any = (
        io.BufferedRandom if "+" in mode else (io.BufferedReader if "r" in mode else io.BufferedWriter)
    )
    buffered = kind(raw, size)
    if "b" in mode:
        return buffered
    wrapped = io.TextIOWrapper(buffered, encoding, errors, newline, line_buffering=buffering == 1)
    wrapped.mode = mode  # type: ignore[misc]
    return wrapped
