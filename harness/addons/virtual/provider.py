"""Checks, examines and creates `--cluster virtual`; a `harness.clusters.registry.Provider`.

This cluster runs unmodified servers on the simulator's network and clock. That needs the *tracer*, a ptrace program
(`nemesis.linux.tracer`) which works only on Linux, so the modules that use it are imported late.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from splitbrain.harness.addons.tracing import find_tracer
from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.registry import provider_of
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError


def abilities_for(plan: Plan) -> Collection[str]:
    """Return what this kind of cluster can inject."""
    del plan
    return abilities.VIRTUAL


def with_nodes(config: Config) -> Config:
    """Return the configuration with the name of each node of its Compose file."""
    return provider_of("compose").with_nodes(config)


def check(plan: Plan, system: Driver) -> None:
    """Raise `ConfigError` or `SetupError` if this machine cannot perform the plan; unpack its images."""
    if plan.config.via == "lb":
        raise ConfigError("cluster 'virtual' has no load balancer; give --via nodes or --via leader")
    require_tracer()
    if plan.config.has_containers:
        from splitbrain.harness.addons.virtual import containers  # noqa: PLC0415 - loads only on Linux

        containers.check(plan, system, require_tracer())


def examine(config: Config) -> Examination:
    """Return the faults of this kind of cluster, or raise `SetupError` if it cannot run here."""
    del config
    require_tracer()
    return Examination(None, abilities.VIRTUAL, {})


def create(plan: Plan, system: Driver, run_dir: Path | None) -> Cluster:
    """Create the cluster of one run."""
    from splitbrain.harness.addons.virtual.cluster import VirtualCluster  # noqa: PLC0415 - loads only on Linux
    from splitbrain.harness.addons.virtual.machines import VirtualMachines  # noqa: PLC0415

    assert system.service is not None, "the registry has checked the driver"
    assert run_dir is not None, "real nodes need a directory"
    if plan.config.has_containers:
        from splitbrain.harness.addons.virtual import containers  # noqa: PLC0415

        return containers.create(plan, system, run_dir, require_tracer())
    return VirtualCluster(
        VirtualMachines(plan, system.service, run_dir, require_tracer()), system.code_files(plan.nodes)
    )


def require_tracer() -> Path:
    """Return the path of the tracer, or raise `SetupError` if a trial run of it fails on this machine."""
    # `--host` takes a name, an address, the duration of a sync in nanoseconds, and the last process ID.
    tracer = find_tracer("--host", "probe", "10.0.0.1", "0", "1")
    if isinstance(tracer, str):  # not a path, but the reason for the failure
        raise SetupError(
            f"cluster 'virtual': {tracer}; it needs x86-64 Linux 5.6, ptrace and user namespaces (see "
            "docs/virtual.md), or use --cluster docker"
        )
    return tracer
