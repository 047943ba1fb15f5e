"""`splitbrain replay`: run a stored run, a saved failure or a plan again.

A try is one run. The first try of a stored run is compared with the recorded history, and `harness.reproduce.replay`
decides on further tries. `Config.repeatability` says what to expect: "exact" in the simulator, "checked" (nearly always
the same history) on the virtual cluster, which runs real servers on simulated time, and "statistical" on real time.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from rich.markup import escape

from splitbrain.checkers.formats import unpack
from splitbrain.checkers.verdict.text import one_line, one_message
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.commands.run import add_verbose_flag, print_summary, run_with_progress
from splitbrain.harness.config import flags
from splitbrain.harness.config.credentials import masking
from splitbrain.harness.config.paths import from_here
from splitbrain.harness.config.table import SETTINGS
from splitbrain.harness.config.validation import mistakes
from splitbrain.harness.errors import EXIT_CODES, EXIT_INTERNAL, JSON_VALID, ConfigError, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import divergence, moments, version
from splitbrain.harness.record.legacy import same_values
from splitbrain.harness.record.results import Results, find_results
from splitbrain.harness.reproduce.replay import Replay
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.subjects.base import Subject
from splitbrain.harness.subjects.cluster import ClusterSubject, summarize
from splitbrain.harness.verdict.signature import describe

TRIES_MAX = 100_000
TRIES_PER_LINE = 20  # tries in the simulator are fast, so only every 20th gets a line of output


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "run_dir",
        type=Path,
        metavar="FOLDER",
        help="a run directory, a failure saved by `splitbrain nightly`, or a plan.json file",
    )
    add(
        "--tries", type=int, metavar="N",
        help="replay exactly N times, and count the failures (default: retry until the failure recurs, up to a "
        "limit; see docs/shrinking.md)",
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
    flags.add_flags(parser, [SETTINGS["system_options"], SETTINGS["image"]], {})
    add_verbose_flag(parser)
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Replay and compare; the exit code is the verdict's, or 255 for nondeterminism within one version."""
    source: Path = unpack.stored(args.run_dir)  # the path itself, or its compressed version
    _check_arguments(source, args)
    replay = Replay(
        source,
        args.tries,
        args.cluster,
        None if args.until is None else moments.time_of(args.until, source),
        debugged_node=args.debug,
        **flags.options_of(args, ["system_options", "image"]),
    )
    # `saved` is the failure to look for, or None; `is_run` says that the source is a run directory.
    plan, saved, is_run = replay.plan, replay.saved, replay.is_run
    original = source.resolve()  # resolve it now: `source` may be the link `latest`, which the new run moves
    recorded_history = divergence.history_bytes(source) if is_run else None
    recorded_version = version.of_run(source) if is_run else None
    default_store = from_here(source.resolve().parent) if is_run else Path(plan.config.store)
    console = Console(stderr=args.json)
    console.print(
        f"[bold]seed {plan.seed}[/]: replaying {escape(one_line(str(source)))}",
        highlight=False,
        soft_wrap=True,
    )
    for mistake in mistakes(plan.config):
        _print(console, one_line(f"warning: {mistake}"))
    # On the virtual cluster, give the run the original's history hash, against which it checks that it is exact.
    original_results = find_results(original) if is_run and plan.config.repeatability == "checked" else None
    subject = (
        ClusterSubject(None, original_results.history_sha256)
        if original_results and not plan.config.scenario
        else None
    )
    identical: bool | None = None  # whether the first try repeats the recorded history; None if not compared
    notes = (
        ["--system-option has changed the system, so the history may differ"] if args.system_options else []
    )

    def compare(first: Execution) -> None:
        """Compare the first try with the original, and add notes on what has changed."""
        nonlocal identical
        # A replay that was moved to another kind of cluster cannot have the same history.
        if recorded_history is not None and not replay.is_moved:
            identical, message = _compare(first, recorded_history)
            notes.append(message)
        notes.extend(divergence.changed_digests(saved.failure.programs if saved else {}, first.results))
        is_unexplained = identical is False and not args.system_options
        notes.extend(_virtual_notes(first, original, original_results, has_diverged=is_unexplained))

    execution = _run(replay, Path(args.store) if args.store else default_store, console, subject, compare)
    print_summary(execution, console, is_verbose=args.verbose, is_replay=True)
    for line in notes:
        _print(console, f"replay: {one_message(line)}")
    is_same_version = recorded_version == version.current()
    if is_run and not is_same_version:
        _print(console, _other_version(recorded_version))
    if saved is not None and (versions := saved.failure.versions(summarize(execution).server_version)):
        _print(console, one_line(f"replay: {versions}"))
    if (saved is not None or args.tries is not None) and args.until is None:
        _print(console, f"replay: {replay.conclusion}")
    if args.json:
        summary = execution.results.summary()
        summary |= {"identical": identical, "same_version": is_same_version if is_run else None}
        summary |= {"valid": JSON_VALID[replay.valid], "tries": replay.tries, "reproduced": replay.reproduced}
        sys.stdout.write(json.dumps(summary) + "\n")
    # A different history is our own bug only if nothing changed. A scenario is the user's code, which may have.
    is_unchanged = is_same_version and not plan.config.scenario and not args.system_options
    if identical is False and plan.config.repeatability == "exact" and is_unchanged:
        return EXIT_INTERNAL
    return EXIT_CODES[replay.valid]


