"""The building blocks of the simulator's patches of the standard library.

A world is one running simulation: its hosts, their processes, the network and virtual time. At most one is `Active`.

A `Patch` is a replacement value for an attribute. `function_patch` makes one that calls a simulated version of a
function while a world is active. `PatchedWorld` and `PatchedProcess` are the interfaces that replacements use.
"""

from __future__ import annotations

import asyncio
import functools
import random
import types
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol

from splitbrain.harness.addons.asyncio.sim.fs.open_files import Files
from splitbrain.harness.addons.asyncio.sim.net.loop import NetLoop
from splitbrain.harness.addons.asyncio.sim.net.protocols import NetProcess, NetWorld
from splitbrain.harness.addons.asyncio.sim.process import subprocesses, threads
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.unsupported import NotSimulated


class PatchedProcess(NetProcess, subprocesses.OsProcess, Protocol):
    """The state that the patched standard library keeps for each process.

    Attributes:
        files: its open files; None for the test, which uses the real disk.
        handlers: its signal handlers.
        at_exit: the functions that it has registered with `atexit`.
        uuid_state: its values of the variables with which `uuid` orders its results.
        rng: the generator behind the functions of `random`; None as long as the process uses its host's generator.
    """

    files: Files | None
    handlers: dict[int, Any]
    at_exit: list[Callable[[], object]]
    uuid_state: dict[str, Any]
    rng: random.Random | None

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

    def adopt_loop(self, blank: Any) -> None:
        """Turn an event loop of asyncio that is not yet initialized into a simulated one."""

    def own_tasks(self, loop: Any, known: set[asyncio.Task[Any]]) -> set[asyncio.Task[Any]]:
        """Return the running process's unfinished tasks on a loop, given those that asyncio knows."""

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
    originals: Sequence[list[Original]] = ()  # one list for attributes, and one for aliases in other modules
    on_call: Callable[[str], None] | None = None  # gets the name of each patched function that is called


def original_of(patch: Patch) -> Any:
    """Return what a result of `function_patch` replaces, or None for any other patch."""
    # A built-in function cannot have attributes, so `same_kind` stores the original on its `__self__`.
    holder = patch.value.__self__ if isinstance(patch.value, types.BuiltinFunctionType) else patch.value
    return getattr(holder, "splitbrain_original", None)


def same_kind(patch: Patch) -> Patch:
    """Return the patch with its value wrapped as a built-in function, if the original is one.

    A class may store the function, as in ``timer = time.time``. A Python function would then bind as a method.
    """
    original = original_of(patch)
    if not isinstance(original, types.BuiltinFunctionType):
        return patch
    builtin = cpython.builtin_like(original, patch.value)
    builtin.__self__.splitbrain_original = original
    return patch._replace(value=builtin)


def function_patch(
    owner: Any,
    name: str,
    simulate: Callable[..., Any],
    outside: Callable[..., Any] | None = None,
    makes: type | None = None,
) -> Patch:
    """Return a patch that calls `simulate(world, ...)` during a run, and otherwise `outside` or the original.

    The replacement decides at each call, so a module that keeps it after a run has the real function again. If the
    original is a class, so is the replacement. `makes` is then the class of the objects that `simulate` returns, which
    `isinstance` accepts as instances of the replacement.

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
        if world is None:
            return real(*args, **kwargs)
        if Active.on_call is not None:
            Active.on_call(name)
        return simulate(world, *args, **kwargs)

    value: Any = _class_like(original, call, makes) if isinstance(original, type) else call
    value.splitbrain_original = original
    return Patch(owner, name, value)


def simulated_only(owner: Any, name: str, simulate: Callable[..., Any], makes: type | None = None) -> Patch:
    """Like `function_patch`, but threads that do not belong to the simulation get the original during a run, too."""
    real = getattr(owner, name)

    def call(world: PatchedWorld, *args: Any, **kwargs: Any) -> Any:
        return real(*args, **kwargs) if threads.simulated() is None else simulate(world, *args, **kwargs)

    return function_patch(owner, name, call, makes=makes)


def _class_like(real: type, construct: Callable[..., Any], simulated_class: type | None) -> type:
    """Return a class that calls `construct`; `isinstance` accepts instances of `real` and `simulated_class` for it.

    A function would not do: since Python 3.13, `threading.Lock` is used in `isinstance` and with `|`.
    """
    accepted_classes = (real, simulated_class or real)

    class Replacement(type):  # the metaclass of the result
        def __subclasscheck__(cls, subclass: type) -> bool:
            return subclass is cls or issubclass(subclass, accepted_classes)

        def __call__(cls, *args: Any, **kwargs: Any) -> Any:
            return construct(*args, **kwargs)

        def __instancecheck__(cls, instance: Any) -> bool:
            return isinstance(instance, accepted_classes)

    return Replacement(real.__name__, (), {"__wrapped__": real, "__module__": real.__module__})


def current_files() -> Files | None:
    """Return the open files of the caller's process, or None if the caller uses the real disk."""
    world = Active.world
    return None if world is None or threads.simulated() is None else world.current().files
