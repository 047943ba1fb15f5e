"""Patches of the functions with which a program inspects its machine, its terminal and its own process.

The results are fixed or come from the simulated host, so that they are the same in every run. During a run, each
replacement is called with the world (the running simulation) followed by the original arguments.
"""

from __future__ import annotations

import errno
import os
import platform
import sys
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

from splitbrain.harness.addons.asyncio.sim.net.sockets import descriptor_of
from splitbrain.harness.addons.asyncio.sim.patches.base import (
    Active,
    Patch,
    PatchedWorld,
    current_files,
    simulated_only,
)
from splitbrain.harness.addons.asyncio.sim.process import threads
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

if sys.platform != "win32":
    import fcntl
    import resource

INIT_PID = 1


def functions() -> Iterator[Patch]:
    """Yield the patches of functions."""
    real_uname = os.uname()
    replacements: dict[str, Callable[..., Any]] = {
        "uname": lambda world: os.uname_result((real_uname[0], world.current().host.name, *real_uname[2:])),
        "times": lambda world: os.times_result((_uptime_s(world), 0.0, 0.0, 0.0, _uptime_s(world))),
        "getloadavg": lambda _world: (0.0, 0.0, 0.0),
        "getppid": lambda _world: INIT_PID,
        "get_terminal_size": _no_terminal,
        "ttyname": _no_terminal,
        "device_encoding": lambda _world, _fd: None,
    }
    # Each process leads its own group and session.
    replacements |= dict.fromkeys(("getpgid", "getpgrp", "getsid"), lambda _world, *_pid: os.getpid())
    replacements |= dict.fromkeys(("setpgid", "setpgrp", "setsid"), _ignore)
    yield from (simulated_only(os, name, simulate) for name, simulate in replacements.items())
    yield simulated_only(fcntl, "ioctl", _ioctl)
    yield simulated_only(resource, "getrusage", _getrusage)
    yield simulated_only(resource, "setrlimit", _ignore)
    yield simulated_only(platform, "uname", _uncached(platform.uname))
    for owner, name in ((platform, "architecture"), (vars(platform)["_Processor"], "from_subprocess")):
        yield simulated_only(owner, name, _on_real_machine(getattr(owner, name)))


def ctypes_patches(module: Any) -> Iterator[Patch]:
    """Yield the patch of `ctypes.util`."""
    yield simulated_only(module, "find_library", _on_real_machine(module.find_library))


def _on_real_machine(real: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function so that it runs with the simulation switched off.

    This is for functions that start a system tool to learn a constant fact about the machine.
    """

    def call(world: PatchedWorld, *args: Any, **kwargs: Any) -> Any:
        Active.world = None
        try:
            with threads.suspended():
                return real(*args, **kwargs)
        finally:
            Active.world = world

    return call


def _uncached(real: Callable[[], Any]) -> Callable[..., Any]:
    """Wrap `platform.uname`, whose cache would give all hosts the same name."""

    def call(_world: PatchedWorld) -> Any:
        variables = vars(platform)
        cached, variables["_uname_cache"] = variables["_uname_cache"], None
        try:
            return real()
        finally:
            variables["_uname_cache"] = cached

    return call


def _uptime_s(world: PatchedWorld) -> float:
    return world.read_clock().mono_us() / 1e6


def _getrusage(world: PatchedWorld, _who: int) -> Any:
    """Report the uptime as user CPU time, and 0 for the system time and all 14 counters."""
    return resource.struct_rusage((_uptime_s(world), 0.0, *(0,) * 14))


def _ignore(*_args: Any) -> None:
    pass


def _no_terminal(*_args: Any) -> NoReturn:
    raise os_error(errno.ENOTTY)


def _ioctl(_world: PatchedWorld, file: Any, *_args: Any) -> NoReturn:
    files = current_files()
    if descriptor_of(file) <= 2:  # stdin, stdout or stderr
        _no_terminal()
    if files is not None and files.knows(descriptor_of(file)):
        raise os_error(errno.EOPNOTSUPP)  # as a file system that cannot clone files
    raise NotSimulated("fcntl.ioctl is not simulated; use the methods of the socket or file")
