"""The text format of Plume, PolySI and AWDIT: one ``r(key,value,session,transaction)`` or ``w(...)`` per line."""

from __future__ import annotations

import re
from typing import Any

from splitbrain.checkers.formats.unpack import text_of
from splitbrain.checkers.history import HistoryError

_EVENT = re.compile(r"\s*([rw])\(\s*(-?\d+)\s*,\s*(-?\d+)\s*,\s*(-?\d+)\s*,\s*(-?\d+)\s*\)\s*")
#: A transaction: its session and its number.
Name = tuple[int, int]
Steps = dict[Name, list[list[Any]]]


def is_plume(text: str) -> bool:
    """Whether the first line is an event of this format."""
    return _EVENT.fullmatch(text.partition("\n")[0]) is not None


def parse_plume(data: bytes, source: str) -> tuple[Steps, dict[Name, int]]:
    """Return the steps and the first line of each transaction.

    Raises:
        HistoryError: a line is not an event.
    """
    steps: Steps = {}
    first_lines: dict[Name, int] = {}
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
    return steps, first_lines
