"""Collects the events of a cluster's nodes for the timeline, the table of events that explains a failure.

In the simulator, `ClusterObserver` watches the nodes and the network. For real nodes, `recorded_events` and
`logged_events` read the files of the run.
"""

from __future__ import annotations

import functools
from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.sim.messages import SimCluster
from splitbrain.harness.report.timeline.roles import events_to_show
from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.store import files, member_requests, node_events, node_logs
from splitbrain.harness.store.events import EVENTS_MAX, Event, Kind, Message
from splitbrain.harness.store.messages import between_nodes

MESSAGES_MAX = 2_000
LOG_LINES, LOG_CHARS = 30, 160  # how many lines of real nodes' output a timeline shows, and how much of each
STARTUP_S = 0.05  # log lines up to this time were written during startup
ROW_CHARS = 80  # of a message's body
#: A request with this response is omitted, since clients routinely try nodes until they find the leader.
REDIRECT = "NotLeader"

#: A node event that has no phrase here is shown with its name and fields.
PHRASES: Mapping[str, str] = {
    "started": "restarts",
    "leader": "becomes leader of term {term}",
    "truncated": "removes entry {index} and all later ones from its log",
    "snapshot": "has a snapshot of all entries up to {index}",
    "restored": "installs a snapshot of all entries up to {index}",
    "stopped": "stops: {reason}",
}
#: The phrases that also describe a node's Raft log.
LOG_PHRASES: Mapping[str, str] = {
    "started": "restarts in term {term}; its log on disk ends at index {last_index}",
    "leader": "becomes leader of term {term}; its log ends at index {last_index}",
    "committed": "commits entries up to {last}",
}
HIDDEN = ("follower", "following", "receiving", "crashed")  # node events that get no row

_fields = functools.cache(msgspec.structs.fields)


@dataclass(slots=True)
class _Transmission:
    src: str
    dst: str
    message: object
    sent_us: int
    ended_us: int | None = None
    is_lost: bool = False


class ClusterObserver:
    """Records a cluster's run without changing it. Times before the load starts are negative.

    Args:
        nodes: record the events of nodes as well as messages.
        logs: show the last index and the commit index of Raft logs, which explain a broken invariant.
    """

    def __init__(self, *, nodes: bool = True, logs: bool = False) -> None:
        self._observes_nodes = nodes
        self._phrases = {**PHRASES, **(LOG_PHRASES if logs else {})}
        self._hidden = HIDDEN if logs else (*HIDDEN, "committed")
        self._cluster: SimCluster | None = None
        self._events: list[Event] = []
        self._transmissions: deque[_Transmission] = deque(maxlen=MESSAGES_MAX)
        self._in_flight: dict[tuple[str, str, int], _Transmission] = {}  # by the identity of the message
        self._members: dict[str, str] = {}  # the text of each node's latest membership
        # The highest commit index so far. Entry 1 is the first leader's own, and is not shown.
        self._committed = 1

    def attach(self, cluster: Cluster) -> None:
        """Start to observe; call it before the run."""
        if isinstance(cluster, SimCluster):
            self._cluster = cluster
            # The network calls `sent` and `arrived` of its `wire`, and its `observer` for a lost message.
            cluster.network.wire, cluster.network.observer = self, self._lost
            if self._observes_nodes:
                for name, host in cluster.hosts.items():
                    host.observer = host.request_observer = functools.partial(self._on_event, name)
        else:
            cluster.on_message(self.on_message)

    def events(self) -> list[Event]:
        """Return the first `EVENTS_MAX` events. The text of a `Kind.REQUEST` is its client and sequence number."""
        start_ns = self._start_us() * 1000
        return [event._replace(time_ns=event.time_ns - start_ns) for event in self._events]

    def messages(self) -> list[Message]:
        """Return the last `MESSAGES_MAX` messages; those in flight end now."""
        start_us = self._start_us()
        return [
            Message(
                transmission.sent_us - start_us,
                (self._now_us() if transmission.ended_us is None else transmission.ended_us) - start_us,
                transmission.src,
                transmission.dst,
                type(transmission.message).__name__,
                truncate(str(_summary(transmission.message))),
                transmission.is_lost,
            )
            for transmission in self._transmissions
        ]

    def sent(self, src: str, dst: str, message: object) -> None:
        """Record that the simulated network accepted a message."""
        transmission = self._in_flight[src, dst, id(message)] = _Transmission(
            src, dst, message, self._now_us()
        )
        self._transmissions.append(transmission)

    def arrived(self, src: str, dst: str, message: object, *, is_lost: bool = False) -> None:
        """Record that the simulated network delivered or lost a message."""
        if transmission := self._in_flight.pop((src, dst, id(message)), None):
            transmission.ended_us, transmission.is_lost = self._now_us(), is_lost

    def on_message(self, sent_ns: int, ended_ns: int, src: str, dst: str, body: str, is_lost: bool) -> None:  # noqa: FBT001
        """Record a message between external programs."""
        if len(self._events) < EVENTS_MAX:
            end = "is lost" if is_lost else f"arrives at {ended_ns / 1e9:.6f}"
            text = f"to {dst}: {truncate(body, ROW_CHARS)}, which {end}"
            self._events.append(Event(sent_ns, src, text))

    def _lost(self, src: str, dst: str, message: object) -> None:
        self.arrived(src, dst, message, is_lost=True)
        self._add(src, f"{type(message).__name__} {src}->{dst}", Kind.LOST_MESSAGE)

    def _on_event(self, node: str, event: str, **fields: Any) -> None:
        match event:
            # A request that names its client can be matched with an operation of the history later.
            case "request" if getattr(request := fields["request"], "client", None) is not None:
                self._add(node, f"{request.client} {getattr(request, 'seq', 0)}", Kind.REQUEST)
            case "request":
                self._add(node, f"receives {_summary(fields['request'])}", Kind.MESSAGE)
            case "reply":
                # A reply gets no row, since the history has it. A redirect also removes the request that it answers.
                last = self._events[-1] if self._events else None
                follows_request = (
                    last is not None and last.source == node and last.kind in (Kind.REQUEST, Kind.MESSAGE)
                )
                if follows_request and type(fields["response"]).__name__ == REDIRECT:
                    self._events.pop()
            case "candidate" | "pre-candidate":
                self._add(node, node, Kind.CANDIDACY)
            case "configured":
                self._on_members(node, **fields)
            case "killed":
                lost = fields["unsynced_lost"]
                self._add(
                    node,
                    f"is down and loses {counted(lost, 'unsynced record')}" if lost else "is down",
                    Kind.EXIT,
                )
            case "committed" if fields["last"] <= self._committed:
                pass  # a follower learns what the leader has committed
            case _ if event not in self._hidden:
                # The field `last` of a "committed" event is the new commit index.
                self._committed = max(self._committed, fields.get("last", 0))
                values = {name: _summary(value) for name, value in fields.items()}
                generic = f"{event}: {', '.join(f'{name} {value}' for name, value in values.items())}"
                text = self._phrases[event].format(**values) if event in self._phrases else generic
                self._add(node, text, Kind.ELECTION if event == "leader" else Kind.NOTABLE)

    def _on_members(
        self,
        node: str,
        voters: Collection[str],
        outgoing: Collection[str] = (),
        learners: Collection[str] = (),
    ) -> None:
        text = f"now has the members {' '.join(sorted(voters))}"
        if outgoing:
            text = (
                f"enters the joint configuration {' '.join(sorted(outgoing))} -> {' '.join(sorted(voters))}"
            )
        if learners:
            text += f"; learners: {' '.join(sorted(learners))}"
        # Show each change on a node. A node's first configuration is shown only if no other node has the same.
        has_changed = self._members.get(node) != text
        is_first = node not in self._members
        if has_changed and not (is_first and text in self._members.values()):
            self._add(node, text)
        self._members[node] = text

    def _add(self, source: str, text: str, kind: Kind = Kind.NOTABLE) -> None:
        if len(self._events) < EVENTS_MAX:
            self._events.append(Event(self._now_us() * 1000, source, text, kind))

    def _now_us(self) -> int:
        assert self._cluster is not None, "only a simulated cluster calls back without a time"
        return self._cluster.loop.now_us

    def _start_us(self) -> int:
        """Return the time of the simulator's loop at which the load started, which is time 0 of the run."""
        return 0 if self._cluster is None else self._now_us() - self._cluster.now_ns() // 1000


