"""The two readings of a history in which a server has answered with HTTP's 202 Accepted.

Some servers answer 202 after they have performed a request, and others before. A client cannot tell which. So the
history can be read in two ways: the request is *done* (its outcome is `ok`), or it is *indeterminate* (`info`: it may
take effect later, or never). After an `info`, a client continues under a new process number, here 13 in place of 3:

    the response      read as done            read as indeterminate
    202 to write 1    process 3: ok           process 3: info
    200 to a read     process 3: ok, 1        process 13: ok, 1

The first reading counts if the workload's checks pass with it. Otherwise the second does, in which a 202 promises
nothing. So a server that writes at once can pass, and one that writes later is not blamed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.checkers import Op
from splitbrain.harness.definition.drivers.adapter_client import ONLY_ACCEPTED


class Acceptances:
    """Derives the indeterminate reading of each event from the event as done, while a history is recorded.

    Args:
        concurrency: the number of workers (clients). Worker 3 of 10 uses the process numbers 3, 13, 23 and so on.
    """

    def __init__(self, concurrency: int) -> None:
        self._concurrency = concurrency
        #: By process: the indeterminate outcome of its operation, until the completion is recorded.
        self._next_completions: dict[int | str, Op] = {}
        #: By worker: how many of its updates got a 202. In the indeterminate reading, each of them moves the worker on
        #: to its next process number.
        self._ended_processes: Counter[int] = Counter()
        #: By index: the indeterminate reading of each event that has been added.
        self._indeterminate: dict[int, Op] = {}

    def expect(self, invocation: Op, *, is_read: bool) -> None:
        """Note that an operation got a 202. Its completion is the next event of its process."""
        outcome = "fail" if is_read else "info"  # a read has no effect in any case
        self._next_completions[invocation.process] = replace(invocation, type=outcome, error=ONLY_ACCEPTED)

    def add(self, op: Op) -> Op:
        """Take the next event as done, and return its indeterminate reading."""
        if not isinstance(op.process, int):  # a fault, and no event of a client
            return op
        worker = op.process % self._concurrency
        process = op.process + self._ended_processes[worker] * self._concurrency
        reading = replace(op, process=process)

        accepted = self._next_completions.pop(op.process, None)
        if accepted is not None:
            reading = replace(reading, type=accepted.type, value=accepted.value, error=accepted.error)
            if accepted.type == "info":
                self._ended_processes[worker] += 1
        self._indeterminate[op.index] = reading
        return reading

    def as_indeterminate(self, ops: Sequence[Op]) -> list[Op]:
        """Return the indeterminate reading of the recorded history."""
        return [self._indeterminate.get(op.index, op) for op in ops]

    def means_not_ready(self, f: str, ops: Sequence[Op]) -> bool:
        """Whether a 202 to a read of the kind `f` means "not ready yet", so that its body is not the value.

        The latest such read that returned a value decides. If it got a 200, this server does not use 202 for values,
        and the answer is yes. If it got a 202 too, or if there is no such read, the answer is no.
        """
        for op in reversed(ops):
            # Skip reads without a value: a server answers those with another status, such as 404.
            if op.f == f and op.type == "ok" and op.value:
                return self._indeterminate.get(op.index, op).type == "ok"
        return False
