"""Sends signals to a process and all its descendants, since a database is often more than one process.

1. A process could fork while the tree is scanned, and its child would miss the signal. A stopped process cannot fork.
   So the tree is first stopped, parents first, until a scan finds no new process.
2. An orphan is found only if the root process is a subreaper, as the one from `nemesis.linux.programs` is.
3. One descendant is left out: the ptrace helper that shifts the clocks of Go programs (`tracer/clock_skew.c`). The
   processes that it traces cannot pause unless it keeps running, and it exits by itself when they do.
4. A kill is over when all processes of the tree are gone (`Kill`). One that is still dying holds its ports and locks.
   Even a zombie keeps its process ID, so a restarted server that checks its PID file would refuse to start.
5. A process that exits by itself leaves its children behind. They are found by their session, or by a parent that
   adopts them, and killed before the next start (`kill_orphans`).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import sys
import threading
import time
from collections.abc import Collection
from pathlib import Path

ROUNDS_MAX = 50  # the most scans for new processes
POLL_S = 0.002
PR_SET_CHILD_SUBREAPER = 36
TRACER = "splitbrain-skew"  # the process name of that helper
#: This module as two shell functions, for other machines: `tree PID` prints the pids, and `signal NAME PID` signals
#: them. It takes a name, such as KILL or SIGSTOP, because macOS gives SIGCONT the number of Linux's SIGSTOP.
SHELL = (
    f"tree() {{ grep -qsx {TRACER} /proc/$1/comm && return; echo $1; "
    "for child in $(cat /proc/$1/task/*/children 2>/dev/null); do tree $child; done; }; "
    "signal() { [ ${1#SIG} = CONT ] || kill -STOP $(tree $2) 2>/dev/null; "
    "kill -${1#SIG} $(tree $2) 2>/dev/null || true; }"
)
#: Likewise `in_session LEADER`, without the leader, and `kill_orphans PID...`, which needs `SHELL` and waits for at
#: most 2 s.
ORPHANS_SHELL = (
    'in_session() { grep -lsE "[)] . [0-9]+ [0-9]+ $1 " /proc/[0-9]*/stat | cut -d/ -f3 | grep -vx $1; }; '
    'kill_orphans() { dying=; for pid; do dying="$dying $(tree $pid)"; signal KILL $pid; done; '
    "for round in $(seq 200); do remaining=; "
    "for pid in $dying; do [ ! -e /proc/$pid ] || remaining=$pid; done; "
    '[ -n "$remaining" ] || break; sleep 0.01; done; }'
)


def members(pid: int) -> list[int]:
    """Return a process and all its descendants, parents first."""
    return [member for member in _with_descendants(pid) if not _is_tracer(member)]


def _with_descendants(pid: int) -> list[int]:
    pids = [pid]
    for member in pids:  # breadth-first: the list grows during the loop
        for thread in _threads(member):
            with contextlib.suppress(OSError):
                pids += map(int, (thread / "children").read_text(encoding="ascii").split())
    return pids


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


class Kill:
    """Sends SIGKILL to a child of this process and to its descendants. Wait for that child, and then call `finish`.

    The descendants become orphans. Process 1 may take seconds to reap those, and in a container it may never do so. So
    this process adopts orphans while any kill is unfinished, and reaps them itself.
    """

    _lock = threading.Lock()
    _unfinished = 0

    def __init__(self, pid: int) -> None:
        self._count_unfinished(+1)
        send(pid, signal.SIGSTOP)  # so that the list is complete
        self._descendants = _with_descendants(pid)[1:]
        send(pid, signal.SIGKILL)

    def finish(self, timeout_s: float) -> bool:
        """Wait for the descendants, and return whether all are gone. Call it once."""
        deadline_s = time.monotonic() + timeout_s
        try:
            while remaining := [pid for pid in self._descendants if not _reap(pid)]:
                if time.monotonic() > deadline_s:
                    return False
                self._descendants = remaining
                time.sleep(POLL_S)
            return True
        finally:
            self._count_unfinished(-1)

    @staticmethod
    def _count_unfinished(change: int) -> None:
        with Kill._lock:
            Kill._unfinished += change
            if sys.platform == "linux":
                ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, int(Kill._unfinished > 0))


def _reap(pid: int) -> bool:
    """Reap a process if it is our zombie; return whether it is gone."""
    with contextlib.suppress(ChildProcessError):  # its parent is still dying, or has reaped it
        os.waitpid(pid, os.WNOHANG)
    return not exists(pid)


def in_session(leader: int) -> list[int]:
    """Return the processes in the session of a process. They stay in it when that has exited."""
    pids = []
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.getsid(int(entry.name)) == leader:
                pids.append(int(entry.name))
    return pids


def kill_orphans(leader: int, orphans: Collection[int], timeout_s: float) -> None:
    """Kill what a process has left in its session, and give process 1 this long to reap it.

    `orphans` is the result of `in_session` at its exit. An ID may have been reused since, but not in that session.
    """
    dying = []
    for pid in set(orphans).intersection(in_session(leader)):
        dying += members(pid)
        send(pid, signal.SIGKILL)
    deadline_s = time.monotonic() + timeout_s
    while not all(map(_reap, dying)) and time.monotonic() < deadline_s:
        time.sleep(POLL_S)


def exists(pid: int) -> bool:
    """Return whether a process exists, if only as a zombie."""
    return Path(f"/proc/{pid}").exists()
