"""Small records that splitbrain keeps for the current user, outside every project and unreadable for other users.

A record is one file, ``~/.local/state/splitbrain/KIND/NAME``. Its *kind* is the folder, which each caller chooses for
its own records. Names that start with a dot are temporary files of writes in progress.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

#: The most records of each kind; beyond that, the least recently written ones are removed.
RECORDS_MAX = 1_000


def folder(kind: str) -> Path:
    """Return the folder of one kind of record, below `$XDG_STATE_HOME` or `~/.local/state`.

    Raises:
        OSError: the user has no home directory.
    """
    for base in (os.environ.get("XDG_STATE_HOME", ""), os.path.expanduser("~/.local/state")):  # noqa: PTH111 - it must not raise
        if Path(base).is_absolute():
            return Path(base, "splitbrain", kind)
    raise FileNotFoundError("there is no home directory")


def read(kind: str, name: str) -> bytes | None:
    """Return a record, or None if there is none."""
    try:
        return (folder(kind) / name).read_bytes()
    except OSError:
        return None


def names(kind: str) -> list[str]:
    """Return the names of the records of one kind."""
    try:
        return sorted(file.name for file in folder(kind).glob("[!.]*"))
    except OSError:
        return []


def write(kind: str, name: str, content: bytes) -> bool:
    """Replace a record atomically; return whether it could be written."""
    import tempfile  # noqa: PLC0415 - checking a history does not need it

    try:
        directory = folder(kind)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=directory, prefix=".", delete=False) as file:  # has mode 0600
            file.write(content)
        Path(file.name).replace(directory / name)
    except OSError:
        return False
    with contextlib.suppress(OSError):  # another process may be removing the same old records
        for old in sorted(directory.iterdir(), key=lambda record: record.stat().st_mtime)[:-RECORDS_MAX]:
            old.unlink()
    return True
