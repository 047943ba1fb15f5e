"""What a node owes to its clients, seen where it answers: reads that are fresh, and writes that run once.

Theory of operation
    A read must see all that was committed before it was asked for. A stale one shows in a history only if a client has
    just written that key, and another one reads it, in the moment before the node hears that it is behind. But how far
    anybody had committed by then is known here, and so is how far the node had got when it answered.

    A write that is sent again must not run again. A second run may change nothing, as where both put the same value; so
    it is noted which entry of the log ran a request first.
"""

from __future__ import annotations

from typing import Protocol

from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.raft.api import Query, Reply, Request, Response
from splitbrain.raft.node import Node


class Watch(Protocol):
    """Who is told of what is wrong."""

    @property
    def last_committed(self) -> int:
        """The last entry that any node has committed."""

    def broken(self, violation: InvariantViolation) -> None:
        """Something is."""


def answering(node_class: type[Node], watch: Watch) -> type[Node]:
    """The same node, whose answers are looked at."""
    read, answer_read = node_class._read, node_class._answer_read  # noqa: SLF001 - what `super()` finds, found once
    execute = node_class.machine_class._execute  # noqa: SLF001
    ran: dict[tuple[str, int], int] = {}  # by client and number: the entry that ran it

    class Machine(node_class.machine_class):  # type: ignore[name-defined, misc]
        __slots__ = ()

        def _execute(self, request: Request) -> Response:
            index = self.node.applied_index + 1
            if request.client:
                first = ran.setdefault((request.client, request.seq), index)
                if first != index:
                    watch.broken(_about_second(self.node.name, request, first, index))
            return execute(self, request)

    class Answering(node_class):  # type: ignore[valid-type, misc]
        machine_class = Machine

        def start(self) -> None:
            self._committed_before: dict[int, int] = {}  # by the number of a read
            super().start()

        def _read(self, command: Query, reply: Reply) -> None:
            self._committed_before[self._read_count + 1] = watch.last_committed  # the number that it gets
            read(self, command, reply)

        def _answer_read(self, context: int) -> None:
            committed = self._committed_before.pop(context, 0)
            if self.applied_index < committed:
                watch.broken(_about_read(self.name, self.applied_index, committed))
            answer_read(self, context)

    return Answering


def _about_second(name: str, request: Request, first: int, index: int) -> InvariantViolation:
    return InvariantViolation(
        "Exactly Once",
        f"{name} applied request {request.seq} of client {request.client} twice, at log "
        f"entries {first} and {index}",
    )


def _about_read(name: str, applied_index: int, committed: int) -> InvariantViolation:
    return InvariantViolation(
        "Fresh Reads",
        f"{name} served a read after applying only up to entry {applied_index}, but entry {committed} "
        "was committed before the read began",
    )
