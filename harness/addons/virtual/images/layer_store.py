"""Keeps the unpacked layers of an image, so that another image with the same layers need not unpack them.

A stored layer is a directory that never changes. `INDEX` lists its members in order, including whiteouts. Each large
file is named by its position in that list, and images share it by hard links. Small files are concatenated in
`SMALL_FILES`, and each image gets copies: programs such as cron reject a configuration file that has several links.
"""

from __future__ import annotations

import io
import json
import os
import shutil
import stat
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Literal, NamedTuple

from splitbrain.harness.addons.virtual.images.tree import ID_MAX, set_owner
from splitbrain.harness.clusters.real.host.scratch import remove_tree

BYTES_MAX, FILES_MAX = 16 << 30, 1_000_000
SHARED_BYTES_MIN = 16 << 10
INDEX, SMALL_FILES = "index.json", "small-files"
Kind = Literal["directory", "hard link", "symbolic link", "small file", "large file", "special file"]
_KINDS: dict[bytes, Kind] = {
    tarfile.DIRTYPE: "directory", tarfile.LNKTYPE: "hard link", tarfile.SYMTYPE: "symbolic link",
}  # fmt: skip


class LayerError(ValueError):
    """A layer is not acceptable."""


class Member(NamedTuple):
    """A member of a layer. `target` is that of a link, or the name under which a large file is stored."""

    name: str
    kind: Kind
    target: str
    size_bytes: int
    mode: int
    user: int
    group: int
    time_s: float

    def write(self, content: IO[bytes], path: Path) -> None:
        """Create a regular file with the member's owner, mode and time."""
        with path.open("xb") as file:
            shutil.copyfileobj(content, file)
        set_owner(path, self.user, self.group)
        path.chmod(self.mode & 0o777 | stat.S_IRUSR)
        os.utime(path, (self.time_s, self.time_s))


class LayerStore:
    """Stores the layers of one image, within its limits.

    Attributes:
        size_bytes: the total size of their files so far.
    """

    def __init__(self) -> None:
        self.size_bytes = self._file_count = 0

    def unpack(self, layer: IO[bytes], directory: Path) -> None:
        """Store an uncompressed layer in a new directory, or raise `LayerError`, `OSError` or `tarfile.TarError`."""
        directory.mkdir(parents=True)
        members = []
        with (
            tarfile.open(fileobj=layer, mode="r|") as tar,
            (directory / SMALL_FILES).open("wb") as small_files,
        ):
            for position, header in enumerate(tar):
                members.append(member := _member(header, position))
                self._count(member)
                if header.isreg() and (content := tar.extractfile(header)) is not None:
                    if member.kind == "large file":
                        member.write(content, directory / member.target)
                    else:
                        small_files.write(content.read())
        (directory / INDEX).write_text(json.dumps(members), "ascii")

    def reuse(self, stored: Path, directory: Path) -> bool:
        """Link a stored layer into a new directory. Return False if it is damaged, or has too many links."""
        try:
            members = _index(stored)
            sizes = {member.target: member.size_bytes for member in members if member.kind == "large file"}
            sizes[SMALL_FILES] = sum(member.size_bytes for member in members if member.kind == "small file")
            if any((stored / name).stat().st_size != size for name, size in sizes.items()):
                return False
            shutil.copytree(stored, directory, copy_function=os.link)
        except (OSError, ValueError, TypeError):
            remove_tree(directory)
            return False
        for member in members:
            self._count(member)
        return True

    def _count(self, member: Member) -> None:
        self._file_count += 1
        self.size_bytes += member.size_bytes
        if self._file_count > FILES_MAX or self.size_bytes > BYTES_MAX:
            raise LayerError(f"it has more than {FILES_MAX:,} files or {BYTES_MAX >> 30} GiB")


def members_of(layer: Path) -> Iterator[tuple[Member, IO[bytes]]]:
    """Yield the members of a stored layer, each with its content if it is a small file."""
    with (layer / SMALL_FILES).open("rb") as small_files:
        for member in _index(layer):
            yield (
                member,
                io.BytesIO(small_files.read(member.size_bytes if member.kind == "small file" else 0)),
            )


def _index(layer: Path) -> list[Member]:
    return [Member(*fields) for fields in json.loads((layer / INDEX).read_bytes())]


def _member(header: tarfile.TarInfo, position: int) -> Member:
    if not (0 <= header.uid <= ID_MAX and 0 <= header.gid <= ID_MAX and 0 <= header.mtime < 2**40):
        raise LayerError(f"{header.name!r} has no valid owner or time")
    kind, target = _KINDS.get(header.type, "special file"), header.linkname
    if header.isreg():
        kind, target = "large file" if header.size >= SHARED_BYTES_MIN else "small file", str(position)
    return Member(header.name, kind, target, header.size, header.mode, header.uid, header.gid, header.mtime)
