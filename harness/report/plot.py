"""Draws a run as one SVG image: the latency of each operation, completions per second, and the active faults.

The image is deterministic, and needs no script, font or other file. Each fault is shaded in the colour of its kind.
Each kind also has a row of its own above the charts, so that overlapping faults can be told apart.

Above `POINTS_MAX` operations only every n-th is drawn, and the image says so; the counts still include all. An
indeterminate operation is drawn with the latency at which its client gave up, or at the top if it never completed.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.errors import SetupError
from splitbrain.harness.report.axes import (
    FAIL_COLOUR,
    INFO_COLOUR,
    OK_COLOUR,
    Band,
    LatencyAxis,
    TimeAxis,
    bands_of,
    label,
)
from splitbrain.harness.run.checks.spans import Span
from splitbrain.harness.store import files, links
from splitbrain.harness.store.results import Results, StoredFault
from splitbrain.nemesis.excuses import NEVER_NS

POINTS_MAX = 20_000
#: The colour and the legend of each outcome.
OUTCOMES: Mapping[str, tuple[str, str]] = {
    "ok": (OK_COLOUR, "ok"),
    "info": (INFO_COLOUR, "info"),
    "fail": (FAIL_COLOUR, "fail"),
}
WIDTH, LEFT, RIGHT = 1180.0, 170.0, 20.0  # in pixels: the image, and its margins
#: The heights of a fault's row, of the title, and of the space between the charts.
ROW, TITLE, GAP = 15.0, 34.0, 34.0
LATENCY_HEIGHT, RATE_HEIGHT = 260.0, 120.0
MS_FLOOR = 0.1  # the latency axis starts no lower
NS_PER_S, NS_PER_MS = 1e9, 1e6


def draw(title: str, spans: Sequence[Span], events: Sequence[StoredFault]) -> str:
    """Return the SVG image of these operations (`spans`) and faults (`events`)."""
    ends = [span.completed_ns for span in spans if span.completed_ns < NEVER_NS]
    last_ns = max([*ends, *(span.invoked_ns for span in spans)], default=0)
    fault_times_s = [at_s for event in events for at_s in (event.start_s, event.stop_s) if at_s is not None]
    end_s = max([last_ns / NS_PER_S, *fault_times_s, 0.001])
    return "\n".join(_Picture(title, spans, bands_of(events, end_s), end_s).parts()) + "\n"


class _Picture:
    def __init__(self, title: str, spans: Sequence[Span], bands: Sequence[Band], end_s: float) -> None:
        self.title = title
        self.spans = spans
        self.bands = bands
        self.end_s = end_s
        self.kinds = list(dict.fromkeys(band.kind for band in bands))
        self.rows_top = TITLE + 8
        self.latency_top = self.rows_top + ROW * len(self.kinds) + 14
        self.latency_bottom = self.latency_top + LATENCY_HEIGHT
        self.rate_top = self.latency_bottom + GAP
        self.rate_bottom = self.rate_top + RATE_HEIGHT
        latency_ms = [
            (span.completed_ns - span.invoked_ns) / NS_PER_MS
            for span in spans
            if span.completed_ns < NEVER_NS
        ]
        self.time = TimeAxis(LEFT, WIDTH - RIGHT, end_s)
        self.latency = LatencyAxis.covering([max(MS_FLOOR, ms) for ms in latency_ms])

    def y_of_ms(self, latency_ms: float) -> float:
        return self.latency_bottom - LATENCY_HEIGHT * self.latency.share(latency_ms)

    def parts(self) -> Iterator[str]:
        height = self.rate_bottom + 44
        yield (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH:.0f} {height:.0f}" width="{WIDTH:.0f}" '
            f'height="{height:.0f}" font-family="sans-serif" font-size="11" role="img">'
        )
        yield f'<rect width="{WIDTH:.0f}" height="{height:.0f}" fill="#ffffff"/>'
        yield label(12, 20, self.title, weight="bold")
        yield from self._shading()
        yield from self._axes()
        yield from self._points()
        yield from self._rates()
        yield from self._legend()
        yield "</svg>"

    def _shading(self) -> Iterator[str]:
        for row, kind in enumerate(self.kinds):
            yield label(LEFT - 8, self.rows_top + ROW * row + 11, kind, anchor="end")
        for band in self.bands:
            yield self.time.band(band, self.latency_top, LATENCY_HEIGHT)
            yield self.time.band(band, self.rate_top, RATE_HEIGHT)
            top = self.rows_top + ROW * self.kinds.index(band.kind)
            yield self.time.band(
                band, top + 1, ROW - 3, title=f"{band.text}, {band.start_s:g} to {band.stop_s:g} s"
            )

    def _axes(self) -> Iterator[str]:
        for ms, tick in self.latency.ticks().items():
            y = self.y_of_ms(ms)
            yield _line(LEFT, y, WIDTH - RIGHT, y)
            yield label(LEFT - 8, y + 4, tick, anchor="end")
        for x, tick in self.time.ticks():
            yield _line(x, self.latency_top, x, self.latency_bottom)
            yield _line(x, self.rate_top, x, self.rate_bottom)
            yield label(x, self.rate_bottom + 14, tick, anchor="middle")
        yield label(12, self.latency_top + 12, "latency")
        yield label(12, self.rate_top + 12, "completions per second")

    def _points(self) -> Iterator[str]:
        stride = -(-len(self.spans) // POINTS_MAX) or 1  # the quotient rounded up, and at least 1
        for outcome, (colour, _) in OUTCOMES.items():
            dots = [  # a line of length 0 (`h0`) with round caps is a dot
                f"M{self.time.x(span.invoked_ns / NS_PER_S):.1f},{self._y_of(span):.1f}h0"
                for span in self.spans[::stride]
                if span.outcome == outcome
            ]
            if dots:
                yield (
                    f'<path class="{outcome}" d="{"".join(dots)}" stroke="{colour}" stroke-width="2.6" '
                    'stroke-linecap="round" stroke-opacity="0.75" fill="none"/>'
                )
        if stride > 1:
            yield label(WIDTH - RIGHT, 20, f"one operation in {stride} is drawn", anchor="end")

    def _y_of(self, span: Span) -> float:
        if span.completed_ns >= NEVER_NS:
            return self.latency_top
        return self.y_of_ms((span.completed_ns - span.invoked_ns) / NS_PER_MS)

    def _rates(self) -> Iterator[str]:
        seconds = max(1, math.ceil(self.end_s))
        counts = {outcome: [0] * seconds for outcome in OUTCOMES}
        for span in self.spans:
            if span.completed_ns < NEVER_NS:
                counts[span.outcome][min(seconds - 1, int(span.completed_ns / NS_PER_S))] += 1
        peak = max(1, *(max(per_second) for per_second in counts.values()))
        yield label(LEFT - 8, self.rate_top + 4, f"{peak}", anchor="end")
        yield label(LEFT - 8, self.rate_bottom + 4, "0", anchor="end")
        for outcome, per_second in counts.items():
            points = " ".join(
                f"{self.time.x(min(self.end_s, second + 0.5)):.1f},{self.rate_bottom - RATE_HEIGHT * count / peak:.1f}"
                for second, count in enumerate(per_second)
            )
            colour = OUTCOMES[outcome][0]
            yield f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="1.6"/>'

    def _legend(self) -> Iterator[str]:
        x, y = LEFT, self.rate_bottom + 34
        for outcome, (colour, name) in OUTCOMES.items():
            count = sum(span.outcome == outcome for span in self.spans)
            yield f'<circle cx="{x + 4:.0f}" cy="{y - 4:.0f}" r="4" fill="{colour}"/>'
            yield label(x + 14, y, f"{name}: {count}")
            x += 130


def _line(x1: float, y1: float, x2: float, y2: float) -> str:
    return (
        f'<line x1="{x1:.1f}" y1="{y1:.1f}" x2="{x2:.1f}" y2="{y2:.1f}" stroke="#cccccc" stroke-width="0.6"/>'
    )


def save(spans: Sequence[Span], result: Results, file: Path) -> None:
    """Draw the run with these operations and this result.

    Raises:
        SetupError: the file cannot be written.
    """
    bug = f", bug {result.bug}" if result.bug else ""
    title = (
        f"{result.system} on {result.cluster}, workload {result.workload}, seed {result.seed}{bug}: "
        f"{result.verdict}, {counted(result.ops, 'operation')}, {counted(result.faults, 'fault')}"
    )
    picture = draw(title, spans, result.fault_events)
    try:
        # Do not write through a link in a run directory. Any other name is the user's choice, such as /dev/stdout.
        if file.name == files.PLOT:
            links.detach(file)
        file.write_text(picture, encoding="utf-8")
    except OSError as error:
        raise SetupError(f"plot {file}: cannot be written ({error.strerror}); choose another place") from None
