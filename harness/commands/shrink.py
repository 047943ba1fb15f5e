"""`splitbrain shrink`: reduce a failing run to a small one with the same kind of failure, and print its timeline.

The search is in `harness.search.shrink`. It returns a `Reduction`: the smallest failing plan, its timeline (`story`),
the search's statistics, and, on real nodes, the stored run of that plan (`execution`). In the simulator the search runs
in memory, so this command runs the plan once more to store it. A saved failure also gets the result in its folder
(`harness.search.reproduce.improvement`). A failure on real time is first tried on virtual time (`shrink_move`).
"""

from __future__ import annotations

import argparse
import contextlib
import json
import math
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.commands import shrink_move
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.progress import ProgressLine
from splitbrain.harness.commands.recording import kept, new_run
from splitbrain.harness.commands.run import add_node_flag, print_conclusion, print_evidence, subject_of_plan
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import addresses, durations, flags
from splitbrain.harness.definition.config.paths import from_here
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.plan import Plan, components
from splitbrain.harness.errors import EXIT_CODES, ConfigError, SetupError, SplitbrainError
from splitbrain.harness.report import summary
from splitbrain.harness.report.artifacts import present_shrunk
from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.run.execute import Execution, execute
from splitbrain.harness.run.progress import QuietProgress, positions_to
from splitbrain.harness.search.nightly import relocation
from splitbrain.harness.search.reproduce import corpus, exact_form, improvement, replay
from splitbrain.harness.search.reproduce.corpus import Saved
from splitbrain.harness.search.reproduce.forms import Form, FormName, FormState
from splitbrain.harness.search.shrink.driver import Step
from splitbrain.harness.search.subjects import subject_of
from splitbrain.harness.search.subjects.base import (
    SHRINK_MAELSTROM_S,
    SHRINK_REAL_S,
    SHRINK_S,
    Reduction,
    StoredRun,
)
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.search.sweep.sharing import Sharing
from splitbrain.harness.store import files, links, store
from splitbrain.harness.store.performed import performed
from splitbrain.harness.store.results import find_results

SEARCH_SHARE = 0.8  # of the budget for a saved failure, whose rate is measured in the rest


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "run_dir",
        type=Path,
        nargs="?",
        default="latest",
        metavar="RUN_DIR",
        help="directory of a failing run or of a saved failure (default: the newest run)",
    )
    add(
        "--budget", dest="budget_s", type=durations.in_seconds, metavar="TIME",
        help=f"how long the command may take (default {SHRINK_S:g}s; {SHRINK_MAELSTROM_S:g}s for "
        f"Maelstrom nodes, {SHRINK_REAL_S:g}s for unmodified servers)",
    )  # fmt: skip
    add(
        "--tries", type=int, default=3, metavar="N",
        help="how often to try each smaller run on real time, where timing varies (default 3)",
    )  # fmt: skip
    add(
        "--real-time", action="store_true",
        help="shrink a failure of a real cluster there, without first trying it on virtual time",
    )  # fmt: skip
    add("--jobs", type=int, metavar="N", help=pool.REAL_JOBS_HELP)
    add("--store", metavar="DIR", help="where the shrunk run is stored (default: next to the original run)")
    flags.add_flags(parser, [SETTINGS["pass_env"]], {})
    add_node_flag(parser)
    add("--verbose", action="store_true", help="print each attempt, and the whole timeline of the shrunk run")
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


class _Budget(NamedTuple):
    """The monotonic times at which the search and the command end; infinite if the search sets its own."""

    search_end_s: float
    end_s: float

    @classmethod
    def of(cls, seconds: float, *, is_saved_failure: bool) -> _Budget:
        now_s = time.monotonic()
        search_s = SEARCH_SHARE * seconds if is_saved_failure else seconds
        return cls(now_s + search_s, now_s + seconds)

    def search_left_s(self) -> float | None:
        if self.end_s == math.inf:
            return None
        return max(self.search_end_s - time.monotonic(), 0.001)


