"""The `harness.clusters.registry.Provider` of `--cluster sim`: validates a plan and creates its simulated cluster.

There are three simulators:

    Maelstrom       for a system that is given as a `command`: programs that exchange JSON on their standard streams
    full-stack      with `--depth whole`: the nodes' real programs, on simulated sockets and files
    message-level   otherwise: nodes exchange Python values
"""

# ruff: noqa: PLC0415 - a run loads only the simulator that it uses

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.sim.messages import SimCluster
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.references import resolve
from splitbrain.harness.definition.config.credentials.settings import map_arguments
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.abilities import CLOCK
from splitbrain.nemesis.linux.backend import needs
from splitbrain.nemesis.plan.schedule import kind_of


def abilities_for(plan: Plan) -> Collection[str]:
    """Return the cluster's abilities: the names of the basic faults that it can inject into the nodes of this plan."""
    if by_name(plan.config.system).command:
        return (*abilities.MAELSTROM, *CLOCK)
    return abilities.WHOLE if plan.config.depth == "whole" else abilities.SIM


def check(plan: Plan) -> None:
    """Raise `ConfigError` for a plan that cannot be simulated here."""
    _reject_balancer(plan)
    if by_name(plan.config.system).command:
        _check_clock_faults(plan)


def examine(config: Config) -> Examination:
    """Report that the simulator is available: it works on any machine."""
    del config
    return Examination(None, abilities.SIM, {})


def create(plan: Plan, system: Driver, run_dir: Path | None) -> Cluster:
    """Create the cluster of one run: for Maelstrom nodes, full-stack or message-level."""
    _reject_balancer(plan)
    if system.simulation is None:
        from splitbrain.harness.addons.maelstrom.cluster import MaelstromCluster

        # `resolve` replaces the references to credentials in the command by their values.
        return MaelstromCluster(plan, map_arguments(system.command, resolve), run_dir)
    if plan.config.depth == "whole":
        from splitbrain.harness.addons.asyncio.whole_cluster import WholeCluster

        return WholeCluster(plan, system.simulation, run_dir)
    return SimCluster(plan, system.simulation)


def _reject_balancer(plan: Plan) -> None:
    if plan.config.via == "lb":
        raise ConfigError("cluster 'sim' has no load balancer; give --via nodes or --via leader")


def _check_clock_faults(plan: Plan) -> None:
    """Reject clock faults for Maelstrom nodes that run on real time."""
    from splitbrain.harness.addons.maelstrom.cluster import tracer_of

    # The tracer puts the nodes on virtual time; a string says why there is none.
    tracer_or_reason = tracer_of(plan)
    if not isinstance(tracer_or_reason, str):
        return
    for event in plan.faults:
        if any(need in CLOCK for need in needs(event.fault, plan.nodes)):
            raise ConfigError(
                f"fault {kind_of(event)!r} needs nodes on virtual time, but {tracer_or_reason}; remove the fault"
            )
