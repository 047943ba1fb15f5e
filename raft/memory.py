"""The memory available to a server, and the quota (`state_bytes_max`) that keeps its keys and values within it."""

from __future__ import annotations

import contextlib
import ctypes
import os
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from splitbrain.raft import logs
from splitbrain.raft.node import DEFAULTS
from splitbrain.raft.settings import Settings

if sys.platform != "win32":  # there, the server only reports that it cannot run
    import resource

# Beside the state, a server holds two snapshots, a log of the same size, the events for watches, and buffers.
MEMORY_PER_STATE_BYTE = 12
_CGROUPS = Path("/sys/fs/cgroup")
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8  # of glibc's malloc.h


def tune_allocator() -> None:
    """Make glibc return large blocks when they are freed, and reserve no arena for the disk's thread.

    Otherwise values of some megabytes fragment the heap, and the arena takes 128 MiB of address space.
    """
    if sys.platform == "linux" and (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        for parameter, value in (
            (_M_MMAP_THRESHOLD, 1 << 20),
            (_M_TRIM_THRESHOLD, 16 << 20),
            (_M_ARENA_MAX, 1),
        ):
            mallopt(parameter, value)


def with_quota_for_this_process(settings: Settings) -> Settings:
    """Lower the default `state_bytes_max` to what the memory of this process can hold; any other value stays."""
    quota_bytes = min(_memory_limits_bytes()) // MEMORY_PER_STATE_BYTE
    is_default = settings.options.state_bytes_max == DEFAULTS.state_bytes_max
    if not is_default or quota_bytes >= DEFAULTS.state_bytes_max:
        return settings
    logs.event("quota lowered to fit the memory", state_bytes_max=quota_bytes)
    return replace(settings, options=replace(settings.options, state_bytes_max=quota_bytes))


def _memory_limits_bytes() -> Iterator[int]:
    """Yield each limit on this process's memory: the physical memory, resource limits, and cgroup limits."""
    yield os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA):
        if (soft := resource.getrlimit(kind)[0]) != resource.RLIM_INFINITY:
            yield soft
    files = [_CGROUPS / "memory.max", _CGROUPS / "memory" / "memory.limit_in_bytes"]
    with contextlib.suppress(OSError):
        # With cgroup v2, the line "0::/path" names this process's own group.
        cgroup = Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
        files.append(_CGROUPS / cgroup / "memory.max")
    for file in files:
        with contextlib.suppress(OSError, ValueError):  # absent, or "max"
            yield int(file.read_text())
