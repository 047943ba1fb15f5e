"""`--image`: nodes run in the user's image as it is, which may have no shell, no C library and no root user.

Each container gets a copy of the launcher (`nemesis.linux.launcher`), which only starts the server. Everything else
happens in the helper container. Besides the network, that shares the node's processes for signals, and its volumes.

Release 0.3.0 added Python to the image, and ran it as an ordinary user. Each still happens, with a warning, where the
nodes cannot start without it.
"""

from __future__ import annotations

import functools
import json
import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any

from docker.models.containers import Container
from docker.types import Mount

from splitbrain.harness.clusters.docker import builder, images, system_image
from splitbrain.harness.clusters.docker.engine import (
    STEP_ERRORS,
    Engine,
    archive_of,
    error_summary,
    id_of,
    output_of,
)
from splitbrain.harness.clusters.docker.node import CONTROL, DATA, SHIM_FILES, keeper
from splitbrain.harness.clusters.docker.run_containers import RunContainers, temporary
from splitbrain.harness.clusters.real.host import bundle
from splitbrain.harness.clusters.real.node import TAIL_BYTES, RealNode
from splitbrain.harness.config.credentials.masking import read_tail
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.base import Service
from splitbrain.nemesis.linux import launcher
from splitbrain.nemesis.linux.programs import RETRYING
from splitbrain.nemesis.plan.faults import Custom

ROOT_USERS = ("", "0", "root")
_ABOUT_ROOT = re.compile(r"(?<!/)\broot\b|super-?user|privilege|\be?uid\b", re.IGNORECASE)
#: The results of the launcher's `--inspect`, by image and encoded start commands (`nemesis.linux.programs.Order`).
_inspections: dict[tuple[str, ...], dict[str, Any]] = {}


class UserImage:
    """The user's image, inspected for its programs and users, from which the nodes' containers are created."""

    def __init__(self, client: Engine, service: Service, plan: Plan) -> None:
        self._client, self._service = client, service
        image = images.pulled(client, str(service.image), _warn)
        self._id, self._config = id_of(image), image.attrs["Config"] or {}
        with temporary(client, images.node_image(), ["true"]) as ours:
            folders = (launcher.ROOT, images.ROOT / bundle.SHIMS)
            self._archives = [b"".join(ours.get_archive(str(folder))[0]) for folder in folders]
        self._inspection = self._inspect(plan)
        if self._inspection["lacks_python"]:
            self._add_python(plan)
        self._user = self._config.get("User") or ""
        self._may_give_up_root = self._gives_up_root = False
        if self._user.partition(":")[0] in ROOT_USERS:
            name = service.user.partition(":")[0]
            if not name:
                self._may_give_up_root = True
            elif name.isdecimal() or name in self._inspection["users"]:
                self._user = service.user
            elif name != "root":
                self.give_up_root(f"the image has no user {name}")

    def _add_python(self, plan: Plan) -> None:
        try:
            self._id = system_image.with_python(self._client, self._id)
        except builder.BuildError as error:  # a script may only mention it; `check` reports a missing program
            _warn(f"the image {self._service.image} has no python3, and it cannot be added: {error}")
            return
        _warn(
            f"python3 was added to a copy of the image {self._service.image}. This is deprecated; install it there"
        )
        self._inspection = self._inspect(plan)

    def refuses_root(self, node: RealNode) -> bool:
        """Return whether a node that is not ready has failed, and that may be because it runs as root."""
        if not self._may_give_up_root:
            return False
        output = "\n".join(read_tail(node.log, 4 * TAIL_BYTES))
        return (not node.is_up or RETRYING in output) and (not output or bool(_ABOUT_ROOT.search(output)))

    def give_up_root(self, reason: str) -> None:
        """Let the nodes run as an ordinary user from their next `hand_over` on."""
        self._may_give_up_root, self._gives_up_root = False, True
        _warn(
            f"{reason}, so the nodes run as user {launcher.ORDINARY_ID}. This is deprecated; set the adapter's `user`"
        )

    def _add_launcher(self, container: Container) -> None:
        container.put_archive(
            "/", archive_of(PurePosixPath(launcher.IMAGE_CONFIG), json.dumps(self._config).encode())
        )
        for archive in self._archives:
            container.put_archive(str(images.ROOT), archive)

    def _inspect(self, plan: Plan) -> dict[str, Any]:
        service, addresses = self._service, dict.fromkeys(plan.nodes, "10.0.0.1")
        faults = (event.fault for event in plan.faults)
        wipes = any(isinstance(fault, Custom) and service.faults[fault.name].traits.wipes for fault in faults)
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
        """Raise `ConfigError` if a program is missing; return the kinds of shim that cannot work, with the reasons."""
        service, inspection = self._service, self._inspection
        if inspection["missing"] and not service.binaries:
            raise ConfigError(
                f"the system {service.name} needs the program {inspection['missing'][0]}, which the image "
                f"{service.image} does not have; give another image, or fix the adapter's command lines"
            )
        unusable = {
            kind: f"the LD_PRELOAD shim cannot be loaded: {why}"
            for kind, why in inspection["shims"].items()
            if why
        }
        if inspection["bypasses_libc"]:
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
        """Create the container of a node, which waits for `node.start`; `argv` is that of `Service.argv`."""
        containers.create(
            node,
            self._id,
            keeper([*launcher.COMMAND, argv[-1]], waits=True, has_launcher=True),
            environment={"LD_PRELOAD": "", **environment},  # the image's libraries are not for the launcher
            user=self._user,
            mounts=[Mount(str(path), None) for path in (DATA, CONTROL)],
            healthcheck={"test": ["NONE"]},
            cap_add=[],
            **options,
        )
        self._add_launcher(containers.container(node))

    def start_helper(self, containers: RunContainers, node: str, environment: Mapping[str, str]) -> None:
        """Start the helper of a container that has just started, and hand over its volumes."""
        target = containers.container(node)
        volumes = [
            f"{mount.get('Name') or mount['Source']}:{mount['Destination']}"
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
        self.hand_over(containers, node)

    def hand_over(self, containers: RunContainers, node: str) -> None:
        """Give the volumes to the user as whom the node runs."""
        containers.run(node, f"chown --reference=/proc/1 {DATA} {CONTROL}")
        if self._gives_up_root:
            containers.run(node, f"touch {CONTROL / launcher.NOT_AS_ROOT}")


@functools.lru_cache(maxsize=16)  # once for a series of runs
def _warn(message: str) -> None:
    sys.stderr.write(f"warning: {message}\n")
