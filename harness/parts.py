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
        "async tests": "declaration",
        "subject of a scenario": "subject",
        "subject of a test on a cluster": "cluster_test",
        "depth whole": "whole_cluster",
        "pytest plugin": "plugin",
    },
    "addons.compose": {"init --compose": "templates", "Compose files": "versions"},
    "addons.dask": {"sweep --dask": "pool"},
    "addons.maelstrom": {
        "command maelstrom": "command",
        "driver of maelstrom:": "driver",
        "planning of maelstrom:": "planning",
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


def of_name(name: str, role: str) -> Any:
    """Import the module that plays a role for names with this one's prefix; None if no part claims the prefix."""
    prefix, colon, _ = name.partition(":")
    role = f"{role} of {prefix}{colon}"
    return load(role) if colon and role in MODULES else None
