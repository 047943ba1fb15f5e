"""Install the patches of the standard library for one run, and undo them after it.

Theory of operation
    A program may have taken a function long before the run, and keep it anywhere:

        def __init__(self, timer=time.monotonic): ...       # must return virtual time

    So a patch (a replacement that calls into the world, the running simulation) is installed in up to three ways:

    1. Redirection. All access to the machine ends in built-in functions. These function objects are changed in place
       (`cpython.Redirection`), so every reference to them is simulated. Three callers still get the real function:
       threads outside the simulation, Python's import system, and splitbrain itself.
    2. Assignment to the attribute of the module or class. That also covers classes, and functions written in Python.
       An attribute that the test has replaced itself is left alone.
    3. Assignment to each alias: a variable of another module that holds the original, after an import by name.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import queue
import socket
import subprocess
import sys
import types
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from splitbrain.harness.addons.asyncio.sim.isolation.modules import Bookmark
from splitbrain.harness.addons.asyncio.sim.net.sockets import SimSocket
from splitbrain.harness.addons.asyncio.sim.patches import asyncio as asyncio_patches
from splitbrain.harness.addons.asyncio.sim.patches import catalogue, files, machine, optional, process
from splitbrain.harness.addons.asyncio.sim.patches import random as random_patches
from splitbrain.harness.addons.asyncio.sim.patches import socket as socket_patches
from splitbrain.harness.addons.asyncio.sim.patches import time as time_patches
from splitbrain.harness.addons.asyncio.sim.patches.base import (
    Active,
    Original,
    Patch,
    PatchedWorld,
    original_of,
    same_kind,
)
from splitbrain.harness.addons.asyncio.sim.process import subprocesses, threads
from splitbrain.harness.process.platforms import require_unix
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import OWN_PACKAGE, NotSimulated

#: Python loads modules with these, from the real disk.
IMPORT_SYSTEM = ("importlib", "posix", "_io", "zipimport", "_frozen_importlib", "_frozen_importlib_external")
#: Prefixes of the names of modules whose calls reach the real function.
_REAL_CALLERS = (
    "importlib._bootstrap", "_frozen_importlib", "zipimport", "_pytest.assertion.rewrite", f"{OWN_PACKAGE}.",
)  # fmt: skip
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
        unchanged: a position in `sys.modules`. If the last call passed the same object, the modules before that
            position are not searched for aliases again.
    """
    aliases: list[Original] = []
    with _active(world, _redirections(), aliases) as originals:
        _apply(_assigned_functions(), originals)
        _apply((*random_patches.attributes(world), *process.attributes(), *files.attributes()), originals)
        _apply(socket_patches.attributes(), originals)
        with optional.patching(lambda patches: _apply(patches, originals)):
            _patch_aliases(unchanged, aliases)
            try:
                yield
            finally:
                for module, name, original in aliases:
                    _variables(module)[name] = original


@contextlib.contextmanager
def clocks_and_randomness(world: PatchedWorld) -> Iterator[None]:
    """Simulate only time and randomness, for code that prepares a run and may use the real machine."""
    with _active(world, _preparing_redirections(), []) as originals:
        _apply(random_patches.attributes(world), originals)
        yield


@contextlib.contextmanager
def _active(
    world: PatchedWorld, redirections: Sequence[cpython.Redirection], aliases: list[Original]
) -> Iterator[list[Original]]:
    """Make the world the active one, and switch the redirections on.

    Yield a list to which the block adds the original values of attributes; they are restored when it ends. `aliases`
    is only made visible to `patched`: the caller fills it, and restores those variables itself.
    """
    originals: list[Original] = []
    previous_world, previous_originals, previous_listener = (
        Active.world,
        Active.originals,
        NotSimulated.listener,
    )
    Active.world, Active.originals, NotSimulated.listener = world, (originals, aliases), world.on_unsupported
    threads_before = threads.activate(world.threads)
    try:
        for redirection in redirections:
            redirection.switch(is_on=True)
        with time_patches.dates():
            yield originals
    finally:
        if previous_world is None:  # otherwise an enclosing block still needs the redirections
            for redirection in redirections:
                redirection.switch(is_on=False)
        _undo(originals)
        Active.world, Active.originals, NotSimulated.listener = (
            previous_world,
            previous_originals,
            previous_listener,
        )
        threads.activate(threads_before)


@contextlib.contextmanager
def importing() -> Iterator[None]:
    """Patch functions while modules are imported, so that references to them are simulated in later runs."""
    check_platform()
    originals: list[Original] = []
    try:
        _apply(_assigned_functions(), originals)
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
    """Return the patches of all functions, including those that reject a call."""
    modules = (time_patches, random_patches, process, socket_patches, files, asyncio_patches, machine)
    simulated = [patch for module in modules for patch in module.functions()]
    return (*simulated, *catalogue.rejections({(patch.owner, patch.name) for patch in simulated}))


@functools.cache
def _assigned_functions() -> tuple[Patch, ...]:
    """Return the patches of functions that are installed by assignment, each built in if its original is.

    Bound methods, such as `random.choice`, are left out: they are only redirected.
    """
    return tuple(
        same_kind(patch) for patch in _functions() if not isinstance(original_of(patch), types.MethodType)
    )


@functools.cache
def _redirections() -> tuple[cpython.Redirection, ...]:
    return _redirect_all(_functions(), _REAL_CALLERS)


@functools.cache
def _preparing_redirections() -> tuple[cpython.Redirection, ...]:
    """Return the redirections for `clocks_and_randomness`. Real locks, queues and loops keep the real clock."""
    callers = (*_REAL_CALLERS, "asyncio.", "concurrent.", "queue", "subprocess", "threading", "_pytest.")
    return _redirect_all((*time_patches.preparing_functions(), *random_patches.functions()), callers)


