"""Merge the layers of settings. From highest to lowest priority: flags, a TOML file, a test's decorator, defaults.

The setting `scenario` names a user's async test, whose optional part completes the settings.

>>> config, explicit = resolve(None, {"nodes": 5}, defaults={"rate_hz": 50})
>>> config.rate_hz, explicit
(50.0, ('nodes',))
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, cast

from msgspec.structs import asdict, replace

from splitbrain.checkers.verdict.text import shell_command
from splitbrain.checkers.verdict.words import listed
from splitbrain.harness import parts
from splitbrain.harness.definition.config import addresses, dates
from splitbrain.harness.definition.config.credentials.masking import mask_value
from splitbrain.harness.definition.config.credentials.settings import give_named_variables
from splitbrain.harness.definition.config.model import Config, explicit_settings
from splitbrain.harness.definition.config.own_code import absolute, short
from splitbrain.harness.definition.config.paths import anchored, with_absolute_paths
from splitbrain.harness.definition.config.spellings import canonical, name_of
from splitbrain.harness.definition.config.toml_files import line_of, read_toml
from splitbrain.harness.definition.config.validation import (
    convert,
    normalize_types,
    require_runnable,
    validate,
)
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.plan.composition import split_lists

ACCEPT_KEYS = ("accept", "failures")  # a sweep reads these too
NIGHTLY_KEYS = ("suites", "budget", "runs", "artifacts", "artifacts_size", *ACCEPT_KEYS)
SUITE_KEYS = ("share", "renamed_from")  # of a suite, beside the settings of its runs


class Resolved(NamedTuple):
    """A configuration, and the sorted names of the settings that the user gave, which the harness never overrides."""

    config: Config
    explicit: tuple[str, ...]


def resolve(
    file: Path | None,
    options: Mapping[str, Any],
    *,
    defaults: Mapping[str, Any] | None = None,
    decorator_of: Callable[[str], Mapping[str, Any]] = lambda _test: {},
    beside: Path | None = None,
) -> Resolved:
    """Merge and validate the settings of an entry point.

    Args:
        file: a TOML file of settings.
        options: override the file; a value of None is not set.
        defaults: the defaults of the calling command or function, where they differ from those of `Config`.
        decorator_of: returns the settings of the test that the setting `scenario` names.
        beside: the folder of the file from which the options come, if there is no `file`.

    Raises:
        ConfigError: the file is unreadable, or a setting is unknown, out of range or does not apply.
    """
    given = canonical(without_none(options))
    in_file = _settings_in(file) if file is not None else {}
    # `anchored` resolves each relative path against these folders, in order: the file's, then the current one.
    folders = (file.parent if file is not None else beside or Path(), Path())
    cluster = given.get("cluster", in_file.get("cluster"))
    try:
        values = overlay(
            anchored(canonical(in_file), folders, cluster),
            # With a file, a relative path in the options is looked up in the current directory first.
            anchored(given, folders if file is None else folders[::-1], cluster),
        )
        if "scenario" in values:
            return cast("Resolved", parts.load("settings of async tests").resolve_test(values, decorator_of))
        return Resolved(build(overlay(defaults or {}, values)), tuple(sorted(values)))
    except ConfigError as error:
        # Name the file and line only if the invalid value came from the file.
        if file is None or error.setting not in set(map(name_of, in_file)) or error.setting in given:
            raise
        raise ConfigError(f"{file}: {error}{line_of(file, error.setting)}") from None


def _settings_in(file: Path) -> dict[str, Any]:
    """Return the settings of a run in a file: those at its top, or else those of its only suite."""
    table = read_toml(file)
    if "system" in table or "suites" not in table:
        other_keys = NIGHTLY_KEYS if "system" in table else ACCEPT_KEYS
        return {key: value for key, value in table.items() if key not in other_keys}

    if stray := next((key for key in table if key not in NIGHTLY_KEYS), None):
        raise ConfigError(f"{file}: {stray} is outside of any suite; move it into one{line_of(file, stray)}")
    if not isinstance(table["suites"], dict) or not table["suites"]:
        raise ConfigError(
            f'{file}: there is no suite; add one, as [suites.registers] with workload = "register"'
        )
    suites = expand_versions(file, table["suites"])
    if len(suites) > 1:
        command = shell_command("splitbrain", "nightly", str(file), "--suite", next(iter(suites)))
        raise ConfigError(f"{file} has the suites {listed(list(suites))}; run one with `{command}`")
    [(_, settings)] = suites.values()
    return {key: value for key, value in settings.items() if key not in SUITE_KEYS}


def expand_versions(file: Path, tables: Mapping[str, Any]) -> dict[str, tuple[str, Mapping[str, Any]]]:
    """Return each suite with the name of its table and its settings; a table with `versions` makes one for each.

    >>> expand_versions(Path(), {"pg": {"nodes": 1, "versions": {"13": {"image": "postgres:13"}}}})
    {'pg-13': ('pg', {'nodes': 1, 'image': 'postgres:13'})}
    """
    suites: dict[str, tuple[str, Mapping[str, Any]]] = {}
    for table, given in tables.items():
        if not isinstance(given, dict):
            raise ConfigError(
                f"{file}: suites.{table} is no table; begin each suite with a line [suites.NAME]"
            )
        shared = dict(given)
        versions = shared.pop("versions", {"": {}})  # by default one unnamed version that overrides nothing
        if not (
            versions and isinstance(versions, dict) and all(isinstance(v, dict) for v in versions.values())
        ):
            raise ConfigError(
                f"{file}: suite {table!r}: versions is {mask_value('versions', versions)!r}; "
                "give the settings of each version, as "
                f'versions = {{ "1.2" = {{ binaries = "DIR" }} }}{line_of(file, "versions", table)}'
            )
        for version, overrides in versions.items():
            name = f"{table}-{version}" if version else table
            if name in suites:
                raise ConfigError(f"{file}: two suites are named {name!r}; rename one of them")
            try:
                suites[name] = table, overlay(canonical(shared), canonical(overrides))
            except ConfigError as error:
                raise ConfigError(
                    f"{file}: suite {name!r}: {error}{line_of(file, error.setting, table)}"
                ) from None
    return suites


def load(file: Path | None, options: Mapping[str, Any], *, beside: Path | None = None) -> Config:
    """Return only the configuration that `resolve` gives."""
    return resolve(file, options, beside=beside).config


def resolve_object(config: Config) -> Resolved:
    """Resolve a `Config` that a program built. Limits are not enforced; the caller warns of `validation.mistakes`."""
    explicit, config = explicit_settings(config), _with_hosts_permitted(located(config))
    return Resolved(config if "nodes" in explicit else _with_node_count(config), explicit)


def overlay(lower: Mapping[str, Any], upper: Mapping[str, Any]) -> dict[str, Any]:
    """Merge two layers of settings; the upper one wins.

    Options and checkers are merged by name, unless the two layers name different workloads or systems for them.

    >>> overlay({"checkers": ["set", "answered:share=1"]}, {"checkers": ["answered:share=0.5"]})
    {'checkers': ['set', 'answered:share=0.5']}
    """
    merged = {**lower, **upper}
    for name, owner in (
        ("workload_options", "workload"),
        ("checkers", "workload"),
        ("system_options", "system"),
    ):
        lower_value, upper_value = lower.get(name), upper.get(name)
        named_owners = {short(str(layer[owner])) for layer in (lower, upper) if owner in layer}
        if len(named_owners) > 1:
            continue  # the layers name different workloads or systems, so the upper value replaces the lower
        if isinstance(lower_value, dict) and isinstance(upper_value, dict):
            merged[name] = lower_value | upper_value
        elif isinstance(lower_value, list | tuple) and isinstance(upper_value, list | tuple) and upper_value:
            replaced = set(map(_checker_name, upper_value))
            merged[name] = [
                *(checker for checker in lower_value if _checker_name(checker) not in replaced),
                *upper_value,
            ]
    return merged


def _checker_name(checker: object) -> str:
    """Return a checker's name without its options: "answered" for "answered:share=1"."""
    name, has_options, _ = str(checker).partition("=")
    return absolute(name.rpartition(":")[0] if has_options else name, None)


def without_none(values: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}


def build(values: Mapping[str, Any]) -> Config:
    """Convert merged settings to a valid configuration."""
    return _with_hosts_permitted(validate(located(_with_node_count(convert(values, Config)))))


def _with_hosts_permitted(config: Config) -> Config:
    if config.cluster_kind.is_external:
        addresses.permit(config.hosts)
    return config


def _with_node_count(config: Config) -> Config:
    return replace(config, nodes=len(config.hosts)) if config.hosts else config


def located(config: Config, beside: Path | None = None) -> Config:
    """Return the configuration with absolute paths for the user's files; raise `ConfigError` if it cannot run."""
    config = normalize_types(config)
    require_runnable(config)
    if beside is not None:
        config = replace(config, **anchored(asdict(config), (beside, Path()), config.cluster))
    config = with_absolute_paths(
        replace(
            config,
            faults=tuple(kind for kind in split_lists(config.faults) if kind != "none"),
            added_faults=split_lists(config.added_faults),
            date=dates.as_absolute(config.date),
        )
    )
    give_named_variables(config)  # an adapter may read them when it is imported
    return config
