"""Patches of `open`, the file functions of `os`, `fcntl`, `mmap` and `sqlite3`.

Each replacement looks at the calling process: a node's calls go to its simulated disk, all others to the real one.
`current_files()` returns the calling node's `Files` (its descriptor table, with a method for each system call), or None
for any other caller. During a run, a replacement gets the world (the running simulation) as an extra first argument.
"""

from __future__ import annotations

import builtins
import errno
import functools
import io
import os
import stat
import sys
from _io import FileIO as _RealFileIO  # never patched
from collections.abc import Callable, Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.sim.fs import sqlite
from splitbrain.harness.addons.asyncio.sim.fs.open_files import Files, OpenFile, RawFile, open_file
from splitbrain.harness.addons.asyncio.sim.net.sockets import descriptor_of
from splitbrain.harness.addons.asyncio.sim.patches.base import (
    Patch,
    PatchedWorld,
    current_files,
    function_patch,
)
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.protocols import FIRST_FD
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

if sys.platform != "win32":
    import fcntl

# The functions of `os` that are directed to the methods of `Files` with the same names.
PATH_FUNCTIONS = (
    "open", "stat", "lstat", "access", "listdir", "scandir", "mkdir", "rmdir", "unlink", "remove", "rename", "replace",
    "link", "truncate", "chmod", "chown", "utime", "chdir", "symlink", "mkfifo", "mknod", "sync", "getcwd", "getcwdb",
    "umask", "listxattr", "getxattr", "setxattr", "statvfs", "readlink", "lchown",
)  # fmt: skip
DESCRIPTOR_FUNCTIONS = (
    "dup", "read", "pread", "write", "pwrite", "writev", "lseek", "ftruncate", "fsync", "fdatasync", "fstat",
    "fchmod", "posix_fallocate", "posix_fadvise", "isatty", "get_blocking", "fchdir",
    "set_blocking", "pwritev", "readv", "preadv", "sendfile", "copy_file_range", "dup2", "get_inheritable",
    "set_inheritable", "fchown", "fstatvfs", "readinto",
)  # fmt: skip
#: What the functions of `os` do with the descriptor of a simulated socket or pipe.
SOCKET_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "read": lambda sock, size: sock.recv(size),
    "readinto": lambda sock, buffer: sock.recv_into(buffer),
    "write": lambda sock, data: sock.send(data),
    "close": lambda sock: sock.close(),
    "dup": lambda sock: sock.dup().fileno(),
    "isatty": lambda _sock: False,
    "get_blocking": lambda sock: sock.getblocking(),
    "set_blocking": lambda sock, blocking: sock.setblocking(blocking),
    "fstat": lambda _sock: os.stat_result((stat.S_IFIFO | 0o600, *(0,) * 9)),
}
FIRST_WAIT_S, LONGEST_WAIT_S = 0.001, 1.0  # the bounds of the backoff between attempts to take a file lock
#: The functions of the C library that programs call through `ctypes` to make data durable.
C_FUNCTIONS = frozenset(("fsync", "fdatasync", "sync", "syncfs", "sync_file_range", "fallocate", "renameat2"))
FUSE_ADVICE = "test the program with --cluster local --disk-backend fuse"
_real_close = os.close


def functions() -> Iterator[Patch]:
    """Yield the patches of functions."""
    for owner in (builtins, io):
        yield function_patch(owner, "open", functools.partial(_open, _by_path(open_file, io.open)))
    yield function_patch(io, "open_code", lambda _world, path: open(path, "rb"))  # noqa: PTH123, SIM115 - patched
    # The filters skip the functions that `os` lacks on this platform or in this version of Python.
    for name in filter(vars(os).__contains__, ("pipe", "pipe2")):
        yield function_patch(os, name, _pipe)
    for name in filter(vars(os).__contains__, PATH_FUNCTIONS):
        yield function_patch(os, name, _by_path(getattr(Files, name), getattr(os, name)))
    for name in filter(vars(os).__contains__, DESCRIPTOR_FUNCTIONS):
        yield function_patch(os, name, _by_descriptor(name))
    yield function_patch(os, "close", _by_descriptor("close"), outside=_close_after_run)
    yield function_patch(fcntl, "fcntl", functools.partial(_fcntl, fcntl.fcntl))
    for name in ("flock", "lockf"):
        yield function_patch(fcntl, name, functools.partial(_lock, name, getattr(fcntl, name)))


