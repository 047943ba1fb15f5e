"""The machines of `--cluster virtual` with an image: each node is a container."""

from __future__ import annotations

import contextlib
import shutil
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path

from splitbrain.harness.clusters.container_spec import SECRETS
from splitbrain.harness.clusters.real.machines import empty_directory
from splitbrain.harness.clusters.virtual import container_view, file_view
from splitbrain.harness.clusters.virtual.blueprints import DATA, DEFAULT_PATH, Blueprint
from splitbrain.harness.clusters.virtual.container import Container
from splitbrain.harness.clusters.virtual.container_view import ContainerView
from splitbrain.harness.clusters.virtual.images import tree
from splitbrain.harness.clusters.virtual.machines import VirtualMachines
from splitbrain.harness.clusters.virtual.volumes import Volumes, size_of
from splitbrain.harness.config.credentials.detection import is_secret
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.base import Service
from splitbrain.nemesis.linux import launcher, programs
from splitbrain.nemesis.linux.damage import inflict
from splitbrain.nemesis.linux.programs import Order
from splitbrain.nemesis.linux.tracer import preload_of
from splitbrain.nemesis.linux.tracer.control import Command
from splitbrain.nemesis.target import Damage


class ContainerMachines(VirtualMachines):
    """Containers with these blueprints, by their names. A subclass knows their programs."""

    _private = container_view.PRIVATE

    def __init__(
        self, plan: Plan, service: Service, directory: Path, tracer: Path, blueprints: Mapping[str, Blueprint]
    ) -> None:
        super().__init__(plan, service, directory, tracer, blueprints)
        self.containers: dict[str, Container] = {}
        self._blueprints = blueprints

    def _add_servers(self, scratch: Path) -> None:
        volumes = Volumes(scratch / "volumes", self.directory.parent)
        for name, blueprint in self._blueprints.items():
            own = scratch / "containers" / name
            view = self._views[name] = ContainerView(own, blueprint.image.root, preload_of(self._tracer))
            container = self.containers[name] = Container(self._add_host(name), view, blueprint)
            view.describe_machine(
                file_view.machine_files(container.host.hostname, self._addresses[name], self.epoch_s)
                | self._name_files(name)
            )
            view.add_mounts(blueprint.mounts, name, volumes)
            if name in self.nodes:
                container.variables = self._node_variables(name, DATA) | container.variables
                self._add_disk(name, volumes.root, view.volumes)

    def _name_files(self, name: str) -> dict[str, str]:
        """Return the files by which a container resolves names."""
        del name
        return file_view.name_files(self._addresses)

    def _start_container(
        self, name: str, commands: Sequence[Command], preparations: Sequence[Command] = ()
    ) -> None:
        view = self.containers[name].view
        for file in (view.real_path(DATA / path) for path in self.service.remove_if_empty):
            if file.is_file() and not file.stat().st_size:
                file.unlink()
        has_sites = self.site_listener is not None and name in self.nodes
        self.containers[name].start(
            commands, self._disk_options(name), self._on_site if has_sites else None, preparations
        )

    def has_secrets(self) -> bool:
        variables = (pair for one in self.containers.values() for pair in one.variables.items())
        mounts = (mount for one in self._blueprints.values() for mount in one.mounts)
        has_files = any(mount.target.startswith(SECRETS) for mount in mounts)
        return super().has_secrets() or has_files or any(is_secret(*pair) for pair in variables)

    def finish_installation(self) -> None:
        """Make durable what the entry points have set up: a power loss is to test the servers."""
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

    async def wipe(self, node: str) -> None:
        for volume in self.containers[node].view.volumes.values():
            empty_directory(volume)

    def _save_data(self) -> None:
        """Move the volumes into the run directory, each to the first node that has it."""
        for node in (name for name in self._names if name in self.containers):
            container = self.containers[node]
            copies = {Path(mount.target) for mount in container.blueprint.mounts if mount.kind == "bind"}
            places = {
                self._data_of(node) / self._kept_name(target, volume): volume
                for target, volume in container.view.volumes.items()
                if target not in copies
            }
            for place, volume in sorted(places.items()):
                with contextlib.suppress(OSError):  # another node has it; no verdict depends on these files
                    place.parent.mkdir(exist_ok=True)
                    shutil.move(volume, place)

    def _kept_name(self, target: Path, volume: Path) -> str:
        del target
        return volume.name


class ImageMachines(ContainerMachines):
    """Containers of one image, which run the adapter's commands."""

    def __init__(
        self, plan: Plan, service: Service, directory: Path, tracer: Path, blueprint: Blueprint
    ) -> None:
        super().__init__(plan, service, directory, tracer, dict.fromkeys(plan.nodes, blueprint))
        self._prepared: set[str] = set()

    def _order(self, node: str) -> Order:
        return order_in(self._blueprints[node], self._argv("python3", node, DATA))

    def _command(self, node: str, order: Order, words: Sequence[str], directory: str = "") -> Command:
        variables = order.environment | {"PATH": order.search_path()}
        return self.containers[node].command(words, str(DATA / directory), variables)

    async def start(self, node: str) -> None:
        order, container = self._order(node), self.containers[node]
        data, is_new = container.view.volumes[DATA], node not in self._prepared
        if is_new:
            self._write_files(container, data, order.files)

        def finish_preparation() -> None:
            if is_new and node in self._disks:
                self._disks[node].sync_all()  # a power loss is to test the server, not what prepared it
            self._prepared.add(node)

        container.on_prepared = finish_preparation
        self._start_container(
            node,
            [self._command(node, order, words, order.working_directory) for words in order.commands],
            [self._command(node, order, words) for words in order.prepare if is_new],
        )

    @staticmethod
    def _write_files(container: Container, data: Path, files: Mapping[str, str]) -> None:
        container.give_to_user(data)
        for name, text in files.items():
            file = tree.resolve(data, str((DATA / name).relative_to(DATA)))
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
            for path in (file, *file.parents[: len(file.relative_to(data).parts) - 1]):
                container.give_to_user(path)

    def _command_beside(self, node: str, words: Sequence[str], timeout_s: float) -> Command:
        del timeout_s
        return self._command(node, self._order(node), words)

    async def wipe(self, node: str) -> None:
        await super().wipe(node)
        self._prepared.discard(node)

    def _save_data(self) -> None:
        if self.keeps_all_data or self.fetches_data or self.service.keep:
            super()._save_data()

    def _kept_name(self, target: Path, volume: Path) -> str:
        return "" if target == DATA else volume.name


def order_in(blueprint: Blueprint, argv: Sequence[str]) -> Order:
    """Return a node's order as its image performs it; raise `ConfigError` if the image lacks a program."""
    image = blueprint.image

    def is_file(path: str) -> bool:
        try:
            return tree.resolve(image.root, path).is_file()
        except OSError:
            return False

    config = image.config | {"Env": [f"PATH={DEFAULT_PATH}", *(image.config.get("Env") or ())]}
    order = launcher.in_image(programs.order_of(argv[-1]), config, is_file, preloaded="")
    if outside := [name for name in order.files if not (DATA / name).is_relative_to(DATA)]:
        raise ConfigError(
            f"`files` has {outside[0]}, which is outside the node's directory; give a relative path"
        )
    for program, *_ in (*order.prepare, *order.commands):
        is_made_later = "/" in program and (DATA / program).is_relative_to(DATA)
        if not is_made_later and not launcher.is_installed(program, order, is_file):
            raise ConfigError(
                f"the system needs the program {program}, which the image {blueprint.spec.image} does not have; give "
                "another image, or fix the adapter's command lines"
            )
    return order