def _redirect_all(patches: Iterable[Patch], real_callers: tuple[str, ...]) -> tuple[cpython.Redirection, ...]:
    in_place = (types.BuiltinFunctionType, types.MethodType)
    unique = {id(original_of(patch)): patch for patch in patches if isinstance(original_of(patch), in_place)}
    return tuple(_redirect(original_of(patch), patch.value, real_callers) for patch in unique.values())


def _redirect(
    original: Any, simulate: Callable[..., Any], real_callers: tuple[str, ...]
) -> cpython.Redirection:
    """Prepare the in-place redirection of a function to `simulate`, except for calls from `real_callers`."""
    # `run_job` belongs to splitbrain, but the function that it calls is the program's, and must be simulated.
    run_job_code = threads.Threads.run_job.__code__

    def call(*args: Any, **kwargs: Any) -> Any:
        caller = cpython.get_frame(0).f_back
        is_real = (
            caller is None
            or threads.simulated() is None
            or (
                str(caller.f_globals.get("__name__")).startswith(real_callers)
                and caller.f_code is not run_job_code
            )
        )
        return (redirection.real if is_real else simulate)(*args, **kwargs)

    redirection = cpython.Redirection(original, call)
    return redirection


def _apply(patches: Iterable[Patch], originals: list[Original]) -> None:
    """Assign the patches and add the old values to `originals`. Skip functions that the test has replaced itself."""
    for patch in patches:
        current, expected = getattr(patch.owner, patch.name), original_of(patch)
        # Only the patch of a function has an expected original; any other is always assigned.
        if expected is None or current is expected:
            originals.append((patch.owner, patch.name, vars(patch.owner).get(patch.name, current)))
            setattr(patch.owner, patch.name, patch.value)


def _undo(originals: list[Original]) -> None:
    for owner, name, original in reversed(originals):
        setattr(owner, name, original)


@functools.cache
def _patches_by_original() -> dict[int, Patch]:
    return {id(original_of(patch)): patch for patch in _assigned_functions()} | _CLASSES


def _patch_aliases(unchanged: Bookmark | None, originals: list[Original]) -> None:
    """Patch the module variables that hold a patched object, as after `from time import sleep`."""
    optional_patches = (patch for patch in optional.loaded_patches() if original_of(patch) is not None)
    patch_of = _patches_by_original() | {id(original_of(patch)): patch for patch in optional_patches}
    for module, variables, name in _alias_index.update(patch_of, unchanged):
        if id(variables.get(name)) in patch_of:
            originals.append((module, name, variables[name]))
            variables[name] = patch_of[id(variables[name])].value


class _Alias(NamedTuple):
    """A variable of a module that holds the original of a patch."""

    module: Any
    variables: dict[str, Any]
    name: str


class _SearchedModule(NamedTuple):
    """The result of searching a module for aliases, when it had `variable_count` variables."""

    module: Any
    variables: dict[str, Any]
    variable_count: int
    aliases: list[_Alias]


class _AliasIndex:
    """The aliases in all loaded modules. A module is searched again only when its number of variables changes."""

    def __init__(self) -> None:
        self._known: dict[str, _SearchedModule] = {}  # by the module's name
        self._mark: Bookmark | None = None
        self._before_mark: list[_Alias] = []

    def update(self, patch_of: Mapping[int, Patch], mark: Bookmark | None) -> list[_Alias]:
        """Return all aliases. `mark` is the position `unchanged` of `installed`: aliases before it may be reused."""
        names_after_mark = mark.after() if mark is not None else None
        if mark is None or names_after_mark is None:
            return self._search([*sys.modules], patch_of)
        if mark is not self._mark:
            self._mark, self._before_mark = mark, self._search([*sys.modules][: mark.count], patch_of)
        return self._before_mark + self._search(names_after_mark, patch_of)

    def _search(self, names: list[str], patch_of: Mapping[int, Patch]) -> list[_Alias]:
        aliases: list[_Alias] = []
        for name in names:
            module, known = sys.modules.get(name), self._known.get(name)
            if known is None or known.module is not module or len(known.variables) != known.variable_count:
                variables = _variables(module)
                in_module = [_Alias(module, variables, alias) for alias in _alias_names(variables, patch_of)]
                known = self._known[name] = _SearchedModule(module, variables, len(variables), in_module)
            aliases += known.aliases
        return aliases


_alias_index = _AliasIndex()


def _variables(module: Any) -> dict[str, Any]:
    is_module = issubclass(type(module), types.ModuleType)
    variables = cpython.module_dict(module) if is_module else getattr(module, "__dict__", None)
    return variables if type(variables) is dict else {}


def _alias_names(variables: Mapping[str, Any], patch_of: Mapping[int, Patch]) -> Iterator[str]:
    """Yield the names of a module's variables that hold the original of a patch and should be patched too."""
    package = str(variables.get("__name__")).partition(".")[0]
    if package in (OWN_PACKAGE, *IMPORT_SYSTEM) or patch_of.keys().isdisjoint(map(id, [*variables.values()])):
        return
    is_standard = package in sys.stdlib_module_names
    for alias, value in list(variables.items()):
        patch = patch_of.get(id(value))
        # In the standard library, a renamed alias such as `threading._time` is left alone, unless it is one of `open`.
        if patch is not None and (not is_standard or patch.name in (alias, "open")):
            yield alias


if os.name == "posix" and sys.platform != "win32":
    _functions()  # now, before a test can have replaced the originals
