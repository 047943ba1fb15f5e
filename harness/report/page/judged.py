"""Whether the history in a run's directory is the one that was judged: the run has noted its digest."""

from __future__ import annotations

import hashlib
from pathlib import Path

from splitbrain.checkers.formats.unpack import open_lines
from splitbrain.harness.record import files
from splitbrain.harness.record.results import Results

CHUNK_BYTES = 1 << 20


def is_another(run_dir: Path, results: Results | None) -> bool:
    """Whether the history was changed after it was judged; False where the run has noted no digest.

    Raises:
        OSError: it cannot be read.
        HistoryError: it is compressed, and damaged.
    """
    noted = results.history_sha256 if results else ""
    if not noted:
        return False
    digest = hashlib.sha256()
    with open_lines(run_dir / files.HISTORY) as history:
        while chunk := history.read(CHUNK_BYTES):
            digest.update(chunk)
    return digest.hexdigest() != noted


def warning(run_dir: Path) -> str:
    """What to say of such a run."""
    return (
        f"history {run_dir / files.HISTORY}: it was modified after the run, so the stored verdict does not apply; "
        f"`{files.command('check', run_dir)}` checks the current history"
    )
