"""Patches of `random`, `uuid` and the random bytes of `os`: all draw from the seeded stream of the current host."""

from __future__ import annotations

import asyncio
import os
import random
import sys
import uuid
from collections.abc import Callable, Iterator
from typing import Any

from splitbrain.harness.sim.patches.base import Patch, PatchedWorld, function_patch

RANDOM_NAMES = (
    "random", "uniform", "triangular", "randint", "choice", "randrange", "sample", "shuffle", "choices",
    "normalvariate", "lognormvariate", "expovariate", "vonmisesvariate", "gammavariate", "gauss", "betavariate",
    "paretovariate", "weibullvariate", "getrandbits", "randbytes", "binomialvariate",
)  # fmt: skip
#: The variables with which `uuid` orders its results, as a new process has them.
UUID_STATE = {"_last_timestamp_v6": None, "_last_timestamp_v7": None, "_last_counter_v7": 0}
_real_seed, _real_as_completed = random.Random.seed, asyncio.as_completed


def functions() -> Iterator[Patch]:
    """Yield the patches of functions."""
    for name in RANDOM_NAMES:
        if hasattr(random, name):
            yield function_patch(random, name, _from_host(name))
    for owner, name in ((random, "_urandom"), (os, "urandom"), (os, "getrandom")):
        if hasattr(owner, name):
            yield function_patch(owner, name, _random_bytes)
    for name in ("uuid6", "uuid7"):
        if hasattr(uuid, name):
            yield function_patch(uuid, name, _with_process_state(getattr(uuid, name)))
    for owner in (asyncio.tasks, asyncio):
        yield function_patch(owner, "as_completed", _as_completed)


def attributes(world: PatchedWorld) -> Iterator[Patch]:
    """Yield the patches of methods and variables."""

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        _real_seed(self, a if a is not None else world.current().host.rng.getrandbits(64), version)

    yield Patch(random.Random, "seed", seed)
    yield Patch(uuid, "_generate_time_safe", None)
    yield Patch(uuid, "_node", 0x5B_00_00_00_00_01)
    yield Patch(uuid, "_last_timestamp", None)
    yield from (Patch(uuid, name, value) for name, value in UUID_STATE.items() if hasattr(uuid, name))
    if "tempfile" in sys.modules:
        yield Patch(sys.modules["tempfile"], "_name_sequence", None)  # it is seeded on first use


def _from_host(name: str) -> Callable[..., Any]:
    def call(world: PatchedWorld, *args: Any, **kwargs: Any) -> Any:
        return getattr(world.current().host.rng, name)(*args, **kwargs)

    return call


def _random_bytes(world: PatchedWorld, count: int, flags: int = 0) -> bytes:
    del flags
    return world.current().host.rng.randbytes(count)


def _with_process_state(real: Callable[..., uuid.UUID]) -> Callable[..., uuid.UUID]:
    """Wrap a function of `uuid` whose results are ordered within a process."""

    def call(world: PatchedWorld, *args: Any, **kwargs: Any) -> uuid.UUID:
        own, variables = world.current().uuid_state, vars(uuid)
        shared = {name: variables[name] for name in UUID_STATE}
        variables.update(own or UUID_STATE)
        try:
            return real(*args, **kwargs)
        finally:
            own.update((name, variables[name]) for name in UUID_STATE)
            variables.update(shared)

    return call


def _as_completed(_world: PatchedWorld, fs: Any, **kwargs: Any) -> Any:
    """Create the tasks in the given order; asyncio would create them in the order of their addresses."""
    if not (asyncio.isfuture(fs) or asyncio.iscoroutine(fs)):
        fs = [asyncio.ensure_future(one) for one in dict.fromkeys(fs)]
    return _real_as_completed(fs, **kwargs)
