"""Loads user-defined models, systems, workloads, checkers and scenarios.

*Own code* is code that the user wrote. It is named by an import spec, ``FILE.py:NAME`` or ``MODULE:NAME``; in names and
parameters, a *place* is such a spec.

Rules
    1. Every failure to load, including any exception during the import, becomes an `OwnCodeError`. Its message names
       the option, the import spec, the problem and the remedy.
    2. A file can import the modules beside it, as a script can. But it never shadows a library of its own name: in a
       user's `redis.py`, ``import redis`` finds the library.
    3. A stored import spec has an absolute path, so that a stored run can be rechecked from any directory. On another
       machine, ever shorter suffixes of that path are tried below the current directory.
    4. Nothing is imported, and `sys.path` does not change, before `checkers.plugins.code_gate` has admitted the file.
       That gate rejects code that was named by an untrusted data file rather than by the user.
"""

from __future__ import annotations

import contextlib
import importlib
import importlib.util
import os
import sys
from collections.abc import Iterator
from functools import cache
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Any

from splitbrain.checkers.plugins import code_gate


class OwnCodeError(ValueError):
    """User-defined code could not be loaded; the message names the problem and the remedy."""


def is_place(name: str) -> bool:
    """Whether the name is an import spec, rather than the name of something built in."""
    return ":" in name


def absolute(place: str, beside: Path | None = None) -> str:
    """Make an import spec's file path absolute. The file is looked for in the folder `beside` first.

    >>> absolute("package.module:Class")
    'package.module:Class'
    """
    module_or_file, colon, name = place.rpartition(":")
    if not module_or_file.endswith(".py"):
        return place
    return f"{file_beside(module_or_file, beside)}{colon}{name}"


def file_beside(name: str, beside: Path | None = None) -> str:
    """Return the absolute path of a file: in the folder `beside` if it is there, or else in the current directory."""
    path = Path(name).expanduser()
    if beside is not None and (beside / path).is_file():
        path = beside / path
    return str(path.absolute())


def short(name: str) -> str:
    """Return a short name of an import spec, for headlines and file names.

    That is the class name for a file, and the module and class names for a module. Any other name is unchanged.

    >>> short("/home/me/my_db.py:MyDb"), short("raft"), short("postgresql:ReadCommitted")
    ('MyDb', 'raft', 'postgresql-ReadCommitted')
    """
    module_or_file, _, attribute = name.rpartition(":")
    if not module_or_file:  # not an import spec
        return name
    if module_or_file.endswith(".py"):
        return attribute.rpartition(".")[2]
    return f"{module_or_file.rpartition('.')[2]}-{attribute.rpartition('.')[2]}"


def load(option: str, place: str, what: str = "CLASS") -> Any:
    """Import and return the object that an import spec names.

    Args:
        option: the command-line option that gave the spec, such as `--model`, for messages.
        place: the import spec.
        what: the placeholder for the object's name in messages, such as ``CLASS``.

    Raises:
        OwnCodeError: the object cannot be loaded (rule 1).
        CodeNotAllowedError: a data file named it, and it is not admitted (rule 4).
    """
    module_or_file, _, name = place.rpartition(":")
    usage = f"give FILE.py:{what} or MODULE:{what}"
    if not module_or_file or not name:
        raise OwnCodeError(
            f"{option} {place}: the name of the {what.lower()} is missing after the file; {usage}"
        )
    module = _import_module(option, place, module_or_file, usage)
    loaded = getattr(module, name, None)
    if loaded is None:
        raise OwnCodeError(f"{option} {place}: {module_or_file} has no {name}; {usage}")
    return loaded


def made(option: str, place: str, see: str) -> Any:
    """Load the object that an import spec names, and instantiate it without arguments if it is a class.

    Args:
        option: the command-line option that gave the spec, for messages.
        place: the import spec.
        see: the page of the manual that describes the required interface, for messages.

    Raises:
        OwnCodeError: the object cannot be loaded, or its constructor fails.
    """
    loaded = load(option, place)
    try:
        return loaded() if isinstance(loaded, type) else loaded
    except (Exception, SystemExit) as error:
        raise OwnCodeError(
            f"{option} {place}: {type(error).__name__}: {error}; give a class without arguments in its "
            f"constructor; see {see}"
        ) from error


def remember(place: str, run: Path) -> None:
    """Tell the gate that the user chose this code for the stored run `run`, so that checking it may load the code."""
    if (file := next(_candidate_files(place.rpartition(":")[0]), None)) is not None:
        code_gate.remember(run, file)


