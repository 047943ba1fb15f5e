"""`splitbrain shrink`: the smallest plan that still violates its model in the same way, and its story."""

from __future__ import annotations

import argparse
import json
import sys
import time
from pathlib import Path
from typing import Any

from msgspec.structs import replace
from rich.markup import escape

from splitbrain.checkers import read_history
from splitbrain.checkers.text import one_line
from splitbrain.checkers.words import counted
from splitbrain.harness import clusters
from splitbrain.harness import plan as plans
from splitbrain.harness.commands.recording import kept, new_run
from splitbrain.harness.console import Console
from splitbrain.harness.errors import EXIT_CODES, ConfigError, InternalError, SetupError
from splitbrain.harness.own_code import MAELSTROM
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import files, store
from splitbrain.harness.run.execute import Execution, execute, present
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.shrink import again, edits, story
from splitbrain.harness.shrink.attempt import DIED, violations_of
from splitbrain.harness.shrink.shrinker import Budget, Shrunk, shrink
from splitbrain.harness.subjects import subject_of
from splitbrain.harness.verdict import report as report_of

STORY = "story.txt"
BUDGET_S, BUDGET_REAL_S = 60.0, 900.0
TIMED_SHARE = 0.5  # of the simulated time: who takes longer keeps time
CONFIGURATIONS_MAX = 2_000_000  # for the stored history, which is looked at once


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
    add = parser.add_argument
    add("run_dir", type=Path, metavar="RUN_DIR", help="directory of a stored run that failed")
    add(
        "--budget-s", type=float, metavar="S",
        help=f"seconds to search (default {BUDGET_S:g}; {BUDGET_REAL_S:g} where nodes are real)",
    )  # fmt: skip
    add(
        "--tries", type=int, default=3, metavar="N",
        help="on real nodes, where runs do not repeat exactly: how often each plan is run (default 3)",
    )  # fmt: skip
    add("--store", metavar="DIR", help="where the shrunk run is stored (default: beside the old one)")
    add("--json", action="store_true", help="one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Search, run the result once more into a directory of its own, tell its story."""
    run_dir: Path = args.run_dir
    if args.budget_s is not None and not args.budget_s > 0:
        raise ConfigError(f"budget is {args.budget_s:g}; give a number of seconds above 0")
    if args.tries < 1:
        raise ConfigError(f"tries is {args.tries}; give a number from 1 on")
    plan = _read_plan(run_dir)
    repeats = plan.config.cluster == "sim" and not _keeps_time(plan, run_dir)
    if args.budget_s is None:
        args.budget_s = BUDGET_S if repeats else BUDGET_REAL_S
    directory = Path(args.store) if args.store else run_dir.resolve().parent
    store.require(directory)
    console = Console(stderr=args.json)
    console.print(f"[bold]seed {plan.seed}[/]: shrinking {escape(one_line(str(run_dir)))}", highlight=False)
    if plan.config.is_scenario:
        return _of_scenario(plan, args, directory, console)
    if not repeats:
        args.run_dir = run_dir.resolve()  # `store/latest` is another one soon
        return _by_running_again(plan, args, directory, console)
    shrunk = _search(plan, run_dir, Budget(seconds=args.budget_s), console)
    with new_run(directory, shrunk.plan) as new_dir:
        execution = _store(shrunk, new_dir)
        text = story.tell(shrunk.plan, shrunk.what)
        _write_story(execution.run_dir, text)
        present(execution)
        console.print(f"\n{text}", highlight=False, markup=False, soft_wrap=True)
        _say_how_it_went(plan, shrunk, execution, console)
        if args.json:
            sys.stdout.write(json.dumps(_summary(shrunk, execution)) + "\n")
        return EXIT_CODES[report_of.exit_verdict(execution.result)]


def _read_plan(run_dir: Path) -> Plan:
    if not run_dir.is_dir():
        raise ConfigError(f"run {run_dir}: no such directory; give the directory of a stored run")
    plan = plans.read(run_dir / store.PLAN)
    # Of a test that drove a cluster, the operations that it made are shrunk.
    return plan if plan.config.is_scenario else replace(plan, config=replace(plan.config, scenario=None))


def _of_scenario(plan: Plan, args: argparse.Namespace, directory: Path, console: Console) -> int:
    subject = subject_of(plan.config)
    reduction = subject.shrink(plan, args.budget_s)
    if reduction is None:
        raise ConfigError(f"run {args.run_dir}: its scenario does not fail, so there is nothing to shrink")
    with new_run(directory, reduction.plan) as new_dir:
        execution = subject.execute(reduction.plan, new_dir, QuietProgress())
    became = f"{counted(len(plan.faults), 'fault')} became {len(reduction.plan.faults)}"
    for line in (f"\n{reduction.story}", became, f"stored in {one_line(str(new_dir))}", f"seed {plan.seed}"):
        console.print(line, highlight=False, markup=False, soft_wrap=True)
    if args.json:
        summary = {name: execution.result[name] for name in report_of.SUMMARY_FIELDS}
        sys.stdout.write(json.dumps(summary | {"operations": summary["ops"]}) + "\n")
    return EXIT_CODES[report_of.exit_verdict(execution.result)]


def _keeps_time(plan: Plan, run_dir: Path) -> bool:
    """Whether nodes are programs with timers: a run then takes its time, and goes another way each time."""
    result = _result_of(run_dir)
    return plan.config.system.startswith(MAELSTROM) and (
        result.get("wall_seconds", 0) > TIMED_SHARE * result.get("sim_seconds", 0)
    )


def _by_running_again(plan: Plan, args: argparse.Namespace, directory: Path, console: Console) -> int:
    """On real nodes: the result is the run that failed with the smallest plan, which may take several tries."""
    lines = read_history(args.run_dir / store.HISTORY).lines
    violations = violations_of(lines, plan.config, configurations=CONFIGURATIONS_MAX)
    if not violations:
        raise ConfigError(
            f"run {args.run_dir}: its history violates neither its model nor its checkers, so there is nothing to "
            "shrink; give a run whose verdict is invalid"
        )
    clusters.check(plan)

    def report(what: str, tried: Plan, run: int, failed: bool) -> None:  # noqa: FBT001 - one of four
        size = f"{len(tried.ops) + len(tried.final):>6} operations {len(tried.faults):>4} faults"
        outcome = "fails" if failed else "does not fail"
        console.print(
            f"  run {run:>3} {size} {tried.config.time_limit_s:>7g} s   {outcome}: {what}",
            highlight=False, markup=False, soft_wrap=True,
        )  # fmt: skip

    search = again.Search(directory, time.monotonic() + args.budget_s, args.tries, report)
    try:
        best = search.run(again.Smallest(plan, lines, _result_of(args.run_dir), violations[0]))
    finally:
        store.link_newest(directory, args.run_dir.name if args.run_dir.parent == directory else None)
    if best.execution is None:
        how = "it was interrupted" if search.interrupted else "real nodes go another way each time"
        console.print(
            f"in {counted(search.runs, 'run')} it did not fail again: {how}; --tries and --budget-s "
            f"allow more, and the evidence of the run itself stands in {args.run_dir / store.REPORT}",
            highlight=False, markup=False, soft_wrap=True,
        )  # fmt: skip
        return EXIT_CODES["unknown"]
    execution = best.execution
    with kept(execution.run_dir):
        return _tell_real(plan, args, search, best, execution, console)


def _tell_real(
    plan: Plan, args: argparse.Namespace, search: again.Search, best: again.Smallest, execution: Execution,
    console: Console,
) -> int:  # fmt: skip
    """The story of the run that failed with the smallest plan."""
    said = [line for check in execution.checks if check.valid == "invalid" for line in report_of.told(check)]
    text = story.tell_recorded(best.plan, best.lines, best.violation, said, execution.run_dir)
    _write_story(execution.run_dir, text)
    present(execution)
    console.print(f"\n{text}", highlight=False, markup=False, soft_wrap=True)
    how = (
        "nothing more could be left out" if search.complete else "the budget is spent; --budget-s allows more"
    )
    if search.interrupted:
        how = "interrupted; what it had come to is kept, and can be shrunk further"
    console.print(
        f"[bold]{counted(len(plan.ops) + len(plan.final), 'operation')} and "
        f"{counted(len(plan.faults), 'fault')} became "
        f"{len(best.plan.ops) + len(best.plan.final)} and {len(best.plan.faults)}[/] in "
        f"{counted(search.runs, 'run')}: {how}. The last plan failed in try {best.tried} of {args.tries}",
        highlight=False, soft_wrap=True,
    )  # fmt: skip
    console.print(
        f"stored in {one_line(str(execution.run_dir))}", highlight=False, markup=False, soft_wrap=True
    )
    console.print(f"[bold]seed {plan.seed}[/]", highlight=False)
    if args.json:
        summary = {name: execution.result[name] for name in report_of.SUMMARY_FIELDS}
        more = {"runs": search.runs, "tries": best.tried, "complete": search.complete}
        sys.stdout.write(json.dumps(summary | more) + "\n")
    return EXIT_CODES[report_of.exit_verdict(execution.result)]


def _result_of(run_dir: Path) -> dict[str, Any]:
    """What was stored of a run's checks; a run that was killed has nothing."""
    try:
        result: dict[str, Any] = json.loads((run_dir / store.RESULTS).read_bytes())
    except (OSError, ValueError):
        return {"checks": {}}
    return result


def _search(plan: Plan, run_dir: Path, budget: Budget, console: Console) -> Shrunk:
    history = read_history(run_dir / store.HISTORY)
    violations = violations_of(history.lines, plan.config, configurations=CONFIGURATIONS_MAX)
    shown: list[tuple[int, int]] = []

    def on_success(pass_name: str, smaller: Plan, attempts: int) -> None:
        size = (len(smaller.ops) + len(smaller.final), len(smaller.faults))
        if shown[-1:] != [size]:
            shown.append(size)
            console.print(
                f"  operations {size[0]:>6}   faults {size[1]:>4}   {smaller.config.time_limit_s:>9g} s   "
                f"attempt {attempts}, {pass_name}",
                highlight=False,
            )

    # What the stored history has after the violation need not be run even once. What no client saw is not in it.
    first = edits.cut_off_end(plan, history.lines, violations[0]) if violations else plan
    wanted, anomaly = (violations[0].what, violations[0].anomaly) if violations else ("", None)
    shrunk = shrink(first, budget, on_success, origin=plan, wanted=wanted, anomaly=anomaly) or (
        shrink(plan, budget, on_success) if violations else None
    )
    if shrunk is None and not violations:
        raise ConfigError(
            f"run {run_dir}: its history does not violate the model, no invariant is broken, no node died by itself, "
            "and there is progress, so there is nothing to shrink; give a run whose verdict is invalid"
        )
    if shrunk is None:
        raise ConfigError(
            f"run {run_dir}: its plan runs without a violation here; `splitbrain replay` shows where it parts "
            "from what was recorded"
        )
    return shrunk


def _store(shrunk: Shrunk, run_dir: Path) -> Execution:
    execution = execute(shrunk.plan, run_dir, QuietProgress())
    if execution.result["valid"] is not False and shrunk.what != DIED:  # which leaves a run without a verdict
        raise InternalError(f"run {run_dir}: the shrunk plan did not violate its model when it was stored")
    return execution


def _write_story(run_dir: Path, text: str) -> None:
    try:
        (run_dir / STORY).write_text(text, encoding="utf-8")
    except OSError as error:
        raise SetupError(f"run {run_dir}: {error.strerror}; the shrunk plan in it is kept") from None


def _say_how_it_went(plan: Plan, shrunk: Shrunk, execution: Execution, console: Console) -> None:
    how = "nothing more can be left out" if shrunk.complete else "the budget is spent; --budget-s allows more"
    if shrunk.interrupted:
        how = "interrupted; what it had come to is kept, and can be shrunk further"
    console.print(
        f"[bold]{counted(len(plan.ops) + len(plan.final), 'operation')} and "
        f"{counted(len(plan.faults), 'fault')} became "
        f"{execution.result['ops']} and {len(shrunk.plan.faults)}[/] in {counted(shrunk.attempts, 'attempt')}, "
        f"{shrunk.seconds:.1f} s: {how}",
        highlight=False,
        soft_wrap=True,
    )
    console.print(
        f"stored in {one_line(str(execution.run_dir))}", highlight=False, markup=False, soft_wrap=True
    )
    replay = files.command("replay", execution.run_dir)
    console.print(f"replay: {replay}", highlight=False, markup=False, soft_wrap=True)
    console.print(f"[bold]seed {plan.seed}[/]", highlight=False)


def _summary(shrunk: Shrunk, execution: Execution) -> dict[str, Any]:
    return {
        "valid": execution.result["valid"],
        "seed": shrunk.plan.seed,
        "operations": execution.result["ops"],
        "faults": len(shrunk.plan.faults),
        "seconds": round(shrunk.seconds, 3),
        "attempts": shrunk.attempts,
        "complete": shrunk.complete,
        "interrupted": shrunk.interrupted,
        "sim_seconds": execution.result["sim_seconds"],
        "run_dir": str(execution.run_dir),
    }
