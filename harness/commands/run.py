"""`splitbrain run`: run a workload against a cluster under faults, and judge what was recorded."""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
from pathlib import Path

from rich.markup import escape

from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.progress import LiveProgress, PlainProgress
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.config import flags
from splitbrain.harness.config.own_code import short
from splitbrain.harness.errors import EXIT_CODES
from splitbrain.harness.plan import Plan, timing_of
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.subjects import settings, single_run, subject_of
from splitbrain.harness.subjects.base import Subject
from splitbrain.harness.verdict import report
from splitbrain.harness.verdict.signature import describe_and_quote

STYLES = {"valid": "bold green", "invalid": "bold red", "unknown": "bold yellow"}
_PRINT_ORDER = {"invalid": 0, "valid": 1, "unknown": 1}  # failures first; the other checks keep their order


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the flags of all settings."""
    flags.add_run_flags(parser)
    parser.add_argument(
        "--json", action="store_true", help="print one JSON object as the last line of standard output"
    )


def main(args: argparse.Namespace) -> int:
    """Load, plan, run, check, report."""
    plan, again = plan_of(args)
    plan = single_run.prepare(plan)
    with new_run(Path(plan.config.store), plan) as run_dir:
        console = Console(stderr=args.json)
        console.print(_headline(plan), highlight=False, soft_wrap=True)
        execution = run_with_progress(plan, run_dir, console)
        print_summary(execution, console, again)
        if args.json:
            summary = execution.results.summary()
            summary["explanation"] = [
                line for check in execution.checks for line in report.explanation(check)
            ]
            sys.stdout.write(json.dumps(summary) + "\n")
        return EXIT_CODES[execution.results.verdict]


def plan_of(args: argparse.Namespace) -> tuple[Plan, str]:
    """Draw the plan that the flags ask for, and return it with the command that draws it again."""
    fault_plan = Path(args.fault_plan) if args.fault_plan is not None else None
    plan = single_run.draw(*settings.load(args.config, flags.options_of(args)), fault_plan)
    return plan, settings.rerun_command(plan.config, plan.seed, fault_plan)


def _headline(plan: Plan) -> str:
    config = plan.config
    if config.is_scenario:
        faults = escape(", ".join(config.faults)) or "none"
        return f"[bold]seed {plan.seed}[/]: scenario {escape(short(config.system))}, faults: {faults}"
    bug = f", seeded bug {config.bug}" if config.bug else ""
    source = "from a fault plan" if plan.faults else "none"
    fit = ""
    if config.faults and timing_of(config) is not None:
        failover = f"a failover of {config.failover_s:g} s" if config.failover_s else "no failover"
        fit = f"; faults are timed for {failover} and a restart of {config.restart_s or 0:g} s"
    depth = " (with sockets, HTTP and files)" if config.depth == "whole" else ""
    place = "in the simulator" if config.cluster_kind.is_simulated else f"on cluster {config.cluster}"
    return (
        f"[bold]seed {plan.seed}[/]: {escape(short(config.system))} {place}{depth}, "
        f"{counted(config.nodes, 'node')}, workload "
        f"{escape(short(config.workload))}, {counted(config.concurrency, 'client')}, {config.rate_hz:g} ops/s for "
        f"{config.time_limit_s:g} s, {counted(len(plan.faults), 'fault')} planned ("
        f"{escape(', '.join(config.faults)) or source}){bug}{fit}"
    )


def run_with_progress(
    plan: Plan, run_dir: Path, console: Console, subject: Subject | None = None
) -> Execution:
    """Execute with a live display on a terminal, with plain lines elsewhere, and draw what came of it."""
    with contextlib.ExitStack() as stack:
        progress = (
            stack.enter_context(LiveProgress(console, plan))
            if console.is_terminal and plan.debugged_node is None  # gdb needs the terminal
            else PlainProgress(console, plan)
        )
        return (subject or subject_of(plan.config)).execute(plan, run_dir, progress)


def print_summary(execution: Execution, console: Console, again: str = "") -> None:
    """Print the verdict and its evidence, the command that repeats a failure, the run directory, and the seed last."""
    result = execution.results
    verdict = result.verdict
    times = (
        "{:.1f} s simulated in {:.1f} s"
        if execution.plan.config.cluster_kind.has_virtual_time
        else "ran for {:.1f} s, {:.1f} s in total"
    )
    console.print()
    checks = sorted(execution.checks, key=lambda check: _PRINT_ORDER[check.valid])
    told = (line for check in checks for line in report.told_in_run(check, verdict))
    for line in (*told, *report.proofs(result), *report.coverage(result, execution.checks)):
        console.print(line, highlight=False, markup=False, soft_wrap=True)
    console.print()
    console.print(
        f"[{STYLES[verdict]}]{verdict.upper()}[/]  {result.ops} ops: {result.ok} ok, {result.fail} fail, "
        f"{result.info} info (outcome unknown); {counted(result.faults, 'fault')}; "
        + times.format(result.sim_seconds, result.wall_seconds),
        highlight=False,
        soft_wrap=True,
    )
    if verdict == "invalid" and result.signature:
        console.print(
            f"failure: {one_line(describe_and_quote(result.signature))}",
            highlight=False,
            markup=False,
            soft_wrap=True,
        )
    if verdict != "valid" and again:
        console.print(f"to rerun this seed: {again}", highlight=False, markup=False, soft_wrap=True)
    console.print(f"stored in {one_line(result.run_dir)}", highlight=False, markup=False, soft_wrap=True)
    console.print(f"this run used random [bold]seed {result.seed}[/]", highlight=False)
