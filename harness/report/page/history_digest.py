"""Detects that a run's history was modified after it was checked, by the digest that the results store."""

from __future__ import annotations

import hashlib
from pathlib import Path

from splitbrain.checkers.formats.unpack import open_lines
from splitbrain.harness.store import files
from splitbrain.harness.store.results import Results

CHUNK_BYTES = 1 << 20


def is_modified(run_dir: Path, results: Results | None) -> bool:
    """Whether the history was changed after it was checked; False if the results have no digest.

    Raises:
        OSError: it cannot be read.
        HistoryError: it is compressed, and damaged.
    """
    stored_sha256 = results.history_sha256 if results else ""
    if not stored_sha256:
        return False
    digest = hashlib.sha256()
    with open_lines(run_dir / files.HISTORY) as history:
        while chunk := history.read(CHUNK_BYTES):
            digest.update(chunk)
    return digest.hexdigest() != stored_sha256


def warning(run_dir: Path) -> str:
    """Return the warning for a run whose history was modified."""
    return (
        f"history {run_dir / files.HISTORY}: it was modified after the run, so the stored verdict does not apply; "
        f"`{files.command('check', run_dir)}` checks the current history"
    )
