"""Turns the transactions of a file in Plume's format into events.

Rules of this module
    1. Every key starts at 0. The transaction -1 holds the writes that were aborted.
    2. The transactions of a session are in the order of their first lines. There is no order between sessions.
    3. A transaction's invocation has the same steps as its completion.

If only the first transaction writes 0, and it does nothing but write 0 to every key, it stands for the initial state.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from splitbrain.checkers.formats.plume import Name, Steps, parse_plume
from splitbrain.checkers.history import History, HistoryError, Op, OpType
from splitbrain.checkers.interpret.conventions import as_read
from splitbrain.checkers.interpret.options import FieldMapping

FORMAT = "plume"

_ABORTED = -1


def read_plume(data: bytes, source: str, mapping: FieldMapping) -> History:
    """Read the transactions of a file.

    Raises:
        HistoryError: a line is not an event, or a field is mapped.
    """
    if mapping.sources:
        raise HistoryError(f"{source}: Plume's format has no named fields: remove --field")
    steps, first_lines = parse_plume(data, source)
    order = _likely_order(steps)
    lines, transactions = _lines(order, steps)
    line_numbers = [first_lines[name] for name in transactions]
    history = History(lines, source=source, initial=0, format=FORMAT)
    return as_read(history, lambda index, _type: f"line {line_numbers[index]}", mapping.ignored)


def _likely_order(steps: Steps) -> list[Name]:
    """Guess the order of commits. Keep the file's order, or interleave its sessions if it lists them one by one."""
    # A `Name` is a pair of a session and a transaction number.
    sessions: dict[int, list[Name]] = {}
    for name in steps:
        sessions.setdefault(name[0], []).append(name)
    # A file that switches sessions this often is already interleaved.
    if sum(earlier[0] != later[0] for earlier, later in pairwise(steps)) >= 2 * len(sessions):
        return list(steps)
    # Otherwise, assume that all sessions advance at the same relative pace.
    progress = {name: place / len(names) for names in sessions.values() for place, name in enumerate(names)}
    return sorted(steps, key=lambda name: (progress[name], name[0]))


def _lines(order: Sequence[Name], steps: Steps) -> tuple[list[Op], list[Name]]:
    """Return the events, and the transaction of each. A transaction begins when its session's previous one ends."""
    # For each session, a stack of the transactions that have not begun, with the next one on top.
    waiting: dict[int, list[Name]] = {}
    for name in reversed(order):
        waiting.setdefault(name[0], []).append(name)
    lines: list[Op] = []
    transactions: list[Name] = []

    def add(name: Name, kind: OpType) -> None:
        lines.append(Op(len(lines), 0, name[0], kind, "txn", None, steps[name]))
        transactions.append(name)

    for session in sorted(waiting):
        add(waiting[session].pop(), "invoke")
    for name in order:
        add(name, "fail" if name[1] == _ABORTED else "ok")
        if waiting[name[0]]:
            add(waiting[name[0]].pop(), "invoke")
    return lines, transactions
