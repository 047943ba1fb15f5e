"""Judge the exceptions that nodes did not handle.

Each one fails the run, unless one of these holds:

1. The test has declared it with `Sim.expect_crash`.
2. It is a network error, and a fault was injected before it.
3. It is a broken connection that ended only a task, a callback or a thread: peers hang up without any fault, too.
4. The node's disk had a fault, and the exception is not one of those that only a mistake in the code raises.

An exception that was raised from or while handling a network error counts as one, except for those mistakes.
"""

from __future__ import annotations

import errno
import re
import socket
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.harness.scenario.checks import anomaly_of, summary_of
from splitbrain.harness.sim.kernel.failures import DiskError
from splitbrain.harness.sim.world import Crash
from splitbrain.harness.verdict.checks import Check

MISTAKES = (AssertionError, AttributeError, ImportError, NameError, SyntaxError, TypeError)
NETWORK_ERRORS = (ConnectionError, TimeoutError, EOFError, socket.gaierror)
NETWORK_ERRNOS = (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ENETDOWN, errno.ENOTCONN)
#: Libraries have classes of their own, such as `ServerDisconnectedError`, that derive from none of the above.
NETWORK_NAMES = re.compile(r"Connection|Disconnect|Timeout|Terminated|NoServers|Unavailable")
CAUSES_MAX = 20


class ExpectedCrash(NamedTuple):
    """Exceptions that a node, or with None every node, may raise."""

    errors: tuple[type[BaseException], ...]
    node: str | None


def first_unexpected(crashes: Sequence[Crash], expected: Sequence[ExpectedCrash]) -> Crash | None:
    """Return the first crash that fails the run, with the exception out of its group."""
    for crash in crashes:
        declared = tuple(
            error for entry in expected if entry.node in (None, crash.host) for error in entry.errors
        )
        if isinstance(crash.error, declared):
            continue
        for error in _leaves(crash.error):
            if not isinstance(error, declared) and not _is_excused(error, crash):
                return crash._replace(error=error)
    return None


def check_nodes(crash: Crash | None) -> Check:
    """Judge the result of `first_unexpected`."""
    if crash is None:
        return Check("nodes", "valid")
    what = "crashed" if crash.is_fatal else "did not handle an exception"
    lines = [f"node {crash.host} {what}: {summary_of(crash.error)}"]
    if not isinstance(crash.error, MISTAKES):
        lines.append(f"if that is expected, call sim.expect_crash({type(crash.error).__name__})")
    return Check("nodes", "invalid", tuple(lines), {"anomaly": anomaly_of(crash.error)})


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from _leaves(member)
    else:
        yield error


def _is_excused(error: BaseException, crash: Crash) -> bool:
    if isinstance(error, MISTAKES):
        return False
    causes = [*_causes(error)]
    if crash.follows_disk_fault or any(isinstance(cause, DiskError) for cause in causes):
        return True
    if crash.follows_fault:
        return any(map(_is_network_error, causes))
    return not crash.is_fatal and _is_network_error(error) and not _is_timeout(error)


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(CAUSES_MAX):
        if error is None:
            return
        yield from _leaves(error)
        error = error.__cause__ or error.__context__


def _is_network_error(error: BaseException) -> bool:
    return (
        isinstance(error, NETWORK_ERRORS)
        or (isinstance(error, OSError) and error.errno in NETWORK_ERRNOS)
        or any(NETWORK_NAMES.search(cls.__name__) for cls in type(error).__mro__)
    )


def _is_timeout(error: BaseException) -> bool:
    return any("Timeout" in cls.__name__ for cls in type(error).__mro__)
