"""The user's files behind bind mounts: their size and digest, and which are copied so that a run cannot change them."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

from splitbrain.harness.clusters.container_spec import Mount
from splitbrain.harness.errors import ConfigError

COPY_BYTES_MAX, COPY_FILES_MAX = 1 << 30, 100_000
TOO_LARGE = f"more than {COPY_BYTES_MAX >> 30} GiB or {COPY_FILES_MAX:,} files"
#: The digest of a bind mount covers at most this many files, and this many bytes of each.
DIGEST_FILES_MAX, DIGEST_FILE_BYTES_MAX = 2000, 1 << 20


class CopiedPaths:
    """The paths to copy for the mounts of all containers. Mounts that overlap share one copy, as they share the files.

    Attributes:
        roots: the writable sources that are not inside another one, without symbolic links.
    """

    def __init__(self, mounts: Iterable[Mount], store: Path) -> None:
        sources = {
            Path(mount.source).resolve()
            for mount in mounts
            if mount.kind == "bind" and not mount.is_read_only
        }
        self.roots = sorted(source for source in sources if sources.isdisjoint(source.parents))
        self._store = store.resolve()

    def locate(self, source: str) -> tuple[Path, Path] | None:
        """Return the root whose copy has a mount's source, and the path below it; None if the source is not copied."""
        path = Path(source).resolve()
        return next(
            ((root, path.relative_to(root)) for root in self.roots if path.is_relative_to(root)), None
        )

    def is_skipped(self, path: Path) -> bool:
        """Whether a copy leaves out this path: a socket or device, or the store, which changes with each run."""
        return path == self._store or not _is_copyable(path.lstat().st_mode)


def check_bind_mounts(mounts: Iterable[Mount], store: Path, where: str) -> None:
    """Raise `ConfigError` if a source cannot be mounted or is too large to copy; `where` begins the message."""
    for mount in mounts:
        if mount.kind == "bind":
            _check_source(mount, store, where)


def _check_source(mount: Mount, store: Path, where: str) -> None:
    source = Path(mount.source)
    if not os.path.exists(source):  # noqa: PTH110 - never raises; Docker creates an empty directory
        return
    if not _is_copyable(source.stat().st_mode):
        raise ConfigError(
            f"{where} mounts {source}, which is neither a file nor a directory; use --cluster compose"
        )
    if not mount.is_read_only and is_too_large(source, store):
        raise ConfigError(
            f"{where} may write to {source}, which has {TOO_LARGE} and would be copied for each run; make the mount "
            "read-only with :ro, or use a volume"
        )


def is_too_large(source: Path, store: Path) -> bool:
    """Whether a source exceeds the limits for a copy."""
    totals = itertools.accumulate(_sizes(source, store.resolve()))
    return any(total > COPY_BYTES_MAX or count > COPY_FILES_MAX for count, total in enumerate(totals))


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


def contents_digest(source: Path, store: Path) -> str:
    """Return a digest of the beginning of each file of a bind mount.

    Hidden files, `__pycache__` and the store are skipped, because they change even if the user edits nothing.
    """
    files, store = [source], store.resolve()
    for directory, folders, names in os.walk(source):
        folders[:] = sorted(
            name
            for name in folders
            if not name.startswith((".", "__pycache__")) and Path(directory, name) != store
        )
        files += (Path(directory, name) for name in sorted(names) if not name.startswith("."))
        if len(files) > DIGEST_FILES_MAX:
            break
    digest = hashlib.sha256()
    for file in files[:DIGEST_FILES_MAX]:
        if os.access(file, os.R_OK) and file.is_file():
            with file.open("rb") as content:
                digest.update(content.read(DIGEST_FILE_BYTES_MAX))
    return digest.hexdigest()[:12]
