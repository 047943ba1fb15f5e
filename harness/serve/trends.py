"""How nights went over time, as bars of SVG. The page has the same figures as a table."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple
from xml.sax.saxutils import escape, quoteattr

from splitbrain.harness.serve.site import Night

WIDTH, HEIGHT = 640.0, 220.0
LEFT, RIGHT, TOP, BOTTOM = 48.0, 8.0, 12.0, 28.0
BAR_MAX = 48.0
TONES = 8  # the style sheet has so many colours
LABELS = 8


class Chart(NamedTuple):
    """A title, a picture and what its colours mean."""

    title: str
    svg: str
    legend: Sequence[str]


def charts(nights: Sequence[Night]) -> list[Chart]:
    """Failures, throughput, time to the first failure, and how long suites ran."""
    suites = list(dict.fromkeys(suite.name for night in nights for suite in night.suites))[:TONES]
    failures = {
        word: [sum(one.state == state for one in night.findings) for night in nights]
        for state, word in (("new", "new"), ("back", "back"), ("known", "known"))
    }
    first = [
        min(
            (suite.first_failure_s for suite in night.suites if suite.first_failure_s is not None),
            default=0.0,
        )
        for night in nights
    ]
    speed = [sum(suite.ops for suite in night.suites) / max(night.seconds, 1e-9) for night in nights]
    minutes = {
        name: [sum(suite.seconds for suite in night.suites if suite.name == name) / 60 for night in nights]
        for name in suites
    }
    days = [night.day for night in nights]
    return [
        _chart("Failures", days, failures),
        _chart("Operations per second", days, {"operations": speed}),
        _chart("Seconds to the first failure (no bar means no failure)", days, {"seconds": first}),
        _chart("Minutes of runs, by suite", days, minutes),
    ]


def _chart(title: str, days: Sequence[str], series: Mapping[str, Sequence[float]]) -> Chart:
    sums = [sum(values[place] for values in series.values()) for place in range(len(days))]
    top = _round_up(max(sums, default=0.0))
    width = (WIDTH - LEFT - RIGHT) / max(1, len(days))
    floor = HEIGHT - BOTTOM
    scale = (floor - TOP) / top
    parts = []
    for mark in (0.0, top / 2, top):
        y = floor - mark * scale
        parts.append(
            f'<line class="grid" x1="{LEFT:.0f}" x2="{WIDTH - RIGHT:.0f}" y1="{y:.1f}" y2="{y:.1f}"/>'
        )
        parts.append(f'<text x="{LEFT - 6:.0f}" y="{y + 4:.1f}" text-anchor="end">{mark:g}</text>')
    bar = min(BAR_MAX, width * 0.8)
    for place, day in enumerate(days):
        x, y = LEFT + width * (place + 0.5), floor
        for tone, (name, values) in enumerate(series.items()):
            height = values[place] * scale
            if height > 0:
                y -= height
                told = escape(f"{day}: {values[place]:.4g} {name}")
                parts.append(
                    f'<rect class="tone{tone}" x="{x - bar / 2:.1f}" y="{y:.1f}" width="{bar:.1f}" '
                    f'height="{height:.1f}"><title>{told}</title></rect>'
                )
        if place % max(1, -(-len(days) // LABELS)) == 0:
            parts.append(
                f'<text x="{x:.1f}" y="{HEIGHT - 8:.0f}" text-anchor="middle">{escape(day[5:])}</text>'
            )
    label = quoteattr(
        f"{title}: {', '.join(f'{day} {total:.4g}' for day, total in zip(days, sums, strict=True))}"
    )
    svg = f'<svg role="img" aria-label={label} viewBox="0 0 {WIDTH:.0f} {HEIGHT:.0f}">{"".join(parts)}</svg>'
    return Chart(title, svg, list(series) if len(series) > 1 else [])


def _round_up(value: float) -> float:
    """The next of 1, 2, 5, 10, 20 ... that is no less; even steps down to the middle.

    >>> _round_up(0), _round_up(3), _round_up(730)
    (2, 4, 1000)
    """
    step = 1
    while True:
        for factor in (2, 4, 10):
            if value <= factor * step:
                return factor * step
        step *= 10
