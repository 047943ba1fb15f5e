"""When each node was leader or was down, from `nodes/events.jsonl` of a run directory."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.report.timeline.roles import events_to_show
from splitbrain.harness.store.node_events import NodeEvent, leaderships, merge, read


class Reign(NamedTuple):
    """A period in which a node was the leader; `term` is None if the system reported none."""

    node: str
    start_us: int
    stop_us: int
    term: int | None


def reigns_of(run_dir: Path, end_us: int, kills: Sequence[NodeEvent] = ()) -> list[Reign]:
    """Return the periods of leadership in order. `kills` are further events that end them."""
    return [
        Reign(
            period.node,
            max(0, round(period.start_s * 1e6)),
            end_us if period.end is None else max(0, round(period.end.at_s * 1e6)),
            period.term,
        )
        for period in leaderships(merge(events_to_show(run_dir), kills))
    ]


class Downtime(NamedTuple):
    """A period in which a node had no process."""

    node: str
    start_us: int
    stop_us: int
    cause: str


def downtimes_of(events: Path, end_us: int) -> list[Downtime]:
    """Return the periods from each kill or exit of a node to its next start."""
    ended: list[Downtime] = []
    down: dict[str, Downtime] = {}
    for at_s, node, event, fields in read(events):
        at_us = max(0, round(at_s * 1e6))
        if event == "killed":
            down.setdefault(node, Downtime(node, at_us, end_us, "killed"))
        elif event == "exited":
            cause = "stopped by a fault" if fields.get("excuse") else "crashed"
            down.setdefault(node, Downtime(node, at_us, end_us, cause))
        elif event in ("started", "follower", "candidate", "leader") and node in down:
            ended.append(down.pop(node)._replace(stop_us=at_us))
    return [*ended, *down.values()]