def recorded_events(run_dir: Path, *, with_messages: bool = True) -> list[Event]:
    """Return what a run of real nodes recorded: changes of leader, and messages between Maelstrom nodes."""
    observer = ClusterObserver()
    for message in between_nodes(run_dir / files.MESSAGES) if with_messages else ():
        observer.on_message(*message)
    return [
        *sorted(_stored_node_events(run_dir), key=lambda event: event.time_ns),
        *observer.events(),
    ]


def logged_events(run_dir: Path, moments_ns: Sequence[int]) -> list[Event]:
    """Return the lines that real nodes logged nearest to these moments, between their startup and the last moment."""
    moments_s = [moment_ns / 1e9 for moment_ns in moments_ns]
    before = (line for line in node_logs.read(run_dir) if STARTUP_S < line.at_s < max(moments_s))
    return [
        Event(round(line.at_s * 1e9), line.node, f"logs: {truncate(line.text, LOG_CHARS)}", Kind.MESSAGE)
        for line in node_logs.nearest(before, moments_s, LOG_LINES)
    ]


def _stored_node_events(run_dir: Path) -> Iterator[Event]:
    """Yield when each node began and ceased to report that it leads, its exits, panics and changes of members."""
    events = events_to_show(run_dir)
    yield from member_requests.timeline_events(events)
    for at_s, node, event, fields in events:
        if event == "panic":
            yield Event(int(at_s * 1e9), node, f"logs: {fields.get('line')}")
        elif event == "exited":
            yield Event(
                int(at_s * 1e9),
                node,
                f"has exited {'because of a fault' if fields.get('excuse') else 'unexpectedly'}",
            )
    for period in node_events.leaderships(events):
        term = "" if period.term is None else f" of term {period.term}"
        yield Event(
            round(period.start_s * 1e9), period.node, f"reports that it is leader{term}", Kind.ELECTION
        )
        # A period that ends with a new claim to lead needs no row for its end.
        if period.end is not None and period.end.event != "leader":
            yield Event(round(period.end.at_s * 1e9), period.node, "no longer reports that it is leader")


def _summary(value: object) -> object:
    """Format a struct without its empty and default fields."""
    if not isinstance(value, msgspec.Struct):
        return value
    shown = [
        f"{field.name}={_summary(content) if isinstance(content, msgspec.Struct) else repr(content)}"
        for field in _fields(type(value))
        if (content := getattr(value, field.name)) != field.default and content not in ("", None)
    ]
    return f"{type(value).__name__}({', '.join(shown)})"
