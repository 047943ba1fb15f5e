"""A diagram of messages: who is a line from top to bottom, what is sent an arrow from one to another.

Time goes down by events and not by seconds: each sending and each arrival has a row of its own, so that what caused
what can be read however fast it went. The body of a message shows when the pointer rests on it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from html import escape

import msgspec

from splitbrain.harness.record.events import Message

ROW, COLUMN, LEFT, TOP = 15, 104, 64, 34
SHOWN_MAX = 160
CHARS = 30
_NOT_SAID = frozenset({"type", "msg_id", "in_reply_to", "text"})


def draw(messages: Sequence[Message], nodes: Sequence[str]) -> str:
    """The messages as SVG; nothing where there are none.

    >>> draw([(0, 5, "c1", "n1", "echo", "{}", False)], ["n1"]).count("<line")
    3
    """
    if not messages:
        return ""
    who = _who(messages, nodes)
    x = {name: LEFT + COLUMN * (place + 0.5) for place, name in enumerate(who)}
    rows = _rows(messages)
    height, width = TOP + ROW * (len(rows) + 1), LEFT + COLUMN * len(who)
    parts = []
    parts.append(
        f'<svg class="lamport" viewBox="0 0 {width} {height}" width="{width}" height="{height}" role="img" '
        'aria-label="Messages between clients, nodes and services">'
    )
    for name in who:
        parts.append(f'<text class="who" x="{x[name]}" y="16">{escape(name)}</text>')
        parts.append(f'<line class="life" x1="{x[name]}" y1="24" x2="{x[name]}" y2="{height - 6}"/>')
    told_us = None
    for (at_us, _, _), row in rows.items():
        if at_us != told_us:
            parts.append(f'<text class="at" x="2" y="{TOP + ROW * row + 4}">{at_us / 1e6:.4f}</text>')
            told_us = at_us
    for number, message in enumerate(messages):
        parts.append(_arrow(message, number, rows, x))
    return "".join([*parts, "</svg>"])


def _said(kind: str, text: str) -> str:
    """The type with what is said, as far as there is room.

    >>> _said("write", '{"type": "write", "key": 1, "value": 3, "msg_id": 7}')
    'write 1 3'
    """
    try:
        body = msgspec.json.decode(text)
    except msgspec.DecodeError:  # it was cut
        body = {}
    told = [json.dumps(value) for name, value in body.items() if name not in _NOT_SAID]
    said = " ".join([kind, *told])
    return said if len(said) <= CHARS else said[: CHARS - 1] + "\N{HORIZONTAL ELLIPSIS}"


def _who(messages: Sequence[Message], nodes: Sequence[str]) -> list[str]:
    """Clients, then nodes, then services, as far as they say or hear something."""
    there = {name for message in messages for name in message[2:4]}
    clients = sorted((name for name in there if re.fullmatch(r"c\d+", name)), key=lambda name: int(name[1:]))
    return [*clients, *(node for node in nodes if node in there), *sorted(there - {*clients, *nodes})]


def _rows(messages: Sequence[Message]) -> dict[tuple[int, int, int], int]:
    """A row for each event: its time, 0 for an arrival and 1 for a sending, and the number of the message.

    What arrives comes before what is sent at the same moment, since it may be the cause. What takes no time is one
    event.
    """
    events = []
    for number, (sent_us, arrived_us, *_) in enumerate(messages):
        events.append((sent_us, 1, number))
        if arrived_us != sent_us:
            events.append((arrived_us, 0, number))
    return {event: row for row, event in enumerate(sorted(events))}


def _arrow(message: Message, number: int, rows: dict[tuple[int, int, int], int], x: dict[str, float]) -> str:
    sent_us, arrived_us, src, dst, kind, text, lost = message
    first = rows[sent_us, 1, number]
    last = rows.get((arrived_us, 0, number), first)
    x1, y1, x2, y2 = x[src], float(TOP + ROW * first), x[dst], float(TOP + ROW * last)
    if lost:
        x2, y2 = x1 + (x2 - x1) * 0.6, y1 + (y2 - y1) * 0.6
    state = (
        "lost" if lost else "error" if kind == "error" else "answer" if '"in_reply_to"' in text else "asked"
    )
    if src == dst:
        x2 = x1 + 8
    end = (
        f'<text class="cross" x="{x2:.0f}" y="{y2 + 4:.0f}">\N{MULTIPLICATION X}</text>'
        if lost
        else f'<circle cx="{x2:.0f}" cy="{y2:.0f}" r="2.6"/>'
    )
    said = _said(kind, text)
    return (
        f'<g class="{state}"><title>{escape(f"{src} to {dst}: {text}")}</title>'
        f'<line x1="{x1:.0f}" y1="{y1:.0f}" x2="{x2:.0f}" y2="{y2:.0f}"/>{end}'
        f'<text x="{(x1 + x2) / 2:.0f}" y="{(y1 + y2) / 2 - 2:.0f}">{escape(said)}</text></g>'
    )
