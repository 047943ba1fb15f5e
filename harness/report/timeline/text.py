r"""Renders the events of a timeline as a text table, and shortens a long one.

>>> lost = Event(2_000_000, "n1", "Append n1->n2", Kind.LOST_MESSAGE)
>>> timeout = Event(5_000_000, "n2", "logs WARNING: timeout")
>>> print(*render([Event(1_000_000, NEMESIS, "inject: partition"), lost, lost, timeout, timeout]), sep="\n")
   seconds  source      event
  0.001000  FAULT       inject: partition
            network     messages lost: 2 Append n1->n2
  0.005000  n2          logs WARNING: timeout (2 times)
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.store.events import NEMESIS, Event, Kind

SOURCE_CHARS = 10  # the least width of that column
ROWS_MAX = 70
COUNTS_SHOWN = 3  # distinct texts in a row of counted events
TEXT_CHARS = 240
#: Kinds that are only counted, with the source and the label of their row.
COUNTED = {Kind.LOST_MESSAGE: ("network", "messages lost"), Kind.CANDIDACY: ("nodes", "elections started")}
#: Kinds that a long timeline omits, in this order.
OPTIONAL = (Kind.REPEATED_MESSAGE, Kind.MESSAGE, Kind.OPERATION, Kind.VALUE)
RECENT_OPERATIONS = 16  # the last ones before the failure are never omitted


class _Row(NamedTuple):
    text: str
    kind: Kind = Kind.NOTABLE


def render(events: Sequence[Event], rows_max: int = ROWS_MAX) -> list[str]:
    """Return a table of the events with about `rows_max` rows at most; whatever is omitted is counted."""
    rows = _without_optional(list(_rows(events)), rows_max)
    return [header(), *_without_middle(rows)] if rows else []


def table(events: Sequence[Event]) -> list[str]:
    """Return a table with a row for each event."""
    width = max([SOURCE_CHARS, *(len(event.source) for event in events)])
    return [header(width), *(row(event, width) for event in events)]


def header(width: int = SOURCE_CHARS) -> str:
    """Return the first line of a table whose sources have this width."""
    return f"{'seconds':>10}  {'source':<{width}}  event"


def row(event: Event, width: int = SOURCE_CHARS) -> str:
    """Format an event as a row of the table."""
    return f"{event.time_ns / 1e9:10.6f}  {event.source:<{width}}  {event.text}"


def truncate(text: str, chars: int = TEXT_CHARS) -> str:
    """Shorten a text to at most so many characters."""
    return text if len(text) <= chars else text[: chars - 1] + "\N{HORIZONTAL ELLIPSIS}"


def _without_middle(rows: list[_Row]) -> Iterator[str]:
    """Cut a table that is still too long down to its start and its end. Rows that point to the failure (clues) stay."""
    head, excess = ROWS_MAX // 4, max(0, len(rows) - ROWS_MAX)
    candidates = [index for index in range(head, len(rows)) if rows[index].kind is not Kind.CLUE]
    omitted = set(candidates[:excess])
    for is_omitted, indexes in itertools.groupby(range(len(rows)), lambda index: index in omitted):
        texts = [rows[index].text for index in indexes]
        yield from [f"{'':12}... {len(texts)} more lines ..."] if is_omitted else texts


def _rows(events: Sequence[Event]) -> Iterator[_Row]:
    """Yield a row for each run of equal events, and rows with the counts of the `COUNTED` events in between."""
    counts: dict[Kind, Counter[str]] = {kind: Counter() for kind in COUNTED}
    known_losses: set[str] = set()  # each kind of lost message is reported only once between two faults
    runs = itertools.groupby(events, key=lambda event: (event.source, event.text, event.kind))
    for (source, text, kind), group in runs:
        repeats = list(group)
        if kind in COUNTED:
            if text not in known_losses:
                counts[kind][text] += len(repeats)
            continue
        del counts[Kind.CANDIDACY][source]  # the node's next event shows how its candidacy ended
        # A fault forgets the known losses. Any other row adds those that are about to be reported.
        known_losses = set() if source == NEMESIS else known_losses | set(counts[Kind.LOST_MESSAGE])
        yield from _count_rows(counts)
        times = f" ({len(repeats)} times)" if len(repeats) > 1 else ""
        startup = " (during startup, before time 0)" if repeats[0].time_ns < 0 else ""
        yield _Row(f"{row(repeats[0])}{times}{startup}", kind)
    yield from _count_rows(counts)


def _count_rows(counts: dict[Kind, Counter[str]]) -> Iterator[_Row]:
    """Yield a row for each counter that is not empty, and clear it."""
    for kind, counter in counts.items():
        if shown := counter.most_common(COUNTS_SHOWN):
            source, label = COUNTED[kind]
            others = counter.total() - sum(count for _, count in shown)
            by = "by " if kind is Kind.CANDIDACY else ""
            text = ", ".join(f"{count} {by}{name}" for name, count in shown) + (
                f", plus {counted(others, 'other')}" if others else ""
            )
            yield _Row(f"{'':10}  {source:<10}  {label}: {text}")
        counter.clear()


def _without_optional(rows: list[_Row], rows_max: int) -> list[_Row]:
    """Omit optional rows, the oldest first, until the others fit."""
    optional: list[int] = []
    for kind in OPTIONAL:
        indexes = [index for index, row in enumerate(rows) if row.kind is kind]
        optional += indexes[:-RECENT_OPERATIONS] if kind is Kind.OPERATION else indexes
    omitted = set(optional[: max(0, len(rows) - rows_max + 1)])  # one more, for the row that says so
    kept = [row for index, row in enumerate(rows) if index not in omitted]
    return (
        [_Row(f"{'':12}... {len(omitted)} less relevant lines are left out ..."), *kept] if omitted else kept
    )
