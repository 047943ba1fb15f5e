"""The machines of `--cluster compose`: starts, kills and inspects nodes that are the user's own containers.

With a Compose file, the run starts a `Project`, its own copy of the deployment, and removes it at the end. Without one,
the containers are already running, and are restored at the end. `Deployed` controls them in both cases.

A *helper* is a sidecar container that injects network faults into a node's network namespace. The adapter's clients run
on this machine if they can reach the nodes from here, and otherwise in a `ClientContainer`. The *supervisor* is the
part of the harness that notices when a node exits, and applies its restart policy. Each start of a node is an
*incarnation*.

`real.machines.Machines` documents the public methods. Its `network` writes the rules of network faults:
`network.leave(node)` makes it skip a node that is down, and `network.refresh(node)` gives a restarted node its rules.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import time
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

from docker.models.containers import Container

from splitbrain.harness.addons.compose import assertion_files, isolation
from splitbrain.harness.addons.compose.bind_copies import BindCopies, copied_sources
from splitbrain.harness.addons.compose.builds import built_images
from splitbrain.harness.addons.compose.deployed import Deployed, find_containers, restore, spec_of
from splitbrain.harness.addons.compose.fixed_addresses import fix_addresses
from splitbrain.harness.addons.compose.project import (
    LABEL,
    UP_TIMEOUT_S,
    Project,
    container_names,
    deployment_with_nodes,
    document_of,
    encode,
    error_tail,
)
from splitbrain.harness.clusters import left_running
from splitbrain.harness.clusters.deployment import Deployment
from splitbrain.harness.clusters.docker.client_container import ClientContainer, has_route
from splitbrain.harness.clusters.docker.engine import (
    connect_engine,
    exec_in,
    id_of,
    in_thread,
    local_pid,
)
from splitbrain.harness.clusters.docker.output import Outputs
from splitbrain.harness.clusters.docker.run_containers import RunContainers
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.clusters.real.host.commands import run_process
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.machines import Launch, Machines
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.drivers.node_commands import CommandResult
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.reach import NetworkError
from splitbrain.nemesis.target import LinkProbe, ProcessState

T = TypeVar("T")

HOSTS = Path("/etc/hosts")
IDS = "containers"  # a file in the scratch directory: the IDs of the user's own containers, for `provider.sweep`
SERVICE_LABEL, NUMBER_LABEL = "com.docker.compose.service", "com.docker.compose.container-number"
#: An exit closes a container's output stream. So while that is open, the engine is asked for the state only this often.
INSPECTION_S = 3.0
#: A shell script that mounts its first argument over /etc/hosts, and then runs the other arguments as a command.
WITH_HOSTS = 'mount --bind "$0" /etc/hosts && exec "$@"'


class ComposeMachines(Machines):
    """The user's containers, from a compose file or already running."""

    def __init__(self, plan: Plan, service: Service, directory: Path, backend: Backend) -> None:
        super().__init__(plan, service, directory, backend)
        files = plan.config.compose_files
        self._deployment = deployment_with_nodes(files, plan.nodes) if files else Deployment({})
        self._client = connect_engine()
        self._helpers = RunContainers(self._client)
        self._outputs = Outputs(self)
        self._clients: ClientContainer | None = None
        self._project = Project(files) if files else None
        self._deployed: Deployed | None = None
        self._scratch = scratch.make(plan.config.cluster)
        self._changes_begun = self._changes_done = 0  # counts of kills and starts, for `probe_link`
        self._inspected_s: dict[str, float] = {}  # when `exit_status` last asked the engine about each node
        self.key_prefix = f"sb{uuid.uuid4().hex[:8]}-"

    @property
    def _deployed_nodes(self) -> Deployed:
        assert self._deployed is not None, "the cluster is open"
        return self._deployed

    # -- opening and closing ------------------------------------------------------------------------------------

    async def open(self, launch: Launch) -> None:
        if self._project is not None:
            await self._deploy(self._project)
        self._deployed = await self._call(
            "no containers", lambda: Deployed(self._client, self._node_containers(), self._helpers)
        )
        if self._project is None:
            self.specs |= {node: spec_of(self._deployed_nodes.container(node)) for node in self._names}
            (self._scratch / IDS).write_text("\n".join(self._deployed.ids), encoding="utf-8")
        self._write_hosts()
        await self._call("a helper container was not started", self._deployed_nodes.start_helpers)
        if self._project is None:  # attaching needs unpaused containers, and `start_helpers` has resumed them
            await self._call("cannot read the output of the nodes", self._attach_all)
        if not await self._can_run_clients_here():
            self._clients = ClientContainer(self._client, self._helpers, self)
            await self._clients.open(self._deployed_nodes.networks)
        self.network = self._deployed_nodes.fault_network(
            self.backend, self.service.client_port, has_own_links=self._project is not None
        )
        for node in self._names:
            if await self.state(node) == "down":
                await self.network.leave(node)
        await self.network.heal()
        await self.network.open()
        for node in self._names:
            await launch(node)  # the containers already run; this puts them under the supervisor

    async def _deploy(self, project: Project) -> None:
        """Start the run's own copy of the file."""
        nodes = self._deployment.nodes
        self.specs |= {node: nodes[node] for node in self._names}
        document = await self._call(
            "the bind mounts could not be copied", lambda: self._document_for(project)
        )
        # Create the containers group by group. In a single call, docker-compose 1 would wait for the `depends_on`
        # conditions of services that it has not started.
        for group in self._deployment.start_order():
            await self._compose(project, document, "up", "--no-start", "--no-deps", *group)
        await self._call("the folders for assertions could not be made", self._prepare_assertions)
        await self._call("the addresses could not be fixed", lambda: self._fix_addresses(project))
        await self._call("cannot read the output of the nodes", self._attach_all)
        await self._compose(project, document, "up", "--detach", "--no-recreate")
        await self._call("the restart policies could not be changed", self._take_over_restarts)

    def _document_for(self, project: Project) -> isolation.Document:
        config = self.plan.config
        document = isolation.own_copy(document_of(*config.compose_files), built_images(*config.compose_files))
        isolation.add_aliases(document, self._deployment, container_names(*config.compose_files))
        assertion_files.add_to(document, self.service.assertions_file)
        if sources := copied_sources(document, *config.compose_files):
            copies = BindCopies(self._client, project.name, sources, Path(config.store))
            isolation.replace_sources(document, copies.source_of)
        return document

    def _prepare_assertions(self) -> None:
        for container in self._project_containers():
            assertion_files.prepare(container)

    async def read_assertions(self, node: str) -> bytes | None:
        if (
            self._project is None
        ):  # the file of a container that was running already has those of earlier times
            return None
        return await asyncio.to_thread(assertion_files.read, self._deployed_nodes.container(node))

    def _fix_addresses(self, project: Project) -> None:
        """Give the project's containers static addresses, which survive restarts."""
        for network in self._client.networks.list(filters={"label": f"{LABEL}={project.name}"}):
            services = self._deployment.services
            links = {
                container: services[container.labels[SERVICE_LABEL]].container.links
                for container in self._project_containers()
            }
            fix_addresses(self._client, network, links)

    def _take_over_restarts(self) -> None:
        """Leave restarts to the supervisor. If Docker restarted a node, it would lose its network faults and log."""
        for node, container in self._node_containers().items():
            if self.specs[node].restart.condition != "never":
                container.update(restart_policy={"Name": "no"})  # type: ignore[arg-type]  # the stubs lack "no"

    async def _can_run_clients_here(self) -> bool:
        """Return whether clients can run locally: they need a route to the nodes, and root to mount an /etc/hosts."""
        up = [node for node in self._names if await self.state(node) != "down"] or self._names
        return (
            os.geteuid() == 0
            and await self._call("the network could not be inspected", self._deployed_nodes.has_local_bridge)
            and await has_route(self._deployed_nodes.addresses[up[0]], self.service.client_port)
        )

    async def close(self) -> None:
        if self._clients is not None:
            await self._clients.close()

    def facts(self) -> dict[str, Any]:
        services = self._deployment.services_of_nodes(self.finished_nodes())
        return {
            "clients_dial": "from a container" if self._clients else "addresses",
            "services": services or {node: spec.name for node, spec in self.specs.items()},
        }

    async def _compose(self, project: Project, document: isolation.Document, *arguments: str) -> None:
        process = await asyncio.create_subprocess_exec(
            *project.command(*arguments),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            env=shell.whole_environment(),
        )
        try:
            async with asyncio.timeout(UP_TIMEOUT_S):
                _, messages = await process.communicate(encode(document).encode())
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
                f"cluster 'compose': {self.plan.config.compose_files[0]}: "
                f"{error_tail(messages.decode(errors='replace'))}; see the logs in {self.directory / 'nodes'}"
            )

    def _project_containers(self) -> list[Container]:
        assert self._project is not None, "there is a file"
        return self._client.containers.list(
            all=True, filters={"label": f"{LABEL}={self._project.name}"}, ignore_removed=True
        )

    def _containers(self) -> dict[str, Container]:
        """Return all containers by node name, including those that are not nodes of the test, such as one-shot jobs."""
        if self._project is None:
            return find_containers(self._client, self._names)
        containers = sorted(
            self._project_containers(), key=lambda container: int(container.labels[NUMBER_LABEL])
        )
        by_name: dict[str, Container] = {}
        for service in self._deployment.services:
            replicas = [container for container in containers if container.labels[SERVICE_LABEL] == service]
            names = self._deployment.nodes_of(service)
            if len(replicas) != len(names):
                raise SetupError(
                    f"Compose has created {len(replicas)} of {len(names)} containers for {service}"
                )
            by_name.update(zip(names, replicas, strict=True))
        return by_name

    def _node_containers(self) -> dict[str, Container]:
        """Return the container of each node."""
        containers = self._containers()
        return {node: containers[node] for node in self._names}

    def _attach_all(self) -> None:
        for node, container in self._containers().items():
            self._outputs.attach(node, container)

    async def _call(self, failure: str, call: Callable[[], T]) -> T:
        """Run a blocking call to Docker in a thread; `failure` begins the message of any error."""
        return await in_thread("compose", failure, call)

    def _write_hosts(self) -> None:
        """Write the clients' /etc/hosts; in place, since it is a bind mount."""
        (self._scratch / HOSTS.name).write_text(
            HOSTS.read_text(encoding="utf-8") + "\n" + self._deployed_nodes.hosts_lines(), encoding="utf-8"
        )

    def first_pid(self, node: str) -> int | None:
        return local_pid(self._deployed_nodes.container(node))

    @property
    def has_client_container(self) -> bool:
        return self._clients is not None

    def client_command(self, argv: Sequence[str]) -> Sequence[str]:
        if self._clients is not None:
            return self._clients.command([*argv, self.key_prefix])
        hosts = str(self._scratch / HOSTS.name)
        return ["unshare", "--mount", "sh", "-c", WITH_HOSTS, hosts, *argv, self.key_prefix]

    def addresses(self) -> dict[str, str]:
        return dict(self._deployed_nodes.addresses)

    def remove(self) -> None:
        with contextlib.closing(self._client):
            try:
                self._outputs.close()
                self._helpers.remove()
            finally:
                if self._project is not None:
                    left_running.remove_or_defer(self._remove_project, self._endpoints)
                else:
                    if self._deployed is not None:
                        restore(self._client, self._deployed.ids, self.backend)
                    # This comes last, because until now `provider.sweep` needs the `IDS` file in it.
                    shutil.rmtree(self._scratch, ignore_errors=True)

    def _remove_project(self) -> None:
        assert self._project is not None, "the run has a Compose file"
        with contextlib.closing(self._client):  # a closed client reconnects for a deferred removal
            self._project.remove(self._client)
        shutil.rmtree(self._scratch, ignore_errors=True)

    def _endpoints(self) -> dict[str, tuple[str, str]]:
        addresses = self._deployed.addresses if self._deployed else {}
        return {
            node: (f"{address}:{self.client_port(node)}", str(self._deployed_nodes.container(node).name))
            for node, address in addresses.items()
        }

    async def dial(self, node: str) -> Connection:
        if self._clients is not None:
            return await self._clients.dial(self._deployed_nodes.addresses[node], self.service.client_port)
        return Connection(
            *await asyncio.open_connection(self._deployed_nodes.addresses[node], self.service.client_port)
        )

    # -- processes ----------------------------------------------------------------------------------------------

    async def exit_status(self, node: str) -> str | None:
        if (
            self._outputs.is_attached(node)
            and time.monotonic() < self._inspected_s.get(node, 0) + INSPECTION_S
        ):
            return None
        self._inspected_s[node] = time.monotonic()
        incarnations_before = len(self.nodes[node].incarnations)
        if await self.state(node) != "down":
            return None
        status = await self._call(
            f"{node} could not be inspected", lambda: self._deployed_nodes.how_it_ended(node)
        )
        await asyncio.to_thread(self._outputs.drain, node)
        # If the node was restarted during the waits above, it has a new namespace, which must keep its rules.
        if self.network is not None and incarnations_before == len(self.nodes[node].incarnations):
            await self.network.leave(node)
        return status

    async def run_command(self, node: str, command: Sequence[str], timeout_s: float) -> CommandResult:
        del timeout_s  # Docker cannot end the program
        return await run_process(exec_in(id_of(self._deployed_nodes.container(node)), command))

    async def health_problem(self, node: str) -> str:
        return await self._call(
            f"{node} could not be inspected", lambda: self._deployed_nodes.health_problem(node)
        )

    async def kill(self, node: str) -> None:
        assert self.network is not None, "the cluster is open"
        self._changes_begun += 1
        async with self.network.leaving(
            node
        ):  # the kill destroys its network namespace, with the rules of faults
            await self._call(f"{node} was not killed", lambda: self._deployed_nodes.kill(node))
        self._changes_done += 1

    async def start(self, node: str) -> None:
        """Start a node's container. On the node's first start it usually runs already, and we only attach to it."""
        is_down = await self.state(node) == "down"
        if is_down and len(self.nodes[node].incarnations) == 1:
            return  # Compose has started it, and the supervisor will judge its exit
        if is_down:  # Docker may be about to restart it by itself
            await self._call(f"{node} was not started", lambda: self._deployed_nodes.cancel_restart(node))
        if is_down or not self._outputs.is_attached(node):  # a restart policy may have applied during `up`
            await self._call(
                f"cannot read the output of {node}",
                lambda: self._outputs.attach(node, self._deployed_nodes.container(node)),
            )
        if not is_down:
            return
        # Start it paused, and let it run only when it has the rules of the current network faults.
        old_address = self._deployed_nodes.addresses[node]
        self._changes_begun += 1
        await self._call(f"{node} was not started", lambda: self._deployed_nodes.start_paused(node))
        new_address = self._deployed_nodes.addresses[node]
        if new_address != old_address:
            await asyncio.to_thread(self._write_hosts)
        if self.network is not None and await self.state(node) != "down":
            async with self.network_lock:
                await self.network.refresh(node, new_address)
        await self.send_signal(node, signal.SIGCONT)
        self._changes_done += 1

    async def probe_link(self, src: str, dst: str, count: int = 1, port: int = 0) -> LinkProbe:
        """Probe a link. Fail if a kill or start overlapped the probe, since a node then lacks its network rules."""
        done_before = self._changes_done
        probe = await super().probe_link(src, dst, count, port)
        # The counts are equal only if no change was in progress before the probe, and none has begun since.
        if self._changes_begun != done_before:
            raise NetworkError("a container was killed or started during the probe")
        return probe

    async def send_signal(self, node: str, number: signal.Signals) -> None:
        if number == signal.SIGTERM:
            await self._call(f"{node} was not stopped", lambda: self._deployed_nodes.terminate(node))
            return
        assert number in (signal.SIGSTOP, signal.SIGCONT), "no other fault of this cluster sends signals"
        await self._call(
            f"{node} was not paused or resumed",
            lambda: self._deployed_nodes.set_paused(node, is_paused=number == signal.SIGSTOP),
        )

    async def paused_from_outside(self, node: str) -> str | None:
        return await self._call(
            f"{node} could not be inspected", lambda: self._deployed_nodes.paused_from_outside(node)
        )

    async def state(self, node: str) -> ProcessState:
        return await self._call(f"{node} could not be inspected", lambda: self._deployed_nodes.state(node))
