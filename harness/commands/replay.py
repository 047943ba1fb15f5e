"""`splitbrain replay`: run a stored run, a saved failure or a plan again.

A try is one run. The first try of a stored run is compared with the recorded history, and
`harness.search.reproduce.replay` decides on further tries. `Config.repeatability` says what to expect: "exact" in the
simulator, "checked" (nearly always the same history) on the virtual cluster, which runs real servers on simulated time,
and "statistical" on real time.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.checkers.formats import unpack
from splitbrain.checkers.verdict.text import one_line, one_message
from splitbrain.harness.clusters import left_running
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.progress import ProgressLine, RunProgress
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.commands.run import (
    add_leave_running_flag,
    add_node_flag,
    add_verbose_flag,
    print_conclusion,
    print_evidence,
    subject_of_plan,
)
from splitbrain.harness.definition.config import addresses, flags
from splitbrain.harness.definition.config.paths import from_here
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.config.validation import mistakes
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import (
    EXIT_CODES,
    EXIT_INTERNAL,
    JSON_VALID,
    ConfigError,
    SetupError,
    SplitbrainError,
)
from splitbrain.harness.report.summary import evidence
from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks.signature import describe
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.run.progress import positions_to
from splitbrain.harness.search.reproduce import corpus
from splitbrain.harness.search.reproduce.original import Original
from splitbrain.harness.search.reproduce.replay import Replay, forms_of
from splitbrain.harness.search.subjects import subject_of
from splitbrain.harness.search.subjects.base import Subject
from splitbrain.harness.search.subjects.cluster import ClusterSubject
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.search.sweep.sharing import Sharing
from splitbrain.harness.store import files, moments, version

TRIES_MAX = 100_000
FOLDERS_LISTED = 5


class _Report(NamedTuple):
    """The result of one form: its exit code, its JSON, its rows, and its count of tries if that says more."""

    replay: Replay
    code: int
    summary: dict[str, Any]
    rows: list[Line]
    outcome: str


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "run_dir",
        type=Path,
        nargs="?",
        default="latest",
        metavar="FOLDER",
        help="a run directory, a failure saved by `splitbrain nightly`, or a plan.json file (default: the newest run)",
    )
    add(
        "--tries", type=int, metavar="N",
        help="replay exactly N times, and count the failures (default: retry until the failure recurs, up to a "
        "limit; see docs/reproducing.md)",
    )  # fmt: skip
    add(
        "--cluster", metavar="KIND",
        help="look for the same failure on another kind of cluster: virtual, to make it exact; local or docker, to "
        "confirm it on real time",
    )  # fmt: skip
    add(
        "--until", metavar="TIME",
        help="on a virtual cluster, stop at this time of the run, and keep each node's data and logs. fault:ID and "
        "op:INDEX stand for the time of a fault or of a history event",
    )  # fmt: skip
    add(
        "--debug", metavar="NODE",
        help="with --until, open gdb on this node; without a terminal, write its stack traces and a core file",
    )  # fmt: skip
    add(
        "--store", metavar="DIR",
        help="where the new run is stored (default: next to the original run; if FOLDER is not a run, the "
        "directory given in its plan.json)",
    )  # fmt: skip
    flags.add_flags(parser, [SETTINGS["system_options"], SETTINGS["image"], SETTINGS["pass_env"]], {})
    add("--jobs", type=int, metavar="N", help=pool.REAL_JOBS_HELP)
    add_node_flag(parser)
    add_leave_running_flag(parser)
    add_verbose_flag(parser)
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Replay and compare; the exit code is the verdict's, or 255 for nondeterminism within one version."""
    source: Path = unpack.stored(args.run_dir)  # the path itself, or its compressed version
    _check_arguments(source, args)
    addresses.permit(args.hosts or ())
    replays, notes = _forms_of(source, args)
    if args.leave_running:
        replays = replays[-1:]  # the exact form of a saved failure has no containers
        left_running.check(replays[0].plan)
    console = Console(stderr=args.json)
    reports = []
    for replay in replays:
        reports.append(_replay(replay, source, args, console))
        if replay.reproduced or replay.is_interrupted:
            break
    # The first form that shows the failure decides, and otherwise the worst verdict.
    deciding = max(
        reports, key=lambda one: (one.replay.reproduced > 0, one.replay.valid == "invalid", one.code)
    )
    replay = deciding.replay

    rows = [*deciding.rows]
    for other in reports:
        if other is not deciding:
            rows += [
                Row("also", f"on {other.replay.plan.config.cluster}, {other.replay.conclusion}"),
                *other.rows,
            ]
    rows += [one_line(f"note: {note}") for note in notes]
    if replay.saved is not None and replay.reproduced:
        from splitbrain.harness.search.nightly import relocation  # noqa: PLC0415 - only for a saved failure

        if (reason := relocation.reason_to_accept(replay.saved)) is not None:
            rows.append(Row("status", f"accepted in nightly runs: {reason}"))
    steps = _next_steps(replay, source)
    for left_out in replays[len(reports) :]:
        cluster = left_out.plan.config.cluster
        steps.append(Row("replay", f"on real time: {files.command('replay', source)} --cluster {cluster}"))

    signature = replay.saved.failure.signature if replay.saved is not None else ""
    print_evidence(evidence(replay.shown, is_verbose=args.verbose, signature=signature), console)
    print_conclusion(
        replay.shown,
        console,
        replay.valid,
        steps,
        is_verbose=args.verbose,
        facts=rows,
        outcome=deciding.outcome,
        is_identical=bool(deciding.summary["identical"]),
    )
    if args.json:
        fields = ("cluster", "valid", "outcome", "tries", "reproduced", "run_dir")
        forms = [{name: report.summary[name] for name in fields} for report in reports]
        sys.stdout.write(json.dumps(deciding.summary | {"forms": forms}) + "\n")
    return deciding.code


