"""Patches of `time` and `datetime`: the clocks are those of the current host, and local time is UTC."""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import sys
import time
from collections.abc import Iterator
from typing import Any

from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.clock import EPOCH_S
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.patches.base import Patch, PatchedWorld, function_patch, simulated_only

_gmtime, _asctime, _strftime = time.gmtime, time.asctime, time.strftime


def functions() -> Iterator[Patch]:
    """Yield the patches of functions."""
    for name in ("monotonic", "perf_counter", "process_time", "thread_time"):
        yield function_patch(time, name, lambda world: world.read_clock().mono_us() / 1e6)
        yield function_patch(time, f"{name}_ns", lambda world: world.read_clock().mono_us() * 1000)
    yield function_patch(time, "time", _wall_s)
    yield function_patch(time, "time_ns", lambda world: world.read_clock().unix_ns())
    if hasattr(time, "clock_gettime"):
        yield function_patch(time, "clock_gettime", lambda world, clock: _clock_ns(world, clock) / 1e9)
        yield function_patch(time, "clock_gettime_ns", _clock_ns)
    for name in ("gmtime", "localtime"):
        yield function_patch(time, name, _struct_time)
    yield function_patch(time, "ctime", lambda world, seconds=None: _asctime(_struct_time(world, seconds)))
    yield function_patch(time, "asctime", lambda world, at=None: _asctime(_or_now(world, at)))
    yield function_patch(time, "strftime", lambda world, text, at=None: _strftime(text, _or_now(world, at)))
    yield simulated_only(time, "sleep", _sleep)


@contextlib.contextmanager
def dates(world: PatchedWorld) -> Iterator[None]:
    """Patch the time zone and the methods of `datetime` that read the clock in C."""

    def now(cls: type[dt.datetime], tz: dt.tzinfo | None = None) -> dt.datetime:
        at = cls.fromtimestamp(_wall_s(world), tz or dt.UTC)
        return at if tz is not None else at.replace(tzinfo=None)

    methods: dict[type, dict[str, Any]] = {dt.datetime: dict.fromkeys(("now", "utcnow"), classmethod(now))}
    if sys.version_info >= (3, 15):  # earlier, it calls `time.time`
        methods[dt.date] = {"today": classmethod(lambda cls: cls.fromtimestamp(_wall_s(world)))}
    originals = {cls: cpython.patch_builtin_type(cls, new) for cls, new in methods.items()}
    zone = _set_zone("UTC")
    try:
        yield
    finally:
        for cls, old in originals.items():
            cpython.patch_builtin_type(cls, old)
        _set_zone(zone)


def _wall_s(world: PatchedWorld) -> float:
    return EPOCH_S + world.read_clock().wall_us() / 1e6


def _clock_ns(world: PatchedWorld, clock: int) -> int:
    host_clock = world.read_clock()
    return host_clock.unix_ns() if clock == time.CLOCK_REALTIME else host_clock.mono_us() * 1000


def _struct_time(world: PatchedWorld, seconds: float | None = None) -> time.struct_time:
    return _gmtime(_wall_s(world) if seconds is None else seconds)


def _or_now(world: PatchedWorld, at: time.struct_time | None) -> time.struct_time:
    return _struct_time(world) if at is None else at


def _set_zone(zone: str | None) -> str | None:
    """Set the time zone of the C library, and return the previous one."""
    before = os.environ.get("TZ")
    if zone != before:
        if zone is None:
            del os.environ["TZ"]
        else:
            os.environ["TZ"] = zone
        time.tzset()
    return before


def _sleep(world: PatchedWorld, seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    if not world.threads.sleep(seconds):
        raise NotSimulated(
            f"time.sleep({seconds:g}) in the event loop would block the whole program; use await "
            f"asyncio.sleep({seconds:g}), or sleep in a thread"
        )
