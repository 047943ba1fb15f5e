"""Detects whether a Maelstrom node that runs on real time is idle, and if so, whether it has a timer pending.

A node is *idle* when all threads of its process and of that process's descendants are blocked.

Linux shows whether each thread sleeps (``/proc/PID/task/TID/stat``), and in which system call with which arguments
(``syscall``). Writing to a pipe wakes its reader before the write returns, so a node that was just sent input is never
mistaken for idle. ``syscall`` alone is not enough: until another CPU picks up the woken thread, it still shows the call
in which the thread slept. So the state is read first, and takes precedence.

Threads are polled one after another, and one could wake another in between. So each thread's CPU time (``schedstat``)
is read before and after the poll; if none has changed, all were blocked at the same time. A shell waits while its
children do the work, so each poll ends with a check for new children.

A thread has a timer if it waits with a timeout shorter than `HOUSEKEEPING_S`. Longer timeouts belong to the periodic
work of runtimes, such as Go's garbage collector, and are ignored. So are some JVM threads, which are known by name.

Without this information (on another system, or without permission), `NodeProcess.state` treats a process as idle after
a short silence, and always as having a timer.
"""

from __future__ import annotations

import contextlib
import os
import platform
import struct
import time
from enum import Enum
from pathlib import Path

HOUSEKEEPING_S = 30.0
RESCAN_NS = 100_000_000  # the interval between full scans for threads and children
READ_BYTES = 256
CHILDREN_BYTES = 4096


class State(Enum):
    """The activity of a thread or a node."""

    BUSY = "busy"
    WAITS = "waits"  # blocked on input, without a timer
    TIMED = "timed"  # blocked with a timeout
    GONE = "gone"


# For each architecture, the blocking system calls by number: the index of the timeout argument, and its form:
#   ""       no timeout: read, readv, recvfrom, recvmsg, accept, accept4, wait4, waitid, pause, rt_sigsuspend
#   "ms"     milliseconds, or -1 for none: poll, epoll_wait, epoll_pwait
#   "at"     the address of a duration, or null for none: select, pselect6, ppoll, epoll_pwait2, rt_sigtimedwait
#   "futex"  like "at", but the time may be absolute: futex
# Any other call, such as nanosleep, counts as a wait with a timer.
_CALLS = {
    "x86_64": {
        0: (0, ""), 19: (0, ""), 45: (0, ""), 47: (0, ""), 43: (0, ""), 288: (0, ""), 61: (0, ""), 247: (0, ""),
        34: (0, ""), 130: (0, ""), 7: (2, "ms"), 232: (3, "ms"), 281: (3, "ms"), 23: (4, "at"), 270: (4, "at"),
        271: (2, "at"), 202: (3, "futex"), 441: (3, "at"), 128: (2, "at"),
    },
    "aarch64": {
        63: (0, ""), 65: (0, ""), 207: (0, ""), 212: (0, ""), 202: (0, ""), 242: (0, ""), 260: (0, ""), 95: (0, ""),
        133: (0, ""), 22: (3, "ms"), 72: (4, "at"), 73: (2, "at"), 98: (3, "futex"), 441: (3, "at"), 137: (2, "at"),
    },
}  # fmt: skip
_BLOCKING_CALLS = _CALLS.get(platform.machine(), {})
_FUTEX_BITSET = 9  # FUTEX_WAIT_BITSET, whose timeout is an absolute time
_FUTEX_REALTIME = 256
#: The JVM threads whose timers are ignored, by their names in /proc.
_HOUSEKEEPERS = ("VM Periodic Tas", "Monitor Deflati", "Common-Cleaner", "G1 Service", "G1 Main Marker")


def _open(path: str, opened: contextlib.ExitStack) -> int:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    opened.callback(os.close, descriptor)
    return descriptor


