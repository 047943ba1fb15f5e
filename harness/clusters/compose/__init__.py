"""`--cluster compose`: what the user deploys himself, from a compose file or as containers that run already.

Rules of this module
    1. With a file a run starts a copy of its own, and removes it (`project`). Containers that are named without one are
       the user's: they are never removed, and run on as before when the run is over, healed and started.
    2. Nothing is installed in a container and none is changed: the network is broken by nsenter with the tools of this
       machine, processes by signals. So it takes root on the machine of the engine, and clocks and disks are refused.
    3. Keys of each run are its own: what an earlier one has left in a database must not be taken for a lost write.

Theory of operation
    Clients run on this machine, which reaches containers by their addresses. A database often tells its clients where
    to go next by a name that only containers know; so their process has an /etc/hosts of its own with all of these.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import os
import shutil
import signal
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from splitbrain.harness.clusters import abilities, local
from splitbrain.harness.clusters.compose.deployed import Deployed, leave_whole, named
from splitbrain.harness.clusters.compose.project import (
    LABEL,
    UP_TIMEOUT_S,
    Project,
    last_words,
    left,
    services,
)
from splitbrain.harness.clusters.docker.containers import engine, is_rootless, short
from splitbrain.harness.clusters.real import RealCluster, scratch
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.process import state_of
from splitbrain.harness.config import Config
from splitbrain.harness.errors import ConfigError, SetupError, SplitbrainError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.base import Service
from splitbrain.nemesis.linux import backend as backends
from splitbrain.nemesis.linux import power, tree
from splitbrain.nemesis.linux.network import NetworkError
from splitbrain.nemesis.plan.faults import FaultError
from splitbrain.nemesis.target import LinkProbe, ProcessState

T = TypeVar("T")

HOSTS = Path("/etc/hosts")
IDS = "containers"  # that a run has taken as they were
WITH_HOSTS = 'mount --bind "$0" /etc/hosts && exec "$@"'
TAKEN = ("clients", "status", "events", "lb")  # files that a run has beside the logs of its nodes


def with_nodes(config: Config) -> Config:
    """The same configuration, in which each node has its name: of a service, or of a container.

    Raises:
        ConfigError: there is no such service, or nothing is named.
    """
    if config.cluster != "compose":
        return config
    names = config.hosts
    if config.compose_file:
        there = services(Path(config.compose_file))
        unknown = next((name for name in names if name not in there), None)
        if unknown is not None:
            raise ConfigError(
                f"{config.compose_file} has no service {unknown!r}; it has {', '.join(there)}: name each "
                "service that is a node with --node"
            )
        names = names or tuple(there)
    if not names:
        raise ConfigError(
            "cluster 'compose' needs containers; give --file compose.yaml, or name each running container with "
            "--node NAME"
        )
    taken = next((name for name in names if name in TAKEN or names.count(name) > 1), None)
    if taken is not None:
        raise ConfigError(
            f"no node can be called {taken!r}; give each container once, by another name or its id"
        )
    return msgspec.structs.replace(config, hosts=names, nodes=len(names))


def require() -> None:
    """Refuse where nothing of this kind can be had.

    Raises:
        SetupError: we are not root, or there is no engine, or one whose containers are not reached from here.
    """
    if os.geteuid() != 0 or shutil.which("nsenter") is None:
        raise SetupError(
            "cluster 'compose' injects faults from the host; run as root, with nsenter (util-linux)"
        )
    with contextlib.closing(engine()) as client:
        if is_rootless(client):
            raise SetupError(
                "cluster 'compose' reaches containers by their addresses, and a rootless engine has a network of its "
                "own; deploy them with an engine that runs as root"
            )


def check(plan: Plan) -> None:
    """Refuse a plan that cannot be performed on these containers from here.

    Raises:
        ConfigError: a container does not suit, or a fault has no means.
        SetupError: there is no engine, or we are not root.
    """
    require()
    try:
        faults = (event.fault for event in plan.faults)
        backends.check_faults(faults, plan.nodes, backends.choose(local.probe()), abilities.COMPOSE)
    except FaultError as error:
        raise ConfigError(str(error)) from None
    with contextlib.closing(engine()) as client:
        if not plan.config.compose_file:
            Deployed(client, named(client, plan.nodes))


def sweep() -> list[str]:
    """Remove copies of runs that are gone, heal the containers that they broke; says what was done, and what not."""
    if os.geteuid() != 0 or importlib.util.find_spec("docker") is None:
        return []
    try:
        client = engine()
    except SetupError:
        return []  # the containers of `docker` are looked for as well, and that is told there
    found = []
    with contextlib.closing(client):
        for kind, thing in left(client):
            try:
                thing.remove(force=True, v=True) if kind == "container" else thing.remove()
                found.append(f"removed {kind} {thing.name}")
            except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
                found.append(f"could not remove {kind} {thing.name}: {short(error)}")
        for directory in scratch.left():
            if (directory / IDS).exists():
                ids = (directory / IDS).read_text(encoding="utf-8").split()
                try:
                    leave_whole(client, ids, backends.choose(local.probe()))
                    found.append(f"healed {len(ids)} containers")
                except Exception as error:  # noqa: BLE001 - likewise
                    found.append(f"could not heal containers: {short(error)}")
    return found


class ComposeCluster(RealCluster):
    """See the module."""

    kind = "compose"

    def __init__(self, plan: Plan, service: Service, directory: Path) -> None:
        super().__init__(plan, service, directory, backends.choose(local.probe()))
        self._client = engine()
        file = plan.config.compose_file
        self._project = Project(Path(file)) if file else None
        self._deployed: Deployed | None = None
        self._scratch = scratch.make(self.kind)
        self._changes_begun = self._changes_done = 0  # kills and starts of containers
        self._keys = f"sb{uuid.uuid4().hex[:8]}-"

    @property
    def _there(self) -> Deployed:
        assert self._deployed is not None, "the cluster is open"
        return self._deployed

    # -- opening and closing ------------------------------------------------------------------------------------

    async def _begin(self) -> None:
        if self._project is not None:
            await self._compose(self._project, "up", "--no-start")
            await self._call("the volumes could not be inspected", self._refuse_shared_data)
            await self._compose(self._project, "up", "--detach")
        self._deployed = await self._call("no containers", lambda: Deployed(self._client, self._found()))
        if self._project is None:
            (self._scratch / IDS).write_text("\n".join(self._deployed.ids), encoding="utf-8")
        self._write_hosts()
        for node in self._nodes:
            # Whatever a run has left that was killed.
            tree.send(self._there.pid(node), signal.SIGCONT)
        self._network = self._there.network_by(self._backend)
        await self._network.heal()
        await self._network.open()
        for node in self._nodes:
            await self._launch(node)

    async def _compose(self, project: Project, *words: str) -> None:
        process = await asyncio.create_subprocess_exec(
            *project.command(*words), stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.PIPE
        )
        try:
            async with asyncio.timeout(UP_TIMEOUT_S):
                _, said = await process.communicate()
        except TimeoutError:
            raise SetupError(
                f"cluster 'compose': the services were not up within {UP_TIMEOUT_S:g} s"
            ) from None
        finally:
            if process.returncode is None:
                process.terminate()
                await process.wait()
        if process.returncode:
            raise SetupError(
                f"cluster 'compose': {self._plan.config.compose_file}: {last_words(said.decode(errors='replace'))}"
            )

    def _of_project(self) -> list[Any]:
        assert self._project is not None, "there is a file"
        found: list[Any] = self._client.containers.list(
            all=True, filters={"label": f"{LABEL}={self._project.name}"}, ignore_removed=True
        )
        return found

    def _refuse_shared_data(self) -> None:
        """Two databases on the same files would destroy them."""
        ours = self._of_project()
        mine = {one.id for one in ours}
        used = {
            mount["Source"]: one.name
            for one in self._client.containers.list(ignore_removed=True)
            for mount in one.attrs["Mounts"]
            if one.id not in mine and mount["RW"]
        }
        for container in ours:
            for mount in container.attrs["Mounts"]:
                if mount["RW"] and mount.get("Source") in used:
                    raise ConfigError(
                        f"{mount['Source']} is in use by the container {used[mount['Source']]}, which is "
                        "running; stop it, or test it as it is: remove --file, and name its containers with "
                        "--node"
                    )

    def _found(self) -> dict[str, Any]:
        """The container of each node."""
        if self._project is None:
            return named(self._client, self._nodes)
        by_service: dict[str, list[Any]] = {node: [] for node in self._nodes}
        for container in self._of_project():
            by_service.get(container.labels["com.docker.compose.service"], []).append(container)
        for node, containers in by_service.items():
            if len(containers) != 1:
                raise ConfigError(
                    f"the service {node} has {len(containers)} containers; write one service for each node"
                )
            if containers[0].attrs["State"]["Status"] != "running":
                said = last_words(containers[0].logs(tail=3).decode(errors="replace"))
                raise SetupError(
                    f"cluster 'compose': the service {node} exited at startup, last output: {said}"
                )
        return {node: containers[0] for node, containers in by_service.items()}

    async def _call(self, what: str, call: Callable[[], T]) -> T:
        try:
            return await asyncio.to_thread(call)
        except SplitbrainError:
            raise
        except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
            raise SetupError(f"cluster 'compose': {what}: {short(error)}") from None

    def _write_hosts(self) -> None:
        """In place, since it is mounted."""
        (self._scratch / HOSTS.name).write_text(
            HOSTS.read_text(encoding="utf-8") + "\n" + self._there.names(), encoding="utf-8"
        )

    def _client_command(self, argv: Sequence[str]) -> Sequence[str]:
        hosts = str(self._scratch / HOSTS.name)
        return ["unshare", "--mount", "sh", "-c", WITH_HOSTS, hosts, *argv, self._keys]

    def _node_addresses(self) -> dict[str, str]:
        return dict(self._there.addresses)

    def _end(self) -> None:
        try:
            if self._deployed is not None:
                self._save_logs(self._deployed)
            if self._project is not None:
                self._project.down()
            elif self._deployed is not None:
                leave_whole(self._client, self._deployed.ids, self._backend)
        finally:
            self._client.close()
            shutil.rmtree(self._scratch, ignore_errors=True)

    def _save_logs(self, deployed: Deployed) -> None:
        for node in self._nodes:
            with contextlib.suppress(Exception):  # a log that cannot be had must not keep anything broken
                self.log_file(node).write_bytes(deployed.logs(node))

    async def _dial(self, node: str) -> Connection:
        return Connection(
            *await asyncio.open_connection(self._there.addresses[node], self._service.client_port)
        )

    # -- processes ----------------------------------------------------------------------------------------------

    async def _ended(self, node: str) -> str | None:
        if self._there.is_running(node):
            return None
        how = await self._call(f"{node} could not be inspected", lambda: self._there.how_it_ended(node))
        self.log_file(node).write_bytes(
            await self._call(f"cannot read the log of {node}", lambda: self._there.logs(node))
        )
        if self._network is not None:
            await self._network.leave(node)
        return how

    async def _kill(self, node: str) -> None:
        assert self._network is not None, "the cluster is open"
        self._changes_begun += 1
        await self._network.leave(node)  # its rules go with it
        await self._call(f"{node} was not killed", lambda: self._there.kill(node))
        self._changes_done += 1

    async def _start(self, node: str) -> None:
        if self._there.is_running(node):
            return
        before = self._there.addresses[node]
        self._changes_begun += 1
        await self._call(f"{node} was not started", lambda: self._there.start(node))
        # Its network is a new one: it does nothing until the rules are there again.
        await self._signal(node, signal.SIGSTOP)
        after = self._there.addresses[node]
        if after != before:
            await asyncio.to_thread(self._write_hosts)
            if self._clients is not None:
                self._clients.moved(node, after)
        if self._network is not None:
            async with self._writing:
                await self._network.refresh(node, after)
        await self._signal(node, signal.SIGCONT)
        self._changes_done += 1

    async def probe_link(self, src: str, dst: str, count: int = 1) -> LinkProbe:
        """Probe a link. A container answers without its network rules while it is being killed or started."""
        done = self._changes_done
        found = await super().probe_link(src, dst, count)
        if self._changes_begun != done:
            raise NetworkError("a container was killed or started during the probe")
        return found

    async def _signal(self, node: str, number: signal.Signals) -> None:
        tree.send(self._there.pid(node), number)

    async def _state(self, node: str) -> ProcessState:
        try:
            return state_of(Path(f"/proc/{self._there.pid(node)}/stat").read_text(encoding="ascii"))  # noqa: ASYNC240 - no disk
        except OSError:
            return "down"

    async def _lose(self, node: str, *, torn: bool) -> power.Loss:
        raise NotImplementedError(f"disk faults are not supported here: {node} {torn}")

    async def _wall_ahead_ms(self, node: str) -> float:
        raise NotImplementedError(f"clock faults are not supported here: {node}")
