"""Lets a worker tell its parent about a failure as soon as it is stored, before its task has ended.

After a failure, a task may go on for minutes to check that it repeats. If the worker is stopped or dies meanwhile, its
result never arrives. So it leaves a copy in a directory, which exists only once there is a failure.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Callable
from contextvars import ContextVar
from pathlib import Path

import msgspec

from splitbrain.harness.search.subjects import result_json
from splitbrain.harness.search.subjects.base import DISAGREEMENT, Result, Task

_directory: ContextVar[Path | None] = ContextVar("stored_failures", default=None)


def note_stored(task: Task, result: Result) -> Result:
    """Leave a copy of the result for the parent if it is a stored failure, and return the result."""
    if (directory := _directory.get()) is not None and result.is_failure and result.run_dir is not None:
        copy = result.labelled(task)
        with contextlib.suppress(OSError):  # the result itself normally arrives
            directory.mkdir(mode=0o700, exist_ok=True)
            (directory / _file_name(copy)).write_bytes(msgspec.json.encode(result_json.to_json(copy)))
    return result


class StoredFailures:
    """The failures that local workers have stored, and whose results have not arrived."""

    def __init__(self) -> None:
        self._directory = Path(tempfile.gettempdir(), f"splitbrain_failures_{os.urandom(16).hex()}")

    def run(self, work: Callable[[Task], Result], task: Task) -> Result:
        """Run a task in a worker, so that `note_stored` reaches the parent."""
        token = _directory.set(self._directory)
        try:
            return work(task)
        finally:
            _directory.reset(token)

    def settle(self, result: Result) -> Result:
        """Return the result of a finished task; or its stored failure, if a later error has replaced that."""
        copy = _take(self._directory / _file_name(result))
        return result if copy is None or result.is_failure or result.signature == DISAGREEMENT else copy

    def peek_all(self) -> list[Result]:
        """Return the failures of the unfinished tasks, and leave them in place."""
        return list(filter(None, map(_read, self._directory.glob("*"))))

    def take_all(self) -> list[Result]:
        """Return the failures of the unfinished tasks, once the workers have stopped."""
        return sorted(filter(None, map(_take, self._directory.glob("*"))), key=lambda result: result.seed)

    def close(self) -> None:
        """Remove the directory."""
        shutil.rmtree(self._directory, ignore_errors=True)


def _file_name(result: Result) -> str:
    return f"{result.suite.encode().hex()}-{result.seed}{result.basic_check}.json"


def _read(file: Path) -> Result | None:
    with contextlib.suppress(OSError, msgspec.DecodeError):  # a worker may be writing it
        result = result_json.from_json(msgspec.json.decode(file.read_bytes(), type=dict))
        return (
            result if Path(result.run_dir or "").exists() else None
        )  # a run that is repeated alone is deleted
    return None


def _take(file: Path) -> Result | None:
    result = _read(file)
    with contextlib.suppress(OSError):
        file.unlink()
    return result
