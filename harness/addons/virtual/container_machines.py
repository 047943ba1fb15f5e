"""The machines of `--cluster virtual` with an image: each node is a container.

A `Blueprint` holds the settings of a container and its unpacked image. An `Order` (`nemesis.linux.programs`) is the
adapter's specification of a node: the files to write and the commands to run before its first start, and the command
lines of its servers.
"""

from __future__ import annotations

import contextlib
import shutil
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath

from splitbrain.harness.addons.virtual import container_view, file_view
from splitbrain.harness.addons.virtual.blueprints import DATA, DEFAULT_PATH, Blueprint
from splitbrain.harness.addons.virtual.container import Container
from splitbrain.harness.addons.virtual.container_view import ContainerView
from splitbrain.harness.addons.virtual.images import tree
from splitbrain.harness.addons.virtual.machines import VirtualMachines
from splitbrain.harness.addons.virtual.volumes import Volumes
from splitbrain.harness.clusters.bind_mounts import CopiedPaths, size_of
from splitbrain.harness.clusters.container_spec import SECRETS
from splitbrain.harness.clusters.real.machines import empty_directory
from splitbrain.harness.definition.config.credentials.detection import is_secret
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.properties import SDK_OUTPUT_VARIABLE
from splitbrain.nemesis.linux import launcher, programs
from splitbrain.nemesis.linux.damage import inflict
from splitbrain.nemesis.linux.programs import Order
from splitbrain.nemesis.linux.tracer import preload_of
from splitbrain.nemesis.linux.tracer.control import Command
from splitbrain.nemesis.target import Damage


class ContainerMachines(VirtualMachines):
    """One container for each blueprint, under the same name. Subclasses decide which programs run in them."""

    _private = container_view.PRIVATE
    has_private_folders = False

    def __init__(
        self, plan: Plan, service: Service, directory: Path, tracer: Path, blueprints: Mapping[str, Blueprint]
    ) -> None:
        super().__init__(plan, service, directory, tracer, blueprints)
        self.containers: dict[str, Container] = {}
        self._blueprints = blueprints

    def _add_servers(self, scratch: Path) -> None:
        mounts = (mount for blueprint in self._blueprints.values() for mount in blueprint.mounts)
        volumes = Volumes(scratch / "volumes", CopiedPaths(mounts, self.directory.parent))
        for name, blueprint in self._blueprints.items():
            container_directory = scratch / "containers" / name
            view = self._views[name] = ContainerView(
                container_directory, blueprint.image.root, preload_of(self._tracer)
            )
            container = self.containers[name] = Container(self._add_host(name), view, blueprint)
            view.describe_machine(self._machine_files(name, container.host.hostname) | self._name_files(name))
            view.add_mounts(blueprint.mounts, name, volumes)
            if name in self.nodes:
                container.variables = self._node_variables(name, DATA) | container.variables
                # The service or its image may have chosen another file.
                self._assertion_files[name] = Path("/", container.variables[SDK_OUTPUT_VARIABLE])
                self._add_disk(name, volumes.root, view.volumes)

    def _name_files(self, name: str) -> dict[str, str]:
        """Return the contents of a container's /etc/hosts and /etc/resolv.conf, by path."""
        del name
        return file_view.name_files(self._addresses)

    def _start_container(
        self, name: str, commands: Sequence[Command], preparations: Sequence[Command] = ()
    ) -> None:
        """Start a container, which runs `preparations` first and then `commands`."""
        view = self.containers[name].view
        programs.remove_empty_files(view.real_path(DATA / path) for path in self.service.remove_if_empty)
        # Only nodes report their *sites*, the system calls before which a fault can be injected.
        has_sites = self.site_listener is not None and name in self.nodes
        self.containers[name].start(
            commands, self._disk_options(name), self._on_site if has_sites else None, preparations
        )

    def secret_sources(self) -> list[str]:
        sources = set(super().secret_sources())
        for container in self.containers.values():
            variables = container.variables.items()
            sources.update(f"the variable {name}" for name, value in variables if is_secret(name, value))
        for blueprint in self._blueprints.values():
            targets = (mount.target for mount in blueprint.mounts)
            sources.update(f"the file {target}" for target in targets if target.startswith(SECRETS))
        return sorted(sources)

    def finish_installation(self) -> None:
        """Sync the files that the entry points have set up: a power loss should test the servers, not their setup."""
        for disk in self._disks.values():
            disk.sync_all()

    async def kill(self, node: str) -> None:
        self.containers[node].kill()

    async def send_signal(self, node: str, number: signal.Signals) -> None:
        if number == signal.SIGTERM:
            self.containers[node].stop()
        else:
            await super().send_signal(node, number)

    async def damage_disk(self, node: str, damage: Damage) -> str:
        volumes = self.containers[node].view.volumes.values()
        return inflict(max(volumes, key=size_of, default=self._data_of(node)), damage)

    def data_directories(self, node: str) -> Mapping[PurePosixPath, Path]:
        view = self.containers[node].view
        return {PurePosixPath(target): volume for target, volume in view.volumes.items()}

    async def wipe(self, node: str) -> None:
        for volume in self.containers[node].view.volumes.values():
            empty_directory(volume)

    def _save_data(self) -> None:
        """Move the volumes into the run directory. A shared volume goes to the first node that mounts it."""
        for node in (name for name in self._names if name in self.containers):
            container = self.containers[node]
            bind_targets = {
                Path(mount.target) for mount in container.blueprint.mounts if mount.kind == "bind"
            }
            volumes_by_destination = {
                self._data_of(node) / self._saved_name(target, volume): volume
                for target, volume in container.view.volumes.items()
                if target not in bind_targets
            }
            for destination, volume in sorted(volumes_by_destination.items()):
                # A shared volume may have been moved already. No verdict depends on these files.
                with contextlib.suppress(OSError):
                    destination.parent.mkdir(exist_ok=True)
                    shutil.move(volume, destination)

    def _saved_name(self, target: Path, volume: Path) -> str:
        """Return the name under which a volume that is mounted at `target` is saved in its node's directory."""
        del target
        return volume.name


