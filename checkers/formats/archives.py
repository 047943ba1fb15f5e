"""Zip files as folders, within limits that are checked before anything is unpacked."""

from __future__ import annotations

import posixpath
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

from splitbrain.checkers.formats.unpack import check_expansion, unpacking
from splitbrain.checkers.history import HistoryError

MEMBERS_MAX = 200_000
FOLDER_DEPTH_MAX = 100
_ENCRYPTED = 1  # a bit of a member's flags


class _Folder(zipfile.Path):
    """A path that lists its folder from an index, because `zipfile.Path` scans all members for each folder."""

    def iterdir(self) -> Iterator[Self]:
        root: Any = self.root
        if not hasattr(root, "children"):
            root.children = {}
            for name in root.namelist():
                if name.strip("/"):
                    root.children.setdefault(posixpath.dirname(name.rstrip("/")), []).append(name)
        return (type(self)(root, name) for name in root.children.get(self.at.rstrip("/"), ()))


def open_archive(path: Path) -> zipfile.Path:
    """Open a zip file as a folder.

    Raises:
        HistoryError: it is damaged, encrypted, or beyond a limit.
    """
    with unpacking("zip", str(path)):
        folder = _Folder(path)
    members = folder.root.infolist()
    if len(members) > MEMBERS_MAX:
        raise HistoryError(
            f"{path}: the archive has {len(members)} members, and the limit is {MEMBERS_MAX}: unpack "
            "it yourself"
        )
    for member in members:
        if member.filename.count("/") > FOLDER_DEPTH_MAX:
            raise HistoryError(
                f"{path}: the archive has folders nested deeper than {FOLDER_DEPTH_MAX} levels: unpack "
                "it yourself"
            )
        if member.flag_bits & _ENCRYPTED:
            raise HistoryError(f"{path}: {member.filename} is encrypted: unpack it yourself")
        check_expansion(member.file_size, member.compress_size, f"{path}/{member.filename}")
    check_expansion(sum(member.file_size for member in members), path.stat().st_size, str(path))
    return folder
