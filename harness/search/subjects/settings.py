"""The part of resolving settings that imports the user's code: tests, adapters and workloads.

Clusters and plans are imported on demand, since not every kind of subject needs them.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from msgspec.structs import replace

from splitbrain.harness import parts
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.flags import command_of
from splitbrain.harness.definition.config.resolve import Resolved, resolve

if TYPE_CHECKING:
    from splitbrain.harness.definition.plan import Plan


SWEEP_SEEDS = 100


class Setup:
    """The steps before a run, as they are for a workload. An optional part overrides them for its kind of subject."""

    def __init__(self, config: Config) -> None:
        self.config = config

    def validate(self) -> Config:
        """Check that everything that the configuration names exists; fill in the nodes of a Compose file."""
        from splitbrain.harness.search.subjects import cluster_validation  # noqa: PLC0415 - see the module

        return cluster_validation.validate_cluster_config(self.config)

    def seed_count(self) -> int:
        """Return how many seeds a sweep runs by default."""
        return SWEEP_SEEDS

    def for_fault_plan(self, file: Path) -> Config:
        """Return the settings of runs whose faults come from a file."""
        del file
        return replace(self.config, faults=())

    def plan(self, seed: int, fault_plan: Path | None, /) -> Plan:
        """Draw the plan of a seed."""
        from splitbrain.harness.definition import plan as plans  # noqa: PLC0415 - see the module

        plan = plans.draw(self.config, seed)
        return plan if fault_plan is None else plans.with_faults(plan, fault_plan)

    def rerun_command(self, seed: int, fault_plan: Path | None = None, /) -> str:
        """Return the command that repeats a seed. An application has its own default rate, so that is spelled out."""
        from splitbrain.harness.definition.plan.model import layout_of  # noqa: PLC0415 - see the module

        pinned = ("rate_hz",) if layout_of(self.config).is_application else ()
        return command_of(self.config, seed, pinned=pinned, fault_plan=fault_plan)


def setup_of(config: Config) -> Setup:
    if config.subject_kind.has_workload:
        return Setup(config)
    return cast("Setup", parts.load("setup of async tests").setup_of(config))


def load(
    file: Path | None,
    options: Mapping[str, Any],
    *,
    defaults: Mapping[str, Any] | None = None,
    beside: Path | None = None,
) -> Resolved:
    """Resolve settings as `harness.definition.config.resolve` does, and check that everything that they name exists."""
    config, explicit = resolve(
        file,
        options,
        defaults=defaults,
        decorator_of=lambda test: parts.load("setup of async tests").load_test(test).settings,
        beside=beside,
    )
    return Resolved(setup_of(config).validate(), explicit)


def rerun_command(config: Config, seed: int, fault_plan: Path | None = None) -> str:
    """Return the command that repeats a seed of any subject."""
    return setup_of(config).rerun_command(seed, fault_plan)
