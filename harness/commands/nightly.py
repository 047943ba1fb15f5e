"""`splitbrain nightly`: recheck the saved failures, then run new seeds until the time budget is spent."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from splitbrain.checkers.verdict.text import shell_command
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.commands import next_steps
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.progress import ProgressLine
from splitbrain.harness.commands.run import subject_line
from splitbrain.harness.definition.config import flags
from splitbrain.harness.definition.config.paths import from_here
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.errors import EXIT_CODES, EXIT_INTERNAL, ConfigError, SetupError, SplitbrainError
from splitbrain.harness.report.archive import prune
from splitbrain.harness.report.archive.listing import shown_size
from splitbrain.harness.rows import Row
from splitbrain.harness.search.nightly import night, plain_text, relocation, reports, settings
from splitbrain.harness.search.nightly.findings import Night
from splitbrain.harness.search.nightly.settings import Settings
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.seeds import MAX_SEED, fresh_seed
from splitbrain.harness.store import left_behind
from splitbrain.harness.store.files import command, try_lock

# GitHub Actions names a file in this variable, and shows what is appended to it.
JOB_SUMMARY_VARIABLE = "GITHUB_STEP_SUMMARY"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.description = f"{parser.description}; writes nightly/summary.md and nightly/junit.xml"
    add = parser.add_argument
    add(
        "settings", type=Path, nargs="?", metavar="FILE",
        help="the config file with the test suites and time budget (default splitbrain.toml, or the only "
        "TOML file here that defines suites)",
    )  # fmt: skip
    add("--budget", metavar="TIME", help="the time budget, such as 10m or 2h (default: from the config file)")
    add(
        "--seed",
        type=int,
        metavar="N",
        help=(
            "the seed from which all runs are derived; give an earlier one to repeat that nightly run "
            "(default: a new seed, which is printed)"
        ),
    )
    add("--suite", action="append", default=[], metavar="NAME", help="run only this suite; repeatable")
    add(
        "--shard",
        metavar="I/N",
        help="split the work into N parts and run part I; for the jobs of a CI matrix",
    )
    add("--jobs", type=int, metavar="N", help=pool.JOBS_HELP)
    flags.add_flags(parser, [SETTINGS["pass_env"]], {})
    add(
        "--verbose",
        action="store_true",
        help="also print each basic check, the statistics, and how to cover what was not tested",
    )
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Lock the artifacts directory, perform the nightly run, and write its reports."""
    started_s = time.monotonic()
    if args.seed is not None and not 0 <= args.seed <= MAX_SEED:
        raise ConfigError(f"seed is {args.seed}; give a whole number from 0 to {MAX_SEED}")
    pool.job_count(args.jobs)  # reject a bad one before anything is written
    file = args.settings or settings.default_file()
    if args.settings is None and not file.exists():
        raise ConfigError(
            f"config file {file} does not exist; write one as `splitbrain docs nightly` shows, or name yours"
        )
    nightly_settings = settings.read(file, budget=args.budget, only=args.suite, shard=args.shard)
    relocation.require_failures_in_place(nightly_settings)
    settings.prepare_clusters(nightly_settings.suites)
    with locked(nightly_settings.artifacts):
        reports.prepare(nightly_settings.artifacts)
        return _run_and_report(args, nightly_settings, started_s)


@contextlib.contextmanager
def locked(artifacts: Path) -> Iterator[None]:
    """Keep other commands from changing the artifacts and the saved failures."""
    try:
        artifacts.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise reports.unwritable(artifacts, error) from None
    with try_lock(artifacts) as is_free:
        if not is_free:
            raise SetupError(
                f"artifacts {artifacts}: in use by another nightly run; wait for it, or set another folder in the "
                "config file"
            )
        yield


