"""`splitbrain replay`: run a stored plan again, and say whether the history came out byte for byte the same.

Of a plan alone, which was edited or written by hand, there is no history to compare with.
"""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path

from rich.markup import escape

from splitbrain.checkers.formats import unpack
from splitbrain.checkers.text import one_line
from splitbrain.harness import plan as plans
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.commands.run import print_summary, run_with_progress
from splitbrain.harness.console import Console
from splitbrain.harness.errors import EXIT_CODES, EXIT_INTERNAL, ConfigError
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import store, version
from splitbrain.harness.record.older import same_values
from splitbrain.harness.subjects import single_run
from splitbrain.harness.verdict import report


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
    parser.add_argument(
        "run_dir",
        type=Path,
        metavar="RUN_DIR",
        help="directory of a stored run, or a plan, which is only run",
    )
    parser.add_argument(
        "--store",
        metavar="DIR",
        help="where the new run is stored (default: beside the old one; of a plan, as it says)",
    )
    parser.add_argument(
        "--json", action="store_true", help="one JSON object as the last line of standard output"
    )


def main(args: argparse.Namespace) -> int:
    """Replay and compare; the exit code is the verdict's, or 255 for nondeterminism within one version."""
    run_dir: Path = unpack.stored(args.run_dir)
    if not run_dir.exists():
        raise ConfigError(f"run {run_dir}: no such directory; give the directory of a stored run, or a plan")
    is_run = run_dir.is_dir()
    plan = single_run.prepare(plans.read(run_dir / store.PLAN if is_run else run_dir))
    recorded = _read(run_dir / store.HISTORY) if is_run else None
    recorded_by = version.of_run(run_dir) if is_run else None  # now: the new run moves the link `latest`
    beside = run_dir.resolve().parent if is_run else Path(plan.config.store)
    with new_run(Path(args.store) if args.store else beside, plan) as new_dir:
        console = Console(stderr=args.json)
        console.print(
            f"[bold]seed {plan.seed}[/]: replaying {escape(one_line(str(run_dir)))}",
            highlight=False,
            soft_wrap=True,
        )
        execution = run_with_progress(plan, new_dir, console)
        print_summary(execution, console)
        identical = (
            None if recorded is None else _compare(plan, recorded, _read(new_dir / store.HISTORY), console)
        )
        is_same_version = recorded_by == version.current()
        if is_run and not is_same_version:
            console.print(_other_version(recorded_by), highlight=False, markup=False, soft_wrap=True)
        if args.json:
            summary = {name: execution.result[name] for name in report.SUMMARY_FIELDS}
            summary |= {"identical": identical, "same_version": is_same_version if is_run else None}
            sys.stdout.write(json.dumps(summary) + "\n")
        # A scenario is the user's code, which may have changed since.
        if identical is False and plan.config.repeats_itself and is_same_version and not plan.config.scenario:
            return EXIT_INTERNAL
        return EXIT_CODES[report.exit_verdict(execution.result)]


def _other_version(recorded_by: version.Version | None) -> str:
    which = "an older one, which stored no version" if recorded_by is None else str(recorded_by)
    return (
        f"replay: another version of splitbrain recorded this run: {which}; this is {version.current()}. "
        "The history can differ, and the exit code is that of today's verdict"
    )


def _compare(plan: Plan, recorded: bytes, replayed: bytes, console: Console) -> bool:
    """Say whether the history came out the same; a real cluster repeats the plan, not the history."""
    is_same = recorded == replayed
    identical = is_same or same_values(recorded, replayed)
    if identical:
        sentence = f"the history is {'byte for byte ' if is_same else ''}the same"
    elif plan.config.repeats_itself:
        sentence = difference(recorded, replayed)
    else:
        sentence = (
            "the plan was repeated; the history is another one, since real nodes go another way each time"
        )
    console.print(f"replay: {sentence}", highlight=False, markup=False, soft_wrap=True)
    return identical


def _read(path: Path) -> bytes:
    try:
        return unpack.read_text(path, f"history {path}").data
    except OSError as error:
        raise ConfigError(f"history {path}: {error.strerror}; give the directory of a stored run") from None


def difference(recorded: bytes, replayed: bytes) -> str:
    r"""Where two histories part, in a sentence that quotes both lines; an older way to write a line is no difference.

    >>> difference(b'{"delay_ms":5}\n{"value":1}', b'{"delay_ms":5.0}\n{"value":2}')
    'the histories differ from line 2: recorded {"value":1}, now {"value":2}'
    """
    old, new = recorded.splitlines(), replayed.splitlines()
    for number, (a, b) in enumerate(zip(old, new, strict=False), start=1):
        if a != b and not same_values(a, b):
            return f"the histories differ from line {number}: recorded {_quote(a)}, now {_quote(b)}"
    if len(old) > len(new):
        return f"the replay has only the first {len(new)} of {len(old)} lines"
    if len(old) < len(new):
        return (
            f"the recorded history has only the first {len(old)} of {len(new)} lines: that run was cut short; "
            "what it has is the same"
        )
    return "the histories differ in their last bytes"


def _quote(line: bytes) -> str:
    return line[:200].decode(errors="replace")
