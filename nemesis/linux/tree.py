"""Signals to a program and everything that it has started: a database is often more than one process.

Rules of this module
    1. Who is stopped cannot start anybody: to stop or end all, parents are stopped first, until nobody new is found.
    2. Whoever left the tree (a process whose parent has ended) is found only where the first process takes such in; the
       one of `nemesis.linux.programs` does.
    3. The tracer of `tracer/clock_skew.c` is no member: it must run to pause the others, and it ends with them.
"""

from __future__ import annotations

import contextlib
import os
import signal
from pathlib import Path

ROUNDS_MAX = 50
TRACER = "splitbrain-skew"
#: For a shell, where the processes are elsewhere: `tree PID` prints the numbers of all.
SHELL = (
    f"tree() {{ grep -qsx {TRACER} /proc/$1/comm && return; echo $1; "
    "for child in $(cat /proc/$1/task/*/children 2>/dev/null); do tree $child; done; }; "
    "signal() { [ $1 = 18 ] || kill -19 $(tree $2) 2>/dev/null; kill -$1 $(tree $2) 2>/dev/null || true; }"
)


def members(pid: int) -> list[int]:
    """The process and all below it, parents first."""
    found = [pid]
    for one in found:  # which grows meanwhile
        for thread in _threads(one):
            with contextlib.suppress(OSError):
                found += map(int, (thread / "children").read_text(encoding="ascii").split())
    return [one for one in found if not _is_tracer(one)]


def _is_tracer(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/comm").read_bytes().strip() == TRACER.encode()
    except OSError:
        return False


def _threads(pid: int) -> list[Path]:
    """None where the process is gone, be it at this moment."""
    try:
        return list(Path(f"/proc/{pid}/task").iterdir())
    except OSError:
        return []


def send(pid: int, number: signal.Signals) -> None:
    """A signal to all of them; nothing where they are gone."""
    if number != signal.SIGCONT:
        stopped: set[int] = set()
        for _ in range(ROUNDS_MAX):
            new = [one for one in members(pid) if one not in stopped]
            if not new:
                break
            for one in new:
                _send(one, signal.SIGSTOP)
            stopped.update(new)
    if number != signal.SIGSTOP:
        for one in reversed(members(pid)):
            _send(one, number)


def _send(pid: int, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)
