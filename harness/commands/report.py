"""`splitbrain report PATH`: write the HTML report (the page) of a stored run, or check a history and write its page."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from splitbrain.checkers.formats.unpack import stored
from splitbrain.checkers.plugins.code_gate import CodeNotAllowedError, named_by
from splitbrain.checkers.verdict.text import one_line
from splitbrain.harness.commands import check
from splitbrain.harness.commands.check import one
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.errors import EXIT_INTERNAL, EXIT_VALID, ConfigError
from splitbrain.harness.report import page, trace
from splitbrain.harness.report.page import history_digest
from splitbrain.harness.store import files
from splitbrain.harness.store.results import find_results


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "run_dir",
        type=Path,
        metavar="PATH",
        help="the directory of a stored run, or a history in any format that `splitbrain check` reads",
    )
    parser.add_argument(
        "--output",
        type=Path,
        metavar="FILE",
        help=(
            f"the HTML file to write (default: {files.PAGE} in the run's directory, or NAME.report.html "
            "next to a history file)"
        ),
    )
    check.add_reading_options(parser)
    parser.set_defaults(with_log=False, show_order=False)


def main(args: argparse.Namespace) -> int:
    """Write the page, and print its path.

    Raises:
        ConfigError: the path is neither a run nor one history, or the run's history was modified.
    """
    path: Path = args.run_dir
    if stored(path / files.PLAN).is_file():  # `stored` also finds a compressed file
        return _report_run(args, path)
    task = check.task_of(path, searches=True)
    if task is None:
        raise ConfigError(f"{path} is not one run or history; give the directory of a run, or a history file")
    checked = one.check(args, task)
    one.tell(checked, to_stderr=True)
    sys.stdout.write(f"{one_line(str(one.write_page(checked, args.output)))}\n")
    return EXIT_INTERNAL if checked.verdict.has_disagreement else EXIT_VALID


def _report_run(args: argparse.Namespace, run_dir: Path) -> int:
    """Write the page of a stored run, with its stored verdict. Reject the options that apply only to history files."""
    options = argparse.ArgumentParser()
    check.add_reading_options(options)
    for name, default in vars(options.parse_args([])).items():
        if name != "allow_code" and getattr(args, name) != default:
            raise ConfigError(
                f"--{name} applies only to a history file, but {run_dir} is a run, whose report shows the "
                f"stored verdict; leave the option out, or give {run_dir / files.HISTORY}"
            )
    results = find_results(run_dir)
    try:
        is_history_modified = history_digest.is_modified(run_dir, results)
    except OSError as error:
        raise ConfigError(
            f"history {run_dir / files.HISTORY}: {error.strerror or error}; give the directory of a run"
        ) from None
    # Rewrite trace.json, the page's details of a failure. That may need to import code that the plan names.
    plan = plans.read(run_dir / files.PLAN) if results and not is_history_modified else None
    if results and plan and plan.config.subject_kind.has_workload:
        try:
            with named_by(run_dir / files.PLAN, allow_code=args.allow_code):
                trace.save_again(run_dir, plan, results)
        except CodeNotAllowedError as error:
            if not stored(run_dir / files.TRACE).exists():
                sys.stderr.write(f"note: the page lacks details that need a rerun. {one_line(str(error))}\n")
    sys.stdout.write(f"{one_line(str(page.save(run_dir, args.output)))}\n")
    if is_history_modified:
        raise ConfigError(history_digest.warning(run_dir))
    return EXIT_VALID
