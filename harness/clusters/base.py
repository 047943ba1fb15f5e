"""What every kind of cluster offers to the runner: the nemesis' `Target`, a way to talk to nodes, and a clock.

Rules of this module
    1. `now_ns` is one monotonic clock for the whole run; it is 0 when the cluster is opened.
    2. `close` ends everything that the cluster started, on every way out.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol, TypeVar, runtime_checkable

from splitbrain.harness.record.facts import DiskLoss, LogMatch, Recovery
from splitbrain.harness.record.node_events import NodeEvent
from splitbrain.harness.record.replicas import Replicas
from splitbrain.harness.systems.base import CommittedRequests
from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.harness.systems.transport import Transport
from splitbrain.nemesis.node_exits import NodeExit
from splitbrain.nemesis.target import ServerTarget, Target

T = TypeVar("T")

LOAD_BALANCER = "lb"  # what clients call what stands in front of the nodes, where there is one


class RefusedError(RuntimeError):
    """The system would not do what the nemesis asked for; the message says why."""


class Cluster(Target, Protocol):
    """A running cluster of the system under test."""

    kind: str

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run the harness' coroutine on this cluster's event loop, from opening to closing."""

    async def open(self) -> None:
        """Start all nodes and wait until they are ready."""

    async def close(self) -> None:
        """End everything that was started."""

    def transport(self) -> Transport:
        """A way to reach the nodes."""

    def now_ns(self) -> int:
        """Nanoseconds since the cluster was opened."""

    def interrupt(self) -> None:
        """Make `run` end with `Interrupted` soon; safe in a signal handler."""

    def exits(self) -> list[NodeExit]:
        """Return the nodes that ended although the nemesis did not kill them."""

    def violations(self) -> Sequence[InvariantViolation] | None:
        """Invariants of the system that its nodes were seen to break; None where nobody can look at them."""

    def facts(self) -> dict[str, Any]:
        """What is worth storing with the results: counts of messages, the backend that was used."""


@runtime_checkable
class Insight(Protocol):
    """A cluster that sees its nodes break an invariant at the very moment."""

    def violated_ns(self) -> int | None:
        """When the first one was broken, on the run's clock; None where none was."""

    def watch_nothing(self) -> None:
        """Leave the invariants alone, which makes the run faster; to be called before the nodes start."""

    def end_when_violated(self) -> None:
        """From now on that ends the run at once."""


@runtime_checkable
class LogExporter(Protocol):
    """A cluster that can tell what is in the system's committed log."""

    async def committed(self, leader: str | None) -> CommittedRequests | str:
        """All requests that are, where `leader` leads; or a sentence why that is not known for certain."""


@runtime_checkable
class Replicated(Protocol):
    """A cluster that compares what its nodes hold."""

    async def compare_replicas(self) -> None:
        """Once more, now that the load is over and everything is healed."""

    def replicas(self) -> Replicas | None:
        """What came of it; None where the system does not tell what its nodes hold."""


@runtime_checkable
class DiskRecorder(Protocol):
    """A cluster that records what its disk faults discard."""

    def disk_losses(self) -> Sequence[DiskLoss]:
        """Return the losses of all nodes, in order of time."""


@runtime_checkable
class LogSearcher(Protocol):
    """A cluster that searches the output of its nodes after the run."""

    def log_matches(self) -> Sequence[LogMatch] | str | None:
        """Return the lines that match the system's patterns; an error message; or None if it has no patterns."""


@runtime_checkable
class ServerCluster(ServerTarget, Protocol):
    """A cluster whose nodes show what they are only once they run."""

    def finished_jobs(self) -> list[str]:
        """Return the nodes that turned out to be one-shot jobs."""


@runtime_checkable
class Recovering(Protocol):
    """A cluster whose nodes take a while to be back after everything was healed."""

    async def recover(self) -> Recovery:
        """Wait until those that run answer and one of them leads, or until they have had their time."""


#: Is told of a message: when it was sent and when it ended, in ns of the cluster's clock, from whom, to whom, what it
#: says, and whether it was lost.
Hearing = Callable[[int, int, str, str, str, bool], None]


@runtime_checkable
class Overheard(Protocol):
    """A cluster that can repeat what its nodes say to each other."""

    def overhear(self, hearing: Hearing) -> None:
        """Tell all messages between nodes from now on."""


@runtime_checkable
class Leaving(Protocol):
    """A cluster outside of this process, which may not get rid of all that it has made."""

    def left(self) -> Sequence[str]:
        """Sentences on what went wrong when it was closed, and on what is still there."""


@runtime_checkable
class EventRecorder(Protocol):
    """A cluster that knows more of its nodes' events after the run than it could report during it."""

    def node_events(self) -> list[NodeEvent]:
        """Return all events, on the clock of the run."""


@runtime_checkable
class Observable(Protocol):
    """A cluster of real servers, whose logs and data help to locate a failure."""

    async def poll_violation(self) -> str:
        """Describe a panic, or replicas that differ; "" if there is none so far."""

    def role_changes(self) -> Sequence[NodeEvent]:
        """Return the latest events that begin, confirm or end a leadership."""

    def log_times(self) -> dict[str, list[tuple[int, int]]]:
        """Return when the lines of the nodes' logs appeared; see `harness.record.node_logs`."""

    def keep_data(self, *, has_failed: bool) -> None:
        """Leave the nodes' data in the run directory. Remote data is fetched only if the run `has_failed`."""

    def discard_data(self) -> None:
        """Remove that data, except for the files that the system names; call it after the run."""
