"""The configuration of any subject: flags over the file, over a test's decorator, over defaults."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import config as configs
from splitbrain.harness.config import Config, ScenarioConfig, own_code
from splitbrain.harness.config.own_code import MAELSTROM
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.scenario.faults import LIMIT_S, check_kinds
from splitbrain.harness.sim.patches import install as patches

SCENARIO_WORKLOAD = "scenario"
SCENARIO_SEEDS = 20  # of a function without a decorator
FAULTS_OF_A_KIND = 5  # about, in a test on a cluster
#: The settings of `Config` that apply to a scenario.
_SHARED = ("faults", "require_effect", "seed", "store")
#: The settings that only a scenario has.
_OWN = ("arg", "search", "search_time_s", "late", "fault_plan")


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
    with patches.importing():
        function = own_code.load("scenario", test, "FUNCTION")
    if not callable(function):
        raise ConfigError(f"scenario {test}: that is a {type(function).__name__}; give a function")
    declaration = getattr(function, "declaration", None)
    if not isinstance(declaration, Declaration):
        return Declaration(function, SCENARIO_SEEDS, {})
    parameters = inspect.signature(function).parameters.values()
    if fixtures := [one.name for one in parameters if one.default is one.empty]:
        raise ConfigError(
            f"scenario {test}: it takes {', '.join(fixtures)} from pytest; run it with pytest, and repeat a seed with "
            "--splitbrain-seed N"
        )
    return declaration


def load(file: Path | None, options: Mapping[str, Any], *, beside: Path | None = None) -> Config:
    """Resolve the settings of a subject; options that are None are not set.

    Raises:
        ConfigError: a setting is wrong, does not apply, or names something that does not exist.
    """
    given = configs.overlay(
        configs.read_toml(file) if file is not None else {},
        {name: value for name, value in options.items() if value is not None},
    )
    test = given.pop("scenario", None)
    if test is None:
        from splitbrain.harness.run.execute import checked  # noqa: PLC0415 - slow to load

        return checked(configs.load(file, options, beside=beside))
    if not isinstance(test, str):
        raise ConfigError(f"scenario is {test!r}; give FILE.py:NAME or MODULE:NAME", setting="scenario")
    beside = file.parent if file is not None else beside
    located = own_code.absolute(test, beside)
    try:
        declared = load_test(located).settings
    except ConfigError as error:
        raise ConfigError(str(error).replace(located, test, 1), setting="scenario") from error
    return configure(located, configs.overlay(declared, given), beside)


def configure(test: str, settings: Mapping[str, Any], beside: Path | None = None) -> Config:
    """Return the configuration of a test: on a cluster if the settings name a system, else as a scenario.

    Raises:
        ConfigError: a setting is wrong or does not apply.
    """
    if "system" in settings:
        return _on_cluster(test, settings, beside)
    known = (*_SHARED, *_OWN, "time_limit_s")
    if unknown := next((name for name in settings if name not in known), None):
        raise ConfigError(
            f"{unknown} does not apply to a scenario, which starts its own nodes; remove it",
            setting=unknown,
        )
    shared = {name: settings[name] for name in _SHARED if name in settings}
    config = configs.load(None, {"faults": (), **shared, "system": test, "workload": SCENARIO_WORKLOAD})
    check_kinds(config.faults)
    own = {name: value for name, value in settings.items() if name not in _SHARED}
    try:
        scenario = msgspec.convert({"test": test, **own}, ScenarioConfig, strict=False)
    except msgspec.ValidationError as error:
        raise ConfigError(f"scenario {test}: {error}", setting=configs.setting_in(str(error))) from None
    return msgspec.structs.replace(config, scenario=scenario)


def _on_cluster(test: str, settings: Mapping[str, Any], beside: Path | None) -> Config:
    limit_s = settings.get("time_limit_s", LIMIT_S)
    defaults = {
        "cluster": "sim" if str(settings["system"]).startswith(MAELSTROM) else "local",
        "nodes": 3,
        "faults": (),
        "time_limit_s": limit_s,
        "fault_interval_s": limit_s / FAULTS_OF_A_KIND if isinstance(limit_s, int | float) else None,
    }
    config = configs.load(None, {**defaults, **settings}, beside=beside)
    return msgspec.structs.replace(config, scenario=ScenarioConfig(test, on_cluster=True))
