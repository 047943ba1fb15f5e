"""Recognizes a server that refuses to start because a crash has left its lock file empty, as PostgreSQL does.

An operator would remove that file, and so does the harness if the adapter lists it in `remove_if_empty`.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath

_LOCK_FILE = re.compile(r"[\w./-]{1,200}\.(?:pid|lock)\b")
LINES_READ = 10  # the last ones of the output; a hint may follow the error


def advice(output: Sequence[str], directories: Mapping[PurePosixPath, Path]) -> str:
    """Return the line for the adapter, if the end of a node's output names a lock file that is empty; else "".

    `directories` maps each directory of the node, as `remove_if_empty` would name it, to its place on this machine.
    """
    last_lines = "\n".join(output[-LINES_READ:])
    for name in _LOCK_FILE.findall(last_lines):
        if path := _find_empty(PurePosixPath(name).name, directories):
            return (
                f"a crash has left {path} empty; if an operator would remove it, add "
                f'`remove_if_empty = ["{path}"]` to the adapter'
            )
    return ""


def _find_empty(name: str, directories: Mapping[PurePosixPath, Path]) -> PurePosixPath | None:
    for seen_by_node, directory in directories.items():
        with contextlib.suppress(OSError):
            for file in sorted(directory.rglob(name)):
                if file.is_file() and file.stat().st_size == 0:
                    return seen_by_node / file.relative_to(directory)
    return None
