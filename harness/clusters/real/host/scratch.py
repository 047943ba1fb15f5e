"""Temporary directories of runs. Each is named after its owning process, so that those of a killed run can be found."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import tempfile
from pathlib import Path

from splitbrain.nemesis.linux import netns, owners

PREFIX = "sb-run-"
SHARED_MEMORY = Path("/dev/shm")  # noqa: S108


def make(kind: str, parent: Path | None = None) -> Path:
    """Create a directory that the caller removes. It is readable by all, because nodes may run as other users.

    Its parent is the temporary directory, or `SHARED_MEMORY`.
    """
    directory = Path(tempfile.mkdtemp(prefix=_prefix(kind), dir=parent))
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


def temporary(kind: str) -> tempfile.TemporaryDirectory[str]:
    """Return a private temporary directory for a `with` statement."""
    return tempfile.TemporaryDirectory(prefix=_prefix(kind))


def _prefix(kind: str) -> str:
    """Return the start of a directory's name: our process ID, the kind, and the ID of our PID namespace.

    The namespace is needed because containers may share the temporary directory and have the same process IDs.
    """
    return f"{PREFIX}{os.getpid()}-{kind}.{owners.space()}-"


def abandoned(owner: str = "") -> list[Path]:
    """Return the directories whose owning process is gone; with `owner`, only those of that process."""
    pid_pattern = owner.partition(":")[0] or "[0-9]*"
    parents = {Path(tempfile.gettempdir()), SHARED_MEMORY}
    directories = sorted(path for parent in parents for path in parent.glob(f"{PREFIX}{pid_pattern}-*"))
    pids = {directory: directory.name.removeprefix(PREFIX).partition("-")[0] for directory in directories}
    return [
        directory
        for directory, pid in pids.items()
        if pid.isdigit() and _is_in_our_namespace(directory) and not owners.runs(int(pid))
    ]


def _is_in_our_namespace(directory: Path) -> bool:
    namespace = re.search(r"\.(\d+)-", directory.name)
    return namespace is None or namespace[1] == owners.space()


def sweep(owner: str = "") -> list[str]:
    """Remove the directories whose owning process is gone; return a message for each, and for each failure."""
    messages = []
    for directory in abandoned(owner):
        _make_writable(directory)
        messages += netns.remove_directory(directory)
    return messages
