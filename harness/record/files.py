"""The files of a run directory, and whether somebody is at work on it; see `harness.record.store`.

Imports nothing of ours, since a list of runs is to be there at once.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

if sys.platform != "win32":  # where `_directory` opens nothing, so that nothing is locked
    import fcntl

PLAN = "plan.json"
VERSION = "version.json"
HISTORY = "history.jsonl"
LOG = "log.jsonl"
RESULTS = "results.json"
REPORT = "report.txt"
PLOT = "plot.svg"
PAGE = "report.html"
TRACE = "trace.json"  # how the run went wrong, of one that did: messages, pictures
MESSAGES = "messages.jsonl"  # of nodes that speak Maelstrom's protocol: all of them
EVENTS = "nodes/events.jsonl"  # what the nodes said that they did
PERFORMED = "performed.json"  # of real nodes: which planned operation each invocation was
LOG_TIMES = "log-times.json"  # of real nodes: when the lines of their logs appeared
BISECTION = "bisect.json"  # when the failure became inevitable
STORY = "story.txt"
FAULTS = "faults.json"  # of a scenario: its faults alone, for --fault-plan
FAILURE = "failure.json"  # of a saved failure, which has a plan and is no run
ORIGINAL = "original.json"  # of a saved failure: the plan with which it was first found
PACKED = ".gz"  # what the names of compressed files end with, as `checkers.formats.unpack` has it


def command(name: str, run_dir: str | Path) -> str:
    """What to type to do that with a run, as a shell takes it.

    >>> command("replay", "my store/latest")
    "splitbrain replay 'my store/latest'"
    """
    from splitbrain.checkers.verdict.text import shell_command  # noqa: PLC0415 - listing a store needs no checker

    return shell_command("splitbrain", name, str(run_dir))


def portable_name(name: str, *, is_pattern: bool = False) -> str:
    """Percent-encode the characters that Windows, and so GitHub's upload of artifacts, rejects in a file's name.

    >>> portable_name("10.0.0.2:7000.state"), portable_name("*:7000", is_pattern=True)
    ('10.0.0.2%3A7000.state', '*%3A7000')
    """
    rejected = '":<>|\r\n' if is_pattern else '":<>|\r\n*?'
    return "".join(f"%{ord(char):02X}" if char in rejected else char for char in name)


def write_whole(file: Path, data: bytes) -> None:
    """Replace a file at once: who reads it has the old one or the new one, also after a kill and on a full disk.

    Raises:
        OSError: it cannot be written; what was there is there still.
    """
    beside = file.with_name(f".{file.name}.{os.getpid()}")
    try:
        beside.unlink(missing_ok=True)  # it may be a link
        with beside.open("wb") as out:
            out.write(data)
            out.flush()
            os.fsync(out.fileno())
        beside.replace(file)
    finally:
        with contextlib.suppress(OSError):
            beside.unlink(missing_ok=True)


@contextlib.contextmanager
def taken(folder: Path) -> Iterator[bool]:
    """Keep others away from a folder until this process ends in whatever way; False where somebody else does."""
    with _directory(folder) as handle:
        yield handle is None or _lock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextlib.contextmanager
def under_way(run_dir: Path) -> Iterator[None]:
    """Others see meanwhile that the run goes on, until this process ends in whatever way."""
    with _directory(run_dir) as handle:
        if handle is not None:
            _lock(handle, fcntl.LOCK_EX)
        yield


def is_under_way(run_dir: Path) -> bool:
    """Whether a process is at work on that run."""
    with _directory(run_dir) as handle:
        return handle is not None and not _lock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)


@contextlib.contextmanager
def _directory(path: Path) -> Iterator[int | None]:
    try:
        handle = os.open(path, os.O_RDONLY)
    except OSError:  # gone, not ours to read, or on Windows
        yield None
        return
    try:
        yield handle
    finally:
        os.close(handle)


def _lock(handle: int, how: int) -> bool:
    """False where somebody else has it. A file system without locks has nobody who has one."""
    try:
        fcntl.flock(handle, how)
    except BlockingIOError:
        return False
    except OSError:
        return True
    return True
