"""Supports clusters that users wrote for earlier releases."""

from __future__ import annotations

from splitbrain.harness.clusters.base import Cluster
from splitbrain.nemesis.node_exits import NodeExit


def exits_of(cluster: Cluster) -> list[NodeExit]:
    """Return the exits of the nodes. A cluster that was written for version 0.3.0 or older has only their messages."""
    deaths = getattr(cluster, "deaths", None)
    return cluster.exits() if deaths is None else [NodeExit("", 1, "status", message) for message in deaths()]
