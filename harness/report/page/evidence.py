"""Renders the explanation of a check as HTML, without omitting or re-deciding anything. All text is escaped here.

A check refers to an operation as `[12..15]`, the indexes of its invocation and completion, or as `[12]` if it has a row
in the check's table. Such references become links to the time axis. The table is rendered from the boxes of the check's
`Figure`, the drawing of its counterexample. Violated invariants are rendered from their stored values.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Mapping
from html import escape
from itertools import groupby
from typing import NamedTuple

from splitbrain.checkers.verdict.figures import Box, Figure
from splitbrain.checkers.verdict.words import is_table_row, notation
from splitbrain.harness.definition.drivers.invariants import INVARIANTS, InvariantViolation
from splitbrain.harness.store.results import StoredCheck

_SPAN = re.compile(r"\[(\d+)\.\.\d*\]")  # `[12..15]`, or `[12..]` without a completion
_MENTION = re.compile(r"\[(\d+)(\.\.\d*)?\]")  # the same, or `[12]`
NAME_CHARS = 40  # a longer description of an operation is not put into a link
_STATUSES = {"ok": "", "info": "info: outcome unknown", "mismatch": "fail: mismatch"}
CAUSE_HINT = ", which only ["  # identifies a hint that names the possible cause of a violation (`checkers.judge.hints`)


class OperationDetails(NamedTuple):
    """The description of an operation from the history: its text, its node and its times."""

    text: str
    node: str
    times: str = ""


class _Names(NamedTuple):
    """The text of each operation, and the operations that have a table row; both by the index of the invocation."""

    texts: Mapping[int, str]
    rows: Container[int]


def mentioned(lines: Iterable[str]) -> set[int]:
    """Return the invocation index of each operation that these lines refer to."""
    return {int(match[1]) for line in lines for match in _SPAN.finditer(line)}


def to_html(check: StoredCheck, figure: Figure | None, details: Mapping[int, OperationDetails]) -> str:
    """Render the explanation of a check. The operations of its figure take the place of their table in the text."""
    violations = check.violations()
    # The text begins with one line for each violated invariant; `_invariant` renders those instead. Each other line is
    # paired with its box if it is a row of the table of operations, and with None if it is prose.
    lines = [(line, _box_of(line, figure)) for line in check.lines[len(violations) :]]
    table_texts = {box.index: box.text for _, box in lines if box is not None}
    short_texts = {
        index: operation.text for index, operation in details.items() if len(operation.text) <= NAME_CHARS
    }
    names = _Names(texts=short_texts | table_texts, rows=table_texts)
    # Some lines only explain the notation. Their examples look like references, but get no links.
    legend = notation(check.evidence or check.lines)
    parts = [*map(_invariant, violations)]
    for is_table, group in groupby(lines, lambda pair: pair[1] is not None):
        html = "".join(
            _row(box, details) if box else _paragraph(line, names if line.strip() not in legend else None)
            for line, box in group
        )
        parts.append(f'<div class="wide"><table class="ops">{html}</table></div>' if is_table else html)
    return "".join(parts)


def _box_of(line: str, figure: Figure | None) -> Box | None:
    boxes = figure.boxes if figure else ()
    return next((box for box in boxes if is_table_row(line, box.index, box.process)), None)


def _row(box: Box, details: Mapping[int, OperationDetails]) -> str:
    _, node, times = details.get(box.index, OperationDetails("", ""))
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

    def link(match: re.Match[str]) -> str:
        index = int(match[1])
        if match[2] is None and index not in names.rows:  # `[12]`, without `..`
            return match[0]  # not a reference, but a value: a list of one number
        description = escape(names.texts.get(index, ""))
        before, after = match.string[: match.start()], match.string[match.end() :]
        is_described_nearby = before.endswith(f"{description} ") or after.startswith(f" {description}")
        shown = "" if is_described_nearby else f"<b>{description}</b> "
        return f'<a class="op" href="#time" data-op="{match[1]}">{shown}{escape(match[0])}</a>'

    # Escaping changes no bracket and no digit, so mentions are found in the escaped text.
    kind = " cause" if CAUSE_HINT in line else ""
    return f'<p class="d{depth}{kind}">{_MENTION.sub(link, escape(line.strip()))}</p>'


def _invariant(violation: InvariantViolation) -> str:
    """Render the rule, the event that violated it, and the events before."""
    name = violation.invariant
    html = f'<p class="rule">{escape(name)}: {INVARIANTS[name].rule}.</p>' if name in INVARIANTS else ""
    html += f"<p><strong>{escape(violation.lines()[0])}</strong></p>"
    if steps := "".join(f"<li>{escape(step)}</li>" for step in violation.preceding):
        html += f'<details open><summary>Preceding events</summary><ol class="steps">{steps}</ol></details>'
    return html