def _next_steps(replay: Replay, source: Path) -> list[Row]:
    if (source / files.FAILURE).exists():
        confirm = Row("confirm", f"after your fix: {files.command('confirm', source)}")
        if replay.reproduced and replay.saved is not None and not replay.saved.is_shrunk:
            return [Row("shrink", f"before your fix: {files.command('shrink', source)}"), confirm]
        return [confirm]
    results = replay.shown.results
    if results.failure is None or replay.shown.plan.is_shrunk:
        return []
    return [Row("shrink", files.command("shrink", results.run_dir))]


def _forms_of(source: Path, args: argparse.Namespace) -> tuple[list[Replay], list[str]]:
    """Prepare the replays. A saved failure that cannot run with its own files takes those of its suite."""
    prepare = partial(
        forms_of,
        source,
        args.tries,
        args.cluster,
        None if args.until is None else moments.time_of(args.until, source),
        debugged_node=args.debug,
        hosts=args.hosts or (),
        **flags.options_of(args, ["system_options", "image"]),
    )
    try:
        return prepare()
    except SplitbrainError:
        from splitbrain.harness.search.nightly import relocation  # noqa: PLC0415 - rarely needed

        if not (source / files.FAILURE).exists() or (suite := relocation.find_suite(source)) is None:
            raise
    replays, notes = prepare(saved=relocation.read_in_suite(source, suite))
    if suite.config.cluster_kind.is_external and replays[0].plan.config.hosts == suite.config.hosts:
        return replays, [*notes, f"the nodes of the suite {suite.name} were used"]
    return replays, [*notes, f"its saved files are gone, so those of the suite {suite.name} were used"]


def _replay(replay: Replay, source: Path, args: argparse.Namespace, console: Console) -> _Report:
    """Run one form."""
    plan = replay.plan
    saved = replay.saved  # the failure to look for, or None
    original = Original(source, replay, has_new_options=bool(args.system_options))
    if replay.is_run:  # the source is a run directory
        recorded_version = version.of_run(source)
        store = from_here(source.resolve().parent)
    else:
        recorded_version = None
        store = Path(plan.config.store)
    if args.store:
        store = Path(args.store)

    console.show_subject(f"{subject_of_plan(plan)}, a replay of {source}")
    console.show(*(one_line(f"warning: {mistake}") for mistake in mistakes(plan.config)))
    subject = subject_of(plan.config)
    if isinstance(subject, ClusterSubject):
        subject.original_sha256 = original.sha256
    with ProgressLine(console, may_redraw=plan.debugged_node is None) as progress:  # gdb needs the terminal
        execution = _run(replay, store, progress, subject, original.compare, args)

    identical = original.is_identical  # None if the histories were not compared
    is_same_version = recorded_version == version.current()
    notes = [*replay.notes, *_notes_on_stop(execution)]
    if replay.is_run and not is_same_version:
        notes.append(_other_version(recorded_version))
    if saved is not None:
        server_version = execution.results.facts.server_version
        is_news = saved.failure.commit or server_version != saved.failure.server_version
        if is_news and (versions := saved.failure.versions(server_version)):
            notes.append(versions)
    compared = [line for note in original.notes for line in one_message(note).split("\n")]
    rows: list[Line] = [Row("" if number else "compared", line) for number, line in enumerate(compared)]
    rows += [f"note: {one_message(note)}" for note in notes]
    rows += map(one_line, replay.starvation_notes())
    # A run that was stopped halfway allows no conclusion, and one that equals the original needs none.
    has_count = args.tries is not None or (saved is not None and not (identical and replay.tries == 1))
    outcome = replay.conclusion if has_count and args.until is None else ""

    # The JSON is that of the run that is shown, but with the verdict of all tries.
    summary = execution.results.summary()
    summary |= {
        "identical": identical,
        "same_version": is_same_version if replay.is_run else None,
        "valid": JSON_VALID[replay.valid],
        "code": replay.code,
        "tries": replay.tries,
        "starved_runs": replay.starved.to_json(),
        "reproduced": replay.reproduced,
        "outcome": replay.outcome(is_identical=bool(identical)) if saved else None,
        "cluster": plan.config.cluster,
    }

    # A different history is our own bug only if nothing changed. A test is the user's code, which may have.
    is_unchanged = is_same_version and plan.config.subject_kind.has_workload and not args.system_options
    if identical is False and plan.config.repeatability == "exact" and is_unchanged:
        return _Report(replay, EXIT_INTERNAL, summary, rows, outcome)
    return _Report(replay, EXIT_CODES[replay.valid], summary, rows, outcome)


