"""Runs nodes in the image that the user gives with `--image`, which may have no shell, no C library and no root user.

Two things make up for what the image lacks:

- The *launcher* (`nemesis.linux.launcher`) is a self-contained Python with a shell, which is copied into each node's
  container. It starts the server, and can inspect the image.
- The *helper* is a sidecar container of our own image, in which all other commands for the node run. It shares the
  node's network, its volumes, and its PID namespace for signals.
"""

from __future__ import annotations

import functools
import json
import sys
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any

from docker.models.containers import Container
from docker.types import Mount

from splitbrain.harness.clusters.docker import images, local_files
from splitbrain.harness.clusters.docker.engine import (
    STEP_ERRORS,
    Engine,
    archive_of,
    error_summary,
    id_of,
    output_of,
)
from splitbrain.harness.clusters.docker.node import CONTROL, DATA, SHIM_FILES, keeper_command
from splitbrain.harness.clusters.docker.run_containers import RunContainers, temporary
from splitbrain.harness.clusters.real.host import bundle
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux import launcher
from splitbrain.nemesis.plan.faults import Custom, Membership

ROOT_USERS = ("", "0", "root")
#: A cache for `UserImage._inspect`, keyed by the image's ID and the nodes' start commands.
_inspections: dict[tuple[str, ...], dict[str, Any]] = {}


class UserImage:
    """The user's image, inspected for its programs and users, from which the nodes' containers are created."""

    def __init__(self, client: Engine, service: Service, plan: Plan) -> None:
        self._client, self._service = client, service
        image = images.get_or_pull(client, str(service.image), _warn)
        self._id, self._config = id_of(image), image.attrs["Config"] or {}
        with temporary(client, images.node_image(), ["true"]) as our_container:
            folders = (launcher.ROOT, images.ROOT / bundle.SHIMS)
            # The launcher and the `LD_PRELOAD` shims are taken from our own image.
            self._launcher_archives = [
                b"".join(our_container.get_archive(str(folder))[0]) for folder in folders
            ]
        self._id = local_files.with_installations(client, self._id, plan.config)
        self._inspection = self._inspect(plan)
        # An image that names an ordinary user keeps it. In one that runs as root, the adapter's `user` decides.
        self._user = self._config.get("User") or ""
        if service.user and self._user.partition(":")[0] in ROOT_USERS:  # the format is USER[:GROUP]
            self._user = service.user

    def _add_launcher(self, container: Container) -> None:
        container.put_archive(
            "/", archive_of(PurePosixPath(launcher.IMAGE_CONFIG), json.dumps(self._config).encode())
        )
        for archive in self._launcher_archives:
            container.put_archive(str(images.ROOT), archive)

    def _inspect(self, plan: Plan) -> dict[str, Any]:
        """Run the launcher's `--inspect` in the image, and return its report on what the plan's nodes would lack.

        The report has these keys: `missing` (programs that the nodes need), `users` (those of the
        image), `shims` (for each kind, why it cannot be loaded, if so) and `bypasses_libc` (whether the server does).
        """
        # No server is started, so any address will do.
        service, addresses = self._service, dict.fromkeys(plan.nodes, "10.0.0.1")
        faults = (event.fault for event in plan.faults)
        # A wiped node may be started by other programs, so if the plan wipes nodes, inspect those too.
        wipes = any(
            (isinstance(fault, Custom) and service.faults[fault.name].traits.wipes)
            or (isinstance(fault, Membership) and fault.change in ("replace", "evict"))
            for fault in faults
        )
        # The last argument of a node's command line is its encoded `nemesis.linux.programs.Order`: what to start.
        orders = [
            service.argv("python3", node, addresses, DATA, None, is_wiped=is_wiped)[-1]
            for node in plan.nodes
            for is_wiped in (False, wipes)
        ]
        if (key := (self._id, *orders)) in _inspections:
            return _inspections[key]
        try:
            with temporary(self._client, self._id, [*launcher.COMMAND, "--inspect", *orders]) as container:
                self._add_launcher(container)
                _inspections[key] = json.loads(output_of(container))
        except STEP_ERRORS as error:
            raise SetupError(
                f"a container of the image {service.image} did not start: {error_summary(error)}"
            ) from None
        return _inspections[key]

    def check(self) -> dict[str, str]:
        """Return each kind of `LD_PRELOAD` shim that cannot work in the image, with the reason.

        Raises:
            ConfigError: the image lacks a program or the user that the nodes need.
        """
        service, inspection = self._service, self._inspection
        if inspection["missing"]:
            raise ConfigError(
                f"the system {service.name} needs the program {inspection['missing'][0]}, which the image "
                f"{service.image} does not have; give another image, or fix the adapter's command lines"
            )
        user = self._user.partition(":")[0]
        if user not in (*ROOT_USERS, *inspection["users"]) and not user.isdecimal():
            raise ConfigError(
                f"the system {service.name} runs as the user {user}, which the image {service.image} does not have; "
                "set the adapter's `user` to one of the image's users, or to a number"
            )
        unusable = {
            kind: f"the LD_PRELOAD shim cannot be loaded: {why}"
            for kind, why in inspection["shims"].items()
            if why
        }
        if inspection["bypasses_libc"]:
            unusable |= images.untraceable_clock(self._client)
            unusable["disk"] = (
                "the image's server bypasses libc, so it needs a FUSE disk and root on the Docker host"
            )
        return unusable

    def create(
        self,
        containers: RunContainers,
        node: str,
        argv: Sequence[str],
        environment: Mapping[str, str],
        **options: Any,
    ) -> None:
        """Create a node's container. The server in it will not run until `docker.node.start` is called.

        `argv` comes from `Service.argv`. Only its last argument, which specifies the programs, goes to the launcher.
        """
        containers.create(
            node,
            self._id,
            keeper_command([*launcher.COMMAND, argv[-1]], waits=True, has_launcher=True),
            # Libraries that the image preloads must not be loaded into the launcher.
            environment={"LD_PRELOAD": "", **environment},
            user=self._user,
            mounts=[Mount(str(path), None) for path in (DATA, CONTROL)],  # anonymous volumes
            healthcheck={"test": ["NONE"]},
            **options,
        )
        self._add_launcher(containers.container(node))

    def start_helper(self, containers: RunContainers, node: str, environment: Mapping[str, str]) -> None:
        """Start the helper of a container that has just started, and give its volumes to its user."""
        target = containers.container(node)
        volumes = [
            f"{mount['Name']}:{mount['Destination']}"
            for mount in target.attrs["Mounts"]
            if mount["Destination"] in map(str, (DATA, CONTROL, SHIM_FILES))
        ]
        containers.start_helper(
            node,
            images.node_image(),
            target,
            pid_mode=f"container:{target.id}",
            volumes=volumes,
            environment=dict(environment),
        )
        containers.run(node, f"chown --reference=/proc/1 {DATA} {CONTROL}")


@functools.lru_cache(maxsize=16)  # so that a series of runs prints each warning only once
def _warn(message: str) -> None:
    sys.stderr.write(f"warning: {message}\n")
