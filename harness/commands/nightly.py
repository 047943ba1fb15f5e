"""`splitbrain nightly`: saved failures first, then fresh seeds for as long as there is time."""

from __future__ import annotations

import argparse
import json
import os
import sys
from pathlib import Path

from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.archive import prune
from splitbrain.harness.archive.listing import shown_size
from splitbrain.harness.campaign import pool
from splitbrain.harness.commands.console import Console
from splitbrain.harness.config.seeds import MAX_SEED, fresh_seed
from splitbrain.harness.errors import EXIT_CODES, EXIT_INTERNAL, ConfigError, SetupError, SplitbrainError
from splitbrain.harness.nightly import night, reports, settings
from splitbrain.harness.nightly.findings import Night
from splitbrain.harness.nightly.settings import Settings
from splitbrain.harness.record.files import taken

JOB_PAGE = "GITHUB_STEP_SUMMARY"  # GitHub Actions names a file there, and shows what is appended to it


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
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
    add("--jobs", type=int, metavar="N", help="number of parallel simulations (default: one for each core)")
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Run the night, write its reports."""
    if args.seed is not None and not 0 <= args.seed <= MAX_SEED:
        raise ConfigError(f"seed is {args.seed}; give a whole number from 0 to {MAX_SEED}")
    jobs = pool.job_count(args.jobs)
    file = args.settings or settings.default_file()
    wanted = settings.read(file, budget=args.budget, only=args.suite, shard=args.shard)
    try:
        wanted.artifacts.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise reports.unwritable(wanted.artifacts, error) from None
    with taken(wanted.artifacts) as is_free:
        if not is_free:
            raise SetupError(
                f"artifacts {wanted.artifacts}: in use by another nightly run; wait for it, or set another "
                "folder in the config file"
            )
        reports.prepare(wanted.artifacts)
        return _night(args, wanted, jobs)


def _night(args: argparse.Namespace, wanted: Settings, jobs: int) -> int:
    console = Console(stderr=args.json)

    def say(line: str) -> None:
        console.print(line, highlight=False, markup=False, soft_wrap=True)

    def save(night: Night) -> None:
        try:
            reports.write(night, wanted.artifacts)
        except SetupError as error:  # the page below tells it
            night.trouble(str(error))

    seed = args.seed if args.seed is not None else fresh_seed()
    say(
        f"nightly run with root seed {seed}: {counted(len(wanted.suites), 'suite')}, time budget {wanted.budget_s:g} s"
    )
    done = night.run(wanted, seed, jobs, say, save)
    options = [word for name in args.suite for word in ("--suite", name)] + ["--shard", args.shard] * bool(
        args.shard
    )
    done.arguments = (*[str(args.settings)] * bool(args.settings), *options)
    save(done)  # at once: whoever interrupts a job gives it seconds
    _fit(done, wanted)
    save(done)
    text = reports.markdown(done)
    if job_page := os.environ.get(JOB_PAGE):
        try:
            with Path(job_page).open("a", encoding="utf-8", errors="replace") as file:
                file.write(text)
        except OSError as error:
            say(f"{JOB_PAGE} {job_page}: cannot be written ({error.strerror})")
    say(
        f"\n{text}\n"
        + one_line(f"reports are in {wanted.artifacts}; saved failures are in {wanted.failures}")
    )
    if args.json:
        sys.stdout.write(json.dumps(reports.to_json(done)) + "\n")
    return EXIT_INTERNAL if done.has_disagreement else EXIT_CODES[done.valid]


def _fit(done: Night, wanted: Settings) -> None:
    """No more runs than there is room for; those that the page names stay."""
    shown = {Path(one.run_dir).name for one in done.findings if one.run_dir is not None}
    try:
        size = prune.fit(wanted.artifacts / "runs", wanted.artifacts_size, shown)
    except SplitbrainError as error:
        done.trouble(str(error))
        return
    if size > wanted.artifacts_size:
        done.notes.append(
            f"The runs take {shown_size(size)}, more than artifacts_size; one run of each failure is always "
            "kept."
        )
