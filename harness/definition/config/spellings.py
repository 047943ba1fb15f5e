"""Normalize the names of settings, which a file may also spell like their flags.

>>> canonical({"rate": 50, "time-limit": "2m", "fault": "kill", "option": ["cas=false"]})
{'rate_hz': 50, 'time_limit_s': '2m', 'faults': ['kill'], 'workload_options': {'cas': False}}
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import date
from typing import Any

from splitbrain.harness.definition.config.credentials.masking import register_arguments
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.errors import ConfigError

#: The settings that are tables of options, each with the command or page that documents the options.
OPTION_LISTS = {"workload_options": "splitbrain workloads", "system_options": "docs/raft.md#options"}
#: The name of the setting for each accepted spelling: the name itself, and its flag with underscores.
_NAMES = {
    spelling: name
    for name, row in SETTINGS.items()
    for spelling in (name, row.flag.removeprefix("--").replace("-", "_"))
}


def name_of(key: str) -> str:
    """Return the name of the setting that a key stands for, or the key itself if there is none."""
    return _NAMES.get(key.replace("-", "_"), key)


def canonical(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings by their names in `Config`; raise `ConfigError` if two keys mean the same one."""
    key_by_name: dict[str, str] = {}  # for each setting's name, the key under which it was given
    for key in values:
        if (earlier_key := key_by_name.setdefault(name_of(key), key)) != key:
            raise ConfigError(
                f"{earlier_key} and {key} are the same setting; remove one", setting=name_of(key)
            )
    # TOML parses an unquoted date as an object.
    if "date" in key_by_name and isinstance(values[key_by_name["date"]], date):
        values = {**values, key_by_name["date"]: values[key_by_name["date"]].isoformat()}
    # A setting that is spelled like its flag also takes its value in the flag's form.
    return {
        name: values[key] if key == name else _from_flag_value(name, values[key])
        for name, key in key_by_name.items()
    }


def _from_flag_value(name: str, value: Any) -> Any:
    """Convert one argument of a repeatable flag, or a list of them, to the value of its setting."""
    if SETTINGS[name].type in (tuple, dict) and isinstance(value, str):
        value = [value]
    if name in OPTION_LISTS and isinstance(value, list) and all(isinstance(word, str) for word in value):
        return option_table(name, value)
    return value


def option_table(name: str, words: Sequence[str]) -> dict[str, Any]:
    """Parse the NAME=VALUE arguments of one of `OPTION_LISTS`, or raise `ConfigError`."""
    from splitbrain.checkers.check import setting  # noqa: PLC0415 - slow to load

    try:
        return dict(map(setting, words))
    except ValueError as error:
        register_arguments(words)  # so that any secret in them is masked in the error message
        raise ConfigError(
            f"{SETTINGS[name].flag} {error}; see `{OPTION_LISTS[name]}`", setting=name
        ) from None
