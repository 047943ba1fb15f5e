"""Guesses which service of a deployment its clients use."""

from __future__ import annotations

import re
from typing import NamedTuple

from splitbrain.harness.clusters.deployment import Deployment, ServiceSpec
from splitbrain.harness.systems.node_roles import roles_of

_LOCAL_URL = re.compile(r"http://(?:localhost|127\.0\.0\.1|0\.0\.0\.0)(?::(\d+))?(/[\w./-]*)?")


class EntryService(NamedTuple):
    """A role, its port, and the HTTP path of its health check if that has one."""

    role: str
    port: int
    path: str


def entry_service(deployment: Deployment, port: int | None = None) -> EntryService | None:
    """Guess the service that clients use, preferring one with dependencies and a published port.

    Return None if no service declares a port, or none declares the given `port`.
    """
    depths = {name: depth for depth, group in enumerate(deployment.start_order()) for name in group}
    roles = roles_of(deployment.nodes)
    ranked = sorted(
        deployment.nodes.items(),
        key=lambda item: (
            not depths[item[1].name],
            not item[1].is_published,
            -depths[item[1].name],
            not _url(item[1]),
        ),
    )
    for node, service in ranked:
        url = _url(service)
        paths = {int(url[1] or 80): url[2] or "/"} if url else {}
        for declared in (*service.ports, *paths):
            if port in (None, declared):
                return EntryService(roles[node], declared, paths.get(declared, ""))
    return None


def _url(service: ServiceSpec) -> re.Match[str] | None:
    """Find a local HTTP URL in the service's health check."""
    return _LOCAL_URL.search(" ".join(service.health_check.command)) if service.health_check else None
