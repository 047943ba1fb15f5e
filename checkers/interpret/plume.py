"""The text format of Plume, PolySI and AWDIT: one ``r(key,value,session,transaction)`` or ``w(...)`` per line.

Rules of this module
    1. Every key starts at 0. The transaction -1 holds the writes that were aborted.
    2. The transactions of a session are in the order of their first lines. There is no order between sessions.
    3. A transaction's invocation has the same steps as its completion.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from splitbrain.checkers.formats.unpack import text_of
from splitbrain.checkers.history import HistoryError, Op, OpType
from splitbrain.checkers.interpret.fields import NO_MAPPING, FieldMapping
from splitbrain.checkers.interpret.reading import Metadata, Reading

FORMAT = "plume"

_EVENT = re.compile(r"\s*([rw])\(\s*(-?\d+)\s*,\s*(-?\d+)\s*,\s*(-?\d+)\s*,\s*(-?\d+)\s*\)\s*")
_ABORTED = -1

#: A transaction: its session and its number.
_Name = tuple[int, int]
_Steps = dict[_Name, list[list[Any]]]


def is_plume(text: str) -> bool:
    """Whether the first line is an event of this format."""
    return _EVENT.fullmatch(text.partition("\n")[0]) is not None


def read_plume(data: bytes, source: str, mapping: FieldMapping = NO_MAPPING) -> Reading:
    """Read the transactions of a file.

    Raises:
        HistoryError: a line is not an event, or a field is mapped.
    """
    if mapping.sources:
        raise HistoryError(f"{source}: Plume's format has no named fields: remove --field")
    steps: _Steps = {}
    first_lines: dict[_Name, int] = {}
    for number, line in enumerate(text_of(data, source).split("\n"), 1):
        match = _EVENT.fullmatch(line)
        if match is None:
            if line.strip():
                raise HistoryError(
                    f"{source}: line {number} is {line[:40]!r}: write r(key,value,session,transaction) or w(...)"
                )
            continue
        key, value, session, transaction = map(int, match.groups()[1:])
        steps.setdefault((session, transaction), []).append([match[1], key, value])
        first_lines.setdefault((session, transaction), number)
    order = _likely_order(steps)
    lines, owners = _lines(order, steps)
    numbers = [first_lines[name] for name in owners]
    return Reading(
        lines, FORMAT, where=lambda place: f"line {numbers[place]}", regular=True, told=Metadata(initial=0)
    )


def _likely_order(steps: _Steps) -> list[_Name]:
    """Guess the order of commits: that of the file, or sessions side by side if it lists them one after another."""
    sessions: dict[int, list[_Name]] = {}
    for name in steps:
        sessions.setdefault(name[0], []).append(name)
    if sum(one[0] != other[0] for one, other in pairwise(steps)) >= 2 * len(sessions):
        return list(steps)
    progress = {name: place / len(names) for names in sessions.values() for place, name in enumerate(names)}
    return sorted(steps, key=lambda name: (progress[name], name[0]))


def _lines(order: Sequence[_Name], steps: _Steps) -> tuple[list[Op], list[_Name]]:
    """Return the lines and their transactions. Each is invoked as soon as the one before it in its session ends."""
    waiting: dict[int, list[_Name]] = {}
    for name in reversed(order):
        waiting.setdefault(name[0], []).append(name)
    lines: list[Op] = []
    owners: list[_Name] = []

    def add(name: _Name, kind: OpType) -> None:
        lines.append(Op(len(lines), 0, name[0], kind, "txn", None, steps[name]))
        owners.append(name)

    for session in sorted(waiting):
        add(waiting[session].pop(), "invoke")
    for name in order:
        add(name, "fail" if name[1] == _ABORTED else "ok")
        if waiting[name[0]]:
            add(waiting[name[0]].pop(), "invoke")
    return lines, owners
