"""The exceptions with which a simulated disk or process fails."""

from __future__ import annotations

import errno
import os
from fnmatch import fnmatch

from splitbrain.nemesis.target import Damage


class DiskError(OSError):
    """An injected failure of a disk: EIO or ENOSPC."""


def os_error(code: int, *filenames: object) -> OSError:
    """Return the subclass of `OSError` that a system call raises for this `errno`."""
    return OSError(code, os.strerror(code), *filenames)


def eio(what: str) -> DiskError:
    """Return the error of a failed device; `what` is the operation, such as "sync"."""
    return DiskError(errno.EIO, f"the simulated disk failed to {what}")


def enospc() -> DiskError:
    """Return the error of a full disk."""
    return DiskError(errno.ENOSPC, "the simulated disk is full")


class Crashed(BaseException):
    """Raised in a process that is killed while it runs, as at a crash point that the nemesis has armed.

    It is not an `Exception`, so that programs do not catch it.
    """


class NothingToDamage(Exception):
    """The disk holds no data that the damage could affect."""


def matches(damage: Damage, name: str) -> bool:
    """Whether the damage applies to a file of that name."""
    return not damage.path or fnmatch(name, damage.path)
