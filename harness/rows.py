"""`Row`, a labelled fact about a run or a campaign. A screen aligns rows in a column; a report prints them as lines."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Row(NamedTuple):
    """A fact with a short label.

    Attributes:
        label: "" continues the previous row.
        title: its label in a report, if that differs; "" for none.
        details: its text in a report, if that says more.

    >>> print(Row("outage", "none", title="longest outage"))
    longest outage: none
    """

    label: str
    text: str
    title: str | None = None
    details: str = ""

    def __str__(self) -> str:
        title = self.label if self.title is None else self.title
        text = self.details or self.text
        return f"{title}: {text}" if title else text


#: A line of a summary. A string is prose, such as a note.
Line = Row | str


def notes_last(lines: Sequence[Line]) -> list[Line]:
    """Put the prose of a summary below its rows."""
    return sorted(lines, key=lambda line: not isinstance(line, Row))


class Section(NamedTuple):
    """A paragraph of a screen with several subjects, such as the failures and the suites of a nightly run."""

    prose: Sequence[str]
    rows: Sequence[Line] = ()
