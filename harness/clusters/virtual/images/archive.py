"""Reads the archives that `docker save` and `podman save` write, compressed or not.

Such an archive is a tar file. Its `manifest.json` lists one or more images, each with a configuration file and layers.
A layer is itself a tar file, with the changes to the layers before it.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import tarfile
from pathlib import Path
from typing import IO, Any, NamedTuple, cast

import msgspec

from splitbrain.harness.clusters.virtual.images.layers import LayerError, Unpacker

MANIFEST = "manifest.json"
DOCUMENT_BYTES_MAX = 16 << 20  # for the manifest and each configuration file
PADDING_BYTES_MAX = 1 << 20  # the zeros after the last file of a layer, which count towards its digest
# The first bytes of compressed data.
GZIP, ZSTD = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"


class _ManifestEntry(msgspec.Struct, rename="pascal"):
    config: str
    layers: list[str]
    repo_tags: list[str] | None = None


class _RootFs(msgspec.Struct):
    diff_ids: list[str]  # the digest of each uncompressed layer


class Description(msgspec.Struct):
    """The configuration file of an image. `config` has its entry point, variables, user and so on."""

    rootfs: _RootFs
    architecture: str = ""
    os: str = ""
    config: dict[str, Any] | None = None


class ArchivedImage(NamedTuple):
    """An image in an archive. Its digest is that of its configuration file, which Docker shows as the image's ID."""

    digest: str
    tags: tuple[str, ...]
    description: Description
    layers: tuple[str, ...]


def images_in(file: Path) -> list[ArchivedImage]:
    """List the images of an archive, or raise `ValueError`, `OSError` or an error of decompression."""
    images = []
    with tarfile.open(file) as archive:
        for entry in msgspec.json.decode(_read(archive, MANIFEST), type=list[_ManifestEntry]):
            text = _read(archive, entry.config)
            digest = hashlib.sha256(text).hexdigest()
            description = msgspec.json.decode(text, type=Description)
            images.append(
                ArchivedImage(digest, tuple(entry.repo_tags or ()), description, tuple(entry.layers))
            )
    return images


def unpack(file: Path, member: ArchivedImage, root: Path) -> int:
    """Unpack an image into a new directory, and return its size. Each layer must have the digest that it claims."""
    unpacker = Unpacker(root)
    with tarfile.open(file) as archive:
        for name, expected in zip(member.layers, member.description.rootfs.diff_ids, strict=True):
            layer = _DigestReader(_uncompressed(_open(archive, name)))
            unpacker.apply(cast("IO[bytes]", layer))
            layer.read(PADDING_BYTES_MAX)
            if f"sha256:{layer.digest.hexdigest()}" != expected:
                raise LayerError(f"the layer {name} does not have the digest that the image lists")
    unpacker.finish()
    return unpacker.size_bytes


def full_name(name: str) -> str:
    """Return the name of an image without the default registry, and with the default tag.

    >>> full_name("docker.io/library/postgres"), full_name("registry:5000/db"), full_name("db:1")
    ('postgres:latest', 'registry:5000/db:latest', 'db:1')
    """
    name = name.removeprefix("docker.io/").removeprefix("library/").removeprefix("localhost/")
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


class _DigestReader:
    def __init__(self, source: IO[bytes] | io.BufferedIOBase) -> None:
        self._source, self.digest = source, hashlib.sha256()

    def read(self, size: int) -> bytes:
        data = self._source.read(size)
        self.digest.update(data)
        return data


def _open(archive: tarfile.TarFile, name: str) -> IO[bytes]:
    try:
        content = archive.extractfile(name)
    except (KeyError, RecursionError):  # the latter for links in a cycle
        content = None
    if content is None:
        raise LayerError(f"it has no file {name}")
    return content


def _read(archive: tarfile.TarFile, name: str) -> bytes:
    return _open(archive, name).read(DOCUMENT_BYTES_MAX)


def _uncompressed(layer: IO[bytes]) -> IO[bytes] | io.BufferedIOBase:
    start = layer.read(len(ZSTD))
    layer.seek(0)
    if start == ZSTD:
        raise LayerError("a layer is compressed with zstd, which is not supported")
    return gzip.GzipFile(fileobj=layer) if start.startswith(GZIP) else layer
