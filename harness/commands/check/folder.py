"""Checks several histories, such as all below a folder, and prints a line for each, the failures, and a total."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.checkers import HistoryError
from splitbrain.checkers.formats import stores
from splitbrain.checkers.history import NoHistoryError
from splitbrain.checkers.linear.anomalies import NEVER_WRITTEN
from splitbrain.checkers.verdict import worst
from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.commands.check.one import Checked, Task, check, with_layout_help
from splitbrain.harness.errors import EXIT_BAD_INPUT, EXIT_CODES, EXIT_INTERNAL, ConfigError

_MAY_BE_PARTS = (
    "warning: each file was checked alone; if they are parts of one run, such as one file for each client, "
    "check them together with --join\n"
)
#: The verdict for each word that the table of ``--expect`` may have.
_EXPECTED = {"linearizable": "valid", "nonlinearizable": "invalid", "valid": "valid", "invalid": "invalid"}


class _Unchecked(NamedTuple):
    """A file that got no verdict."""

    name: Path
    reason: str


def check_folder(args: argparse.Namespace, path: Path) -> int:
    """Check every history in a folder or archive, and return the exit code."""
    tasks = list(_tasks(args, path))  # an error in the table of --expect is reported before any check
    return _check_all(args, tasks, path)


def check_several(args: argparse.Namespace, paths: Sequence[Path]) -> int:
    """Check each of these files, and the histories in each of these folders; return the exit code.

    Raises:
        ConfigError: an option is for one history only, or a folder holds none.
    """
    for option in ("online", "drawing", "expect", "report"):
        if getattr(args, option, None):
            raise ConfigError(
                f"--{option} takes a single path, but {len(paths)} were given; remove the option, or "
                "give one path"
            )
    tasks: list[Task] = []
    for path in paths:
        path_tasks = list(_tasks(args, path)) if path.is_dir() or stores.is_archive(path) else [Task(path)]
        if not path_tasks:
            raise ConfigError(f"{path} contains no history; remove it from the command line")
        tasks += path_tasks
    return _check_all(args, tasks, None)


def _check_all(args: argparse.Namespace, tasks: Sequence[Task], folder: Path | None) -> int:
    """Print a line for each history and a total. A file that was named is never skipped."""
    stream = sys.stderr if args.json else sys.stdout
    done: list[Checked] = []
    skipped: list[_Unchecked] = []  # files that are not histories
    faulty: list[_Unchecked] = []  # histories that could not be checked
    surprises: list[str] = []  # verdicts that differ from those of --expect
    noted: set[str] = set()  # the notes that were already printed
    draft = ""  # the help on the layout of the first file that needs one
    for task in tasks:
        name = task.path if folder is None else task.path.relative_to(folder)
        has_expectation = task.expected is not None
        try:
            checked = check(args, task)
        except HistoryError as error:
            if has_expectation:
                raise
            message, layout_help = with_layout_help(error, args, task)
            unchecked = _Unchecked(name, reason=message.removeprefix(f"{task.path}: "))
            draft = draft or layout_help
            if isinstance(error, NoHistoryError) and _may_skip(task):
                skipped.append(unchecked)
            else:
                faulty.append(unchecked)
            continue
        done.append(checked)
        verdict = checked.verdict
        stream.write(f"{verdict.valid:8} {checked.wall_s:7.3f} s  {one_line(str(name))}\n")
        if has_expectation and task.expected != verdict.valid:
            surprises.append(f"{name}: expected {task.expected}, found {verdict.valid}")
        for line in _details(checked, noted, has_expectation=has_expectation):
            stream.write(f"    {line}\n")
    if not done and not faulty:
        message = (
            f"{folder or 'what was given'} holds no history that could be read; give a file, or a directory with "
            f"{', '.join(stores.SUFFIXES)} files"
        )
        raise ConfigError(f"{message}\n\n{draft}" if draft else message)

    verdicts = [checked.verdict.valid for checked in done]
    total = {valid: verdicts.count(valid) for valid in EXIT_CODES}
    counts = ", ".join(f"{count} {valid}" for valid, count in total.items())
    wall_s = sum(checked.wall_s for checked in done)
    stream.write(f"{counted(len(done), 'history', 'histories')} in {wall_s:.1f} s: {counts}\n")
    parts = list(filter(_may_be_part, done))
    if args.expect is None and len(parts) > 1:
        if len(parts) == len(done) and not faulty and _pass_only_together(args, parts):
            raise ConfigError(
                "these files fail alone, since they read each other's values, and pass as one history: add --join "
                "if they are parts of one run, or else check each by a command of its own"
            )
        stream.write(_MAY_BE_PARTS)
    for label, files in (("skipped (not a history)", skipped), ("could not be checked", faulty)):
        for file in files:
            stream.write(f"{label}: {one_line(str(file.name))}\n  {one_line(file.reason)}\n")
    if faulty and draft:
        stream.write(f"\n{draft}\n")
    for surprise in surprises:
        stream.write(f"unexpected verdict: {one_line(surprise)}\n")

    if args.json:
        summary = {
            "files": [checked.to_json() for checked in done],
            "skipped": [f"{file.name} ({file.reason})" for file in skipped],
            "faulty": [f"{file.name} ({file.reason})" for file in faulty],
            "surprises": surprises,
        }
        sys.stdout.write(json.dumps({**summary, **total}) + "\n")
    return _exit_code(done, expected=args.expect is not None, faulty=bool(faulty), surprised=bool(surprises))


def _details(checked: Checked, noted: set[str], *, has_expectation: bool) -> Iterator[str]:
    """Yield the lines below that of a history. `noted` has the notes that were already printed."""
    verdict = checked.verdict
    # Show the whole verdict if two checkers disagreed, or if the history did not pass and no verdict was expected.
    needs_explanation = verdict.valid != "valid" and not has_expectation
    if verdict.has_disagreement or needs_explanation:
        if checked.why:  # the reason for the chosen model
            yield f"note: {one_line(checked.why)}"
        yield from verdict.lines()
    elif not has_expectation:
        for note in _new_notes(checked, noted):
            yield f"note: {one_line(note)}"


def _may_be_part(checked: Checked) -> bool:
    """Whether a history may be the log of one client or machine, rather than that of a whole run."""
    file = checked.path
    is_of_run = (
        checked.history.format in {"jepsen-log", "plume"}
        or file.is_dir()
        or stores.is_stored_run(file.parent)
    )
    return not is_of_run and file.name != "history.edn"


def _pass_only_together(args: argparse.Namespace, parts: Sequence[Checked]) -> bool:
    """Whether a history reads a value that it never writes, and all of them pass if they are joined."""
    if not any(NEVER_WRITTEN in part.verdict.named_anomalies for part in parts):
        return False
    paths = tuple(part.path for part in parts)
    try:
        return check(args, Task(paths[0], joined=paths)).verdict.valid == "valid"
    except HistoryError:  # they cannot be joined
        return False


def _may_skip(task: Task) -> bool:
    """Whether the file was only found in a folder: the user did not name it, and it is not the history of a run."""
    if not task.files:
        return False
    file: Any = task.files[0]
    return not (file.name.startswith("history.") and stores.is_stored_run(file.parent))


def _new_notes(checked: Checked, noted: set[str]) -> list[str]:
    """Return the reason for the chosen model and the verdict's notes, except those in `noted`; add them to it."""
    notes = [note for note in (checked.why, *checked.verdict.notes) if note and note not in noted]
    noted.update(notes)
    return notes


