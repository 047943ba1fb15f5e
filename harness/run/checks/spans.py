"""`Span`: an operation of the history, reduced to its times and its outcome."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import paired_places
from splitbrain.nemesis.excuses import NEVER_NS

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun


class Span(NamedTuple):
    """One operation of a client, from its invocation to its completion."""

    invoke_index: int  # the index of the invocation in the history
    invoked_ns: int
    completed_ns: int  # NEVER_NS if the operation never completed
    outcome: str  # "ok", "fail" or "info"
    error: str | None = None

    @property
    def is_answered(self) -> bool:
        """Whether the system did its part: the operation succeeded, or its condition was not met."""
        return self.outcome == "ok" or self.error == "mismatch"


def spans_of(ops: Sequence[Op]) -> list[Span]:
    """Return the operations of all clients in order of completion; those that never completed come last."""
    return [
        Span(invocation, ops[invocation].time_ns, NEVER_NS, "info")
        if completion is None
        else Span(
            invocation,
            ops[invocation].time_ns,
            ops[completion].time_ns,
            ops[completion].type,
            ops[completion].error,
        )
        for invocation, completion in paired_places(History(ops))
    ]


def spans_in(run: FinishedRun) -> list[Span]:
    return spans_of(run.ops)
