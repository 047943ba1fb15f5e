"""The kinds of cluster and their capabilities. All other code asks for a capability, and never tests a name.

A new kind is an entry in `CLUSTER_KINDS` and the folder `harness/addons/NAME`, whose module `provider` is imported
only when that kind is chosen. The table is in this package because validating a configuration and generating a plan
need the capabilities, and must not import any cluster.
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
        programs: where the server's executables come from. `machine`: they are installed on this machine. `copied`:
            they are copied into containers from this machine, or built into an image. `remote`: they are installed on
            remote hosts. `provided`: the nodes bring their own, as simulated nodes and Compose services do.
        parent: the folder of `harness/` in which its own folder is.
        is_simulated: the nodes are part of the simulator, so faults and operations happen exactly as planned.
        is_deterministic: the seed determines the whole run.
        is_traced: real servers run on virtual time, with their system calls intercepted. The seed nearly always
            determines the run; a failure is run a second time to confirm that it repeats.
        is_parallel: concurrent runs do not disturb each other.
        may_share: on real time, concurrent runs may each have their own nodes.
        names_nodes: the nodes take their names from `Config.hosts`, instead of n1, n2 and so on.
        needs_hosts: `Config.hosts` is required even to inspect the cluster.
        is_external: the nodes were not started for the run, and hold other data. The harness has no control over them.
        can_leave_running: the nodes can outlive the command.
    """

    name: str
    settings: tuple[str, ...] = ()
    programs: Literal["machine", "copied", "remote", "provided"] = "provided"
    parent: Literal["clusters", "addons"] = "addons"
    is_simulated: bool = False
    is_deterministic: bool = False
    is_traced: bool = False
    is_parallel: bool = False
    may_share: bool = False
    names_nodes: bool = False
    needs_hosts: bool = False
    is_external: bool = False
    can_leave_running: bool = False

    @property
    def has_virtual_time(self) -> bool:
        """Whether the clock of a run is the simulator's."""
        return self.is_simulated or self.is_traced


_PROGRAM_SETTINGS = ("binaries", "upgrade_to", "disk_backend", "bare_majorities")
_RESOURCE_SETTINGS = ("node_cpus", "node_memory_mb")

CLUSTER_KINDS = {
    kind.name: kind
    for kind in (
        ClusterKind(
            "sim",
            ("depth", "stop_when_broken"),
            parent="clusters",
            is_simulated=True,
            is_deterministic=True,
            is_parallel=True,
        ),
        ClusterKind(
            "local",
            (*_PROGRAM_SETTINGS, *_RESOURCE_SETTINGS),
            programs="machine",
            parent="clusters",
            may_share=True,
        ),
        ClusterKind(
            "docker",
            (*_PROGRAM_SETTINGS, *_RESOURCE_SETTINGS, "image"),
            programs="copied",
            parent="clusters",
            can_leave_running=True,
            may_share=True,
        ),
        ClusterKind("ssh", (*_PROGRAM_SETTINGS, "hosts"), programs="remote", needs_hosts=True),
        ClusterKind(
            "compose",
            ("hosts", "compose_file", "bare_majorities"),
            names_nodes=True,
            can_leave_running=True,
            may_share=True,
        ),
        ClusterKind(
            "virtual",
            (
                "binaries",
                "upgrade_to",
                "date",
                "cpu_model",
                "image",
                "compose_file",
                "hosts",
                "bare_majorities",
            ),
            programs="machine",
            is_traced=True,
            is_parallel=True,
        ),
        ClusterKind("external", ("hosts",), needs_hosts=True, is_external=True),
    )
}


#: The virtual cluster takes its servers from this machine, unless it is given an image or a Compose file.
VIRTUAL_WITH_IMAGE = replace(CLUSTER_KINDS["virtual"], programs="copied")
VIRTUAL_WITH_DEPLOYMENT = replace(CLUSTER_KINDS["virtual"], programs="provided", names_nodes=True)


def cluster_kind(name: str) -> ClusterKind:
    """Return the kind of cluster with this name, or raise `ConfigError`."""
    if name not in CLUSTER_KINDS:
        raise ConfigError(f"unknown cluster {name!r}; known: {', '.join(CLUSTER_KINDS)}", setting="cluster")
    return CLUSTER_KINDS[name]
