"""What the script of a page draws, as columns of numbers and lists of texts."""

from __future__ import annotations

import heapq
import re
from collections.abc import Container, Sequence
from typing import Any

from splitbrain.harness.page.operations import CALL, COLUMNS, FROM, PROCESS, TOOK
from splitbrain.harness.page.source import EVENT_US, Source

#: With more processes than this, one takes over the lane of another that has ended.
OWN_LANES_MAX = 24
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
    return {
        "end": run.end_us,
        "clients": run.clients,
        "packed": None if run.clients else _packed_lanes(rows, marked),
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
        "wrong": run.wrong_us,
        "messages": [one for one in run.messages if one[2] in lanes and one[3] in lanes],
    }


def _packed_lanes(rows: Sequence[tuple[int, ...]], marked: Container[int]) -> list[tuple[int, int]] | None:
    """Return a lane for each process, or None if each can have its own.

    `rows` are in the order of their calls. The lanes that hold `marked` operations come first.
    """
    lifetimes: dict[int, tuple[int, int]] = {}
    for row in rows:
        start, stop = lifetimes.get(row[PROCESS], (row[CALL], 0))
        lifetimes[row[PROCESS]] = start, max(stop, row[CALL] + max(0, row[TOOK]))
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
