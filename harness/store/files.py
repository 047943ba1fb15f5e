"""The file names of a run directory, and the lock that marks a run as in progress; see `harness.store.store`.

This module imports no other part of splitbrain when it is loaded, so that listing runs is fast.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

if sys.platform != "win32":  # on Windows `_open_directory` yields None, so nothing is locked
    import fcntl

PLAN = "plan.json"
VERSION = "version.json"
HISTORY = "history.jsonl"
LOG = "log.jsonl"
RESULTS = "results.json"
REPORT = "report.txt"
PLOT = "plot.svg"
PAGE = "report.html"
TRACE = "trace.json"  # the last messages before a failure
MESSAGES = "messages.jsonl"  # all messages of nodes that speak Maelstrom's protocol
CONTENTS = "contents.json"  # on a virtual cluster: excerpts of the messages that led to a failure
EVENTS = "nodes/events.jsonl"  # the nodes' starts, exits and changes of role
PERFORMED = "performed.json"  # on real nodes: which planned operation each invocation was
LOG_TIMES = "log-times.json"  # on real nodes: when the lines of their logs appeared
BISECTION = "bisect.json"  # when the failure became inevitable
STORY = "story.txt"  # the timeline of a failure
FAULTS = "faults.json"  # the faults of a scenario, for --fault-plan
FAILURE = "failure.json"  # describes a saved failure, which has a plan but no history
ORIGINAL = "original.json"  # the plan with which a saved failure was first found
# A real cluster's saved failure, as it recurs on virtual time.
EXACT, EXACT_STORY = "exact.json", "exact-story.txt"
CONFIRMATION = "confirm-"  # the prefix of the files that `splitbrain confirm` adds to a saved failure
PACKED = ".gz"  # the suffix of compressed files; the same as in `checkers.formats.unpack`


def command(name: str, run_dir: str | Path) -> str:
    """Return the shell command that applies the subcommand `name` to a run.

    >>> command("replay", "my store/latest")
    "splitbrain replay 'my store/latest'"
    """
    from splitbrain.checkers.verdict.text import shell_command  # noqa: PLC0415 - listing a store needs no checker

    return shell_command(*command_words(name, run_dir))


def command_words(name: str, run_dir: str | Path) -> list[str]:
    """Return the words of `command`. To run a plan again on an external cluster, they must name its nodes."""
    import msgspec  # noqa: PLC0415 - see the module

    from splitbrain.harness.definition.config.cluster_kinds import CLUSTER_KINDS  # noqa: PLC0415

    words = ["splitbrain", name, str(run_dir)]
    # A saved failure takes the nodes of its suite.
    if name in ("replay", "shrink") and not Path(run_dir, FAILURE).exists():
        with contextlib.suppress(OSError, ValueError, LookupError, TypeError, RecursionError):
            config = msgspec.json.decode(Path(run_dir, PLAN).read_bytes(), type=dict[str, msgspec.Raw])[
                "config"
            ]
            settings = msgspec.json.decode(config)
            if CLUSTER_KINDS[settings["cluster"]].is_external:
                words += [word for host in settings["hosts"] for word in ("--node", str(host))]
    return words


def portable_name(name: str, *, is_pattern: bool = False) -> str:
    """Percent-encode the characters that Windows, and so GitHub's upload of artifacts, rejects in a file's name.

    >>> portable_name("10.0.0.2:7000.state"), portable_name("*:7000", is_pattern=True)
    ('10.0.0.2%3A7000.state', '*%3A7000')
    """
    rejected = '":<>|\r\n' if is_pattern else '":<>|\r\n*?'
    return "".join(f"%{ord(char):02X}" if char in rejected else char for char in name)


def write_atomically(file: Path, data: bytes) -> None:
    """Replace a file atomically: a reader sees the old or the new content, even after a kill or on a full disk.

    Raises:
        OSError: the file cannot be written; its old content is intact.
    """
    temporary = file.with_name(f".{file.name}.{os.getpid()}")
    try:
        temporary.unlink(missing_ok=True)  # it may be a link
        with temporary.open("wb") as out:
            out.write(data)
            out.flush()
            os.fsync(out.fileno())
        temporary.replace(file)
    finally:
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)


@contextlib.contextmanager
def try_lock(folder: Path) -> Iterator[bool]:
    """Try to lock a folder exclusively; yield False if another process holds the lock."""
    with _open_directory(folder) as handle:
        yield handle is None or _lock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextlib.contextmanager
def under_way(run_dir: Path) -> Iterator[None]:
    """Mark a run as in progress by locking its directory. The kernel releases the lock if this process dies."""
    with _open_directory(run_dir) as handle:
        if handle is not None:
            _lock(handle, fcntl.LOCK_EX)
        yield


def is_under_way(run_dir: Path) -> bool:
    """Whether a run is in progress, that is, whether a process holds the lock of its directory."""
    with _open_directory(run_dir) as handle:
        return handle is not None and not _lock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)


@contextlib.contextmanager
def _open_directory(path: Path) -> Iterator[int | None]:
    """Yield a file descriptor of the directory, or None if it cannot be opened."""
    try:
        handle = os.open(path, os.O_RDONLY)
    except OSError:  # gone, not ours to read, or on Windows
        yield None
        return
    try:
        yield handle
    finally:
        os.close(handle)


def _lock(handle: int, flags: int) -> bool:
    """Call `flock`; return False if another process holds the lock. Without support for locks, return True."""
    try:
        fcntl.flock(handle, flags)
    except BlockingIOError:
        return False
    except OSError:
        return True
    return True
