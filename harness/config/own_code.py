"""A user's own code, for commands: `checkers.plugins.own_code`, whose complaints are here the user's to act on."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

from splitbrain.checkers.plugins import own_code
from splitbrain.checkers.plugins.own_code import OwnCodeError, file_beside, is_place
from splitbrain.harness.errors import ConfigError

__all__ = ["absolute", "file_beside", "is_place", "load", "made", "short"]


MAELSTROM = "maelstrom:"  # and the command line of a node, or the name of a workload


def absolute(place: str, beside: Path | None = None) -> str:
    """The place with the whole path of its file, or of the program of a node of Maelstrom.

    >>> absolute("maelstrom:lin-kv"), absolute("maelstrom:/opt/node --fast")
    ('maelstrom:lin-kv', 'maelstrom:/opt/node --fast')
    """
    if not place.startswith(MAELSTROM):
        return own_code.absolute(place, beside)
    program, *arguments = _command(place)
    if "/" not in program and not any((folder / program).is_file() for folder in (Path(), beside) if folder):
        return place  # the name of a workload, or a program that is looked for in PATH
    return MAELSTROM + shlex.join([file_beside(program, beside), *arguments])


def _command(place: str) -> list[str]:
    try:
        words = shlex.split(place.removeprefix(MAELSTROM))
    except ValueError as error:
        raise ConfigError(f"{place}: {error}; quote the command line as in a shell") from None
    if not words:
        raise ConfigError(f"{place}: it names no program; give {MAELSTROM}PATH, or --bin PATH")
    return words


def short(name: str) -> str:
    """What a place is called in headlines and in the name of a file; of a node of Maelstrom, its program.

    >>> short("maelstrom:/home/me/echo.py --fast"), short("maelstrom:lin-kv"), short("raft")
    ('echo', 'lin-kv', 'raft')
    """
    if name.startswith(MAELSTROM):
        return Path(_command(name)[0]).stem
    return own_code.short(name)


def load(option: str, place: str, what: str = "CLASS") -> Any:
    """The object at that place.

    Raises:
        ConfigError: there is nothing like that.
    """
    try:
        return own_code.load(option, place, what)
    except OwnCodeError as error:
        raise ConfigError(str(error)) from error


def made(option: str, place: str, see: str) -> Any:
    """The object at that place; of a class, one made without arguments.

    Raises:
        ConfigError: there is nothing like that.
    """
    try:
        return own_code.made(option, place, see)
    except OwnCodeError as error:
        raise ConfigError(str(error)) from error
