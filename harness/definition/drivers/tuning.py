"""Applies the options of a system under test (`--system-option`) to its driver.

A driver declares its options in `tunables`: for each name, the values that a randomized search draws from, starting
with the most neutral one. Plans store the chosen values as `system_options`, so a replay does not depend on later
defaults.
"""

from __future__ import annotations

import difflib
import functools
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.definition import drivers
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.detection import is_secret
from splitbrain.harness.definition.config.credentials.references import resolve
from splitbrain.harness.definition.config.credentials.settings import give_named_variables
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.options import ON_NODE
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.process.command_cache import once_per_command

DRIVERS_MAX = 16  # that are remembered with their options


def tuned(system: Driver, options: Mapping[str, Any]) -> Driver:
    """Return the driver with these options; raise `ConfigError` for an unknown option or a bad value."""
    if not options:
        return system
    for key in options:
        if key in SETTINGS and key not in system.tunables:
            raise ConfigError(f"the system {system.name} has no option {key!r}; give {SETTINGS[key].flag}")
    if not system.tunables:
        raise ConfigError(f"the system {system.name} has no options; remove --system-option")
    names = {key: key.partition(ON_NODE)[0] for key in options}
    unknown = next((name for name in names.values() if name not in system.tunables), None)
    if unknown is not None:
        similar_names = difflib.get_close_matches(unknown, system.tunables, n=1)
        hint = (
            f"did you mean {similar_names[0]!r}?" if similar_names else f"it has {', '.join(system.tunables)}"
        )
        raise ConfigError(f"the system {system.name} has no option {unknown!r}; {hint}")
    for key, option in names.items():
        if key != option and not (system.adapter and option in system.adapter.per_node_options):
            raise ConfigError(
                f"the option {option} of {system.name} is not among its `per_node_options`; give {option}, not {key}"
            )
    # A stored plan conceals a secret only if it is the whole value of an option.
    if name := next((name for name, value in options.items() if _nests_secret(name, value)), None):
        raise ConfigError(
            f"the option {name} contains a secret; give its JSON in a variable, as {name}=env:VARIABLE"
        )
    # A value may be a reference to a secret, which `resolve` replaces by the secret itself.
    resolved = {
        name: resolve(name, value, system.tunables[names[name]][0]) for name, value in options.items()
    }
    try:
        return _with_options(system, _Options(repr(resolved), resolved))
    except ValueError as error:
        raise ConfigError(f"--system-option: {error}") from None


@dataclass(frozen=True)
class _Options:
    """Options as the key of a cache. They are compared as text, since 1, 1.0 and True are equal."""

    text: str
    values: Mapping[str, Any] = field(compare=False)


@functools.partial(once_per_command, size=DRIVERS_MAX)
def _with_options(system: Driver, options: _Options) -> Driver:
    """A run asks for its driver about a hundred times, and that of an adapter takes a millisecond to make."""
    return system.with_options(options.values)


def _nests_secret(name: str, value: Any) -> bool:
    if not isinstance(value, dict | list | tuple):
        return False
    items = value.items() if isinstance(value, dict) else ((name, item) for item in value)
    return any(is_secret(key, item) or _nests_secret(key, item) for key, item in items)


def system_of(config: Config) -> Driver:
    """Return the driver that the configuration names, with its options, or raise `ConfigError`."""
    give_named_variables(config)
    system = tuned(drivers.by_name(config.system), config.system_options)
    if config.binaries is None and (config.image is None or config.compose_file):
        return system
    return system.from_source(config.binaries, config.image)
