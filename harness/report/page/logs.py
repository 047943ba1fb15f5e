"""The section of a page that merges the nodes' logs with faults, elections and crashes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape

from splitbrain.harness.record.node_logs import LogLine, nearest
from splitbrain.harness.report.page.source import LOG_LINES_MAX, Source

NEAR_LINES = 60
FAILURE = "FAILURE"


def section(run: Source) -> Iterator[str]:
    """Yield the HTML; nothing if the nodes logged nothing."""
    if not run.log_lines:
        return
    lines = sorted([*run.log_lines, *_remarks(run)])
    is_cut = len(run.log_lines) >= LOG_LINES_MAX
    title = f"{LOG_LINES_MAX:,} lines; the folder nodes/ has the others" if is_cut else "All lines"
    yield (
        '<section id="logs"><h2>Server logs</h2><p class="hint">Each line has the time at which splitbrain saw it. '
        "Bold lines are from splitbrain.</p>"
        '<input type="search" aria-label="Search the logs" placeholder="Search the logs" hidden>'
    )
    if run.verdict != "valid":
        place, at_us = ("end of the run", run.end_us) if run.wrong_us is None else ("failure", run.wrong_us)
        yield f'<div id="near"><h3>Near the {place}</h3>{_table(nearest(lines, at_us / 1e6, NEAR_LINES))}</div>'
    yield f'<details><summary>{title}</summary><div class="tall">{_table(lines)}</div></details></section>'


def _remarks(run: Source) -> Iterator[LogLine]:
    for band in run.bands:
        yield LogLine(band.start_s, "FAULT", 0, f"inject: {band.text}")
        yield LogLine(band.stop_s, "FAULT", 0, f"heal: {band.kind}")
    for reign in run.reigns:
        term = "" if reign.term is None else f" of term {reign.term}"
        yield LogLine(reign.start_us / 1e6, reign.node, 0, f"reports that it is leader{term}")
    for down in run.downtimes:
        yield LogLine(down.start_us / 1e6, down.node, 0, f"is down ({down.cause})")
    if run.wrong_us is not None:
        yield LogLine(run.wrong_us / 1e6, FAILURE, 0, "the violation that is reported above")


def _table(lines: Sequence[LogLine]) -> str:
    rows = (
        f'<tr class="{"lost " * (node == FAILURE)}{"cause" * (not number)}"><td>{at_s:.3f} s</td> '
        f"<td>{escape(node)}</td> <td>{escape(text)}</td></tr>"
        for at_s, node, number, text in lines
    )
    return f"<table>{''.join(rows)}</table>"
