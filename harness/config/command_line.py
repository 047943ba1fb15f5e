"""The command that repeats a seed without any stored file."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.text import shell_command
from splitbrain.harness.config import Config, changed_settings
from splitbrain.harness.config.credentials.settings import concealed
from splitbrain.harness.config.paths import from_here, map_paths
from splitbrain.harness.config.requirements import requires_failover

#: Settings whose flag is not their name without its unit.
_FLAGS = {
    "workload_options": "option", "system_options": "system-option", "checkers": "checker", "faults": "fault",
    "hosts": "node", "compose_file": "file",
}  # fmt: skip
#: Settings that are paths, beside those of `map_paths`.
_PATHS = ("fault_plan", "ssh_key", "ssh_known_hosts")
_UNITS = ("_hz", "_ms", "_mb", "_s")


def command_of(config: Config, seed: int) -> str:
    """Return the command line that draws and runs this seed of a configuration.

    >>> command_of(Config(nodes=3, faults=("kill",), require_effect=False, workload_options={"cas": False}), 8)
    'splitbrain run --seed 8 --option cas=false --nodes 3 --fault kill --no-require-effect'
    """
    config = map_paths(concealed(config), from_here)  # so that the command works in another checkout
    scenario = config.scenario
    if scenario is None:
        words = ["run"]
        settings = {
            name: value for name, value in changed_settings(config).items() if name not in ("seed", "store")
        }
        # A single run with the default faults decides these two settings by itself.
        if settings.get("require_effect") is False and "faults" not in settings:
            del settings["require_effect"]
            undecided = replace(config, require_effect=None, require_failover=None)
            if config.require_failover and requires_failover(undecided):
                del settings["require_failover"]
    else:
        words = ["sim", "run", scenario.test]
        settings = {
            "faults": config.faults,
            "require_effect": config.require_effect if config.faults else None,
        }
        settings |= {name: getattr(scenario, name) for name in ("time_limit_s", "arg", "fault_plan")}
        settings |= (
            {"late": ",".join(map(str, scenario.late))} if scenario.late else {"search": scenario.search}
        )
    flags = (word for name, value in settings.items() for word in _words(name, value))
    return shell_command("splitbrain", *words, "--seed", str(seed), *flags)


def _words(name: str, value: Any) -> Iterator[str]:
    unit = next((unit for unit in _UNITS if name.endswith(unit)), "")
    flag = _FLAGS.get(name, name.removesuffix(unit).replace("_", "-"))
    if isinstance(value, bool):
        yield f"--{flag}" if value else f"--no-{flag}"
        return
    if name in _PATHS and value is not None:
        value = str(from_here(value))
    if isinstance(value, dict):
        value = tuple(f"{key}={json.dumps(item)}" for key, item in value.items())
    if name == "faults":
        value = value or ("none",)
    for item in value if isinstance(value, tuple) else [value] * (value is not None):
        text = item if isinstance(item, str) else repr(item).removesuffix(".0")
        yield from [f"--{flag}={text}"] if text.startswith("-") else [f"--{flag}", text]
