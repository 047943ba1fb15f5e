"""The `Setup` of a scenario, and of an async test that drives a cluster. Each imports its subject on demand."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from splitbrain.harness.addons.asyncio.declaration import load_test
from splitbrain.harness.addons.asyncio.scenario.faults import check_kinds
from splitbrain.harness.addons.asyncio.settings import FIXED_BY_TEST
from splitbrain.harness.definition.config import flags
from splitbrain.harness.definition.config.model import Config, ScenarioConfig
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.search.subjects.settings import Setup

if TYPE_CHECKING:
    from splitbrain.harness.definition.plan import Plan
    from splitbrain.harness.search.subjects.base import Subject


def setup_of(config: Config) -> Setup:
    assert config.scenario is not None, "any other subject is a workload"
    setup_class = _ScenarioSetup if config.is_scenario else _ClusterTestSetup
    return setup_class(config, config.scenario)


class _TestSetup(Setup):
    def __init__(self, config: Config, test: ScenarioConfig) -> None:
        super().__init__(config)
        self._test = test

    def seed_count(self) -> int:
        return load_test(self._test.test).seeds


class _ClusterTestSetup(_TestSetup):
    def rerun_command(self, seed: int, fault_plan: Path | None = None, /) -> str:
        """Spell out every setting that the test's decorator or its own defaults would otherwise replace."""
        pinned = ("system", "cluster", "nodes", *FIXED_BY_TEST, *load_test(self._test.test).settings)
        return flags.command_of(self.config, seed, pinned=pinned, fault_plan=fault_plan)

    def subject(self) -> Subject:
        from splitbrain.harness.addons.asyncio.cluster_test import ClusterTestSubject  # noqa: PLC0415

        return ClusterTestSubject(load_test(self._test.test).function)


class _ScenarioSetup(_TestSetup):
    """A scenario reads its fault plan itself, once its nodes are known. So that file is among its settings."""

    def validate(self) -> Config:
        check_kinds(self.config.faults)
        return self.config

    def for_fault_plan(self, file: Path) -> Config:
        return replace(self.config, scenario=replace(self._test, fault_plan=str(file.absolute())))

    def plan(self, seed: int, _fault_plan: Path | None, /) -> Plan:
        from splitbrain.harness.addons.asyncio.scenario_store import plan_of  # noqa: PLC0415 - a pass needs no plan

        return plan_of(self.config, seed)

    def rerun_command(self, seed: int, _fault_plan: Path | None = None, /) -> str:
        config = flags.printable(self.config)
        assert config.scenario is not None, "only its paths and secrets have changed"
        return flags.command_with(
            ["sim", "run", config.scenario.test], seed, _flag_values(config, config.scenario)
        )

    def subject(self) -> Subject:
        from splitbrain.harness.addons.asyncio.subject import ScenarioSubject  # noqa: PLC0415

        return ScenarioSubject(load_test(self._test.test).function)


def _flag_values(config: Config, scenario: ScenarioConfig) -> dict[str, Any]:
    """Return the settings that a `sim run` command must spell out; those that are None are omitted."""
    names = ["time_limit_s", "arg", "fault_plan"]
    if scenario.late:
        names.append("late")
    elif scenario.search is not None:
        names += ["search", "search_time_s"]
    has_faults = config.faults or scenario.fault_plan
    return {
        "faults": config.faults,
        # Without faults, False needs no flag.
        "require_effect": config.require_effect if has_faults else (config.require_effect or None),
        "strict": config.strict or None,
        "fields": config.fields,
        "crash_model": config.crash_model if config.crash_model != SETTINGS["crash_model"].default else None,
        **{name: getattr(scenario, name) for name in names},
    }
