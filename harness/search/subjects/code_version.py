"""Identifies the code that a plan tests, so that stored measurements and passes are not reused after an edit.

For `--system kv.py:Kv`, that is kv.py, the server's programs and its images. It is not what those import, and not
splitbrain itself.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
from collections.abc import Iterable, Mapping
from pathlib import Path

from splitbrain.harness import parts
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.config.paths import is_image_archive, map_paths
from splitbrain.harness.definition.config.table import Setting
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.store.version import file_of, is_own

DIGEST_DIGITS = 16


class PlanCode:
    """The code that a validated plan runs, as it was when it was read.

    Attributes:
        digest: covers its files and its images.
    """

    def __init__(self, plan: Plan) -> None:
        config = plan.config
        system = None if config.cluster_kind.is_simulated else resolve(config).system
        self.adapter_class = object if system is None else type(system.adapter)
        self._in_settings = _files_in_settings(config)
        self._programs = [] if system is None else _programs(plan, system)
        self._containers = _describe_containers(config)
        self._sha256_of = functools.cache(file_sha256)
        self.digest = self.digest_with(filter(None, map(file_of, self.adapter_class.__mro__)), {})

    def digest_with(self, class_files: Iterable[Path | str], own_digests: Mapping[str, str]) -> str:
        """Return the digest, given the files of the adapter's classes.

        A file of splitbrain enters by its name in `own_digests`, or not at all. Stored digests fix the order.
        """
        files = (*self._in_settings, *class_files, *self._programs)
        entries = (file.name if isinstance(file, Path) and is_own(file) else file for file in files)
        sha256 = hashlib.sha256()
        for entry in dict.fromkeys(entries):
            if isinstance(entry, Path):
                sha256.update(self._sha256_of(entry) or b"")
            else:
                sha256.update(bytes.fromhex(own_digests.get(entry, "")))
        sha256.update(self._containers.encode())
        return sha256.hexdigest()[:DIGEST_DIGITS]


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
