"""`splitbrain check`: checks one history, all histories below a folder, or a stream."""

from __future__ import annotations

import argparse
import itertools
import json
import sys
from pathlib import Path

from splitbrain.checkers import Budget
from splitbrain.checkers.formats import stores, unpack
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.interpret.detection import FORMATS
from splitbrain.checkers.interpret.options import ROLES
from splitbrain.checkers.interpret.order import ORDERS
from splitbrain.checkers.linear import ALGORITHMS
from splitbrain.checkers.models import MODELS
from splitbrain.checkers.verdict.text import one_line
from splitbrain.harness.assume_flag import add_assume_flag
from splitbrain.harness.commands.check import one
from splitbrain.harness.commands.check.folder import check_folder, check_several
from splitbrain.harness.errors import ConfigError

#: The name of a run's history. It repeats `harness.store.store`, to avoid importing that.
_RUN_HISTORY = "history.jsonl"
_LATEST = Path("latest")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add(
        "file",
        type=Path,
        metavar="PATH",
        help="a history file (may be compressed); a stored run (directory or zip file); a directory of histories; "
        "latest for the newest run; or - for standard input",
    )
    add(
        "more",
        type=Path,
        nargs="*",
        default=[],
        metavar="PATH",
        help="further histories or directories, each checked separately unless --join is given",
    )
    add(
        "--join",
        action="store_true",
        help="check all the files as one history, ordered by time; use it for one file per client or machine",
    )
    add(
        "--explain",
        action="store_true",
        help="show how the history was read: its order, its operations, and each assumption",
    )
    add(
        "--strict",
        action="store_true",
        help="exit with 254 instead of passing a history that has unchecked data, programming or decoding errors, "
        "failed reads that may mean a lost key, or any other assumption",
    )
    add_reading_options(parser)
    add(
        "--expect",
        type=Path,
        metavar="FILE",
        help="for a directory: compare each verdict with the expected one in FILE (tab-separated: path, "
        "model, verdict)",
    )
    add(
        "--show-order",
        action="store_true",
        help="for a valid history, print a linearization (a legal order of its operations)",
    )
    add(
        "--drawing",
        type=Path,
        metavar="FILE",
        help="draw the counterexample of an invalid history: a picture (.svg) or a graph (.dot, .graphml)",
    )
    add(
        "--report",
        type=Path,
        nargs="?",
        const=True,
        metavar="FILE",
        help="write an HTML report (default: NAME.report.html next to a file, report.html in a directory)",
    )
    add(
        "--online",
        action="store_true",
        help="check the history line by line in bounded memory; supports only registers whose written "
        "values are unique",
    )
    add(
        "--with-log",
        action="store_true",
        help="also compare the history with log.jsonl, the list of committed requests that `splitbrain run --with-log` "
        "stores beside it. That list shows which operations with an unknown outcome took effect",
    )
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def add_reading_options(parser: argparse.ArgumentParser) -> None:
    """Add the options for reading and checking a history, which `splitbrain report` shares."""
    add = parser.add_argument
    add(
        "--model",
        metavar="NAME",
        help=f"the specification to check against: {', '.join(sorted(MODELS))}, an isolation level such as "
        "snapshot-isolation, or your own as FILE.py:CLASS (default, in order of preference: the model in the "
        "file's header, the model of the stored Jepsen test, a model that fits the operations); see docs/models.md",
    )
    add(
        "--checker",
        action="append",
        metavar="NAME[:OPTION=VALUE,...]",
        help="use this checker instead of a model, e.g. list-append:model=serializable; repeatable; see "
        "docs/workloads.md",
    )
    add(
        "--allow-code",
        action="store_true",
        help="run Python code that the input names, such as a model in a history's header; use it only for input "
        "that you trust",
    )
    add(
        "--format",
        choices=("auto", *FORMATS, "text"),
        default="auto",
        help="format of the file (default: detected); text is for --convert; see docs/history-rules.md",
    )
    add(
        "--convert",
        metavar="FILE.py:FUNCTION",
        help="read a file of any layout with your function, which turns each record or line into operations or "
        "events; see docs/convert.md",
    )
    add(
        "--field",
        action="append",
        metavar="ROLE=FIELD[:WORD=MEANING,...]",
        help="read each operation's ROLE (such as its key) from the file's FIELD; repeatable. For example, key=path "
        'reads keys from the field "path". To translate the field\'s values, list them after a colon: '
        'outcome=status:0=ok reads outcomes from the field "status", and treats 0 as ok. '
        "To skip a field, pass ignore=FIELD. To say what an error means, pass absent=TEXT or mismatch=TEXT. "
        f"ROLE is one of {', '.join(sorted(ROLES))}; docs/history-rules.md defines each role",
    )
    add_assume_flag(parser, "field")
    add(
        "--order",
        choices=ORDERS,
        default="auto",
        help="order events by their index, by their time, or by line order (default: by index; otherwise times "
        "and lines must lead to the same verdict)",
    )
    add(
        "--initial",
        metavar="VALUE",
        help="initial value of each object, as JSON (default: the value in the file's header, or else the "
        "model's default)",
    )
    add(
        "--algorithm",
        choices=ALGORITHMS,
        default="auto",
        help="linearizability algorithm (default: chosen automatically for the history); see docs/algorithms.md",
    )
    budget = Budget()
    add(
        "--seconds",
        type=_seconds,
        default=budget.seconds,
        help="CPU time limit per history, such as 30 or 2m; exceeding it makes the verdict unknown (default: "
        f"{budget.seconds:g})",
    )
    add(
        "--configurations",
        type=int,
        default=budget.configurations,
        help="limit on the number of search steps; exceeding it makes the verdict unknown (default: "
        f"{budget.configurations})",
    )
    add(
        "--mib",
        type=int,
        help="memory limit in MiB; exceeding it makes the verdict unknown (default: "
        f"{budget.bytes_max >> 20} MiB plus 1 KiB per event in the history)",
    )


