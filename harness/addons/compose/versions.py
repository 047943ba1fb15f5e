"""Says which code the services of a Compose file run, and which of it is the user's own."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.addons.compose.builds import built_images
from splitbrain.harness.addons.compose.project import deployment_of, document_of
from splitbrain.harness.clusters.bind_mounts import contents_digest
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.model import layout_of


def file_versions(config: Config) -> list[object]:
    """Return values that change with the resolved Compose files and the mounted files."""
    services = deployment_of(*config.compose_files).services
    mounts = (mount for service in services.values() for mount in service.container.mounts)
    digests = (
        contents_digest(Path(mount.source), Path(config.store)) for mount in mounts if mount.kind == "bind"
    )
    return [document_of(*config.compose_files), *digests]


def image_names(config: Config) -> list[str]:
    """Return the image of each service, after building those that the files build."""
    files = config.compose_files
    services = deployment_of(*files).services
    return [built_images(*files).get(name, service.container.image) for name, service in services.items()]


def built_nodes(config: Config) -> list[str]:
    """Return the nodes whose images the files build, other than spared ones; none if they build all."""
    layout, services = layout_of(config), deployment_of(*config.compose_files).nodes
    spared = layout.spared_nodes()
    targets = [node for node in layout.roles if node in services and node not in spared]
    built = [node for node in targets if services[node].container.is_built]
    return built if built != targets else []
