"""Classifies the exceptions that nodes did not handle; `nemesis.node_exits` then decides whether a fault excuses them.

A crash is excused, and does not fail the test, if an injected fault explains it (a network error during a partition,
say) or if the test has declared it with `Sim.expect_crash`. `NodeExit.excuse` is None for any other crash.

The cause is a programming mistake, a disk error, a network error or any other exception. An exception is a network
error if it, or one in its chain of causes, is one of these:

1. A timeout.
2. A connection error of Python or of a library, after a connection of that incarnation (one process of the node, from
   start to exit) has ended or failed.
3. An `EOFError`, or a connection error of the user's own class, raised at the very moment when a connection ended.

So a class that is merely named like a connection error does not count: a connection must really have ended.
"""

from __future__ import annotations

import asyncio
import dis
import errno
import re
import socket
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.harness.addons.asyncio.scenario.checks import anomaly_of, summary_of
from splitbrain.harness.addons.asyncio.sim.isolation.modules import is_user_file
from splitbrain.harness.addons.asyncio.sim.world.world import Crash
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.sim.kernel.failures import DiskError
from splitbrain.nemesis.node_exits import Cause, NodeExit

PROGRAMMING_ERRORS = (AssertionError, AttributeError, ImportError, NameError, SyntaxError, TypeError)
CONNECTION_ERRORS = (ConnectionError, asyncio.IncompleteReadError, socket.gaierror)
NETWORK_ERRNOS = (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ENETDOWN, errno.ENOTCONN)
#: Libraries have classes of their own, such as `ServerDisconnectedError`, that derive from none of the above.
NETWORK_NAMES = re.compile(r"Connection|Disconnect|Terminated|NoServers|Unavailable")
CAUSES_MAX = 20  # how far a chain of exceptions is followed


class ExpectedCrash(NamedTuple):
    """Exceptions that a node may raise without failing the test. If `node` is None, every node may."""

    errors: tuple[type[BaseException], ...]
    node: str | None


def exits_of(
    crashes: Sequence[Crash], expected: Sequence[ExpectedCrash]
) -> Iterator[tuple[NodeExit, BaseException]]:
    """Yield an exit and its exception for each crash. From an exception group, prefer the first unexcused member."""
    for crash in crashes:
        declared = tuple(
            error for entry in expected if entry.node in (None, crash.host) for error in entry.errors
        )
        errors = [crash.error] if isinstance(crash.error, declared) else _leaves(crash.error)
        exits = ((_exit_of(error, crash, is_declared=isinstance(error, declared)), error) for error in errors)
        # False sorts before True, so this picks the first exit without an excuse, if there is one.
        yield min(exits, key=lambda pair: pair[0].excuse is not None)


def check_nodes(unexcused: tuple[NodeExit, BaseException] | None) -> Check:
    """Return the check `nodes`, given the first exit that no fault excuses, if any."""
    if unexcused is None:
        return Check("nodes", "valid")
    node_exit, error = unexcused
    lines = [node_exit.message]
    if node_exit.cause != "mistake":
        lines.append(f"if that is expected, call sim.expect_crash({type(error).__name__})")
    return Check("nodes", "invalid", tuple(lines), {"anomaly": anomaly_of(error)})


def _leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield the exception, or the members of nested exception groups."""
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from _leaves(member)
    else:
        yield error


def _exit_of(error: BaseException, crash: Crash, *, is_declared: bool) -> NodeExit:
    """Describe a crash as a `NodeExit`, with its cause and the faults that might excuse it."""
    # Besides the faults that the node was exposed to, `NodeExit` takes other possible excuses in the same list.
    faults = [*crash.faults]
    if is_declared:
        faults.append("declared")
    if not crash.is_fatal and _is_connection_error(error, crash):  # such as a handler whose peer went away
        faults.append("hang-up")
    verb = "crashed" if crash.is_fatal else "did not handle an exception"
    message = f"node {crash.host} {verb}: {summary_of(error)}"
    cause = _cause_of(error, crash)
    if cause == "disk-error":  # only an injected fault raises it
        faults.append("disk-error")
    return NodeExit(
        crash.host,
        crash.incarnation.number,
        cause,
        message,
        tuple(faults),
        crash.time_us * 1000,
        crash.is_fatal,
    )


def _cause_of(error: BaseException, crash: Crash) -> Cause:
    if isinstance(error, PROGRAMMING_ERRORS):
        return "mistake"
    causes = [*_causes(error)]
    if any(isinstance(cause, DiskError) for cause in causes):
        return "disk-error"
    if any(_is_timeout(cause) or _is_connection_error(cause, crash) for cause in causes):
        return "network-error"
    return "exception"


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield the exception and those that it was raised from or during."""
    for _ in range(CAUSES_MAX):
        if error is None:
            return
        yield from _leaves(error)
        error = error.__cause__ or error.__context__


def _is_connection_error(error: BaseException, crash: Crash) -> bool:
    """Whether rule 2 or 3 of the module docstring applies."""
    # When a peer last closed a connection of this process, and when one last failed; None if that never happened.
    hung_up_us, broken_us = crash.incarnation.hung_up_us, crash.incarnation.broken_us
    if (hung_up_us is None and broken_us is None) or _is_timeout(error):
        return False
    if isinstance(error, CONNECTION_ERRORS) or (isinstance(error, OSError) and error.errno in NETWORK_ERRNOS):
        return True
    # Rule 3. The user's code must have raised it, since `pickle` and `gzip` do so for a truncated file.
    if isinstance(error, EOFError):
        return crash.time_us in (hung_up_us, broken_us) and _is_raised_by_user(error)
    if not any(NETWORK_NAMES.search(cls.__name__) for cls in type(error).__mro__):
        return False
    # The class is named like a connection error: rule 2 if a library raised it, and rule 3 if the user did.
    return not _is_raised_by_user(error) or crash.time_us == broken_us


def _is_raised_by_user(error: BaseException) -> bool:
    """Whether an exception comes from a `raise` statement in the user's own code."""
    innermost = error.__traceback__
    if innermost is None:
        return False
    while innermost.tb_next is not None:
        innermost = innermost.tb_next
    code = innermost.tb_frame.f_code
    return is_user_file(code.co_filename) and dis.opname[code.co_code[innermost.tb_lasti]] == "RAISE_VARARGS"


def _is_timeout(error: BaseException) -> bool:
    if isinstance(error, TimeoutError):
        return True
    return any("Timeout" in cls.__name__ for cls in type(error).__mro__) and not _is_raised_by_user(error)
