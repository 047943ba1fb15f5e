"""Resolve the paths in a configuration, and keep them valid across checkouts. `Setting.path` marks such settings.

A relative path is looked up next to the file that contains it, and then in the current directory.

Run directories, saved failures and sweeps store paths relative to their own folder, if they are in the
checkout. If the stored run has moved, each path resolves to the file with the longest matching suffix (*tail*) under a
parent folder or the current directory. So a replay tests the current checkout, even if the old one still exists.

    saved as   /ci/build-17/tests/mydb.py:MyDb
    plan at    /home/me/project/failures/x/plan.json
    found at   /home/me/project/tests/mydb.py:MyDb

Directory names such as `bin` are common, so a directory is made relative, and searched for, only within the project.

A `row` is a `Setting` from `harness.definition.config.table`. Its `path` is "file", "directory", "output", or "spec"
for an import spec such as `FILE.py:CLASS` or the command line of a node. Its `owner` is "machine" if the
setting describes this machine rather than the test, as an SSH key does. A *saved failure* is a run that is kept in the
project as a regression test. A *plan* is the file from which a run is replayed, and the *store* is the folder that
holds the runs. Searches go through `parents[:-1]`: all parents of a folder except the file system's root.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.harness import parts
from splitbrain.harness.definition.config.cluster_kinds import CLUSTER_KINDS
from splitbrain.harness.definition.config.model import Config, values_of, with_values
from splitbrain.harness.definition.config.own_code import absolute, map_command, short
from splitbrain.harness.definition.config.table import SETTINGS, Setting

DEFAULT_STORE = Config().store
_INPUT_PATH_SETTINGS = {name: row for name, row in SETTINGS.items() if row.path not in (None, "output")}
_PROJECT_MARKS = (".git", "splitbrain.toml", "pyproject.toml")


def is_image_archive(image: str) -> bool:
    """Whether the setting `image` names an archive from `docker save`, rather than an image in the engine."""
    return image.endswith((".tar", ".tar.gz", ".tgz", ".tar.xz", ".tar.bz2", ".tar.zst"))


def from_here(path: str | Path) -> Path:
    """Return a path below the current folder as a relative one, which also holds in another checkout."""
    path, cwd = Path(path), Path.cwd()
    return path.relative_to(cwd) if path.is_relative_to(cwd) and cwd != cwd.parent else path


def anchored(values: Mapping[str, Any], folders: Sequence[Path], cluster: Any) -> dict[str, Any]:
    """Return these settings with each relative path resolved against the first of `folders` in which it exists."""

    def find(row: Setting, text: str) -> str:
        if row.path == "spec":
            return _anchored_spec(text, folders)
        if text.startswith("~"):
            return text
        return str(_first_existing(row, (folder / text for folder in folders)) or folders[0] / text)

    return {**values, **_map_values(values, cluster, find)}


def _anchored_spec(spec: str, folders: Sequence[Path]) -> str:
    """Resolve the files in an import spec or a node's command line against the first folder that has them."""

    def find(name: str) -> str:
        # If no folder has the file, fall back to the current directory, which leaves the name unchanged.
        folder = next((base for base in folders if os.path.isfile(base / name)), Path())  # noqa: PTH113 - a long word must not raise
        return name if folder.resolve() == Path.cwd() else str((folder / name).absolute())

    if parts.prefix_of(spec):
        return _map_words(spec, find)
    module, _, member = spec.partition(":")
    if module.isidentifier() and member.isidentifier() and (file := Path(find(f"{module}.py"))).is_absolute():
        # MODULE:NAME looks like a variant of a built-in system, such as redis:Valkey. So take it for the file
        # MODULE.py only if that file mentions NAME.
        is_defined = os.access(file, os.R_OK) and member.encode() in file.read_bytes()
        return f"{file}:{member}" if is_defined else spec
    return map_name(spec, lambda path: Path(find(str(path))))


