"""The section of the HTML report that merges the nodes' logs with faults, elections and crashes.

These added lines are called remarks. They have the line number 0, and are shown in bold.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape

from splitbrain.harness.report.page.source import LOG_LINES_MAX, Source, moments_s
from splitbrain.harness.report.timeline.names import NodeNames
from splitbrain.harness.store.events import Kind
from splitbrain.harness.store.node_logs import LogLine, nearest

NEAR_LINES = 60  # shown around the failure
LEAD_S = 1.0  # how long before the first operation of a failure they may begin
FAILURE = "FAILURE"  # the source of the remark that marks the failure


def section(run: Source) -> Iterator[str]:
    """Yield the HTML; nothing if the nodes logged nothing."""
    if not run.log_lines:
        return
    lines = sorted([*run.log_lines, *_remarks(run)])
    is_cut = len(run.log_lines) >= LOG_LINES_MAX
    title = f"{LOG_LINES_MAX:,} lines; the folder nodes/ has the others" if is_cut else "All lines"
    yield (
        '<section id="logs"><h2>Server logs</h2><p class="hint">Each line has the time at which splitbrain saw it, '
        "which on a virtual cluster is when it was written. Bold lines are from splitbrain.</p>"
        '<input type="search" aria-label="Search the logs" placeholder="Search the logs" hidden>'
    )
    if run.verdict != "valid":
        heading = "Near the end of the run" if run.failure_us is None else "From cause to symptom"
        near = nearest(
            _candidates(run, lines), moments_s(run.excerpt, run.failure_us or run.end_us), NEAR_LINES
        )
        body = "<p>The nodes logged nothing in this interval.</p>"
        if any(line.number for line in near):
            body = _table(near, run.names)
        yield f'<div id="near"><h3>{heading}</h3>{body}</div>'
    yield f'<details><summary>{title}</summary><div class="tall">{_table(lines, run.names)}</div></details></section>'


def _candidates(run: Source, lines: Sequence[LogLine]) -> Sequence[LogLine]:
    """Return the lines that may belong to the failure."""
    since_startup = [line for line in lines if line.at_s > 0 or not line.number]  # remarks always stay
    if run.excerpt is not None and run.failure is not None and run.failure.operations:
        start_s = run.excerpt.scope.start_ns / 1e9 - LEAD_S
        return [line for line in since_startup if line.at_s >= start_s]
    # A node that does not work may have said why at its start, and nothing since.
    return since_startup if any(line.number for line in since_startup) else lines


def _remarks(run: Source) -> Iterator[LogLine]:
    for band in run.bands:
        yield LogLine(band.start_s, "FAULT", 0, f"inject: {band.text}")
        yield LogLine(band.stop_s, "FAULT", 0, f"heal: {band.kind}")
    for period in run.reigns:
        term = "" if period.term is None else f" of term {period.term}"
        yield LogLine(period.start_us / 1e6, period.node, 0, f"reports that it is leader{term}")
    for down in run.downtimes:
        yield LogLine(down.start_us / 1e6, down.node, 0, f"is down ({down.cause})")
    operations = [
        event for event in (run.excerpt.events if run.excerpt else ()) if event.kind is Kind.OPERATION
    ]
    yield from (LogLine(event.time_ns / 1e9, event.source, 0, event.text) for event in operations)
    if run.failure_us is not None:
        yield LogLine(run.failure_us / 1e6, FAILURE, 0, "the violation that is reported above")


def _table(lines: Sequence[LogLine], names: NodeNames) -> str:
    # The CSS class `lost` colours the row of the failure, and `cause` makes a remark bold.
    rows = (
        f'<tr class="{"lost " * (node == FAILURE)}{"cause" * (not number)}"><td>{at_s:.6f} s</td> '
        f"<td>{escape(names.in_text(node))}</td> <td>{escape(text)}</td></tr>"
        for at_s, node, number, text in lines
    )
    return f"<table>{''.join(rows)}</table>"
