"""Caches results that depend on the user's files, such as a built image, for the length of one command.

A command is one invocation of the command line, one call of `splitbrain.run`, or one test. All its runs see the same
code, and the next command sees any edit, so no key has to list the files. Forked workers inherit the results.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import ParamSpec, TypeVar, cast

P = ParamSpec("P")
T = TypeVar("T")

_clear_functions: list[Callable[[], None]] = []


def once_per_command(function: Callable[P, T], size: int | None = None) -> Callable[P, T]:
    """Like `functools.lru_cache`, until the next call of `begin_command`."""
    cached = functools.lru_cache(size)(function)
    _clear_functions.append(cached.cache_clear)
    return cast("Callable[P, T]", cached)


def begin_command() -> None:
    """Discard the results of earlier commands in this process."""
    for clear in _clear_functions:
        clear()