def with_absolute_paths(config: Config) -> Config:
    """Return the configuration with paths that do not depend on the current directory."""

    def make_absolute(row: Setting, text: str) -> str:
        if row.path == "spec":
            return absolute(text)
        # Keep ~, so that the path works for another user too.
        if row.owner == "machine" and text.startswith("~"):
            return text
        return os.path.abspath(os.path.expanduser(text))  # noqa: PTH100, PTH111 - keeps links, and never raises

    return _map_texts(config, make_absolute)


def portable(config: Config, folder: Path) -> Config:
    """Return the configuration with paths relative to the folder in which it will be saved."""
    folder = folder.resolve()

    def relative(row: Setting, path: Path) -> Path:
        if not (path.is_absolute() and _first_existing(row, [path])):
            return path
        real = path.parent.resolve() / path.name
        if row.path == "directory" or row.owner == "machine":
            is_in_checkout = any(map(real.is_relative_to, _projects_of(folder)))
        else:  # a file under another top-level directory, such as /usr, is not part of the checkout
            is_in_checkout = path.resolve().parts[:2] == folder.parts[:2]
        return Path(os.path.relpath(real, folder)) if is_in_checkout else path

    return replace(map_paths(config, relative), store=str(from_here(config.store)))


def located(config: Config, plan_file: Path, *, is_saved_failure: bool = False) -> Config:
    """Return the configuration of a plan that was read from this file, with the paths of this checkout."""
    folder = plan_file.resolve().parent
    # A run has moved if it is no longer inside the store in which it was recorded.
    has_moved = is_saved_failure or (
        Path(config.store).is_absolute() and not folder.is_relative_to(config.store)
    )
    # Above the project, a file in a shared directory such as /tmp may be another user's, and must not be run.
    parents = enumerate(folder.parents[:-1])
    roots = (*(parent for level, parent in parents if level <= 1 or not _is_shared(parent)), Path.cwd())

    def find(row: Setting, path: Path) -> Path:
        if row.path == "directory":
            return _find_directory(row, path, folder)
        if not path.is_absolute() and (folder / path).is_file():
            return Path(os.path.normpath(folder / path))
        if path.is_file() and not has_moved:
            return path
        # The last tail is the bare file name, which may match an unrelated file. Try it only if the stored file is
        # gone, or the plan is a saved failure.
        tails = _tails(path) if is_saved_failure or not path.is_file() else _tails(path)[:-1]
        return _first_existing(row, (root / tail for tail in tails for root in roots)) or path

    config = map_paths(config, find)
    return replace(config, store=DEFAULT_STORE) if is_saved_failure else config


def _is_shared(directory: Path) -> bool:
    return directory.is_dir() and bool(directory.stat().st_mode & stat.S_ISVTX)


def _find_directory(row: Setting, path: Path, folder: Path) -> Path:
    """Map a directory that is named by a plan in `folder` to this checkout."""
    projects = _projects_of(folder)
    if not path.is_absolute():
        exact = Path(os.path.normpath(folder / path))
        # Otherwise try the path without its leading "..", under each project.
        elsewhere = (root / tail for tail in _tails(path)[:1] for root in (*projects, Path.cwd()))
        return _first_existing(row, (exact, *elsewhere)) or exact
    if not _first_existing(row, [path]):
        return (
            _first_existing(row, (root / tail for tail in _tails(path) for root in (*projects, Path.cwd())))
            or path
        )
    # An absolute directory may belong to another checkout, whose root has a folder of runs or saved failures at the
    # same relative path as our project does. In that case, prefer the same directory in our project.
    counterparts = (
        root / path.relative_to(old_root)
        for old_root in (path, *path.parents[:-1])
        for root in projects
        if root != folder.parent and (old_root / folder.parent.relative_to(root)).is_dir()
    )
    return _first_existing(row, counterparts) or path