def main(args: argparse.Namespace) -> int:
    """Shrink the run, store the result and print its timeline."""
    _validate(args)
    addresses.permit(args.hosts or ())
    plan = _read_plan(args.run_dir)
    run_dir = args.run_dir.resolve()  # `store/latest` changes during the search
    # The shrunk run goes beside the original, except that no run belongs into the folder of saved failures.
    is_saved_failure = (run_dir / files.FAILURE).exists()
    directory = Path(args.store or (plan.config.store if is_saved_failure else from_here(run_dir.parent)))
    store.require(directory)
    console = Console(stderr=args.json)
    display = _Display(console, is_verbose=args.verbose)
    console.show_subject(f"{subject_of_plan(plan)}, shrinking {args.run_dir}")
    budget = _Budget.of(_budget_s(args.budget_s, plan, display), is_saved_failure=is_saved_failure)

    saved = _saved_failure(args.run_dir) if is_saved_failure else None
    signature = saved.failure.signature if saved else ""
    forms = _forms_of(saved, display) if saved else [Form(FormName.BEST, FormState.UNSHRUNK, plan)]
    exact_dir, quicker_way = run_dir, ""
    if args.real_time:
        forms = [form for form in forms if form.name is not FormName.EXACT]
        quicker_way = "it is quicker without --real-time"
    elif failure := _real_failure(plan, run_dir, saved):
        moved = _move(failure, directory, budget, args.jobs, display)
        saved = saved and _with_move(saved, moved)
        if moved.run_dir is None:
            quicker_way = _search_on_virtual_time(plan)
        else:
            forms.insert(0, Form(FormName.EXACT, FormState.UNSHRUNK, moved.plan))
            exact_dir = moved.run_dir
    sharing = Sharing(args.jobs, display.announce)
    for start in forms:
        plan = start.plan or plan
        start_dir = exact_dir if start.name is FormName.EXACT else run_dir
        stored = StoredRun(start_dir, directory, args.tries, display.step, sharing.reruns(plan.config))
        with display.showing(f"running the original: {_run_of(plan)}"):
            reduction = subject_of(plan.config).shrink(plan, budget.search_left_s(), stored, signature)
        if reduction is not None:
            break

    is_out_of_time = plan.config.repeatability == "statistical" and time.monotonic() >= budget.search_end_s
    if reduction is None and not is_out_of_time:
        raise ConfigError(
            f"run {args.run_dir}: the run does not fail when it is repeated, so there is nothing to "
            "shrink; give a run that is invalid or in which a node crashed. If this run did fail, "
            "`splitbrain replay` shows where the repetition diverges"
        )
    other_failures = [
        Row("also", f"an attempt failed in another way, and is kept in {other.run_dir}")
        for other in (reduction.other_runs if reduction else ())
    ]
    hints = [Row("quicker", quicker_way)] if quicker_way and is_out_of_time else []
    if reduction is None or not reduction.search.cases:  # no candidate reproduced the failure
        console.show_rows(*other_failures, *hints, Row("original", str(run_dir / files.REPORT)))
        console.print_verdict("unknown", _why_not_shown(reduction))
        return EXIT_CODES["unknown"]

    with _stored(reduction, directory) as execution:
        present_shrunk(execution, reduction.story)
        _print_timeline(reduction, execution, signature, console, is_verbose=args.verbose)
        rows: list[Line] = [Row("shrunk", _search_in_words(plan, reduction, execution, args.tries))]
        rows += [*other_failures, *hints]
        is_saved = False
        if saved is not None:
            is_saved, reason = _improve(saved, start, reduction, execution, display, budget.end_s)
            change = "now has the shrunk plan; commit it" if is_saved else "keeps its plan"
            rows.append(Row("saved", f"{saved.directory} {change} ({reason})"))
        steps = [
            Row("story", str(execution.run_dir / files.STORY)),
            Row("replay", files.command("replay", execution.run_dir)),
        ]
        print_conclusion(execution, console, execution.results.verdict, steps, is_verbose=False, facts=rows)
        if args.json:
            sys.stdout.write(json.dumps(_summary(reduction, execution) | {"saved": is_saved}) + "\n")
        return EXIT_CODES[execution.results.verdict]


def _move(
    failure: shrink_move.RealFailure, directory: Path, budget: _Budget, jobs: int | None, display: _Display
) -> shrink_move.Moved:
    """Try a failure on virtual time, and say where it will be shrunk."""
    with display.showing("trying the failure on virtual time"):
        left_s = budget.search_left_s() or math.inf
        moved = shrink_move.to_virtual_time(
            failure, directory, left_s, jobs, display.update, display.announce
        )
    if moved.plan is None:
        display.announce(f"{moved.move.description}; shrinking it on {failure.best.config.cluster}")
    else:
        display.announce(f"it also fails on {moved.plan.config.cluster}, and is shrunk there")
    return moved


