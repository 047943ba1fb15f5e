"""`splitbrain hunt`: mutation testing, which measures how soon the search over seeds finds each seeded bug.

A mutant is the system with one seeded change. An equivalent mutant is a harmless change, which no check may report.
A bug's `breaks` lists the properties that it violates; it is empty for a harmless change.

A result has two detections: `first` by any check, including the invariants inside the nodes, and `by_history` from the
clients' history alone. In the summary, "dead" is the number of bugs that were found.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.commands.console import Console
from splitbrain.harness.definition import drivers
from splitbrain.harness.definition.config import Config, seconds
from splitbrain.harness.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, ConfigError, unknown_name
from splitbrain.harness.search.sweep import hunt, pool
from splitbrain.harness.search.sweep.hunt import Detection, HuntResult, Mutant
from splitbrain.harness.store.failure import CRASH

BUDGET, SHRINK = "60s", "10s"  # the defaults of --budget and --shrink
LIVENESS = "LV"  # the code for liveness in a bug's `breaks`


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--bug",
        action="append",
        metavar="NAME",
        dest="bugs",
        help="search only for this seeded bug; repeatable (default: all)",
    )
    add(
        "--budget", metavar="TIME", default=BUDGET, help=f"CPU time to search for each bug (default {BUDGET})"
    )
    add(
        "--shrink", metavar="TIME", default=SHRINK,
        help=f"CPU time to shrink the first failure of each bug, or `none` to skip shrinking (default {SHRINK})",
    )  # fmt: skip
    add(
        "--system",
        default=drivers.RAFT,
        help=f"the system whose seeded bugs to search for (default {drivers.RAFT})",
    )
    add(
        "--jobs",
        type=int,
        metavar="N",
        help="number of bugs to search for in parallel (default: one for each core)",
    )
    add("--markdown", action="store_true", help="print a Markdown table and a summary")
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Search for each bug and print the results, including the partial ones after Ctrl-C.

    The exit code is 1 if an equivalent mutant was reported, and 2 for a missed bug or an interruption.
    """
    mutants = _mutants(args)
    jobs = pool.job_count(args.jobs)
    console = Console(stderr=args.json or args.markdown)

    def print_line(line: str) -> None:
        console.print_plain(line)

    results_by_name: dict[str, HuntResult] = {}
    outcomes = pool.results(
        iter(mutants),
        min(jobs, len(mutants)),
        pool.local(jobs),
        work=hunt.hunt,
        failed=hunt.failed,
        idle=lambda: None,
    )
    is_interrupted = False
    with contextlib.closing(outcomes):
        try:
            for outcome in outcomes:
                results_by_name[outcome.name] = outcome
                print_line(describe_outcome(outcome))
                if outcome.first is not None:
                    print_line(f"    to rerun this seed: {outcome.first.command}")
        except KeyboardInterrupt:
            is_interrupted = True
            print_line(
                f"interrupted; the search had finished for {len(results_by_name)} of {counted(len(mutants), 'bug')}"
            )
    results = [results_by_name[mutant.name] for mutant in mutants if mutant.name in results_by_name]
    summary = hunt.summary(results)
    if results:
        print_line(_summary_line(summary))
    if args.markdown:
        sys.stdout.write("\n".join(markdown(results, drivers.by_name(args.system).bugs, args.budget)) + "\n")
    if args.json:
        rows = [msgspec.to_builtins(result) | {"state": result.state} for result in results]
        sys.stdout.write(json.dumps(summary | {"interrupted": is_interrupted, "rows": rows}) + "\n")
    states = {result.state for result in results}
    if "killed" in states:  # a check reported an equivalent mutant
        return EXIT_INVALID
    return EXIT_UNKNOWN if is_interrupted or states & {"missed", "failed"} else EXIT_VALID


def _mutants(args: argparse.Namespace) -> list[Mutant]:
    bugs = drivers.by_name(args.system).bugs
    if not bugs:
        raise ConfigError(f"the system {args.system} has no seeded bugs; remove --system")
    for name in args.bugs or ():
        if name not in bugs:
            raise ConfigError(unknown_name("bug", name, bugs))
    budget_s = seconds(args.budget, "--budget")
    shrink_s = 0.0 if args.shrink in ("none", "0", "0s") else seconds(args.shrink, "--shrink")
    return [
        Mutant(Config(system=args.system, bug=name), name, not bug.breaks, budget_s, shrink_s)
        for name, bug in bugs.items()
        if not args.bugs or name in args.bugs
    ]


