"""Decide which modules the simulated processes share, and swap the others in `sys.modules`.

All simulated processes (the nodes' programs, and the test) take turns in one interpreter. A module that the test has
imported is loaded once, whether it is installed or the user's own. All processes see the same classes and functions,
with the test's patches, and `harness.addons.asyncio.sim.isolation.memory` swaps the module's variables.

Two kinds of package are loaded again by each process that imports them: a user's package that only nodes import, as
the program of ``sim.node("n1", "app:main")`` does, and a package that the test names in `Sim.isolate`. `sys.modules`
holds the copies of the running process, so that a late import or `pickle` finds that process's classes.
"""

from __future__ import annotations

import functools
import importlib
import itertools
import re
import sys
import sysconfig
import types
from collections.abc import Callable, Collection
from importlib.machinery import ModuleSpec
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.harness.sim.kernel import cpython

T = TypeVar("T")
Modules = dict[str, types.ModuleType]
_INSTALLED = re.compile(r"[/\\](?:site|dist)-packages[/\\]")


class Bookmark:
    """A position in `sys.modules`. New modules go to its end, so they are found without scanning the others."""

    def __init__(self, skip: int = 0) -> None:
        """Mark the position before the last `skip` modules."""
        self.count = len(sys.modules) - skip
        self._preceding_name = next(itertools.islice(reversed(sys.modules), skip, None), None)

    def after(self) -> list[str] | None:
        """Return the names after the position, or None if a module before it was removed."""
        # The newest first. If no earlier module was removed, the last of these is the one just before the position.
        names = [*itertools.islice(reversed(sys.modules), max(0, len(sys.modules) - self.count) + 1)]
        is_intact = len(sys.modules) >= self.count and names[-1] == self._preceding_name
        return names[-2::-1] if is_intact else None  # without that last one, and the oldest first


class Switch:
    """Swaps, in `sys.modules`, the modules of which each process loads its own copy.

    Attributes:
        current_modules: the running process's own copies, by name.
        isolated: the packages that the test has passed to `Sim.isolate`.
        private: the user's packages that a node has imported, and the test has not.
    """

    def __init__(self, test_modules: Modules) -> None:
        self.isolated: set[str] = set()
        self.private: set[str] = set()
        self.current_modules = self._test_modules = test_modules
        self._module_count = len(sys.modules)  # at the last switch, to notice imports

    @property
    def is_in_test(self) -> bool:
        """Whether the test's process is running."""
        return self.current_modules is self._test_modules

    def isolate(self, packages: Collection[str]) -> None:
        """Have each node load these packages again; the test keeps its copies."""
        self.isolated.update(packages)
        self._module_count = -1  # makes the next switch search `sys.modules`

    def is_per_process(self, name: str) -> bool:
        """Whether each process has its own copy of that module."""
        package = name.partition(".")[0]
        return package in self.private or package in self.isolated

    def to(self, modules: Modules) -> None:
        """Replace the running process's modules in `sys.modules` with these."""
        if modules is self.current_modules:
            return
        if self.private or self.isolated:
            # Record what the outgoing process has imported, remove its copies, and add those of the incoming one.
            if len(sys.modules) != self._module_count:  # a module was imported
                self.current_modules.update(
                    (name, sys.modules[name]) for name in [*sys.modules] if self.is_per_process(name)
                )
            for name in filter(self.is_per_process, self.current_modules):
                sys.modules.pop(name, None)
            sys.modules.update(
                (name, module) for name, module in modules.items() if self.is_per_process(name)
            )
        self.current_modules, self._module_count = modules, len(sys.modules)

    def own_version(self, function: Callable[..., T]) -> Callable[..., T]:
        """Return the running process's copy of a function of an isolated package, or any other function as is."""
        if isinstance(function, functools.partial):
            return functools.partial(self.own_version(function.func), *function.args, **function.keywords)
        if not isinstance(function, types.FunctionType) or not self.is_per_process(str(function.__module__)):
            return function
        module = importlib.import_module(function.__module__)
        return getattr(module, function.__qualname__, function)


def spec_from_other_finders(finder: Any, name: str, path: Any, target: Any) -> ModuleSpec | None:
    """Find a module with the finders that follow this one in `sys.meta_path`."""
    later = sys.meta_path[sys.meta_path.index(finder) + 1 :] if finder in sys.meta_path else []
    specs = (other.find_spec(name, path, target) for other in later if hasattr(other, "find_spec"))
    return next(filter(None, specs), None)


def wrap_execution(spec: ModuleSpec, execute: Callable[[Callable[[Any], None], Any], None]) -> None:
    """Have the import of a module call `execute(run, module)`, where `run(module)` executes the module's code."""
    if hasattr(spec.loader, "exec_module"):
        spec.loader = _WrappedLoader(spec.loader, execute)  # type: ignore[assignment]


class _WrappedLoader:
    """A proxy for a loader, which puts the real one back when the module is executed."""

    def __init__(self, loader: Any, execute: Callable[[Callable[[Any], None], Any], None]) -> None:
        self._loader, self._execute = loader, execute

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: Any) -> None:
        module.__loader__ = module.__spec__.loader = self._loader
        self._execute(self._loader.exec_module, module)


def file_of(module: Any) -> str | None:
    """Return the path of a module's file, if it has one."""
    is_module = issubclass(type(module), types.ModuleType)
    file = cpython.module_dict(module).get("__file__") if is_module else getattr(module, "__file__", None)
    return file if isinstance(file, str) else None


def is_installed_file(path: str | None) -> bool:
    """Whether a module's file belongs to an installed package."""
    return path is not None and _INSTALLED.search(path) is not None


def is_user_file(path: str) -> bool:
    """Whether a file is the user's: not part of an installed package, the standard library or the harness."""
    return not path.startswith(("<", *_NON_USER_DIRECTORIES)) and not is_installed_file(path)


def is_user_module(name: str, file: str | None) -> bool:
    """Whether a module is the user's, and can be imported by its name."""
    package = name.partition(".")[0]
    is_foreign = package in sys.stdlib_module_names or package in ("__main__", "__mp_main__", "splitbrain")
    return file is not None and not is_foreign and is_user_file(file)


def has_compiled_modules(spec: ModuleSpec) -> bool:
    """Whether a top-level module is or contains an extension module, many of which cannot be loaded twice."""
    folders = tuple(spec.submodule_search_locations or ())
    return _contains_compiled(folders) if folders else not str(spec.origin).endswith(".py")


@functools.cache
def _contains_compiled(folders: tuple[str, ...]) -> bool:
    return any(next(Path(folder).rglob("*.so"), None) for folder in folders)


def tracking_unit_of(name: str) -> str:
    """Return the unit in which a module's state is tracked: a user's module by itself, any other with its package."""
    return name if name in user_modules else name.partition(".")[0]


#: The directories of the harness and of the standard library.
_NON_USER_DIRECTORIES = (str(Path(__file__).parents[4]), sysconfig.get_path("stdlib"))
#: The names of the user's modules that `usage.ModuleIndex` has seen.
user_modules: set[str] = set()
