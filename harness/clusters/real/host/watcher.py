"""A process beside this one that removes what is left of its runs, should it be killed.

Rules of this module
    1. There is one for each process that has runs on real clusters, in a session of its own: a closed terminal, or a
       Ctrl-C for all that runs in it, does not end it.
    2. It costs a shell that waits at the end of a pipe. Only where this process ends without a word, or says that it
       could not remove something, that shell becomes `harness.clusters.leftovers`.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import subprocess
import sys
from multiprocessing import util

_SCRIPT = 'read -r said; [ "$said" = done ] || exec "$@"'
_MODULE = "splitbrain.harness.clusters.leftovers"
END_TIMEOUT_S = 5.0


class _Watcher:
    """The one of this process."""

    process: subprocess.Popen[bytes] | None = None
    is_needed = False


def start() -> None:
    """From now on somebody clears up after us; before anything is made that would stay."""
    if _Watcher.process is not None:
        return
    argv = ["sh", "-c", _SCRIPT, "sb-watcher", sys.executable, "-m", _MODULE]
    with contextlib.suppress(OSError):  # no shell, no more processes: `doctor --heal` is left
        _Watcher.process = subprocess.Popen(  # noqa: S603 - our own command line
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
    util.Finalize(None, _dismiss, exitpriority=0)  # a worker process runs nothing of `atexit`


def need() -> None:
    """Something could not be removed: it is tried again when this process has ended."""
    _Watcher.is_needed = True


def _dismiss() -> None:
    process, _Watcher.process = _Watcher.process, None
    if process is None or _Watcher.is_needed:
        return
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        process.communicate(b"done\n", timeout=END_TIMEOUT_S)


def _forget() -> None:
    """In a copy of this process: with the pipe open there the watcher would wait for its end too."""
    process, _Watcher.process = _Watcher.process, None
    if process is not None and process.stdin is not None:
        with contextlib.suppress(OSError):
            os.close(process.stdin.fileno())


atexit.register(_dismiss)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget)
