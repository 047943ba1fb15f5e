"""A node's own /tmp, /var/tmp and /dev/shm, on `local` and `virtual`, where it sees this machine's other files.

The three folders start empty, and keep their contents when the node restarts. An entry of the real folder is *revealed*
if the node's launch names a path in it:

    the launch has                                the node gets
    --config=/tmp/a.conf                          a copy of that file
    --plugins=/tmp/build/lib                      an overlay on all of /tmp/build, which keeps the node's changes apart
    LLVM_PROFILE_FILE=/tmp/db/profiles/%m.raw     an overlay on /tmp/db, and in it the real /tmp/db/profiles

Entries that nothing names stay hidden, so that a server's default folder never holds data from outside the run.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.clusters.real.host.scratch import SHARED_MEMORY
from splitbrain.nemesis.linux import programs
from splitbrain.nemesis.linux.mounts import Mount

TMP, VAR_TMP = Path("/tmp"), Path("/var/tmp")  # noqa: S108
#: In an adapter's `environment`, this names the files for code coverage, which the user reads after the run.
COVERAGE_VARIABLE = "LLVM_PROFILE_FILE"
ADVICE = "Each node has its own /tmp, /var/tmp and /dev/shm; to share a file there, see `splitbrain docs clusters`."

# Regular expressions for a path within a text: the boundary before it, and its part after a known directory.
PATH_START = r"(?<![\w.-])"
PATH_TAIL = r"""(?:/[^\s"':;,=()<>|&*]*)?"""


class _Version(NamedTuple):
    changed_ns: int
    size: int


def _version_of(file: Path) -> _Version:
    status = file.stat()
    return _Version(status.st_ctime_ns, status.st_size)


class PrivateFolders:
    """The mounts that give one node its own temporary folders. `close` removes what it keeps outside `directory`.

    Args:
        directory: becomes the node's /dev/shm, and holds the other two folders.
        project: the user's project, which is always revealed.
    """

    def __init__(self, directory: Path, project: Path | None) -> None:
        # The directory that replaces each folder, by the folder's path without links.
        self._replacements = {SHARED_MEMORY.resolve(): directory}
        existing = list(filter(Path.is_dir, (TMP, VAR_TMP)))
        for number, folder in enumerate(existing):
            self._replacements.setdefault(folder.resolve(), directory / f".tmp{number}")
        for replacement in self._replacements.values():
            replacement.mkdir(parents=True, exist_ok=True)
            replacement.chmod(0o1777)
        self._directory = directory
        self._folders = {SHARED_MEMORY, *existing, *self._replacements}  # in each spelling
        self._examined: set[str] = set()  # the texts that name none of the folders
        self._copies: dict[Path, _Version] = {}  # the version of each revealed file that the node has
        self._overlays: dict[Path, Path] = {}  # the directory with the node's changes, by revealed directory
        self._split_directories: set[Path] = set()  # those whose entries are revealed one by one
        self._real_directories: set[Path] = set()
        self._layers: Path | None = None
        if project in self._folders:
            self._reveal_directory(project)
        elif project is not None:
            self._reveal_path(project)

    def close(self) -> None:
        if self._layers is not None:
            scratch.remove_tree(self._layers)

    def changed_files(self) -> Iterator[Path]:
        """Yield the files in the user's directories that the node has written, apart from Python's caches."""
        for directory, changes in self._overlays.items():
            for folder, _, names in os.walk(changes):
                if Path(folder).name != "__pycache__":
                    yield from (directory / Path(folder).relative_to(changes) / name for name in names)

    # -- paths

    def _folder_of(self, path: Path) -> Path | None:
        return next(filter(path.is_relative_to, self._folders), None)

    def staged_path(self, path: Path) -> Path:
        """Return where the node's `path` is while the mounts are made, before the real folders are replaced."""
        folder = self._folder_of(path)
        if folder is None:
            return path
        return self._replacements[folder.resolve()] / path.relative_to(folder)

    def real_path(self, path: Path) -> Path:
        """Return the path at which the harness finds a file that the node has written to `path`."""
        if any(map(path.is_relative_to, self._real_directories)):
            return path
        for directory, changes in self._overlays.items():
            if path.is_relative_to(directory):
                return changes / path.relative_to(directory)
        return self.staged_path(path)

    # -- what the node sees

    def keep_real(self, directory: Path) -> None:
        """Let the node's writes reach this directory, which is created if necessary. A whole folder stays private."""
        for path in {Path(os.path.normpath(directory)), directory.resolve()} - self._folders:
            if self._folder_of(path) is None:
                continue
            path.mkdir(parents=True, exist_ok=True)
            if path.parent not in self._folders:
                self._reveal_path(path)
            self.staged_path(path).mkdir(parents=True, exist_ok=True)
            self._real_directories.add(path)

    def reveal_launch(self, argv: Sequence[str], variables: Mapping[str, str]) -> None:
        """Reveal what the command line and the variables of a node's process name, and the Python that starts it."""
        texts = [*argv, *sys.path, sys.base_prefix, programs.__file__]
        texts += [value for name, value in variables.items() if name != programs.SECRETS_VARIABLE]
        # The module `programs` starts a user's servers; its last argument is an `Order`, which lists their commands.
        if programs.__name__ in argv:
            order = programs.order_of(argv[-1]).revealed(variables)
            profile = order.environment.get(COVERAGE_VARIABLE, "").partition("%")[0]
            if profile.startswith("/"):
                self.keep_real(Path(profile.rpartition("/")[0] or "/"))
            texts += [order.search_path(), *order.files.values(), *order.environment.values()]
            texts += itertools.chain(*order.commands, *order.prepare)
        self.reveal(texts)

    def reveal(self, texts: Iterable[str]) -> None:
        """Reveal the entries that these texts mention."""
        for text in set(texts) - self._examined:
            named_folders = [folder for folder in self._folders if str(folder) in text]
            if not named_folders:  # otherwise its entry may appear later, so it is examined at each start
                self._examined.add(text)
            # A text may contain paths, or be a list of them like PATH, whose entries may be links into a folder.
            embedded_paths = []
            for folder in named_folders:
                for tail in (PATH_TAIL, "/.*"):  # the last path of a line may have any characters
                    embedded_paths += re.findall(f"{PATH_START}{re.escape(str(folder))}{tail}", text)
            entries = [entry for entry in text.split(os.pathsep) if entry.startswith("/")]
            # Unlike the methods of `Path`, those of `os.path` accept overlong names.
            existing = list(filter(os.path.exists, [*embedded_paths, *entries]))
            paths = {*map(os.path.normpath, [*embedded_paths, *existing]), *map(os.path.realpath, existing)}
            for path in map(Path, paths):
                if os.path.isdir(path.parent):  # noqa: PTH112
                    self._reveal_path(path)

    def _reveal_path(self, path: Path) -> None:
        entry = self._folder_of(path)
        if entry is None or entry.resolve() in self._overlays:
            return
        for name in path.relative_to(entry).parts:
            entry /= name
            self._reveal_entry(entry)
            if entry not in self._split_directories:
                return

    def _reveal_entry(self, entry: Path) -> None:
        staged = self.staged_path(entry)
        if not os.path.exists(entry):  # noqa: PTH110 - must accept overlong names
            return
        if entry not in self._copies and os.path.lexists(staged):  # it is revealed, or the node's own
            return
        with contextlib.suppress(FileNotFoundError, PermissionError):  # the node could not read it either
            if entry.is_dir() and os.access(entry, os.X_OK):
                staged.mkdir()
                self._reveal_directory(entry)
            elif entry.is_file() and self._copies.get(entry) != _version_of(entry):
                self._copies[entry] = _version_of(entry)
                staged.unlink(missing_ok=True)
                shutil.copyfile(entry, staged)
                _copy_permissions(entry, staged)

    def _reveal_directory(self, directory: Path) -> None:
        if not _has_mounts_below(directory):
            changes = self._overlays[directory] = self._new_layer()
            # The root of an overlay has the attributes of this layer.
            _copy_permissions(directory, changes)
            os.utime(changes, ns=(directory.stat().st_atime_ns, directory.stat().st_mtime_ns))
            return
        # An overlay would hide those mounts, and in a user namespace the kernel refuses it for that reason.
        self._split_directories.add(directory)
        for entry in directory.iterdir():
            if entry.is_symlink():
                self.staged_path(entry).symlink_to(entry.readlink())
            else:
                self._reveal_entry(entry)

    def _new_layer(self) -> Path:
        # Overlayfs cannot keep its changes on NFS, or on another overlay, such as a container's /tmp.
        if self._layers is None:
            self._layers = scratch.make("layers", SHARED_MEMORY)
        return Path(tempfile.mkdtemp(dir=self._layers))

    # -- mounts

    @property
    def folders(self) -> list[Path]:
        """The folders that are replaced."""
        return list(self._replacements)

    @property
    def mount_count(self) -> int:
        """A number that rises whenever a revealed directory needs another mount."""
        return len(self._overlays) + len(self._real_directories)

    def mounts(self, others: Iterable[Mount] = ()) -> list[Mount]:
        """Return the mounts for one new namespace, in order. The paths of `others` are real or staged ones."""
        mounts = []
        for directory, changes in self._overlays.items():
            if not directory.is_dir():  # the user has removed it
                continue
            layers = self._new_layer()
            (layers / "image").symlink_to(directory)
            (layers / "changes").symlink_to(changes)
            (layers / "work").mkdir()
            mounts.append(Mount(str(layers), str(self.staged_path(directory)), is_overlay=True))
        mounts += [Mount(str(path), str(self.staged_path(path))) for path in sorted(self._real_directories)]
        mounts += others
        # The first of these may hide `directory`, so the others are reached through it.
        for folder, replacement in self._replacements.items():
            if replacement == self._directory:
                mounts.append(Mount(str(replacement), str(folder)))
            else:
                mounts.append(Mount(str(SHARED_MEMORY / replacement.name), str(folder)))
        return mounts


def _copy_permissions(original: Path, copy: Path) -> None:
    status = original.stat()
    with contextlib.suppress(OSError):  # only the nodes of root can become other users
        os.chown(copy, status.st_uid, status.st_gid)
    shutil.copymode(original, copy)


def _has_mounts_below(directory: Path) -> bool:
    # The fifth field is the mount point, in which white space and backslashes are octal escapes.
    prefix = re.sub(rb"[ \t\n\\]", lambda found: b"\\%03o" % ord(found[0]), os.fsencode(directory.resolve()))
    lines = Path("/proc/self/mountinfo").read_bytes().splitlines()
    return any(line.split(b" ")[4].startswith(prefix + b"/") for line in lines)
