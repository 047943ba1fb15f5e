"""Rewrites a resolved Compose file, so that a run shares nothing by accident with the user's own project.

A project name alone is not enough, because a file can give fixed names to its volumes, networks, containers and images.
The rules apply to all `compose_containers` alike, and `compose_keys` rejects what they cannot cover.

    volumes                       new
    external, only read           shared
    containers, networks, images  renamed
    external networks             new
    published ports               none
    writable bind mounts          copies, by `replace_sources`
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.compose_containers import HOOKS, containers_in
from splitbrain.harness.clusters.compose_keys import check_keys
from splitbrain.harness.clusters.container_names import ContainerNames
from splitbrain.harness.clusters.container_spec import long_form, unescaped
from splitbrain.harness.clusters.deployment import Deployment
from splitbrain.harness.errors import ConfigError

Document = dict[str, Any]  # the output of `compose config`, in which each `$` is doubled

_NAMESPACE_KEYS = ("network_mode", "pid", "ipc")


def own_copy(document: Mapping[str, Any], built_images: Mapping[str, str]) -> Document:
    """Return the document for a run's own project. `built_images` has the new images, by the names of containers.

    Raises:
        ConfigError: the file cannot be isolated.
    """
    check_keys(document)
    own = copy.deepcopy(dict(document))
    entries = list(containers_in(own))
    names = {entry.name for entry in entries}
    for name, container in entries:
        if name in built_images:
            container["image"] = built_images[name]
            for key in ("build", "pull_policy", "develop"):
                container.pop(key, None)
        _mend_output_of_compose_2(container, names)
        _mend_output_of_compose_1(container)
    _rename_containers(own)
    _unfold_bound_volumes(own)
    _rename_volumes(own)
    _detach(own)
    own.pop("name", None)
    return own


def replace_sources(own: Document, source_of: Callable[[str], str]) -> None:
    """Mount copies of the user's files. `source_of` maps a path to its copy, or to itself."""

    def replaced(source: str) -> str:
        return source_of(unescaped(source)).replace("$", "$$")

    for container in _containers(own):
        for index, mount in enumerate(_mounts(container)):
            if mount["type"] == "bind" and (source := replaced(mount["source"])) != mount["source"]:
                # In the short form, Docker creates a missing source.
                container["volumes"][index] = (
                    f"{source}:{mount['target']}:{'ro' if mount.get('read_only') else 'rw'}"
                )
    for entry in (*_section(own, "secrets").values(), *_section(own, "configs").values()):
        if "file" in entry:
            entry["file"] = replaced(entry["file"])


def writable_sources(own: Document) -> list[str]:
    """Return the paths on this machine that the containers mount, and may write to."""
    return [
        unescaped(mount["source"])
        for mount in _all_mounts(own)
        if mount["type"] == "bind" and not mount.get("read_only")
    ]


def uses_the_machine(document: Mapping[str, Any]) -> bool:
    """Whether two copies of a deployment could meet: in a fixed subnet, a namespace of the machine, or a socket."""
    containers = _containers(document)
    return (
        any(network.get("ipam") for network in _section(document, "networks").values())
        or any(
            str(container.get(key)).startswith(("host", "container:"))
            for container in containers
            for key in _NAMESPACE_KEYS
        )
        or any(container.get("privileged") or container.get("devices") for container in containers)
        or any(Path(mount.get("source", "")).is_socket() for mount in _all_mounts(document))
    )


def _detach(own: Document) -> None:
    """Remove the connections to this machine's ports, networks and models, and to the user's containers."""
    for container in _containers(own):
        for key in ("ports", "external_links", "pull_refresh_after"):
            container.pop(key, None)
        if container.get("pull_policy") != "never":
            container.pop("pull_policy", None)  # pulling again would move the user's tag
    own.pop("models", None)
    networks = own["networks"] = _section(own, "networks")
    for network in networks.values():
        for key in ("name", "external", "driver", "driver_opts"):
            network.pop(key, None)


def _unfold_bound_volumes(own: Document) -> None:
    """Turn the mounts of a volume that is a directory of this machine into bind mounts."""
    volumes = own["volumes"] = _section(own, "volumes")
    for container in _containers(own):
        for index, mount in enumerate(_mounts(container)):
            if path := _bound_path(volumes.get(mount.get("source", ""), {})):
                container["volumes"][index] = (
                    f"{path}:{mount['target']}:{'ro' if mount.get('read_only') else 'rw'}"
                )
    for volume in filter(_bound_path, volumes.values()):
        volume.clear()


def notices(
    document: Mapping[str, Any], inactive: Collection[str] = (), copied: Iterable[str] = ()
) -> Iterator[str]:
    """Yield what the containers of an `own_copy` will not find.

    `inactive` are the services that do not start, and `copied` the writable paths that are copied.
    """
    volumes = _section(document, "volumes")
    entries = list(containers_in(document, inactive))
    for name, container in entries:
        for mount in _mounts(container):
            source = mount.get("source", "")
            if not mount.get("read_only") and _is_existing_storage(volumes.get(source, {})):
                yield f"{name} gets an empty volume in place of {source}; to use its data, mount it only with :ro"
    changes = [f"a copy of {source}" for source in dict.fromkeys(copied)]
    for name, network in _section(document, "networks").items():
        if network.get("external"):
            changes.append(f"a new network in place of {network.get('name', name)}")
    if any(entry.settings.get("ports") for entry in entries):
        changes.append("no published ports")
    if changes:
        yield (
            f"the services get {', and '.join(changes)}; to test the deployment as it is, start it yourself, and "
            "give --node in place of --file"
        )


