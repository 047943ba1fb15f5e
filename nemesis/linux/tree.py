"""Sends signals to a process and all its descendants, since a database is often more than one process.

1. A process could fork while the tree is scanned, and its child would miss the signal. A stopped process cannot fork.
   So the tree is first stopped, parents first, until a scan finds no new process.
2. An orphan is found only if the root process is a subreaper, as the one from `nemesis.linux.programs` is.
3. One descendant is left out: the ptrace helper that shifts the clocks of Go programs (`tracer/clock_skew.c`). The
   processes that it traces cannot pause unless it keeps running, and it exits by itself when they do.
"""

from __future__ import annotations

import contextlib
import os
import signal
from pathlib import Path

ROUNDS_MAX = 50  # the most scans for new processes
TRACER = "splitbrain-skew"  # the process name of that helper
#: This module as two shell functions, for other machines: `tree PID` prints the pids, and `signal NAME PID` signals
#: them. It takes a name, such as KILL or SIGSTOP, because macOS gives SIGCONT the number of Linux's SIGSTOP.
SHELL = (
    f"tree() {{ grep -qsx {TRACER} /proc/$1/comm && return; echo $1; "
    "for child in $(cat /proc/$1/task/*/children 2>/dev/null); do tree $child; done; }; "
    "signal() { [ ${1#SIG} = CONT ] || kill -STOP $(tree $2) 2>/dev/null; "
    "kill -${1#SIG} $(tree $2) 2>/dev/null || true; }"
)


def members(pid: int) -> list[int]:
    """Return a process and all its descendants, parents first."""
    pids = [pid]
    for member in pids:  # breadth-first: the list grows during the loop
        for thread in _threads(member):
            with contextlib.suppress(OSError):
                pids += map(int, (thread / "children").read_text(encoding="ascii").split())
    return [member for member in pids if not _is_tracer(member)]


def _is_tracer(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/comm").read_bytes().strip() == TRACER.encode()
    except OSError:
        return False


def _threads(pid: int) -> list[Path]:
    """Return the `/proc` directories of a process's threads; none if it has exited."""
    try:
        return list(Path(f"/proc/{pid}/task").iterdir())
    except OSError:
        return []


def send(pid: int, number: signal.Signals) -> None:
    """Send a signal to a process and its descendants, ignoring any that have exited."""
    if number != signal.SIGCONT:  # first stop the whole tree (rule 1)
        stopped: set[int] = set()
        for _ in range(ROUNDS_MAX):
            new = [member for member in members(pid) if member not in stopped]
            if not new:
                break
            for member in new:
                _send(member, signal.SIGSTOP)
            stopped.update(new)
    if number != signal.SIGSTOP:  # then send the signal itself, children first
        for member in reversed(members(pid)):
            _send(member, number)


def _send(pid: int, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)
