"""Convert between settings and command-line flags: build the parser, and the command that reruns a seed.

A `row` is a `Setting`: one entry of the table in `harness.definition.config.table`.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.verdict.text import shell_command
from splitbrain.checkers.verdict.words import listed
from splitbrain.harness.assume_flag import add_assume_flag
from splitbrain.harness.definition.config import durations
from splitbrain.harness.definition.config.credentials.settings import concealed
from splitbrain.harness.definition.config.model import Config, as_tuple, changed_settings, values_of
from splitbrain.harness.definition.config.paths import from_here, map_paths
from splitbrain.harness.definition.config.requirements import (
    for_campaign,
    for_single_run,
    with_failover_decided,
)
from splitbrain.harness.definition.config.spellings import OPTION_LISTS, option_table
from splitbrain.harness.definition.config.table import (
    GROUPS,
    SETTINGS,
    Setting,
)

#: Unless the user sets them, a run derives these settings from the system's failover and restart times
#: (`harness.search.subjects.fitting`).
FITTED = ("time_limit_s", "fault_interval_s", "ops_per_key", "op_timeout_ms", "liveness_bound_s")


def add_run_flags(parser: argparse.ArgumentParser, *, hidden: Collection[str] = ()) -> None:
    """Add `--config` and the flags of a run, in groups.

    The flags of `hidden` settings are left out of the help. They are still parsed, for stored commands,
    or so that the command can explain why it does not accept them.
    """
    parser.usage = "%(prog)s [OPTION ...]"
    parser.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help="read settings from this TOML file; command-line options override the file",
    )
    for title, rows in GROUPS.items():
        group = parser.add_argument_group(title)
        for row in rows:
            if row.scope != "scenario":
                text = argparse.SUPPRESS if row.name in hidden else _help(row, row.default)
                _add_flag(group, row, text)


def add_flags(parser: argparse.ArgumentParser, rows: Iterable[Setting], defaults: Mapping[str, Any]) -> None:
    """Add the flags of some settings. The command's own `defaults` appear in the help; an omitted flag is None."""
    for row in rows:
        _add_flag(parser, row, _help(row, defaults.get(row.name, row.default)))


def _add_flag(parser: argparse._ActionsContainer, row: Setting, text: str) -> None:
    parser.add_argument(row.flag, help=text, **_argparse_keywords(row))
    if row.name == "fields":
        add_assume_flag(parser, row.name)


def _argparse_keywords(row: Setting) -> dict[str, Any]:
    """Return the keyword arguments of `add_argument` for a setting."""
    if row.type is bool:
        return {"dest": row.name, "action": argparse.BooleanOptionalAction}
    keywords = {"dest": row.name, "metavar": row.metavar}
    if row.metavar == "N,N":  # a comma-separated list of numbers
        return keywords | {"type": _parse_numbers}
    if row.type in (tuple, dict):
        return keywords | {"action": "append"}
    if row.is_one_or_many:
        return keywords | {"action": _OneOrMany}
    return keywords | {
        "type": {"s": durations.in_seconds, "ms": durations.in_milliseconds}.get(row.unit, row.type)
    }


class _OneOrMany(argparse.Action):
    """Stores the argument of a flag, or a tuple of all arguments if the flag is repeated."""

    def __call__(
        self,
        _parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        value: Any,
        _flag: str | None = None,
    ) -> None:
        earlier = getattr(namespace, self.dest)
        setattr(namespace, self.dest, value if earlier is None else (*as_tuple(earlier), value))


def _parse_numbers(text: str) -> tuple[int, ...]:
    if not all(word.strip().isdecimal() for word in text.split(",")):
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of numbers; use a form such as 3,17")
    return tuple(map(int, text.split(",")))


def _help(row: Setting, default: Any) -> str:
    notes = [row.allowed] if row.choices else []
    if row.type is not bool and default not in (None, "", (), {}):
        unit = row.unit if row.metavar == "TIME" else ""
        notes.append(f"default {', '.join(_arguments(row, default))}{unit}")
    condition = f"with --cluster {listed(row.clusters, 'or')}: " if row.clusters else ""
    return condition + row.help + (f" ({'; '.join(notes)})" if notes else "")