def describe_outcome(outcome: HuntResult) -> str:
    """Describe how a bug was found, with one line for each finding.

    >>> describe_outcome(HuntResult("stale-read", False, Detection(2, 0.7, "linearizable", "register"), None, 3, 0.7))
    'stale-read: found by the linearizable check (workload register) at seed 2, after 0.7 s'
    """
    if outcome.trouble:
        return f"{outcome.name}: the search ended with an error: {outcome.trouble}"
    if outcome.first is None:
        state = (
            "no check failed, as expected for this harmless change," if outcome.is_equivalent else "not found"
        )
        return f"{outcome.name}: {state} in {counted(outcome.runs, 'seed')} ({outcome.seconds:g} s)"
    first = outcome.first
    state = "this harmless change was wrongly reported" if outcome.is_equivalent else "found"
    detector = "a node crash" if first.by == CRASH else f"the {first.by} check"
    line = (
        f"{outcome.name}: {state} by {detector} (workload {first.workload}) at seed {first.seed}, "
        f"after {first.seconds:g} s"
    )
    if outcome.by_history is not None and outcome.by_history != first:
        line += (
            f"\n    the bug first showed in the client history at seed {outcome.by_history.seed}, after "
            f"{outcome.by_history.seconds:g} s"
        )
    if outcome.size is not None:
        ops, faults = outcome.size
        line += (
            f"\n    the first failing run was shrunk to {counted(ops, 'client operation')} and "
            f"{counted(faults, 'fault')}"
        )
    return line


def _summary_line(summary: dict[str, object]) -> str:
    missed = summary["missed"]
    assert isinstance(missed, list), "names"
    line = (
        f"{summary['dead']} of {summary['bugs']} bugs found, {summary['by_history']} of them visible to "
        "clients (found without Raft's internal invariants)"
    )
    if summary["dead"]:
        line += (
            f"; time to find a bug: median {summary['median_seconds']:g} s, maximum "
            f"{summary['slowest_seconds']:g} s"
        )
    return line + (f"; missed: {', '.join(missed)}" if missed else "")


HEADER = (
    "| bug | what is wrong | breaks | needs | found by | seeds | seconds | by history alone | operations left "
    "| faults left |"
)


def markdown(results: Sequence[HuntResult], bugs: Mapping[str, Any], budget: str) -> list[str]:
    """Return the lines of a Markdown table with the result for each bug, followed by a short summary."""
    lines = [HEADER, "|" + "---|" * (HEADER.count("|") - 1)]
    for result in results:
        if not result.is_equivalent:
            bug = bugs[result.name]
            bug_cells = f"`{result.name}` | {bug.summary} | {' '.join(bug.breaks)} | {' '.join(bug.needs)}"
            size = " | " if result.size is None else f"{result.size[0]} | {result.size[1]}"
            line = f"| {bug_cells} | {_detection_cells(result.first)} | {_history_cell(result)} | {size} |"
            lines.append(line.replace("  |", " |").replace("  |", " |"))  # one space in an empty cell
    return [*lines, "", *_summary_sentences(hunt.summary(results), budget), *_safety_summary(results, bugs)]


def _safety_summary(results: Sequence[HuntResult], bugs: Mapping[str, Any]) -> Iterator[str]:
    """Summarize the safety bugs separately, since a liveness bug never makes a history invalid."""
    safety_bugs = [result for result in results if set(bugs[result.name].breaks) - {LIVENESS}]
    if safety_bugs:
        shown = sum(result.by_history is not None for result in safety_bugs)
        yield f"Of {counted(len(safety_bugs), 'safety bug')}, histories alone showed {shown}."


def _summary_sentences(summary: Mapping[str, Any], budget: str) -> Iterator[str]:
    text = (
        f"With {budget} of CPU time for each, {summary['dead']} of {summary['bugs']} bugs were found, "
        f"{summary['by_history']} by histories alone"
    )
    if summary["dead"]:
        text += f"; the median took {summary['median_seconds']:.1f} s, the slowest {summary['slowest_seconds']:.1f} s"
    yield f"{text}."
    if summary["median_size"] is not None:
        operations, faults = summary["median_size"]
        size = f"{counted(operations, 'operation')} or fewer, and half to {counted(faults, 'fault')} or fewer"
        yield f"Half of the first failures came down to {size}."


def _detection_cells(first: Detection | None) -> str:
    """Return the cells "found by", "seeds" (how many were run, starting with seed 0) and "seconds"."""
    return "missed | | " if first is None else f"{first.by} | {first.seed + 1} | {first.seconds:.1f}"


def _history_cell(result: HuntResult) -> str:
    return "no" if result.by_history is None else f"{result.by_history.seconds:.1f}"
