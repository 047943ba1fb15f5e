"""The log lines of real nodes on the clock of their run.

Servers write times in many formats, and faults shift their clocks. So a line has the time at which the harness saw it:
on a virtual cluster the moment at which it was written, and elsewhere the next poll.
The times are stored by line number, which survives the masking of secrets. Lines from the startup have time 0.
"""

from __future__ import annotations

import contextlib
import heapq
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from splitbrain.checkers.formats.unpack import open_lines
from splitbrain.harness.store import files
from splitbrain.harness.store.log_limit import GAP

#: For each node, ascending pairs of a number of lines and the millisecond at which its log had that many.
LogTimes = dict[str, list[tuple[int, float]]]

TIMES_BYTES_MAX = 64 << 20  # of `log-times.json`
LINE_BYTES_MAX = 64 << 10  # read at a time
LINE_CHARS = 400  # kept of each line
AFTER_WEIGHT = 3  # causes precede an event, so a later line counts as this many times more distant
_COLOURS = re.compile(r"\x1b\[[0-9;]*m")


class LogLine(NamedTuple):
    """A line of `nodes/NODE.log`. The `number` counts from 1; it is 0 for a remark of the harness."""

    at_s: float
    node: str
    number: int
    text: str


def read(run_dir: Path) -> Iterator[LogLine]:
    """Yield the lines of one node after the other; none if the run has stored no times."""
    times: LogTimes = {}
    with (
        contextlib.suppress(OSError, ValueError, msgspec.DecodeError),
        open_lines(run_dir / files.LOG_TIMES) as file,
    ):
        times = msgspec.json.decode(file.read(TIMES_BYTES_MAX), type=LogTimes)
    for node, steps in times.items():
        log = run_dir / "nodes" / f"{Path(node).name}.log"
        if steps and not log.is_symlink():
            with contextlib.suppress(OSError, ValueError):
                yield from _lines(log, node, steps)


def _lines(log: Path, node: str, steps: Sequence[tuple[int, float]]) -> Iterator[LogLine]:
    """Yield the lines of one log. Each has the time of the first entry of `steps` (see `LogTimes`) that includes it."""
    number, step = 1, 0
    with open_lines(log) as file:
        while raw := file.readline(LINE_BYTES_MAX):
            while step + 1 < len(steps) and steps[step][0] < number:
                step += 1
            if text := _COLOURS.sub("", raw.decode(errors="replace")).rstrip():
                yield LogLine(steps[step][1] / 1000, node, number, text[:LINE_CHARS])
            # A log that was shortened has markers that give the original number of the next line.
            # Otherwise the number grows only at a newline, since a very long line is read in pieces.
            number = int(gap[1]) if (gap := GAP.fullmatch(raw)) else number + raw.endswith(b"\n")


def nearest(lines: Iterable[LogLine], moments_s: Sequence[float], count: int) -> list[LogLine]:
    """Return the lines that are closest to any of these moments, in order of time."""

    def distance(line: LogLine) -> tuple[float, int]:
        # Among lines with the same time, prefer the last before a moment, and the first after it.
        return min(
            (at_s - line.at_s, -line.number)
            if line.at_s < at_s
            else (AFTER_WEIGHT * (line.at_s - at_s), line.number)
            for at_s in moments_s
        )

    return sorted(heapq.nsmallest(count, lines, key=distance))
