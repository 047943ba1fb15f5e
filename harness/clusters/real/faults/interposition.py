"""Whether the programs of a node go through a library that stands in front of their C library.

A probe with the same environment feels a shifted clock also where the node does not: its program may be linked
statically, be written in Go, or have been started by a script that says nothing of it.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Sequence
from pathlib import Path

from splitbrain.nemesis.linux.programs import bypasses_libc

RUNNER = b"splitbrain.nemesis.linux."  # `programs` or `launcher` starts the others, where there are several


def deaf(pids: Sequence[int], library: str) -> str:
    """The first program that does not notice what the library of that name does; "" where all do.

    >>> import os
    >>> deaf([os.getpid()], "libc"), deaf([os.getpid()], "no such library").startswith("python")
    ('', True)
    """
    for pid in pids:
        try:
            if RUNNER in Path(f"/proc/{pid}/cmdline").read_bytes():
                continue
            exe = Path(f"/proc/{pid}/exe").readlink()
            maps = Path(f"/proc/{pid}/maps").read_text(encoding="utf-8", errors="replace")
        except OSError:  # it has just ended
            continue
        if library not in maps or asks_kernel(Path(f"/proc/{pid}/exe")):
            return exe.name
    return ""


def untraced(pids: Sequence[int]) -> list[int]:
    """Leave out the processes whose clock a tracer shifts, and those that have ended."""
    found = []
    for pid in pids:
        with contextlib.suppress(OSError):
            if b"\nTracerPid:\t0\n" in Path(f"/proc/{pid}/status").read_bytes():
                found.append(pid)
    return found


def asks_kernel(program: Path) -> bool:
    """Whether a program goes past the C library: one of Go, or one that is linked statically.

    >>> asks_kernel(Path("/bin/sh"))
    False
    """
    try:
        status = program.stat()
    except OSError:
        return False
    return _scan(program, (status.st_dev, status.st_ino, status.st_mtime_ns))


@functools.lru_cache(64)
def _scan(program: Path, _identity: tuple[int, int, int]) -> bool:
    """Read a program once for each version of the file: a server can have hundreds of megabytes."""
    return bypasses_libc(program)