def _seconds(text: str) -> float:
    from splitbrain.harness.definition.config.durations import in_seconds  # noqa: PLC0415 - its package is slow to load

    return in_seconds(text)


def main(args: argparse.Namespace) -> int:
    """Run the command, and return its exit code."""
    # `latest` is short for store/latest, the link to the newest run.
    paths = [
        Path("store", path) if path == _LATEST and not path.exists() else path
        for path in (args.file, *args.more)
    ]
    if args.join and not args.online:
        return _check_task(args, one.Task(paths[0], joined=tuple(paths)))
    return check_several(args, paths) if args.more else _check_path(args, paths[0])


def task_of(path: Path, *, searches: bool) -> one.Task | None:
    """Return the history at that path; None for a directory or an archive that is not one run.

    With `searches`, a directory or archive that holds exactly one history at any depth counts as that history.
    """
    if path.is_dir() and unpack.stored(path / _RUN_HISTORY).is_file():
        return one.Task(path / _RUN_HISTORY)
    if not path.is_dir() and not stores.is_archive(path):
        return one.Task(path)
    files = stores.history_of_run(stores.folder_of(path))
    if not files and searches:
        # Two are enough to tell whether there is exactly one.
        found = list(itertools.islice(stores.find(stores.folder_of(path)), 2))
        files = found[0] if len(found) == 1 else ()
    return one.Task(path, files) if files else None


def _check_path(args: argparse.Namespace, path: Path) -> int:
    """Check one path: as a stream, as a single history, or as a folder of histories."""
    if args.online:
        from splitbrain.harness.commands.check.online import check_online  # noqa: PLC0415 - rarely needed

        # None means that the file must be checked as a whole after all.
        if (code := check_online(args, path)) is not None:
            return code
    task = task_of(path, searches=args.report is not None)
    if task is None:
        _refuse_outputs(args, path)
        return check_folder(args, path)
    return _check_task(args, task)


def _check_task(args: argparse.Namespace, task: one.Task) -> int:
    """Check one history, write the requested outputs, and return the exit code."""
    _validate_outputs(args)
    if args.expect is not None:
        raise ConfigError(
            f"--expect is for a directory, and {task.path} is not one; remove it, or give the directory"
        )
    try:
        checked = one.check(args, task)
    except HistoryError as error:
        message, layout_help = one.with_layout_help(error, args, task)
        if layout_help:
            error.args = (f"{message}\n\n{layout_help}",)
        raise
    # Print the verdict. With --json, standard output is left to the JSON object.
    one.tell(checked, to_stderr=args.json)
    if args.drawing is not None:
        one.draw(args.drawing, checked)
    if args.report is not None:
        # A bare --report has the value True, which selects the default name for the HTML page.
        page_file = args.report if isinstance(args.report, Path) else None
        sys.stderr.write(f"page: {one_line(str(one.write_page(checked, page_file)))}\n")
    if args.json:
        sys.stdout.write(json.dumps(checked.to_json()) + "\n")
    return checked.exit_code


def _refuse_outputs(args: argparse.Namespace, folder: Path) -> None:
    """Reject the options that write a file about one history, since a folder was given."""
    for option in ("drawing", "report"):
        if getattr(args, option) is not None:
            raise ConfigError(
                f"--{option} is for one history, and {folder} is a directory; remove it, or give a file"
            )


def _validate_outputs(args: argparse.Namespace) -> None:
    if args.drawing is not None and args.drawing.suffix not in one.DRAWINGS:
        raise ConfigError(
            f"--drawing {args.drawing} has an unknown format; give a file name that ends in one of "
            f"{', '.join(one.DRAWINGS)}"
        )
    if isinstance(args.report, Path) and args.report.suffix not in {".html", ".htm"}:
        raise ConfigError(
            f"--report {args.report} is not an HTML file; give a name that ends in .html, or omit the name"
        )