def _run_and_report(args: argparse.Namespace, config: Settings, started_s: float) -> int:
    console = Console(stderr=args.json)

    def save(night: Night) -> None:
        night.left_behind = entries()
        try:
            reports.write(night, config.artifacts)
        except SetupError as error:  # the summary that is printed below includes it
            night.add_problem(str(error))

    seed = args.seed if args.seed is not None else fresh_seed()
    systems = "; ".join(dict.fromkeys(subject_line(suite.config) for suite in config.suites))
    console.show_subject(
        f"nightly run with root seed {seed}: {counted(len(config.suites), 'suite')}, time budget "
        f"{config.budget_s:g} s, testing {systems}"
    )
    with (
        ProgressLine(console) as progress,
        left_behind.listed_in(config.artifacts / left_behind.FILE) as entries,
    ):
        result = night.run(config, seed, args.jobs, progress, save, spent_s=time.monotonic() - started_s)
    # Record the arguments with which this nightly run can be repeated.
    options = [word for name in args.suite for word in ("--suite", name)]
    if args.shard:
        options += ["--shard", args.shard]
    result.arguments = (str(args.settings), *options) if args.settings else tuple(options)
    save(result)  # before pruning: an interrupted CI job has only seconds left
    _prune_runs(result, config)
    result.seconds = time.monotonic() - started_s
    save(result)
    if summary_file := os.environ.get(JOB_SUMMARY_VARIABLE):
        try:
            with Path(summary_file).open("a", encoding="utf-8", errors="replace") as file:
                file.write(reports.markdown(result))
        except OSError as error:
            console.show(
                f"warning: {JOB_SUMMARY_VARIABLE} {summary_file}: cannot be written ({error.strerror})"
            )
    console.show_sections(plain_text.sections(result, is_verbose=args.verbose))
    rows = [Row("summary", str(from_here(config.artifacts) / reports.SUMMARY))]
    if any(finding.saved is not None for finding in result.findings):
        rows.append(Row("failures", f"are kept in the folder {from_here(config.failures)}"))
    console.show_rows(*rows, *_next_step(result, args))
    console.print_verdict(result.valid, reports.totals(result))
    if args.json:
        sys.stdout.write(json.dumps(reports.to_json(result)) + "\n")
    return EXIT_INTERNAL if result.has_disagreement else EXIT_CODES[result.valid]


def _next_step(result: Night, args: argparse.Namespace) -> list[Row]:
    if any(finding.saved is not None for finding in plain_text.deciding_failures(result)):
        return [next_steps.step("replay each failure, fix it, and test the fix", "splitbrain confirm")]
    for finding in result.findings:
        if finding.state == "not-reproduced" and finding.accepted is None and finding.saved is not None:
            confirm = command("confirm", from_here(finding.saved.directory))
            return [next_steps.step("finish the reruns of a saved failure", confirm)]

    has_unknown_runs = any(campaign.unclear for campaign in result.campaigns)
    has_open_findings = any(finding.valid != "valid" for finding in result.findings)
    if result.interrupted and not (result.problems or has_unknown_runs or has_open_findings):
        action = "run again, and let it finish"
    elif result.valid != "valid":
        action = "fix the cause that is reported above, and run again"
    elif any(campaign.missing_checks for campaign in result.campaigns):
        action = "run the missing basic checks, which come before further seeds"
    else:
        action = "test more seeds"
    jobs = [] if args.jobs is None else ["--jobs", str(args.jobs)]
    budget = [] if args.budget is None else ["--budget", args.budget]
    return [
        next_steps.step(action, shell_command("splitbrain", "nightly", *result.arguments, *jobs, *budget))
    ]


def _prune_runs(result: Night, config: Settings) -> None:
    """Prune the stored runs to `artifacts_size`, keeping those that the report refers to."""
    reported = {Path(finding.report_dir).name for finding in result.findings if finding.report_dir}
    try:
        size = prune.fit(config.artifacts / "runs", config.artifacts_size, reported)
    except SplitbrainError as error:
        result.add_problem(str(error))
        return
    if size > config.artifacts_size:
        result.notes.append(
            f"The runs take {shown_size(size)}, more than artifacts_size; one run of each failure is always "
            "kept."
        )