def _check_arguments(source: Path, args: argparse.Namespace) -> None:
    if not source.exists():
        raise ConfigError(
            f"the directory {str(source)!r} does not exist; give the directory of a stored run, or a plan.json file"
        )
    if args.tries is not None and not 1 <= args.tries <= TRIES_MAX:
        raise ConfigError(f"tries is {args.tries}; give a number from 1 to {TRIES_MAX}")
    if args.debug is not None and args.until is None:
        raise ConfigError(
            f"--debug {args.debug} needs the time at which to stop; add --until 4.5s, or --until fault:ID"
        )
    if args.debug is not None and shutil.which("gdb") is None:
        raise SetupError("--debug needs gdb, which is not installed; on Debian: apt-get install gdb")


def _run(
    replay: Replay,
    directory: Path,
    console: Console,
    subject: Subject | None,
    on_first: Callable[[Execution], None],
) -> Execution:
    """Make the tries, print their outcomes, and return the most relevant run.

    `on_first` gets the first run as soon as it ends, because a later try may delete its directory.
    """

    def execute(plan: Plan) -> Execution:
        with new_run(directory, plan) as run_dir:
            execution = run_with_progress(plan, run_dir, console, subject)
        if replay.tries == 1:
            on_first(execution)
        return execution

    for result in replay.run(execute):
        is_only_try = replay.tries_max <= 1 or (replay.tries == 1 and replay.reproduced)
        prints_this_try = replay.plan.config.repeatability != "exact" or replay.tries % TRIES_PER_LINE == 0
        if prints_this_try and not is_only_try:
            finding = describe(result.signature) if result.is_failure else result.signature
            outcome = ", ".join(filter(None, (result.valid, one_line(finding))))
            _print(console, f"try {replay.tries} of {replay.tries_max}: {outcome}")
    return replay.shown


def _print(console: Console, line: str) -> None:
    console.print(line, highlight=False, markup=False, soft_wrap=True)


def _other_version(recorded_by: version.Version | None) -> str:
    which = "an older one, which did not record its version" if recorded_by is None else str(recorded_by)
    return (
        f"replay: another version of splitbrain recorded this run: {which}; this is {version.current()}. "
        "The history may differ; the exit code reflects the verdict of this replay"
    )


def _virtual_notes(
    execution: Execution, original: Path, original_results: Results | None, *, has_diverged: bool
) -> Iterator[str]:
    """Yield what has changed since the original run of a virtual cluster, and where `--until` has left the data."""
    if original_results is not None:
        yield from divergence.changed_programs(original_results, execution.results)
        if has_diverged:
            yield from divergence.explain(original, execution.run_dir)
    if execution.plan.until_s is not None:
        kept = "logs, but not their data, which may hold secrets," if masking.known() else "data and logs"
        yield f"stopped at {execution.results.sim_seconds:g} s; the nodes' {kept} are in {execution.run_dir / 'nodes'}"
        yield from execution.results.facts.get("debugger", ())


def _compare(execution: Execution, recorded: bytes) -> tuple[bool, str]:
    """Return whether the replay's history equals the recorded one, and a message that says so."""
    plan, replayed = execution.plan, divergence.history_bytes(execution.run_dir)
    extent = ""
    if plan.until_s is not None:
        recorded, replayed = (divergence.before(history, plan.until_s) for history in (recorded, replayed))
        extent = f"up to {plan.until_s:g} s, "
    has_same_bytes = recorded == replayed
    identical = has_same_bytes or same_values(recorded, replayed)
    if identical:
        message = f"{extent}the history is {'byte for byte ' if has_same_bytes else ''}the same as in the original run"
    elif plan.config.repeatability != "statistical":
        message = divergence.difference(recorded, replayed)
    else:
        message = (
            "the same operations and faults were repeated, but the history differs because timing varies "
            "on real nodes"
        )
    return identical, message
