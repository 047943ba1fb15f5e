"""`splitbrain faults`: list the kinds of fault by category."""

from __future__ import annotations

import argparse
import json
import sys

from splitbrain.harness.commands.listing import print_listing
from splitbrain.harness.config import Config
from splitbrain.harness.config.own_code import short
from splitbrain.harness.plan import catalogue_of
from splitbrain.nemesis.plan.kinds import DEFAULT_MIX, HUES, KINDS, FaultKind


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--system", metavar="NAME", default="raft", help="also list the faults that this system defines"
    )
    parser.add_argument("--json", action="store_true", help="print a JSON list of objects")


def main(args: argparse.Namespace) -> int:
    """Print the list."""
    catalogue = catalogue_of(Config(system=args.system))
    if args.json:
        fields = ("name", "category", "summary", "nodes_min", "survivable", "only_with")
        rows = [{field: getattr(kind, field) for field in fields} for kind in catalogue.values()]
        sys.stdout.write(json.dumps(rows) + "\n")
        return 0
    for category in HUES:  # its keys are the categories, in display order
        print_listing(
            category, {name: _describe(kind) for name, kind in KINDS.items() if kind.category == category}
        )
    if user_defined := {name: _describe(kind) for name, kind in catalogue.items() if name not in KINDS}:
        print_listing(short(args.system), user_defined)
    sys.stdout.write(
        "Inject a fault with `splitbrain run --fault NAME`; `splitbrain doctor` shows which faults work "
        "on this machine.\n"
    )
    return 0


def _describe(kind: FaultKind) -> str:
    notes = {
        "injected by default": kind.name in DEFAULT_MIX,
        f"needs at least {kind.nodes_min} nodes": kind.nodes_min > 2,
        f"needs --fault {kind.only_with}": kind.only_with is not None,
        "even a correct Raft implementation may lose data": not kind.survivable,
    }
    applicable = "; ".join(note for note, applies in notes.items() if applies)
    return f"{kind.summary} ({applicable})" if applicable else kind.summary
