"""The table of the optional parts. The core imports none of them: it asks here for the module that plays a role.

For example, `--system maelstrom:./node` needs a driver:

>>> of_name("maelstrom:./node", "driver").__name__
'splitbrain.harness.addons.maelstrom.driver'
>>> of_name("db.py:MyDb", "driver") is None
True

The caller's docstring or protocol says what such a module must have. A kind of cluster needs no row here, since it has
one in `harness.definition.config.cluster_kinds`.
"""

from __future__ import annotations

import importlib
from typing import Any

#: For the folder of each part: its roles, and the module that plays each.
PARTS = {
    "addons.asyncio": {
        "command sim": "command",
        "settings of async tests": "settings",
        "setup of async tests": "setup",
        "depth whole": "whole_cluster",
        "pytest plugin": "plugin",
    },
    "addons.compose": {"init --compose": "templates", "Compose files": "versions"},
    "addons.dask": {"sweep --dask": "pool"},
    "addons.maelstrom": {
        "command maelstrom": "command",
        "driver of maelstrom:": "driver",
        "conventions of maelstrom:": "conventions",
        "provider of maelstrom:": "provider",
        "workloads of maelstrom:": "workloads",
    },
    "addons.serve": {"command serve": "command"},
    "systems": {"built-in adapters": "adapters", "verify of SQL": "isolation_check"},
}
#: The full name of the module of each role.
MODULES = {
    role: f"splitbrain.harness.{folder}.{module}"
    for folder, roles in PARTS.items()
    for role, module in roles.items()
}


def load(role: str) -> Any:
    """Import the module that plays a role."""
    return importlib.import_module(MODULES[role])


def prefix_of(name: str) -> str:
    """Return the prefix of a system's or a workload's name, if a part claims it; else an empty string."""
    prefix, colon, _ = name.partition(":")
    return prefix + colon if f"driver of {prefix}{colon}" in MODULES else ""


def of_name(name: str, role: str) -> Any:
    """Import the module that plays a role for names with this one's prefix; None if no part claims the prefix."""
    prefix = prefix_of(name)
    return load(f"{role} of {prefix}") if prefix else None
