"""The host names of a deployment's containers, as Compose assigns them and Docker's DNS server resolves them."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.clusters.deployment import Deployment


class ContainerNames:
    """The names of each container, in lower case.

    Args:
        projects: the names that the Compose project may have. Reverse lookups use the first.
    """

    def __init__(self, deployment: Deployment, projects: Sequence[str]) -> None:
        self._deployment, self._projects = deployment, projects
        self._services = {
            container: service
            for service in deployment.services.values()
            for container in deployment.nodes_of(service.name)
        }

    def of(self, container: str, client: str | None = None) -> list[str]:
        """Return the names by which another container reaches this one; without a `client`, those in all networks."""
        service = self._services[container]
        links = self._services[client].container.links if client else {}
        aliases = [alias for alias, target in links.items() if target == service.name]
        return [
            name.lower()
            for network in self._shared_networks(container, client or container)
            for name in self._in_network(container, network, aliases)
        ]

    def of_service(self, service: str, network: str) -> list[str]:
        """Return the names that all replicas of a service have in a network, as they are spelled in the file."""
        by_replica = [
            set(self._in_network(replica, network)) for replica in self._deployment.nodes_of(service)
        ]
        return sorted(set.intersection(*by_replica)) if by_replica else []

    def _in_network(self, container: str, network: str, aliases: Sequence[str] = ()) -> list[str]:
        service = self._services[container]
        names = (
            container,
            service.name,
            *self._engine_names(container),
            *aliases,
            *service.container.names[network],
        )
        return [f"{name}{suffix}" for suffix in ("", *self._suffixes(network)) for name in names]

    def resolve(self, name: str, client: str) -> list[str]:
        """Return the containers that a name means for a client. A link hides other containers of its name."""
        links = {
            alias.lower(): target.lower() for alias, target in self._services[client].container.links.items()
        }
        return [
            container for container in self._services if links.get(name, name) in self.of(container, client)
        ]

    def canonical(self, container: str, client: str) -> str | None:
        """Return the result of a reverse lookup, or None if the two containers share no network."""
        networks = self._shared_networks(container, client)
        return self._engine_names(container)[0] + self._suffixes(networks[0])[0] if networks else None

    def _shared_networks(self, container: str, client: str) -> list[str]:
        reachable = self._services[client].container.names
        return [network for network in self._services[container].container.names if network in reachable]

    def _engine_names(self, container: str) -> list[str]:
        """Return its `container_name`, or else the names that Compose 2 and Compose 1 generate."""
        service = self._services[container]
        if service.container.name:
            return [service.container.name]
        number = str(self._deployment.nodes_of(service.name).index(container) + 1)
        return [
            separator.join((project, service.name, number))
            for project in self._projects
            for separator in "-_"
        ]

    def _suffixes(self, network: str) -> list[str]:
        if name := self._deployment.network_names.get(network):
            return [f".{name}"]
        return [f".{project}_{network}" for project in self._projects]
