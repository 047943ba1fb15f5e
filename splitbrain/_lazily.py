"""Imports the names of a package on first use, for its module-level `__getattr__`."""

from __future__ import annotations

import importlib
from collections.abc import Mapping
from typing import Any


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
