"""Reads image archives in Docker's format and in the OCI layout, compressed or not.

An archive is a tar file. Each of its images has a configuration file and layers. A layer is itself a tar file, with the
changes to the layers before it. Two files can list the images, and `docker save` writes both since Docker 25:

    manifest.json   Docker's flat list
    index.json      the root of an OCI tree: an index lists further indexes, or the manifest of each platform

In `NAME@DIGEST`, the digest is that of an index or a manifest, so only the tree can resolve it.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import tarfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, Any, NamedTuple, cast

import msgspec

from splitbrain.checkers.formats.compression import uncompressed
from splitbrain.harness.addons.virtual.images.layer_store import SMALL_FILES, LayerError, LayerStore
from splitbrain.harness.addons.virtual.images.layers import Unpacker
from splitbrain.harness.clusters.docker.tags import full_name

MANIFEST, INDEX = "manifest.json", "index.json"
PLATFORM = "linux/amd64"
DESCRIPTORS_MAX = 10_000
#: The annotations that name an image, the best one first; the second may hold only a tag.
NAME_ANNOTATIONS = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
#: Manifests with any other type of configuration describe artifacts, such as signatures.
CONFIG_TYPES = (
    "",
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
)
DOCUMENT_BYTES_MAX = 16 << 20  # for each index, manifest and configuration file
PADDING_BYTES_MAX = 1 << 20  # the zeros after the last file of a layer, which count towards its digest


class _ManifestEntry(msgspec.Struct, rename="pascal"):
    config: str
    layers: list[str]
    repo_tags: list[str] | None = None


class _Descriptor(msgspec.Struct, rename="camel"):
    digest: str
    media_type: str = ""
    annotations: dict[str, str] | None = None

    @property
    def path(self) -> str:
        return f"blobs/{self.digest.replace(':', '/')}"

    @property
    def tags(self) -> tuple[str, ...]:
        annotations = self.annotations or {}
        return tuple(annotations[key] for key in NAME_ANNOTATIONS if key in annotations)[:1]


class _OciDocument(msgspec.Struct):
    """An index, which has `manifests`, or a manifest, which has the other fields."""

    manifests: list[_Descriptor] | None = None
    config: _Descriptor | None = None
    layers: list[_Descriptor] | None = None


class _RootFs(msgspec.Struct):
    diff_ids: list[str]  # the digest of each uncompressed layer


class Description(msgspec.Struct):
    """The configuration file of an image. `config` has its entry point, variables, user and so on."""

    rootfs: _RootFs
    architecture: str = ""
    os: str = ""
    config: dict[str, Any] | None = None
    variant: str = ""

    @property
    def platform(self) -> str:
        return f"{self.os or 'linux'}/{self.architecture or 'amd64'}"


class ArchivedImage(NamedTuple):
    """An image in an archive.

    Attributes:
        digest: that of its configuration file, which Docker shows as the image's ID.
        manifest_digests: those of its manifest and of the indexes above that, each with its algorithm in front.
    """

    digest: str
    tags: tuple[str, ...]
    description: Description
    layers: tuple[str, ...]
    manifest_digests: tuple[str, ...] = ()

    @property
    def label(self) -> str:
        return self.tags[0] if self.tags else self.digest[:12]

    def has_name(self, name: str) -> bool:
        """Return whether a reference means this image. As in Docker, a digest overrides a tag."""
        if "@" in name:
            return name.partition("@")[2] in self.manifest_digests
        is_id = name.removeprefix("sha256:") in (self.digest, self.digest[:12])
        return is_id or full_name(name) in map(full_name, self.tags)


def images_in(file: Path) -> list[ArchivedImage]:
    """List the images of an archive, or raise `ValueError`, `OSError` or an error of decompression."""
    images: dict[str, ArchivedImage] = {}
    with _open_archive(file) as archive:
        if MANIFEST not in archive and INDEX not in archive:
            raise LayerError(f"it has neither {MANIFEST} nor {INDEX}")
        for image in (*_docker_images(archive), *_oci_images(archive)):
            known = images.get(image.digest, image)
            tags = {full_name(tag): tag for tag in (*image.tags, *known.tags)}
            images[image.digest] = known._replace(
                tags=tuple(tags.values()),
                manifest_digests=tuple(dict.fromkeys(known.manifest_digests + image.manifest_digests)),
            )
    return list(images.values())


def select(images: Sequence[ArchivedImage], names: Sequence[str] = ()) -> ArchivedImage | None:
    """Return the only image with one of these names, or the only one at all; of several platforms, the best."""

    def rank(image: ArchivedImage) -> tuple[bool, str]:
        return image.description.platform != PLATFORM, image.description.variant

    matches = [image for image in images if not names or any(map(image.has_name, names))]
    if not matches:
        return None
    best, *others = sorted(matches, key=rank)
    is_unique = all(
        other.description.platform != best.description.platform or rank(other) != rank(best)
        for other in others
    )
    is_one_image = bool(names) or all(best.has_name(tag) for other in others for tag in other.tags)
    return best if is_unique and is_one_image else None


def _docker_images(archive: _Archive) -> Iterator[ArchivedImage]:
    if MANIFEST in archive:
        for entry in msgspec.json.decode(archive.read(MANIFEST), type=list[_ManifestEntry] | None) or ():
            yield _image(archive.read(entry.config), entry.repo_tags or (), entry.layers)


def _oci_images(archive: _Archive) -> Iterator[ArchivedImage]:
    if INDEX not in archive:
        return
    root = msgspec.json.decode(archive.read(INDEX), type=_OciDocument)
    # Each branch leads from the root to a document. The list grows while it is walked.
    branches = [[descriptor] for descriptor in root.manifests or ()]
    for branch in branches:
        if len(branches) > DESCRIPTORS_MAX:
            raise LayerError(f"it lists more than {DESCRIPTORS_MAX:,} manifests")
        if branch[-1].path not in archive:  # an index also lists the platforms that were not saved
            continue
        document = msgspec.json.decode(archive.read_blob(branch[-1]), type=_OciDocument)
        branches.extend([*branch, child] for child in document.manifests or ())
        config = document.config
        if config is None or config.media_type not in CONFIG_TYPES or config.path not in archive:
            continue
        image = _image(
            archive.read_blob(config), branch[0].tags, [layer.path for layer in document.layers or ()]
        )
        if image.description.os != "unknown":  # BuildKit's mark of an attestation
            yield image._replace(manifest_digests=tuple(descriptor.digest for descriptor in branch))


def _image(config: bytes, tags: Sequence[str], layers: Sequence[str]) -> ArchivedImage:
    description = msgspec.json.decode(config, type=Description)
    return ArchivedImage(hashlib.sha256(config).hexdigest(), tuple(tags), description, tuple(layers))


def unpack(
    file: Path,
    image: ArchivedImage,
    root: Path,
    layers: Path,
    *,
    others: Sequence[Path],
    log: Callable[[str], None],
) -> int:
    """Unpack an image into the new directory `root`, store its layers in `layers`, and return the size of both.

    A layer is taken from the `layers` of `others` if possible. Otherwise it must have the digest that it claims.
    """
    unpacker, store = Unpacker(root), LayerStore()
    stored = {f"sha256:{path.name.partition('-')[2]}": path for other in others for path in other.glob("*-*")}
    digests = image.description.rootfs.diff_ids
    with _open_archive(file) as archive:
        for number, (name, digest) in enumerate(zip(image.layers, digests, strict=True), 1):
            directory, step = layers / str(number), f"layer {number} of {len(digests)}"
            if digest in stored and store.reuse(stored[digest], directory):
                log(f"{step}: cached")
            else:
                log(f"{step}: unpacking")
                layer = _DigestReader(uncompressed(archive.open(name)))
                store.unpack(cast("IO[bytes]", layer), directory)
                layer.read(PADDING_BYTES_MAX)
                if f"sha256:{layer.digest.hexdigest()}" != digest:
                    raise LayerError(f"the layer {name} does not have the digest that the image lists")
            # Only a verified digest is safe as a file name.
            stored[digest] = directory.rename(f"{directory}-{digest.removeprefix('sha256:')}")
            unpacker.apply(stored[digest])
    unpacker.finish()
    return store.size_bytes + sum(path.stat().st_size for path in layers.glob(f"*/{SMALL_FILES}"))


class _DigestReader:
    def __init__(self, source: IO[bytes] | io.BufferedIOBase) -> None:
        self._source, self.digest = source, hashlib.sha256()

    def read(self, size: int) -> bytes:
        data = self._source.read(size)
        self.digest.update(data)
        return data


class _Archive:
    """The files of an archive, whose names may begin with `./`."""

    def __init__(self, tar: tarfile.TarFile) -> None:
        self._tar, self._members = tar, {member.name.removeprefix("./"): member for member in tar}

    def __contains__(self, name: str) -> bool:
        return name in self._members

    def open(self, name: str) -> IO[bytes]:
        try:
            content = self._tar.extractfile(self._members[name.removeprefix("./")])
        except (KeyError, RecursionError):  # the latter for links in a cycle
            content = None
        if content is None:
            raise LayerError(f"it has no file {name}")
        return content

    def read(self, name: str) -> bytes:
        return self.open(name).read(DOCUMENT_BYTES_MAX)

    def read_blob(self, descriptor: _Descriptor) -> bytes:
        data = self.read(descriptor.path)
        digest = hashlib.sha512(data) if descriptor.digest.startswith("sha512:") else hashlib.sha256(data)
        if f"{digest.name}:{digest.hexdigest()}" != descriptor.digest:
            raise LayerError(f"{descriptor.path} does not have the digest in its name")
        return data


@contextlib.contextmanager
def _open_archive(file: Path) -> Iterator[_Archive]:
    with file.open("rb") as raw, uncompressed(raw) as content, tarfile.open(fileobj=content) as tar:
        yield _Archive(tar)
