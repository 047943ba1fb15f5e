"""Defers work until its first use, which shortens the start of a command."""

from __future__ import annotations

import importlib
import re
from collections.abc import Mapping
from typing import Any, AnyStr, cast


def found_at(package: str, places: Mapping[str, str], name: str) -> Any:
    """Import and return one name of a package, or raise `AttributeError`.

    Args:
        package: the package's name, for the error message.
        places: the source of each name, below `splitbrain`: `MODULE` if it has the same name there, `MODULE:NAME`
            if it has another, and `MODULE:` for the module itself.
        name: the name to import.
    """
    source = places.get(name)
    if source is None:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    module_name, colon, attribute = source.partition(":")
    module = importlib.import_module(f"splitbrain.{module_name}")
    return module if colon and not attribute else getattr(module, attribute or name)


class _LazyPattern:
    def __init__(self, pattern: str | bytes, flags: int) -> None:
        self.pattern, self._flags = pattern, flags

    def __getattr__(self, name: str) -> Any:
        value = vars(self)[name] = getattr(re.compile(self.pattern, self._flags), name)
        return value


def lazy_pattern(pattern: AnyStr, flags: int = 0) -> re.Pattern[AnyStr]:
    """Like `re.compile`, but compile at the first use of a method. The functions of `re` do not accept the result."""
    return cast("re.Pattern[AnyStr]", _LazyPattern(pattern, flags))
