"""The volumes of the containers in one run of a virtual cluster.

A writable bind mount is treated as a volume too: the container gets a copy of its source, so that the user's files stay
unchanged and every run starts from the same state.
"""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

from splitbrain.harness.addons.virtual.images.tree import make_directory, resolve
from splitbrain.harness.clusters.bind_mounts import CopiedPaths
from splitbrain.harness.clusters.container_spec import Mount


class Volumes:
    """The directories of all volumes, below `root`."""

    def __init__(self, root: Path, copied: CopiedPaths) -> None:
        self.root, self._copied = root, copied
        self._paths: dict[tuple[str, str], Path] = {}  # by the kind and the source of the mount
        root.mkdir()

    def source_of(self, mount: Mount, container: str, image: Path) -> Path:
        """Return the real path to mount in a container, and create it on first use. `image` is the unpacked image."""
        if mount.kind == "bind":
            return self._bound_path(mount.source)
        source = mount.source or f"{container}{mount.target}"  # an anonymous volume belongs to one container
        path = self._path_of((mount.kind, source), source)
        if not path.exists():
            make_directory(path)
        original = resolve(image, mount.target)
        # As in Docker, an empty volume starts with the files that the image has at its mount point.
        if mount.is_filled and original.is_dir() and not any(path.iterdir()):
            self._copy(original, path)
        return path

    def _bound_path(self, source: str) -> Path:
        location = self._copied.locate(source)
        if location is None and os.path.exists(source):  # noqa: PTH110 - never raises
            return Path(source).resolve()
        original, below = location or (Path(source), Path())
        copy = self._path_of(("bind", str(original)), original.name)
        if os.path.exists(original) and not copy.exists():  # noqa: PTH110 - likewise
            self._copy(original, copy)
        for path in (copy / part for part in (*reversed(below.parents), below)):
            if not path.exists():  # Docker creates a missing source
                make_directory(path)
        return copy / below

    def _path_of(self, key: tuple[str, str], label: str) -> Path:
        if key not in self._paths:
            # Extend the name while it is taken, empty, or only dots.
            name = re.sub(r"[^\w.]+", "-", label)[:100]
            while not name.strip(".") or self.root / name in self._paths.values():
                name += "_"
            self._paths[key] = self.root / name
        return self._paths[key]

    def _copy(self, source: Path, target: Path) -> None:
        if source.is_dir():
            shutil.copytree(source, target, symlinks=True, ignore=self._names_to_skip, dirs_exist_ok=True)
        else:
            shutil.copy2(source, target)

    def _names_to_skip(self, directory: str, names: list[str]) -> list[str]:
        return [name for name in names if self._copied.is_skipped(Path(directory, name))]
