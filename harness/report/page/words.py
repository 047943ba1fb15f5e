"""What a check said, as HTML: lines as paragraphs, operations as a table, and each mention of one with its text.

Rules of this module
    1. Nothing is left out of what the check said, and nothing is decided anew.
    2. All text is escaped here.
    3. Tables and violated invariants are made from values. In other lines, only references to operations become links.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Mapping
from html import escape
from itertools import groupby
from typing import NamedTuple

from splitbrain.checkers.verdict.drawing import Box, Figure
from splitbrain.checkers.verdict.words import is_table_row, notation
from splitbrain.harness.record.results import StoredCheck
from splitbrain.harness.systems.invariants import INVARIANTS, InvariantViolation

#: An operation is named by where it begins and ends; the rows of a table also by where it begins.
_SPAN = re.compile(r"\[(\d+)\.\.\d*\]")
_MENTION = re.compile(r"\[(\d+)(\.\.\d*)?\]")
NAME_CHARS = 40
_STATUSES = {"ok": "", "info": "indeterminate", "mismatch": "rejected"}
CAUSE = ", which only ["  # of a note that says what may be behind it (`checkers.judge.hints`)


class Known(NamedTuple):
    """What is known of an operation beside what a check says of it: its text, its node and its times."""

    text: str
    node: str
    times: str = ""


class _Names(NamedTuple):
    """What operations are called, and those that stand in a table."""

    texts: Mapping[int, str]
    rows: Container[int]


def mentioned(lines: Iterable[str]) -> set[int]:
    """The operations that lines speak of, by the index of their call."""
    return {int(found[1]) for line in lines for found in _SPAN.finditer(line)}


def to_html(check: StoredCheck, figure: Figure | None, known: Mapping[int, Known]) -> str:
    """Render the explanation of a check. The operations of its figure take the place of their table in the text."""
    violations = check.violations()
    lines = [(line, _box_of(line, figure)) for line in check.lines[len(violations) :]]
    rows = {box.index: box.text for _, box in lines if box is not None}
    names = _Names(
        {index: one.text for index, one in known.items() if len(one.text) <= NAME_CHARS} | rows, rows
    )
    legend = notation(check.evidence or check.lines)  # it quotes an operation, but does not refer to it
    parts = [*map(_invariant, violations)]
    for is_table, group in groupby(lines, lambda pair: pair[1] is not None):
        html = "".join(
            _row(box, known) if box else _paragraph(line, names if line.strip() not in legend else None)
            for line, box in group
        )
        parts.append(f'<div class="wide"><table class="ops">{html}</table></div>' if is_table else html)
    return "".join(parts)


def _box_of(line: str, figure: Figure | None) -> Box | None:
    boxes = figure.boxes if figure else ()
    return next((box for box in boxes if is_table_row(line, box.index, box.process)), None)


def _row(box: Box, known: Mapping[int, Known]) -> str:
    _, node, times = known.get(box.index, Known("", ""))
    cells = (
        f"process {box.process}",
        box.text,
        node and f"via {node}",
        _STATUSES.get(box.status, box.status),
        times,
    )
    return f"<tr><th>[{box.index}]</th>" + "".join(f"<td>{escape(cell)}</td>" for cell in cells) + "</tr>"


def _paragraph(line: str, names: _Names | None) -> str:
    """Render a line; with `names`, its references to operations become links."""
    depth = min(4, (len(line) - len(line.lstrip())) // 2)
    if names is None:
        return f'<p class="d{depth} hint">{escape(line.strip())}</p>'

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


def _invariant(violation: InvariantViolation) -> str:
    """Render the rule, the event that violated it, and the events before."""
    name = violation.invariant
    html = f'<p class="rule">{escape(name)}: {INVARIANTS[name].rule}.</p>' if name in INVARIANTS else ""
    html += f"<p><strong>{escape(violation.lines()[0])}</strong></p>"
    if steps := "".join(f"<li>{escape(step)}</li>" for step in violation.preceding):
        html += f'<details open><summary>Preceding events</summary><ol class="steps">{steps}</ol></details>'
    return html
