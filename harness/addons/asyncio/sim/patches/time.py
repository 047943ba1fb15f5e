"""Patches of `time` and `datetime`: the clocks are those of the current simulated host, and local time is UTC.

During a run, each replacement is called with the world (the running simulation) followed by the original arguments.
`Active.world` is that world, or None between runs.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import os
import sys
import time
from collections.abc import Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.sim.patches.base import (
    Active,
    Patch,
    PatchedWorld,
    function_patch,
    simulated_only,
)
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.clock import EPOCH_S
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

_real_gmtime, _real_asctime, _real_strftime, _real_time, _real_sleep = (
    time.gmtime,
    time.asctime,
    time.strftime,
    time.time,
    time.sleep,
)
# Windows has no `tzset`; `bool()` serves as a function that does nothing.
_tzset = getattr(time, "tzset", bool)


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
    yield function_patch(
        time, "ctime", lambda world, seconds=None: _real_asctime(_struct_time(world, seconds))
    )
    yield function_patch(time, "asctime", lambda world, at=None: _real_asctime(_or_now(world, at)))
    yield function_patch(
        time, "strftime", lambda world, text, at=None: _real_strftime(text, _or_now(world, at))
    )
    yield simulated_only(time, "tzset", lambda _world: None)  # the zone stays UTC
    yield simulated_only(time, "sleep", _sleep)


def preparing_functions() -> Iterator[Patch]:
    """Yield the patches for code that runs before the simulation starts, such as pytest fixtures.

    There `sleep` takes real time as well as virtual time, because the code may be waiting for a real server.
    """
    yield from (patch for patch in functions() if patch.name != "sleep")
    yield function_patch(time, "sleep", _sleep_real_and_virtual)


@contextlib.contextmanager
def dates() -> Iterator[None]:
    """Patch the time zone and the methods of `datetime` that read the clock in C."""
    # The classes get new methods, and the old ones are redirected, since a program may have kept a reference to them.
    redirections = _date_redirections()
    originals = [
        (cls, cpython.patch_builtin_type(cls, {name: classmethod(method)}))
        for cls, name, method in _DATE_METHODS
    ]
    for redirection in redirections:
        redirection.switch(is_on=True)
    zone = _set_zone("UTC")
    try:
        yield
    finally:
        for redirection in redirections:
            redirection.switch(is_on=False)
        for cls, old in originals:
            cpython.patch_builtin_type(cls, old)
        _set_zone(zone)


def _now(cls: type[dt.datetime], tz: dt.tzinfo | None = None) -> dt.datetime:
    moment = cls.fromtimestamp(_active_wall_s("now"), tz or dt.UTC)
    return moment if tz is not None else moment.replace(tzinfo=None)


def _today(cls: type[dt.date]) -> dt.date:
    return cls.fromtimestamp(_active_wall_s("today"))


def _active_wall_s(name: str) -> float:
    """Return the wall clock of the active world, or the real one, and report the call `name` to `Active.on_call`."""
    if Active.on_call is not None:
        Active.on_call(name)
    return _real_time() if Active.world is None else _wall_s(Active.world)


_DATE_METHODS: list[tuple[type, str, Any]] = [(dt.datetime, "now", _now), (dt.datetime, "utcnow", _now)]
if sys.version_info >= (3, 15):  # earlier, it calls `time.time`
    _DATE_METHODS.append((dt.date, "today", _today))


@functools.cache
def _date_redirections() -> list[cpython.ClassMethodRedirection]:
    """Return the redirections for methods that were taken before the run, as in `default_factory=datetime.now`."""
    return [cpython.ClassMethodRedirection(getattr(cls, name), method) for cls, name, method in _DATE_METHODS]


def _wall_s(world: PatchedWorld) -> float:
    return EPOCH_S + world.read_clock().wall_us() / 1e6


def _clock_ns(world: PatchedWorld, clock: int) -> int:
    host_clock = world.read_clock()
    return host_clock.unix_ns() if clock == time.CLOCK_REALTIME else host_clock.mono_us() * 1000


def _struct_time(world: PatchedWorld, seconds: float | None = None) -> time.struct_time:
    return _real_gmtime(_wall_s(world) if seconds is None else seconds)


def _or_now(world: PatchedWorld, at: time.struct_time | None) -> time.struct_time:
    return _struct_time(world) if at is None else at


def _set_zone(zone: str | None) -> str | None:
    """Set the time zone of the C library, and return the previous one."""
    previous = os.environ.get("TZ")
    if zone != previous:
        if zone is None:
            del os.environ["TZ"]
        else:
            os.environ["TZ"] = zone
        _tzset()
    return previous


def _sleep_real_and_virtual(world: PatchedWorld, seconds: float) -> None:
    _real_sleep(seconds)
    world.loop.now_us += round(seconds * 1e6)


def _sleep(world: PatchedWorld, seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    if not world.threads.sleep(seconds):  # False in an event loop, where the caller cannot block
        raise NotSimulated(
            f"time.sleep({seconds:g}) in the event loop would block the whole program; use await "
            f"asyncio.sleep({seconds:g}), or sleep in a thread"
        )
