"""`splitbrain confirm`: run the trials that saved failures need to count as fixed, and record the result."""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.verdict.text import shell_command
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.nightly import locked
from splitbrain.harness.commands.progress import ProgressLine
from splitbrain.harness.definition.config import flags
from splitbrain.harness.definition.config.paths import from_here
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.errors import EXIT_CODES, EXIT_INTERNAL, ConfigError
from splitbrain.harness.rows import Row
from splitbrain.harness.search.nightly import night, plain_text, relocation, reports, settings
from splitbrain.harness.search.nightly.findings import FAILING, Night
from splitbrain.harness.search.reproduce import corpus
from splitbrain.harness.search.sweep import pool


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "folders", type=Path, nargs="*", metavar="FOLDER", help="a saved failure (default: all that are open)"
    )
    add(
        "--config",
        type=Path,
        metavar="FILE",
        help="the file with the suites (default: that of FOLDER, or as for `nightly`)",
    )
    add("--budget", metavar="TIME", default="2h", help="how long the command may take (default 2h)")
    add("--jobs", type=int, metavar="N", help=pool.JOBS_HELP)
    flags.add_flags(parser, [SETTINGS["pass_env"]], {})
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Exit with 0 if all these failures are fixed, with 1 if one still fails, and otherwise with 2."""
    started_s = time.monotonic()
    pool.job_count(args.jobs)  # reject a bad one before anything is written
    console = Console(stderr=args.json)
    config = relocation.settings_of(args.folders, args.config, args.budget)
    relocation.require_failures_in_place(config)
    selected = _select(args.folders, config)
    suites = tuple(suite for suite in config.suites if suite in selected.values())
    settings.prepare_clusters(suites)
    subject = counted(len(selected), "saved failure")
    console.show_subject(
        f"testing a fix by rerunning {subject} with varied timing, time budget {config.budget_s:g} s"
    )
    with locked(config.artifacts), ProgressLine(console) as progress:
        config = replace(config, suites=suites)
        names = {folder.name for folder in selected}
        result = night.confirm(config, names, args.jobs, progress, spent_s=time.monotonic() - started_s)
    console.show_sections(plain_text.sections(result))
    if result.findings or result.problems:
        options = [] if args.config is None else ["--config", str(args.config)]
        again = shell_command("splitbrain", "confirm", *map(str, args.folders), *options)
        console.show_rows(Row("next", _next_step(result, config, again)))
    console.print_verdict(result.valid, _totals(result))
    if args.json:
        sys.stdout.write(json.dumps(reports.to_json(result)) + "\n")
    return EXIT_INTERNAL if result.has_disagreement else EXIT_CODES[result.valid]


def _totals(result: Night) -> str:
    if not result.findings:
        return "no saved failure was tried" if result.problems else "no saved failure is open"
    failing = sum(finding.state in FAILING for finding in result.findings)
    fixed = sum(finding.state in ("fixed", "passes") for finding in result.findings)
    counts = {
        "failing": failing,
        "not yet shown to be fixed": len(result.findings) - failing - fixed,
        "fixed": fixed,
    }
    listed = ", ".join(f"{count} {state}" for state, count in counts.items() if count)
    return f"{listed}, in {result.seconds:.0f} s"


def _next_step(result: Night, config: settings.Settings, again: str) -> str:
    if any(finding.state in FAILING for finding in result.findings):
        return f"fix the failure above, and confirm again: {again}"
    if result.starvation_gap:
        return f"confirm again when the machine is less busy: {again}"
    if result.problems or any(finding.uncovered for finding in result.findings if finding.state != "fixed"):
        return "correct what is reported above, and confirm again"
    if result.valid != "valid":
        return f"finish the reruns: {again}"
    return f"commit {from_here(config.failures)}, so that the next nightly run has this result"


def _select(folders: Sequence[Path], config: settings.Settings) -> dict[Path, settings.Suite]:
    """Return the saved failures to confirm, each with its suite."""
    directories, failures = corpus.directories(config.failures), from_here(config.failures)
    if not directories:
        raise ConfigError(
            f"{failures} has no saved failure; fetch them with git, or `splitbrain failures restore`"
        )
    # The recheck reports those that cannot be read.
    own = {
        folder.resolve(): suite for folder in directories if (suite := relocation.suite_in(config, folder))
    }
    for folder in folders:
        if folder.resolve() in own:
            continue
        if folder.is_dir() and folder.resolve().parent == config.failures:
            name = corpus.read_record(folder).suite  # raises the reason, if it is damaged
            if name not in config.other_suites:
                raise ConfigError(relocation.missing_suite(folder, name))
        raise ConfigError(
            f"{folder} is no saved failure of these suites; give a folder in {failures}, or another --config"
        )
    wanted = [*map(Path.resolve, folders)] or [
        folder for folder in own if corpus.read_record(folder).state == "open"
    ]
    return {folder: own[folder] for folder in wanted}
