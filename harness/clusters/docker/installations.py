"""Selects the files that a server in `--binaries` or `--upgrade-to` needs in its containers.

Both flags name a directory with the server's programs. An *installation* is those programs with their other files. Its
*root* is that directory, or its parent if it is named `bin` or `sbin`.

Usually all of the root is the server's, and is copied into a cached Docker image. But a root may be *shared* with the
user's other work, as when `--binaries bin` is given in a project's folder. Then each entry is decided by itself:

    entry                                    is copied
    bin/, lib/                               into the cached image: installations usually have them
    libs/, which the script bin/kvd names    into the cached image
    conf/, notes.txt                         into each container, since they are small
    datasets/ of 1 GiB, .env                 not at all, unless a program names them and they fit the limits

The user's other files stay out of the image, because they may hold secrets, and each edit would build it again.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.definition.config import Config
from splitbrain.harness.errors import ConfigError

# The limits for an image.
BYTES_MAX = 4 << 30
FILES_MAX = 200_000
# The limits for the entries of a shared root that no program names. They are sent again for each container.
UNNAMED_BYTES_MAX = 16 << 20
UNNAMED_FILES_MAX = 1_000
#: How much of each program is searched for names. A compiled one has the paths of its libraries near its start.
SEARCHED_BYTES = 1 << 20

SYSTEM_ROOTS = (Path("/"), Path("/usr"))
_USUAL_FOLDERS = ("lib", "lib64", "libexec", "share")
#: These folders are left out, since they change without a new build, and a `.venv` is often that of splitbrain.
#: Except for `.git`, one is copied all the same if a program names it.
_SKIPPED_FOLDERS = (".git", ".venv", "__pycache__")


class Selection(NamedTuple):
    """The files, links and empty folders to copy, by their destination."""

    for_image: list[Path]
    for_containers: list[Path]


class _Contents(NamedTuple):
    """Files, links and empty folders, and their total size."""

    paths: list[Path]
    size_bytes: int


def select(config: Config) -> Selection:
    """Return the files of a run's installations. The *store*, the folder with the results of runs, is never copied.

    Raises:
        ConfigError: an installation is the operating system's, or is too large.
    """
    store = Path(config.store).resolve()
    for_image: set[Path] = set()
    for_containers: set[Path] = set()
    for directory in (config.binaries, config.upgrade_to):
        if directory:
            selection = _select_from(Path(directory), store)
            for_image.update(selection.for_image)
            for_containers.update(selection.for_containers)
    return Selection(sorted(for_image), sorted(for_containers - for_image))


def root_of(directory: Path) -> Path:
    """Return the root of the installation whose programs are in a directory."""
    root = directory.parent if directory.name in ("bin", "sbin") else directory
    if root in SYSTEM_ROOTS:
        raise ConfigError(
            f"the programs are in {directory}, which would replace a container's own; give a separate installation, "
            "or --image"
        )
    return root


def _select_from(directory: Path, store: Path) -> Selection:
    """Select the files of one installation: its whole root if possible, and otherwise by the table above."""
    root = root_of(directory)
    named = _entries_named_by_programs(directory, root, store)
    if not _is_shared(directory, root):
        skipped_but_named = [entry for entry in named if entry.name in _SKIPPED_FOLDERS]
        whole = _contents([root, *skipped_but_named], store, BYTES_MAX, FILES_MAX)
        if whole is not None:
            return Selection(whole.paths, [])
        # It is too large, so it probably holds data too. Treat it as shared.

    if root == directory:
        programs = [entry for entry in _entries(root, store) if entry.is_file()]
    else:
        programs = [directory, *(root / name for name in _USUAL_FOLDERS)]
    needed = _contents(programs, store, BYTES_MAX, FILES_MAX)
    if needed is None:
        raise ConfigError(
            f"the installation of {directory} has more than {BYTES_MAX >> 30} GiB or {FILES_MAX:,} files to copy into "
            "containers; give a directory with only the server, or --image"
        )

    # A name is only a guess: `$1/data` in a script need not mean the root's `data`. So its size rejects nothing.
    room = (BYTES_MAX - needed.size_bytes, FILES_MAX - len(needed.paths))
    folders = [entry for entry in named if entry.is_dir() and entry not in programs]
    in_image = needed.paths + _smallest_that_fit(folders, store, *room)
    in_containers = _smallest_that_fit(filter(Path.is_file, named), store, *room)
    if not Path.home().is_relative_to(root):  # a home directory is too private to copy on a guess
        unnamed = [
            entry
            for entry in _entries(root, store)
            if entry not in (*programs, *named) and _is_visible(entry)
        ]
        in_containers += _smallest_that_fit(unnamed, store, UNNAMED_BYTES_MAX, UNNAMED_FILES_MAX)
    return Selection(in_image, in_containers)


def _is_visible(entry: Path) -> bool:
    return not entry.name.startswith(".") and entry.name not in _SKIPPED_FOLDERS


def _is_shared(directory: Path, root: Path) -> bool:
    """Whether a root holds more than the server."""
    # Rust's build directory, such as target/release, also has gigabytes of intermediate files.
    if (directory / ".cargo-lock").exists():
        return True
    if root == directory:  # the user has asked for exactly this directory
        return False
    return Path.cwd().is_relative_to(root) or Path.home().is_relative_to(root)


def _entries(folder: Path, store: Path) -> list[Path]:
    """Return the readable entries of a folder, except for the store."""
    if not (folder.is_dir() and os.access(folder, os.R_OK)):
        return []
    return [entry for entry in sorted(folder.iterdir()) if entry != store and os.access(entry, os.R_OK)]


def _entries_named_by_programs(directory: Path, root: Path, store: Path) -> list[Path]:
    """Return the entries of the root that a program in the directory names in a path."""
    names: set[str] = set()
    for program in _entries(directory, store):
        if program.is_symlink():
            names.update(program.readlink().parts)
        if program.is_file():
            with program.open("rb") as content:
                names.update(_names_in(content.read(SEARCHED_BYTES)))
    return [entry for entry in _entries(root, store) if entry.name in names and entry.name != ".git"]


def _names_in(program: bytes) -> list[str]:
    r"""Return the names in a program's bytes that may be files or folders of its installation.

    >>> _names_in(b'exec java -cp "$base/libs/*"'), _names_in(b"\x7fELF\0$ORIGIN/../plugins\0/src/db/target/x.rs")
    (['libs'], ['plugins'])
    """
    is_compiled = b"\0" in program
    if is_compiled:  # it also has the paths of its sources, so only relative paths count
        pattern = rb"(?:\$ORIGIN|\$\{ORIGIN\}|\.\.)(?:/\.\.)*/([\w.+-]+)"
    else:
        pattern = rb"/([\w.+-]+)"
    return [name.decode() for name in re.findall(pattern, program)]


def _smallest_that_fit(entries: Iterable[Path], store: Path, bytes_max: int, files_max: int) -> list[Path]:
    """Return the contents of as many entries as fit the limits, the smallest first."""
    candidates = []
    for entry in entries:
        contents = _contents([entry], store, bytes_max, files_max)
        if contents is not None:
            candidates.append(contents)

    paths: list[Path] = []
    size_bytes = 0
    for contents in sorted(candidates, key=lambda candidate: candidate.size_bytes):
        has_room = size_bytes + contents.size_bytes <= bytes_max
        if has_room and len(paths) + len(contents.paths) <= files_max:
            paths += contents.paths
            size_bytes += contents.size_bytes
    return paths


def _contents(entries: Iterable[Path], store: Path, bytes_max: int, files_max: int) -> _Contents | None:
    """Return all that is in some files and folders; None if it exceeds a limit."""
    paths = []
    size_bytes = 0
    for entry in dict.fromkeys(entries):
        for path in _walk(entry, store):
            paths.append(path)
            size_bytes += path.lstat().st_size
            if size_bytes > bytes_max or len(paths) > files_max:
                return None
    return _Contents(paths, size_bytes)


def _walk(top: Path, store: Path) -> Iterator[Path]:
    """Yield a file itself; for a folder, the readable files, the links and the empty folders in it."""
    if top.is_file():
        yield top
    for parent, folders, files in os.walk(top):
        if not folders and not files:
            yield Path(parent)
        # `os.walk` enters only the folders that stay in this list.
        folders[:] = [
            name for name in folders if name not in _SKIPPED_FOLDERS and Path(parent, name) != store
        ]
        for name in (*folders, *files):
            path = Path(parent, name)
            is_readable_file = os.access(path, os.R_OK) and path.is_file()
            if is_readable_file or path.is_symlink():
                yield path
