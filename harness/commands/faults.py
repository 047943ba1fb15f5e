"""`splitbrain faults`: list the families of faults, or the kinds of one family."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterable

from splitbrain.harness.commands.listing import print_listing
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.plan import catalogue_of
from splitbrain.harness.errors import ConfigError, unknown_name
from splitbrain.nemesis.plan.families import FAMILIES, family_of
from splitbrain.nemesis.plan.kinds import DEFAULT_MIX, HUES, KINDS, SCRIPTS, FaultKind

ALL_SCRIPTS = "scripts"
EXAMPLES = {
    "latency": (
        "To set the delay, give `--fault latency:200ms`, or with a target `--fault latency:n1:200ms`.\n"
        "To delay all messages for the first 5 s, save this, and give `--fault-plan FILE`:\n"
        '[{"start_ms":0,"stop_ms":5000,"fault":{"fault":"latency","delay_ms":200,"aim":"all"}}]\n'
    ),
    "loss": "To set the share, give `--fault loss:10%`, or with a target `--fault loss:n1:10%`.\n",
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "family",
        nargs="?",
        metavar="FAMILY",
        help=f"list the kinds of this family, such as partition; `{ALL_SCRIPTS}` lists those of sweeps",
    )
    parser.add_argument(
        "--system", metavar="NAME", default="raft", help="also list the faults that this system defines"
    )
    parser.add_argument("--json", action="store_true", help="print a JSON list, with an object for each kind")


def main(args: argparse.Namespace) -> int:
    """Print the list."""
    catalogue = catalogue_of(Config(system=args.system))
    kinds = list(catalogue.values())
    title = family_of(args.family or "")
    if args.family == ALL_SCRIPTS and ALL_SCRIPTS not in catalogue:
        kinds = list(SCRIPTS.values())
    elif args.family is not None:
        if args.family not in catalogue:
            raise ConfigError(unknown_name("fault", args.family, catalogue, "faults"))
        kinds = [kind for kind in kinds if family_of(kind.name) == title]
    if args.json:
        fields = ("name", "category", "summary", "nodes_min", "survivable", "only_with")
        rows = [
            {field: getattr(kind, field) for field in fields} | {"family": family_of(kind.name)}
            for kind in kinds
        ]
        sys.stdout.write(json.dumps(rows) + "\n")
        return 0
    if args.family is not None:
        listed = [
            kind for kind in kinds if kind.name not in SCRIPTS or args.family in (kind.name, ALL_SCRIPTS)
        ]
        _print_kinds(title, listed)
        sys.stdout.write(EXAMPLES.get(title, ""))
    else:
        _print_families()
        if user_defined := [kind for kind in kinds if kind.name not in KINDS]:
            _print_kinds(short(args.system), user_defined)
        sys.stdout.write(f"The default faults are {', '.join(DEFAULT_MIX)}.\n")
        sys.stdout.write("`splitbrain faults FAMILY` lists the kinds of a family.\n")
        sys.stdout.write(
            f"`splitbrain faults {ALL_SCRIPTS}` lists the faults that sweeps choose themselves.\n"
        )
    sys.stdout.write(
        "Inject a fault with `splitbrain run --fault NAME`.\n"
        "`splitbrain doctor` shows which faults work on this machine.\n"
    )
    return 0


def _print_families() -> None:
    for category in HUES:  # its keys are the categories, in display order
        families = (family for family in FAMILIES if KINDS[family].category == category)
        print_listing(category, {name: FAMILIES[name][0] for name in families})


def _print_kinds(title: str, kinds: Iterable[FaultKind]) -> None:
    print_listing(title, {kind.name: _describe(kind) for kind in kinds})


def _describe(kind: FaultKind) -> str:
    notes = {
        "injected by default": kind.name in DEFAULT_MIX,
        f"needs at least {kind.nodes_min} nodes": kind.nodes_min > 2,
        f"needs --fault {kind.only_with}": kind.only_with is not None,
        "even a correct Raft implementation may lose data": not kind.survivable,
    }
    applicable = "; ".join(note for note, applies in notes.items() if applies)
    return f"{kind.summary} ({applicable})" if applicable else kind.summary
