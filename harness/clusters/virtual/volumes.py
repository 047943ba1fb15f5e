"""The volumes of the containers in one run of a virtual cluster.

A writable bind mount is treated as a volume too: the container gets a copy of its source, so that the user's files stay
unchanged and every run starts from the same state.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

from splitbrain.harness.clusters.container_spec import Mount
from splitbrain.harness.clusters.virtual.images.tree import make_directory, resolve
from splitbrain.harness.errors import ConfigError

COPY_BYTES_MAX, COPY_FILES_MAX = 1 << 30, 100_000


class Volumes:
    """The directories of all volumes, below `root`.

    `store`, the directory of the stored runs, is left out of copies, because it changes with each run.
    """

    def __init__(self, root: Path, store: Path) -> None:
        self.root, self._store = root, store.resolve()
        self._paths: dict[tuple[str, str], Path] = {}  # by the kind and the source of the mount
        root.mkdir()

    def source_of(self, mount: Mount, container: str, image: Path) -> Path:
        """Return the real path to mount in a container, and create it on first use. `image` is the unpacked image."""
        if mount.kind == "bind" and mount.is_read_only and os.path.exists(mount.source):  # noqa: PTH110 - never raises
            return Path(mount.source).resolve()
        source = mount.source or f"{container}{mount.target}"  # an anonymous volume belongs to one container
        key = mount.kind, source
        if key not in self._paths:
            # Derive a directory name from the source. Extend it while it is taken, empty, or only dots.
            name = re.sub(r"[^\w.]+", "-", Path(source).name if mount.kind == "bind" else source)[:100]
            while not name.strip(".") or self.root / name in self._paths.values():
                name += "_"
            self._paths[key] = self.root / name
            if mount.kind == "bind" and os.path.exists(mount.source):  # noqa: PTH110 - likewise
                self._copy(Path(mount.source).resolve(), self._paths[key])
            else:
                make_directory(self._paths[key])
        path, original = self._paths[key], resolve(image, mount.target)
        # As in Docker, an empty volume starts with the files that the image has at its mount point.
        if mount.kind == "volume" and mount.is_filled and original.is_dir() and not any(path.iterdir()):
            self._copy(original, path)
        return path

    def _copy(self, source: Path, target: Path) -> None:
        if source.is_dir():
            shutil.copytree(source, target, symlinks=True, ignore=self._names_to_skip, dirs_exist_ok=True)
        else:
            shutil.copy2(source, target)

    def _names_to_skip(self, directory: str, names: list[str]) -> list[str]:
        paths = (Path(directory, name) for name in names)
        return [path.name for path in paths if path == self._store or not _is_copyable(path.lstat().st_mode)]


def check_bind_mount(mount: Mount, store: Path, where: str) -> None:
    """Raise `ConfigError` if the source cannot be mounted or is too large to copy; `where` begins the message."""
    source = Path(mount.source)
    if not os.path.exists(source):  # noqa: PTH110 - never raises; Docker creates an empty directory
        return
    if not _is_copyable(source.stat().st_mode):
        raise ConfigError(
            f"{where} mounts {source}, which is neither a file nor a directory; use --cluster compose"
        )
    if mount.is_read_only:  # it is not copied, so its size does not matter
        return
    total_bytes = 0
    for count, size in enumerate(_sizes(source, store.resolve())):
        if (total_bytes := total_bytes + size) > COPY_BYTES_MAX or count > COPY_FILES_MAX:
            raise ConfigError(
                f"{where} may write to {source}, which has more than {COPY_BYTES_MAX >> 30} GiB or {COPY_FILES_MAX:,} "
                "files and would be copied for each run; make the mount read-only with :ro, or use a volume"
            )


def _is_copyable(mode: int) -> bool:
    return stat.S_ISREG(mode) or stat.S_ISDIR(mode) or stat.S_ISLNK(mode)


def _sizes(source: Path, store: Path) -> Iterator[int]:
    """Yield the size of `source` and of everything below it, except the directory `store`."""
    yield source.stat().st_size
    for directory, folders, files in os.walk(source.resolve()):
        folders[:] = [name for name in folders if Path(directory, name) != store]
        for name in (*folders, *files):
            with contextlib.suppress(OSError):
                yield Path(directory, name).lstat().st_size


def size_of(volume: Path) -> int:
    """Return the bytes in a volume."""
    return sum(_sizes(volume, store=Path()))  # `Path()` equals no subdirectory, so nothing is skipped
