"""The position of a record in its file, for messages. It is looked up only when a message needs it."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from splitbrain._lazily import lazy_pattern
from splitbrain.checkers.history import Op

#: Names the record with the given number, counted from 0: ``line 7``.
Where = Callable[[int], str]

_JSON_TOKEN = lazy_pattern(r'"(?:[^"\\]++|\\.)*+"|[\[\]{}]|[^\s,:"\[\]{}]++', re.DOTALL)
_BEFORE_FIRST_RECORD = lazy_pattern(r"[\s,\[(]*+(?:#[\w.:]++\s*+)?")


class Position(NamedTuple):
    """A file and a record of it, which is formatted as ``h.edn: line 7``."""

    source: str
    where: Where
    place: int

    def __str__(self) -> str:
        return f"{self.source}: {self.where(self.place)}"


def line_of_record(text: str, offsets: Iterable[int], place: int) -> str:
    r"""Name the line on which a record starts, and its column if other text comes before it.

    >>> line_of_record("[1\n 2 3]", [1, 4, 6], 1), line_of_record("[1\n 2 3]", [1, 4, 6], 2)
    ('line 2', 'line 2, column 4')
    """
    offset = next(islice(offsets, place, None))
    line, start = text.count("\n", 0, offset) + 1, text.rfind("\n", 0, offset) + 1
    if _BEFORE_FIRST_RECORD.fullmatch(text, start, offset):
        return f"line {line}"
    return f"line {line}, column {offset - start + 1}"


def json_offsets(text: str, parents: Sequence[str]) -> Iterator[int]:
    """Yield the offset of each JSON value whose enclosing brackets are one of `parents`, except for those brackets.

    >>> list(json_offsets('[{"a": [1]}, 2] {}', ("", "["))), list(json_offsets('{"a": [1]}', ("{[",)))
    ([1, 13, 16], [7])
    """
    # The brackets that are open at this point, outermost first, such as "{[".
    enclosing = ""
    for match in _JSON_TOKEN.finditer(text):
        first = text[match.start()]
        if first in "]}":
            enclosing = enclosing[:-1]
            continue
        if enclosing in parents and enclosing + first not in parents:
            yield match.start()
        if first in "[{":
            enclosing += first


def locate(lines: Sequence[Op], where: Where, index: int, type_: str) -> str | None:
    """Return the position of the event with this index; None if no single event fits.

    `type_` decides between events that share the index. `lines` are in the order of the file.
    """
    places = [place for place, op in enumerate(lines) if op.index == index]
    if len(places) > 1:
        places = [place for place in places if lines[place].type == type_]
    return where(places[0]) if len(places) == 1 else None
