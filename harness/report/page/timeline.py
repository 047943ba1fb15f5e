"""What the script of a page draws, as columns of numbers and lists of texts."""

from __future__ import annotations

import heapq
import re
from collections.abc import Container, Sequence
from typing import Any

from splitbrain.harness.report.page.operations import CALL, COLUMNS, FROM, OUTCOME, PROCESS, TOOK, UNKNOWN
from splitbrain.harness.report.page.source import EVENT_US, Source

#: With more processes than this, one takes over the lane of another that has ended.
OWN_LANES_MAX = 24
#: If more lanes are needed, indeterminate operations are drawn only where they begin, and then lanes overlap.
LANES_MAX = 100
_CLIENT = re.compile(r"c\d+")


def payload(run: Source) -> dict[str, Any]:
    """See `static/page.js`."""
    rows, marked = sorted(run.operations.rows), run.marked()
    columns = dict(zip(COLUMNS, map(list, zip(*rows, strict=True)), strict=True))
    # Services have a lane below the nodes; clients have their own.
    there = {name for message in run.messages for name in message[2:4]}
    lanes = [
        *run.nodes,
        *sorted(name for name in there.difference(run.nodes) if not _CLIENT.fullmatch(name)),
    ]
    packed = None if run.clients else _packed_lanes(rows, marked, is_clipped=False)
    is_clipped = packed is not None and max(lane for _, lane in packed) >= LANES_MAX
    if is_clipped:
        packed = [
            (process, lane % LANES_MAX)
            for process, lane in _packed_lanes(rows, marked, is_clipped=True) or ()
        ]
    return {
        "end": run.end_us,
        "clients": run.clients,
        "packed": packed,
        "clipped": is_clipped,
        "event": 0 if run.is_timed else EVENT_US,
        "nodes": lanes,
        "words": list(run.operations.words),
        "keys": list(run.operations.keys),
        "ops": columns,
        "marked": sorted(marked),
        "faults": [
            [band.kind, int(band.start_s * 1e6), int(band.stop_s * 1e6), band.text, band.shade]
            for band in run.bands
        ],
        "reigns": run.reigns,
        "downtimes": run.downtimes,
        "versions": [
            [change["node"], int(change["at_s"] * 1e6), change["version"]]
            for change in (run.outcome.facts if run.outcome else {}).get("node_versions", ())
        ],
        "wrong": run.wrong_us,
        "cause": run.failure and run.failure.cause_ns and run.failure.cause_ns // 1000,
        "inevitable": run.inevitability and [round(at_s * 1e6) for at_s in run.inevitability.interval_s],
        "messages": [one for one in run.messages if one[2] in lanes and one[3] in lanes],
    }


def _packed_lanes(
    rows: Sequence[tuple[int, ...]], marked: Container[int], *, is_clipped: bool
) -> list[tuple[int, int]] | None:
    """Return a lane for each process, or None if each can have its own.

    `rows` are in the order of their calls. The lanes that hold `marked` operations come first. With
    `is_clipped`, an indeterminate operation takes no time.
    """
    lifetimes: dict[int, tuple[int, int]] = {}
    for row in rows:
        start, stop = lifetimes.get(row[PROCESS], (row[CALL], 0))
        took_us = 0 if is_clipped and row[OUTCOME] == UNKNOWN else max(0, row[TOOK])
        lifetimes[row[PROCESS]] = start, max(stop, row[CALL] + took_us)
    if len(lifetimes) <= OWN_LANES_MAX:
        return None
    busy: list[tuple[int, int]] = []
    free: list[int] = []
    lanes: dict[int, int] = {}
    for process, (start, stop) in lifetimes.items():
        while busy and busy[0][0] < start:
            heapq.heappush(free, heapq.heappop(busy)[1])
        lane = heapq.heappop(free) if free else len(busy)
        heapq.heappush(busy, (stop, lane))
        lanes[process] = lane
    first = (lanes[row[PROCESS]] for row in rows if row[FROM] in marked)
    rank = {lane: number for number, lane in enumerate(dict.fromkeys((*first, *lanes.values())))}
    return [(process, rank[lane]) for process, lane in lanes.items()]
