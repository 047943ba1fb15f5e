"""`splitbrain bugs`: list a system's seeded bugs, which are deliberate defects that `--bug` switches on."""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any

from rich.padding import Padding
from rich.text import Text

from splitbrain.harness.commands.console import Console
from splitbrain.harness.definition import drivers


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--system", default="raft", help="the system whose seeded bugs to list (default raft)"
    )
    parser.add_argument("--json", action="store_true", help="print a JSON list of objects")


# The guarantees that a bug can break, by their codes in the catalogue `raft.bugs`.
BREAKS = {
    "LW": "lost writes",
    "SR": "stale reads",
    "SB": "two leaders",
    "DV": "diverging nodes",
    "DU": "writes that are applied twice or wrongly reported as failed",
    "LV": "liveness",
    "LE": "leases that end early",
    "WG": "missed watch events",
    "TX": "transactions that are not atomic",
}


# The conditions that expose a bug, by their codes in the same catalogue.
NEEDS = {
    "P": "partitions",
    "C": "crashes",
    "R": "a restart of all nodes",
    "D": "unreliable message delivery",
    "Z": "pauses",
    "E": "an even number of nodes (--nodes 4)",
    "M": "membership changes (--fault membership)",
    "F": "damaged files (--fault truncate)",
}


def _needs(bug: Any) -> str:
    return (
        ", ".join(NEEDS.get(need_code, need_code) for need_code in bug.needs)
        or "client operations alone, without faults"
    )


def _breaks(bug: Any) -> str:
    return ", ".join(BREAKS.get(code, code) for code in bug.breaks) or "nothing (an equivalent mutant)"


def _details(bug: Any) -> list[str]:
    """Return the lines under a bug's summary."""
    if not bug.breaks:
        return ["effects: none; this change is harmless (an equivalent mutant), so no check should fail"]
    return [
        f"effects: {_breaks(bug).replace('liveness', 'loss of liveness')}",
        f"exposed by: {_needs(bug)}",
        f"references: {bug.reference}",
    ]


def main(args: argparse.Namespace) -> int:
    """Print the catalogue."""
    bugs = drivers.by_name(args.system).bugs
    if args.json:
        rows = [
            {
                "name": bug.name,
                "summary": bug.summary,
                "breaks": _breaks(bug),
                "needs": _needs(bug),
                "reference": bug.reference,
            }
            for bug in bugs.values()
        ]
        sys.stdout.write(json.dumps(rows) + "\n")
        return 0
    console = Console()
    for bug in bugs.values():
        console.print(f"[bold]{bug.name}[/]", highlight=False)
        console.print(Padding(bug.summary, (0, 0, 0, 4)), highlight=False, markup=False)
        for line in _details(bug):
            console.print(Padding(Text(line, style="dim"), (0, 0, 0, 4)), highlight=False)
    return 0
