"""Who led when, by what the nodes said: `nodes/events.jsonl` of a run directory."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.record.node_events import NodeEvent, leaderships, merge, read


class Reign(NamedTuple):
    """A node led, in that term; None where nobody said in which."""

    node: str
    start_us: int
    stop_us: int
    term: int | None


def reigns_of(events: Path, end_us: int, deaths: Sequence[tuple[str, int]] = ()) -> list[Reign]:
    """Return the leaders of a run in their order. Runs of version 0.3.0 and older need the `deaths` of their nodes."""
    kills = (NodeEvent(at_us / 1e6, node, "killed") for node, at_us in deaths)
    return [
        Reign(
            period.node,
            max(0, round(period.start_s * 1e6)),
            end_us if period.end is None else max(0, round(period.end.at_s * 1e6)),
            period.term,
        )
        for period in leaderships(merge(read(events), kills))
    ]
