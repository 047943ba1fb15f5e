"""Applies the layers of a container image to a directory, without root privileges, and never writes outside it.

A layer is a tar file of changes. In it, a *whiteout* `.wh.NAME` deletes the file NAME of earlier layers, and the
*opaque* marker deletes everything that they have in its directory.

Devices and named pipes are left out, and so are the setuid and setgid bits of programs.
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
#: Docker mounts over these directories of the root, and these files of /etc, so the image's own are dropped.
MOUNTED_DIRECTORIES = ("dev", "proc", "sys")
MOUNTED_FILES = ("hosts", "hostname", "resolv.conf")


class LayerError(ValueError):
    """A layer is not acceptable."""


class Unpacker:
    """Builds one image in the new directory `root`.

    Attributes:
        size_bytes: the total size of the files so far.
    """

    def __init__(self, root: Path) -> None:
        self.size_bytes = 0
        self._root, self._file_count = root, 0
        #: The mode and modification time of each directory. `finish` applies them, because until then the directory
        #: must stay writable, and each new file would change its time.
        self._directories: dict[Path, tuple[int, int]] = {}
        self._make_directory(root)

    def apply(self, layer: IO[bytes]) -> None:
        """Apply an uncompressed layer, or raise `LayerError`, `OSError` or `tarfile.TarError`."""
        layer_paths: set[Path] = set()  # a whiteout must spare these: it deletes only from earlier layers
        with tarfile.open(fileobj=layer, mode="r|") as tar:
            for member in tar:
                self._check_member(member)
                folder, name = posixpath.split(posixpath.normpath(f"/{member.name}"))
                parent = resolve(self._root, folder)
                self._make_directory(parent)
                if name == OPAQUE:
                    _white_out(list(parent.iterdir()), layer_paths)
                elif name.startswith(WHITEOUT):
                    if (hidden := name.removeprefix(WHITEOUT)) in ("", ".", ".."):
                        raise LayerError(f"{member.name!r} is no valid whiteout")
                    _white_out([parent / hidden], layer_paths)
                elif name:  # it is empty for the root directory itself
                    self._add(tar, member, parent / name)
                    layer_paths.update((parent / name, parent, *parent.parents))

    def _check_member(self, member: tarfile.TarInfo) -> None:
        """Count a file towards the limits; raise `LayerError` if it exceeds them, or has an invalid owner or time."""
        self._file_count += 1
        self.size_bytes += member.size
        if self._file_count > FILES_MAX or self.size_bytes > BYTES_MAX:
            raise LayerError(f"it has more than {FILES_MAX:,} files or {BYTES_MAX >> 30} GiB")
        if not (0 <= member.uid <= ID_MAX and 0 <= member.gid <= ID_MAX and 0 <= member.mtime < 2**40):
            raise LayerError(f"{member.name!r} has no valid owner or time")

    def _make_directory(self, path: Path) -> None:
        if not path.is_dir():
            self._make_directory(path.parent)
            make_directory(path)
            self._directories[path] = 0o755, 0

    def _add(self, tar: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
        # A member replaces what an earlier layer has at its path, except that two directories are merged.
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
        elif member.isreg() and (content := tar.extractfile(member)) is not None:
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


def _white_out(paths: list[Path], layer_paths: set[Path]) -> None:
    """Delete everything at or below these paths, except the paths of the current layer."""
    while paths:
        if (path := paths.pop()) not in layer_paths:
            _remove(path)
        elif _is_directory(path):
            paths += path.iterdir()
