"""Validate a configuration against the table of settings, of which each `row` is a `Setting`.

Any mistake in flags, files, decorators or a program's `Config` is an error (`validate`). A stored plan may exceed the
limits, so there a mistake is only a warning, unless it makes a run impossible (`require_runnable`).
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from splitbrain.harness import parts
from splitbrain.harness.definition.config.credentials.masking import mask_value
from splitbrain.harness.definition.config.durations import in_unit_of
from splitbrain.harness.definition.config.model import Config, ScenarioConfig, as_tuple, subject_values
from splitbrain.harness.definition.config.paths import is_image_archive
from splitbrain.harness.definition.config.table import (
    FILE_NAME_BYTES_MAX,
    OPERATIONS_MAX,
    SCENARIO_SETTINGS,
    SETTINGS,
    Setting,
)
from splitbrain.harness.errors import IF_UPGRADED, TYPE_NAMES, ConfigError

T = TypeVar("T", Config, ScenarioConfig)

# A stored plan may exceed the limit of a size (`Setting.is_size`) by up to this factor.
SIZE_TOLERANCE = 100
_IMAGE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._/:@-]*")

_TYPE_NAMES = TYPE_NAMES | {tuple: "a list", dict: "names with their values"}
#: For the settings that can name user code, what an error message asks for.
_IMPORT_SPECS = {
    "system": "a name, or your own as FILE.py:CLASS",
    "workload": "a name, or your own as FILE.py:CLASS",
    "checkers": "a list of names, or of your own as FILE.py:CLASS",
}


def convert(values: Mapping[str, Any], struct: type[T], *, strict: bool = False) -> T:
    """Build a struct of settings, or raise `ConfigError` for an unknown name or a value of the wrong type."""
    in_units = {name: in_unit_of(name, value) for name, value in values.items()}
    try:
        return msgspec.convert(in_units, struct, strict=strict)
    except msgspec.ValidationError as error:
        name = setting_in(str(error))
        if name is None or name not in struct.__struct_fields__:
            raise ConfigError(
                f"{error} ({IF_UPGRADED}); known settings: {', '.join(struct.__struct_fields__)}",
                setting=name,
            ) from None
    # A known setting has a value of the wrong type.
    row, value = SETTINGS[name], mask_value(name, values[name])
    # Say what to give: an import spec if the setting takes one, else its choices, else its type.
    expected = _IMPORT_SPECS.get(name) or " or ".join(row.choices) or _TYPE_NAMES[row.type]
    example = f", as [{value!r}]" if row.type is tuple and isinstance(value, str) else ""
    if row.metavar == "TIME":
        example = ', or a duration such as "30s"'
    raise ConfigError(f"{name} is {value!r}; give {expected}{example}", setting=name)


def setting_in(message: str) -> str | None:
    """Find the name of the setting that a message of msgspec is about."""
    match = re.search(r" - at `\$\.(\w+)|unknown field `([^`]*)`", message)
    if match is None:
        return None
    return match[1] or match[2]  # from the path of a bad value, or the name of an unknown field


def normalize_types(config: Config) -> Config:
    """Convert a program's values to the types that are stored, such as a list to a tuple; or raise `ConfigError`."""
    values = {}
    for name, value in msgspec.structs.asdict(config).items():
        try:
            values[name] = msgspec.to_builtins(value, enc_hook=_path_as_text)
        except TypeError:
            expected = _IMPORT_SPECS.get(name, "numbers and words, which can be stored")
            raise ConfigError(f"{name} is {mask_value(name, value)!r}; give {expected}") from None
    return convert(values, Config, strict=True)


def _path_as_text(value: Any) -> str:
    if isinstance(value, Path):
        return str(value)
    raise TypeError


def validate(config: Config) -> Config:
    """Return the configuration, or raise the `ConfigError` of its first mistake."""
    require_runnable(config)
    for error in mistakes(config):
        raise error
    return config


def require_runnable(config: Config) -> None:
    """Raise `ConfigError` for a value with which no run can be planned or stored."""
    kind = config.cluster_kind  # rejects an unknown one, with the same message as elsewhere
    for row, value in _values_to_check(config):
        if row.is_path and any(map(_has_overlong_name, as_tuple(value))):
            message = (
                f"{row.name} has a file name of more than {FILE_NAME_BYTES_MAX} bytes; give a shorter one"
            )
            raise ConfigError(message, setting=row.name)
        if isinstance(value, float) and not math.isfinite(value):
            raise _not_allowed(row, value)
        if row.is_size and row.limits and not 0 < value <= SIZE_TOLERANCE * row.limits[1]:
            raise _not_allowed(row, value)
    if not all(name.isidentifier() for name in config.pass_env):  # do not quote it: it may hold a secret
        message = (
            "pass_env takes only names of variables, such as DB_PASSWORD; set their values in your shell"
        )
        raise ConfigError(message, setting="pass_env")
    if config.image is not None and "image" in kind.settings:
        _require_image_name(config.image)


def _has_overlong_name(path: str) -> bool:
    return any(len(os.fsencode(name)) > FILE_NAME_BYTES_MAX for name in path.split("/"))


def _require_image_name(image: str) -> None:
    if not (_IMAGE.fullmatch(image) or is_image_archive(image)):
        raise ConfigError(
            f"image is {image!r}; give an image name such as postgres:15, or an archive such as db.tar",
            setting="image",
        )


def mistakes(config: Config) -> Iterator[ConfigError]:
    """Yield an error for each value that is outside its limits, or does not go with the cluster or another setting."""
    for row, value in _values_to_check(config):
        if not row.allows(value):
            yield _not_allowed(row, value)
        elif row.clusters and config.cluster not in row.clusters and value != row.default:
            yield ConfigError(
                f"{row.name} ({row.flag}) is set, but cluster {config.cluster!r} does not support it; remove it, or "
                f"use --cluster {' or '.join(row.clusters)}",
                setting=row.name,
            )
    if config.hosts and config.cluster_kind.is_traced and not config.compose_file:
        yield ConfigError(
            "hosts (--node) names services, but there is no Compose file; give it with --file",
            setting="hosts",
        )
    for name in ("shuffled_wakeups", "random_commands"):
        if getattr(config, name) and not (config.repeatability == "exact" and config.depth == "fast"):
            yield ConfigError(
                f"{name} is set, but only the simulator with --depth fast supports it; remove the setting",
                setting=name,
            )
    if config.online and not config.unique_values:
        yield ConfigError(
            "--online needs each value to be written only once; add --unique-values", setting="online"
        )
    if config.rate_hz * config.time_limit_s > OPERATIONS_MAX:
        yield ConfigError(
            f"a rate of {config.rate_hz:.12g} for {config.time_limit_s:g} s makes more than "
            f"{OPERATIONS_MAX} operations; lower the rate or the time limit"
        )


def _values_to_check(config: Config) -> Iterator[tuple[Setting, Any]]:
    """Yield each value to which a row's rules apply."""
    values = msgspec.structs.asdict(config)
    if conventions := parts.of_name(config.system, "conventions"):
        for name in conventions.unlimited_settings(config):
            del values[name]
    yield from ((SETTINGS[name], value) for name, value in values.items())
    own_values = subject_values(config)  # these have their own limits
    yield from ((row, own_values[name]) for name, row in SCENARIO_SETTINGS.items() if name in own_values)


def _not_allowed(row: Setting, value: Any) -> ConfigError:
    return ConfigError(f"{row.label} is {value!r}; give {row.allowed}", setting=row.name)
