"""Who led when, by what the nodes said: `nodes/events.jsonl` of a run directory."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.formats.unpack import open_lines

EVENTS_MAX = 200_000
ENDS = frozenset(
    {"deposed", "follower", "pre-candidate", "candidate", "started", "stopped", "killed", "crashed"}
)
KILLS = (
    "kill",
    "power-loss",
    "torn-write",
    "lying-disk",
)  # what kinds of faults begin with that end a process


class Reign(NamedTuple):
    """A node led, in that term; None where nobody said in which."""

    node: str
    start_us: int
    stop_us: int
    term: int | None


class _Event(msgspec.Struct, gc=False):
    at_s: float
    node: str
    event: str
    term: Any = None


def deaths_of(faults: Iterable[Mapping[str, Any]], nodes: Iterable[str]) -> list[tuple[str, int]]:
    """Who was killed, and when: a killed process says nothing of it."""
    names = set(nodes)
    return [
        (node, int(fault["start_s"] * 1e6))
        for fault in faults
        if fault["description"].startswith("kill ") and fault["start_s"] is not None
        for node in names.intersection(fault["description"].split())
    ]


def reigns_of(events: Path, end_us: int, deaths: Sequence[tuple[str, int]] = ()) -> list[Reign]:
    """All of the run, by their begin; none where the nodes said nothing."""
    found: list[Reign] = []
    leads: dict[str, _Event] = {}
    decode = msgspec.json.Decoder(_Event).decode

    def over(node: str, at_us: int) -> None:
        since = leads.pop(node, None)
        if since is not None:
            term = since.term if isinstance(since.term, int) else None
            start_us = max(0, int(since.at_s * 1e6))
            ends = [died_us for died, died_us in deaths if died == node and start_us <= died_us < at_us]
            found.append(Reign(node, start_us, min([max(0, at_us), *ends]), term))

    try:
        with open_lines(events) as file:
            for _, raw in zip(range(EVENTS_MAX), file, strict=False):
                event = decode(raw)
                if event.event == "leader" or event.event in ENDS:
                    over(event.node, int(event.at_s * 1e6))
                if event.event == "leader":
                    leads[event.node] = event
    except (OSError, msgspec.DecodeError):
        pass
    for node in list(leads):
        over(node, end_us)
    return sorted(found, key=lambda reign: (reign.start_us, reign.node))
