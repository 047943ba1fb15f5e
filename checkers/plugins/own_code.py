"""A user's own code by its place, ``FILE.py:NAME`` or ``MODULE:NAME``: models, systems, workloads, checkers, scenarios.

Rules of this module
    1. What cannot be had ends in one sentence that names the option, the place, the fault and the remedy; whatever the
       code raises while it is imported is such a fault.
    2. A file finds its neighbours, as a program does. It never finds itself: `redis.py` may import the library redis.
    3. A place is stored with the whole path of its file, so that a stored run finds it from anywhere. On another
       machine it is looked for below the current directory, by the end of that path.
    4. Nothing is imported, and `sys.path` does not change, before `checkers.plugins.code_gate` has admitted the file.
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
    """There is nothing of that kind at the place; see rule 1."""


def is_place(name: str) -> bool:
    """Whether that is a place rather than the name of one of ours."""
    return ":" in name


def absolute(place: str, beside: Path | None = None) -> str:
    """The place with the whole path of its file; a file that a config file names may lie beside that.

    >>> absolute("package.module:Class")
    'package.module:Class'
    """
    where, colon, name = place.rpartition(":")
    if not where.endswith(".py"):
        return place
    return f"{file_beside(where, beside)}{colon}{name}"


def file_beside(name: str, beside: Path | None = None) -> str:
    """Return the whole path of a file: in the folder `beside` if it is there, or else in the current directory."""
    path = Path(name).expanduser()
    if beside is not None and (beside / path).is_file():
        path = beside / path
    return str(path.absolute())


def short(name: str) -> str:
    """What a place is called in headlines and in the name of a file; a variant of ours says of what.

    >>> short("/home/me/my_db.py:MyDb"), short("raft"), short("postgresql:ReadCommitted")
    ('MyDb', 'raft', 'postgresql-ReadCommitted')
    """
    where, _, called = name.rpartition(":")
    if not where or where.endswith(".py"):
        return called.rpartition(".")[2] if where else name
    return f"{where.rpartition('.')[2]}-{called.rpartition('.')[2]}"


def load(option: str, place: str, what: str = "CLASS") -> Any:
    """The object at that place.

    Args:
        option: that named it, as `--model`.
        place: where it is.
        what: it should be.

    Raises:
        OwnCodeError: there is nothing like that; see rule 1.
        CodeNotAllowedError: data names it; see rule 4.
    """
    where, _, name = place.rpartition(":")
    forms = f"give FILE.py:{what} or MODULE:{what}"
    if not where or not name:
        raise OwnCodeError(
            f"{option} {place}: the name of the {what.lower()} is missing after the file; {forms}"
        )
    module = _module(option, place, where, forms)
    found = getattr(module, name, None)
    if found is None:
        raise OwnCodeError(f"{option} {place}: {where} has no {name}; {forms}")
    return found


def made(option: str, place: str, see: str) -> Any:
    """The object at that place; of a class, one made without arguments.

    Args:
        option: that named it.
        place: where it is.
        see: the page of the manual that tells what it must be.

    Raises:
        OwnCodeError: as `load`, or the class cannot be called so.
    """
    found = load(option, place)
    try:
        return found() if isinstance(found, type) else found
    except (Exception, SystemExit) as error:
        raise OwnCodeError(
            f"{option} {place}: {type(error).__name__}: {error}; give a class without arguments in its "
            f"constructor; see {see}"
        ) from error


def remember(place: str, run: Path) -> None:
    """Record that the user ran this code for a run, so that checking the run may load it again."""
    if (file := next(_files_of(place.rpartition(":")[0]), None)) is not None:
        code_gate.remember(run, file)


def _files_of(where: str) -> Iterator[Path]:
    """Yield the files that a path or the name of a module may stand for, the best first, without importing anything."""
    if not where.endswith(".py"):
        spec = _spec_of(where)
        yield from [Path(spec.origin)] if spec and spec.origin and spec.has_location else []
        return
    path = Path(os.path.expanduser(where))  # noqa: PTH111 - an unknown user must not raise
    starts = range(len(path.parts) if path.is_absolute() else 1)  # rule 3
    yield from filter(Path.is_file, (Path(*path.parts[start:]) for start in starts))


def _spec_of(module: str) -> ModuleSpec | None:
    """Find a module as an import would. `importlib.util.find_spec` alone would run its parent packages."""
    top, *parts = module.split(".")
    here = str(Path.cwd())
    spec = None if top in sys.modules or here in sys.path else PathFinder.find_spec(top, [here, *sys.path])
    with contextlib.suppress(ValueError):  # an empty name, or a module without a spec
        spec = spec or importlib.util.find_spec(top)
    for part in parts:
        spec = spec and PathFinder.find_spec(part, list(spec.submodule_search_locations or ()))
    return spec


def _module(option: str, place: str, where: str, forms: str) -> ModuleType:
    path = code_gate.admit(place, _files_of(where))
    if not where.endswith(".py"):
        path = None
    elif path is None:
        raise OwnCodeError(f"{option} {place}: there is no file {where}; {forms}")
    _find_neighbours(str(path.absolute().parent if path else Path.cwd()))
    try:
        return _from_file(path.resolve()) if path else importlib.import_module(where)
    except OwnCodeError:
        raise
    except (Exception, SystemExit) as error:  # a program that is run when it is imported may well end so
        raise OwnCodeError(
            f"{option} {place} cannot be imported ({type(error).__name__}: {error}); {forms}"
        ) from error


def module_from_file(path: Path, name: str = "") -> ModuleType:
    """The module that a file holds, under the file's name or another one.

    Raises:
        Exception: whatever the module raises when it is run.
    """
    name = name or path.stem
    spec = importlib.util.spec_from_file_location(name, path)
    assert spec is not None, "a file ending in .py has a loader"
    assert spec.loader is not None, "likewise"
    module = importlib.util.module_from_spec(spec)
    sys.modules.setdefault(name, module)  # where a dataclass looks up its annotations
    spec.loader.exec_module(module)
    return module


def _find_neighbours(directory: str) -> None:
    if directory not in sys.path:
        sys.path.insert(0, directory)


@cache
def _from_file(path: Path) -> ModuleType:
    """The file's module, run once; see rule 2."""
    others = [one for one in sys.path if Path(one or ".").resolve() != path.parent]
    library = PathFinder.find_spec(path.stem, others)
    if library is None or path.stem in sys.modules:
        return module_from_file(path, path.stem if library is None else f"own_{path.stem}")
    finder = _Found(library)
    sys.meta_path.insert(0, finder)
    try:
        return module_from_file(path, f"own_{path.stem}")
    finally:
        sys.meta_path.remove(finder)


class _Found:
    """Finds the library that has the name of a user's file."""

    def __init__(self, library: ModuleSpec) -> None:
        self._library = library

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """As `importlib.abc.MetaPathFinder`."""
        del path, target
        return self._library if name == self._library.name else None