class ImageMachines(ContainerMachines):
    """Containers of one image, which run the adapter's commands."""

    def __init__(
        self, plan: Plan, service: Service, directory: Path, tracer: Path, blueprint: Blueprint
    ) -> None:
        super().__init__(plan, service, directory, tracer, dict.fromkeys(plan.nodes, blueprint))
        self._prepared: set[str] = set()  # the nodes whose one-time setup has succeeded

    def _order(self, node: str) -> Order:
        order = order_in(self._blueprints[node], self._argv("python3", node, DATA))
        return order.revealed(self.service.secret_variables())

    def _command(self, node: str, order: Order, arguments: Sequence[str], directory: str = "") -> Command:
        variables = order.environment | {"PATH": order.search_path()}
        return self.containers[node].command(arguments, str(DATA / directory), variables)

    async def start(self, node: str) -> None:
        order, container = self._order(node), self.containers[node]
        data = container.view.volumes[DATA]  # the real directory behind the node's `DATA`
        needs_setup = node not in self._prepared
        if needs_setup:
            self._write_files(container, data, order.files)

        def finish_preparation() -> None:
            if needs_setup and node in self._disks:
                self._disks[node].sync_all()  # a power loss should test the server, not its setup
            self._prepared.add(node)

        container.on_prepared = finish_preparation
        self._start_container(
            node,
            [self._command(node, order, arguments, order.working_directory) for arguments in order.commands],
            [self._command(node, order, arguments) for arguments in order.prepare if needs_setup],
        )

    @staticmethod
    def _write_files(container: Container, data: Path, files: Mapping[str, str]) -> None:
        """Write `files`, text by name, into `data`, and make the container's user their owner."""
        container.give_to_user(data)
        for name, text in files.items():
            # `name` is relative to `DATA`, or an absolute path below it.
            file = tree.resolve(data, str((DATA / name).relative_to(DATA)))
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
            parents_below_data = file.parents[: len(file.relative_to(data).parts) - 1]
            for path in (file, *parents_below_data):
                container.give_to_user(path)

    def _command_beside(self, node: str, arguments: Sequence[str], timeout_s: float) -> Command:
        del timeout_s
        return self._command(node, self._order(node), arguments)

    async def wipe(self, node: str) -> None:
        await super().wipe(node)
        self._prepared.discard(node)

    def _save_data(self) -> None:
        if self.keeps_all_data or self.fetches_data or self.service.keep:
            super()._save_data()

    def _saved_name(self, target: Path, volume: Path) -> str:
        return "" if target == DATA else volume.name  # "": the data volume is saved at the node's directory


def order_in(blueprint: Blueprint, argv: Sequence[str]) -> Order:
    """Return the order in a node's command line, adapted to the image's settings and programs.

    Raises:
        ConfigError: the image lacks a program, or the order writes a file outside the node's directory.
    """
    image = blueprint.image

    def is_file(path: str) -> bool:
        try:
            return tree.resolve(image.root, path).is_file()
        except OSError:
            return False

    config = image.config | {"Env": [f"PATH={DEFAULT_PATH}", *(image.config.get("Env") or ())]}
    # The last argument of a node's command line is its encoded order.
    order = launcher.in_image(programs.order_of(argv[-1]), config, is_file, preloaded="")
    if outside := [name for name in order.files if not (DATA / name).is_relative_to(DATA)]:
        raise ConfigError(
            f"`files` has {outside[0]}, which is outside the node's directory; give a relative path"
        )
    for program, *_ in (*order.prepare, *order.commands):
        # A program in the data directory does not come from the image, so it cannot be checked yet.
        is_made_later = "/" in program and (DATA / program).is_relative_to(DATA)
        if not is_made_later and not launcher.is_installed(program, order, is_file):
            raise ConfigError(
                f"the system needs the program {program}, which the image {blueprint.spec.image} does not have; give "
                "another image, or fix the adapter's command lines"
            )
    return order
