"""Identifies the code that a plan tests, so that stored measurements and passes are not reused after an edit."""

from __future__ import annotations

import contextlib
import hashlib
import sys
from pathlib import Path

from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.config.paths import map_paths
from splitbrain.harness.config.table import Setting
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.tuning import system_of


def code_version(plan: Plan) -> str:
    """Return a digest of a validated plan's programs, images and user code, but not of what those import."""
    config, digest = plan.config, hashlib.sha256()
    for file in filter(Path.is_file, dict.fromkeys(_code_files(plan))):
        with contextlib.suppress(OSError), file.open("rb") as content:
            digest.update(hashlib.file_digest(content, "sha256").digest())
    if config.has_containers or config.cluster_kind.names_nodes:
        from splitbrain.harness.clusters.compose.versions import container_versions  # noqa: PLC0415 - slow to load

        digest.update(mask(repr(container_versions(config))).encode())
    return digest.hexdigest()[:16]


def _code_files(plan: Plan) -> list[Path]:
    config = plan.config
    files: list[Path] = []

    def collect(row: Setting, path: Path) -> Path:
        if row.path == "spec" or row.name == "image":
            files.append(path)
        return path

    map_paths(config, collect)
    if config.cluster_kind.is_simulated:
        return files
    system = system_of(config)
    modules = (sys.modules.get(base.__module__) for base in type(system.adapter).__mro__)
    files += (Path(file) for module in modules if (file := getattr(module, "__file__", None)))
    if config.cluster_kind.programs == "machine":
        return files + system.code_files(plan.nodes)
    if config.cluster_kind.programs == "copied" and config.binaries is not None:
        files += sorted(Path(config.binaries).glob("*"))
    return [*files, *system.client_code_files(), *(system.service.programs if system.service else ())]