def _projects_of(folder: Path) -> list[Path]:
    """Return the directories above a run or a saved failure that may be its project, the nearest first."""
    # Level 1 is the directory that contains the store, as in PROJECT/store/RUN.
    return [
        parent
        for level, parent in enumerate(folder.parents[:-1])
        if level == 1 or parent == Path.cwd() or any((parent / mark).exists() for mark in _PROJECT_MARKS)
    ]


def project_of(spec: str) -> Path | None:
    """Return the root of the project that contains the file in `FILE.py:NAME`; None for any other name."""
    file, colon, _ = spec.partition(".py:")
    if not colon:
        return None
    folder = Path(file).parent.resolve()
    roots = (
        parent
        for parent in (folder, *folder.parents[:-1])
        if any((parent / mark).exists() for mark in _PROJECT_MARKS)
    )
    return next(roots, folder)


def _tails(path: Path) -> list[Path]:
    """Return the suffixes of a path, longest first."""
    names = [part for part in path.parts if part not in ("..", path.anchor)]
    return [Path(*names[start:]) for start in range(len(names))]


def _first_existing(row: Setting, candidates: Iterable[Path]) -> Path | None:
    exists = os.path.isdir if row.path == "directory" else os.path.isfile
    return next((path for path in candidates if exists(path)), None)


def with_files_of(config: Config, source: Config) -> Config:
    """Return the configuration with the paths of `source`.

    If `source` names a different workload, the workload is not replaced, because the plan's operations came from it.
    """
    values = {name: value for name, value in values_of(source).items() if SETTINGS[name].path}
    if short(source.workload) != short(config.workload):  # compare the names without their directories
        del values["workload"]
    return with_values(config, values)


def map_paths(config: Config, change: Callable[[Setting, Path], Path]) -> Config:
    """Apply `change` to the path of every local file and directory that the configuration reads."""

    def change_text(row: Setting, text: str) -> str:
        return map_name(text, partial(change, row)) if row.path == "spec" else str(change(row, Path(text)))

    return _map_texts(config, change_text)


def _map_texts(config: Config, change: Callable[[Setting, str], str]) -> Config:
    return with_values(config, _map_values(values_of(config), config.cluster, change))


def _map_values(
    values: Mapping[str, Any], cluster: Any, change: Callable[[Setting, str], str]
) -> dict[str, Any]:
    """Apply `change` to the settings that name an input, and return those. Validation reports wrong types later."""

    def changed(row: Setting, value: Any) -> Any:
        if isinstance(value, list | tuple):
            return type(value)(changed(row, item) for item in value)
        is_path = value and isinstance(value, str) and (row.name != "image" or is_image_archive(value))
        return change(row, value) if is_path else value

    # If the cluster's programs live on other machines, so do the directories that the settings name.
    kind = CLUSTER_KINDS.get(str(cluster))
    has_remote_programs = kind is not None and kind.programs == "remote"
    return {
        name: changed(row, values[name])
        for name, row in _INPUT_PATH_SETTINGS.items()
        if name in values and not (row.path == "directory" and has_remote_programs)
    }


def map_name(name: str, change: Callable[[Path], Path]) -> str:
    """Change the path in `FILE.py:NAME`, or the paths in the command line of a node.

    >>> [map_name(name, lambda path: Path(path.name)) for name in ("/a/db.py:Db", "maelstrom:/a/node -v", "raft")]
    ['db.py:Db', 'maelstrom:./node -v', 'raft']
    """

    def change_word(word: str) -> str:
        if "/" not in word or ":" in word or (path := change(Path(word))) == Path(word):
            return word
        return str(path) if "/" in str(path) else f"./{path}"

    if parts.prefix_of(name):
        return _map_words(name, change_word)
    file, colon, member = name.partition(".py:")
    return f"{change(Path(f'{file}.py'))}:{member}" if colon else name


def _map_words(name: str, change: Callable[[str], str]) -> str:
    try:
        return map_command(name, lambda words: list(map(change, words)))
    except ValueError:  # reported when the system is loaded
        return name
