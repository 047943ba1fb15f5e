"""`ReadCounts` and `WeakPassWarning`, which say how much a pass shows."""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.checkers.verdict.words import counted


class WeakPassWarning(UserWarning):
    """A history is valid, but a broken system would have passed too; see docs/history-format.md."""


@dataclass(frozen=True, slots=True)
class ReadCounts:
    """The successful reads of a valid history.

    Attributes:
        total: their number.
        saw_write: how many returned something other than the initial state.
        is_prefix: whether only the first reads of a long history were counted.
    """

    total: int
    saw_write: int
    is_prefix: bool = False

    def line(self) -> str:
        """Format the counts as one line of a report."""
        scope = "the first " if self.is_prefix else ""
        return f"{self.saw_write} of {scope}{counted(self.total, 'read')} saw a recorded write"
