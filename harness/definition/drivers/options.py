"""The options of a `System`: the attributes of its class that `--system-option` can set."""

from __future__ import annotations

import copy
import json
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.definition.config.credentials.masking import mask_value, register_secrets
from splitbrain.harness.definition.drivers.contract import System
from splitbrain.harness.errors import TYPE_NAMES

ON_NODE = "@"  # between an option's name and a node's, for a value of that node alone
_JSON_NAMES: dict[type, str] = {
    **dict.fromkeys((list, tuple), 'a list, such as ["a", "b"]'),
    dict: 'a table, such as {"a": "b"}',
}
#: Each is an option's type, and another type of value that it accepts.
_CONVERSIONS = ((float, int), (str, int), (str, float), (tuple, list), (list, tuple))


def sets_attribute(system: System, name: str) -> bool:
    """Return whether an adapter sets an attribute, even to its default."""
    return any(name in vars(owner) for owner in _owners(system))


def _owners(system: System) -> list[object]:
    """Return the adapter and its classes, other than `System`."""
    return [owner for owner in (system, *type(system).__mro__) if owner is not System]


def options_of(system: System) -> dict[str, Any]:
    """Return the public attributes that an adapter defines, and whose values could be written as JSON."""
    names = {name for owner in _owners(system) for name in vars(owner) if name[0] != "_"} - {"name"}
    return {name: getattr(system, name) for name in sorted(names) if _is_option(system, name)}


def _is_option(system: System, name: str) -> bool:
    value = vars(system).get(name, getattr(type(system), name, None))  # a property is not evaluated
    if value is None:  # in one of our base classes, that marks an attribute which the adapter does not use
        owner = next(owner for owner in (system, *type(system).__mro__) if name in vars(owner))
        return not owner.__module__.startswith("splitbrain.")
    return _is_data(value) and name not in ("refusals", "aborts", "fatal_errors")


def _is_data(value: object) -> bool:
    if isinstance(value, list | tuple | dict):
        return all(map(_is_data, value.values() if isinstance(value, dict) else value))
    return value is None or type(value) in TYPE_NAMES


def register_secrets_of(system: System) -> None:
    """Mask the secrets among the adapter's attributes, variables and HTTP headers, wherever their values come from."""
    attributes = options_of(system) | vars(system)
    environment = next(
        (vars(base)["environment"] for base in type(system).__mro__ if "environment" in vars(base)), None
    )
    for table in (attributes, environment, *attributes.values()):
        if isinstance(table, Mapping):
            register_secrets({name: value for name, value in table.items() if isinstance(name, str)})


def with_options(system: System, options: Mapping[str, Any]) -> System:
    """Return a copy of the adapter with these options, or raise `ValueError` for a value of the wrong type.

    >>> class Db(System):
    ...     level, replicas, failover_s, survives = "strong", 3, 2, ()
    >>> db = with_options(Db(), {"level": 1, "failover_s": 0.5, "survives": ["clock"]})
    >>> db.level, db.failover_s, db.survives
    ('1', 0.5, ('clock',))
    >>> with_options(Db(), {"replicas": "many"})
    Traceback (most recent call last):
    ValueError: replicas is "many"; give a whole number
    """
    if not options:
        return system
    changed = copy.copy(system)
    for name, value in options.items():
        option_type = _type_of(system, name.partition(ON_NODE)[0]) or type(value)
        if not _is_data(value) or (
            type(value) is not option_type and (option_type, type(value)) not in _CONVERSIONS
        ):
            wanted = (TYPE_NAMES | _JSON_NAMES).get(option_type, "a value of JSON")
            raise ValueError(f"{name} is {json.dumps(mask_value(name, value), default=str)}; give {wanted}")
        setattr(changed, name, value if type(value) is option_type else option_type(value))
    return changed


def for_node(system: System, node: str) -> System:
    """Return the adapter with the options that `with_options` has set for one node."""
    keys = {name: f"{name}{ON_NODE}{node}" for name in system.per_node_options}
    return with_options(
        system, {name: getattr(system, key) for name, key in keys.items() if key in vars(system)}
    )


def _type_of(system: System, name: str) -> type | None:
    """Return the type of an option's values; None if its default is None, and any will do."""
    if name.endswith("_s") and hasattr(System, name):
        return float
    default = vars(system).get(name, getattr(type(system), name, None))
    if default is None:
        return bool if name == "is_application" else None
    return next((kind for kind in _JSON_NAMES if isinstance(default, kind)), type(default))
