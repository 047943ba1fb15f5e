"""`splitbrain faults`: list the families of faults, or the kinds of one family."""

from __future__ import annotations

import argparse
import json
import sys
from collections import Counter
from collections.abc import Iterable

from splitbrain.harness.commands.listing import print_listing
from splitbrain.harness.config import Config
from splitbrain.harness.config.own_code import short
from splitbrain.harness.errors import ConfigError, unknown_name
from splitbrain.harness.plan import catalogue_of
from splitbrain.nemesis.plan.families import FAMILIES, family_of
from splitbrain.nemesis.plan.kinds import BASIC_NAMES, DEFAULT_MIX, HUES, KINDS, FaultKind


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "family", nargs="?", metavar="FAMILY", help="list the kinds of this family, such as partition"
    )
    parser.add_argument(
        "--system", metavar="NAME", default="raft", help="also list the faults that this system defines"
    )
    parser.add_argument("--json", action="store_true", help="print a JSON list, with an object for each kind")


def main(args: argparse.Namespace) -> int:
    """Print the list."""
    catalogue = catalogue_of(Config(system=args.system))
    kinds = list(catalogue.values())
    if args.family is not None:
        if args.family not in catalogue:
            raise ConfigError(unknown_name("fault", args.family, catalogue, "faults"))
        kinds = [kind for kind in kinds if family_of(kind.name) == family_of(args.family)]
    if args.json:
        fields = ("name", "category", "summary", "nodes_min", "survivable", "only_with")
        rows = [
            {field: getattr(kind, field) for field in fields} | {"family": family_of(kind.name)}
            for kind in kinds
        ]
        sys.stdout.write(json.dumps(rows) + "\n")
        return 0
    if args.family is not None:
        listed = [kind for kind in kinds if kind.name not in BASIC_NAMES or kind.name == args.family]
        _print_kinds(family_of(args.family), listed)
    else:
        _print_families()
        if user_defined := [kind for kind in kinds if kind.name not in KINDS]:
            _print_kinds(short(args.system), user_defined)
        sys.stdout.write(f"The default faults are {', '.join(DEFAULT_MIX)}.\n")
        sys.stdout.write("`splitbrain faults FAMILY` lists the kinds of a family.\n")
    sys.stdout.write(
        "Inject a fault with `splitbrain run --fault NAME`.\n"
        "`splitbrain doctor` shows which faults work on this machine.\n"
    )
    return 0


def _print_families() -> None:
    sizes = Counter(family_of(name) for name in KINDS if name not in BASIC_NAMES)
    for category in HUES:  # its keys are the categories, in display order
        families = (family for family in FAMILIES if KINDS[family].category == category)
        print_listing(category, {name: f"{FAMILIES[name][0]} ({sizes[name]} kinds)" for name in families})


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
