"""The `harness.clusters.registry.Provider` that `--cluster sim` has for Maelstrom nodes."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from splitbrain.harness.addons.maelstrom.cluster import MaelstromCluster, tracer_of
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.sim import provider as simulator
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.config.credentials.references import resolve
from splitbrain.harness.definition.config.credentials.settings import map_arguments
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.abilities import CLOCK
from splitbrain.nemesis.linux.backend import needs
from splitbrain.nemesis.plan.schedule import kind_of

ABILITIES = (
    "blocked", "delay_ms", "jitter_ms", "loss", "duplicate", "reorder", "corrupt", "distribution",
    "delay_correlation", "loss_correlation", "rate_kbit", "reset", "kill", "pause", *CLOCK,
)  # fmt: skip


def abilities_for(_plan: Plan) -> Collection[str]:
    return ABILITIES


def check(plan: Plan, system: Driver) -> None:
    """Also reject clock faults for nodes that run on real time."""
    simulator.check(plan, system)
    # The tracer puts the nodes on virtual time; a string says why there is none.
    tracer_or_reason = tracer_of(plan.config)
    if not isinstance(tracer_or_reason, str):
        return
    for event in plan.faults:
        if any(need in CLOCK for need in needs(event.fault, plan.nodes)):
            raise ConfigError(
                f"fault {kind_of(event)!r} needs nodes on virtual time, but {tracer_or_reason}; remove the fault"
            )


def create(plan: Plan, system: Driver, run_dir: Path | None) -> Cluster:
    shell.register_visible_secrets()
    simulator.check(plan, system)
    # `resolve` replaces the references to credentials in the command by their values.
    return MaelstromCluster(plan, map_arguments(system.command, resolve), run_dir)
