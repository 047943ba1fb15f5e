"""The part of resolving settings that imports the user's code: tests, adapters and workloads."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, cast

from splitbrain.harness import parts
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.flags import command_of
from splitbrain.harness.definition.config.resolve import FIXED_BY_TEST, Resolved, resolve

if TYPE_CHECKING:
    from splitbrain.harness.definition.plan import Plan


class AsyncTests(Protocol):
    """The module of the optional part that runs users' async tests."""

    def load_test(self, test: str) -> Any:
        """Import a test. The result has its decorator's `seeds` and `settings`."""

    def validate_scenario(self, config: Config) -> None: ...

    def plan_scenario(self, config: Config, seed: int) -> Plan: ...


def async_tests() -> AsyncTests:
    return cast("AsyncTests", parts.load("async tests"))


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
        decorator_of=lambda test: async_tests().load_test(test).settings,
        beside=beside,
    )
    return Resolved(validate_config(config), explicit)


def validate_config(config: Config) -> Config:
    """Check that everything that the configuration names exists; fill in the nodes of a Compose file."""
    if config.is_scenario:
        async_tests().validate_scenario(config)
        return config
    from splitbrain.harness.search.subjects import cluster_validation  # noqa: PLC0415 - slow to load

    return cluster_validation.validate_cluster_config(config)


def rerun_command(config: Config, seed: int, fault_plan: Path | None = None) -> str:
    """Return the command that repeats a seed, for a workload, a scenario or a test on a cluster.

    The command normally omits settings that have their usual default. The `pinned` ones are always spelled out, since a
    test's decorator or an application's own default would otherwise replace them.
    """
    pinned: tuple[str, ...] = ()
    if config.scenario is not None and config.scenario.on_cluster:
        pinned = (
            "system",
            "cluster",
            "nodes",
            *FIXED_BY_TEST,
            *async_tests().load_test(config.scenario.test).settings,
        )
    elif config.scenario is None:
        from splitbrain.harness.definition.plan.model import layout_of  # noqa: PLC0415 - slow to load

        pinned = ("rate_hz",) if layout_of(config).is_application else ()
    return command_of(config, seed, pinned=pinned, fault_plan=fault_plan)
