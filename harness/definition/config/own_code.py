"""Load user-defined code for commands: `checkers.plugins.own_code`, with its errors raised as `ConfigError`.

A `place` is an import spec such as `FILE.py:CLASS`, or a node's command line after the prefix of an optional part,
as in `maelstrom:./node --fast`.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

from splitbrain.checkers.plugins import own_code
from splitbrain.checkers.plugins.own_code import OwnCodeError, file_beside
from splitbrain.harness import parts
from splitbrain.harness.errors import ConfigError


def absolute(place: str, beside: Path | None = None) -> str:
    """Make the file in an import spec, or the program in a command line, an absolute path.

    A relative path is also looked up in the folder `beside`, which holds the configuration file that named it.

    >>> absolute("maelstrom:lin-kv"), absolute("maelstrom:/opt/node --fast")
    ('maelstrom:lin-kv', 'maelstrom:/opt/node --fast')
    """
    if not (prefix := parts.prefix_of(place)):
        return own_code.absolute(place, beside)
    program, *arguments = _split_command(place)
    folders = [Path()] if beside is None else [Path(), beside]
    if "/" not in program and not any((folder / program).is_file() for folder in folders):
        return place  # the name of a workload, or a program on the PATH
    return prefix + shlex.join([file_beside(program, beside), *arguments])


def _split_command(place: str) -> list[str]:
    prefix = parts.prefix_of(place)
    try:
        words = shlex.split(place.removeprefix(prefix))
    except ValueError as error:
        raise ConfigError(f"{place}: {error}; quote the command line as in a shell") from None
    if not words:
        raise ConfigError(f"{place}: it names no program; give {prefix}PATH, or --bin PATH")
    return words


def map_command(place: str, change: Callable[[list[str]], list[str]]) -> str:
    """Change the words of a command line, and return any other place as it is. Bad quotes raise `ValueError`."""
    if not (prefix := parts.prefix_of(place)):
        return place
    words = shlex.split(place.removeprefix(prefix))
    changed = change(words)
    return place if changed == words else prefix + shlex.join(changed)


def short(name: str) -> str:
    """Return a short name for headlines and file names; for a command line, the name of its program.

    >>> short("maelstrom:/home/me/echo.py --fast"), short("maelstrom:lin-kv"), short("raft")
    ('echo', 'lin-kv', 'raft')
    """
    if parts.prefix_of(name):
        return Path(_split_command(name)[0]).stem
    return own_code.short(name)


def load(option: str, place: str, what: str = "CLASS") -> Any:
    """Import the object that `place` names, or raise a `ConfigError` that mentions the flag `option`.

    `what` is the placeholder for the object in that message, as in FILE.py:CLASS.
    """
    try:
        return own_code.load(option, place, what)
    except OwnCodeError as error:
        raise ConfigError(str(error)) from error


def made(option: str, place: str, see: str) -> Any:
    """Like `load`, but instantiate a class without arguments. `see` is the manual page that errors refer to."""
    try:
        return own_code.made(option, place, see)
    except OwnCodeError as error:
        raise ConfigError(str(error)) from error
