"""Builds the JSON data from which `static/page.js` draws the page's interactive time axis.

A lane is one horizontal row of that view. Times are in microseconds.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Container, Sequence
from typing import Any

from splitbrain.harness.report.page.operations import (
    COLUMNS,
    INVOKE_INDEX,
    LATENCY_US,
    OUTCOME,
    PROCESS,
    START_US,
    UNKNOWN,
)
from splitbrain.harness.report.page.source import EVENT_US, Source

#: With more processes than this, lanes are reused: a new process takes the lane of one that has ended.
OWN_LANES_MAX = 24
#: If more lanes are needed, indeterminate operations are drawn only where they begin, and then lanes overlap.
LANES_MAX = 100
_CLIENT = re.compile(r"c\d+")


def payload(run: Source) -> dict[str, Any]:
    """Return the data for the script; the comment at the top of `static/page.js` describes its fields."""
    rows = sorted(run.operations.rows)
    marked = run.marked()
    # Transpose the table into one list for each column.
    columns = dict(zip(COLUMNS, map(list, zip(*rows, strict=True)), strict=True))

    # Maelstrom's services get lanes below the nodes. Clients have separate lanes, for their operations.
    participants: set[str] = set()
    for message in run.messages:
        participants.update((message.src, message.dst))
    services = [name for name in participants.difference(run.nodes) if not _CLIENT.fullmatch(name)]
    node_lanes = [*run.nodes, *sorted(services)]
    messages = [
        message for message in run.messages if message.src in node_lanes and message.dst in node_lanes
    ]

    # If the number of clients is unknown, processes may have to share lanes: `packed` pairs each with its lane.
    packed = None
    if not run.clients:
        packed = _packed_lanes(rows, marked, is_clipped=False)
    # If even that takes too many lanes, indeterminate operations are clipped to their start.
    is_clipped = packed is not None and max(lane for _, lane in packed) >= LANES_MAX
    if is_clipped:
        clipped_lanes = _packed_lanes(rows, marked, is_clipped=True) or []
        packed = [(process, lane % LANES_MAX) for process, lane in clipped_lanes]

    faults = []
    for band in run.bands:
        faults.append([band.kind, int(band.start_s * 1e6), int(band.stop_s * 1e6), band.text, band.shade])
    versions = []
    if run.outcome:
        for change in run.outcome.facts.node_versions:
            versions.append([change.node, int(change.at_s * 1e6), change.version])
    cause_us = None
    if run.failure is not None and run.failure.cause_ns is not None:
        cause_us = run.failure.cause_ns // 1000
    is_shrunk = run.excerpt is not None and run.excerpt.scope.is_shrunk
    if run.excerpt is not None and run.excerpt.scope.others:
        cause_us = run.excerpt.scope.start_ns // 1000
    inevitable_us = None
    if run.inevitability is not None:
        inevitable_us = [round(at_s * 1e6) for at_s in run.inevitability.interval_s]

    return {
        "end": run.end_us,
        "clients": run.clients,
        "packed": packed,
        "clipped": is_clipped,
        "event": 0 if run.is_timed else EVENT_US,
        "nodes": node_lanes,
        "names": run.names.by_node,
        "shrunk": is_shrunk,
        "words": list(run.operations.strings),
        "keys": list(run.operations.keys),
        "ops": columns,
        "marked": sorted(marked),
        "faults": faults,
        "reigns": run.reigns,
        "downtimes": run.downtimes,
        "versions": versions,
        "wrong": run.failure_us,
        "cause": cause_us,
        "inevitable": inevitable_us,
        "messages": messages,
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
        start, stop = lifetimes.get(row[PROCESS], (row[START_US], 0))
        took_us = 0 if is_clipped and row[OUTCOME] == UNKNOWN else max(0, row[LATENCY_US])
        lifetimes[row[PROCESS]] = start, max(stop, row[START_US] + took_us)
    if len(lifetimes) <= OWN_LANES_MAX:
        return None
    busy: list[tuple[int, int]] = []  # a heap of (the time until which a lane is in use, the lane)
    free: list[int] = []  # a heap of lanes
    lanes: dict[int, int] = {}
    for process, (start, stop) in lifetimes.items():
        while busy and busy[0][0] < start:
            heapq.heappush(free, heapq.heappop(busy)[1])
        lane = heapq.heappop(free) if free else len(busy)
        heapq.heappush(busy, (stop, lane))
        lanes[process] = lane
    # Renumber the lanes, so that those with marked operations are at the top.
    marked_lanes = (lanes[row[PROCESS]] for row in rows if row[INVOKE_INDEX] in marked)
    rank = {lane: number for number, lane in enumerate(dict.fromkeys((*marked_lanes, *lanes.values())))}
    return [(process, rank[lane]) for process, lane in lanes.items()]
