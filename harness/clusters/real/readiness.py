"""Finds the nodes that serve clients, and those that are not ready by their health checks or restarts."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from splitbrain.harness.clusters.real import leaders
from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.supervisor import Supervisor
from splitbrain.nemesis.node_exits import unexcused

READY_POLL_S = 0.05
APPLICATION_POLL_S = 0.3  # each poll inspects every container


class Readiness:
    """The rules for when a node is ready and how often it is polled, which differ for applications and databases.

    Attributes:
        client_nodes: those that serve clients; empty until `find_client_nodes` has found some.
        poll_s: the pause between two polls of nodes that are not ready yet.
        leader_poll_s: the pause between two polls of a node's leadership.
    """

    def __init__(self, machines: Machines, supervisor: Supervisor) -> None:
        self._machines, self._service, self._supervisor = machines, machines.service, supervisor
        plan = machines.plan
        self._is_application = plan.is_application
        self.poll_s = max(APPLICATION_POLL_S if plan.is_application else READY_POLL_S, machines.poll_s_min)
        is_fixed = plan.config.failover_s == 0 and not any(
            event.when and not event.is_at_site for event in plan.faults
        )
        self.leader_poll_s = (
            leaders.FIXED_LEADER_INTERVAL_S if is_fixed or plan.is_application else leaders.INTERVAL_S
        )
        declared = "+".join(self._service.client_roles)
        is_certain = plan.is_application and not self._service.may_be_database
        # A database's replicas may have ports of their own, and its health check may pass only on its leader.
        self._discovers = is_certain and not declared
        self._uses_health = is_certain or not self._service.has_leader
        self.client_nodes: tuple[str, ...] = ()
        if not self._discovers:
            self.client_nodes = machines.layout.select(declared) if declared else tuple(machines.nodes)

    def may_have_exited(self, node: str, status: object) -> bool:
        """Return whether a node with this status may have crashed. One without a port has a status even then."""
        return (status is None or self._is_application) and self._machines.nodes[node].can_respond

    async def find_crashed_node(self) -> str | None:
        """Return a node of an application that is down after an unexcused exit, which its status would not show."""
        for node in self._machines.nodes if self._is_application else ():
            if not await self._supervisor.is_up(node) and unexcused(self._supervisor.exits):
                return node
        return None

    async def listens(self, node: str) -> bool:
        """Return whether a node accepts connections on the client port."""
        try:
            async with asyncio.timeout(self._service.status_timeout_s):
                (await self._machines.dial(node)).drop()
        except OSError:
            return False
        return True

    async def find_client_nodes(self) -> bool:
        """Take the roles that listen on the client port, unless the adapter names them; return whether any does."""
        if self._discovers:
            roles = self._machines.layout.roles
            nodes = [name for name, node in self._machines.nodes.items() if not node.is_finished]
            answers = await asyncio.gather(*map(self.listens, nodes))
            serving = {roles[node] for node, listens in zip(nodes, answers, strict=True) if listens}
            is_unknown = not serving and self._service.has_leader  # `connect` may use other ports
            self.client_nodes = tuple(node for node in nodes if is_unknown or roles[node] in serving)
        return bool(self.client_nodes)

    async def problems(self, nodes: Iterable[str]) -> dict[str, str]:
        """Describe each of these nodes that is restarting or unhealthy."""
        machines, found = self._machines, {}
        for node in nodes:
            if self._supervisor.restarts.is_unstable(node):
                why = f"it keeps restarting, last output: {machines.nodes[node].log_tail()}"
                if machines.specs[node].restart.condition == "never":
                    why = f"it waits for {', '.join(machines.specs[node].depends_on)}"
            else:
                why = await machines.health_problem(node) if self._uses_health else ""
            if why:
                found[node] = f"{node} is not ready ({why})"
        return found
