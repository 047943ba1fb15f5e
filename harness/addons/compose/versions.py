"""Identifies the code in the user's containers, for `subjects.code_version`."""

from __future__ import annotations

import contextlib
from pathlib import Path

from splitbrain.harness.addons.compose.builds import built_images
from splitbrain.harness.addons.compose.project import deployment_of, document_of
from splitbrain.harness.clusters.bind_mounts import contents_digest
from splitbrain.harness.clusters.docker.engine import ENGINE_ERRORS, connect_engine, session
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.paths import is_image_archive


def container_versions(config: Config) -> list[object]:
    """Return values that change with the engine's images, the resolved Compose files and the mounted files."""
    files = config.compose_files
    services = deployment_of(*files).services if files else {}
    versions: list[object] = [document_of(*files)] if files else []
    versions += (
        contents_digest(Path(mount.source), Path(config.store))
        for service in services.values()
        for mount in service.container.mounts
        if mount.kind == "bind"
    )
    if config.image is not None and is_image_archive(config.image):
        return versions
    names = [built_images(*files).get(name, service.container.image) for name, service in services.items()]
    with session(connect_engine()) as client:
        for name in filter(None, (config.image, *names)):
            with contextlib.suppress(*ENGINE_ERRORS):  # it has not been pulled yet
                versions.append(client.images.get(name).id)
        if not config.has_containers:  # the nodes are running containers, which get new IDs with a new image
            versions += (client.containers.get(name).id for name in config.hosts)
    return versions
