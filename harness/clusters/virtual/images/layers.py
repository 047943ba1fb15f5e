"""Applies the layers of an image to a directory, as an ordinary user. Nothing is written outside of it.

Devices and named pipes are left out, and so are the bits setuid and setgid of programs.
"""

from __future__ import annotations

import contextlib
import os
import posixpath
import shutil
import stat
import tarfile
from pathlib import Path
from typing import IO

from splitbrain.harness.clusters.real.host.scratch import remove_tree
from splitbrain.harness.clusters.virtual.images.tree import ID_MAX, make_directory, resolve, set_owner

BYTES_MAX, FILES_MAX = 16 << 30, 1_000_000
WHITEOUT, OPAQUE = ".wh.", ".wh..wh..opq"
#: Docker replaces whatever an image has at these paths.
MOUNTED_DIRECTORIES = ("dev", "proc", "sys")
MOUNTED_FILES = ("hosts", "hostname", "resolv.conf")


class LayerError(ValueError):
    """A layer is not acceptable."""


class Unpacker:
    """Builds one image in the new directory `root`.

    Attributes:
        size_bytes: of the files so far.
    """

    def __init__(self, root: Path) -> None:
        self.size_bytes = 0
        self._root, self._count = root, 0
        #: A directory stays writable until the end, and each new file would change its time.
        self._directories: dict[Path, tuple[int, int]] = {}
        self._make_directory(root)

    def apply(self, layer: IO[bytes]) -> None:
        """Apply an uncompressed layer, or raise `LayerError`, `OSError` or `tarfile.TarError`."""
        own: set[Path] = set()  # a whiteout hides only the files of earlier layers
        with tarfile.open(fileobj=layer, mode="r|") as members:
            for member in members:
                self._count_in(member)
                folder, name = posixpath.split(posixpath.normpath(f"/{member.name}"))
                parent = resolve(self._root, folder)
                self._make_directory(parent)
                if name == OPAQUE:
                    _hide(list(parent.iterdir()), own)
                elif name.startswith(WHITEOUT):
                    if (hidden := name.removeprefix(WHITEOUT)) in ("", ".", ".."):
                        raise LayerError(f"{member.name!r} is no valid whiteout")
                    _hide([parent / hidden], own)
                elif name:
                    self._add(members, member, parent / name)
                    own.update((parent / name, parent, *parent.parents))

    def _count_in(self, member: tarfile.TarInfo) -> None:
        self._count += 1
        self.size_bytes += member.size
        if self._count > FILES_MAX or self.size_bytes > BYTES_MAX:
            raise LayerError(f"it has more than {FILES_MAX:,} files or {BYTES_MAX >> 30} GiB")
        if not (0 <= member.uid <= ID_MAX and 0 <= member.gid <= ID_MAX and 0 <= member.mtime < 2**40):
            raise LayerError(f"{member.name!r} has no valid owner or time")

    def _make_directory(self, path: Path) -> None:
        if not path.is_dir():
            self._make_directory(path.parent)
            make_directory(path)
            self._directories[path] = 0o755, 0

    def _add(self, members: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
        if not (member.isdir() and _is_directory(path)):
            _remove(path)
        if member.isdir():
            path.mkdir(exist_ok=True)
            set_owner(path, member.uid, member.gid)
            self._directories[path] = stat.S_IMODE(member.mode), int(member.mtime)
        elif member.islnk():
            folder, name = posixpath.split(posixpath.normpath(f"/{member.linkname}"))
            os.link(resolve(self._root, folder) / name, path, follow_symlinks=False)
        elif member.issym():
            path.symlink_to(member.linkname)
            os.utime(path, (member.mtime, member.mtime), follow_symlinks=False)
        elif member.isreg() and (content := members.extractfile(member)) is not None:
            with path.open("xb") as file:
                shutil.copyfileobj(content, file)
            set_owner(path, member.uid, member.gid)
            path.chmod(member.mode & 0o777 | stat.S_IRUSR)
            os.utime(path, (member.mtime, member.mtime))

    def finish(self) -> None:
        """Add the mount points, and give the directories their modes and times."""
        for name in MOUNTED_DIRECTORIES:
            _remove(self._root / name)
            self._make_directory(self._root / name)
        for name in MOUNTED_FILES:
            _remove(resolve(self._root, "/etc") / name)
        for path, (mode, time_s) in self._directories.items():
            # A later layer may have replaced it, or one of its parents, with a link.
            if resolve(self._root, str(path.relative_to(self._root))) == path and path.is_dir():
                path.chmod(mode | stat.S_IRUSR | stat.S_IXUSR)
                os.utime(path, (time_s, time_s))


def _is_directory(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()


def _remove(path: Path) -> None:
    if _is_directory(path):
        remove_tree(path)
    else:
        with contextlib.suppress(FileNotFoundError):
            path.unlink()


def _hide(paths: list[Path], own: set[Path]) -> None:
    """Remove what earlier layers have at or below these paths."""
    while paths:
        if (path := paths.pop()) not in own:
            _remove(path)
        elif _is_directory(path):
            paths += path.iterdir()
