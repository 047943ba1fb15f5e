"""Patches of `asyncio` and `uvloop`: a new event loop is a simulated one, and no other kind of loop can run.

During a run, each replacement is called with the world (the running simulation) followed by the original arguments.
`simulated_only` differs from `function_patch` in that threads outside the simulation keep the real function.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.sim.patches.base import (
    Patch,
    PatchedWorld,
    function_patch,
    simulated_only,
)
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

_real_as_completed, _real_all_tasks = asyncio.as_completed, asyncio.all_tasks


def functions() -> Iterator[Patch]:
    """Yield the patches of functions."""
    yield simulated_only(asyncio.SelectorEventLoop, "__init__", _initialize_loop)
    yield simulated_only(asyncio.events, "_set_running_loop", _set_running_loop)
    for owner in (asyncio.tasks, asyncio):
        yield function_patch(owner, "as_completed", _as_completed)
        yield simulated_only(owner, "all_tasks", _all_tasks)


def uvloop_patches(module: Any) -> Iterator[Patch]:
    """Yield the patch of `uvloop`, whose own loop would use the real network."""
    yield simulated_only(module, "Loop", lambda _world: asyncio.SelectorEventLoop(), makes=SimLoop)


def _initialize_loop(world: PatchedWorld, loop: Any, selector: Any = None) -> None:
    """Replace `SelectorEventLoop.__init__`: turn the new loop into a simulated one, and reject subclasses."""
    del selector
    if type(loop) is not asyncio.SelectorEventLoop:
        loop._closed = True  # noqa: SLF001 - for its `__del__`
        raise _unsupported_loop_error(loop)
    world.adopt_loop(loop)


def _set_running_loop(_world: PatchedWorld, loop: Any) -> None:
    if loop is not None and not isinstance(loop, SimLoop):
        raise _unsupported_loop_error(loop)
    cpython.set_running_loop(loop)


def _unsupported_loop_error(loop: Any) -> NotSimulated:
    return NotSimulated(
        f"an event loop of the class {type(loop).__module__}.{type(loop).__qualname__} would use the real clock and "
        "network; call asyncio.run or asyncio.new_event_loop when the program starts"
    )


def _all_tasks(world: PatchedWorld, loop: Any = None) -> set[asyncio.Task[Any]]:
    """Return only the calling process's tasks, although simulated processes may share one loop."""
    loop = asyncio.get_running_loop() if loop is None else loop
    return world.own_tasks(loop, _real_all_tasks(loop))


def _as_completed(_world: PatchedWorld, fs: Any, **kwargs: Any) -> Any:
    """Create the tasks in the given order; asyncio would create them in the order of their addresses."""
    if not (asyncio.isfuture(fs) or asyncio.iscoroutine(fs)):
        fs = [asyncio.ensure_future(awaitable) for awaitable in dict.fromkeys(fs)]
    return _real_as_completed(fs, **kwargs)
