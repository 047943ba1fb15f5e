"""Doubts a violation that needs the last value of a file, if no newline follows that value.

a table ends with           and has                 so
a read of 1                 a write of 12           the read may have returned 12
a read of 1                 only writes of 1 and 2  the violation stands
"""

from __future__ import annotations

from collections.abc import Iterator

from splitbrain.checkers.history import History
from splitbrain.checkers.history.assumptions import INVALID, Doubt
from splitbrain.checkers.history.origin import OpenCell
from splitbrain.checkers.interpret.names import DATA_ROLES
from splitbrain.checkers.interpret.words import INCREMENTS, is_observing
from splitbrain.checkers.verdict import Verdict

#: After these, a read returns a value that no operation has as its argument.
_CUMULATIVE = INCREMENTS | {"add", "subtract", "append"}


def doubts_on_cut(history: History, verdict: Verdict) -> Iterator[Doubt]:
    """Yield a doubt if a longer last value could explain the violation."""
    cell = history.origin.open_cell
    if cell is not None and _is_needed(history, verdict, cell) and _may_be_longer(history, cell):
        yield Doubt(
            f'the value "{cell.text}" on the last line, which has no newline and so may be cut,',
            INVALID,
            remedy="check the whole file, or end it with a newline if it is whole",
            chosen="was taken as it is",
            topic="cut",
        )


def _is_needed(history: History, verdict: Verdict, cell: OpenCell) -> bool:
    """Whether the violation may depend on the last operation. Another argument of an update can explain any read."""
    last = [op for op in history.lines if op.index == cell.event_index]
    if not verdict.proof or not last or not is_observing(last[0].f):
        return True
    invoked = [op.index for op in history.lines if op.type == "invoke" and op.process == last[0].process]
    return not {cell.event_index, *invoked[-1:]}.isdisjoint(verdict.proof)


def _may_be_longer(history: History, cell: OpenCell) -> bool:
    """Whether the history suggests a longer text that would change it."""
    if cell.role in (
        "return",
        "duration",
        "call",
    ):  # a later end matters only if another operation begins after it
        end_ns = max(op.time_ns for op in history.lines if op.index == cell.event_index)
        return any(op.type == "invoke" and op.time_ns > end_ns for op in history.lines)
    if cell.role == "error":
        return not cell.text and any(op.error is not None for op in history.lines)
    if cell.role not in DATA_ROLES:
        return False
    if cell.role != "key" and not _CUMULATIVE.isdisjoint(history.client_fs()):
        return True
    for op in history.lines:
        value = op.key if cell.role == "key" else op.value
        for part in value if isinstance(value, list) else [value]:
            if part is not None and str(part).startswith(cell.text) and str(part) != cell.text:
                return True
    return False