def _print_timeline(
    reduction: Reduction, execution: Execution, signature: str, console: Console, *, is_verbose: bool
) -> None:
    if is_verbose:
        console.print_plain("", reduction.story)
    else:
        print_evidence(summary.evidence(execution, is_verbose=False, signature=signature), console)


def _validate(args: argparse.Namespace) -> None:
    if args.budget_s is not None and not args.budget_s > 0:
        raise ConfigError(f"budget is {args.budget_s:g}; give a number of seconds above 0")
    if args.tries < 1:
        raise ConfigError(f"tries is {args.tries}; give a number of at least 1")
    pool.job_count(args.jobs)


def _budget_s(given_s: float | None, plan: Plan, display: _Display) -> float:
    """Return the time for the command, and say so if one run on real time may exceed it."""
    config = plan.config
    if config.cluster_kind.is_simulated:
        return given_s or math.inf
    seconds = given_s or SHRINK_REAL_S
    if config.repeatability == "statistical" and config.time_limit_s > seconds:
        display.announce(f"note: one run may take {config.time_limit_s:g} s, which is more than the budget")
    return seconds


def _real_failure(plan: Plan, run_dir: Path, saved: Saved | None) -> shrink_move.RealFailure | None:
    """Return the failure, if it is one on real time whose tries on virtual time have yet to be made."""
    if plan.config.repeatability != "statistical" or not plan.config.loads_real_servers:
        return None
    if saved is not None:
        if saved.form(FormName.EXACT).state is not FormState.UNTRIED or saved.failure.state == "fixed":
            return None
        return shrink_move.RealFailure(
            Signature.parse(saved.failure.signature), None, saved.plan, saved.first_plan
        )
    results = find_results(run_dir)
    if results is None or results.failure is None:
        return None
    recorded = performed(plan, run_dir)
    return shrink_move.RealFailure(Signature.of(results.failure), results.failure.key, recorded, recorded)


def _with_move(saved: Saved, moved: shrink_move.Moved) -> Saved:
    """Record tries that have found nothing, so that no night repeats them. A plan is written once it is shrunk."""
    if moved.move.state is FormState.UNTRIED:
        return saved
    described = saved._replace(failure=replace(saved.failure, exact_form=moved.move.description))
    if moved.plan is None:
        described = described.with_state(FormName.EXACT, moved.move.state)
        with contextlib.suppress(SetupError):  # the folder may be read-only
            corpus.mark(described, described.failure)
    return described


def _search_on_virtual_time(plan: Plan) -> str:
    """Say how to find the failure anew where shrinking is quick; "" if this system cannot run there."""
    try:
        cluster = exact_form.requested_config_of(plan.config).cluster
    except SplitbrainError:
        return ""
    return f"look for it with `splitbrain sweep --cluster {cluster}` and your settings, and shrink that run"


def _saved_failure(directory: Path) -> Saved | None:
    try:
        return corpus.read(directory)
    except ConfigError:  # without its record, the first failure of `plan.json` is kept
        return None


@contextlib.contextmanager
def _stored(reduction: Reduction, directory: Path) -> Iterator[Execution]:
    """Yield the stored run of the shrunk plan. A search in memory has none, so the plan runs once more."""
    if reduction.execution is not None:
        with kept(reduction.execution.run_dir):
            yield reduction.execution
        return
    plan = reduction.plan
    with new_run(directory, plan) as run_dir:
        if plan.config.subject_kind.has_system:
            yield execute(plan, components.resolve(plan.config), run_dir, QuietProgress())
        else:
            yield subject_of(plan.config).execute(plan, run_dir, QuietProgress())


def _why_not_shown(reduction: Reduction | None) -> str:
    """Explain a search without a failing run. Without a `reduction`, the time ended before it began."""
    if reduction is None:
        return "the budget ended before the failure was shown again. Raise --budget"
    runs = counted(reduction.search.attempts, "run")
    if reduction.is_interrupted:
        return f"the search was interrupted after {runs}, none of which failed. Let it finish"
    if reduction.search.is_out_of_budget:
        return f"the budget ended after {runs}, before the failure was shown again. Raise --budget"
    return f"the failure did not recur in {runs}: timing varies on real nodes. Raise --tries and --budget"


