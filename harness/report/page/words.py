"""What a check said, as HTML: lines as paragraphs, operations as a table, and each mention of one with its text.

Rules of this module
    1. Nothing is left out of what the check said, and nothing is decided anew.
    2. All text is escaped here.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from html import escape
from itertools import groupby
from typing import NamedTuple

from splitbrain.checkers.words import BEFORE
from splitbrain.harness.verdict.invariants import RULES

#: A row of `checkers.linear.explain`: where it is, who, what, how it ended, when.
_ROW = re.compile(
    r"\s*\[(\d+)(?:\.\.\d*)?\]\s+process (\S+)\s+(.*\S)\s{2,}(ok|info|mismatch)(?:\s{2,}(.*))?$"
)
#: An operation is named by where it begins and ends; the rows of a table also by where it begins.
_SPAN = re.compile(r"\[(\d+)\.\.\d*\]")
_MENTION = re.compile(r"\[(\d+)(\.\.\d*)?\]")
NAME_CHARS = 40
CAUSE = ", which only ["  # of a note that says what may be behind it (`checkers.hints`)


class Known(NamedTuple):
    """What is known of an operation beside what a check says of it: its text, and the node that answered."""

    text: str
    node: str


class _Names(NamedTuple):
    """What operations are called, and those that stand in a table."""

    texts: Mapping[int, str]
    rows: Container[int]


def mentioned(lines: Iterable[str]) -> set[int]:
    """The operations that lines speak of, by the index of their call."""
    return {int(found[1]) for line in lines for found in _SPAN.finditer(line)}


def told(lines: Sequence[str], known: Mapping[int, Known]) -> str:
    """The lines of a check."""
    rows = {int(row[1]): row[3] for row in map(_ROW.match, lines) if row is not None}
    names = {index: one.text for index, one in known.items() if len(one.text) <= NAME_CHARS} | rows
    return "".join(_parts(lines, _Names(names, rows), known))


def _parts(lines: Sequence[str], names: _Names, known: Mapping[int, Known]) -> Iterator[str]:
    for is_row, some in groupby(lines, lambda line: _ROW.match(line) is not None):
        if is_row:
            yield _table(list(some), known)
        else:
            for line in some:
                yield _invariant(line) if BEFORE in line else _paragraph(line, names)


def _table(rows: Sequence[str], known: Mapping[int, Known]) -> str:
    cells = []
    for row in map(_ROW.match, rows):
        assert row is not None, "only rows come here"
        index, process, what, status, when = row.groups()
        node = known[int(index)].node if int(index) in known else ""
        shown = (f"process {process}", what, f"on {node}" if node else "", _status(status), when or "")
        cells.append(
            f"<tr><th>[{index}]</th>" + "".join(f"<td>{escape(cell)}</td>" for cell in shown) + "</tr>"
        )
    return f'<div class="wide"><table class="ops">{"".join(cells)}</table></div>'


def _status(status: str) -> str:
    return {"ok": "", "info": "indeterminate", "mismatch": "rejected"}[status]


def _paragraph(line: str, names: _Names) -> str:
    depth = min(4, (len(line) - len(line.lstrip())) // 2)

    def named(found: re.Match[str]) -> str:
        index = int(found[1])
        if found[2] is None and index not in names.rows:
            return found[0]  # a list with a number in it
        what = escape(names.texts.get(index, ""))
        is_said = found.string[: found.start()].endswith(f"{what} ") or found.string.startswith(
            f" {what}", found.end()
        )
        shown = "" if is_said else f"<b>{what}</b> "
        return f'<a class="op" href="#time" data-op="{found[1]}">{shown}{escape(found[0])}</a>'

    # Escaping changes no bracket and no digit, so mentions are found in the escaped text.
    kind = " cause" if CAUSE in line else ""
    return f'<p class="d{depth}{kind}">{_MENTION.sub(named, escape(line.strip()))}</p>'


def _invariant(line: str) -> str:
    """A broken invariant: its rule, what broke it, and what happened before, a step a line."""
    sentence, _, before = line.partition(BEFORE)
    name, colon, what = sentence.partition(": ")
    rule = f'<p class="rule">{escape(name)}: {RULES[name]}.</p>' if name in RULES else ""
    lead = f"<p><strong>{escape(what if colon and rule else sentence)}</strong></p>"
    steps = "".join(f"<li>{escape(step)}</li>" for step in before.split("; "))
    return f'{rule}{lead}<details open><summary>Preceding events</summary><ol class="steps">{steps}</ol></details>'