def attributes() -> Iterator[Patch]:
    """Yield the patches of classes."""
    yield Patch(io, "FileIO", FileIO)


def mmap_patches(module: Any) -> Iterator[Patch]:
    """Yield the patch of `mmap`."""
    yield Patch(module, "mmap", _guarded_mmap(module.mmap))


def ctypes_patches(module: Any) -> Iterator[Patch]:
    """Yield the patch that rejects a node's calls of `C_FUNCTIONS`, which would reach the real disk."""
    real = module.CDLL.__getitem__

    def find(library: Any, name: Any) -> Any:
        function = real(library, name)
        if name not in C_FUNCTIONS:
            return function

        class Guarded(type(function)):  # type: ignore[misc]
            _flags_, _restype_, __name__ = function._flags_, function._restype_, name

            def __call__(self, *args: Any) -> Any:
                if current_files() is not None:
                    raise NotSimulated(f"a simulated disk cannot see {name} through ctypes; {FUSE_ADVICE}")
                return super().__call__(*args)

        return Guarded((name, library))

    yield Patch(module.CDLL, "__getitem__", find)


def _by_path(simulate: Callable[..., Any], real: Callable[..., Any]) -> Callable[..., Any]:
    """Return a replacement that calls `simulate` with the caller's files, or `real` if it has no simulated disk."""

    def call(_world: PatchedWorld, *args: Any, **kwargs: Any) -> Any:
        files = current_files()
        # An integer in place of the path is a descriptor, except that the argument of `umask` is a mode.
        is_descriptor = bool(args) and isinstance(args[0], int) and simulate is not Files.umask
        if files is None or (is_descriptor and not files.knows(args[0])):
            return real(*args, **kwargs)
        try:
            return simulate(files, *args, **kwargs)
        except OSError as error:  # report the paths as the program passed them, as the real functions do
            if error.filename is not None and args and "opener" not in kwargs:
                error.filename = os.fspath(args[0])
                if simulate in (Files.rename, Files.link) and len(args) > 1:
                    error.filename2 = os.fspath(args[1])
            raise

    return call


def _by_descriptor(name: str) -> Callable[..., Any]:
    """Return a replacement of `os.<name>` that dispatches to a simulated socket, a simulated file or the real one."""
    real, on_file, on_socket = getattr(os, name), getattr(Files, name), SOCKET_FUNCTIONS.get(name)

    def call(world: PatchedWorld, fd: Any, *args: Any, **kwargs: Any) -> Any:
        fd = _resolve_standard_fd(world, fd)
        if on_socket is not None and fd in world.sockets:
            return on_socket(world.sockets[fd], *args, **kwargs)
        files = current_files()
        if files is None or not files.knows(descriptor_of(fd)):
            return real(fd, *args, **kwargs)
        return on_file(files, descriptor_of(fd), *args, **kwargs)

    return call


def _resolve_standard_fd(world: PatchedWorld, fd: Any) -> Any:
    """Map 0, 1 and 2 to the pipes of a child process."""
    standard_fds = world.current().standard_fds
    return standard_fds.get(fd, fd) if standard_fds else fd


def _open(
    open_path: Callable[..., Any], world: PatchedWorld, file: Any, mode: str = "r", buffering: int = -1,
    *args: Any, **options: Any,
) -> Any:  # fmt: skip
    """Simulate `open`, which also accepts the descriptor of a simulated socket or pipe."""
    sock = world.sockets.get(_resolve_standard_fd(world, file)) if isinstance(file, int) else None
    if sock is None:
        return open_path(world, file, mode, buffering, *args, **options)
    stream = sock.makefile(mode, buffering, **options)
    sock.close()  # takes effect when the stream is closed
    return stream


def _pipe(world: PatchedWorld, *_flags: int) -> tuple[int, int]:
    reader, writer = world.loop.socketpair()
    return reader.fileno(), writer.fileno()


def _close_after_run(fd: int) -> None:
    """Ignore simulated descriptors, which finalizers may close after their run has ended."""
    if fd < FIRST_FD:
        _real_close(fd)


class _FileIOType(type(_RealFileIO)):  # type: ignore[misc]
    def __instancecheck__(cls, instance: Any) -> bool:
        return isinstance(instance, _RealFileIO | RawFile)


