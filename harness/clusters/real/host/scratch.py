"""Temporary directories of runs, named after the process that made them, so that what a killed run left is found."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import tempfile
from pathlib import Path

from splitbrain.nemesis.linux import netns, owners

PREFIX = "sb-run-"


def make(kind: str) -> Path:
    """A new directory, which others may look into: nodes run as other users."""
    directory = Path(tempfile.mkdtemp(prefix=_prefix(kind)))
    directory.chmod(0o755)
    return directory


def remove_tree(directory: Path) -> None:
    """Remove a directory as far as possible, also if it has directories that their owner may not change."""
    _make_writable(directory)
    shutil.rmtree(directory, ignore_errors=True)


def _make_writable(directory: Path) -> None:
    """Allow the removal of everything in a directory, unless it is a link or belongs to another user."""
    with contextlib.suppress(OSError):
        if directory.is_symlink() or directory.stat().st_uid != os.geteuid():
            return
        directory.chmod(0o700)
    for parent, names, _ in os.walk(directory):
        for path in (Path(parent, name) for name in names):
            with contextlib.suppress(OSError):
                if not path.is_symlink() and not os.access(path, os.R_OK | os.W_OK | os.X_OK):
                    path.chmod(0o700)


def passing(kind: str) -> tempfile.TemporaryDirectory[str]:
    """One for a `with` statement."""
    return tempfile.TemporaryDirectory(prefix=_prefix(kind))


def _prefix(kind: str) -> str:
    """With the space of process numbers: containers may share the directory, and have numbers of their own."""
    return f"{PREFIX}{os.getpid()}-{kind}.{owners.space()}-"


def left() -> list[Path]:
    """Those whose maker is gone."""
    there = sorted(Path(tempfile.gettempdir()).glob(f"{PREFIX}[0-9]*-*"))
    makers = {one: one.name.removeprefix(PREFIX).partition("-")[0] for one in there}
    return [
        one
        for one, maker in makers.items()
        if maker.isdigit() and _is_of_here(one) and not owners.runs(int(maker))
    ]


def _is_of_here(directory: Path) -> bool:
    place = re.search(r"\.(\d+)-", directory.name)
    return place is None or place[1] == owners.space()


def sweep() -> list[str]:
    """Remove them; says what was removed, and what could not be."""
    lines = []
    for directory in left():
        _make_writable(directory)
        lines += netns.remove_directory(directory)
    return lines
