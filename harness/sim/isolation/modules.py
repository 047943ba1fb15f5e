"""Give each simulated process its own copy of the program's modules.

The program is all Python code outside the standard library and the installed packages, plus the packages that the test
names in `Sim.isolate`. A process starts with none of it loaded. `rebind` executes the module of the host's function
again, which imports the others again, and binds the function to the new globals:

    requests = 0                    # each process has its own, and a restart resets it
    def scenario(sim):
        leaders = []                # a closure variable stays shared, so the test can look into its programs
        async def serve(host): ...

`sys.modules` holds the modules of the running process, so that a late import or `pickle` finds that process's classes.
Other packages are loaded once, and `memory` swaps their state. That includes user packages with compiled modules, many
of which cannot be loaded twice.
"""

from __future__ import annotations

import ast
import functools
import importlib
import importlib.util
import itertools
import re
import sys
import sysconfig
import types
from collections.abc import Callable, Collection
from importlib.machinery import ModuleSpec, SourceFileLoader
from pathlib import Path
from typing import Any

from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import OWN_PACKAGE

Modules = dict[str, types.ModuleType]
_INSTALLED = re.compile(r"[/\\](?:site|dist)-packages[/\\]")
_others: set[str] = set()  # the full names of modules that are not part of the program
_codes: dict[str, tuple[int, types.CodeType]] = {}  # by path: the time of modification, and the code
_known: dict[str, tuple[str | None, bool]] = {}  # by name: its file, and whether it is part of the program


class Bookmark:
    """A position in `sys.modules`. New modules go to its end, so they are found without a look at the others."""

    def __init__(self, skip: int = 0) -> None:
        """Mark the position before the last `skip` modules."""
        self.count = len(sys.modules) - skip
        self._name = next(itertools.islice(reversed(sys.modules), skip, None), None)

    def after(self) -> list[str] | None:
        """Return the names after the position, or None if a module before it was removed."""
        names = [*itertools.islice(reversed(sys.modules), max(0, len(sys.modules) - self.count) + 1)]
        return names[-2::-1] if len(sys.modules) >= self.count and names[-1] == self._name else None


class Switch:
    """Swaps the program's modules in `sys.modules`.

    Attributes:
        holds: the program's modules that are there now.
        outside: those that were loaded before the run, and are restored after it.
        isolated: installed packages that count as part of the program.
    """

    _mark: Bookmark | None = None  # no module before it is part of the program

    def __init__(self) -> None:
        self.isolated: set[str] = set()
        self.outside: Modules = self._program_modules()
        self.holds = self.outside
        self._count = len(sys.modules)

    def isolate(self, packages: Collection[str]) -> None:
        """Treat these packages as part of the program from now on."""
        self.isolated.update(packages)
        self.outside |= self._program_modules()
        self._count = -1

    def to(self, modules: Modules) -> None:
        """Replace the program's modules in `sys.modules` with these."""
        if modules is self.holds:
            return
        if len(sys.modules) != self._count:  # a module was imported
            self.holds.clear()
            self.holds.update(self._program_modules())
        for name in self.holds:
            sys.modules.pop(name, None)
        sys.modules.update(modules)
        self.holds, self._count = modules, len(sys.modules)

    def back(self) -> None:
        """Restore the modules from before the run."""
        self.to(self.outside)

    def _program_modules(self) -> Modules:
        names = Switch._mark.after() if Switch._mark is not None else None
        names = [*sys.modules] if names is None else names
        _others.update(
            name for name in names if name not in _others and not _is_program(name.partition(".")[0])
        )
        names = [*itertools.dropwhile(_others.__contains__, names)]
        Switch._mark = Bookmark(skip=len(names))
        modules = {name: sys.modules[name] for name in names if name not in _others and name in sys.modules}
        if self.isolated:
            modules |= {
                name: module
                for name, module in list(sys.modules.items())
                if name.partition(".")[0] in self.isolated
            }
        return modules


def _is_program(package: str) -> bool:
    """Whether a top-level module is the user's own, and pure Python."""
    module = sys.modules.get(package)
    known = _known.get(package)
    if known is not None and (module is None or known[0] == file_of(module)):
        return known[1]
    if module is None or package in sys.stdlib_module_names or package in ("__main__", "__mp_main__"):
        return False
    _known[package] = file_of(module), _is_own(package, module)
    return _known[package][1]


def _is_own(package: str, module: types.ModuleType) -> bool:
    if is_installed_file(file_of(module)):
        return False
    if getattr(module, "__spec__", None) is None or module.__name__.partition(".")[0] == OWN_PACKAGE:
        return False
    parts = [
        part for name, part in list(sys.modules.items()) if name == package or name.startswith(f"{package}.")
    ]
    files = [file for part in parts if (file := file_of(part))]
    return bool(files) and all(file.endswith(".py") and not is_installed_file(file) for file in files)


