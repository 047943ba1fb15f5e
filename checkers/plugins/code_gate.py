"""Decides whether user code may be loaded, so that opening a data file can never run arbitrary code.

Code is named by an *import spec*, such as ``my_model.py:MyModel``. Code that the user names directly is always loaded.
But a file, such as a history that someone else sent, can name code too. The code that reads such a file declares this
with `named_by`. Within that block, `checkers.plugins.own_code` loads only what `admit` accepts.

A *run* is the directory of results of one test, and a *store* is a directory of runs. Code that a run names is accepted
only if the run is the user's own, which means that

- the run is in a store of the project (the current directory), and the code is a source file of that project; or
- this user has already run that code with that store on this machine (`remember`).

Neither rule trusts the contents of the run, because the sender of a run can write anything into it.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import NamedTuple

from splitbrain.checkers.errors import HistoryError
from splitbrain.checkers.plugins import user_state

_RECORD_KIND = "stores"  # the kind of record in `user_state` under which `remember` writes
#: The limits on how many of the project's TOML files are searched for stores, and on the size of each.
_CONFIG_FILES_MAX, _CONFIG_BYTES_MAX = 100, 1 << 20
#: The directories that hold installed packages.
_PACKAGE_DIRECTORIES = frozenset({"site-packages", "dist-packages"})


class CodeNotAllowedError(HistoryError):
    """A file names code, and the user has not allowed it to run."""


class _Source(NamedTuple):
    """A data file that names code; see `named_by`."""

    name: str
    trusts_own_runs: bool


#: The file from which names of code currently come; None if they come from the user, or the user has allowed them.
_source: ContextVar[_Source | None] = ContextVar("source of the names of code", default=None)


@contextlib.contextmanager
def named_by(file: str | Path, *, allow_code: bool = False, trusts_own_runs: bool = False) -> Iterator[None]:
    """Declare that within the block, the names of code come from this file.

    Args:
        file: the history, plan or table that is being read.
        allow_code: the user has allowed any code that it names.
        trusts_own_runs: allow the code if the file belongs to one of the user's own runs; see the module.
    """
    token = _source.set(None if allow_code else _Source(str(file), trusts_own_runs))
    try:
        yield
    finally:
        _source.reset(token)


def admit(spec: str, files: Iterable[Path]) -> Path | None:
    """Return the first candidate file for the import spec that may be loaded.

    The result is None if the user named the code and there is no candidate.

    Raises:
        CodeNotAllowedError: a data file named the code, and no candidate may be loaded.
    """
    source = _source.get()
    if source is None:
        return next(iter(files), None)
    from splitbrain.checkers.formats.stores import is_stored_run  # noqa: PLC0415 - it would delay the start of nodes

    with contextlib.suppress(OSError, ValueError):  # a name that no file can have
        run = Path(source.name).resolve().parent
        may_be_own_run = source.trusts_own_runs and Path(source.name).is_file() and is_stored_run(run)
        for file in files if may_be_own_run else ():
            if _is_remembered(run, file) or _is_of_project(run, file.resolve()):
                return file
    raise CodeNotAllowedError(
        f"{source.name or 'the history'}: it names the Python code {spec[:500]}, which was not run; if you trust "
        "that code, pass --allow-code (in Python, allow_code=True)"
    )


def remember(run: Path, file: Path) -> None:
    """Record that the user ran the code in this file for a run, so that the runs of its store may name it."""
    user_state.write(_RECORD_KIND, _record_name(run, file), b"")


def _is_remembered(run: Path, file: Path) -> bool:
    return user_state.read(_RECORD_KIND, _record_name(run, file)) is not None


def _record_name(run: Path, file: Path) -> str:
    """Return the name of the record for this run's store and this code file. The record itself is empty."""
    import hashlib  # noqa: PLC0415 - few histories name code

    return hashlib.sha256(os.fsencode(f"{run.resolve().parent}\0{file.resolve()}")).hexdigest()


def _is_of_project(run: Path, file: Path) -> bool:
    """Whether the run is in one of the project's stores, and the file is one of the project's sources.

    Code inside a store does not count, since it may have arrived with a run. Nor does an installed package.
    """
    project = Path.cwd().resolve()
    # The root directory is not a project, since it would contain every file.
    if project == project.parent or not file.is_relative_to(project):
        return False
    stores = [(project / store).resolve() for store in _stores_of(project)]
    return (
        any(map(run.is_relative_to, stores))
        and not any(map(file.is_relative_to, stores))
        and _PACKAGE_DIRECTORIES.isdisjoint(file.relative_to(project).parts)
    )


def _stores_of(project: Path) -> Iterator[str]:
    """Yield the default folders of runs, and those that the project's configuration files name."""
    import tomllib  # noqa: PLC0415 - few histories name code

    from splitbrain.checkers.formats.unpack import read_document  # noqa: PLC0415

    yield from ("store", "nightly")
    for file in sorted(project.glob("*.toml"))[:_CONFIG_FILES_MAX]:
        # An unreadable file is reported by the commands that need it.
        with contextlib.suppress(OSError, ValueError, RecursionError):
            settings = tomllib.loads(read_document(file, str(file), _CONFIG_BYTES_MAX).decode())
            yield from (name for name in map(settings.get, ("store", "artifacts")) if isinstance(name, str))
