"""Check a stored run for corruption: read every file, and compare the history with its recorded digest.

The history is read line by line, so memory use does not grow with it. Each problem is a message that names the file,
and at most `PROBLEMS_MAX` are reported for a run.
"""

from __future__ import annotations

import hashlib
import itertools
from collections.abc import Generator, Iterator
from pathlib import Path

import msgspec

from splitbrain.checkers import HistoryError, Op
from splitbrain.checkers.formats import unpack
from splitbrain.checkers.formats.commit_log import read_log
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.report.archive.listing import files_of
from splitbrain.harness.store import files
from splitbrain.harness.store.results import (
    Results,
    find_results,
)

PROBLEMS_MAX = 5
_decode = msgspec.json.Decoder(Op).decode


def find_problems(run_dir: Path) -> list[str]:
    """Return a message for each problem in a run directory; an empty list if it is intact."""
    return list(itertools.islice(_problems(run_dir), PROBLEMS_MAX))


def _problems(run_dir: Path) -> Iterator[str]:
    try:
        plans.read(run_dir / files.PLAN)
    except ConfigError as error:
        yield str(error)
    results = yield from _check_results(run_dir)
    yield from _check_history(run_dir / files.HISTORY, results)
    # `unpack.stored` gives the path under which a file exists, which may be that of its compressed copy.
    if unpack.stored(run_dir / files.LOG).is_file():
        try:
            read_log(run_dir / files.LOG)
        except HistoryError as error:
            yield str(error)
    checked = {
        unpack.stored(run_dir / name) for name in (files.PLAN, files.RESULTS, files.HISTORY, files.LOG)
    }
    for file in files_of(run_dir):
        if file not in checked:
            yield from _check_readable(file)


def _check_results(run_dir: Path) -> Generator[str, None, Results | None]:
    """Yield the problems of the results file, and return the results if they are readable."""
    try:
        results = find_results(run_dir)
    except ConfigError as error:
        yield str(error)
        return None
    if results is None:
        check = files.command("check", run_dir)
        yield f"{files.RESULTS} is missing, since the run was killed; `{check}` checks its history"
    return results


def _check_history(file: Path, results: Results | None) -> Iterator[str]:
    digest = hashlib.sha256()
    number = 0
    try:
        with unpack.open_lines(file) as lines:
            for number, line in enumerate(lines, 1):
                digest.update(line)
                if number == 1 and b'"splitbrain"' in line:  # the header, which is not an operation
                    continue
                if not line.endswith(b"\n"):
                    yield f"{file.name}: line {number} is cut off"
                    return
                _decode(line)
    except OSError as error:
        yield f"{file.name}: {error.strerror or error}"
    except HistoryError as error:
        yield f"{file.name}: {error}"
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        yield f"{file.name}: line {number} is not an operation ({error})"
    else:
        recorded = results.history_sha256 if results is not None else None
        if recorded and digest.hexdigest() != recorded:
            yield f"{file.name} was modified after the run: its digest differs from that in {files.RESULTS}"


def _check_readable(file: Path) -> Iterator[str]:
    """Check that any other file, such as a node's log, can be read and decompressed."""
    try:
        with unpack.open_lines(file) as lines:
            while lines.read(1 << 20):
                pass
    except (OSError, HistoryError) as error:
        yield f"{file.name}: cannot be read ({error})"
