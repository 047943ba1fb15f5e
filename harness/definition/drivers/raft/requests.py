"""The invariant monitor for client requests: reads are fresh, and writes are executed once.

Theory of operation
    A read must see all entries that were committed before it began. A history shows a stale read only if one client
    has just written the key, and another reads it before the node learns that it is behind. The monitor instead
    compares the node's applied index with the cluster's highest commit index at the start of the read.

    A retried write must not be executed again. A second execution may be invisible, as when it puts the same value. So
    the monitor records the log index at which each request was first executed.
"""

from __future__ import annotations

from typing import Protocol

from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.raft.api import Query, Refused, Reply, Request, Response
from splitbrain.raft.node import Node


class Watch(Protocol):
    """The part of `InvariantWatch` that this monitor uses."""

    @property
    def last_committed(self) -> int:
        """The highest index that any node has committed."""

    def report_violation(self, violation: InvariantViolation) -> None:
        """Report a violation."""


def with_request_checks(node_class: type[Node], watch: Watch) -> type[Node]:
    """Return a subclass of the node that reports stale reads and repeated writes to `watch`."""
    # The overridden methods; calling them directly is faster than `super()`.
    base_read, base_answer_read = node_class._read, node_class._answer_read  # noqa: SLF001
    base_execute = node_class.machine_class._execute  # noqa: SLF001
    executed_at: dict[tuple[str, int], int] = {}  # (client, seq) -> the index of its first execution

    class Machine(node_class.machine_class):  # type: ignore[name-defined, misc]
        __slots__ = ()

        def _execute(self, request: Request) -> Response:
            index = self.node.applied_index + 1  # the node advances it afterwards
            response = base_execute(self, request)
            # Without a client, a retry cannot be recognized. A rejected request has had no effect.
            if request.client and type(response) is not Refused:
                first = executed_at.setdefault((request.client, request.seq), index)
                if first != index:
                    watch.report_violation(_repeated_write(self.node.name, request, first, index))
            return response

    class RequestChecked(node_class):  # type: ignore[valid-type, misc]
        machine_class = Machine

        def start(self) -> None:
            self._committed_before: dict[int, int] = {}  # the read's number -> the commit index at its start
            super().start()

        def _read(self, command: Query, reply: Reply) -> None:
            # `base_read` will give this read the next number.
            self._committed_before[self._last_read_id + 1] = watch.last_committed
            base_read(self, command, reply)

        def _answer_read(self, context: int) -> None:  # `context` is the read's number
            committed = self._committed_before.pop(context, 0)
            if self.applied_index < committed:
                watch.report_violation(_stale_read(self.name, self.applied_index, committed))
            base_answer_read(self, context)

    return RequestChecked


def _repeated_write(name: str, request: Request, first: int, index: int) -> InvariantViolation:
    return InvariantViolation(
        "Exactly Once",
        f"{name} applied request {request.seq} of client {request.client} twice, at log "
        f"entries {first} and {index}",
    )


def _stale_read(name: str, applied_index: int, committed: int) -> InvariantViolation:
    return InvariantViolation(
        "Fresh Reads",
        f"{name} served a read after applying only up to entry {applied_index}, but entry {committed} "
        "was committed before the read began",
    )
