"""Patches of `random`, `uuid` and the random bytes of `os`: all draw from the current host's seeded generator.

During a run, each replacement is called with the world (the running simulation) followed by the original arguments.
`world.current()` is the calling simulated process.
"""

from __future__ import annotations

import os
import random
import sys
import uuid
from collections.abc import Callable, Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.sim.patches.base import Active, Patch, PatchedWorld, function_patch

#: A process that calls one of these functions of `random` gets a generator of its own. Otherwise `random.seed(1)` would
#: also determine `os.urandom`, which draws from the host's generator.
STATE_FUNCTIONS = ("seed", "getstate", "setstate")
#: The variables with which `uuid` orders its results, as a new process has them.
UUID_STATE = {"_last_timestamp_v6": None, "_last_timestamp_v7": None, "_last_counter_v7": 0}
_real_seed = random.Random.seed


def functions() -> Iterator[Patch]:
    """Yield the patches of functions."""
    # Functions such as `random.choice` are bound methods of one hidden generator.
    for name, value in vars(random).items():
        if isinstance(getattr(value, "__self__", None), random.Random):
            yield function_patch(random, name, _from_process(name))
    for owner, name in ((random, "_urandom"), (os, "urandom"), (os, "getrandom")):
        if hasattr(owner, name):
            yield function_patch(owner, name, _random_bytes)
    for name in ("uuid6", "uuid7"):
        if hasattr(uuid, name):
            yield function_patch(uuid, name, _with_process_state(getattr(uuid, name)))


def ssl_patches(module: Any) -> Iterator[Patch]:
    """Yield the patches of `ssl`. The random values of TLS itself stay real."""
    yield function_patch(module, "RAND_bytes", _random_bytes)
    if hasattr(module, "RAND_pseudo_bytes"):
        yield function_patch(
            module, "RAND_pseudo_bytes", lambda world, count: (_random_bytes(world, count), True)
        )


def attributes(world: PatchedWorld) -> Iterator[Patch]:
    """Yield the patches of methods and variables."""

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        if a is None and Active.on_call is not None:
            Active.on_call("seed")  # report the call, as `function_patch` does for the other patches
        _real_seed(self, a if a is not None else world.current().host.rng.getrandbits(64), version)

    yield Patch(random.Random, "seed", seed)
    yield Patch(uuid, "_generate_time_safe", None)  # `uuid1` must not use libuuid, which reads the real clock
    yield Patch(uuid, "_node", 0x5B_00_00_00_00_01)  # a fixed MAC address
    yield Patch(uuid, "_last_timestamp", None)
    yield from (Patch(uuid, name, value) for name, value in UUID_STATE.items() if hasattr(uuid, name))
    if "tempfile" in sys.modules:
        yield Patch(sys.modules["tempfile"], "_name_sequence", None)  # it is seeded on first use


def _from_process(name: str) -> Callable[..., Any]:
    """Return a replacement of `random.<name>` that uses the process's own generator, or else its host's."""

    def call(world: PatchedWorld, *args: Any, **kwargs: Any) -> Any:
        process = world.current()
        if process.rng is None and name in STATE_FUNCTIONS:
            process.rng = random.Random(process.host.rng.getrandbits(64))
        return getattr(process.rng or process.host.rng, name)(*args, **kwargs)

    return call


def _random_bytes(world: PatchedWorld, count: int, flags: int = 0) -> bytes:
    del flags
    return world.current().host.rng.randbytes(count)


def _with_process_state(real: Callable[..., uuid.UUID]) -> Callable[..., uuid.UUID]:
    """Wrap a function of `uuid` whose results are ordered within a process."""

    def call(world: PatchedWorld, *args: Any, **kwargs: Any) -> uuid.UUID:
        process_state, variables = world.current().uuid_state, vars(uuid)
        previous = {name: variables[name] for name in UUID_STATE}
        variables.update(process_state or UUID_STATE)
        try:
            return real(*args, **kwargs)
        finally:
            process_state.update((name, variables[name]) for name in UUID_STATE)
            variables.update(previous)

    return call
