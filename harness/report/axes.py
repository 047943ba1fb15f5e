"""Shared parts of plot.svg and the HTML charts: axes, labels, colours, and the bands that show faults."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.checkers.verdict.text import xml_text
from splitbrain.harness.store.results import StoredFault
from splitbrain.nemesis.plan.kinds import KINDS

OK_COLOUR, INFO_COLOUR, FAIL_COLOUR = "#2c6fbb", "#e08a00", "#c2185b"
TIME_TICKS = 10
SHADE_OF_OTHERS = "#dddddd"  # user-defined kinds of fault


class Band(NamedTuple):
    """The interval in which a fault was active, drawn as a shaded band."""

    kind: str
    start_s: float
    stop_s: float
    text: str

    @property
    def shade(self) -> str:
        """The colour of its kind."""
        name = self.kind.partition(":")[0]
        return KINDS[name].shade if name in KINDS else SHADE_OF_OTHERS


def bands_of(faults: Iterable[StoredFault], end_s: float) -> list[Band]:
    """Return a band for each injected fault; one that was never healed lasts to the end."""
    return [
        Band(
            fault.kind,
            fault.start_s,
            end_s if fault.stop_s is None else fault.stop_s,
            f"{fault.text} ({fault.proof})",
        )
        for fault in faults
        if fault.start_s is not None and not fault.is_armed
    ]


class TimeAxis(NamedTuple):
    """A horizontal axis from 0 to `end_s`, between two x coordinates."""

    left: float
    right: float
    end_s: float

    def x(self, at_s: float) -> float:
        """Return the coordinate of a time."""
        return self.left + (self.right - self.left) * min(1.0, at_s / self.end_s)

    def ticks(self) -> list[tuple[float, str]]:
        """Return the coordinate and the label of each tick."""
        step_s = round_step(self.end_s / TIME_TICKS)
        return [(self.x(n * step_s), f"{n * step_s:g} s") for n in range(int(self.end_s / step_s) + 1)]

    def band(self, band: Band, top: float, height: float, *, title: str = "") -> str:
        """Draw a fault: as a translucent background, or with a `title` as an outlined bar."""
        left = self.x(band.start_s)
        width = max(1.0, self.x(band.stop_s) - left)
        rect = f'<rect x="{left:.1f}" y="{top:.0f}" width="{width:.1f}" height="{height:.0f}" fill="{band.shade}"'
        if title:
            return f'{rect} stroke="#666666" stroke-width="0.5"><title>{xml_text(title)}</title></rect>'
        return f'{rect} fill-opacity="0.3"/>'


class LatencyAxis(NamedTuple):
    """A logarithmic axis from `10**low` to `10**high` milliseconds."""

    low: int
    high: int

    @classmethod
    def covering(cls, latencies_ms: Sequence[float]) -> LatencyAxis:
        """Return the axis for these positive latencies; it spans at least two decades."""
        low = math.floor(math.log10(min(latencies_ms, default=1)))
        return cls(low, max(low + 2, math.ceil(math.log10(max(latencies_ms, default=1)))))

    def share(self, ms: float) -> float:
        """Return the position of a latency, from 0 at the bottom to 1 at the top."""
        return (math.log10(max(ms, 10.0**self.low)) - self.low) / (self.high - self.low)

    def ticks(self) -> dict[float, str]:
        """Return the label of each power of ten, from the bottom up."""
        powers = (10.0**power for power in range(self.low, self.high + 1))
        return {ms: f"{ms / 1000:g} s" if ms >= 1000 else f"{ms:g} ms" for ms in powers}


def round_step(step: float) -> float:
    """Round up to 1, 2 or 5 times a power of ten.

    >>> round_step(6.3), round_step(0.3), round_step(12)
    (10.0, 0.5, 20.0)
    """
    unit = 10.0 ** math.floor(math.log10(step))
    return next(unit * factor for factor in (1, 2, 5, 10) if unit * factor >= step)


def label(x: float, y: float, text: str, *, weight: str = "normal", anchor: str = "start") -> str:
    """Draw a line of text."""
    return (
        f'<text x="{x:.0f}" y="{y:.0f}" font-weight="{weight}" text-anchor="{anchor}" fill="#222222">'
        f"{xml_text(text)}</text>"
    )
