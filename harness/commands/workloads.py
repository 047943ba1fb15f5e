"""`splitbrain workloads`: list the workloads, or with `--measure` test which bugs each one finds."""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any

import msgspec
from rich.padding import Padding
from rich.text import Text

from splitbrain.harness import clusters
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.measure import BUGS, is_served, table
from splitbrain.harness.definition import drivers, workloads
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, flags, load, located
from splitbrain.harness.definition.config.resolve import resolve_object
from splitbrain.harness.definition.config.table import DEPLOYMENT_SETTINGS, SETTINGS
from splitbrain.harness.definition.workloads import WORKLOADS
from splitbrain.harness.definition.workloads.base import Workload, defaults_of
from splitbrain.harness.errors import ConfigError, unknown_name
from splitbrain.harness.search.subjects.prepare import prepare

#: The general settings that `--measure` offers as flags.
_SETTINGS = (
    *DEPLOYMENT_SETTINGS, "store", "nodes", "time_limit_s", "rate_hz", "faults", "fault_interval_s", "concurrency",
    "op_timeout_ms",
)  # fmt: skip
_DEFAULTS = {"time_limit_s": 20.0}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--json", action="store_true", help="print a JSON list of objects")
    add(
        "--measure", action="store_true",
        help="run each workload with seeded bugs, and print a Markdown table of which workload finds which bug",
    )  # fmt: skip
    add("--workload", action="append", metavar="NAME", help="measure only this workload; repeatable")
    add(
        "--system", action="append", metavar="NAME", dest="systems",
        help="with --measure: test this system instead of the seeded bugs, and show which workloads "
        "found an anomaly; repeatable",
    )  # fmt: skip
    add(
        "--bug",
        action="append",
        metavar="NAME",
        help=f"measure with this seeded bug; repeatable (default {', '.join(BUGS)})",
    )
    add(
        "--seeds",
        type=int,
        default=3,
        metavar="N",
        help="number of seeds to try for each pair of workload and bug (default 3)",
    )
    add("--jobs", type=int, default=1, metavar="N", help="number of parallel runs (default 1)")
    flags.add_flags(parser, (SETTINGS[name] for name in _SETTINGS), _DEFAULTS)


def main(args: argparse.Namespace) -> int:
    """Print the list, or measure."""
    if args.measure:
        return _measure(args)
    if args.json:
        sys.stdout.write(json.dumps([_to_json(workload) for workload in WORKLOADS.values()]) + "\n")
        return 0
    console = Console()
    for workload in WORKLOADS.values():
        console.print(Text(workload.name, style="bold"))
        console.print(Padding(Text(workload.summary), (0, 0, 0, 4)))
        for name, option in workload.options.items():
            line = f"--option {name}=VALUE  {option.help} (default: {json.dumps(option.default)})"
            console.print(Padding(Text(line), (0, 0, 0, 8)))
        console.print(Padding(Text(f"checks: {_checker_names(workload)}"), (0, 0, 1, 4)))
    return 0


def _measure(args: argparse.Namespace) -> int:
    # `located` makes the path of a user-defined workload absolute.
    workload_names = [located(Config(workload=name)).workload for name in args.workload or WORKLOADS]
    for name in workload_names:
        workloads.by_name(name)  # raises if the name is unknown
    if args.systems and args.systems != [drivers.RAFT]:
        return _measure_systems(args, workload_names)
    bugs = args.bug or [*BUGS]
    known_bugs = drivers.by_name(drivers.RAFT).bugs
    for bug in bugs:
        if bug not in known_bugs:
            raise ConfigError(unknown_name("bug", bug, known_bugs))
    if args.seeds < 1 or args.jobs < 1:
        raise ConfigError("--seeds and --jobs must be 1 or more")
    base = load(None, _DEFAULTS | flags.options_of(args, _SETTINGS))
    clusters.check(plans.draw(base, 0))
    _print_progress(
        f"{len(workload_names)} workloads, each without a bug and with {len(bugs)} seeded bugs: up to {args.seeds} "
        f"runs of {base.time_limit_s:g} s for each pair"
    )
    sys.stdout.write(table(base, workload_names, bugs, args.seeds, args.jobs, _print_progress))
    return 0


def _measure_systems(args: argparse.Namespace, names: list[str]) -> int:
    """Print the table with a column for each system instead of each bug."""
    if args.bug:
        raise ConfigError("only the system raft has seeded bugs; remove --bug, or --system")
    if args.seeds < 1 or args.jobs < 1:
        raise ConfigError("--seeds and --jobs must be 1 or more")
    config = load(None, _DEFAULTS | flags.options_of(args, _SETTINGS) | {"system": args.systems[0]})
    config = clusters.with_nodes(config)
    columns = [located(msgspec.structs.replace(config, system=name)).system for name in args.systems]
    served = {
        column: [
            name for name in names if is_served(msgspec.structs.replace(config, system=column, workload=name))
        ]
        for column in columns
    }
    names = [name for name in names if any(name in supported for supported in served.values())]
    if not names:
        raise ConfigError(
            f"{', '.join(args.systems)} support none of these workloads; see docs/own-system.md"
        )
    # Before the long measurement, check with one sample plan that each system can run on this machine.
    for column, supported in served.items():
        for workload in supported[:1]:  # the first, if there is one
            sample = msgspec.structs.replace(config, system=column, workload=workload)
            draft = prepare(resolve_object(sample), "draft", times="ignored", log=lambda _note: None)
            clusters.check(draft.plan(0))
    _print_progress(
        f"{len(names)} workloads on {len(columns)} systems: up to {args.seeds} runs of {config.time_limit_s:g} s each"
    )
    sys.stdout.write(table(config, names, columns, args.seeds, args.jobs, _print_progress, by_system=True))
    return 0


def _print_progress(line: str) -> None:
    sys.stderr.write(line + "\n")


def _to_json(workload: Workload) -> dict[str, Any]:
    return {
        "name": workload.name,
        "summary": workload.summary,
        "options": [
            {"name": name, "default": option.default, "help": option.help}
            for name, option in workload.options.items()
        ],
        "checker": _checker_names(workload),
    }


def _checker_names(workload: Workload) -> str:
    """Return the names of a workload's model and checkers."""
    calls = workload.checkers(defaults_of(workload.options))
    names = [f"linearizable ({workload.model})"] if workload.model else []
    return ", ".join([*names, *(call.name for call in calls)])