def _section(document: Mapping[str, Any], name: str) -> dict[str, Any]:
    return {key: entry or {} for key, entry in (document.get(name) or {}).items()}


def _containers(document: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [entry.settings for entry in containers_in(document)]


def _mounts(container: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [long_form(mount) if isinstance(mount, str) else mount for mount in container.get("volumes") or ()]


def _all_mounts(document: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [mount for container in _containers(document) for mount in _mounts(container)]


def add_aliases(own: Document, deployment: Deployment, names: ContainerNames) -> None:
    """Keep the host names that depend on the names of the project, its containers and its networks."""
    for name in deployment.services:
        if "network_mode" not in (service := own["services"][name]):
            endpoints = _section(service, "networks") or {"default": {}}
            service["networks"] = {
                network: endpoint | {"aliases": names.of_service(name, network)}
                for network, endpoint in endpoints.items()
            }


def _mend_output_of_compose_2(container: dict[str, Any], names: Collection[str]) -> None:
    """Rewrite what Compose 2 and later print but cannot read."""
    # An optional dependency is printed even if its service is left out.
    needs = container.get("depends_on")
    if isinstance(needs, dict):
        container["depends_on"] = {name: options for name, options in needs.items() if name in names}

    # A device is printed as {"Path": ..., "Rate": ...}, and read in lower case.
    limits = container.get("blkio_config") or {}
    for devices in limits.values():
        if isinstance(devices, list):
            for index, device in enumerate(devices):
                devices[index] = {key.lower(): value for key, value in device.items()}


def _mend_output_of_compose_1(container: dict[str, Any]) -> None:
    """Rewrite what Compose 1 prints but cannot read: a port range in the long form, and duplicates from a merge."""
    for index, port in enumerate(container.get("ports", ())):
        if isinstance(port, dict) and "-" in str(port.get("published")) and "host_ip" not in port:
            container["ports"][index] = f"{port['published']}:{port['target']}/{port.get('protocol', 'tcp')}"
    for key, items in container.items():
        if isinstance(items, list) and key not in ("command", "entrypoint", *HOOKS):
            container[key] = [item for index, item in enumerate(items) if item not in items[:index]]


def _rename_containers(own: Document) -> None:
    """Let Compose name the containers, and make references by a container's name refer to its service."""
    service_by_container = {
        service.pop("container_name"): name
        for name, service in own["services"].items()
        if "container_name" in service
    }
    for name, settings in containers_in(own):
        for key in _NAMESPACE_KEYS:
            kind, _, container = (settings.get(key) or "").partition(":")
            if kind == "container" and container in service_by_container:
                settings[key] = f"service:{service_by_container[container]}"
        for link in list(settings.get("external_links", ())):
            if target := service_by_container.get(link.partition(":")[0]):
                settings["external_links"].remove(link)
                settings.setdefault("links", []).append(f"{target}:{link.rpartition(':')[2]}")
        for index, reference in enumerate(settings.get("volumes_from", ())):
            if not reference.startswith("container:"):
                continue
            _, container, *mode = reference.split(":")
            if container in service_by_container:
                settings["volumes_from"][index] = ":".join([service_by_container[container], *mode])
            elif mode != ["ro"]:
                raise ConfigError(
                    f"{name} could write to the volumes of your container {container}; add :ro to its "
                    "volumes_from, or give it volumes of its own"
                )


def _rename_volumes(document: Document) -> None:
    """Let Compose name the volumes, and replace those that would write to existing storage by empty ones."""
    written = {mount.get("source") for mount in _all_mounts(document) if not mount.get("read_only")}
    volumes = document["volumes"] = _section(document, "volumes")
    for name, volume in volumes.items():
        if name in written and _is_existing_storage(volume):
            volume.clear()
        elif not volume.get("external"):
            volume.pop("name", None)
    # Docker fills an empty volume from the image, even for a read-only mount.
    for container in _containers(document):
        for index, mount in enumerate(_mounts(container)):
            if _is_existing_storage(volumes.get(mount.get("source", ""), {})):
                container["volumes"][index] = mount | {"volume": mount.get("volume", {}) | {"nocopy": True}}


def _bound_path(volume: Mapping[str, Any]) -> str:
    """Return the directory of a volume that is a bind mount under another name, or ""."""
    options = volume.get("driver_opts") or {}
    is_bind = not {"bind", "rbind"}.isdisjoint(str(options.get("o", "")).split(","))
    return str(options.get("device", "")) if is_bind else ""


def _is_existing_storage(volume: Mapping[str, Any]) -> bool:
    """Whether a volume is external, or its driver's options may name a device or a network share."""
    options = volume.get("driver_opts")
    return bool(
        volume.get("external") or (options and options.get("type") != "tmpfs" and not _bound_path(volume))
    )
