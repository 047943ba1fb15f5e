"""The `harness.clusters.registry.Provider` of `--cluster sim`: validates a plan and creates its simulated cluster.

Nodes exchange Python values, unless `--depth whole` runs their real programs on simulated sockets and files.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import cast

from splitbrain.harness import parts
from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.sim.messages import SimCluster
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError


def abilities_for(plan: Plan) -> Collection[str]:
    """Return the cluster's abilities: the names of the basic faults that it can inject into the nodes of this plan."""
    return abilities.WHOLE if plan.config.depth == "whole" else abilities.SIM


def check(plan: Plan, _system: Driver) -> None:
    """Raise `ConfigError` for a plan that cannot be simulated here."""
    if plan.config.via == "lb":
        raise ConfigError("cluster 'sim' has no load balancer; give --via nodes or --via leader")


def examine(config: Config) -> Examination:
    """Report that the simulator is available: it works on any machine."""
    del config
    return Examination(None, abilities.SIM, {})


def create(plan: Plan, system: Driver, run_dir: Path | None) -> Cluster:
    """Create the cluster of one run."""
    check(plan, system)
    assert system.simulation is not None, "the registry has checked the driver"
    if plan.config.depth == "whole":
        return cast("Cluster", parts.load("depth whole").WholeCluster(plan, system.simulation, run_dir))
    return SimCluster(plan, system.simulation)
