"""The soft limit on open files, which is 1,024 on most machines and too low for thousands of clients.

A program of ours that starts no nodes calls `raise_limit` once. The harness, which may be the user's own process, has
the higher limit only inside `raised_limit`, and starts nodes with `limit_restorer`: a server is tested under the limit
that it would have had without us.
"""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial

if sys.platform != "win32":  # there, only the simulator imports this module
    import resource

#: Linux's default ceiling. A hard limit can be a billion, and some programs loop over every possible descriptor.
FILES_MAX = 1 << 20


class _Raised:
    """The number of `raised_limit` blocks that are open in any thread, and the limits before the first."""

    lock = threading.Lock()
    blocks = 0
    original: tuple[int, int] | None = None


def raise_limit(wanted: int = FILES_MAX) -> int:
    """Raise the soft limit towards `wanted`, as far as allowed; return how many of those files may be open."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return wanted
    goal = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    while goal > soft:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (goal, hard))
        except (OSError, ValueError):  # macOS has a lower limit than it reports
            goal //= 2
        else:
            return goal
    return min(soft, wanted)


@contextlib.contextmanager
def raised_limit() -> Iterator[None]:
    """Raise the soft limit until the last of these blocks ends."""
    with _Raised.lock:
        if _Raised.blocks == 0:
            _Raised.original = resource.getrlimit(resource.RLIMIT_NOFILE)
            raise_limit()
        _Raised.blocks += 1
    try:
        yield
    finally:
        with _Raised.lock:
            _Raised.blocks -= 1
            if _Raised.blocks == 0:
                if (restore := limit_restorer()) is not None:
                    restore()
                _Raised.original = None


def limit_restorer() -> Callable[[], None] | None:
    """Return the `preexec_fn` that undoes `raised_limit` in a child; None if there is nothing to undo.

    It is a single system call that takes no lock, so it is safe in a process with threads.
    """
    original = _Raised.original
    if original is None or original == resource.getrlimit(resource.RLIMIT_NOFILE):
        return None
    return partial(resource.setrlimit, resource.RLIMIT_NOFILE, original)
