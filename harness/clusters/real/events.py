"""Collects the events of real nodes from their logs, from polls and from the supervisor.

Listeners get them during the run, for reactive faults. After the run, `EventStream.recorded` has all of them on the
run's clock. A node stamps what it logs with its monotonic clock, which no fault moves; that of another machine is known
to half a round trip.
"""

from __future__ import annotations

import asyncio
import bisect
import contextlib
import itertools
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.node_events import NodeEvents
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.clusters.real.run_loop import RunLoop
from splitbrain.harness.record.node_events import ENDS_LEADERSHIP, EVENTS_MAX, NodeEvent, merge
from splitbrain.harness.record.node_logs import LogTimes
from splitbrain.harness.systems.base import (
    Service,
)
from splitbrain.nemesis.target import (
    Listener,
)

INTERVAL_S = 0.01
ROLE_CHANGES_MAX = 1_000
READ_BYTES_MAX = 1 << 20


class EventStream:
    """The events of one run.

    Attributes:
        role_changes: the latest events that begin, confirm or end a leadership, with the time when they were seen.
    """

    def __init__(self, service: Service, nodes: Mapping[str, RealNode], loop: RunLoop) -> None:
        self.listeners: list[Listener] = []
        self.role_changes: deque[NodeEvent] = deque(maxlen=ROLE_CHANGES_MAX)
        self._service, self._nodes, self._loop = service, nodes, loop
        self._translators = {name: NodeEvents(name, loop.now_ns) for name in nodes}
        self._observed: list[NodeEvent] = []  # on our monotonic clock
        # For each log: its size in bytes, the time of the run, and its number of lines.
        self._growth: dict[str, list[tuple[int, int, int]]] = {name: [(0, 0, 0)] for name in nodes}

    def record(self, node: str, event: str, **fields: Any) -> None:
        """Store an event that the harness has observed."""
        self._note_role(node, event, fields)
        if len(self._observed) < EVENTS_MAX:
            self._observed.append(NodeEvent(self._loop.monotonic_ns() / 1e9, node, event, fields))

    def _note_role(self, node: str, event: str, fields: Mapping[str, Any]) -> None:
        if event in ENDS_LEADERSHIP or event == "still-leader":
            self.role_changes.append(NodeEvent(self._loop.now_ns() / 1e9, node, event, fields))

    def publish(self, node: str, event: str, fields: Mapping[str, Any]) -> None:
        """Pass an event to the listeners."""
        for translated in self._translators[node].translate(event, fields):
            for listener in self.listeners:
                listener(translated)

    def starting(self, node: str) -> None:
        """Note that the rest of a node's log is from a new process."""
        self._translators[node].ended()
        if not self._service.logs_events:
            self.record(node, "started")

    async def follow_logs(self, on_configured: Callable[[str], Awaitable[None]]) -> None:
        """Publish what the nodes log, until cancelled; `on_configured` is the first to see a membership change."""
        offsets = dict.fromkeys(self._nodes, 0)
        unfinished = dict.fromkeys(self._nodes, b"")
        while True:
            for name, node in self._nodes.items():
                self.note_output(name)
                if not self._service.logs_events:
                    continue
                data = _read_from(node.log, offsets[name])
                offsets[name] += len(data)
                *lines, unfinished[name] = (unfinished[name] + data).split(b"\n")
                for _, event, fields in filter(
                    None, (self._service.event(line.decode(errors="replace")) for line in lines)
                ):
                    if event == "configured":
                        await on_configured(name)
                    self._note_role(name, event, fields)
                    self.publish(name, event, fields)
            await asyncio.sleep(INTERVAL_S)

    def note_output(self, node: str) -> None:
        """Give the present time to what a node has logged since the last call."""
        growth = self._growth[node]
        size, _, line_count = growth[-1]
        if len(growth) < EVENTS_MAX and (data := _read_from(self._nodes[node].log, size)):
            growth.append((size + len(data), self._loop.now_ns(), line_count + data.count(b"\n")))

    def time_of(self, node: str, offset: int) -> float:
        """Return the second of the run in which this part of a node's log appeared."""
        growth = self._growth[node]
        index = bisect.bisect_right(growth, offset, key=lambda step: step[0])
        return (growth[index][1] if index < len(growth) else self._loop.now_ns()) / 1e9

    def log_times(self) -> LogTimes:
        """Return when the lines of each log appeared; those that were not seen yet get the current time."""
        now_ms = self._loop.now_ns() // 1000 / 1000
        return {
            name: [
                *((lines, at_ns // 1000 / 1000) for _, at_ns, lines in growth),
                (growth[-1][2] + 1, now_ms),
            ]
            for name, growth in self._growth.items()
        }

    def recorded(self) -> list[NodeEvent]:
        """Return all events, once the logs are complete."""
        logged = [
            itertools.islice(self._logged(node), EVENTS_MAX)
            for node in self._nodes.values()
            if self._service.logs_events
        ]
        opened_s = self._loop.opened_ns / 1e9
        return [event._replace(at_s=event.at_s - opened_s) for event in merge(*logged, self._observed)]

    def _logged(self, node: RealNode) -> Iterator[NodeEvent]:
        with contextlib.suppress(OSError), node.log.open(encoding="utf-8", errors="replace") as lines:
            for at_ns, event, fields in filter(None, map(self._service.event, lines)):
                yield NodeEvent((at_ns - node.ahead_ns) / 1e9, node.name, event, fields)


def _read_from(file: Path, offset: int) -> bytes:
    try:
        if file.stat().st_size <= offset:
            return b""
        with file.open("rb") as log:
            log.seek(offset)
            return log.read(READ_BYTES_MAX)
    except OSError:
        return b""
