"""Clusters: where the system under test runs. Each kind has a folder, and `registry` loads the one that is chosen."""

from splitbrain.harness.clusters.registry import CLUSTERS as CLUSTERS
from splitbrain.harness.clusters.registry import check as check
from splitbrain.harness.clusters.registry import make_cluster as make_cluster
from splitbrain.harness.clusters.registry import provider_of as provider_of
from splitbrain.harness.clusters.registry import with_nodes as with_nodes
