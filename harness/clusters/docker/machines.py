"""The machines of `--cluster docker`: a container for each node, and if needed for the load balancer and the clients.

`real.machines.Machines` documents the methods. A node's container keeps running when the node is killed: a shell
script in it, the *keeper*, starts the node again on request (`docker.node`). With a user's image (`--image`), each node
also has a *helper*, a sidecar container with our tools (`user_image`). *Shims* are the `LD_PRELOAD` libraries that
inject clock and disk faults; `self.fuse` is the alternative for disk faults, a FUSE file system over the node's data.

In a container, `DATA` is the node's data directory, `CONTROL` has the keeper's files, and `SHIM_FILES` has the files
that control the shims. The inherited `_argv(python, node, data)` returns the command line for a node's next start.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import shlex
import shutil
import signal
from collections.abc import Callable, Sequence
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

from splitbrain.harness.clusters import left_running
from splitbrain.harness.clusters.base import LOAD_BALANCER
from splitbrain.harness.clusters.docker import (
    client_container,
    images,
    installations,
    local_files,
    system_image,
)
from splitbrain.harness.clusters.docker import node as docker_node
from splitbrain.harness.clusters.docker.engine import (
    STEP_ERRORS,
    connect_engine,
    exec_in,
    id_of,
    in_thread,
    local_pid,
    responds,
)
from splitbrain.harness.clusters.docker.node import CONTROL, DATA, SHIM_FILES
from splitbrain.harness.clusters.docker.output import Outputs
from splitbrain.harness.clusters.docker.run_containers import FAULT_CAPABILITIES, RunContainers
from splitbrain.harness.clusters.docker.shim_volume import ShimVolume
from splitbrain.harness.clusters.docker.user_image import UserImage
from splitbrain.harness.clusters.real import retention
from splitbrain.harness.clusters.real.faults import shims
from splitbrain.harness.clusters.real.faults.shims import ShimFiles
from splitbrain.harness.clusters.real.host import balancer, scratch
from splitbrain.harness.clusters.real.host.commands import run_process
from splitbrain.harness.clusters.real.host.process import CLOCK_SCRIPT, ahead_ms, monotonic_ahead_ns, state_of
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.machines import Launch, Machines, command_as_node
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.drivers.node_commands import CommandResult
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
from splitbrain.harness.sim.properties import SDK_OUTPUT_VARIABLE
from splitbrain.nemesis.linux import damage as damages
from splitbrain.nemesis.linux import launcher, power, programs, tree
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.target import Damage, ProcessState

T = TypeVar("T")

#: Where a container packs the files that are to be stored with the run.
KEPT_ARCHIVE = PurePosixPath("/run/kept.tar")


class DockerMachines(Machines):
    """Containers on a private network of their own."""

    def __init__(self, plan: Plan, service: Service, directory: Path, backend: Backend) -> None:
        super().__init__(plan, service, directory, backend)
        self._client = connect_engine()
        self._containers = RunContainers(self._client)
        self._outputs = Outputs(self)
        self._shim_volume = ShimVolume(self._containers)
        self._scratch: Path | None = None
        self._image: UserImage | None = None
        self._own_image = ""  # the nodes' image, unless the user gives one
        self._clients: client_container.ClientContainer | None = None
        self._first_argv: dict[str, list[str]] = {}  # the command line with which each container was created
        self._options: dict[str, list[str]] = {}  # the arguments that the keeper appends to `_first_argv`
        self._dying: dict[str, list[int]] = {}  # for each kill that has begun, the processes to wait for
        self._killed: set[str] = set()  # the nodes that were killed since their last start
        self._started: set[str] = set()  # nodes whose container was started once

    async def open(self, launch: Launch) -> None:
        containers = self._containers
        self._scratch = scratch.make(self.plan.config.cluster)
        self.shims = ShimFiles(self._scratch, self._names)
        self._addresses = await asyncio.to_thread(
            containers.make_network, (*self._names, LOAD_BALANCER, client_container.NAME)
        )
        lb_address = self._addresses.pop(LOAD_BALANCER)
        self._first_argv = {node: self._argv("python3", node, DATA) for node in self._names}
        if self.service.image is not None:
            self._image = await self._call(
                "the image cannot be read", lambda: UserImage(self._client, self.service, self.plan)
            )
        else:
            self._own_image = await self._call(
                "the programs were not copied",
                lambda: local_files.with_installations(
                    self._client, system_image.image_of(self.service), self.plan.config
                ),
            )
        if self.shim_kinds:
            await self._call("no volume was made", self._shim_volume.create)
        await asyncio.gather(
            self._mirror_shim_files(self.shims),
            *(
                self._call(f"{node} was not made", functools.partial(self._create, node))
                for node in self._names
            ),
        )
        await asyncio.gather(*(launch(node) for node in self._names))
        if self.plan.config.via == "lb":
            await self._call("the load balancer was not started", lambda: self._start_balancer(lb_address))
            self._addresses[LOAD_BALANCER] = lb_address
        await asyncio.to_thread(lambda: containers.has_direct_access)  # only the first use blocks
        if not await self._can_dial_directly():
            self._clients = client_container.ClientContainer(self._client, containers, self)
            await self._clients.open(address=self._addresses[client_container.NAME])
        nodes = {node: self._addresses[node] for node in self._names}
        shells = containers.reach()
        self.network = Network(
            shells,
            nodes,
            self.backend,
            python=containers.python,
            client_port=self.service.client_port,
            has_own_links=True,
        )
        if self.service.logs_events and not containers.has_direct_access:
            # The engine may have another kernel.
            ahead_ns = await monotonic_ahead_ns(functools.partial(shells.run, self._names[0], ["sh"]))
            for node in self.nodes.values():
                node.ahead_ns = ahead_ns

    async def _mirror_shim_files(self, files: ShimFiles) -> None:
        if self.shim_kinds:
            await self._call(
                "the container for clock and disk faults was not started", self._shim_volume.start
            )
            await files.mirror(self.shim_kinds, self._shim_volume.run)

    def _create(self, node: str) -> None:
        argv = self._first_argv[node]
        options: dict[str, Any] = {
            "address": self._addresses[node],
            "environment": self._environment(node),
            "volumes": self._shim_volume.mounts,
            "limits": self.limits,
        }
        if self._image is not None:
            self._image.create(self._containers, node, argv, **options)
            self._copy_shared_installations(node)
            return
        command = docker_node.keeper_command(argv, waits=self.fuse.is_used)
        self._containers.create(node, self._own_image, command, cap_add=FAULT_CAPABILITIES, **options)
        self._copy_shared_installations(node)
        if not self.service.is_bundled:
            order = programs.order_of(argv[-1])
            if files := local_files.named_files(order, self.plan.config.system):
                local_files.require_linux_programs(files)
                self._containers.container(node).put_archive("/", local_files.archive_of(files))

    def _copy_shared_installations(self, node: str) -> None:
        """Copy the files of the run's installations that stay out of the image."""
        if self._shared_files:
            archive = local_files.archive_of(self._shared_files, follows_links=False)
            self._containers.container(node).put_archive("/", archive)

    @functools.cached_property
    def _shared_files(self) -> list[Path]:
        return installations.select(self.plan.config).for_containers

    def _environment(self, node: str) -> dict[str, str]:
        libraries = {kind: images.library(kind) for kind in self.shim_kinds}
        variables = shims.environment(
            self.shim_kinds, libraries, SHIM_FILES, node, DATA, notes_synced=self._notes_synced
        )
        variables[SDK_OUTPUT_VARIABLE] = self._assertions_file(node, DATA, CONTROL)
        variables |= self._launcher_variables()
        return variables | self.service.secret_variables() | self.fuse.environment(DATA)

    async def read_assertions(self, node: str) -> bytes | None:
        return await asyncio.to_thread(
            self._containers.read, node, self._assertions_file(node, DATA, CONTROL)
        )

    def _start_balancer(self, address: str) -> None:
        nodes = {node: self._addresses[node] for node in self._names}
        config = balancer.config(self.service, nodes).encode()
        file = PurePosixPath("/etc/haproxy/run.cfg")
        argv = ["haproxy", "-W", "-db", "-f", str(file)]
        self._containers.create(LOAD_BALANCER, images.LB_IMAGE, argv, address=address)
        self._containers.put(LOAD_BALANCER, file, config)
        self._start_container(LOAD_BALANCER)

    def _start_container(self, name: str) -> None:
        self._outputs.attach(name, self._containers.container(name))
        self._containers.start(name)

    async def _call(self, failure: str, call: Callable[[], T]) -> T:
        """Make a blocking Docker call in a thread; if it fails, raise a `SetupError` with the text `failure`."""
        return await in_thread(self.plan.config.cluster, failure, call)

    async def _can_dial_directly(self) -> bool:
        """Whether containers are reachable by their addresses."""
        return self._containers.are_addresses_local() and await client_container.has_route(
            self._addresses[self._names[0]], self.service.client_port
        )

    @property
    def has_client_container(self) -> bool:
        return self._clients is not None

    def client_command(self, argv: Sequence[str]) -> Sequence[str]:
        return self._clients.command(argv) if self._clients else argv

    async def close(self) -> None:
        await self._shim_volume.close()
        if self._clients is not None:
            await self._clients.close()

    def remove(self) -> None:
        try:
            self._outputs.close()
            if responds(self._client):
                self._fetch_kept_files()
        finally:
            self.fuse.close()
            with contextlib.closing(self._client):  # a closed client reconnects for a deferred removal
                left_running.remove_or_defer(self._remove_containers, self._endpoints)

    def _remove_containers(self) -> None:
        if self._scratch is not None:
            shutil.rmtree(self._scratch, ignore_errors=True)
        with contextlib.closing(self._client):
            self._containers.remove()

    def _endpoints(self) -> dict[str, tuple[str, str]]:
        return {
            node: (f"{self._addresses[node]}:{self.client_port(node)}", f"{self._containers.name}-{node}")
            for node in self._names
            if node in self._addresses
        }

    def _fetch_kept_files(self) -> None:
        """Copy into the run directory the files that match the adapter's `keep` patterns, and if wanted all data."""
        keep = self.service.keep or ()
        if not (keep or self.fetches_data):
            return
        for node in self._names:
            with contextlib.suppress(*STEP_ERRORS):  # no verdict depends on them, and the cleanup must go on
                script = retention.archive_script(PurePosixPath(DATA), keep, with_data=self.fetches_data)
                self._containers.run(node, f"{script} >{KEPT_ARCHIVE}")
                # Docker wraps the file in an archive of its own, so there are two layers to unpack.
                retention.unpack(self._containers.get(node, KEPT_ARCHIVE), self.directory / "nodes")
                retention.unpack(
                    (self.directory / "nodes" / KEPT_ARCHIVE.name).read_bytes(),
                    self.directory / "nodes" / node,
                )
                (self.directory / "nodes" / KEPT_ARCHIVE.name).unlink()

    async def dial(self, node: str) -> Connection:
        port = balancer.PORT if node == LOAD_BALANCER else self.service.client_port
        if self._clients is not None:
            return await self._clients.dial(self._addresses[node], port)
        return Connection(*await asyncio.open_connection(self._addresses[node], port))

    def facts(self) -> dict[str, Any]:
        network_access = {"network_reached_by": "nsenter" if self._containers.uses_nsenter else "docker exec"}
        client_access = {"clients_dial": "from a container" if self._clients else "addresses"}
        return super().facts() | network_access | client_access

    # -- processes ----------------------------------------------------------------------------------------------

    async def exit_status(self, node: str) -> str | None:
        status = await self._call(
            f"{node} could not be inspected", lambda: docker_node.exit_status(self._containers, node)
        )
        if status is not None:
            await asyncio.to_thread(self._outputs.drain, node)
            if self.network is not None and not await asyncio.to_thread(self._containers.is_running, node):
                await self.network.leave(node)
        return status

    async def kill(self, node: str) -> None:
        await self.send_signal(node, signal.SIGKILL)
        descendants = self._dying.pop(node)
        await self._call(
            f"{node} was not killed", lambda: docker_node.finish_kill(self._containers, node, descendants)
        )
        self._killed.add(node)

    async def lose_unsynced(self, node: str, *, torn: bool) -> power.Loss:
        sync_record = Path(SHIM_FILES / shims.file_of(node, shims.SYNCED))
        if self._containers.has_direct_access:  # this takes milliseconds, and needs no start of Python
            root = f"/proc/{self._containers.pid(node)}/root"
            return await asyncio.to_thread(
                power.cut, Path(f"{root}{DATA}"), Path(f"{root}{sync_record}"), torn=torn
            )
        script = shlex.join(power.argv(DATA, sync_record, torn=torn))
        return power.loss_in(
            await self._call(f"cannot inject data loss on {node}", lambda: self._containers.run(node, script))
        )

    async def start(self, node: str) -> None:
        was_killed = node in self._killed
        self._killed.discard(node)
        if node in self._started and await asyncio.to_thread(self._containers.is_running, node):
            if not was_killed:  # a kill leaves no orphans, and its restart must be quick
                await self._call(
                    f"{node} was not started", lambda: docker_node.kill_orphans(self._containers, node)
                )
            await self._update_command_line(node)
            await self._call(f"{node} was not started", lambda: docker_node.start(self._containers, node))
            return
        # The container itself must be started: for the first time, or because it has stopped.
        await self._call(f"{node} was not started", lambda: self._start_container(node))
        if image := self._image:
            await self._call(
                f"the helper of {node} was not started",
                lambda: image.start_helper(self._containers, node, self._environment(node)),
            )
        if self.fuse.is_used:
            await self._mount_in_container(node)
        if node in self._started and self.network is not None:
            async with self.network_lock:
                await self.network.refresh(node)
        if self._image or self.fuse.is_used:  # in these cases the keeper has waited for the steps above
            await self._call(f"{node} was not started", lambda: docker_node.start(self._containers, node))
        self._started.add(node)

    async def run_command(self, node: str, command: Sequence[str], timeout_s: float) -> CommandResult:
        argv = command_as_node(self._argv("python3", node, DATA), command, timeout_s)
        if self._image is not None:
            # The image may have no Python or shell, so use those that were copied in (`nemesis.linux.launcher`).
            argv = [
                *launcher.tool("sh"),
                "-c",
                f'cd {CONTROL} && exec "$@"',
                "command",  # the shell's $0
                *launcher.COMMAND,
                argv[-1],  # encodes what to run, and as which user
            ]
        return await run_process(exec_in(id_of(self._containers.container(node)), argv))

    async def _update_command_line(self, node: str) -> None:
        """Have the keeper append the arguments that have changed, since a container's own command line is fixed."""
        # An upgrade or a wipe, for example, changes a node's command line.
        pairs = itertools.zip_longest(self._argv("python3", node, DATA), self._first_argv[node])
        options = [argument for argument, original in pairs if argument != original]
        if options != self._options.get(node, []):
            await self._call(
                f"cannot change the command line of {node}",
                lambda: docker_node.add_options(self._containers, node, options),
            )
            self._options[node] = options

    async def _mount_in_container(self, node: str) -> None:
        """Put a FUSE disk over the volume of a container that has just started."""
        if not await asyncio.to_thread(lambda: self._containers.has_direct_access):
            raise SetupError(
                "cluster 'docker': a FUSE disk needs containers whose processes are visible from here; give "
                "--disk-backend shim, or use --cluster local"
            )
        pid = self._containers.pid(node)
        assert self.shims is not None, "the cluster is open"
        backing_directory = Path(f"/proc/{pid}/root{DATA}")
        await self.fuse.mount(node, pid, DATA, real=backing_directory, rule_file=self.shims.disk_rule(node))

    def pids(self, node: str) -> Sequence[int]:
        # The first two processes are Docker's init and the keeper.
        return tree.members(self._containers.pid(node))[2:] if self._containers.has_direct_access else ()

    def first_pid(self, node: str) -> int | None:
        return local_pid(self._containers.container(node))

    async def send_signal(self, node: str, number: signal.Signals) -> None:
        if number != signal.SIGKILL:
            await self._call(
                f"no {number.name} to {node}", lambda: docker_node.send(self._containers, node, number)
            )
        elif node not in self._dying:  # with a FUSE disk, the signal comes some time before `kill`
            self._dying[node] = await self._call(
                f"{node} was not killed", lambda: docker_node.begin_kill(self._containers, node)
            )

    async def paused_from_outside(self, node: str) -> str | None:
        # Our own pauses are signals to the node's processes.
        return await self._call(
            f"{node} could not be inspected", lambda: self._containers.name_if_paused(node)
        )

    async def state(self, node: str) -> ProcessState:
        return state_of(
            await self._call(
                f"cannot read the state of {node}", lambda: docker_node.stat(self._containers, node)
            )
        )

    async def wall_ahead_ms(self, node: str) -> float:
        """Read the clock with a process in the container, which has the node's environment."""
        return ahead_ms(
            await self._call(
                f"cannot read the clock of {node}",
                lambda: self._containers.run(node, CLOCK_SCRIPT, with_shims=True),
            )
        )

    # -- files ----------------------------------------------------------------------------------------------------

    async def damage_disk(self, node: str, damage: Damage) -> str:
        script = shlex.join(damages.argv(DATA, damage))
        return await self._call(
            f"cannot damage the disk of {node}", lambda: self._containers.run(node, script)
        )

    async def wipe(self, node: str) -> None:
        await self._call(
            f"{node} was not wiped", lambda: self._containers.run(node, f"find {DATA} -mindepth 1 -delete")
        )
