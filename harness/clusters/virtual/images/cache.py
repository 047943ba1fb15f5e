"""Finds an image in the Docker engine or in an archive, and unpacks it once into the user's cache.

An entry is a directory that is named by the image's digest, and that appears complete or not at all. A process locks
the entries that it uses until it ends. Beyond `CACHE_BYTES_MAX`, the least recently used of the others are removed.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import functools
import os
import sys
import tarfile
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.engine import (
    ENGINE_ERRORS,
    connect_engine,
    error_summary,
    id_of,
)
from splitbrain.harness.clusters.real.host.measurement_cache import cache_directory
from splitbrain.harness.clusters.real.host.scratch import remove_tree
from splitbrain.harness.clusters.virtual.images import archive
from splitbrain.harness.errors import ConfigError, SetupError

CACHE_BYTES_MAX = 10 << 30
SAVE_TIMEOUT_S = 1800  # the engine writes the whole archive before it sends any of it
RECORD, ROOT, PARTIAL = "image.json", "root", "partial"
_UNREADABLE = (
    ValueError,
    EOFError,
    OSError,
    tarfile.TarError,
    zlib.error,
    msgspec.MsgspecError,
    RecursionError,
)
_OF_MACHINE = (errno.ENOSPC, errno.EDQUOT, errno.ENOTSUP, errno.EROFS)

#: The descriptors that lock the entries of this process.
_locks: dict[Path, int] = {}


class Image(NamedTuple):
    """An unpacked image. `config` is the field `Config` of `docker image inspect`."""

    digest: str
    config: dict[str, Any]
    root: Path


class _Record(msgspec.Struct):
    """An engine may know an image by another ID than its digest."""

    config: dict[str, Any]
    size_bytes: int
    engine_id: str = ""


def from_archive(file: Path, names: Sequence[str] = ()) -> Image:
    """Return the image that has one of these names, or the only one. Raises `ConfigError` or `SetupError`."""
    with _reading(f"image archive {file}"):
        members = _members(file, file.stat().st_mtime_ns)
        wanted = set(map(archive.full_name, names))
        found = [one for one in members if not wanted or wanted & set(map(archive.full_name, one.tags))]
        if len(found) != 1:
            has = ", ".join(tag for one in members for tag in one.tags or (one.digest[:12],)) or "no image"
            remedy = (
                f"write it with: docker save -o FILE {names[0]} ..."
                if names
                else "give one with a single image"
            )
            raise ConfigError(f"image archive {file} has {has}; {remedy}")
        with _cache() as cache:
            return _use(cache / found[0].digest) or _add(cache, file, found[0])


@functools.lru_cache(maxsize=16)
def _members(file: Path, _modified_ns: int) -> list[archive.Member]:
    return archive.members_of(file)


def from_engine(name: str) -> Image:
    """Return an image of the Docker engine, which pulls it if necessary. Raises `ConfigError` or `SetupError`."""
    try:
        client = connect_engine()
    except SetupError as error:
        raise SetupError(
            f"the image {name} must come from a Docker engine, or from an archive that --image FILE.tar names; {error}"
        ) from None
    with contextlib.closing(client), _reading(f"image {name}"):
        image = images.get_or_pull(client, name, _log)
        with _cache() as cache:
            known = (
                entry
                for entry, record in _entries(cache)
                if image.id in (f"sha256:{entry.name}", record.engine_id)
            )
            if (entry := next(known, None)) and (found := _use(entry)):
                return found
            file = cache / f"{PARTIAL}.tar"
            client.api.timeout = SAVE_TIMEOUT_S
            try:
                with images.progress(_log, f"unpacking {name}, once"):
                    _save(image, name, file)
                    return _add(cache, file, archive.members_of(file)[0], id_of(image))
            finally:
                file.unlink(missing_ok=True)


def _save(image: Any, name: str, file: Path) -> None:
    with file.open("wb") as output:
        try:
            output.writelines(image.save())
        except ENGINE_ERRORS as error:  # also of the disk
            raise SetupError(
                f"image {name} cannot be copied from the Docker engine: {error_summary(error)}"
            ) from None


def _log(line: str) -> None:
    sys.stderr.write(f"cluster 'virtual': {line}\n")


@contextlib.contextmanager
def _reading(what: str) -> Iterator[None]:
    try:
        yield
    except _UNREADABLE as error:
        why = getattr(error, "strerror", None) or str(error).partition("\n")[0].rstrip(":")
        if getattr(error, "errno", None) in _OF_MACHINE:
            raise SetupError(
                f"{what} cannot be unpacked in {cache_directory()}: {why}; set XDG_CACHE_HOME to a directory with free "
                "space and extended attributes"
            ) from None
        raise ConfigError(
            f"{what} cannot be read: {why}; give a file that `docker save` has written"
        ) from None


@contextlib.contextmanager
def _cache() -> Iterator[Path]:
    """Yield the directory of the cache, which no other process changes meanwhile."""
    cache = cache_directory() / "images"
    try:
        cache.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock = (cache / "lock").open("w")
    except OSError as error:
        raise SetupError(f"{cache}: {error.strerror}; set XDG_CACHE_HOME to a writable directory") from None
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield cache.resolve()


def _entries(cache: Path) -> list[tuple[Path, _Record]]:
    """Return the entries, the most recently used first."""
    files = sorted(cache.glob(f"*/{RECORD}"), key=lambda file: -file.stat().st_mtime_ns)
    return [
        (file.parent, record)
        for file in files
        if (record := _record_of(file.parent)) and file.parent.name != PARTIAL
    ]


def _record_of(entry: Path) -> _Record | None:
    with contextlib.suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode((entry / RECORD).read_bytes(), type=_Record)
    return None


def _use(entry: Path) -> Image | None:
    if (record := _record_of(entry)) is None:
        return None
    if entry not in _locks:
        _locks[entry] = os.open(entry, os.O_RDONLY)
        fcntl.flock(_locks[entry], fcntl.LOCK_SH)
    (entry / RECORD).touch()
    return Image(entry.name, record.config, entry / ROOT)


def _add(cache: Path, file: Path, member: archive.Member, engine_id: str = "") -> Image:
    description, partial, entry = member.description, cache / PARTIAL, cache / member.digest
    if (description.os or "linux", description.architecture or "amd64") != ("linux", "amd64"):
        raise ConfigError(
            f"the image {next(iter(member.tags), member.digest[:12])} is for "
            f"{description.os}/{description.architecture}; give one for linux/amd64"
        )
    if record := _record_of(entry):
        (entry / RECORD).write_bytes(
            msgspec.json.encode(_Record(record.config, record.size_bytes, engine_id))
        )
    else:
        try:
            remove_tree(partial)
            partial.mkdir()
            size_bytes = archive.unpack(file, member, partial / ROOT)
            (partial / RECORD).write_bytes(
                msgspec.json.encode(_Record(description.config or {}, size_bytes, engine_id))
            )
            remove_tree(entry)
            partial.rename(entry)
        finally:
            remove_tree(partial)
    image = _use(entry)
    assert image is not None, "it was just written"
    _trim(cache)
    return image


def _trim(cache: Path) -> None:
    total_bytes = 0
    for entry, record in _entries(cache):
        total_bytes += record.size_bytes
        if total_bytes <= CACHE_BYTES_MAX:
            continue
        descriptor = os.open(entry, os.O_RDONLY)
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            entry.rename(cache / PARTIAL)
            remove_tree(cache / PARTIAL)
        os.close(descriptor)
