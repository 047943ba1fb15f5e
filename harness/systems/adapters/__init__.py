"""Databases that splitbrain can test as they are: one file a system, each a `splitbrain.System`.

The first class of a file is the system of the file's name; those after it are variants, as `--system etcd:StaleReads`.
"""

from __future__ import annotations

import importlib
import pkgutil
from importlib import resources

from splitbrain._origin import install_command
from splitbrain.harness.config.own_code import is_place, made
from splitbrain.harness.errors import ConfigError, SetupError, unknown_name
from splitbrain.harness.systems.contract import System

SHARED = frozenset(
    "bao_node etcd_gateway guarded http leases polling pysyncobj_node sql transactions words znodes".split()  # noqa: SIM905
)  # modules that several adapters use


def names() -> list[str]:
    """The systems that there are."""
    return [module.name for module in pkgutil.iter_modules(__path__) if module.name not in SHARED]


def summary(name: str) -> str:
    """Return the first line of an adapter's docstring, without importing it: its driver may be missing."""
    source = resources.files(__name__).joinpath(f"{name}.py").read_text(encoding="utf-8")
    return source.partition("\n")[0].strip('"')


def system_at(name: str) -> System:
    """The system of that name, or at that place.

    Raises:
        ConfigError: there is none, or it is no `splitbrain.System`.
        SetupError: its driver is not installed.
    """
    module, _, variant = name.partition(":")
    if module in names():
        return _ours(module, variant)
    if not is_place(name):
        raise ConfigError(
            f"{unknown_name('system', name, ['raft', *names()])}, or give your own as FILE.py:CLASS"
        )
    found = made("--system", name, "docs/own-system.md")
    if not isinstance(found, System):
        raise ConfigError(
            f"--system {name}: that is a {type(found).__name__}; give a subclass of splitbrain.System, see "
            "docs/own-system.md"
        )
    return found


def _ours(module: str, variant: str) -> System:
    try:
        there = vars(importlib.import_module(f"{__name__}.{module}"))
    except ModuleNotFoundError as error:
        raise SetupError(
            f"--system {module} needs the package {error.name}; {install_command('databases')}"
        ) from None
    classes = {
        name: one
        for name, one in there.items()
        if isinstance(one, type) and issubclass(one, System) and one.__module__ == there["__name__"]
    }
    if variant and variant not in classes:
        raise ConfigError(
            f"--system {module}:{variant}: there is no such variant; known: {', '.join(classes)}"
        )
    found = classes[variant] if variant else next(iter(classes.values()))
    found.name = f"{module}:{variant}" if variant else module
    return found()
