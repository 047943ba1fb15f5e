"""Identifies the process that owns a run's resources, so that leftovers can be distinguished from resources in use.

An owner is identified by its pid and its start time, so a reused pid is not mistaken for it. A zombie owns nothing.
Without `/proc`, as on macOS, `ps` is used. If in doubt an owner counts as alive, since a resource in use must never be
removed.
"""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

PROC = Path("/proc")
GONE = "gone"
UNTOLD = "untold"  # in place of the start time of a running process, if that is unknown
PS_TIMEOUT_S = 10


def identity(pid: int) -> str:
    """Return `PID:START` for a process, or `PID:gone` if it does not exist."""
    return f"{pid}:{_start_time(pid)}"


def is_alive(owner: str) -> bool:
    """Whether the process with this identity is still running.

    >>> is_alive(identity(os.getpid())), is_alive("nonsense"), is_alive(f"{os.getpid()}:{GONE}")
    (True, False, False)
    """
    pid, _, started = owner.partition(":")
    if not pid.isdigit():
        return False
    now = _start_time(int(pid))
    if GONE in (now, started):
        return False
    # Start times from `/proc` and from `ps` cannot be compared, so then any process with that pid may be the owner.
    return now == started or now.isdigit() != started.isdigit() or UNTOLD in (now, started)


def runs(pid: int) -> bool:
    """Whether a process with this pid is running."""
    return _start_time(pid) != GONE


def space(pid: int | str = "self") -> str:
    """Return the id of a process's PID namespace, which is the only one where its pid and its owner's are valid.

    The id is empty if it is unknown: for another user's process, or on a system without namespaces.
    """
    try:
        return re.sub(r"\D", "", str((PROC / str(pid) / "ns" / "pid").readlink()))
    except OSError:
        return ""


def _start_time(pid: int) -> str:
    """Return the start time of a process as opaque text, or `GONE` or `UNTOLD`."""
    if (PROC / "self" / "stat").exists():
        try:
            fields = (PROC / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()
        except OSError:
            return GONE
        return fields[19].decode() if len(fields) > 19 and fields[0] not in (b"Z", b"X") else GONE
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return GONE
    except OSError:  # it is another user's
        pass
    argv = ["ps", "-o", "stat=,lstart=", "-p", str(pid)]
    try:
        words = subprocess.run(  # noqa: S603 - a number
            argv,
            capture_output=True,
            text=True,
            check=False,
            timeout=PS_TIMEOUT_S,
            env=os.environ | {"LC_ALL": "C"},
        ).stdout.split()
    except (OSError, subprocess.TimeoutExpired):
        return UNTOLD
    if not words:
        return UNTOLD
    return GONE if words[0].startswith("Z") else "-".join(words[1:])
