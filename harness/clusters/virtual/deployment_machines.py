"""The machines of `--cluster virtual` with a Compose file: its services, started and named as Compose does.

Each replica of a service is a container. The containers that the plan names are *nodes*: they get faults, and the
cluster's supervisor restarts them. The others, such as *jobs* (services that run once and exit), get no faults, and
this module restarts them. `self.service` is not a Compose service, but the adapter's description of its server.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.compose.project import UP_TIMEOUT_S, deployment_with_nodes
from splitbrain.harness.clusters.deployment import Condition
from splitbrain.harness.clusters.real.host.process import describe_exit
from splitbrain.harness.clusters.real.machines import Launch
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.clusters.virtual import file_view
from splitbrain.harness.clusters.virtual.blueprints import Blueprint
from splitbrain.harness.clusters.virtual.container_machines import ContainerMachines
from splitbrain.harness.clusters.virtual.net import dns
from splitbrain.harness.errors import SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.base import Service
from splitbrain.nemesis.linux.tracer.control import Command

POLL_S, RESTART_DELAY_S = 0.1, 1.0


class DeploymentMachines(ContainerMachines):
    """The containers of a Compose file. `blueprints` has the container settings of each service, by its name."""

    def __init__(
        self, plan: Plan, service: Service, directory: Path, tracer: Path, blueprints: Mapping[str, Blueprint]
    ) -> None:
        self._deployment = deployment = deployment_with_nodes(plan.config.compose_files, plan.nodes)
        services = {
            name: spec for spec in deployment.services.values() for name in deployment.nodes_of(spec.name)
        }
        # The service of each container. Nodes come first, because addresses are assigned in this order.
        self._services = {node: services[node] for node in plan.nodes} | services
        by_container = {name: blueprints[spec.name] for name, spec in self._services.items()}
        super().__init__(plan, service, directory, tracer, by_container)
        self.specs |= {node: services[node] for node in plan.nodes}

    # -- names

    def _names_of(self, name: str, network: str) -> tuple[str, ...]:
        """Return the DNS names of a container in a network: its own, its service's, and its aliases."""
        service = self._services[name]
        aliases = service.container.names[network]  # `names` has a key for each network of the container
        return name, service.name, *aliases

    def _client_names(self) -> dict[str, str]:
        names = super()._client_names()
        for name, service in self._services.items():
            for network in service.container.names:
                # If containers share a name, the first one keeps it.
                names = dict.fromkeys(self._names_of(name, network), self._addresses[name]) | names
        return names

    def _name_files(self, name: str) -> dict[str, str]:
        """Give a container its own DNS server, and return the files in /etc that make it use that server."""
        host, spec = self.hosts[name], self._services[name].container
        # The server binds itself to the host's interface, so no reference to it is needed.
        dns.NameServer(host.interface, functools.partial(self._look_up, name))
        return file_view.name_files({host.hostname: self._addresses[name], **spec.extra_hosts}, dns.ADDRESS)

    def _look_up(self, client_container: str, queried_name: str) -> list[str]:
        """Answer a DNS query as Docker does: with the running containers of that name on a network of the client."""
        spec = self._services[client_container].container
        queried_name = spec.links.get(queried_name, queried_name).lower()
        return [
            self._addresses[name]
            for name, service in self._services.items()
            if self.hosts[name].is_running
            and any(
                queried_name in map(str.lower, self._names_of(name, network))
                for network in spec.names
                if network in service.container.names
            )
        ]

    # -- starting

    async def _launch_all(self, launch: Launch) -> None:
        deployment = self._deployment
        for group in deployment.start_order():
            for service in group:
                for needed, condition in deployment.services[service].depends_on.items():
                    for other in deployment.nodes_of(needed):
                        await self._wait_for(other, condition, service)
                for name in deployment.nodes_of(service):
                    if name in self.nodes:
                        await launch(name)
                    else:
                        self._start_unsupervised(name, restarts=0)

    async def _wait_for(self, name: str, condition: Condition, dependent_service: str) -> None:
        """Wait until the container `name` meets a `depends_on` condition of another service, or raise `SetupError`."""
        host, loop, check = self.hosts[name], self.loop, self._blueprints[name].health_check
        if condition == "service_started":
            return
        # Two conditions remain: a job must exit with code 0, and any other container must become healthy.
        is_job = condition == "service_completed_successfully"
        problem = "it has not finished"
        if not is_job and check is None:
            raise SetupError(
                f"cluster 'virtual': {dependent_service} waits until {name} is healthy, but that has no health check"
            )
        limit_s = (
            UP_TIMEOUT_S if is_job or check is None else check.start_period_s + self.service.ready_timeout_s
        )
        deadline_s = loop.time() + limit_s
        while loop.time() < deadline_s:
            if is_job and host.exit_code == 0:
                return
            if host.exit_code is not None:
                problem = f"it ended with {describe_exit(host.exit_code)}"
                break
            if not is_job and not (problem := await self.containers[name].health_problem()):
                return
            await asyncio.sleep(POLL_S)
        raise SetupError(
            f"cluster 'virtual': {dependent_service} waited for {name}, but {problem}, last output: "
            f"{RealNode(name, self.log_file(name)).log_tail()}; see the logs in {self.directory / 'nodes'}"
        )

    def _start_unsupervised(self, name: str, restarts: int) -> None:
        """Start a container that is not a node, and apply its restart policy; it has had `restarts` restarts so far."""
        host = self.hosts[name]

        def on_exit() -> None:
            if self._services[name].restart.restarts(has_failed=host.exit_code != 0, attempts=restarts):
                self.loop.call_later(RESTART_DELAY_S, self._start_unsupervised, name, restarts + 1)

        host.on_exit = on_exit
        self._start_main_program(name)

    async def start(self, node: str) -> None:
        self._start_main_program(node)

    def _start_main_program(self, name: str) -> None:
        self._start_container(name, [self.containers[name].command(self._blueprints[name].argv)])

    def _command_beside(self, node: str, arguments: Sequence[str], timeout_s: float) -> Command:
        del timeout_s
        return self.containers[node].command(arguments)

    async def health_problem(self, node: str) -> str:
        return await self.containers[node].health_problem()

    def _save_data(self) -> None:
        if self.keeps_all_data and not self.has_secrets():
            super()._save_data()

    def facts(self) -> dict[str, Any]:
        return super().facts() | {"services": self._deployment.services_of_nodes(self.finished_nodes())}
