"""`splitbrain store`: list, show, prune, export and verify stored runs.

The store is a directory with one subdirectory for each run, and a `Row` summarizes one run. Each action has a function
that adds its options and one that performs it (`_ACTIONS`); the work is done in `harness.report.archive`.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable
from pathlib import Path

import msgspec

from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.errors import EXIT_BAD_INPUT, EXIT_VALID, ConfigError
from splitbrain.harness.report.archive import listing
from splitbrain.harness.report.archive.listing import STATES, Row
from splitbrain.harness.run.checks.signature import describe
from splitbrain.harness.store import files, links

LIMIT_DEFAULT = 50  # the default of --limit
PASSES_DEFAULT = 100  # the default of --passes


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add a subcommand for each action."""
    actions = parser.add_subparsers(dest="action", metavar="ACTION", required=True)
    for name, (add_options, act, summary) in _ACTIONS.items():
        action = actions.add_parser(name, help=summary, description=summary)
        action.add_argument(
            "--store", type=Path, default=Path("store"), metavar="DIR",
            help="the directory of stored runs, or the artifacts directory of a nightly run (default store)",
        )  # fmt: skip
        add_options(action)
        action.set_defaults(act=act)


def main(args: argparse.Namespace) -> int:
    """Run the chosen action."""
    act: Callable[[argparse.Namespace], int] = args.act
    return act(args)


def _print(*lines: str) -> None:
    sys.stdout.writelines(f"{one_line(line)}\n" for line in lines)


# -- list --------------------------------------------------------------------------------------------------------


