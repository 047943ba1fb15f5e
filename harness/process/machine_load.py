"""How much CPU and memory this machine has for us, and how much of it is in use. Only Linux tells.

The use is that of the whole machine, since containers are not our children. So other programs count too. The limits of
a control group are read at the root of its tree, where a container sees its own.
"""

from __future__ import annotations

import math
import os
import time
from pathlib import Path
from typing import NamedTuple

PROC, CGROUP = Path("/proc"), Path("/sys/fs/cgroup")


class Load(NamedTuple):
    """One sample.

    Attributes:
        busy_s: the CPU time of all cores since the machine started, with what a hypervisor took away.
        waiting_s: the time in which a core had nothing to do but to wait for a disk.
        free_bytes: the memory that can still be used.
    """

    at_s: float
    busy_s: float
    waiting_s: float
    free_bytes: float


def sample() -> Load | None:
    """Return the present load; None if this system does not report it."""
    ticks = _numbers(PROC / "stat", "cpu ")[:8]
    available_kb = _numbers(PROC / "meminfo", "MemAvailable:")
    if len(ticks) < 8 or not available_kb:
        return None
    idle, waiting, per_s = ticks[3], ticks[4], os.sysconf("SC_CLK_TCK")
    free_bytes = 1024 * available_kb[0]
    for limit, use in (
        ("memory.max", "memory.current"),
        ("memory/memory.limit_in_bytes", "memory/memory.usage_in_bytes"),
    ):
        for limit_bytes, used_bytes in zip(_numbers(CGROUP / limit), _numbers(CGROUP / use), strict=False):
            free_bytes = min(free_bytes, limit_bytes - used_bytes)
    return Load(time.monotonic(), (sum(ticks) - idle - waiting) / per_s, waiting / per_s, free_bytes)


def cores() -> float:
    """Return how many cores we may use, within a container's quota. Call it only if `sample` works."""
    quota = _numbers(CGROUP / "cpu.max") or [
        *_numbers(CGROUP / "cpu/cpu.cfs_quota_us"),
        *_numbers(CGROUP / "cpu/cpu.cfs_period_us"),
    ]
    return min(len(os.sched_getaffinity(0)), quota[0] / quota[1] if len(quota) == 2 else math.inf)


def _numbers(file: Path, prefix: str = "") -> list[int]:
    """Return the whole numbers on the first line with this prefix. "max" and -1, which mean no limit, are none."""
    try:
        lines = file.read_text(encoding="ascii").splitlines()
    except OSError:
        return []
    line = next((line for line in lines if line.startswith(prefix)), "")
    return [int(word) for word in line.split() if word.isdecimal()]
