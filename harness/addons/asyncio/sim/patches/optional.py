"""Patches of modules that a program may or may not use; each is patched once it is loaded, before the run or in it."""

from __future__ import annotations

import contextlib
import functools
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.sim.isolation.modules import spec_from_other_finders, wrap_execution
from splitbrain.harness.addons.asyncio.sim.patches import asyncio as asyncio_patches
from splitbrain.harness.addons.asyncio.sim.patches import files, machine, process
from splitbrain.harness.addons.asyncio.sim.patches import random as random_patches
from splitbrain.harness.addons.asyncio.sim.patches import socket as socket_patches
from splitbrain.harness.addons.asyncio.sim.patches.base import Patch, same_kind

#: By the name of a module, the function that takes the module and returns its patches.
MODULES: dict[str, Callable[[Any], Iterable[Patch]]] = {
    "_sqlite3": files.sqlite_patches,
    "sqlite3": files.sqlite_patches,
    "sqlite3.dbapi2": files.sqlite_patches,
    "ctypes": files.ctypes_patches,
    "ctypes.util": machine.ctypes_patches,
    "ssl": random_patches.ssl_patches,
    "mmap": files.mmap_patches,
    "multiprocessing": process.multiprocessing_patches,
    "ifaddr": socket_patches.ifaddr_patches,
    "psutil": socket_patches.psutil_patches,
    "sanic.mixins.startup": process.sanic_patches,
    "uvloop": asyncio_patches.uvloop_patches,
}


@functools.lru_cache(maxsize=2 * len(MODULES))
def _patches_of(name: str, module: Any) -> tuple[Patch, ...]:
    return tuple(map(same_kind, MODULES[name](module)))


def loaded_patches() -> list[Patch]:
    """Return the patches of the modules that are loaded now."""
    return [
        patch for name in MODULES if sys.modules.get(name) for patch in _patches_of(name, sys.modules[name])
    ]


@contextlib.contextmanager
def patching(apply: Callable[[Iterable[Patch]], None]) -> Iterator[None]:
    """Apply the patches of loaded modules now, and those of the others when the block imports them."""
    apply(loaded_patches())
    finder = _Finder(apply)
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        sys.meta_path[:] = [other for other in sys.meta_path if other is not finder]


class _Finder:
    """An import hook that patches a module as soon as it has been executed."""

    def __init__(self, apply: Callable[[Iterable[Patch]], None]) -> None:
        self._apply = apply

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        spec = spec_from_other_finders(self, name, path, target) if name in MODULES else None
        if spec is not None:

            def execute(run: Callable[[Any], None], module: Any) -> None:
                run(module)
                self._apply(_patches_of(name, module))

            wrap_execution(spec, execute)
        return spec