def _candidate_files(module_or_file: str) -> Iterator[Path]:
    """Yield the candidate files for a path or module name, best first, without importing anything."""
    if not module_or_file.endswith(".py"):
        spec = _spec_of(module_or_file)
        yield from [Path(spec.origin)] if spec and spec.origin and spec.has_location else []
        return
    path = Path(os.path.expanduser(module_or_file))  # noqa: PTH111 - an unknown user must not raise
    # Rule 3: for an absolute path, try the path itself and then ever shorter suffixes of it.
    starts = range(len(path.parts) if path.is_absolute() else 1)
    yield from filter(Path.is_file, (Path(*path.parts[start:]) for start in starts))


def _spec_of(module: str) -> ModuleSpec | None:
    """Find a module as an import would. `importlib.util.find_spec` alone would run its parent packages."""
    top_package, *submodules = module.split(".")
    current_directory = str(Path.cwd())
    # Loading will put the current directory first on `sys.path`, so search as if it were there already.
    spec = (
        None
        if top_package in sys.modules or current_directory in sys.path
        else PathFinder.find_spec(top_package, [current_directory, *sys.path])
    )
    with contextlib.suppress(ValueError):  # an empty name, or a module without a spec
        spec = spec or importlib.util.find_spec(top_package)
    for part in submodules:
        spec = spec and PathFinder.find_spec(part, list(spec.submodule_search_locations or ()))
    return spec


def _import_module(option: str, place: str, module_or_file: str, usage: str) -> ModuleType:
    """Import the module or file of an import spec, once the gate has admitted it."""
    # `admit` returns the file to load, or None if there is no candidate. It raises if the code is not allowed.
    path = code_gate.admit(place, _candidate_files(module_or_file))
    if not module_or_file.endswith(".py"):
        path = None  # the gate has admitted the module's file, but a module is imported by its name
    elif path is None:
        raise OwnCodeError(f"{option} {place}: there is no file {module_or_file}; {usage}")
    _add_to_sys_path(str(path.absolute().parent if path else Path.cwd()))
    try:
        return _from_file(path.resolve()) if path else importlib.import_module(module_or_file)
    except OwnCodeError:
        raise
    except (Exception, SystemExit) as error:  # a script without a main guard may exit when it is imported
        if path and isinstance(error, ModuleNotFoundError):
            usage = _remedy_for_missing(error.name or "")
        raise OwnCodeError(
            f"{option} {place} cannot be imported ({type(error).__name__}: {error}); {usage}"
        ) from error


def _remedy_for_missing(module: str) -> str:
    """Never advise installing an unrelated package that is named like one of ours."""
    if module.partition(".")[0] in ("splitbrain", "checkers", "harness", "nemesis", "raft"):
        return "import the names that `splitbrain docs api` lists, if splitbrain's module is meant"
    return "install that module in the same Python as splitbrain"


def module_from_file(path: Path, name: str = "") -> ModuleType:
    """Execute a file as a module, named `name` or else after the file.

    Raises:
        Exception: whatever the module raises when it is executed.
    """
    name = name or path.stem
    spec = importlib.util.spec_from_file_location(name, path)
    assert spec is not None, "a file ending in .py has a loader"
    assert spec.loader is not None, "likewise"
    module = importlib.util.module_from_spec(spec)
    sys.modules.setdefault(name, module)  # where a dataclass looks up its annotations
    spec.loader.exec_module(module)
    return module


def _add_to_sys_path(directory: str) -> None:
    if directory not in sys.path:
        sys.path.insert(0, directory)


@cache
def _from_file(path: Path) -> ModuleType:
    """Execute a file once. If a library has the file's name, imports of that name find the library (rule 2)."""
    other_directories = [entry for entry in sys.path if Path(entry or ".").resolve() != path.parent]
    library = PathFinder.find_spec(path.stem, other_directories)
    # A file that has a library's name is loaded as ``own_NAME``. If that library is imported already, nothing more is
    # needed, since imports look in `sys.modules` first.
    if library is None or path.stem in sys.modules:
        return module_from_file(path, path.stem if library is None else f"own_{path.stem}")
    # Otherwise an import would find the file itself, whose directory is on `sys.path`. Redirect it to the library.
    finder = _LibraryFinder(library)
    sys.meta_path.insert(0, finder)
    try:
        return module_from_file(path, f"own_{path.stem}")
    finally:
        sys.meta_path.remove(finder)


class _LibraryFinder:
    """An import finder that resolves one name to the library that a user's file would shadow."""

    def __init__(self, library: ModuleSpec) -> None:
        self._library = library

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        del path, target
        return self._library if name == self._library.name else None
