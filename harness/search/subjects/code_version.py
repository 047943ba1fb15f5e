"""Identifies the code that a plan tests, so that stored measurements and passes are not reused after an edit.

For `--system kv.py:Kv`, that is kv.py, the server's programs and its images. It is not what those import, and not
splitbrain itself.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from splitbrain.harness import parts
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.config.paths import is_image_archive, map_paths
from splitbrain.harness.definition.config.table import Setting
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.store.own_files import Release, file_of, is_own, releases

DIGEST_DIGITS = 16


@dataclass(frozen=True)
class PlanCode:
    """The digests of the code that a plan runs, as it was when it was read.

    Attributes:
        current: the one that this release stores.
        earlier: the one that each earlier release would have stored, by its version; see `store.own_files`.
    """

    current: str
    earlier: Mapping[str, str]

    @classmethod
    def read(cls, plan: Plan) -> Self:
        """Read the files and the images of a validated plan."""
        config = plan.config
        system = None if config.cluster_kind.is_simulated else resolve(config).system
        in_settings = _files_in_settings(config)
        programs = [] if system is None else _programs(plan, system)
        adapter_class = object if system is None else type(system.adapter)
        containers = _describe_containers(config)
        sha256_of = functools.cache(file_sha256)

        def digest(class_files: Iterable[Path | str], own_digests: Mapping[str, str]) -> str:
            """A file of splitbrain enters by its name in `own_digests`, or not at all. Stored digests fix the order."""
            files = (*in_settings, *class_files, *programs)
            entries = (file.name if isinstance(file, Path) and is_own(file) else file for file in files)
            sha256 = hashlib.sha256()
            for entry in dict.fromkeys(entries):
                if isinstance(entry, Path):
                    sha256.update(sha256_of(entry) or b"")
                else:
                    sha256.update(bytes.fromhex(own_digests.get(entry, "")))
            sha256.update(containers.encode())
            return sha256.hexdigest()[:DIGEST_DIGITS]

        current = digest(filter(None, map(file_of, adapter_class.__mro__)), {})
        earlier = {
            release.version: digest(release.files_of(adapter_class), release.files) for release in releases()
        }
        return cls(current, earlier)

    def digest(self, release: Release | None = None) -> str:
        """Return the digest of the tested code. With an earlier release, return the one that it would have stored."""
        return self.current if release is None else self.earlier[release.version]

    def matches(self, stored_digest: str) -> bool:
        """Whether a digest that any release has stored is that of this code."""
        return stored_digest in (self.current, *self.earlier.values())


def code_version(plan: Plan) -> str:
    """Return a digest of the code that a validated plan tests."""
    return PlanCode.read(plan).digest()


def file_sha256(path: Path) -> bytes | None:
    """Return the digest of a file's content; None if the path is no readable file."""
    try:
        if not path.is_file():
            return None
        with path.open("rb") as content:
            return hashlib.file_digest(content, "sha256").digest()
    except OSError:
        return None


def _describe_containers(config: Config) -> str:
    if not (config.has_containers or config.cluster_kind.names_nodes):
        return ""
    compose = parts.load("Compose files") if config.compose_file else None
    versions = compose.file_versions(config) if compose else []
    if config.image is None or not is_image_archive(config.image):
        versions += _ids_in_engine(config, compose.image_names(config) if compose else [])
    return mask(repr(versions))


def _ids_in_engine(config: Config, images: Iterable[str]) -> list[str | None]:
    from splitbrain.harness.clusters.docker import engine  # noqa: PLC0415 - slow to load

    ids = []
    with engine.session(engine.connect_engine()) as client:
        for name in filter(None, (config.image, *images)):
            with contextlib.suppress(*engine.ENGINE_ERRORS):  # it has not been pulled yet
                ids.append(client.images.get(name).id)
        if not config.has_containers:  # the nodes are running containers, which get new IDs with a new image
            ids += (client.containers.get(name).id for name in config.hosts)
    return ids


def _programs(plan: Plan, system: Driver) -> list[Path]:
    """Return the files that the nodes and the clients of a plan run."""
    config = plan.config
    if config.cluster_kind.programs == "machine":  # the nodes run what is installed here
        return system.code_files(plan.nodes)

    files = []
    if config.cluster_kind.programs == "copied" and config.binaries is not None:
        files += sorted(Path(config.binaries).glob("*"))
    files += system.client_code_files()
    if system.service is not None:
        files += system.service.programs
    return files


def _files_in_settings(config: Config) -> list[Path]:
    """Return the files of settings such as `--scenario FILE.py:NAME`, and the archive of an image."""
    files: list[Path] = []

    def collect(setting: Setting, path: Path) -> Path:
        if setting.path == "spec" or setting.name == "image":
            files.append(path)
        return path

    map_paths(config, collect)
    return files
