"""Names images in the engine without moving or removing any tag of the user's.

Our images are tagged `REPOSITORY:DIGEST`, in repositories that begin with `splitbrain-`. They stay as a cache: the
newest `VERSIONS_KEPT` of each repository, and all recent ones.
"""

from __future__ import annotations

import contextlib
import io
import json
import posixpath
import re
import tarfile
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import IO

from docker.models.images import Image

from splitbrain.checkers.formats.compression import uncompressed
from splitbrain.harness.clusters.docker.engine import ENGINE_ERRORS, Engine, connect_engine, id_of
from splitbrain.harness.process.command_cache import once_per_command

TAG_LENGTH = 12
VERSIONS_KEPT = 6
KEPT_AT_LEAST = timedelta(days=1)  # a command that is still running may need the image for its next seed
ARCHIVES = "splitbrain-archive"  # the repository of the images that were loaded from archives


def full_name(name: str) -> str:
    """Return the name of an image without the default registry, and with the default tag.

    >>> full_name("docker.io/library/postgres"), full_name("registry:5000/db"), full_name("db:1")
    ('postgres:latest', 'registry:5000/db:latest', 'db:1')
    """
    for prefix in ("index.docker.io/", "docker.io/", "library/", "localhost/"):
        name = name.removeprefix(prefix)
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def repository_of(name: str) -> str:
    """Return an image's name without its tag."""
    return full_name(name).rpartition(":")[0]


def tag_by_id(client: Engine, image: Image, repository: str) -> str:
    """Add an image to a repository of ours, and return its name there."""
    tag = id_of(image).removeprefix("sha256:")[:TAG_LENGTH]
    image.tag(repository, tag)
    remove_old_versions(client, repository)
    return f"{repository}:{tag}"


def remove_old_versions(client: Engine, repository: str) -> None:
    """Remove our least recently used tags. An image stays if it has another tag, or a container."""
    oldest_first = sorted(client.images.list(name=repository), key=_last_used)
    is_ours = re.compile(rf"{repository}:[0-9a-f]{{{TAG_LENGTH}}}").fullmatch
    for image in oldest_first[:-VERSIONS_KEPT]:
        if datetime.now(UTC) - _last_used(image) < KEPT_AT_LEAST:
            break
        for tag in filter(is_ours, map(full_name, image.tags)):  # Podman adds the registry
            with contextlib.suppress(*ENGINE_ERRORS):
                client.images.remove(tag)


def _last_used(image: Image) -> datetime:
    tagged = (image.attrs.get("Metadata") or {}).get("LastTagTime")
    return datetime.fromisoformat(tagged or image.attrs.get("Created") or "1970-01-01T00:00Z")


@once_per_command
def load_archive(archive: str) -> str:
    """Load the only image of an archive, and return our name for it. `docker load` would also move its tags."""
    with contextlib.closing(connect_engine()) as client, tempfile.TemporaryFile() as untagged:
        _copy_without_tags(archive, untagged)
        untagged.seek(0)
        loaded = set(client.images.load(untagged))
        if len(loaded) != 1:
            raise ValueError(f"it has {len(loaded)} images")
        return tag_by_id(client, loaded.pop(), ARCHIVES)


def _copy_without_tags(archive: str, output: IO[bytes]) -> None:
    with (
        Path(archive).open("rb") as raw,
        uncompressed(raw) as plain,
        tarfile.open(fileobj=plain) as source,
        tarfile.open(fileobj=output, mode="w") as target,
    ):
        for member in source:
            name = posixpath.normpath(member.name)
            content = source.extractfile(member) if member.isfile() else None
            if content is not None and name in ("manifest.json", "index.json"):
                # Docker's manifest has the tags in `RepoTags`, and an OCI index in `annotations`.
                listing = json.load(content, object_hook=_without_names)
                content = io.BytesIO(data := json.dumps(listing).encode())
                member.size = len(data)
            if name != "repositories":
                target.addfile(member, content)


def _without_names(fields: dict[str, object]) -> dict[str, object]:
    return {key: value for key, value in fields.items() if key not in ("RepoTags", "annotations")}
