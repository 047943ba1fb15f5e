"""The kinds of cluster and their capabilities. All other code asks for a capability, and never tests a name.

A new kind is a row of `CLUSTER_KINDS` and the folder `harness/clusters/NAME`, whose module `provider` is imported only
when that kind is chosen. The table is here because a configuration is validated and a plan is drawn without any
cluster.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

from splitbrain.harness.errors import ConfigError


@dataclass(frozen=True, slots=True)
class ClusterKind:
    """The capabilities of a kind of cluster that are known without loading it.

    Attributes:
        settings: the cluster-specific fields of `Config` that this kind accepts.
        programs: where the server's programs come from: installed on this `machine`, `mounted` from it or built into
            an image, installed on `remote` hosts, or `provided` with the nodes.
        is_simulated: the nodes are part of the simulator, so faults and operations happen exactly as planned.
        is_deterministic: the seed determines the whole run.
        is_traced: real servers run on virtual time. A seed determines nearly every run, and a second run checks that.
        is_parallel: concurrent runs do not disturb each other.
        names_nodes: the nodes take their names from `Config.hosts`, instead of n1, n2 and so on.
        needs_hosts: `Config.hosts` is required even to inspect the cluster.
    """

    name: str
    settings: tuple[str, ...] = ()
    programs: Literal["machine", "mounted", "remote", "provided"] = "provided"
    is_simulated: bool = False
    is_deterministic: bool = False
    is_traced: bool = False
    is_parallel: bool = False
    names_nodes: bool = False
    needs_hosts: bool = False

    @property
    def has_virtual_time(self) -> bool:
        """Whether the clock of a run is the simulator's."""
        return self.is_simulated or self.is_traced


_PROGRAMS = ("binaries", "upgrade_to", "disk_backend")
_RESOURCES = ("node_cpus", "node_memory_mb")

CLUSTER_KINDS = {
    kind.name: kind
    for kind in (
        ClusterKind(
            "sim", ("depth", "stop_when_broken"), is_simulated=True, is_deterministic=True, is_parallel=True
        ),
        ClusterKind("local", (*_PROGRAMS, *_RESOURCES), programs="machine"),
        ClusterKind("docker", (*_PROGRAMS, *_RESOURCES, "image"), programs="mounted"),
        ClusterKind("ssh", (*_PROGRAMS, "hosts"), programs="remote", needs_hosts=True),
        ClusterKind("compose", ("hosts", "compose_file"), names_nodes=True),
        ClusterKind(
            "virtual",
            ("binaries", "upgrade_to", "date", "image", "compose_file", "hosts"),
            programs="machine",
            is_traced=True,
            is_parallel=True,
        ),
    )
}


#: The virtual cluster takes its servers from this machine, unless it is given an image or a Compose file.
VIRTUAL_WITH_IMAGE = replace(CLUSTER_KINDS["virtual"], programs="mounted")
VIRTUAL_WITH_DEPLOYMENT = replace(CLUSTER_KINDS["virtual"], programs="provided", names_nodes=True)


def cluster_kind(name: str) -> ClusterKind:
    """Return the kind of cluster with this name, or raise `ConfigError`."""
    if name not in CLUSTER_KINDS:
        raise ConfigError(f"unknown cluster {name!r}; known: {', '.join(CLUSTER_KINDS)}", setting="cluster")
    return CLUSTER_KINDS[name]
