"""One module a command, each with `add_arguments(parser)` and `main(args) -> exit code`.

A command is imported when it is asked for: `splitbrain check` of a small file would otherwise spend most of its time on
importing the simulator. The name of a command is the name of its module.
"""

from __future__ import annotations

import argparse
import importlib
from collections.abc import Mapping
from typing import Protocol, cast

#: Every command, with what it does.
COMMANDS: Mapping[str, str] = {
    "run": "run a workload against a cluster under faults, and check the history",
    "sweep": "run many seeds on all cores; keep failures and group them",
    "nightly": "run saved failures, then fresh seeds of your suites within a time budget; write reports for CI",
    "failures": "keep saved failures between CI jobs with git, also on a protected branch",
    "store": "list, show, tidy up, export and verify stored runs",
    "serve": "show runs, failures and nights in a browser",
    "check": "check recorded histories, also of Jepsen, Elle, Knossos, Maelstrom and Porcupine",
    "replay": "run a stored plan again, and compare the histories",
    "report": "make the page of a stored run again (HTML)",
    "plot": "draw latencies, rates and faults of a stored run over time (SVG)",
    "shrink": "reduce a failing run to the steps that matter, and tell its story",
    "sim": "run your own asyncio program in the simulator: splitbrain sim run MODULE:FACTORY",
    "maelstrom": "test a node that speaks Maelstrom's protocol, with Maelstrom's flags",
    "init": "write an adapter for your database to fill in, with its test and a nightly job",
    "verify": "test the adapter for your database against the real system",
    "hunt": "measure how soon a plain sweep finds each seeded bug",
    "bugs": "list the seeded bugs, for `splitbrain run --bug NAME`",
    "workloads": "list the workloads and their options, for `splitbrain run --workload NAME --option NAME=VALUE`",
    "warmup": "compile the fast checkers ahead of time",
    "doctor": "say which clusters and faults this machine supports; remove leftovers of killed runs",
    "images": "build the images for --cluster docker: a node, and the load balancer",
}


#: What to say of a run that was interrupted too early.
NOT_BEGUN = "interrupted before the run began; nothing was recorded"


class Command(Protocol):
    """What a module of this package offers."""

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """The command's options."""

    def main(self, args: argparse.Namespace) -> int:
        """Does it; returns the exit code."""


def load(name: str) -> Command:
    """The command of that name, one of `COMMANDS`."""
    return cast("Command", importlib.import_module(f"splitbrain.harness.commands.{name}"))
