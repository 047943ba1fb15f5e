"""Conceal and look up the secrets of a whole configuration.

To *conceal* a secret is to replace it with a *reference* such as `env:NAME`, and to *look up* a reference is to find
its value; see `references`. Secrets can occur in system and workload options, a scenario's argument, and the command
line of a node, which the setting `system` may hold.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.config.credentials.detection import is_secret
from splitbrain.harness.definition.config.credentials.references import (
    conceal,
    is_reference,
    look_up,
    variable_of,
)
from splitbrain.harness.definition.config.model import Config, subject_values, with_subject_values
from splitbrain.harness.definition.config.own_code import map_command
from splitbrain.harness.process.command_cache import once_per_command

_TABLES = ("system_options", "workload_options")  # the fields of `Config` that are dicts of options


def concealed(config: Config) -> Config:
    """Return the configuration as it may be stored or printed, with a reference in place of each literal secret."""
    return _map_settings(config, conceal)


def concealed_system(system: str) -> str:
    """Return the name of a system with references in place of the secrets in a node's command line."""
    return _map_system(system, conceal)


def require_variables(config: Config) -> None:
    """Raise `ConfigError` for a reference that has no value on this machine."""
    _map_settings(config, look_up)


def give_named_variables(config: Config) -> None:
    """Let the environment have those of the shell's secrets that this test names, and no others."""
    if not shell.secrets():
        return
    if config.scenario is not None:  # the user's own program, which has the user's environment
        shell.give_all()
        return
    names = {*config.pass_env}
    for file in config.compose_files:
        names |= _words_in(file)

    def note_variable(_name: str, value: Any) -> Any:
        if variable := variable_of(value):
            names.add(variable)
        return value

    _map_settings(config, note_variable)
    shell.give(names)


@once_per_command
def _words_in(file: Path) -> frozenset[str]:
    try:
        return frozenset(re.findall(r"\w+", file.read_text(encoding="utf-8", errors="replace")))
    except OSError:  # the cluster reports that
        return frozenset()


def with_secrets_of(config: Config, source: Config) -> Config:
    """Return the configuration with its secrets taken from `source`.

    The references in a stored configuration may point to values that only the machine that stored it has.
    """
    tables = {table: getattr(config, table) | _secrets_in(getattr(source, table)) for table in _TABLES}
    if source_values := subject_values(source):
        config = with_subject_values(config, arg=source_values["arg"])
    return replace(config, **tables)


def map_arguments(command: Sequence[str], change: Callable[[str, str], str]) -> list[str]:
    """Change each argument of a command line. `change` gets the name of its flag, or else `argN`, and its value.

    >>> map_arguments(["node", "x", "--user=app", "--token", "t"], "<{}:{}>".format)
    ['node', '<arg1:x>', '--user=<user:app>', '--token', '<token:t>']
    """
    words = list(command[:1])
    for number, word in enumerate(command[1:], 1):
        flag, equals_sign, value = word.partition("=")
        previous_word = command[number - 1]
        if word.startswith("-"):
            words.append(f"{flag}={change(flag.lstrip('-'), value)}" if equals_sign else word)
        else:
            has_flag = previous_word.startswith("-") and "=" not in previous_word
            words.append(change(previous_word.lstrip("-") if has_flag else f"arg{number}", word))
    return words


def _map_settings(config: Config, change: Callable[[str, Any], Any]) -> Config:
    tables = {
        table: {name: change(name, value) for name, value in getattr(config, table).items()}
        for table in _TABLES
    }
    if values := subject_values(config):
        config = with_subject_values(config, arg=change("arg", values["arg"]))
    return replace(config, system=_map_system(config.system, change), **tables)


def _map_system(system: str, change: Callable[[str, str], str]) -> str:
    return map_command(system, lambda words: map_arguments(words, change))


def _secrets_in(options: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if is_reference(value) or is_secret(name, value)}
