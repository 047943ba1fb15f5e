"""`splitbrain bisect`: find the interval of a run in which its failure went from rare to certain.

The run is repeated up to a chosen time, and continued several times with new randomness; a sample counts how many of
those reruns fail. `harness.search.reproduce.bisection` chooses the times.
"""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path

import msgspec

from splitbrain.checkers.formats.unpack import stored
from splitbrain.checkers.verdict.text import one_line
from splitbrain.harness.commands.console import Console
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import availability, durations, flags
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import EXIT_CODES, ConfigError
from splitbrain.harness.report import page
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.search.reproduce.bisection import Bisection
from splitbrain.harness.store import files, links, store

BUDGET_S = 300.0
TRIES, TRIES_MIN, TRIES_MAX = 8, 2, 1_000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("run_dir", type=Path, metavar="RUN_DIR", help="directory of a failing run that replays exactly")
    add(
        "--budget", type=durations.in_seconds, default=BUDGET_S, metavar="TIME",
        help=f"how long to search (default {BUDGET_S:g}s)",
    )  # fmt: skip
    add("--tries", type=int, default=TRIES, metavar="N", help=f"reruns from each time (default {TRIES})")
    flags.add_flags(parser, [SETTINGS["pass_env"]], {})
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Search, print the counts, and mark the interval on the run's page. The exit code is that of the failure."""
    if not args.budget > 0:
        raise ConfigError(f"budget is {args.budget:g}; give a number of seconds above 0")
    if not TRIES_MIN <= args.tries <= TRIES_MAX:
        raise ConfigError(f"tries is {args.tries}; give a number from {TRIES_MIN} to {TRIES_MAX}")
    plan, run_dir = _read_plan(args.run_dir), args.run_dir.resolve()
    console = Console(stderr=args.json)

    def show(line: str) -> None:
        console.print_plain(one_line(line))

    show(f"seed {plan.seed}: rerunning {args.run_dir} with new randomness from chosen times")
    bisection = Bisection(plan, run_dir, args.tries, args.budget)
    remedy = "raise --budget"
    try:
        bisection.search(lambda sample: show(f"  {sample}"))
    except KeyboardInterrupt:  # the samples so far still narrow the interval
        remedy = "let it run longer"
    result = bisection.result
    is_measured = any(sample.runs for sample in result.samples)
    if is_measured:
        store.save(run_dir, files.BISECTION, msgspec.json.encode(result) + b"\n")
        events = excerpt.read(run_dir, bisection.failure, inevitable_s=result.interval_s)
        for line in ("", *events.lines(), "", result.sentence()):
            show(line)
        if not result.is_complete:
            show(f"the search did not finish; {remedy} to narrow the interval")
        show(f"the interval is marked in {page.save(args.run_dir)}")
    else:
        show(f"the search ended before any time was measured; {remedy}, or shrink the run first")
    if args.json:
        sys.stdout.write(json.dumps(msgspec.to_builtins(result) | {"interval_s": result.interval_s}) + "\n")
    return EXIT_CODES["invalid" if is_measured else "unknown"]


def _read_plan(run_dir: Path) -> Plan:
    links.require_contained(run_dir)
    if not stored(run_dir / files.HISTORY).exists():
        raise ConfigError(
            f"{run_dir} is not the directory of a run; give one. `splitbrain replay` makes one from a saved failure"
        )
    plan = plans.read(run_dir / files.PLAN, allow_code=True)
    if plan.config.repeatability == "statistical":
        raise ConfigError(
            f"run {run_dir}: its nodes ran on real time, so it cannot be repeated exactly; "
            + availability.advice_for(
                "virtual", "first reproduce it on virtual time, as with `splitbrain replay --cluster virtual`"
            )
        )
    return plan
