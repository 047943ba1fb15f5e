"""SVG bar charts of nightly runs over time. The page shows the same figures as a table."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from xml.sax.saxutils import escape, quoteattr

from splitbrain.harness.addons.serve.site import Night

WIDTH, HEIGHT = 640.0, 220.0
LEFT, RIGHT, TOP, BOTTOM = 48.0, 8.0, 12.0, 28.0  # margins
BAR_WIDTH_MAX = 48.0  # the maximum width of a bar
COLOUR_COUNT = 8  # the number of colours in the style sheet
LABELS_MAX = 8  # the maximum number of dates on the x axis


class Chart(NamedTuple):
    """A chart's title, SVG markup, and the names of its series in order of colour."""

    title: str
    svg: str
    legend: Sequence[str]


def charts(nights: Sequence[Night]) -> list[Chart]:
    """Return the charts of failures, throughput, time to the first failure, stalls, and run time by suite."""
    suites = list(dict.fromkeys(suite.name for night in nights for suite in night.suites))[:COLOUR_COUNT]
    # A failure is new, back after it had been fixed, or known from an earlier night.
    failures = {
        state: [sum(finding.state == state for finding in night.findings) for night in nights]
        for state in ("new", "back", "known")
    }
    first_failure_s = [
        min(
            (suite.first_failure_s for suite in night.suites if suite.first_failure_s is not None),
            default=0.0,
        )
        for night in nights
    ]
    throughput = [sum(suite.ops for suite in night.suites) / max(night.seconds, 1e-9) for night in nights]
    minutes = {
        name: [sum(suite.seconds for suite in night.suites if suite.name == name) / 60 for night in nights]
        for name in suites
    }
    stalls_s = [max((suite.longest_stall_s for suite in night.suites), default=0.0) for night in nights]
    days = [night.day for night in nights]
    return [
        _chart("Failures", days, failures),
        _chart("Operations per second", days, {"operations": throughput}),
        _chart("Seconds to the first failure (no bar means no failure)", days, {"seconds": first_failure_s}),
        _chart("Seconds of the longest stall", days, {"seconds": stalls_s}),
        _chart("Minutes of runs, by suite", days, minutes),
    ]


def _chart(title: str, days: Sequence[str], series: Mapping[str, Sequence[float]]) -> Chart:
    """Draw a stacked bar chart with one bar for each day."""
    sums = [sum(values[index] for values in series.values()) for index in range(len(days))]
    axis_max = _round_up(max(sums, default=0.0))
    slot_width = (WIDTH - LEFT - RIGHT) / max(1, len(days))
    baseline = HEIGHT - BOTTOM
    scale = (baseline - TOP) / axis_max
    parts = []
    for tick in (0.0, axis_max / 2, axis_max):
        y = baseline - tick * scale
        parts.append(
            f'<line class="grid" x1="{LEFT:.0f}" x2="{WIDTH - RIGHT:.0f}" y1="{y:.1f}" y2="{y:.1f}"/>'
        )
        parts.append(f'<text x="{LEFT - 6:.0f}" y="{y + 4:.1f}" text-anchor="end">{tick:g}</text>')
    bar_width = min(BAR_WIDTH_MAX, slot_width * 0.8)
    label_every = max(1, math.ceil(len(days) / LABELS_MAX))
    for index, day in enumerate(days):
        x, y = LEFT + slot_width * (index + 0.5), baseline
        # Stack the series from the bottom up. `tone` is the number of a colour in the style sheet.
        for tone, (name, values) in enumerate(series.items()):
            height = values[index] * scale
            if height > 0:
                y -= height
                tooltip = escape(f"{day}: {values[index]:.4g} {name}")
                parts.append(
                    f'<rect class="tone{tone}" x="{x - bar_width / 2:.1f}" y="{y:.1f}" width="{bar_width:.1f}" '
                    f'height="{height:.1f}"><title>{tooltip}</title></rect>'
                )
        if index % label_every == 0:
            month_and_day = day[5:]
            parts.append(
                f'<text x="{x:.1f}" y="{HEIGHT - 8:.0f}" text-anchor="middle">{escape(month_and_day)}</text>'
            )
    label = quoteattr(
        f"{title}: {', '.join(f'{day} {total:.4g}' for day, total in zip(days, sums, strict=True))}"
    )
    svg = f'<svg role="img" aria-label={label} viewBox="0 0 {WIDTH:.0f} {HEIGHT:.0f}">{"".join(parts)}</svg>'
    return Chart(title, svg, list(series) if len(series) > 1 else [])


def _round_up(value: float) -> float:
    """Round up to the next of 2, 4, 10, 20, 40 and so on, so that the middle tick is a whole number.

    >>> _round_up(0), _round_up(3), _round_up(730)
    (2, 4, 1000)
    """
    step = 1
    while True:
        for factor in (2, 4, 10):
            if value <= factor * step:
                return factor * step
        step *= 10
