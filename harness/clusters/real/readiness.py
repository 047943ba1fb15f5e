"""Finds the nodes that serve clients, and those that are not ready by their health checks or restarts."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.restarts import Restarts


class Readiness:
    """What is known of the nodes without the adapter's `leads`.

    Attributes:
        client_nodes: those that serve clients; empty until `find_client_nodes` has found some.
    """

    def __init__(self, machines: Machines, restarts: Restarts) -> None:
        self._machines, self._service, self._restarts = machines, machines.service, restarts
        declared = "+".join(self._service.client_roles)
        self._discovers = machines.plan.is_application and not declared
        self.client_nodes: tuple[str, ...] = ()
        if not self._discovers:
            self.client_nodes = machines.layout.select(declared) if declared else tuple(machines.nodes)

    async def listens(self, node: str) -> bool:
        """Return whether a node accepts connections on the client port."""
        try:
            async with asyncio.timeout(self._service.look_timeout_s):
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
        # A database's health check may pass only on its leader.
        uses_health = machines.plan.is_application or not self._service.has_leader
        for node in nodes:
            if self._restarts.is_unstable(node):
                why = f"it keeps restarting, last output: {machines.nodes[node].log_tail()}"
                if machines.specs[node].restart.condition == "never":
                    why = f"it waits for {', '.join(machines.specs[node].depends_on)}"
            else:
                why = await machines.health_problem(node) if uses_health else ""
            if why:
                found[node] = f"{node} is not ready ({why})"
        return found