def _forms_of(saved: Saved, display: _Display) -> list[Form]:
    """Return the forms of a failure that can run here, the best first."""
    best, *others = saved.ranked_forms
    if best.name is not FormName.EXACT:
        return [best, *others]
    replays, notes = replay.forms_of(saved.directory, None, None, None, saved)
    for note in notes:
        display.announce(f"note: {note}")
    exact = [best._replace(plan=one.plan) for one in replays if one.form is FormName.EXACT]
    return [*exact, *others]


def _improve(
    saved: Saved, start: Form, reduction: Reduction, execution: Execution, display: _Display, until_s: float
) -> improvement.Improvement:
    """Offer the result to a saved failure."""
    try:
        is_accepted = relocation.may_be_accepted(saved.directory)
        with display.showing("measuring how often it fails"):
            return improvement.improve(
                saved, start, reduction, execution, display.update, is_accepted=is_accepted, until_s=until_s
            )
    except (ConfigError, SetupError) as error:  # the folder may be read-only, and the store has the result
        return improvement.Improvement(False, str(error))


def _read_plan(run_dir: Path) -> Plan:
    if not run_dir.is_dir():
        raise ConfigError(
            f"the directory {str(run_dir)!r} does not exist; give the directory of a stored run"
        )
    links.require_contained(run_dir)
    return plans.read(run_dir / files.PLAN, allow_code=True)


def _size(plan: Plan) -> str:
    """Describe the size of a plan in words. Its run may have more operations, since final reads are repeated."""
    faults = counted(len(plan.faults), "fault")
    operations = counted(len(plan.ops) + len(plan.final), "operation")
    return f"{operations} and {faults}" if plan.config.subject_kind.has_system else faults


def _run_of(plan: Plan) -> str:
    return f"a run of {plan.config.time_limit_s:g} s with {_size(plan)}"


class _Display:
    """The progress line, which names the current task and how far its run is."""

    def __init__(self, console: Console, *, is_verbose: bool) -> None:
        self._line = ProgressLine(console)
        self._is_verbose = is_verbose
        self._task = self._last_size = ""
        self.announce = self._line.announce

    @contextlib.contextmanager
    def showing(self, task: str) -> Iterator[None]:
        with self._line, positions_to(lambda text: self._line.show(f"{self._task}; this run is {text}")):
            self.update(task)
            yield

    def update(self, task: str) -> None:
        self._task = task
        self._line.show(task)

    def step(self, step: Step[Plan]) -> None:
        """Show an attempt. Verbose output keeps each one on real nodes, and otherwise those that change the size."""
        plan = step.candidate
        outcome = "still fails" if step.fails else "does not fail"
        self.update(f"attempt {step.number}: {_run_of(plan)} {outcome}")
        is_smaller = step.fails and _size(plan) != self._last_size
        if self._is_verbose and (is_smaller or not plan.config.cluster_kind.is_simulated):
            self._last_size = _size(plan)
            self.announce(f"  {self._task}")


def _search_in_words(original: Plan, reduction: Reduction, execution: Execution, max_tries: int) -> str:
    """Say how much was removed, and how the search ended."""
    search = reduction.search
    if search.is_interrupted:
        end = "the search was interrupted. The smallest run so far is kept, and can be shrunk further"
    elif search.is_complete:
        end = "nothing more can be removed"
    else:
        end = "the time budget ran out (to go on from here, shrink the result)"
    if reduction.execution is not None and original.config.repeatability == "statistical":
        end += f". The shrunk run reproduced the failure on try {search.tries} of at most {max_tries}"
    size, performed = _size(reduction.plan), execution.results.ops
    if (
        performed > len(reduction.plan.ops) + len(reduction.plan.final)
        and original.config.subject_kind.has_workload
    ):
        size += f" ({counted(performed, 'operation')} with those after the load)"
    attempts = counted(search.attempts, "attempt")
    return f"from {_size(original)} to {size} in {attempts} ({search.seconds:.1f} s); {end}"


def _summary(reduction: Reduction, execution: Execution) -> dict[str, object]:
    search = reduction.search
    return execution.results.summary() | {
        "run_dir": str(execution.run_dir),
        "operations": execution.results.ops,
        "faults": len(reduction.plan.faults),
        "seconds": round(search.seconds, 3),
        "attempts": search.attempts,
        "runs": search.attempts,
        "tries": search.tries,
        "complete": search.is_complete,
        "interrupted": search.is_interrupted,
    }
