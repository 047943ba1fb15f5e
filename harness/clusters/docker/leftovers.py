"""Labels containers, networks and volumes with the process that owns them, and removes those whose owner is gone.

Only resources with these labels are ever removed. Those of a process on another machine are left alone, since it cannot
be known here whether that process is alive.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from docker.errors import NotFound
from docker.models.containers import Container
from docker.models.networks import Network
from docker.models.volumes import Volume

from splitbrain.harness.clusters.docker.engine import (
    ENGINE_ERRORS,
    Engine,
    connect_engine,
    error_summary,
    id_of,
    this_container,
)
from splitbrain.harness.clusters.real.host.docker_context import DEFAULT_ENGINE
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux import owners

OWNER_LABEL = "splitbrain.owner"  # the process, as `owners.identity` names it
HOST_LABEL = "splitbrain.host"  # its machine
CONTAINER_LABEL = "splitbrain.container"  # the container in which it runs, if any
HELPER_LABEL = "splitbrain.helper"  # marks a helper, the sidecar container of a node; the value is the node


def owner_labels(client: Engine) -> dict[str, str]:
    """Return the labels by which `sweep` finds a container or network that this process left behind."""
    labels = {OWNER_LABEL: owners.identity(os.getpid()), HOST_LABEL: this_host()}
    if (container := this_container(client)) is not None:
        labels[CONTAINER_LABEL] = container
    return labels


def this_host() -> str:
    """Identify this machine and PID namespace, within which an owner's process ID has a meaning."""
    try:
        machine = Path("/etc/machine-id").read_text(encoding="ascii").strip()
    except OSError:
        machine = os.uname().nodename
    with contextlib.suppress(OSError):
        machine += f" {Path('/proc/self/ns/pid').readlink()}"
    return machine


def sweep(owner: str = "") -> list[str]:
    """Remove the resources whose owners are gone; return a message for each, and for each failure."""
    try:
        client = connect_engine()
    except SetupError as error:
        has_docker = "DOCKER_HOST" in os.environ or Path(DEFAULT_ENGINE.removeprefix("unix://")).exists()
        return [f"could not look for containers: {error}"] if has_docker else []
    messages = []
    with contextlib.closing(client):
        try:
            abandoned = _abandoned(client, f"{OWNER_LABEL}={owner}" if owner else OWNER_LABEL)
        except ENGINE_ERRORS as error:
            return [f"could not look for containers: {error_summary(error)}"]
        for resource in abandoned:
            name = f"{type(resource).__name__.lower()} {resource.name}"
            try:
                remove(resource)
            except ENGINE_ERRORS as error:
                if not is_removed_elsewhere(error):
                    messages.append(f"could not remove {name}: {error_summary(error)}")
            else:
                messages.append(f"removed {name}")
    return messages


def _abandoned(client: Engine, label: str) -> list[Container | Network | Volume]:
    """Return the resources whose owners are gone; containers come first, because they keep the rest in use."""
    running_ids = {id_of(container) for container in client.containers.list(ignore_removed=True)}
    helpers, others = split_helpers(
        client.containers.list(all=True, filters={"label": label}, ignore_removed=True)
    )
    return [
        *(container for container in (*helpers, *others) if _is_abandoned(container.labels, running_ids)),
        *(
            used
            for used in networks_and_volumes(client, label)
            if _is_abandoned(used.attrs["Labels"], running_ids)
        ),
    ]


def networks_and_volumes(client: Engine, label: str) -> list[Network | Volume]:
    return [*client.networks.list(filters={"label": label}), *client.volumes.list(filters={"label": label})]


def _is_abandoned(labels: Mapping[str, str], running_ids: Collection[str]) -> bool:
    """Whether the owner is known to be gone: it ran on this machine and has ended, or its container has stopped."""
    if labels.get(HOST_LABEL) == this_host():
        return not owners.is_alive(labels[OWNER_LABEL])
    owner_container = labels.get(CONTAINER_LABEL)
    return bool(owner_container) and not any(
        running_id.startswith(str(owner_container)) for running_id in running_ids
    )


def split_helpers(containers: Sequence[Container]) -> tuple[list[Container], list[Container]]:
    """Return the helper containers, and all others.

    Remove the helpers first: they share their nodes' volumes, and Docker does not remove a volume that is still in use.
    """
    helpers = [container for container in containers if HELPER_LABEL in container.labels]
    return helpers, [container for container in containers if container not in helpers]


def remove(resource: Container | Network | Volume) -> None:
    """Remove a volume, a container with its anonymous volumes, or a network after disconnecting its owner."""
    if isinstance(resource, Container):
        resource.remove(force=True, v=True)
        return
    if isinstance(resource, Network) and (container := resource.attrs["Labels"].get(CONTAINER_LABEL)):
        with contextlib.suppress(*ENGINE_ERRORS):  # it is gone, or was never connected
            resource.disconnect(container, force=True)
    resource.remove()


def is_removed_elsewhere(error: Exception) -> bool:
    """Whether a removal failed only because another process has done it, or is doing it."""
    return isinstance(error, NotFound) or "already in progress" in error_summary(error)