class _Thread:
    """A thread whose `/proc` files stay open, for fast polling. `mem` is the descriptor of its process's memory."""

    __slots__ = ("children", "is_child", "is_housekeeper", "mem", "path", "schedstat", "stat", "syscall")

    def __init__(self, path: str, mem: int, *, is_child: bool) -> None:
        self.path = path
        self.is_child = is_child
        with contextlib.ExitStack() as opened:
            self.syscall, self.schedstat, self.stat = (
                _open(f"{path}/{name}", opened) for name in ("syscall", "schedstat", "stat")
            )
            opened.pop_all()
        self.children: int | None = None
        with contextlib.suppress(OSError):  # some kernels are built without this file
            self.children = os.open(f"{path}/children", os.O_RDONLY | os.O_CLOEXEC)
        self.mem = mem
        self.is_housekeeper = Path(f"{path}/comm").read_text(errors="replace").strip() in _HOUSEKEEPERS

    def close(self) -> None:
        os.close(self.syscall)
        os.close(self.schedstat)
        os.close(self.stat)
        if self.children is not None:
            os.close(self.children)

    def child_pids(self) -> list[int]:
        """Return the pids of the thread's existing child processes."""
        return (
            [] if self.children is None else [*map(int, os.pread(self.children, CHILDREN_BYTES, 0).split())]
        )

    def state(self) -> State:
        """Return the thread's current activity."""
        if os.pread(self.stat, READ_BYTES, 0).rpartition(b") ")[2][:1] == b"R":  # it runs, or is about to
            return State.BUSY
        call_line = os.pread(self.syscall, READ_BYTES, 0)
        if call_line.startswith(b"-1"):  # outside a system call: it is exiting, or in a page fault
            return State.WAITS if self.is_child and self._is_dead() else State.BUSY
        if not call_line or call_line.startswith(b"running"):
            return State.BUSY
        if self.is_housekeeper:
            return State.WAITS
        fields = call_line.split()  # the number of the call, and then its arguments in hexadecimal
        timeout_index, timeout_form = _BLOCKING_CALLS.get(int(fields[0]), (0, "unknown"))
        if not timeout_form:  # the call takes no timeout
            return State.WAITS
        if timeout_form == "unknown":
            return State.TIMED
        timeout = int(fields[1 + timeout_index], 16)
        if timeout_form == "ms":
            ms = timeout & 0xFFFFFFFF  # a C int: from 1 << 31 on it is negative, which means no timeout
            return State.WAITS if ms >= 1 << 31 or ms > HOUSEKEEPING_S * 1000 else State.TIMED
        if timeout == 0:  # in the remaining forms it is a pointer, and null means no timeout
            return State.WAITS
        futex_operation = int(fields[2], 16)  # meaningless for other calls, where `_left_s` ignores it
        return (
            State.WAITS
            if self._left_s(timeout, futex_operation, timeout_form) > HOUSEKEEPING_S
            else State.TIMED
        )

    def _is_dead(self) -> bool:
        """Whether the thread is a zombie or has exited."""
        return Path(f"{self.path}/stat").read_text(errors="replace").rpartition(")")[2][1:2] in "ZX"

    def _left_s(self, address: int, operation: int, timeout_form: str) -> float:
        """Read a timeout from this address in the process, and return its length in seconds; 0 if unreadable."""
        try:
            seconds, nanoseconds = struct.unpack("qq", os.pread(self.mem, 16, address))
        except (OSError, struct.error):
            return 0.0
        if timeout_form == "futex" and operation & 0x7F == _FUTEX_BITSET:  # the higher bits are flags
            now = time.time() if operation & _FUTEX_REALTIME else time.monotonic()
            return float(seconds - now)
        return float(seconds + nanoseconds / 1e9)


