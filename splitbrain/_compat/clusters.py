"""Adapts a cluster that was written for release 0.4.0 or older, which has one method for each observation."""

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

    The nemesis must still get the original: it finds a cluster's faults with `isinstance`, which ignores `__getattr__`.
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
        if hasattr(self._cluster, "deaths"):  # up to 0.3.0, only the messages
            return [NodeExit("", 1, "status", message) for message in self._cluster.deaths()]
        return list(self._cluster.exits())

    def observations(self) -> Observations:
        fields = {
            field: getattr(self._cluster, method)()
            for field, method in OLD_METHODS.items()
            if hasattr(self._cluster, method)
        }
        return Observations(exits=self.exits(), **fields)
