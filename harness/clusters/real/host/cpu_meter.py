"""Measures how long a group of processes of this machine used a CPU, and how long it waited for one.

Linux has both figures for each thread in `/proc/PID/task/TID/schedstat`, in nanoseconds. A wait for the quota of a
control group counts too. A thread that sleeps, is stopped or is frozen does not wait.

Rules
    1. CPU times add up, also those of threads and children that have exited. Waits do not: fifty threads that each
       wait for 20 ms may well do so at the same time. So the wait of a group is the longest of any one thread.
    2. The kernel counts a wait only when it ends. A thread that was runnable at two readings, and did not run between
       them, has waited for all that time. That part is not counted again.
    3. Only the active threads of the highest priority count as waiting. A server that answers at once is not starved
       because it has given a background thread a high `nice` value.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.store.cpu_usage import CpuUsage

PROC = Path("/proc")
ACTIVE_S = 3.0  # a thread is active for so long after it has run or waited
SCHED_IDLE, IDLE_NICE = 5, 20  # that policy ranks below every nice value
# Positions in a file `stat`, after the name of the program; see proc_pid_stat(5).
_STATE, _NICE, _POLICY = 0, 16, 38
_OWN_TICKS, _TICKS_WITH_CHILDREN = slice(11, 13), slice(11, 15)


class _Reading(NamedTuple):
    """The counters of one thread since its start, and its present state."""

    used_s: float = 0.0
    waited_s: float = 0.0
    is_runnable: bool = False
    nice: int = 0


@dataclass(slots=True)
class _Thread:
    """A thread at the last reading. `counted_s` is the part of its wait that has been reported."""

    reading: _Reading
    counted_s: float = 0.0
    active_until_s: float = 0.0


def is_available() -> bool:
    """Whether this kernel counts waits. One that does not lacks the file, or has zeros in it."""
    try:
        return int((PROC / "thread-self" / "schedstat").read_bytes().split()[2]) > 0
    except (OSError, IndexError):
        return False


class CpuMeter:
    """The meter of one group. With `counts_children`, the children that its processes have reaped belong to it."""

    def __init__(self, *, counts_children: bool = True) -> None:
        self._ticks = _TICKS_WITH_CHILDREN if counts_children else _OWN_TICKS
        self._threads: dict[str, _Thread] = {}  # by ID
        self._total_s = 0.0
        self._read_s: float | None = None

    def read(self, pids: Iterable[int], now_s: float) -> CpuUsage:
        """Return the usage since the last call; nothing at the first. `pids` are the group's present processes."""
        total_s, readings = self._read_processes(pids)
        earlier_total_s, self._total_s = self._total_s, total_s
        earlier_s, self._read_s = self._read_s, now_s
        if earlier_s is None:
            self._threads = {tid: _Thread(reading, reading.waited_s) for tid, reading in readings.items()}
            return CpuUsage()

        interval_s, used_s = now_s - earlier_s, 0.0
        waits_by_nice: dict[int, float] = {}
        self._threads = {tid: self._threads.get(tid) or _Thread(_Reading()) for tid in readings}
        for tid, reading in readings.items():
            thread = self._threads[tid]
            ran_s = max(0.0, reading.used_s - thread.reading.used_s)
            if thread.reading.is_runnable and reading.is_runnable and not ran_s:  # rule 2
                waited_s = interval_s
            else:
                waited_s = min(interval_s, max(0.0, reading.waited_s - thread.counted_s))
            thread.reading = reading
            thread.counted_s += waited_s
            used_s += ran_s
            if ran_s or waited_s:
                thread.active_until_s = now_s + ACTIVE_S
            if now_s < thread.active_until_s:
                waits_by_nice[reading.nice] = max(waited_s, waits_by_nice.get(reading.nice, 0.0))

        # The threads lack those that have exited, and the total falls if a process is reaped outside the group.
        used_s = max(used_s, total_s - earlier_total_s)
        return CpuUsage(used_s, waits_by_nice[min(waits_by_nice)] if waits_by_nice else 0.0)

    def _read_processes(self, pids: Iterable[int]) -> tuple[float, dict[str, _Reading]]:
        """Return the CPU time of the processes since their starts, and a reading of each of their threads."""
        ticks, readings = 0, {}
        for pid in pids:
            try:
                ticks += sum(map(int, _stat(f"{PROC}/{pid}")[self._ticks]))
                tids = os.listdir(f"{PROC}/{pid}/task")  # noqa: PTH208 - `Path` doubles the cost of a reading
            except OSError:  # it has exited
                continue
            for tid in tids:
                if (reading := _read_thread(f"{PROC}/{pid}/task/{tid}")) is not None:
                    readings[tid] = reading
        return ticks / os.sysconf("SC_CLK_TCK"), readings


def _read_thread(directory: str) -> _Reading | None:
    """Return None if the thread has exited."""
    try:
        stat = _stat(directory)
        used_ns, waited_ns, _ = _content(f"{directory}/schedstat").split()
        nice = IDLE_NICE if int(stat[_POLICY]) == SCHED_IDLE else int(stat[_NICE])
    except (OSError, IndexError, ValueError):
        return None
    return _Reading(int(used_ns) / 1e9, int(waited_ns) / 1e9, stat[_STATE] == b"R", nice)


def _stat(directory: str) -> list[bytes]:
    return _content(f"{directory}/stat").rpartition(b")")[2].split()


def _content(file: str) -> bytes:
    descriptor = os.open(file, os.O_RDONLY)
    try:
        return os.read(descriptor, 4096)
    finally:
        os.close(descriptor)