class FileIO(_RealFileIO, metaclass=_FileIOType):
    """The replacement of `io.FileIO`."""

    def __new__(cls, file: Any, mode: str = "r", *args: Any, **options: Any) -> Any:
        files = current_files()
        if files is None or (isinstance(file, int) and not files.knows(file)):
            return super().__new__(cls, file, mode, *args, **options)  # type: ignore[call-arg]
        positional_options = dict(zip(("closefd", "opener"), args, strict=False))
        return open_file(files, file, mode.replace("b", "") + "b", 0, **positional_options, **options)


@functools.cache
def _guarded_mmap(real: Any) -> type:
    """Return a subclass of `mmap` that rejects simulated files."""

    class Map(real):  # type: ignore[misc]
        def __new__(cls, fileno: int, *args: Any, **options: Any) -> Any:
            if _simulated_file(fileno) is not None:
                raise NotSimulated(
                    "a file of a simulated disk cannot be mapped into memory (mmap, msync); read and write it instead, "
                    f"or {FUSE_ADVICE}"
                )
            return super().__new__(cls, fileno, *args, **options)

    return Map


def _simulated_file(file: Any) -> OpenFile | None:
    files = current_files()
    return (
        files.lookup(descriptor_of(file)) if files is not None and files.knows(descriptor_of(file)) else None
    )


def _fcntl(real: Callable[..., Any], world: PatchedWorld, file: Any, command: int, *args: Any) -> Any:
    if (sock := world.sockets.get(descriptor_of(file))) is not None:
        return sock.handle_fcntl(command, *args)
    if (opened := _simulated_file(file)) is None:
        return real(file, command, *args)
    results = {
        fcntl.F_SETFD: 0,
        fcntl.F_SETFL: 0,
        fcntl.F_GETFD: fcntl.FD_CLOEXEC,
        fcntl.F_GETFL: opened.flags,
    }
    if command not in results:
        raise NotSimulated(
            f"fcntl.fcntl with command {command} is not simulated for files; lock one with fcntl.flock"
        )
    return results[command]


def _lock(
    kind: str, real: Callable[..., None], world: PatchedWorld, fd: Any, operation: int, *span: int
) -> None:
    """Simulate `fcntl.flock` or `fcntl.lockf`; a blocking call polls with exponential backoff."""
    opened = _simulated_file(fd)
    if opened is None:
        real(fd, operation, *span)
        return
    if any(span):  # the length, start and whence of `lockf`
        raise NotSimulated("parts of a simulated file cannot be locked; lock the whole file")
    # `copy_up` returns the file's inode on the simulated disk, after copying the file there if it was a real one.
    process, locks, inode = opened.files.process, opened.files.tree.locks, opened.copy_up()
    owner = opened if kind == "flock" else process  # as in Linux: `flock` locks belong to the open file
    if operation & fcntl.LOCK_UN:
        locks.release(kind, inode, owner)
        return
    if not operation & (fcntl.LOCK_SH | fcntl.LOCK_EX):
        raise os_error(errno.EINVAL)
    wait_s = FIRST_WAIT_S
    while not locks.take(kind, inode, owner, process, exclusive=bool(operation & fcntl.LOCK_EX)):
        if operation & fcntl.LOCK_NB:
            raise os_error(errno.EAGAIN)
        if not world.threads.sleep(wait_s):  # False in an event loop, where the caller cannot block
            raise NotSimulated(
                f"fcntl.{kind} in the event loop would block the whole program until the lock is released; add "
                "fcntl.LOCK_NB, or wait in a thread"
            )
        wait_s = min(2 * wait_s, LONGEST_WAIT_S)


def sqlite_patches(module: Any) -> Iterator[Patch]:
    """Yield the patch of `connect` in one of the modules that have it."""
    yield _connect_patch()._replace(owner=module)


@functools.cache
def _connect_patch() -> Patch:
    sqlite.guard_default_vfs(lambda: current_files() is not None)
    module = sys.modules["_sqlite3"]
    real = module.connect

    def connect(_world: PatchedWorld, *args: Any, **options: Any) -> Any:
        files = current_files()
        return real(*args, **options) if files is None else sqlite.connect(files, real, *args, **options)

    return function_patch(module, "connect", connect)