def options_of(args: argparse.Namespace, names: Iterable[str] = Config.__struct_fields__) -> dict[str, Any]:
    """Return the settings among `names` that parsed flags set; raise `ConfigError` for a malformed NAME=VALUE."""
    options = {name: value for name in names if (value := getattr(args, name, None)) is not None}
    return options | {name: option_table(name, options[name]) for name in OPTION_LISTS if name in options}


def command_of(
    config: Config, seed: int, *, pinned: Collection[str] = (), fault_plan: Path | None = None
) -> str:
    """Return the command line that generates the same operations and faults as this seed of a configuration.

    A setting is omitted only if the command would derive the same value without it. The settings named in `pinned` are
    never omitted.

    >>> command_of(Config(nodes=3, faults=("kill",), require_effect=False, workload_options={"cas": False}), 8)
    'splitbrain run --seed 8 --option cas=false --nodes 3 --fault kill --no-require-effect'
    """
    config = printable(config)
    values = _run_values(config, pinned)
    if fault_plan is None and config.subject_kind.has_workload and _has_default_requirements(config, values):
        values |= {"require_effect": None, "require_failover": None}
    return command_with(["run"], seed, values | {"fault_plan": fault_plan})


def command_with(words: Iterable[str], seed: int, values: Mapping[str, Any]) -> str:
    """Return the command line of these words, with a flag for the seed and for each value that is not None."""
    flags = (
        word for name, value in values.items() if value is not None for word in _words(SETTINGS[name], value)
    )
    return shell_command("splitbrain", *words, "--seed", str(seed), *flags)


def words_of(config: Config, names: Collection[str]) -> list[str]:
    """Return the flags that give these settings their values, without secrets."""
    values = values_of(printable(config))
    rows = (row for name, row in SETTINGS.items() if name in names and name in values)
    return [word for row in rows for word in _words(row, values[row.name])]


def printable(config: Config) -> Config:
    """Hide secrets, and make paths relative so that a command also works in another checkout."""
    return map_paths(concealed(config), lambda _row, path: from_here(path))


def _run_values(config: Config, pinned: Collection[str]) -> dict[str, Any]:
    """Return the settings that a `run` command must spell out, with their values."""
    names = {*changed_settings(config), *pinned} - {
        "seed",
        "store",
        "added_faults",
    }  # `faults` has those of a seed
    if config.failover_s is not None or config.restart_s is not None:
        names.update(name for name in FITTED if name != "liveness_bound_s" or config.liveness)
    if "system" in names:  # a system may have its own default faults, so always spell out the faults
        names.add("faults")
    values = values_of(config)
    return {name: values[name] for name in Config.__struct_fields__ if name in names}


def _has_default_requirements(config: Config, explicit: Collection[str]) -> bool:
    """Whether `run` would derive the same `require_effect` and `require_failover` without flags for them."""
    undecided = replace(config, require_effect=None, require_failover=None)
    # Derive them as a single run does. `for_campaign` then converts the result to the form that `config` has.
    return for_campaign(with_failover_decided(for_single_run(undecided, explicit))) == config


def _words(row: Setting, value: Any) -> Iterator[str]:
    """Yield the command-line words that give a setting this value."""
    if row.type is bool:
        yield row.flag if value else f"--no-{row.flag.removeprefix('--')}"
        return
    for text in _arguments(row, value):
        # argparse would take a separate value that starts with "-" for another flag.
        yield from [f"{row.flag}={text}"] if text.startswith("-") else [row.flag, text]


def _arguments(row: Setting, value: Any) -> list[str]:
    """Return the argument of each repetition of the flag."""
    if row.metavar == "N,N":
        return [",".join(map(str, value))]
    if row.path == "file":
        return [str(from_here(file)) for file in as_tuple(value)]
    if row.type is dict:
        return [f"{key}={json.dumps(item)}" for key, item in value.items()]
    if row.type is tuple:
        return list(value) or (["none"] if row.name == "faults" else [])
    return [value if isinstance(value, str) else repr(value).removesuffix(".0")]
