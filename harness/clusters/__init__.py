"""Clusters: where the system under test runs. Each kind has a folder, and `registry` loads the one that is chosen."""

from splitbrain.harness.clusters.registry import (
    CLUSTERS,
    check,
    make_cluster,
    provider_of,
    require,
    with_nodes,
)

__all__ = ["CLUSTERS", "check", "make_cluster", "provider_of", "require", "with_nodes"]
