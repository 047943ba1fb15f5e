"""Collects the events of real nodes, such as elections and restarts, from logs, polls and the supervisor.

Events serve two purposes. During the run, `publish` passes them to listeners, for faults that wait for an event. After
the run, `recorded` returns all of them for the results, with times on the run's clock.

A node stamps what it logs with its machine's monotonic clock, which no fault moves. If that is another machine, its
offset from our clock (`RealNode.ahead_ns`) is known to within half a round trip.

Other log lines have no time that we can parse. So the growth of each log is sampled, which dates every line roughly.
"""

from __future__ import annotations

import asyncio
import bisect
import contextlib
import itertools
import re
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.harness.clusters.node_events import NodeEvents
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.clusters.real.run_loop import RunLoop
from splitbrain.harness.definition.drivers.base import (
    Service,
)
from splitbrain.harness.store.node_events import (
    ENDS_LEADERSHIP,
    EVENTS_MAX,
    RECEIVING,
    RESTORED,
    NodeEvent,
    merge,
)
from splitbrain.harness.store.node_logs import LogTimes
from splitbrain.nemesis.target import (
    ClusterEvent,
    EventKind,
    Listener,
)

INTERVAL_S = 0.01
ROLE_CHANGES_MAX = 1_000
READ_BYTES_MAX = 1 << 20
#: Matches the usual words in the log of a node that takes or loses the lead.
ROLE_WORDS = re.compile(rb"lead|primary|master|follow|\bstep|\bwon\b", re.IGNORECASE)


class _LogSample(NamedTuple):
    """The length of a node's log at one time of the run."""

    size: int
    at_ns: int
    line_count: int


class EventStream:
    """The events of one run.

    Attributes:
        role_changes: the latest events that begin, confirm or end a leadership, with the time when they were seen.
        has_output: for each node, an event that is set when its log grows.
        wants_role_words: whether only output with `ROLE_WORDS` sets that event, and the start of a process.
    """

    def __init__(self, service: Service, nodes: Mapping[str, RealNode], loop: RunLoop) -> None:
        self.listeners: list[Listener] = []
        self.output_listeners: list[Callable[[str], None]] = []
        self.disturbance_listeners: list[Callable[[str, bool], None]] = []
        self.role_changes: deque[NodeEvent] = deque(maxlen=ROLE_CHANGES_MAX)
        self.has_output = {name: asyncio.Event() for name in nodes}
        self.wants_role_words = False
        self._snapshot_patterns, self._snapshot_end_patterns = (
            [re.compile(text, re.MULTILINE) for text in texts if len(nodes) > 1]
            for texts in (service.snapshot_patterns, service.snapshot_end_patterns)
        )
        # The nodes that have logged the start of a transfer, but not its end.
        self._receivers: set[str] = set()
        self._service, self._nodes, self._loop = service, nodes, loop
        # These turn the events that a node logs into the `ClusterEvent`s that listeners get.
        self._translators = {name: NodeEvents(name, loop.now_ns) for name in nodes}
        self._observed: list[NodeEvent] = []  # from `record`, with times on our monotonic clock
        self._growth = {name: [_LogSample(0, 0, 0)] for name in nodes}  # each log's samples, oldest first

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

    def trigger(self, node: str, kind: EventKind) -> None:
        """Pass an event to the listeners that needs no translation."""
        for listener in self.listeners:
            listener(ClusterEvent(kind, node, self._loop.now_ns() / 1e6))

    def note_disturbance(self, node: str, *, has_started: bool = False) -> None:
        """Tell the listeners that a node may have lost data; see `OutputTarget.watch_disturbances`."""
        for listener in self.disturbance_listeners:
            listener(node, has_started)

    def starting(self, node: str) -> None:
        """Note that the rest of a node's log is from a new process."""
        self._translators[node].ended()
        if self.wants_role_words:  # it may start silently
            self.has_output[node].set()
        if not self._service.logs_events:
            self.record(node, "started")

    async def follow_logs(self, on_configured: Callable[[str], Awaitable[None]]) -> None:
        """Publish the events that the nodes log, until cancelled.

        When a node logs a membership change, `on_configured` is awaited with its name before any listener is told.
        """
        offsets = dict.fromkeys(self._nodes, 0)
        partial_lines = dict.fromkeys(self._nodes, b"")
        while True:
            for name, node in self._nodes.items():
                self.note_output(name)
                if not self._service.logs_events:
                    continue
                data = _read_from(node.log, offsets[name])
                offsets[name] += len(data)
                *lines, partial_lines[name] = (partial_lines[name] + data).split(b"\n")
                parsed_lines = (self._service.event(line.decode(errors="replace")) for line in lines)
                for _, event, fields in filter(None, parsed_lines):  # None for a line that is not an event
                    if event == "configured":
                        await on_configured(name)
                    self._note_role(name, event, fields)
                    self.publish(name, event, fields)
            await asyncio.sleep(INTERVAL_S)

    def note_output(self, node: str) -> bool:
        """Date the next part of a node's new output to the present time; return whether more may follow."""
        growth = self._growth[node]
        size, _, line_count = growth[-1]
        if len(growth) >= EVENTS_MAX or not (data := _read_from(self._nodes[node].log, size)):
            return False
        growth.append(_LogSample(size + len(data), self._loop.now_ns(), line_count + data.count(b"\n")))
        if not self.wants_role_words or ROLE_WORDS.search(data):
            self.has_output[node].set()
        for listener in self.output_listeners:
            listener(node)
        if self._snapshot_patterns:
            self._note_snapshot(node, data.decode(errors="replace"))
        return len(data) == READ_BYTES_MAX

    def _note_snapshot(self, node: str, text: str) -> None:
        """Record the start or the end of a transfer. The end of a node's own snapshot does not count."""
        is_match = any(pattern.search(text) for pattern in self._snapshot_patterns)
        may_be_loading = self._nodes[node].may_be_loading
        may_end = is_match or (node in self._receivers and not may_be_loading)
        if may_end and any(pattern.search(text) for pattern in self._snapshot_end_patterns):
            self._receivers.discard(node)
            self.record(node, RESTORED)
        elif is_match:
            self._receivers.add(node)
            self.record(node, RECEIVING)
        if is_match and not may_be_loading:
            self.trigger(node, "snapshot-receiving")

    def time_of(self, node: str, offset: int) -> float:
        """Return when this byte offset of a node's log was first seen, in seconds of the run."""
        growth = self._growth[node]
        index = bisect.bisect_right(growth, offset, key=lambda sample: sample.size)
        return (growth[index].at_ns if index < len(growth) else self._loop.now_ns()) / 1e9

    def log_times(self) -> LogTimes:
        """Return for each log the pairs (number of lines, milliseconds at which the log had that many).

        A last pair gives the current time to the lines that were not seen yet.
        """
        now_ms = self._loop.now_ns() // 1000 / 1000  # truncated to whole microseconds
        return {
            name: [
                *((lines, at_ns // 1000 / 1000) for _, at_ns, lines in growth),
                (growth[-1].line_count + 1, now_ms),
            ]
            for name, growth in self._growth.items()
        }

    def recorded(self) -> list[NodeEvent]:
        """Return all events, once the logs are complete."""
        logged = [
            itertools.islice(self._parse_log(node), EVENTS_MAX)
            for node in self._nodes.values()
            if self._service.logs_events
        ]
        opened_s = self._loop.opened_ns / 1e9
        return [event._replace(at_s=event.at_s - opened_s) for event in merge(*logged, self._observed)]

    def _parse_log(self, node: RealNode) -> Iterator[NodeEvent]:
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
