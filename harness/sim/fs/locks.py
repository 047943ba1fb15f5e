"""Locks on the files of simulated hosts: `fcntl.flock` and `fcntl.lockf`.

Rules of this module
    1. As on Linux, `flock` belongs to the open file, and `lockf` to the process, which loses it with the first number
       of that file that it closes. Neither sees the other.
    2. A lock ends with its process, however that ends.
    3. Only whole files are locked.
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.process import threads

if TYPE_CHECKING:
    from splitbrain.harness.sim.fs.open_files import Opened

if sys.platform != "win32":
    import fcntl

FIRST_WAIT_S, LONGEST_WAIT_S = 0.001, 1.0  # between two looks at a lock that another has


class Locks:
    """Those of one disk."""

    def __init__(self) -> None:
        # By kind and file: who has it, of which process, and whether alone.
        self._held: dict[tuple[str, int], dict[Any, tuple[Any, bool]]] = {}

    def take(self, kind: str, inode: int, owner: Any, process: Any, *, alone: bool) -> bool:
        """Whether it could be had; who has one already gets the new kind instead."""
        held = self._held.setdefault((kind, inode), {})
        others = [is_alone for one, (its, is_alone) in held.items() if one is not owner and its.alive]
        if any(others) or (alone and others):
            return False
        held[owner] = process, alone
        return True

    def free(self, kind: str, inode: int, owner: Any) -> None:
        """Give it back, if it is held."""
        held = self._held.get((kind, inode), {})
        held.pop(owner, None)
        if not held:
            self._held.pop((kind, inode), None)

    def closed(self, inode: int, process: Any, opened: Any) -> None:
        """A process has closed a number of the file; `opened` if it was the last of that open file."""
        if self._held:
            self.free("lockf", inode, process)
            self.free("flock", inode, opened)


def _lock(opened: Opened, kind: str, operation: int) -> None:
    files = opened.files
    owner = opened if kind == "flock" else files.process
    inode = opened.own
    if operation & fcntl.LOCK_UN:
        files.tree.locks.free(kind, inode, owner)
        return
    if not operation & (fcntl.LOCK_SH | fcntl.LOCK_EX):
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
    wait_s = FIRST_WAIT_S
    while not files.tree.locks.take(kind, inode, owner, files.process, alone=bool(operation & fcntl.LOCK_EX)):
        if operation & fcntl.LOCK_NB:
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        simulated = threads.simulated()
        if simulated is None or not simulated.sleep(wait_s):
            raise NotSimulated(
                f"fcntl.{kind} in the event loop would stop the whole program until another gives the lock back; add "
                "fcntl.LOCK_NB, or wait in a thread"
            )
        wait_s = min(2 * wait_s, LONGEST_WAIT_S)


def control(opened: Opened, command: int) -> int:
    """As `fcntl.fcntl`."""
    if command in (fcntl.F_SETFD, fcntl.F_SETFL):
        return 0
    if command == fcntl.F_GETFD:
        return fcntl.FD_CLOEXEC
    if command == fcntl.F_GETFL:
        return opened.flags
    raise NotSimulated(
        f"fcntl.fcntl with command {command} is not simulated for files; to lock one, use fcntl.flock"
    )


def replaced() -> Iterator[tuple[Any, str, Callable[..., Any]]]:
    """As `opened.replaced`."""
    if sys.platform != "win32":
        yield fcntl, "flock", _flock
        yield fcntl, "lockf", _lockf


def _of(source: Any, file: Any) -> Opened | None:
    files = source.files()
    if files is None:
        return None
    number = file if isinstance(file, int) else file.fileno()
    return files.at(number) if files.knows(number) else None


def _flock(source: Any, fd: Any, operation: int) -> None:
    opened = _of(source, fd)
    if opened is None:
        _real_flock(fd, operation)
    else:
        _lock(opened, "flock", operation)


def _lockf(source: Any, fd: Any, cmd: int, *part: int) -> Any:
    opened = _of(source, fd)
    if opened is None:
        return _real_lockf(fd, cmd, *part)
    if any(part):
        raise NotSimulated("parts of a simulated file cannot be locked; lock the whole file")
    return _lock(opened, "lockf", cmd)


if sys.platform != "win32":
    _real_flock, _real_lockf = fcntl.flock, fcntl.lockf
