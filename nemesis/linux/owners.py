"""Identifies the process that owns a run's resources, so that leftovers can be distinguished from resources in use.

An owner is identified by its pid and its start time, so a reused pid is not mistaken for it. A zombie owns nothing.
Without `/proc`, as on macOS, `ps` is used. If in doubt an owner counts as alive, since a resource in use must never be
removed.
"""

from __future__ import annotations

import os
import re
import subprocess
import zlib
from pathlib import Path

PROC = Path("/proc")
# These two take the place of a start time.
GONE = "gone"  # the process does not exist, or is a zombie
UNKNOWN_START = "untold"  # the process runs, but its start time is unknown
PS_TIMEOUT_S = 10
#: A start time from `/proc`, and the digest of one from `ps`. Both may be part of the name of a Compose project.
_START_FORMATS = (re.compile(r"\d+"), re.compile(r"ps[0-9a-f]{8}"))


def identity(pid: int) -> str:
    """Return `PID:START` for a process, or `PID:gone` if it does not exist."""
    return f"{pid}:{_start_time(pid)}"


def is_alive(owner: str) -> bool:
    """Whether the process with this identity is still running.

    >>> is_alive(identity(os.getpid())), is_alive("nonsense"), is_alive(f"{os.getpid()}:{GONE}")
    (True, False, False)
    """
    pid, _, recorded_start = owner.partition(":")
    if not pid.isdigit():
        return False
    actual_start = _start_time(int(pid))
    if GONE in (actual_start, recorded_start):
        return False
    # If the two cannot be compared, the process with that pid may well be the owner.
    are_comparable = any(
        form.fullmatch(actual_start) and form.fullmatch(recorded_start) for form in _START_FORMATS
    )
    return actual_start == recorded_start or not are_comparable


def runs(pid: int) -> bool:
    """Whether a process with this pid is running."""
    return _start_time(pid) != GONE


def space(pid: int | str = "self") -> str:
    """Return the id of a process's PID namespace. A pid identifies a process only within its own namespace.

    The id is empty if it is unknown: for another user's process, or on a system without namespaces.
    """
    try:
        return re.sub(r"\D", "", str((PROC / str(pid) / "ns" / "pid").readlink()))
    except OSError:
        return ""


def _start_time(pid: int) -> str:
    """Return the start time of a process as opaque text, or `GONE` or `UNKNOWN_START`."""
    if (PROC / "self" / "stat").exists():
        try:
            fields = (PROC / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()
        except OSError:
            return GONE
        # After the command name, index 0 is the state (Z for a zombie, X for dead), and index 19 the start time.
        return fields[19].decode() if len(fields) > 19 and fields[0] not in (b"Z", b"X") else GONE
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return GONE
    except OSError:  # the process exists, but belongs to another user
        pass
    argv = ["ps", "-o", "stat=,lstart=", "-p", str(pid)]
    try:
        columns = subprocess.run(  # noqa: S603 - a number
            argv,
            capture_output=True,
            text=True,
            check=False,
            timeout=PS_TIMEOUT_S,
            env=os.environ | {"LC_ALL": "C", "TZ": "UTC"},
        ).stdout.split()
    except (OSError, subprocess.TimeoutExpired):
        return UNKNOWN_START
    if not columns:
        return UNKNOWN_START
    state, *start_date = columns
    return GONE if state.startswith("Z") else f"ps{zlib.crc32(' '.join(start_date).encode()):08x}"