def _exit_code(done: Sequence[Checked], *, expected: bool, faulty: bool, surprised: bool) -> int:
    """Return the exit code. An internal error takes precedence, then a violation, then unreadable input."""
    if any(checked.verdict.has_disagreement for checked in done):
        return EXIT_INTERNAL
    # A truncated history is bad input, unless a violation was found and --expect was not given.
    if any(checked.cut_short for checked in done) and (
        expected or not any(c.verdict.valid == "invalid" for c in done)
    ):
        return EXIT_BAD_INPUT
    if expected:
        return EXIT_CODES["invalid" if surprised else "valid"]
    code = EXIT_CODES[worst(checked.verdict.valid for checked in done)]
    return EXIT_BAD_INPUT if faulty and code != EXIT_CODES["invalid"] else code


def _tasks(args: argparse.Namespace, path: Path) -> Iterator[Task]:
    """Yield a task for each history below the path, or for each row of the table of ``--expect``."""
    if args.expect is None:
        for files in stores.find(stores.folder_of(path)):
            yield Task(Path(str(stores.run_of(files))), files)
        return
    try:
        rows = args.expect.read_text("utf-8-sig").splitlines()
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(
            f"--expect {args.expect} cannot be read ({error}); give a tab-separated text file"
        ) from None
    header = rows[0].split("\t") if rows else []
    if not {"path", "model", "verdict"} <= set(header):
        raise ConfigError(
            f"--expect {args.expect} has the columns {', '.join(header)}; it needs path, model, verdict, tab-separated"
        )
    if not any(map(str.strip, rows[1:])):
        raise ConfigError(
            f"--expect {args.expect} has no row; give one for each history, with path, model and verdict"
        )
    for row in filter(str.strip, rows[1:]):
        cells = dict(zip(header, row.split("\t"), strict=False))
        # The cell holds the model's name, and optionally initial=VALUE.
        words = cells.get("model", "").replace(",", " ").split()
        initial = next((word.removeprefix("initial=") for word in words if word.startswith("initial=")), None)
        expected = _EXPECTED.get(cells.get("verdict", ""))
        if expected is None or not words or not cells.get("path"):
            raise ConfigError(
                f"--expect {args.expect}: {row[:60]!r} is not a valid row; give path, model and one of "
                f"{', '.join(_EXPECTED)}"
            )
        yield Task(path / cells["path"], (), words[0], initial, expected)
