"""Locates the files of a system's clients: in the working directory, or else beside the adapter's file.

`place` is the argument by which the clients' process (`harness.definition.drivers.serving`) finds the adapter. It is
the value of `--system`, such as FILE.py:CLASS, or a JSON list of that value and the adapter's options.

`os.path` is used instead of `pathlib`, which raises for a command-line argument that is too long to be a file name.
"""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

from splitbrain.harness.definition.drivers.contract import System
from splitbrain.harness.errors import ConfigError


def system_name(place: str) -> str:
    """Return the value of `--system` from the argument of `drivers.serving`, which may also hold options."""
    return str(json.loads(place)[0]) if place.startswith("[") else place


def locate(name: str, place: str) -> Path:
    """Return the absolute path of a file that the adapter at `place` names."""
    beside = Path(system_name(place)).parent / name
    is_beside = os.path.exists(beside) and not os.path.exists(name)  # noqa: PTH110 - a long word must not raise
    return Path(os.path.abspath(beside if is_beside else name))  # noqa: PTH100 - links are not followed


def client_command_of(system: System, place: str) -> list[str]:
    """Return the `client_command` with absolute paths for its files; raise `ConfigError` if it cannot be run."""
    if isinstance(system.client_command, str | Path):
        raise ConfigError(f'the client_command of {system.name} is not a list; give one such as ["./client"]')
    command = []
    for word in map(str, system.client_command):
        is_file = ("/" in word or "." in word) and os.path.isfile(locate(word, place))  # noqa: PTH113 - a long word must not raise
        command.append(str(locate(word, place)) if is_file else word)
    if command and shutil.which(command[0]) is None:
        raise ConfigError(
            f"the client program {command[0]} of {system.name} is not an executable file; build it, or fix "
            "`client_command`"
        )
    return command
