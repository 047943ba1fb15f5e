"""SVG charts of a run's latency, throughput and responses over time.

The data comes as `Slots`: equal intervals of time, each with counts by outcome and a histogram of latencies.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence

from splitbrain.harness.report.axes import (
    FAIL_COLOUR,
    INFO_COLOUR,
    OK_COLOUR,
    Band,
    LatencyAxis,
    TimeAxis,
    label,
    round_step,
)
from splitbrain.harness.report.page.operations import FAILED, OK, REFUSED, UNKNOWN, Slots, ms_of

WIDTH, LEFT, RIGHT, TOP = 1000.0, 62.0, 8.0, 16.0  # in pixels: the image, and its margins
HEIGHT, GAP = 96.0, 42.0  # of one chart, and between two
COLOURS = {OK: OK_COLOUR, REFUSED: "#7a9cc0", FAILED: FAIL_COLOUR, UNKNOWN: INFO_COLOUR}
QUANTILES = ((0.5, OK_COLOUR, "median"), (0.99, "#7b3fa0", "99th percentile"))


def draw(slots: Slots, bands: Sequence[Band], end_s: float) -> str:
    """Return one SVG image with the three charts on a common time axis; faults are shaded."""
    return "".join(_Charts(slots, bands, max(end_s, 0.001)).parts())


class _Charts:
    def __init__(self, slots: Slots, bands: Sequence[Band], end_s: float) -> None:
        self.slots, self.bands, self.time = slots, bands, TimeAxis(LEFT, WIDTH - RIGHT, end_s)
        self.width_s = slots.width_us / 1e6

    def parts(self) -> Iterator[str]:
        height = TOP + 3 * (HEIGHT + GAP)
        yield (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH:.0f} {height:.0f}" font-family="sans-serif" '
            'font-size="11" role="img" aria-label="Latency, throughput and responses over time">'
        )
        yield from self._latency(TOP)
        yield from self._rate(TOP + HEIGHT + GAP)
        yield from self._responses(TOP + 2 * (HEIGHT + GAP))
        yield "</svg>"

    def _frame(self, top: float, title: str, ticks: Sequence[str]) -> Iterator[str]:
        """Draw the faults, the title and the axes; `ticks` are evenly spaced labels from the bottom up."""
        yield from (self.time.band(band, top, HEIGHT) for band in self.bands)
        yield label(LEFT, top - 6, title, weight="bold")
        bottom = top + HEIGHT
        for number, tick in enumerate(ticks):
            y = bottom - HEIGHT * number / (len(ticks) - 1)
            yield f'<path d="M{LEFT - 3:.0f},{y:.1f}H{WIDTH - RIGHT:.0f}" stroke="#888888" stroke-opacity="0.3"/>'
            yield label(LEFT - 6, y + 4, tick, anchor="end")
        yield f'<path d="M{LEFT:.0f},{top:.0f}V{bottom:.0f}H{WIDTH - RIGHT:.0f}" stroke="#888888" fill="none"/>'
        yield from (label(x, bottom + 13, tick, anchor="middle") for x, tick in self.time.ticks())

    def _line(self, top: float, colour: str, share: Callable[[int], float | None], title: str) -> str:
        """Draw a curve. `share` gives the height for a slot, from 0 to 1, or None to leave a gap."""
        steps, command = [], "M"
        for slot in range(len(self.slots.outcome_counts)):
            y = share(slot)
            if y is None:
                command = "M"
                continue
            point = f"{command}{self.time.x((slot + 0.5) * self.width_s):.1f},{top + HEIGHT * (1 - y):.1f}"
            # In an SVG path, M starts a new segment and L continues one. "h0" makes an isolated point visible.
            steps.append(point + ("h0" if command == "M" else ""))
            command = "L"
        return (
            f'<path d="{"".join(steps)}" stroke="{colour}" stroke-width="1.6" fill="none" stroke-linecap="round">'
            f"<title>{title}</title></path>"
            if steps
            else ""
        )

    def _latency(self, top: float) -> Iterator[str]:
        curves_ms = {
            q: [_quantile(histogram, q) for histogram in self.slots.histograms] for q, _, _ in QUANTILES
        }
        all_ms = [ms for line in curves_ms.values() for ms in line if ms is not None]
        axis = LatencyAxis.covering(all_ms)
        ticks = [*axis.ticks().values()]
        yield from self._frame(top, "Latency (log scale): median in blue, 99th percentile in violet", ticks)
        for q, colour, title in QUANTILES:
            line = curves_ms[q]

            def share(slot: int, line: Sequence[float | None] = line) -> float | None:
                ms = line[slot]
                return None if ms is None else axis.share(ms)

            yield self._line(top, colour, share, title)

    def _rate(self, top: float) -> Iterator[str]:
        peak_count = max((sum(counts) for counts in self.slots.outcome_counts), default=0) or 1
        half_hz = round_step(peak_count / self.width_s / 2)  # the rate at the middle tick
        axis_count = 2 * half_hz * self.width_s  # the operations in a slot whose bar has the full height
        yield from self._frame(
            top, "Completed operations per second", ("0", f"{half_hz:g}", f"{2 * half_hz:g}")
        )
        bottom = top + HEIGHT
        width = max(0.6, self.time.x(self.width_s) - LEFT - 0.3)
        for slot, counts in enumerate(self.slots.outcome_counts):
            y = bottom
            for outcome in (OK, REFUSED, UNKNOWN, FAILED):
                if counts[outcome]:
                    height = HEIGHT * counts[outcome] / axis_count
                    y -= height
                    yield (
                        f'<rect x="{self.time.x(slot * self.width_s):.1f}" y="{y:.1f}" width="{width:.1f}" '
                        f'height="{height:.1f}" fill="{COLOURS[outcome]}"/>'
                    )

    def _responses(self, top: float) -> Iterator[str]:
        yield from self._frame(
            top, "Responses: the share of operations that were answered", ("0%", "50%", "100%")
        )

        def share(slot: int) -> float | None:
            counts = self.slots.outcome_counts[slot]
            total = sum(counts)
            return (counts[OK] + counts[REFUSED]) / total if total else None

        yield self._line(top, "#2e7d32", share, "responses")


def _quantile(counts: Sequence[int], q: float) -> float | None:
    """Return the quantile `q` of a latency histogram in milliseconds; None if the histogram is empty."""
    remaining = math.ceil(sum(counts) * q)
    for bucket, count in enumerate(counts):
        remaining -= count
        if count and remaining <= 0:
            return ms_of(bucket)
    return None
