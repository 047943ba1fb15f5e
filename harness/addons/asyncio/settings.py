"""Completes the settings of a user's async test, which the setting `scenario` names.

If the settings also name a system, it is a *test on a cluster*, which drives that system's nodes. Otherwise it is a
*scenario* proper, which starts its own nodes in the simulator.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.harness import parts
from splitbrain.harness.definition.config import availability
from splitbrain.harness.definition.config.model import Config, ScenarioConfig
from splitbrain.harness.definition.config.own_code import absolute
from splitbrain.harness.definition.config.paths import anchored
from splitbrain.harness.definition.config.resolve import Resolved, build, overlay, without_none
from splitbrain.harness.definition.config.spellings import canonical
from splitbrain.harness.definition.config.table import SCENARIO_SETTINGS
from splitbrain.harness.definition.config.validation import convert
from splitbrain.harness.errors import ConfigError

SCENARIO_WORKLOAD = "scenario"
CLUSTER_TEST_S = 20.0  # the default time limit of a test on a cluster
FAULTS_OF_A_KIND = 5  # the approximate number of faults of each kind in such a test
#: Other runs derive these settings from the system's failover time. A test on a cluster decides its own length, and its
#: faults must come before it ends, so there they count as explicit.
FIXED_BY_TEST = ("faults", "time_limit_s", "fault_interval_s")


def resolve_test(values: dict[str, Any], decorator_of: Callable[[str], Mapping[str, Any]]) -> Resolved:
    """Resolve the settings of an async test: on a cluster if they name a system, else as a scenario."""
    name = values.pop("scenario")
    if not isinstance(name, str):
        raise ConfigError(f"scenario is {name!r}; give FILE.py:NAME or MODULE:NAME", setting="scenario")
    test = absolute(name)
    # Put the settings of the test's decorator beneath the given ones. Its paths are relative to the test's file.
    folders = (Path(test.rpartition(":")[0]).parent, Path())
    try:
        declared = canonical(without_none(decorator_of(test)))
        values = overlay(anchored(declared, folders, (declared | values).get("cluster")), values)
    except ConfigError as error:  # in the message, name the test as the user wrote it
        raise ConfigError(str(error).replace(test, name, 1), setting="scenario") from error
    if "system" in values:
        config = build(_cluster_test_defaults(values) | values)
        config = replace(config, scenario=ScenarioConfig(test, on_cluster=True))
        return Resolved(config, tuple(sorted({"scenario", *values, *FIXED_BY_TEST})))
    # A scenario. Some of its settings belong in `ScenarioConfig`, and the test takes the place of the system.
    if unknown := next((name for name in values if name not in SCENARIO_SETTINGS), None):
        raise ConfigError(
            f"{unknown} does not apply to a scenario, which starts its own nodes; remove it", setting=unknown
        )
    explicit = tuple(sorted({"scenario", *values}))
    scenario_values = {name: values.pop(name) for name in ScenarioConfig.__struct_fields__ if name in values}
    scenario = convert({"test": test, **scenario_values}, ScenarioConfig)
    fixed = {"system": test, "workload": SCENARIO_WORKLOAD, "scenario": scenario}
    return Resolved(build({"faults": (), **values, **fixed}), explicit)


def _cluster_test_defaults(values: Mapping[str, Any]) -> dict[str, Any]:
    limit_s = convert({"time_limit_s": values.get("time_limit_s", CLUSTER_TEST_S)}, Config).time_limit_s
    return {
        "cluster": "sim" if parts.prefix_of(str(values["system"])) else availability.default_cluster(),
        "nodes": 3,
        "faults": (),
        "time_limit_s": limit_s,
        "fault_interval_s": limit_s / FAULTS_OF_A_KIND,
    }
