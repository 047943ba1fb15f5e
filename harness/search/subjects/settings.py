"""The part of resolving settings that imports the user's code: tests, adapters and workloads."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from splitbrain.harness.definition.config import Config, own_code
from splitbrain.harness.definition.config.flags import command_of
from splitbrain.harness.definition.config.resolve import FIXED_BY_TEST, Resolved, resolve
from splitbrain.harness.errors import ConfigError

SCENARIO_SEEDS = 20  # the default number of seeds for a function without a decorator


@dataclass(frozen=True, slots=True)
class Declaration:
    """A test function with the arguments of its `splitbrain.simulate`.

    Attributes:
        seeds: how many to run by default.
        settings: the other arguments, by their names in a configuration file.
    """

    function: Callable[..., Any]
    seeds: int
    settings: Mapping[str, Any]


@functools.cache
def load_test(test: str) -> Declaration:
    """Import the scenario or decorated test `FILE.py:NAME` or `MODULE:NAME`.

    Raises:
        ConfigError: it does not exist, or needs pytest.
    """
    from splitbrain.harness.addons.asyncio.sim.patches import install as patches  # noqa: PLC0415 - only for a test

    with patches.importing():
        function = own_code.load("scenario", test, "FUNCTION")
    if not callable(function):
        raise ConfigError(f"scenario {test}: that is a {type(function).__name__}; give a function")
    declaration = getattr(function, "declaration", None)
    if not isinstance(declaration, Declaration):
        return Declaration(function, SCENARIO_SEEDS, {})
    parameters = inspect.signature(function).parameters.values()
    if fixtures := [parameter.name for parameter in parameters if parameter.default is parameter.empty]:
        raise ConfigError(
            f"scenario {test}: it takes {', '.join(fixtures)} from pytest; run it with pytest, and repeat a seed with "
            "--splitbrain-seed N"
        )
    return declaration


def load(
    file: Path | None,
    options: Mapping[str, Any],
    *,
    defaults: Mapping[str, Any] | None = None,
    beside: Path | None = None,
) -> Resolved:
    """Resolve settings as `harness.definition.config.resolve` does, and check that everything that they name exists."""
    config, explicit = resolve(
        file, options, defaults=defaults, decorator_of=lambda test: load_test(test).settings, beside=beside
    )
    return Resolved(validate_config(config), explicit)


def configure(test: str, settings: Mapping[str, Any]) -> Resolved:
    """Resolve the settings of a test's decorator, without importing the test."""
    config, explicit = resolve(None, {"scenario": test}, decorator_of=lambda _test: settings)
    return Resolved(validate_config(config), explicit)


def validate_config(config: Config) -> Config:
    """Check that everything that the configuration names exists; fill in the nodes of a Compose file."""
    if config.is_scenario:
        from splitbrain.harness.addons.asyncio.scenario.faults import check_kinds  # noqa: PLC0415 - only for a scenario

        check_kinds(config.faults)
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
        pinned = ("system", "cluster", "nodes", *FIXED_BY_TEST, *load_test(config.scenario.test).settings)
    elif config.scenario is None:
        from splitbrain.harness.definition.plan.model import layout_of  # noqa: PLC0415 - slow to load

        pinned = ("rate_hz",) if layout_of(config).is_application else ()
    return command_of(config, seed, pinned=pinned, fault_plan=fault_plan)
