"""Context managers for a run directory that a command is writing, which handle Ctrl-C at any moment.

Rules of this module
    1. If anything was recorded, the directory is kept, and the error message says where it is.
    2. If nothing was recorded, the directory is removed, and the link `latest` points to the previous run again.
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Iterator
from pathlib import Path

from splitbrain.harness.commands import NOT_BEGUN
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import Interrupted
from splitbrain.harness.process.interrupts import interruptible
from splitbrain.harness.store import files, store


@contextlib.contextmanager
def new_run(directory: Path, plan: Plan) -> Iterator[Path]:
    """Create a run directory in the store `directory`, write the plan into it, and yield it.

    Raises:
        Interrupted: the user pressed Ctrl-C; the message says what is kept.
        SetupError: the store cannot be written.
    """
    store_existed = directory.is_dir()
    previous_latest = _latest(directory)
    deferred_interrupts: list[bool] = []
    run_dir: Path | None = None
    try:
        # Defer Ctrl-C until `run_dir` is assigned; otherwise the new directory could not be removed.
        with interruptible(lambda: deferred_interrupts.append(True)):
            run_dir = store.create(directory, plan)
        if deferred_interrupts:
            raise KeyboardInterrupt  # noqa: TRY301 - the deferred interrupt
        with kept(run_dir):
            yield run_dir
    except KeyboardInterrupt:  # nothing was recorded, or `kept` would have raised `Interrupted`
        if run_dir is not None:
            store.discard(run_dir)
            store.link_newest(directory, previous_latest)
        if not store_existed:
            with contextlib.suppress(OSError):  # another process may have begun to use the store
                directory.rmdir()
        raise Interrupted(NOT_BEGUN) from None


@contextlib.contextmanager
def kept(run_dir: Path) -> Iterator[None]:
    """On Ctrl-C, report where the run is kept. If nothing was recorded, let the `KeyboardInterrupt` pass.

    Raises:
        Interrupted: the user pressed Ctrl-C, and something was recorded.
    """
    try:
        yield
    except KeyboardInterrupt:
        if not _has_recorded(run_dir):
            raise
        check = files.command("check", run_dir)
        raise Interrupted(
            f"interrupted; what was recorded is kept in {run_dir}, and `{check}` checks it"
        ) from None


def _has_recorded(run_dir: Path) -> bool:
    """Whether the run has recorded anything beyond its plan, its version and the header line of its history."""
    try:
        if set(os.listdir(run_dir)) - {files.PLAN, files.VERSION, files.HISTORY}:  # noqa: PTH208 - names only
            return True
        with (run_dir / files.HISTORY).open("rb") as history:
            return len(list(itertools.islice(history, 2))) > 1
    except OSError:
        return False


def _latest(directory: Path) -> str | None:
    """Return the name of the run to which the store's link `previous_latest` points; None if there is no link."""
    try:
        return os.readlink(directory / "latest")  # noqa: PTH115 - a name, and no path
    except OSError:
        return None
