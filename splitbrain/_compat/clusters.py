"""Adapts a user's cluster class that was written for release 0.4.0 or older.

Today a cluster reports what it saw during a run through one method, `observations`. An old cluster has a separate
method for each field of `Observations`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

from splitbrain.harness.clusters.base import Cluster, Observations, OptionalFeatures
from splitbrain.nemesis.node_exits import NodeExit

#: The old method for each field of `Observations`. A cluster may lack any of them.
OLD_METHODS = {
    "violations": "violations",
    "violated_ns": "violated_ns",
    "facts": "facts",
    "replicas": "replicas",
    "log_matches": "log_matches",
    "disk_losses": "disk_losses",
    "events": "node_events",
    "log_times": "log_times",
    "problems": "left",
}


def adapted(cluster: Any) -> Cluster:
    """Return the cluster with today's interface.

    Give the nemesis the original cluster, not this wrapper. It finds the faults that a cluster supports by `isinstance`
    with protocols, and that ignores the methods that `__getattr__` provides.
    """
    return cast("Cluster", cluster if hasattr(cluster, "observations") else _OldCluster(cluster))


class _OldCluster:
    """Delegates to an old cluster, and to `OptionalFeatures` for the methods that it lacks."""

    def __init__(self, cluster: Any) -> None:
        self._cluster = cluster

    def __getattr__(self, name: str) -> Any:
        if not hasattr(self._cluster, name) and name in vars(OptionalFeatures):
            return vars(OptionalFeatures)[name].__get__(self)
        return getattr(self._cluster, name)

    @property
    def client_nodes(self) -> Sequence[str]:
        return tuple(self._cluster.nodes)

    def exits(self) -> list[NodeExit]:
        # Up to 0.3.0: only messages, so the other fields are placeholders.
        if hasattr(self._cluster, "deaths"):
            return [NodeExit("", 1, "status", message) for message in self._cluster.deaths()]
        return list(self._cluster.exits())

    def observations(self) -> Observations:
        fields = {
            field: getattr(self._cluster, method)()
            for field, method in OLD_METHODS.items()
            if hasattr(self._cluster, method)
        }
        return Observations(exits=self.exits(), **fields)
