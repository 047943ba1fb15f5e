"""The events of a run's nodes as one stream, whatever their source: `nodes/events.jsonl`.

    started, killed, exited    of a process; `exited` has its `incarnation`, and an `excuse` if a fault explains it
    leader, follower, ...      a change of role: from the simulator, a log, or (`is_polled`) a poll of the node's status
    still-leader               the next poll confirmed that the node leads
    digest                     a node reported a digest of its data at this `position` of the replicated log
    panic                      a line of the node's output matches the system's patterns for panics
    receiving, restored        a node logged that the transfer of a snapshot has begun, or that it is over

A system that logs events adds its own, such as `candidate` and `snapshot`.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from splitbrain.nemesis.target import ClusterEvent

RECEIVING, RESTORED = "receiving", "restored"
EVENTS_MAX = 200_000  # of each source, and when a file is read
#: Events that end a node's period as leader. A new `leader` event ends the old period and starts another.
ENDS_LEADERSHIP = frozenset(
    {
        "leader",
        "deposed",
        "follower",
        "pre-candidate",
        "candidate",
        "started",
        "stopped",
        "killed",
        "crashed",
        "exited",
    }
)


class NodeEvent(NamedTuple):
    """Something that a node did, in seconds of the run; the time is negative before the cluster was ready."""

    at_s: float
    node: str
    event: str
    fields: Mapping[str, Any] = {}


class Leadership(NamedTuple):
    """A period in which a node claimed to lead.

    Attributes:
        term: None if the system has no terms.
        end: the event that ended it; None if it lasted until the end of the run.
        is_polled: the claim comes from a status request, whose role and term may be from different moments.
        is_confirmed: a second request gave the same result.
    """

    node: str
    term: int | None
    start_s: float
    end: NodeEvent | None = None
    is_polled: bool = False
    is_confirmed: bool = False


def leaderships(events: Iterable[NodeEvent]) -> list[Leadership]:
    """Return all periods of leadership, ordered by their start."""
    ended: list[Leadership] = []
    current: dict[str, Leadership] = {}
    for event in events:
        node = event.node
        if event.event in ENDS_LEADERSHIP and node in current:
            ended.append(current.pop(node)._replace(end=event))
        if event.event == "leader":
            term = event.fields.get("term")
            current[node] = Leadership(
                node, term if type(term) is int else None, event.at_s, is_polled="is_polled" in event.fields
            )
        elif event.event == "still-leader" and node in current:
            current[node] = current[node]._replace(is_confirmed=True)
    return sorted([*ended, *current.values()], key=lambda period: (period.start_s, period.node))


def of_simulation(events: Sequence[ClusterEvent]) -> Iterator[NodeEvent]:
    """Convert what simulated nodes reported."""
    for event in events:
        fields = {name: value for name, value in event.details.items() if type(value) in (int, str, bool)}
        yield NodeEvent(event.at_ms / 1000, event.node, event.kind, fields)


def merge(*sources: Iterable[NodeEvent]) -> list[NodeEvent]:
    """Order events by time; those of one moment keep their order."""
    return sorted(itertools.chain(*sources), key=lambda event: event.at_s)


def encode(events: Iterable[NodeEvent]) -> bytes:
    """Return the content of the file."""
    return b"".join(
        msgspec.json.encode({"at_s": round(at_s, 6), "node": node, "event": event, **fields}) + b"\n"
        for at_s, node, event, fields in events
    )


def read(file: Path) -> list[NodeEvent]:
    """Read the file up to its first damaged line; a missing file has no events."""
    from splitbrain.checkers.formats.unpack import open_lines  # noqa: PLC0415 - a scenario needs no readers

    events = []
    with (
        contextlib.suppress(OSError, ValueError, KeyError, TypeError, msgspec.DecodeError),
        open_lines(file) as lines,
    ):
        for line in itertools.islice(lines, EVENTS_MAX):
            row = msgspec.json.decode(line, type=dict[str, Any])
            events.append(NodeEvent(float(row.pop("at_s")), str(row.pop("node")), str(row.pop("event")), row))
    return events
