"""`--image`: nodes run in the user's image as it is, which may have no shell, no C library and no root user.

Each container gets a copy of the launcher (`nemesis.linux.launcher`), which only starts the server. Everything else
happens in the helper container. Besides the network, that shares the node's processes for signals, and its volumes.
"""

from __future__ import annotations

import importlib
import json
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.containers import Box, archive_of, output_of, short, temporary
from splitbrain.harness.clusters.docker.node import CONTROL, DATA, SHIM_FILES, keeper
from splitbrain.harness.clusters.real import bundle
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.base import Service
from splitbrain.nemesis.linux import launcher
from splitbrain.nemesis.plan.faults import Custom

ROOT_USERS = ("", "0", "root")


class UserImage:
    """The image that a service names, which the engine has."""

    def __init__(self, client: Any, service: Service) -> None:
        self._client, self._service = client, service
        image = client.images.get(service.image)
        self._id, self._config = image.id, image.attrs["Config"] or {}
        with temporary(client, images.node_image(), ["true"]) as ours:
            folders = (launcher.ROOT, images.ROOT / bundle.SHIMS)
            self._archives = [b"".join(ours.get_archive(str(folder))[0]) for folder in folders]

    def _add_launcher(self, container: Any) -> None:
        container.put_archive(
            "/", archive_of(PurePosixPath(launcher.IMAGE_CONFIG), json.dumps(self._config).encode())
        )
        for archive in self._archives:
            container.put_archive(str(images.ROOT), archive)

    def check(self, plan: Plan) -> dict[str, str]:
        """Raise `ConfigError` if a program is missing; return the kinds of shim that cannot work, with the reasons."""
        service, addresses = self._service, dict.fromkeys(plan.nodes, "10.0.0.1")
        faults = (event.fault for event in plan.faults)
        wipes = any(isinstance(fault, Custom) and service.faults[fault.name].traits.wipes for fault in faults)
        orders = [
            service.argv("python3", node, addresses, DATA, None, is_wiped=is_wiped)[-1]
            for node in plan.nodes
            for is_wiped in (False, wipes)
        ]
        try:
            with temporary(self._client, self._id, [*launcher.COMMAND, "--inspect", *orders]) as container:
                self._add_launcher(container)
                found = json.loads(output_of(container))
        except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
            raise SetupError(
                f"a container of the image {service.image} did not start: {short(error)}"
            ) from None
        if found["missing"] and not service.binaries:
            raise ConfigError(
                f"the system {service.name} needs the program {found['missing'][0]}, which the image {service.image} "
                "does not have; give another image, or fix the adapter's command lines"
            )
        unusable = {
            kind: f"the LD_PRELOAD shim cannot be loaded: {why}"
            for kind, why in found["shims"].items()
            if why
        }
        if found["bypasses_libc"]:
            unusable["disk"] = (
                "the image's server bypasses libc, so it needs a FUSE disk and root on the Docker host"
            )
        return unusable

    def create(
        self, box: Box, node: str, argv: Sequence[str], environment: Mapping[str, str], **options: Any
    ) -> None:
        """Create the container of a node, which waits for `node.start`; `argv` is that of `Service.argv`."""
        mount = importlib.import_module("docker").types.Mount
        is_root = (self._config.get("User") or "").partition(":")[0] in ROOT_USERS
        box.create(
            node,
            self._id,
            keeper([*launcher.COMMAND, argv[-1]], waits=True, has_launcher=True),
            environment={"LD_PRELOAD": "", **environment},  # the image's libraries are not for the launcher
            user=self._service.user if is_root else "",
            mounts=[mount(str(path), None) for path in (DATA, CONTROL)],
            healthcheck={"test": ["NONE"]},
            cap_add=[],
            **options,
        )
        self._add_launcher(box.container(node))

    def start_helper(self, box: Box, node: str, environment: Mapping[str, str]) -> None:
        """Start the helper of a container that has just started, and give the volumes to the image's user."""
        target = box.container(node)
        volumes = [
            f"{mount.get('Name') or mount['Source']}:{mount['Destination']}"
            for mount in target.attrs["Mounts"]
            if mount["Destination"] in map(str, (DATA, CONTROL, SHIM_FILES))
        ]
        box.start_helper(
            node,
            images.node_image(),
            target,
            pid_mode=f"container:{target.id}",
            volumes=volumes,
            environment=dict(environment),
        )
        box.run(node, f"chown --reference=/proc/1 {DATA} {CONTROL}")
