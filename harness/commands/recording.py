"""A run directory for as long as a command works on it, which may be interrupted at any time.

Rules of this module
    1. What was recorded is kept, and who is told so is told where.
    2. A run that was interrupted before it recorded anything leaves nothing: `latest` is the run that it was before.
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Iterator
from pathlib import Path

from splitbrain.harness.commands import NOT_BEGUN
from splitbrain.harness.errors import Interrupted
from splitbrain.harness.plan import Plan
from splitbrain.harness.process.interrupts import interruptible
from splitbrain.harness.record import files, store


@contextlib.contextmanager
def new_run(directory: Path, plan: Plan) -> Iterator[Path]:
    """A new run directory, with the plan in it.

    Raises:
        Interrupted: by the user; it says what is kept.
        SetupError: the store cannot be written.
    """
    was_there = directory.is_dir()
    latest = _latest(directory)
    asked: list[bool] = []
    run_dir: Path | None = None
    try:
        with interruptible(lambda: asked.append(True)):  # else a directory would be left that nobody knows
            run_dir = store.create(directory, plan)
        if asked:
            raise KeyboardInterrupt  # noqa: TRY301 - as if it came now
        with kept(run_dir):
            yield run_dir
    except KeyboardInterrupt:
        if run_dir is not None:
            store.discard(run_dir)
            store.link_newest(directory, latest)
        if not was_there:
            with contextlib.suppress(OSError):  # others may have begun to use it
                directory.rmdir()
        raise Interrupted(NOT_BEGUN) from None


@contextlib.contextmanager
def kept(run_dir: Path) -> Iterator[None]:
    """Say where the run is when this is interrupted, if anything was recorded.

    Raises:
        Interrupted: by the user, and something was recorded.
    """
    try:
        yield
    except KeyboardInterrupt:
        if not _has_begun(run_dir):
            raise
        check = files.command("check", run_dir)
        raise Interrupted(
            f"interrupted; what was recorded is kept in {run_dir}, and `{check}` checks it"
        ) from None


def _has_begun(run_dir: Path) -> bool:
    """Whether there is more than a plan and the first line of a history, which comes before all operations."""
    try:
        if set(os.listdir(run_dir)) - {files.PLAN, files.VERSION, files.HISTORY}:  # noqa: PTH208 - names only
            return True
        with (run_dir / store.HISTORY).open("rb") as history:
            return len(list(itertools.islice(history, 2))) > 1
    except OSError:
        return False


def _latest(directory: Path) -> str | None:
    try:
        return os.readlink(directory / "latest")  # noqa: PTH115 - a name, and no path
    except OSError:
        return None
