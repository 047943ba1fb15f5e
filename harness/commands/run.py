"""`splitbrain run`: run a workload against a cluster under faults, and judge what was recorded."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace
from rich.markup import escape

from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.clusters import left_running
from splitbrain.harness.commands import next_steps
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.progress import ProgressLine, RunProgress
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.config import flags
from splitbrain.harness.config.obstacles import omit
from splitbrain.harness.config.own_code import short
from splitbrain.harness.errors import EXIT_CODES, Valid
from splitbrain.harness.plan import Plan, timing_of
from splitbrain.harness.record import files
from splitbrain.harness.report import summary
from splitbrain.harness.run.execute import CrashInMeasurementError, Execution
from splitbrain.harness.subjects import settings, single_run, subject_of
from splitbrain.harness.subjects.prepare import CONCURRENCY_ONLY, Prepared, prepare
from splitbrain.harness.verdict import exercise, report
from splitbrain.harness.verdict.signature import describe_and_quote

EXAMPLES = """\
examples:
  splitbrain run --bug stale-read --seed 1
      find a deliberate bug of the built-in Raft store, in the simulator
  splitbrain run --system etcd --cluster local --nodes 3 --fault partition
      test an installed etcd under network partitions
  splitbrain run --system mydb.py:MyDb --cluster compose --file compose.yaml
      test your own containers through your adapter; see docs/own-system.md
"""
#: As flags, these would keep a sweep from some of its kinds of run.
SETTINGS_OF_ONE_RUN = (
    "faults", "fault_interval_s", "fault_intensity", "fault_length_s", "require_effect", "time_limit_s", "rate_hz",
)  # fmt: skip
RERUN_CHARS_MAX = 110  # in the one-screen summary; a longer rerun command appears only in report.txt


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the examples, and the flags of all settings."""
    parser.description = f"{parser.description}\n\n{EXAMPLES}"
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    flags.add_run_flags(parser, hidden=("basic_checks",))
    add_leave_running_flag(parser)
    # Earlier releases accepted these abbreviations of --leaderless.
    parser.add_argument(
        "--le", "--lea", dest="leaderless", action="store_const", const=True, help=argparse.SUPPRESS
    )
    add_verbose_flag(parser, shows_sources=True)
    parser.add_argument(
        "--json", action="store_true", help="print one JSON object as the last line of standard output"
    )


def main(args: argparse.Namespace) -> int:
    """Load, plan, run, check, report."""
    console = Console(stderr=args.json)
    try:
        plan, rerun_command, prepared = plan_of(args)
    except CrashInMeasurementError as crash:
        console.print_plain("a node exited while the system was measured, so that run is judged")
        print_summary(crash.execution, console, is_verbose=args.verbose)
        return _conclude(crash.execution, args)
    plan = single_run.validate_plan(plan)
    if args.leave_running:
        left_running.check(plan)
    with new_run(Path(plan.config.store), plan) as run_dir:
        console.print(_headline(plan), highlight=False, soft_wrap=True)
        with left_running.deferred(is_on=args.leave_running) as nodes:
            execution = run_with_progress(plan, run_dir, console, rerun_command=rerun_command)
            execution = execution.explained(prepared.choices(plan.seed))
            nodes.is_kept = execution.results.verdict == "invalid"
        print_summary(
            execution,
            console,
            is_verbose=args.verbose,
            is_seed_random=prepared.config.seed is None,
            origin=next_steps.Origin(prepared.config, prepared.explicit, args.config),
        )
        if nodes.lines:
            console.print_plain(*nodes.lines)
        return _conclude(execution, args)


def _conclude(execution: Execution, args: argparse.Namespace) -> int:
    """Print the line of `--json`, and return the exit code."""
    if args.json:
        fields = execution.results.summary()
        fields["explanation"] = [line for check in execution.checks for line in report.explanation(check)]
        sys.stdout.write(json.dumps(fields) + "\n")
    return EXIT_CODES[execution.results.verdict]


def plan_of(args: argparse.Namespace) -> tuple[Plan, str, Prepared]:
    """Draw the plan that the flags describe; return it, the command that repeats it, and its settings."""
    fault_plan = Path(args.fault_plan) if args.fault_plan is not None else None
    prepared = prepare(settings.load(args.config, flags.options_of(args)), "run", fault_plan=fault_plan)
    if args.verbose:
        Console(stderr=args.json).print_plain(*prepared.source_lines())
    plan = prepared.plan()
    return plan, settings.rerun_command(plan.config, plan.seed, fault_plan), prepared


