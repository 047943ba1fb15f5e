"""Checks that a workload, its system, its cluster and its faults exist and suit each other."""

from __future__ import annotations

from splitbrain.harness import clusters
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.cluster_kinds import cluster_kind
from splitbrain.harness.definition.plan.components import Components, resolve
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.plan.composition import kinds_in, parse
from splitbrain.nemesis.plan.faults import FaultError
from splitbrain.nemesis.plan.kinds import kind


def validate_cluster_config(config: Config) -> Config:
    """Validate a configuration, and return it with the names of its nodes if its cluster chooses them.

    Raises:
        ConfigError: a workload, option, cluster, system or bug is unknown, or settings contradict each other.
    """
    components = resolve(config)
    if config.with_log and components.model is None:
        raise ConfigError(
            f"--with-log needs a linearizability model, and the workload {config.workload} has none; "
            "remove --with-log"
        )
    cluster_kind(config.cluster)  # rejects an unknown name
    _reject_untriggered_faults(components)
    return clusters.with_nodes(config)


def _reject_untriggered_faults(components: Components) -> None:
    """Reject a reactive fault whose trigger is a fault that the run lacks: it would never be injected."""
    try:
        catalogue = plans.catalogue_of(components.config)
        requested_kinds = kinds_in(parse(text, catalogue) for text in components.config.faults)
        kinds = (*requested_kinds, *components.workload.faults)
        # For each kind, the prefix of the name of the kind that triggers it; None if it needs no other.
        triggers = {name: kind(name, catalogue).only_with for name in kinds}
    except FaultError as error:
        raise ConfigError(str(error)) from None
    for name, trigger in triggers.items():
        if trigger is not None and not any(present.startswith(trigger) for present in kinds):
            raise ConfigError(
                f"fault {name!r} is triggered by the fault {trigger!r}, which the run lacks; add --fault {trigger}"
            )
