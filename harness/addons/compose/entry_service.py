"""Guesses which service of a Compose application its clients use, for `splitbrain init --compose`."""

from __future__ import annotations

import re
from typing import NamedTuple

from splitbrain.harness.clusters.deployment import Deployment, ServiceSpec
from splitbrain.harness.definition.drivers.node_roles import roles_of

_LOCAL_URL = re.compile(r"http://(?:localhost|127\.0\.0\.1|0\.0\.0\.0)(?::(\d+))?(/[\w./-]*)?")


class EntryService(NamedTuple):
    """A service's role (the name that its replicas share), its port, and its health check's HTTP path or ""."""

    role: str
    port: int
    path: str


def entry_service(deployment: Deployment, port: int | None = None) -> EntryService | None:
    """Guess the service that clients use, preferring one with dependencies and a published port.

    Return None if no service declares a port, or none declares the given `port`.
    """
    # The depth of a service is the length of its longest chain of dependencies.
    depths = {name: depth for depth, group in enumerate(deployment.start_order()) for name in group}
    roles = roles_of(deployment.nodes)

    def rank(service: ServiceSpec) -> tuple[bool, bool, int, bool]:
        """Sort first the services with dependencies, then published ones, deep ones, and those with a health URL."""
        depth = depths[service.name]
        return not depth, not service.is_published, -depth, not _health_url(service)

    ranked = sorted(deployment.nodes.items(), key=lambda item: rank(item[1]))
    for node, service in ranked:
        url = _health_url(service)
        paths = {int(url[1] or 80): url[2] or "/"} if url else {}  # the URL's path, by its port
        for declared in (*service.ports, *paths):
            if port in (None, declared):
                return EntryService(roles[node], declared, paths.get(declared, ""))
    return None


def _health_url(service: ServiceSpec) -> re.Match[str] | None:
    """Find a local HTTP URL in the service's health check."""
    return _LOCAL_URL.search(" ".join(service.health_check.command)) if service.health_check else None
