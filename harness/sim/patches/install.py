"""Install the patches of the standard library for one run, and undo them after it.

Theory of operation
    `installed` assigns each patch to its module or class. That misses a function that was imported by name:

        from time import monotonic as now       # `now` is the real function
        with installed(world):
            now()                               # must return virtual time

    So the variables of all loaded modules are searched for the originals, and patched too. This package is left out.
    In the standard library only variables with the function's own name are patched: `threading` and `queue` import
    the clock under other names, and threads outside the simulation wait there on real time.

    A function kept anywhere else, as in a default argument, stays real unless it was taken inside `importing`.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import queue
import random
import socket
import subprocess
import sys
import types
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from splitbrain.harness.platforms import require_unix
from splitbrain.harness.sim.isolation.modules import Bookmark
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import OWN_PACKAGE, NotSimulated
from splitbrain.harness.sim.net.sockets import SimSocket
from splitbrain.harness.sim.patches import files, process
from splitbrain.harness.sim.patches import random as random_patches
from splitbrain.harness.sim.patches import socket as socket_patches
from splitbrain.harness.sim.patches import time as time_patches
from splitbrain.harness.sim.patches.base import Active, Original, Patch, PatchedWorld
from splitbrain.harness.sim.process import subprocesses, threads

IMPORT_SYSTEM = ("importlib", "posix", "_io")  # Python loads modules with these, from the real disk
#: Classes that programs import by name, by the `id` of the original.
_CLASSES = {
    id(socket.socket): Patch(socket, "socket", SimSocket),
    id(subprocess.Popen): Patch(subprocess, "Popen", subprocesses.Child),
    id(queue.SimpleQueue): Patch(queue, "SimpleQueue", threads.SimpleQueue),
}


@contextlib.contextmanager
def installed(world: PatchedWorld, unchanged: Bookmark | None = None) -> Iterator[None]:
    """Patch the standard library for the length of the block.

    Args:
        world: receives the calls.
        unchanged: if the last call had the same bookmark, the modules before it are not searched again.
    """
    originals: list[Original] = []
    aliases: list[Original] = []
    before = Active.world, Active.originals, NotSimulated.listener
    random_state = random.getstate()
    Active.world, Active.originals, NotSimulated.listener = world, (originals, aliases), world.on_unsupported
    threads_before = threads.activate(world.threads)
    try:
        with time_patches.dates(world):
            functions = (*_functions(), *files.sqlite_functions())
            _apply(functions, originals)
            _apply(random_patches.attributes(world), originals)
            _apply((*process.attributes(), *socket_patches.attributes(), *files.attributes()), originals)
            _patch_aliases(functions, unchanged, aliases)
            yield
    finally:
        for module, name, original in aliases:
            _variables(module)[name] = original
        _undo(originals)
        Active.world, Active.originals, NotSimulated.listener = before
        threads.activate(threads_before)
        random.setstate(random_state)


@contextlib.contextmanager
def importing() -> Iterator[None]:
    """Patch functions while modules are imported, so that references to them are simulated in later runs."""
    check_platform()
    originals: list[Original] = []
    try:
        _apply(_functions(), originals)
        yield
    finally:
        _undo(originals)


def check_platform() -> None:
    """Reject an operating system or an interpreter on which the patches do not work."""
    require_unix("simulating an asyncio program")
    cpython.check_interpreter()


def patched() -> Iterator[Original]:
    """Yield the attributes that are patched now, each with its original value."""
    return itertools.chain.from_iterable(Active.originals)


@functools.cache
def _functions() -> tuple[Patch, ...]:
    modules = (time_patches, random_patches, process, socket_patches, files)
    return tuple(patch for module in modules for patch in module.functions())


def _apply(patches: Iterable[Patch], originals: list[Original]) -> None:
    for owner, name, value in patches:
        originals.append((owner, name, getattr(owner, name)))
        setattr(owner, name, value)


def _undo(originals: list[Original]) -> None:
    for owner, name, original in reversed(originals):
        setattr(owner, name, original)


def _patch_aliases(functions: Iterable[Patch], unchanged: Bookmark | None, originals: list[Original]) -> None:
    patch_of = {id(patch.value.__wrapped__): patch for patch in functions} | _CLASSES
    for module, variables, name in _alias_index.update(patch_of, unchanged):
        if id(variables.get(name)) in patch_of:
            originals.append((module, name, variables[name]))
            variables[name] = patch_of[id(variables[name])].value


class _Alias(NamedTuple):
    """A variable of a module that holds the original of a patch."""

    module: Any
    variables: dict[str, Any]
    name: str


class _AliasIndex:
    """The aliases in all loaded modules. A module is searched again only when its number of variables changes."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[Any, int, list[_Alias]]] = {}
        self._mark: Bookmark | None = None
        self._before_mark: list[_Alias] = []

    def update(self, patch_of: Mapping[int, Patch], mark: Bookmark | None) -> list[_Alias]:
        """Return all aliases; those before the mark are reused if the last call had the same mark."""
        later = mark.after() if mark is not None else None
        if mark is None or later is None:
            return self._search([*sys.modules], patch_of)
        if mark is not self._mark:
            self._mark, self._before_mark = mark, self._search([*sys.modules][: mark.count], patch_of)
        return self._before_mark + self._search(later, patch_of)

    def _search(self, names: list[str], patch_of: Mapping[int, Patch]) -> list[_Alias]:
        aliases: list[_Alias] = []
        for name in names:
            module = sys.modules.get(name)
            variables, known = _variables(module), self._known.get(name)
            if known is None or known[0] is not module or known[1] != len(variables):
                in_module = [_Alias(module, variables, alias) for alias in _alias_names(variables, patch_of)]
                known = self._known[name] = module, len(variables), in_module
            aliases += known[2]
        return aliases


_alias_index = _AliasIndex()


def _variables(module: Any) -> dict[str, Any]:
    is_module = issubclass(type(module), types.ModuleType)
    variables = cpython.module_dict(module) if is_module else getattr(module, "__dict__", None)
    return variables if type(variables) is dict else {}


def _alias_names(variables: Mapping[str, Any], patch_of: Mapping[int, Patch]) -> Iterator[str]:
    package = str(variables.get("__name__")).partition(".")[
        0
    ]  # not its key, which may be an old name of ours
    if package in (OWN_PACKAGE, *IMPORT_SYSTEM) or patch_of.keys().isdisjoint(map(id, [*variables.values()])):
        return
    is_standard = package in sys.stdlib_module_names
    for alias, value in list(variables.items()):
        patch = patch_of.get(id(value))
        if patch is not None and (not is_standard or patch.name in (alias, "open")):
            yield alias
