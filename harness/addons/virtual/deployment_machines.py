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

from splitbrain.harness.addons.compose.project import (
    PREFIX,
    UP_TIMEOUT_S,
    container_names,
    deployment_with_nodes,
)
from splitbrain.harness.addons.virtual import file_view
from splitbrain.harness.addons.virtual.blueprints import Blueprint
from splitbrain.harness.addons.virtual.container_machines import ContainerMachines
from splitbrain.harness.addons.virtual.net import dns
from splitbrain.harness.clusters.container_names import ContainerNames
from splitbrain.harness.clusters.deployment import Condition
from splitbrain.harness.clusters.real.host.process import describe_exit
from splitbrain.harness.clusters.real.machines import Launch
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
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
        self._host_names = container_names(*plan.config.compose_files)

    # -- names

    def _client_names(self) -> dict[str, str]:
        names = super()._client_names()
        # Without the user's project, whose name may be its folder's: a moved project must get the same /etc/hosts.
        host_names = ContainerNames(self._deployment, (PREFIX,))
        for name in self._services:
            # If containers share a name, the first one keeps it.
            names = dict.fromkeys(host_names.of(name), self._addresses[name]) | names
        return names

    def _name_files(self, name: str) -> dict[str, str]:
        """Give a container its own DNS server, and return the files in /etc that make it use that server."""
        host, spec = self.hosts[name], self._services[name].container
        # The server binds itself to the host's interface, so no reference to it is needed.
        dns.NameServer(
            host.interface,
            functools.partial(self._look_up, name),
            functools.partial(self._name_of_address, name),
        )
        full_name = f"{host.hostname}.{spec.domain}" if spec.domain else host.hostname
        own_names = " ".join(dict.fromkeys((full_name, full_name.partition(".")[0])))
        return file_view.name_files({own_names: self._addresses[name], **spec.extra_hosts}, dns.ADDRESS)

    def _look_up(self, client: str, queried_name: str) -> list[str]:
        """Answer a DNS query as Docker does: with the running containers of that name on a network of the client."""
        return [
            self._addresses[name]
            for name in self._host_names.resolve(queried_name, client)
            if self.hosts[name].is_running
        ]

    def _name_of_address(self, client: str, address: str) -> str | None:
        for name in self._services:
            if self._addresses[name] == address and self.hosts[name].is_running:
                return self._host_names.canonical(name, client)
        return None

    # -- starting

    async def _launch_all(self, launch: Launch) -> None:
        """Start each service as soon as its own dependencies allow, so that one that waits delays no other."""
        deployment = self._deployment
        pending = [service for group in deployment.start_order() for service in group]
        deadline_s = self.loop.time() + UP_TIMEOUT_S + self.health_delay_s()
        while pending:
            for service in list(pending):
                needs = deployment.services[service].depends_on
                if needs.keys().isdisjoint(pending) and all(
                    self._meets(other, condition, service, deadline_s)
                    for needed, condition in needs.items()
                    for other in deployment.nodes_of(needed)
                ):
                    pending.remove(service)
                    await self._launch_service(service, launch)
            if pending:
                await asyncio.sleep(POLL_S)

    async def _launch_service(self, service: str, launch: Launch) -> None:
        for name in self._deployment.nodes_of(service):
            if name in self.nodes:
                await launch(name)
            else:
                self._start_unsupervised(name, restarts=0)

    def _meets(self, name: str, condition: Condition, dependent_service: str, deadline_s: float) -> bool:
        """Return whether a started container meets a `depends_on` condition; raise `SetupError` to end the wait."""
        exit_code, health = self.hosts[name].exit_code, self.containers[name].health
        if condition == "service_started":
            return True
        if condition == "service_completed_successfully":
            problem, has_failed = "" if exit_code == 0 else "it has not finished", False
        elif health is not None:
            problem, has_failed = health.problem, health.status == "unhealthy"
        else:
            raise SetupError(
                f"cluster 'virtual': {dependent_service} waits until {name} is healthy, but that has no health check"
            )
        if not problem:
            return True
        if exit_code is not None:
            problem = f"it ended with {describe_exit(exit_code)}"
        elif not has_failed and self.loop.time() < deadline_s:
            return False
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
        health = self.containers[node].health
        return health.problem if health else ""

    def health_delay_s(self) -> float:
        checks = {
            service.name: self._blueprints[name].health_check for name, service in self._services.items()
        }
        return sum(check.delay_s for check in checks.values() if check)  # each service may wait for another

    def expire_health_results(self) -> None:
        for container in self.containers.values():
            if container.health is not None:
                container.health.expire()

    def _save_data(self) -> None:
        if self.keeps_all_data and not self.secret_sources():
            super()._save_data()

    def facts(self) -> dict[str, Any]:
        return super().facts() | {"services": self._deployment.services_of_nodes(self.finished_nodes())}