def rebind(function: Callable[..., Any], known: dict[int, Any] | None = None) -> Callable[..., Any]:
    """Return a copy of a program's function with the globals of the running process; return other objects as is."""
    known = {} if known is None else known
    if id(function) in known:
        return known[id(function)]  # type: ignore[no-any-return]
    if isinstance(function, functools.partial):
        return functools.partial(rebind(function.func, known), *function.args, **function.keywords)
    if not isinstance(function, types.FunctionType):
        return function
    module = _reload(function.__globals__)
    if module is None:
        return function
    # A variable that holds a function is the program's; any other is one that the test may look at, and stays shared.
    cells = function.__closure__ or ()
    owned = tuple(types.CellType() if _holds_function(cell) else cell for cell in cells)
    copy = types.FunctionType(
        function.__code__, vars(module), function.__name__, function.__defaults__, owned or None
    )
    copy.__kwdefaults__, copy.__qualname__ = function.__kwdefaults__, function.__qualname__
    copy.__dict__.update(function.__dict__)
    known[id(function)] = copy
    for cell, own in zip(cells, owned, strict=True):
        if own is not cell:
            own.cell_contents = rebind(cell.cell_contents, known)
    return copy


def _holds_function(cell: types.CellType) -> bool:
    try:
        return isinstance(cell.cell_contents, types.FunctionType)
    except ValueError:  # not set yet
        return False


def _reload(variables: dict[str, Any]) -> types.ModuleType | None:
    """Return the running process's copy of the module that has these globals, loading it if necessary."""
    name, spec = variables.get("__name__"), variables.get("__spec__")
    if (
        not isinstance(name, str)
        or spec is None
        or spec.loader is None
        or not _is_program(name.partition(".")[0])
    ):
        return None
    package, _, child = name.rpartition(".")
    parent = _package(package) if package and name not in sys.modules else None
    loaded = sys.modules.get(name)
    if loaded is not None:
        return loaded
    module = importlib.util.module_from_spec(spec)
    sys.modules[name] = module
    try:
        _execute(module, spec)
    except BaseException:
        sys.modules.pop(name, None)
        raise
    if parent is not None:
        setattr(parent, child, module)
    return module


def _package(name: str) -> types.ModuleType | None:
    """Import a package; None if there is none, as for a name that pytest has made from the path of a test."""
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as error:
        if f"{name}.".startswith(f"{error.name}."):
            return None
        raise


def _execute(module: types.ModuleType, spec: ModuleSpec) -> None:
    assert spec.loader is not None, "checked by the caller"
    path = spec.origin
    if path is None or not (isinstance(spec.loader, SourceFileLoader) or _assert_rewriter(spec.loader)):
        spec.loader.exec_module(module)
        return
    changed_ns = Path(path).stat().st_mtime_ns
    at_ns, code = _codes.get(path, (0, None))
    if code is None or at_ns != changed_ns:
        code = _compile(spec.loader, spec.name, path)
        _codes[path] = changed_ns, code
    exec(code, vars(module))  # noqa: S102 - what the loader does


def _assert_rewriter(loader: Any) -> Callable[..., None] | None:
    """Return pytest's function that rewrites assertions, if the loader is pytest's."""
    home = type(loader).__module__
    is_pytest = home == "_pytest.assertion.rewrite" and hasattr(loader, "config")
    return getattr(sys.modules[home], "rewrite_asserts", None) if is_pytest else None


def _compile(loader: Any, name: str, path: str) -> types.CodeType:
    """Compile a module as its loader does; pytest's would repeat that for each process if it cannot write bytecode."""
    rewrite = _assert_rewriter(loader)
    if rewrite is None:
        code: types.CodeType = loader.get_code(name)
        return code
    source = loader.get_data(path)
    tree = ast.parse(source, path)
    rewrite(tree, source, path, loader.config)
    return compile(tree, path, "exec", dont_inherit=True)


def file_of(module: Any) -> str | None:
    """Return the path of a module's file, if it has one."""
    is_module = issubclass(type(module), types.ModuleType)
    file = cpython.module_dict(module).get("__file__") if is_module else getattr(module, "__file__", None)
    return file if isinstance(file, str) else None


def is_installed_file(path: str | None) -> bool:
    """Whether a module's file is of an installed package."""
    return path is not None and _INSTALLED.search(path) is not None


def is_user_file(path: str) -> bool:
    """Whether a file is the user's: neither installed, nor Python's own, nor of this package."""
    return not path.startswith(("<", *_FOREIGN)) and not is_installed_file(path)


_FOREIGN = (str(Path(__file__).parents[2]), sysconfig.get_path("stdlib"))