def _headline(plan: Plan) -> str:
    config = plan.config
    if config.is_scenario:
        faults = escape(", ".join(config.faults)) or "none"
        return f"[bold]seed {plan.seed}[/]: scenario {escape(short(config.system))}, faults: {faults}"
    bug = f", seeded bug {config.bug}" if config.bug else ""
    fault_source = "from a fault plan" if plan.faults else "none"
    timing_note = ""
    if config.faults and timing_of(config) is not None:
        failover = f"a failover of {config.failover_s:g} s" if config.failover_s else "no failover"
        timing_note = f"; faults are timed for {failover} and a restart of {config.restart_s or 0:g} s"
    depth = " (with sockets, HTTP and files)" if config.depth == "whole" else ""
    location = "in the simulator" if config.cluster_kind.is_simulated else f"on cluster {config.cluster}"
    return (
        f"[bold]seed {plan.seed}[/]: {escape(short(config.system))} {location}{depth}, "
        f"{counted(config.nodes, 'node')}, workload "
        f"{escape(short(config.workload))}, {counted(config.concurrency, 'client')}, {config.rate_hz:g} ops/s for "
        f"{config.time_limit_s:g} s, {counted(len(plan.faults), 'fault')} planned ("
        f"{escape(', '.join(config.faults)) or fault_source}){bug}{timing_note}"
    )


def run_with_progress(plan: Plan, run_dir: Path, console: Console, *, rerun_command: str = "") -> Execution:
    """Execute a plan and write its HTML report, with a line of progress."""
    with ProgressLine(console) as line:
        execution = subject_of(plan.config).execute(plan, run_dir, RunProgress(line, plan))
    if rerun_command and execution.results.verdict != "valid":
        return execution.revise(rerun_command=rerun_command)
    return execution


def add_leave_running_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--leave-running",
        action="store_true",
        help="on docker and compose, keep the nodes of a failed run until `doctor --heal`",
    )


def add_node_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--node",
        dest="hosts",
        action="append",
        metavar="HOST[:PORT]",
        help="permit requests to a node of an external cluster; `replay` also takes other addresses than the plan's",
    )


def add_verbose_flag(parser: argparse.ArgumentParser, *, shows_sources: bool = False) -> None:
    sources = ", and the source of each changed setting" if shows_sources else ""
    parser.add_argument(
        "--verbose",
        action="store_true",
        help=f"print all evidence of a failure, the statistics, and the remedy for each gap{sources}",
    )


def print_summary(
    execution: Execution,
    console: Console,
    *,
    is_verbose: bool = False,
    is_seed_random: bool = False,
    origin: next_steps.Origin | None = None,
) -> None:
    """Print the evidence and the conclusion of a run. With an `origin`, a pass on real servers has next steps."""
    margin = [] if execution.results.verdict == "valid" and not is_verbose else [""]
    console.print_plain(*margin, *summary.evidence(execution, is_verbose=is_verbose), *margin)
    results, figures, steps = execution.results, exercise.of_checks(execution.checks), []
    if results.failure is not None:
        steps = [f"{name} it: {files.command(name, results.run_dir)}" for name in ("replay", "shrink")]
    elif results.verdict == "valid" and figures and figures.profile and origin:
        steps = _steps_after_pass(figures, origin)
    print_conclusion(
        execution,
        console,
        results.verdict,
        steps,
        is_verbose=is_verbose,
        is_seed_random=is_seed_random,
    )


def _steps_after_pass(figures: exercise.Exercise, origin: next_steps.Origin) -> list[str]:
    """Propose a sweep that chooses its own faults and load, except what the user's file has fixed."""
    if not origin.config.cluster_kind.is_external:  # there, a sweep has only the faults that it is given
        in_file = origin.names_in_file()
        origin = origin.without([name for name in SETTINGS_OF_ONE_RUN if name not in in_file])
        if "faults" in in_file:
            figures = replace(figures, narrowing=omit("`faults` is set", "--fault"))
    return next_steps.after_pass(figures, origin, "look for bugs", origin.sweep_command())


def print_conclusion(
    execution: Execution,
    console: Console,
    verdict: Valid,
    steps: Sequence[str],
    *,
    is_verbose: bool,
    is_seed_random: bool = False,
) -> None:
    """Print the verdict, the run directory, the next steps, and the seed last."""
    results, run_dir = execution.results, execution.results.run_dir
    times = (
        "{:.1f} s simulated in {:.1f} s"
        if execution.plan.config.cluster_kind.has_virtual_time
        else "ran for {:.1f} s, {:.1f} s in total"
    )
    console.print_verdict(
        verdict,
        f"{results.ops} ops: {results.ok} ok, {results.fail} fail, {results.info} info (outcome unknown); "
        f"{report.fault_count(results, len(execution.plan.faults))}; "
        f"{times.format(results.sim_seconds, results.wall_seconds)}",
    )
    if execution.plan.config.cluster_kind.is_external and not execution.plan.faults:
        console.print_plain(CONCURRENCY_ONLY)
    if results.verdict == "invalid" and results.signature:
        console.print_plain(
            f"failure: {one_line(describe_and_quote(results.signature, is_brief=not is_verbose))}"
        )
    rerun = report.rerun_lines(results)
    if results.failure is not None:
        steps = [f"read more: {Path(run_dir) / files.PAGE}, or {files.REPORT} beside it", *steps]
        rerun = [line for line in rerun if is_verbose or len(line) <= RERUN_CHARS_MAX]
    console.print_plain(*rerun, f"stored in {one_line(run_dir)}", *(f"  {one_line(step)}" for step in steps))
    seed_origin = "random " if is_seed_random else ""
    console.print(f"this run used {seed_origin}[bold]seed {results.seed}[/]", highlight=False)