class IdleMonitor:
    """The monitor of a process and its descendants. It works only if `is_available` is true."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._threads: dict[tuple[int, int], _Thread] = {}  # by pid and thread ID
        self._mems: dict[int, int] = {}  # by pid: the descriptor of /proc/PID/mem
        self._known_pids: frozenset[int] = frozenset()
        self._scanned_ns = 0
        self._last_busy: _Thread | None = None
        self.is_available = bool(_BLOCKING_CALLS) and self._try_scan()

    def _try_scan(self) -> bool:
        try:
            self._refresh()
        except PermissionError:
            self.close()
            return False
        return bool(self._threads)

    def close(self) -> None:
        """Close all files."""
        for thread in self._threads.values():
            thread.close()
        for mem in self._mems.values():
            os.close(mem)
        self._threads.clear()
        self._mems.clear()

    @property
    def threads(self) -> int:
        """The number of threads at the last scan."""
        return len(self._threads)

    def current_state(self) -> State:
        """Return the combined state of the process and its descendants; `BUSY` if in doubt."""
        if time.monotonic_ns() - self._scanned_ns > RESCAN_NS:
            self._refresh()
        threads = self._threads.values()
        if len(threads) == 1:
            state = self._combined_state()
            # No comparison of CPU times is needed: creating a second thread shows in the count of threads.
            return self._confirm(state) if state is not State.BUSY else state
        if self._last_busy is not None and self._busy(self._last_busy):
            return State.BUSY
        before = self._cpu_times()
        state = self._combined_state()
        if state is State.BUSY or before != self._cpu_times():
            return State.BUSY
        return self._confirm(state)

    @staticmethod
    def _busy(thread: _Thread) -> bool:
        """Whether a thread is still running. Checking the last busy one first usually avoids polling the others."""
        try:
            return thread.state() is State.BUSY
        except OSError:
            return False

    def _confirm(self, state: State) -> State:
        """Return the state, or `BUSY` if there are new threads or processes that the poll missed."""
        if self._count_threads() == len(self._threads) and self._knows_all_children():
            return state
        self._refresh()
        return State.BUSY

    def _knows_all_children(self) -> bool:
        try:
            return all(
                pid in self._known_pids for thread in self._threads.values() for pid in thread.child_pids()
            )
        except OSError:  # a thread has ended
            return False

    def _count_threads(self) -> int:
        count = 0
        for pid in self._mems:
            with contextlib.suppress(OSError):  # a directory has two links, plus one for each subdirectory
                count += os.stat(f"/proc/{pid}/task").st_nlink - 2  # noqa: PTH116 - a hot path
        return count

    def _combined_state(self) -> State:
        combined = State.WAITS
        for thread in self._threads.values():
            try:
                state = thread.state()
            except OSError:  # it has ended
                self._scanned_ns = 0  # forces a scan at the next poll
                return State.BUSY
            if state is State.BUSY:
                self._last_busy = thread
                return state
            if state is State.TIMED:
                combined = state
        return combined

    def _cpu_times(self) -> list[bytes]:
        times = []
        for thread in self._threads.values():
            with contextlib.suppress(OSError):
                times.append(os.pread(thread.schedstat, READ_BYTES, 0))
        return times

    def _refresh(self) -> None:
        """Scan for the threads of the process and all its descendants."""
        self._scanned_ns = time.monotonic_ns()
        live_threads: set[tuple[int, int]] = set()
        pids = [self._pid]
        for pid in pids:  # a breadth-first search: the loop appends the children that it finds
            try:
                tids = os.listdir(f"/proc/{pid}/task")  # noqa: PTH208 - a hot path
            except OSError:
                continue
            if pid not in self._mems:
                try:
                    self._mems[pid] = os.open(f"/proc/{pid}/mem", os.O_RDONLY | os.O_CLOEXEC)
                except (FileNotFoundError, ProcessLookupError):
                    continue
            for tid in tids:
                path = f"/proc/{pid}/task/{tid}"
                key = (pid, int(tid))
                live_threads.add(key)
                if key not in self._threads:
                    try:
                        self._threads[key] = _Thread(path, self._mems[pid], is_child=pid != self._pid)
                    except (FileNotFoundError, ProcessLookupError):
                        live_threads.discard(key)
                        continue
                with contextlib.suppress(OSError):
                    pids += self._threads[key].child_pids()
        for key in [key for key in self._threads if key not in live_threads]:
            self._threads.pop(key).close()
        self._known_pids = frozenset(pids)  # includes zombies, which have no threads to poll
        self._last_busy = None
        for pid in [pid for pid in self._mems if pid not in pids]:
            os.close(self._mems.pop(pid))
