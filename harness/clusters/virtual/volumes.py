"""The volumes of the containers in one run. A writable bind mount is a volume too: a copy of its source."""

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
    """The directories below `root`. `store` is left out of copies, since it changes with each run."""

    def __init__(self, root: Path, store: Path) -> None:
        self.root, self._store = root, store.resolve()
        self._paths: dict[tuple[str, str], Path] = {}
        root.mkdir()

    def source_of(self, mount: Mount, container: str, image: Path) -> Path:
        """Return what to mount for a container that has this unpacked image; it is created at its first use."""
        if mount.kind == "bind" and mount.is_read_only and os.path.exists(mount.source):  # noqa: PTH110 - never raises
            return Path(mount.source).resolve()
        key = mount.kind, mount.source or f"{container}{mount.target}"
        if key not in self._paths:
            name = re.sub(r"[^\w.]+", "-", Path(key[1]).name if mount.kind == "bind" else key[1])[:100]
            while not name.strip(".") or self.root / name in self._paths.values():
                name += "_"
            self._paths[key] = self.root / name
            if mount.kind == "bind" and os.path.exists(mount.source):  # noqa: PTH110 - likewise
                self._copy(Path(mount.source).resolve(), self._paths[key])
            else:
                make_directory(self._paths[key])
        path, original = self._paths[key], resolve(image, mount.target)
        if mount.kind == "volume" and mount.is_filled and original.is_dir() and not any(path.iterdir()):
            self._copy(original, path)
        return path

    def _copy(self, source: Path, target: Path) -> None:
        if source.is_dir():
            shutil.copytree(source, target, symlinks=True, ignore=self._left_out, dirs_exist_ok=True)
        else:
            shutil.copy2(source, target)

    def _left_out(self, directory: str, names: list[str]) -> list[str]:
        paths = (Path(directory, name) for name in names)
        return [path.name for path in paths if path == self._store or not _is_ordinary(path.lstat().st_mode)]


def check_bind_mount(mount: Mount, store: Path, where: str) -> None:
    """Raise `ConfigError` for a source that cannot be mounted, or is too large to copy."""
    source = Path(mount.source)
    if not os.path.exists(source):  # noqa: PTH110 - never raises; Docker creates an empty directory
        return
    if not _is_ordinary(source.stat().st_mode):
        raise ConfigError(
            f"{where} mounts {source}, which is neither a file nor a directory; use --cluster compose"
        )
    total_bytes = 0
    for count, size in enumerate(() if mount.is_read_only else _sizes(source, store.resolve())):
        if (total_bytes := total_bytes + size) > COPY_BYTES_MAX or count > COPY_FILES_MAX:
            raise ConfigError(
                f"{where} may write to {source}, which has more than {COPY_BYTES_MAX >> 30} GiB or {COPY_FILES_MAX:,} "
                "files and would be copied for each run; make the mount read-only with :ro, or use a volume"
            )


def _is_ordinary(mode: int) -> bool:
    return stat.S_ISREG(mode) or stat.S_ISDIR(mode) or stat.S_ISLNK(mode)


def _sizes(source: Path, store: Path) -> Iterator[int]:
    yield source.stat().st_size
    for directory, folders, files in os.walk(source.resolve()):
        folders[:] = [name for name in folders if Path(directory, name) != store]
        for name in (*folders, *files):
            with contextlib.suppress(OSError):
                yield Path(directory, name).lstat().st_size


def size_of(volume: Path) -> int:
    """Return the bytes in a volume."""
    return sum(_sizes(volume, Path()))