def _add_list(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "words",
        nargs="*",
        metavar="WORD",
        help=(
            "list only runs that contain each WORD in their name, state, system, workload, cluster, bug or finding"
        ),
    )
    parser.add_argument(
        "--state", action="append", choices=STATES, help="list only runs in this state; repeatable"
    )
    parser.add_argument(
        "--limit",
        type=int,
        default=LIMIT_DEFAULT,
        metavar="N",
        help=f"show at most N runs; 0 shows all (default {LIMIT_DEFAULT})",
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object for each run")


def _list(args: argparse.Namespace) -> int:
    if args.limit < 0:
        raise ConfigError(f"--limit is {args.limit}; give a number of at least 1, or 0 for all")
    rows = listing.rows(listing.folder_of(args.store))
    matches = listing.matching(rows, args.words, args.state or ())
    shown = matches[: args.limit or None]
    if args.json:
        sys.stdout.writelines(msgspec.json.encode(to_json(row)).decode() + "\n" for row in shown)
        return EXIT_VALID
    if not matches:
        _print("no run" + (" matches" if rows else f" in {args.store}"))
        return EXIT_VALID
    name_width = max(len(row.name) for row in shown)
    _print(f"{'state':<10} {'run':<{name_width}} {'operations':>10} {'faults':>6} {'size':>7}  finding")
    for row in shown:
        figures = f"{row.ops:>10} {row.faults:>6} {listing.shown_size(row.size):>7}"
        finding = row.signature  # identifies the kind of failure; `describe` puts it into words
        if row.state == "invalid":
            finding = f'{describe(row.signature)}; signature "{row.signature}"'
        _print(f"{row.state:<10} {row.name:<{name_width}} {figures}  {finding or row.why}".rstrip())
    size = listing.shown_size(sum(row.size for row in matches))
    more = f" ({len(shown)} shown; --limit 0 shows all)" if len(shown) < len(matches) else ""
    _print(f"{counted(len(matches), 'run')}{more}, {size} in total")
    return EXIT_VALID


def to_json(row: Row) -> dict[str, object]:
    """Return all fields of a row, including those with default values."""
    return {name: getattr(row, name) for name in row.__struct_fields__}


# -- show --------------------------------------------------------------------------------------------------------


def _add_run(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "run", nargs="?", default="latest", metavar="RUN",
        help="the run's directory, its name, or a part of its name (default latest)",
    )  # fmt: skip


def _show(args: argparse.Namespace) -> int:
    run_dir = listing.find(args.store, args.run)
    links.require_contained(run_dir)  # refuse symbolic links that lead out of the run
    try:
        text = (run_dir / files.REPORT).read_text(encoding="utf-8", errors="replace")
    except FileNotFoundError:
        state = "is still in progress" if files.is_under_way(run_dir) else "has not finished"
        text = f"the run {state}; `{files.command('check', run_dir)}` checks what it has recorded\n"
    except OSError as error:
        raise ConfigError(f"{run_dir / files.REPORT}: {error.strerror}; make it readable") from None
    size = listing.shown_size(listing.size_of(run_dir.resolve()))
    _print(
        *_stale_report_warning(run_dir),
        *text.rstrip("\n").expandtabs().split("\n"),
        "",
        f"{run_dir}, {size}:",
    )
    for file in listing.files_of(run_dir.resolve()):
        name = str(file.relative_to(run_dir.resolve()))
        _print(f"  {name:<24} {listing.shown_size(file.stat().st_size):>7}")
    return EXIT_VALID


def _stale_report_warning(run_dir: Path) -> list[str]:
    """Return a warning if the history has changed since the report was written. `verify` reports unreadable files."""
    from splitbrain.checkers import HistoryError  # noqa: PLC0415 - keeps `list` fast
    from splitbrain.harness.report.page import history_digest  # noqa: PLC0415 - as above
    from splitbrain.harness.store.results import find_results  # noqa: PLC0415 - as above

    try:
        is_changed = history_digest.is_modified(run_dir, find_results(run_dir))
    except (OSError, HistoryError, ConfigError):
        return []
    return [history_digest.warning(run_dir), ""] if is_changed else []


# -- prune -------------------------------------------------------------------------------------------------------


def _add_prune(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Remove and compress old runs; failures are always kept. To remove a failure, or runs by their age, "
        "simply delete their folders."
    )
    add = parser.add_argument
    add(
        "--passes", type=int, default=PASSES_DEFAULT, metavar="N",
        help=(
            "keep the newest N valid runs, plus the newest N other runs (unknown, unfinished or damaged); "
            f"invalid runs are always kept (default {PASSES_DEFAULT})"
        ),
    )  # fmt: skip
    add(
        "--size",
        metavar="SIZE",
        help=(
            "after applying --passes, remove the oldest runs until the store fits this size, such as "
            "10GB; invalid runs are kept"
        ),
    )
    add(
        "--compress-after", default="1d", metavar="TIME",
        help="compress runs older than this, such as 12h or 7d (default 1d)",
    )  # fmt: skip
    add("--dry-run", action="store_true", help="only show what would be done")


def _prune(args: argparse.Namespace) -> int:
    from splitbrain.harness.definition import config as configs  # noqa: PLC0415 - keeps `list` fast
    from splitbrain.harness.report.archive import prune  # noqa: PLC0415 - keeps `list` fast

    if args.passes < 0:
        raise ConfigError(f"--passes is {args.passes}; give the number of valid runs to keep, 0 or more")
    size_max = prune.bytes_of(args.size, "--size") if args.size is not None else None
    after_s = configs.seconds(args.compress_after, "--compress-after")
    result = prune.tidy(
        listing.folder_of(args.store), passes=args.passes, size_max=size_max, pack_after_s=after_s,
        dry_run=args.dry_run,
    )  # fmt: skip
    would = "would " if args.dry_run else ""
    _print(
        *[f"{would}remove {row.name} ({row.state}, {listing.shown_size(row.size)})" for row in result.gone]
    )
    _print(*[f"{would}compress {row.name}" for row in result.packed])
    failures = sum(1 for row in result.kept if row.state == "invalid")
    _print(
        *(["dry run: nothing was changed; pruning would have this result:"] if args.dry_run else []),
        (
            f"{counted(len(result.gone), 'run')} removed, {len(result.packed)} compressed, {len(result.kept)} kept "
            f"(including {counted(failures, 'invalid run')})"
        ),
        f"disk space: {listing.shown_size(result.size)} in use, {listing.shown_size(max(0, result.free))} freed",
    )
    if size_max is not None and result.size > size_max:
        _print(
            f"the store is still larger than {args.size}, because failures and unfinished runs are never "
            "removed"
        )
    return EXIT_VALID


def _selected_runs(args: argparse.Namespace, is_default: Callable[[Row], bool]) -> list[Path]:
    """Return the runs named on the command line, or by default those in the store that match the predicate."""
    if args.runs:
        return [listing.find(args.store, name) for name in args.runs]
    folder = listing.folder_of(args.store)
    return [folder / row.name for row in listing.rows(folder) if is_default(row)]


# -- export ------------------------------------------------------------------------------------------------------


def _add_export(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "runs", nargs="*", metavar="RUN", help="directories or names of runs (default: all that failed)"
    )
    parser.add_argument(
        "--output",
        type=Path,
        default=Path("runs.zip"),
        metavar="FILE",
        help="the archive to write (default runs.zip)",
    )


def _export(args: argparse.Namespace) -> int:
    from splitbrain.harness.report.archive.export import export  # noqa: PLC0415 - keeps `list` fast

    runs = _selected_runs(args, lambda row: row.state == "invalid")
    if not runs:
        raise ConfigError(f"store {args.store}: no run has failed; name the runs to export")
    size = export(runs, args.output)
    _print(
        f"wrote {counted(len(runs), 'run')} to {args.output} ({listing.shown_size(size)}); to check the "
        f"histories: {files.command('check', args.output)}"
    )
    return EXIT_VALID


# -- verify ------------------------------------------------------------------------------------------------------


def _add_verify(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("runs", nargs="*", metavar="RUN", help="directories or names of runs (default: all)")


def _verify(args: argparse.Namespace) -> int:
    from splitbrain.harness.report.archive.verify import find_problems  # noqa: PLC0415 - keeps `list` fast

    runs = _selected_runs(args, lambda row: row.state != "running")
    damaged = 0
    for run_dir in runs:
        problems = find_problems(run_dir)
        damaged += bool(problems)
        _print(*[f"{run_dir}: {problem}" for problem in problems])
    _print(f"{counted(len(runs), 'run')}: {len(runs) - damaged} intact, {damaged} damaged or unfinished")
    return EXIT_BAD_INPUT if damaged else EXIT_VALID


#: For each action: the function that adds its options, the function that performs it, and its help.
_ACTIONS = {
    "list": (_add_list, _list, "list the runs, the newest first"),
    "show": (_add_run, _show, "show a run's report and files"),
    "prune": (_add_prune, _prune, "remove and compress old runs; failures are always kept"),
    "export": (_add_export, _export, "write runs to a portable archive"),
    "verify": (_add_verify, _verify, "check the integrity of stored runs"),
}
