"""Clusters: where the system under test runs. `make_cluster` makes one from a plan."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from pathlib import Path

from splitbrain.harness.clusters import abilities, compose, docker, local, ssh, suitable
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.compose import ComposeCluster
from splitbrain.harness.clusters.docker import DockerCluster
from splitbrain.harness.clusters.local import LocalCluster
from splitbrain.harness.clusters.maelstrom.cluster import MaelstromCluster, tracer_of
from splitbrain.harness.clusters.real import fuse_disks, watcher
from splitbrain.harness.clusters.sim import SimCluster
from splitbrain.harness.clusters.sim.whole import WholeCluster
from splitbrain.harness.clusters.ssh import SshCluster
from splitbrain.harness.config.credentials.references import resolve
from splitbrain.harness.config.credentials.settings import map_arguments, require_variables
from splitbrain.harness.errors import ConfigError, InternalError
from splitbrain.harness.plan import Plan
from splitbrain.harness.process.platforms import require_unix
from splitbrain.harness.systems.base import Driver, RandomCommandDriver, Service, SimDriver
from splitbrain.harness.systems.external import ExternalDriver
from splitbrain.harness.systems.maelstrom import MaelstromDriver
from splitbrain.harness.systems.tuning import system_of
from splitbrain.nemesis.abilities import CLOCK, NETWORK, OF_ADAPTERS
from splitbrain.nemesis.linux.backend import needs
from splitbrain.nemesis.plan.schedule import kind_of

CLUSTERS = ("sim", "local", "docker", "ssh", "compose")


def require(kind: str) -> None:
    """Refuse a kind of cluster that there is not.

    Raises:
        ConfigError: names the kinds that there are.
    """
    if kind not in CLUSTERS:
        raise ConfigError(f"unknown cluster {kind!r}; known: {', '.join(CLUSTERS)}")


def check(plan: Plan) -> None:
    """Refuse a plan that cannot be performed here, before anything of the run exists.

    Raises:
        ConfigError: no such cluster, or a fault that it cannot do.
        SetupError: the machine lacks something.
    """
    require(plan.config.cluster)
    if plan.config.cluster != "sim" or plan.config.depth == "whole":
        require_unix("--depth whole" if plan.config.cluster == "sim" else f"cluster {plan.config.cluster!r}")
    require_variables(plan.config)
    system = system_of(plan.config)
    _check_driver(plan, system)
    if isinstance(system, ExternalDriver):
        suitable.check(plan, system)
    _check_kind(plan, system)
    fuse_disks.check(plan)
    if plan.config.cluster != "sim":
        watcher.start()
    if plan.config.cluster == "sim":
        _refuse_balancer(plan)
    elif plan.config.cluster == "local":
        local.check(plan)
    elif plan.config.cluster == "docker":
        docker.check(plan)
    elif plan.config.cluster == "ssh":
        ssh.check(plan)
    elif plan.config.cluster == "compose":
        compose.check(plan)


def _check_driver(plan: Plan, system: Driver) -> None:
    """Reject a kind of cluster for which the driver lacks the part."""
    kind = plan.config.cluster
    if kind == "sim" and not isinstance(system, MaelstromDriver | SimDriver):
        raise ConfigError(
            f"the system {system.name} needs real nodes, and cannot run in the simulator (cluster 'sim'); "
            "add --cluster local, docker or ssh"
        )
    if plan.config.random_commands and not isinstance(system, RandomCommandDriver):
        raise ConfigError(
            f"random_commands is set, but the system {system.name} has no model for them; remove it"
        )
    if kind != "sim" and system.service is None:
        raise ConfigError(
            f"the system {system.name} runs only on the simulated network, not on cluster {kind!r}; give --cluster sim"
        )


def _check_kind(plan: Plan, system: Driver) -> None:
    """What no cluster of this kind can do is refused before anything is built or connected to."""
    kind, is_whole = plan.config.cluster, plan.config.depth == "whole"
    can: Container[str] = abilities.WHOLE if is_whole else abilities.OF_CLUSTER[kind]
    if isinstance(system, MaelstromDriver):
        can = (*abilities.MAELSTROM, *CLOCK)
        _check_clock_faults(plan)
    for event in plan.faults:
        for need in needs(event.fault, plan.nodes):
            if need in OF_ADAPTERS and not isinstance(system, ExternalDriver):
                raise ConfigError(
                    f"fault {kind_of(event)!r} needs a system with an adapter, and {system.name} has none; remove "
                    "the fault, or give --system"
                )
            if need not in can and (need not in NETWORK or kind == "sim"):
                where = f"cluster {kind!r}" + (" at depth 'whole'" if is_whole else "")
                raise ConfigError(
                    f"fault {kind_of(event)!r} needs the capability {need!r}, which {where} does not support; "
                    "remove the fault or use another cluster"
                )


def _refuse_balancer(plan: Plan) -> None:
    if plan.config.via == "lb":
        raise ConfigError("cluster 'sim' has no load balancer; give --via nodes or --via leader")


def make_cluster(plan: Plan, system: Driver, run_dir: Path | None = None) -> Cluster:
    """A cluster for the plan, not opened yet.

    What real nodes leave behind goes to the run's directory; only the simulator does without one.
    """
    require(plan.config.cluster)
    _check_driver(plan, system)
    if plan.config.cluster == "sim":
        _refuse_balancer(plan)
        if isinstance(system, MaelstromDriver):
            return MaelstromCluster(plan, map_arguments(system.command, resolve), run_dir)
        assert isinstance(system, SimDriver), "checked above"
        whole = plan.config.depth == "whole"
        return WholeCluster(plan, system, run_dir) if whole else SimCluster(plan, system)
    if run_dir is None:
        raise InternalError(f"a {plan.config.cluster} cluster without a directory")
    assert system.service is not None, "checked above"
    real: Mapping[str, Callable[[Plan, Service, Path], Cluster]] = {
        "local": LocalCluster, "docker": DockerCluster, "ssh": SshCluster, "compose": ComposeCluster,
    }  # fmt: skip
    return real[plan.config.cluster](plan, system.service, run_dir)


def _check_clock_faults(plan: Plan) -> None:
    """Reject clock faults for Maelstrom nodes that run on real time."""
    if not isinstance(reason := tracer_of(plan), str):
        return
    for event in plan.faults:
        if any(need in CLOCK for need in needs(event.fault, plan.nodes)):
            raise ConfigError(
                f"fault {kind_of(event)!r} needs nodes on virtual time, but {reason}; remove the fault"
            )
