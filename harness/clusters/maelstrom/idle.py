"""Is a node idle? Whether all threads of a process and of its children are blocked, and whether one has a time-out.

Theory of operation
    Linux tells of each thread whether it sleeps (``/proc/PID/task/TID/stat``), and in which system call, with the
    arguments (``syscall``). Writing to a pipe wakes its reader before the write returns, so a node that was just sent
    something is never taken for idle. ``syscall`` alone would not do: while another processor is yet to take the woken
    thread on, it still names the call in which the thread slept. So the state is read first, and counts.

    Threads are looked at one after the other, and one could wake another behind our back. So the time that each has
    run (``schedstat``) is read before and after: if none has changed, all were blocked at once in between. A shell
    waits while programs that it called do the work, so each look ends with the question whether there are new children.

    A thread that waits with a time-out shorter than `HOUSEKEEPING_S` has a timer. Longer ones are of run-time systems
    that look after themselves now and then (the garbage collector of Go, each minute), as are some threads of the Java
    machine, known by name.

    Where Linux does not tell (another system, no permission), a node counts as idle when it wrote nothing for a while,
    and always as one with a timer.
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
FAMILY_NS = 100_000_000  # children are looked for this often
READ_BYTES = 256
CHILDREN_BYTES = 4096


class State(Enum):
    """What a node does."""

    BUSY = "busy"
    WAITS = "waits"  # for input alone
    TIMED = "timed"  # until something comes, or its time is over
    GONE = "gone"


# By machine: the calls that wait, with the place of their time-out and its kind: "" for none at all, "ms" for
# milliseconds of which -1 is for ever, "at" for a pointer that is null for ever.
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
_KNOWN = _CALLS.get(platform.machine(), {})
_FUTEX_BITSET = 9  # its time-out is a moment and no duration
_FUTEX_REALTIME = 256
_HOUSEKEEPERS = ("VM Periodic Tas", "Monitor Deflati", "Common-Cleaner", "G1 Service", "G1 Main Marker")


def _open(path: str, opened: contextlib.ExitStack) -> int:
    number = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    opened.callback(os.close, number)
    return number


class _Thread:
    """One thread, through files that stay open."""

    __slots__ = ("call", "children", "is_child", "keeps_house", "mem", "place", "ran", "stat")

    def __init__(self, place: str, mem: int, *, is_child: bool) -> None:
        self.place = place
        self.is_child = is_child
        with contextlib.ExitStack() as opened:
            self.call, self.ran, self.stat = (
                _open(f"{place}/{name}", opened) for name in ("syscall", "schedstat", "stat")
            )
            opened.pop_all()
        self.children: int | None = None
        with contextlib.suppress(OSError):  # a kernel may be built without
            self.children = os.open(f"{place}/children", os.O_RDONLY | os.O_CLOEXEC)
        self.mem = mem
        self.keeps_house = Path(f"{place}/comm").read_text(errors="replace").strip() in _HOUSEKEEPERS

    def close(self) -> None:
        os.close(self.call)
        os.close(self.ran)
        os.close(self.stat)
        if self.children is not None:
            os.close(self.children)

    def begot(self) -> list[int]:
        """The processes that it began and that are there still."""
        return (
            [] if self.children is None else [*map(int, os.pread(self.children, CHILDREN_BYTES, 0).split())]
        )

    def state(self) -> State:  # noqa: PLR0911 - one for each way to wait
        """What it does at this moment."""
        if os.pread(self.stat, READ_BYTES, 0).rpartition(b") ")[2][:1] == b"R":  # it runs, or is about to
            return State.BUSY
        said = os.pread(self.call, READ_BYTES, 0)
        if said.startswith(b"-1"):  # it ends, or waits for memory
            return State.WAITS if self.is_child and self._is_dead() else State.BUSY
        if not said or said.startswith(b"running"):
            return State.BUSY
        if self.keeps_house:
            return State.WAITS
        words = said.split()
        place, kind = _KNOWN.get(int(words[0]), (0, "unknown"))
        if not kind:
            return State.WAITS
        if kind == "unknown":
            return State.TIMED
        given = int(words[1 + place], 16)
        if kind == "ms":
            ms = given & 0xFFFFFFFF
            return State.WAITS if ms >= 1 << 31 or ms > HOUSEKEEPING_S * 1000 else State.TIMED
        if given == 0:
            return State.WAITS
        return State.WAITS if self._left_s(given, int(words[2], 16), kind) > HOUSEKEEPING_S else State.TIMED

    def _is_dead(self) -> bool:
        """Whether it is over, and its parent has not asked how."""
        return Path(f"{self.place}/stat").read_text(errors="replace").rpartition(")")[2][1:2] in "ZX"

    def _left_s(self, at: int, operation: int, kind: str) -> float:
        """How long a time-out is that lies in the memory of the process."""
        try:
            seconds, nanoseconds = struct.unpack("qq", os.pread(self.mem, 16, at))
        except (OSError, struct.error):
            return 0.0
        if kind == "futex" and operation & 0x7F == _FUTEX_BITSET:
            now = time.time() if operation & _FUTEX_REALTIME else time.monotonic()
            return float(seconds - now)
        return float(seconds + nanoseconds / 1e9)


class Watch:
    """Looks at a process and its children."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._threads: dict[tuple[int, int], _Thread] = {}
        self._mems: dict[int, int] = {}
        self._family: frozenset[int] = frozenset()
        self._looked_ns = 0
        self._busiest: _Thread | None = None
        self.can_look = bool(_KNOWN) and self._can()

    def _can(self) -> bool:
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
        """How many threads there were when they were last counted."""
        return len(self._threads)

    def look(self) -> State:
        """What the whole family does now; `BUSY` also where that is not certain."""
        if time.monotonic_ns() - self._looked_ns > FAMILY_NS:
            self._refresh()
        threads = self._threads.values()
        if len(threads) == 1:
            state = self._state()
            # A thread more would show: whoever begins one was running.
            return self._again(state) if state is not State.BUSY else state
        if self._busiest is not None and self._busy(self._busiest):
            return State.BUSY
        before = self._ran()
        state = self._state()
        if state is State.BUSY or before != self._ran():
            return State.BUSY
        return self._again(state)

    @staticmethod
    def _busy(thread: _Thread) -> bool:
        """Whether the thread that ran last still does: mostly that is all there is to know."""
        try:
            return thread.state() is State.BUSY
        except OSError:
            return False

    def _again(self, state: State) -> State:
        """The state, unless there are threads or processes that were not looked at."""
        if self._count() == len(self._threads) and self._knows_all():
            return state
        self._refresh()
        return State.BUSY

    def _knows_all(self) -> bool:
        try:
            return all(pid in self._family for thread in self._threads.values() for pid in thread.begot())
        except OSError:  # a thread has ended
            return False

    def _count(self) -> int:
        found = 0
        for pid in self._mems:
            with contextlib.suppress(OSError):
                found += os.stat(f"/proc/{pid}/task").st_nlink - 2  # noqa: PTH116 - after each message
        return found

    def _state(self) -> State:
        found = State.WAITS
        for thread in self._threads.values():
            try:
                state = thread.state()
            except OSError:  # it has ended
                self._looked_ns = 0
                return State.BUSY
            if state is State.BUSY:
                self._busiest = thread
                return state
            if state is State.TIMED:
                found = state
        return found

    def _ran(self) -> list[bytes]:
        found = []
        for thread in self._threads.values():
            with contextlib.suppress(OSError):
                found.append(os.pread(thread.ran, READ_BYTES, 0))
        return found

    def _refresh(self) -> None:
        """Find the threads of the process, of its children, and of theirs."""
        self._looked_ns = time.monotonic_ns()
        found: set[tuple[int, int]] = set()
        pids = [self._pid]
        for pid in pids:
            try:
                tids = os.listdir(f"/proc/{pid}/task")  # noqa: PTH208 - likewise
            except OSError:
                continue
            if pid not in self._mems:
                try:
                    self._mems[pid] = os.open(f"/proc/{pid}/mem", os.O_RDONLY | os.O_CLOEXEC)
                except (FileNotFoundError, ProcessLookupError):
                    continue
            for tid in tids:
                place = f"/proc/{pid}/task/{tid}"
                key = (pid, int(tid))
                found.add(key)
                if key not in self._threads:
                    try:
                        self._threads[key] = _Thread(place, self._mems[pid], is_child=pid != self._pid)
                    except (FileNotFoundError, ProcessLookupError):
                        found.discard(key)
                        continue
                with contextlib.suppress(OSError):
                    pids += self._threads[key].begot()
        for key in [key for key in self._threads if key not in found]:
            self._threads.pop(key).close()
        self._family = frozenset(pids)  # also those that are dead, and have no threads to look at
        self._busiest = None
        for pid in [pid for pid in self._mems if pid not in pids]:
            os.close(self._mems.pop(pid))
