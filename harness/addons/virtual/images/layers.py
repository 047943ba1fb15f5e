"""Applies the layers of a container image to a directory, without root privileges, and never writes outside it.

A layer is a tar file of changes. In it, a *whiteout* `.wh.NAME` deletes the file NAME of earlier layers, and the
*opaque* marker deletes everything that they have in its directory.

Devices and named pipes are left out, and so are the setuid and setgid bits of programs.
"""

from __future__ import annotations

import contextlib
import os
import posixpath
import stat
from pathlib import Path
from typing import IO

from splitbrain.harness.addons.virtual.images.layer_store import LayerError, Member, members_of
from splitbrain.harness.addons.virtual.images.tree import make_directory, resolve, set_owner
from splitbrain.harness.clusters.real.host.scratch import remove_tree

WHITEOUT, OPAQUE = ".wh.", ".wh..wh..opq"
#: Docker mounts over these directories of the root, and these files of /etc, so the image's own are dropped.
MOUNTED_DIRECTORIES = ("dev", "proc", "sys")
MOUNTED_FILES = ("hosts", "hostname", "resolv.conf")


class Unpacker:
    """Builds one image in the new directory `root`."""

    def __init__(self, root: Path) -> None:
        self._root = root
        #: The mode and modification time of each directory. `finish` applies them, because until then the directory
        #: must stay writable, and each new file would change its time.
        self._directories: dict[Path, tuple[int, int]] = {}
        self._make_directory(root)

    def apply(self, layer: Path) -> None:
        """Apply a stored layer, or raise `LayerError` or `OSError`."""
        layer_paths: set[Path] = set()  # a whiteout must spare these: it deletes only from earlier layers
        parent = self._root
        for member, content in members_of(layer):
            folder, name = posixpath.split(posixpath.normpath(f"/{member.name}"))
            if f"{self._root}{folder}" != str(parent):  # most members are beside the previous one
                parent = resolve(self._root, folder)
                self._make_directory(parent)
            if name == OPAQUE:
                _white_out(list(parent.iterdir()), layer_paths)
            elif name.startswith(WHITEOUT):
                if (hidden := name.removeprefix(WHITEOUT)) in ("", ".", ".."):
                    raise LayerError(f"{member.name!r} is no valid whiteout")
                _white_out([parent / hidden], layer_paths)
            elif name:  # it is empty for the root directory itself
                path = parent / name
                self._add(layer, member, content, path)
                layer_paths.update((path,) if parent in layer_paths else (path, *path.parents))

    def _make_directory(self, path: Path) -> None:
        if not path.is_dir():
            self._make_directory(path.parent)
            make_directory(path)
            self._directories[path] = 0o755, 0

    def _add(self, layer: Path, member: Member, content: IO[bytes], path: Path) -> None:
        # A member replaces what an earlier layer has at its path, except that two directories are merged.
        if not (member.kind == "directory" and _is_directory(path)):
            _remove(path)
        if member.kind == "directory":
            path.mkdir(exist_ok=True)
            set_owner(path, member.user, member.group)
            self._directories[path] = stat.S_IMODE(member.mode), int(member.time_s)
        elif member.kind == "hard link":
            folder, name = posixpath.split(posixpath.normpath(f"/{member.target}"))
            os.link(resolve(self._root, folder) / name, path, follow_symlinks=False)
        elif member.kind == "symbolic link":
            path.symlink_to(member.target)
            os.utime(path, (member.time_s, member.time_s), follow_symlinks=False)
        elif member.kind == "large file":
            os.link(layer / member.target, path)
        elif member.kind == "small file":
            member.write(content, path)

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
