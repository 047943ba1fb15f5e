"""The text format of Plume, PolySI and AWDIT: one ``r(key,value,session,transaction)`` or ``w(...)`` per line.

Rules of this module
    1. Every key starts at 0. The transaction -1 holds the writes that were aborted.
    2. The transactions of a session are in the order of their first lines. There is no order between sessions.
    3. Evidence names a transaction by twice its place in that order.
"""

from __future__ import annotations

import re
from typing import Any

from splitbrain.checkers.formats.fields import NO_MAPPING, FieldMapping
from splitbrain.checkers.formats.reading import Reading, Told
from splitbrain.checkers.formats.unpack import text_of
from splitbrain.checkers.history import HistoryError, Op

FORMAT = "plume"

_EVENT = re.compile(r"\s*([rw])\(\s*(-?\d+)\s*,\s*(-?\d+)\s*,\s*(-?\d+)\s*,\s*(-?\d+)\s*\)\s*")
_ABORTED = -1


def is_plume(text: str) -> bool:
    """Whether the first line is an event of this format."""
    return _EVENT.fullmatch(text.partition("\n")[0]) is not None


def read_plume(data: bytes, source: str, mapping: FieldMapping = NO_MAPPING) -> Reading:
    """Read the transactions of a file.

    Raises:
        HistoryError: a line is not an event, or a field is mapped.
    """
    if mapping.sources:
        raise HistoryError(f"{source}: Plume's format has no named fields: leave out --field")
    steps: dict[tuple[int, int], list[list[Any]]] = {}
    first_lines: dict[tuple[int, int], int] = {}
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
    lines: list[Op] = []
    for (session, transaction), done in steps.items():
        asked = [[f, key, None if f == "r" else value] for f, key, value in done]
        lines.append(Op(len(lines), 0, session, "invoke", "txn", None, asked))
        if transaction == _ABORTED:
            lines.append(Op(len(lines), 0, session, "fail", "txn", None, asked))
        else:
            lines.append(Op(len(lines), 0, session, "ok", "txn", None, done))
    numbers = list(first_lines.values())
    return Reading(
        lines, FORMAT, where=lambda place: f"line {numbers[place // 2]}", regular=True, told=Told(initial=0)
    )
