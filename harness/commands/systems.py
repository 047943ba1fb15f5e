"""`splitbrain systems`: list the systems that `--system` knows by name."""

from __future__ import annotations

import argparse
import json
import sys
from typing import NamedTuple

from splitbrain.harness import parts
from splitbrain.harness.commands.listing import print_listing
from splitbrain.harness.definition import drivers
from splitbrain.harness.definition.config import availability
from splitbrain.harness.definition.drivers.raft.contracts import CONTRACTS
from splitbrain.harness.errors import SetupError

RAFT_SUMMARY = "The built-in Raft key-value store; the only system that also runs in the simulator."


class _Entry(NamedTuple):
    name: str
    summary: str
    workloads: list[str]
    missing: str  # why the adapter cannot be imported here


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--json", action="store_true", help="print a JSON list of objects")


def main(args: argparse.Namespace) -> int:
    """Print the list."""
    entries = [_entry(name) for name in drivers.names()]
    if args.json:
        sys.stdout.write(json.dumps([entry._asdict() for entry in entries]) + "\n")
        return 0
    print_listing(
        "systems",
        {
            entry.name: f"{entry.summary} {entry.missing or 'Workloads: ' + ', '.join(entry.workloads)}"
            for entry in entries
        },
    )
    sys.stdout.write(
        f"Test a system with `splitbrain run --system NAME --cluster {availability.default_cluster()}`; "
        "`splitbrain init` "
        "creates an adapter template for your own.\n"
    )
    return 0


def _entry(name: str) -> _Entry:
    if name == drivers.RAFT:
        return _Entry(name, RAFT_SUMMARY, list(CONTRACTS), "")
    adapters = parts.load("built-in adapters")
    try:
        return _Entry(name, adapters.summary(name), adapters.workloads(name), "")
    except SetupError as error:
        return _Entry(name, adapters.summary(name), [], str(error))
