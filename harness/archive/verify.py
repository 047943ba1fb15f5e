"""Whether runs are whole: everything is read, and the history compared with the digest that the run has noted.

Rules of this module
    1. Reading goes line by line, so that memory does not grow with the history.
    2. Each fault is a sentence with the file. The first `FAULTS_MAX` of a run are told.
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
from splitbrain.harness import plan as plans
from splitbrain.harness.archive.listing import files_of
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.record import files, store
from splitbrain.harness.record.results import (
    Results,
    find_results,
)

FAULTS_MAX = 5
_decode = msgspec.json.Decoder(Op).decode


def faults(run_dir: Path) -> list[str]:
    """What is damaged; nothing where the run is whole."""
    return list(itertools.islice(_faults(run_dir), FAULTS_MAX))


def _faults(run_dir: Path) -> Iterator[str]:
    try:
        plans.read(run_dir / store.PLAN)
    except ConfigError as error:
        yield str(error)
    results = yield from _results(run_dir)
    yield from _history(run_dir / store.HISTORY, results)
    if unpack.stored(run_dir / store.LOG).is_file():
        try:
            read_log(run_dir / store.LOG)
        except HistoryError as error:
            yield str(error)
    read = {unpack.stored(run_dir / name) for name in (store.PLAN, store.RESULTS, store.HISTORY, store.LOG)}
    for file in files_of(run_dir):
        if file not in read:
            yield from _other(file)


def _results(run_dir: Path) -> Generator[str, None, Results | None]:
    try:
        results = find_results(run_dir)
    except ConfigError as error:
        yield str(error)
        return None
    if results is None:
        check = files.command("check", run_dir)
        yield f"{store.RESULTS} is missing, since the run was killed; `{check}` checks its history"
    return results


def _history(file: Path, results: Results | None) -> Iterator[str]:
    digest = hashlib.sha256()
    number = 0
    try:
        with unpack.open_lines(file) as lines:
            for number, line in enumerate(lines, 1):
                digest.update(line)
                if number == 1 and b'"splitbrain"' in line:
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
        noted = results.history_sha256 if results is not None else None
        if noted and digest.hexdigest() != noted:
            yield f"{file.name} was modified after the run: its digest differs from that in {store.RESULTS}"


def _other(file: Path) -> Iterator[str]:
    """What is only looked at, such as logs of nodes."""
    try:
        with unpack.open_lines(file) as lines:
            while lines.read(1 << 20):
                pass
    except (OSError, HistoryError) as error:
        yield f"{file.name}: cannot be read ({error})"
