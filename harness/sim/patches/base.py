"""The patch mechanism, and the view that replacements have of a world."""

from __future__ import annotations

import _thread
import functools
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol

from splitbrain.harness.sim.fs.open_files import Files
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.net.loop import NetLoop
from splitbrain.harness.sim.net.protocols import NetProcess, NetWorld
from splitbrain.harness.sim.process import subprocesses, threads


class PatchedProcess(NetProcess, subprocesses.OsProcess, Protocol):
    """The state that the patched standard library keeps for each process.

    Attributes:
        files: its open files; None for the test, which uses the real disk.
        handlers: its signal handlers.
    """

    files: Files | None
    handlers: dict[int, Any]
    at_exit: list[Callable[[], object]]
    uuid_state: dict[str, Any]

    def kill(self, pid: int, number: int) -> None:
        """Simulate `os.kill`, called by this process."""


class PatchedWorld(NetWorld, Protocol):
    """The world from which replacements take time, randomness, files and sockets."""

    loop: NetLoop
    threads: threads.Threads

    def current(self) -> PatchedProcess:
        """Return the running process."""

    def read_clock(self) -> SimClock:
        """Return the current host's clock; raise `NotSimulated` if a program polls it in a busy loop."""

    def on_unsupported(self, error: NotSimulated) -> None:
        """Record that the running program has tried an unsupported operation."""


class Patch(NamedTuple):
    """A value for an attribute of a module, class or function."""

    owner: Any
    name: str
    value: Any


#: The owner, name and unpatched value of an attribute. A plain tuple, because each run saves hundreds.
Original = tuple[Any, str, Any]


class Active:
    """The world whose patches are installed, and the original values, with which they are undone."""

    world: PatchedWorld | None = None
    originals: Sequence[list[Original]] = ()


def function_patch(
    owner: Any, name: str, simulate: Callable[..., Any], outside: Callable[..., Any] | None = None
) -> Patch:
    """Return a patch that calls `simulate(world, ...)` during a run, and otherwise `outside` or the original.

    The replacement decides at each call, so a module that keeps it after a run has the real function again.

    >>> import os
    >>> patch = function_patch(os, "getpid", lambda world: 7)
    >>> patch.value() == os.getpid()
    True
    """
    original = getattr(owner, name)
    real = outside or original

    @functools.wraps(original)
    def call(*args: Any, **kwargs: Any) -> Any:
        world = Active.world
        return real(*args, **kwargs) if world is None else simulate(world, *args, **kwargs)

    return Patch(owner, name, _class_like(original, call) if isinstance(original, type) else call)


def simulated_only(owner: Any, name: str, simulate: Callable[..., Any]) -> Patch:
    """Like `function_patch`, but threads that do not belong to the simulation get the original during a run, too."""
    real = getattr(owner, name)

    def call(world: PatchedWorld, *args: Any, **kwargs: Any) -> Any:
        return real(*args, **kwargs) if threads.simulated() is None else simulate(world, *args, **kwargs)

    return function_patch(owner, name, call)


def _class_like(real: type, make: Callable[..., Any]) -> type:
    """Return a class that calls `make`: `threading.Lock` is used in `isinstance` and `|` since Python 3.13."""
    kinds = (real, threads.SimLock) if real is _thread.LockType else real

    class Replacement(type):
        def __call__(cls, *args: Any, **kwargs: Any) -> Any:
            return make(*args, **kwargs)

        def __instancecheck__(cls, instance: Any) -> bool:
            return isinstance(instance, kinds)

    return Replacement(real.__name__, (), {"__wrapped__": real, "__module__": real.__module__})


def current_files() -> Files | None:
    """Return the open files of the caller's process, or None if the caller uses the real disk."""
    world = Active.world
    return None if world is None or threads.simulated() is None else world.current().files
