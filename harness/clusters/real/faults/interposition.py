"""Finds out whether an `LD_PRELOAD` shim takes effect in the processes of a node.

The shim is the library that shifts a node's clock. Starting a test process with the node's environment proves nothing,
because that process sees the shifted clock even if the node does not: the node's program may be linked statically, be
written in Go, or have been started by a script that dropped `LD_PRELOAD`.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Sequence
from pathlib import Path

from splitbrain.nemesis.linux.programs import bypasses_libc

RUNNER = b"splitbrain.nemesis.linux."  # in the command line of our own process that starts a node's programs


def first_bypassing(pids: Sequence[int], library: str) -> str:
    """Return the name of the first program that has not loaded this library, or bypasses it; "" if there is none.

    >>> import os
    >>> first_bypassing([os.getpid()], "libc"), first_bypassing([os.getpid()], "no such library").startswith("python")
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
        if library not in maps or calls_kernel_directly(Path(f"/proc/{pid}/exe")):
            return exe.name
    return ""


def untraced(pids: Sequence[int]) -> list[int]:
    """Leave out the processes whose clock a tracer shifts, and those that have ended."""
    remaining = []
    for pid in pids:
        with contextlib.suppress(OSError):
            if b"\nTracerPid:\t0\n" in Path(f"/proc/{pid}/status").read_bytes():
                remaining.append(pid)
    return remaining


def calls_kernel_directly(program: Path) -> bool:
    """Whether a program makes system calls without the C library: it is written in Go, or linked statically.

    >>> calls_kernel_directly(Path("/bin/sh"))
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
