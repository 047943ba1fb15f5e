"""The options of a `System`: the attributes of its class that `--system-option` can set."""

from __future__ import annotations

import copy
import json
from collections.abc import Mapping
from typing import Any

from splitbrain._compat.attributes import class_attribute
from splitbrain.harness.config.credentials.masking import mask_value, register_secrets
from splitbrain.harness.errors import TYPE_NAMES
from splitbrain.harness.systems.contract import System


def sets_attribute(system: System, name: str) -> bool:
    """Return whether an adapter sets an attribute, even to its default."""
    return any(name in vars(owner) for owner in (system, *type(system).__mro__) if owner is not System)


def options_of(system: System) -> dict[str, Any]:
    """Return the public strings, numbers and booleans of an adapter, without most that every `System` has."""
    # `settle_s` stays an option, because adapters may have defined one of this name before `System` had it.
    common = set(dir(System)) - {"settle_s"}
    if sets_attribute(system, "ready_timeout_s"):
        common.remove("ready_timeout_s")
    names = [name for name in dir(type(system)) if not name.startswith("_") and name not in common]
    return {name: getattr(system, name) for name in names if type(getattr(type(system), name)) in TYPE_NAMES}


def register_secrets_of(system: System) -> None:
    """Mask the secrets among the adapter's attributes and environment variables, wherever their values come from."""
    register_secrets(options_of(system) | vars(system))
    environment = vars(system).get("environment", class_attribute(type(system), "environment"))
    if isinstance(environment, Mapping):
        register_secrets(environment)


def with_options(system: System, options: Mapping[str, Any]) -> System:
    """Return a copy of the adapter with these options, or raise `ValueError` for a value of the wrong type.

    >>> class Db(System):
    ...     level, replicas = "strong", 3
    >>> with_options(Db(), {"level": 1}).level
    '1'
    >>> with_options(Db(), {"replicas": "many"})
    Traceback (most recent call last):
    ValueError: replicas is "many"; give a whole number
    """
    if not options:
        return system
    changed = copy.copy(system)
    for name, value in options.items():
        option_type = type(getattr(type(system), name))
        is_convertible = (option_type, type(value)) in ((float, int), (str, int), (str, float))
        if type(value) is not option_type and not is_convertible:
            raise ValueError(
                f"{name} is {json.dumps(mask_value(name, value), default=str)}; give {TYPE_NAMES[option_type]}"
            )
        setattr(changed, name, option_type(value))
    return changed