def _check_arguments(source: Path, args: argparse.Namespace) -> None:
    if not source.exists():
        from splitbrain.harness.search.nightly.settings import FAILURES  # noqa: PLC0415 - rarely needed

        saved = [str(folder) for folder in corpus.directories(Path(FAILURES))[:FOLDERS_LISTED]]
        choices = f"a saved failure ({', '.join(saved)}), " if saved else ""
        raise ConfigError(
            f"the directory {str(source)!r} does not exist; give {choices}the directory of a stored run, or a "
            "plan.json file"
        )
    if args.tries is not None and not 1 <= args.tries <= TRIES_MAX:
        raise ConfigError(f"tries is {args.tries}; give a number from 1 to {TRIES_MAX}")
    pool.job_count(args.jobs)
    if args.debug is not None and args.until is None:
        raise ConfigError(
            f"--debug {args.debug} needs the time at which to stop; add --until 4.5s, or --until fault:ID"
        )
    if args.debug is not None and shutil.which("gdb") is None:
        raise SetupError("--debug needs gdb, which is not installed; on Debian: apt-get install gdb")


def _run(
    replay: Replay,
    directory: Path,
    progress: ProgressLine,
    subject: Subject,
    on_first: Callable[[Execution], None],
    args: argparse.Namespace,
) -> Execution:
    """Make the tries, and return the most relevant run.

    `on_first` gets the first run as soon as it ends, because a later try may delete its directory.
    """
    kept_nodes: list[str] = []  # how to reach those of the first try that failed

    def execute(plan: Plan) -> Execution:
        may_keep = args.leave_running and not kept_nodes
        with new_run(directory, plan) as run_dir, left_running.deferred(is_on=may_keep) as nodes:
            prefix = f"try {replay.tries} of {replay.tries_max}: " if replay.tries > 1 else ""
            execution = subject.execute(plan, run_dir, RunProgress(progress, plan, prefix))
            nodes.is_kept = execution.results.verdict == "invalid"
        kept_nodes.extend(nodes.lines)
        for line in nodes.lines:
            progress.announce(line)
        if replay.tries == 1:
            on_first(execution)
        return execution

    def side_by_side(plans: Iterable[Plan]) -> Iterator[tuple[int, Execution]]:
        def show(position: str) -> None:
            progress.show(f"try {replay.tries + 1} of {replay.tries_max}: {position}")

        assert reruns is not None
        with positions_to(show):
            yield from reruns(plans, directory)

    reruns = None
    if replay.tries_max > 1 and not args.leave_running:
        reruns = Sharing(args.jobs, progress.announce).reruns(replay.plan.config, subject.execute)
    for result in replay.run(execute, side_by_side if reruns else None):
        is_only_try = replay.tries_max <= 1 or (replay.tries == 1 and replay.reproduced)
        if args.verbose and not is_only_try:
            finding = describe(result.signature) if result.is_failure else result.reason
            outcome = ", ".join(filter(None, (str(result.valid), one_line(finding))))
            progress.announce(f"try {replay.tries} of {replay.tries_max}: {outcome}")
    return replay.shown


def _other_version(recorded_by: version.Version | None) -> str:
    which = "an older one, which did not record its version" if recorded_by is None else str(recorded_by)
    return (
        f"another version of splitbrain recorded this run: {which}; this is {version.current()}. "
        "The history may differ; the exit code reflects the verdict of this replay"
    )


def _notes_on_stop(execution: Execution) -> Iterator[str]:
    """Yield where `--until` has left the data."""
    if execution.plan.until_s is not None:
        kept = "data and logs"
        if secrets := execution.results.facts.secrets:
            kept = f"logs, but not their data, which may hold a secret ({', '.join(secrets)}),"
        yield f"stopped at {execution.results.sim_seconds:g} s; the nodes' {kept} are in {execution.run_dir / 'nodes'}"
        yield from execution.results.facts.debugger
