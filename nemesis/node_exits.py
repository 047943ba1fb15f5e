"""The rule that decides whether a fault excuses the exit of a node, on every kind of cluster and in scenarios.

An incarnation is one process of a node, from its start to its exit. An exit is excused only by a fault that reached
that incarnation and can explain the exit's cause (`nemesis.excuses`). Any other exit is reported as a failure.

>>> NodeExit("n1", 2, "status", "n1 ended with exit code 3").excuse is None
True
>>> NodeExit("n1", 1, "status", "n1 ended with signal SIGKILL", faults=("crash-point",)).excuse
'crash-point'
>>> NodeExit("n1", 1, "exception", "n1 raised EOFError", faults=("network",)).excuse is None
True
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable
from typing import Literal, NamedTuple

import msgspec

from splitbrain.nemesis.excuses import EXCUSES

#: The faults and circumstances to which an incarnation can be exposed. Each is the name of an excuse.
Exposure = Literal[
    "crash-point",  # it reached a point at which the nemesis had set it to crash
    "disk-error",  # one of its writes or syncs failed
    "damaged-data",  # synced data of the node was changed or lost, also before this incarnation
    "shutdown",  # an upgrade or a user-defined fault asked it to stop
    "removal",  # it may have been removed from a cluster whose removed nodes exit
    "clock-skew",  # the clock of some node was wrong while it ran
    "network",  # some fault was active while it ran, and any fault can delay or break connections
    "dependency",  # it has a restart policy for this exit, and another node or a link had a fault or was starting
    "hang-up",  # a peer closed a connection, which ended only a task; peers may do that without any fault
    "declared",  # the test expects this exception
]
#: What is known about why an incarnation exited.
Cause = Literal[
    "status",  # only the exit status of a process is known
    "signal",  # an invalid memory access or instruction, which no program makes on purpose
    "panic",  # a line of its log matches one of the system's patterns for fatal errors
    "crash-point",  # the nemesis made it crash at a chosen point
    "disk-error",  # an injected error that it did not handle
    "clock-skew",  # it logged that it exits because clocks disagree
    "network-error",  # a timeout, or an error that traces back to a connection
    "mistake",  # an exception that only wrong code raises, such as `TypeError`
    "exception",  # any other exception
]

FRAMES_SHOWN = 8


def excuse_of(cause: Cause, faults: Iterable[Exposure]) -> Exposure | None:
    """Return the fault that explains an exit or a panic, of those that reached the incarnation."""
    exposures: dict[str, Exposure] = {fault: fault for fault in faults}
    for name, excuse in EXCUSES.items():
        if name in exposures and cause in excuse.exit_causes:
            return exposures[name]
    return None


class CrashStack(NamedTuple):
    """The signal of which a process died, its innermost frames, and the first function of the program itself."""

    signal: str
    frames: tuple[str, ...] = ()
    function: str = ""


def describe_stack(frames: Iterable[str]) -> str:
    """Return the innermost frames in one line.

    >>> describe_stack(["(libc.so.6)", "(libc.so.6)", "save", "main"])
    'in (libc.so.6) < save < main'
    """
    return "in " + " < ".join([name for name, _ in itertools.groupby(frames)][:FRAMES_SHOWN])


class NodeExit(msgspec.Struct, frozen=True):
    """The end of a node, or of one of its tasks, that the nemesis did not kill.

    Attributes:
        incarnation: 1 for the node's first process, and one more for each restart.
        message: the text to report if nothing excuses the exit.
        faults: the faults that had reached this incarnation.
        at_ns: when the exit was noticed.
        is_fatal: whether the process ended, and not only a task, a callback or a thread.
        error: the exception or the last output of the process; empty if that is already the last line of `message`.
        function: where the exception was raised.
        is_failed_restart: it ended after a restart, before it was ever seen to be ready.
        signal: the signal with which the program crashed, such as SIGSEGV; empty for any other end.
        refused_calls: the calls that the harness does not support, and whose error was the last message of the process.
    """

    node: str
    incarnation: int
    cause: Cause
    message: str
    faults: tuple[Exposure, ...] = ()
    at_ns: int = 0
    is_fatal: bool = True
    error: str = ""
    function: str = ""
    is_failed_restart: bool = False
    signal: str = ""
    refused_calls: tuple[str, ...] = ()

    @property
    def is_violation(self) -> bool:
        """Whether the exit is certainly a bug. Another one without an excuse may be due to the machine."""
        return self.excuse is None and (self.is_failed_restart or bool(self.signal))

    @property
    def excuse(self) -> Exposure | None:
        """The fault that explains the exit; None if the exit is a failure."""
        return excuse_of(self.cause, self.faults)


def unexcused(exits: Iterable[NodeExit]) -> list[str]:
    """Return the messages of the exits that no fault explains."""
    return [node_exit.message for node_exit in exits if node_exit.excuse is None]


def count_excused(exits: Iterable[NodeExit]) -> Counter[Exposure]:
    """Count the exits of processes by the fault that explains them."""
    return Counter(
        node_exit.excuse for node_exit in exits if node_exit.excuse is not None and node_exit.is_fatal
    )
