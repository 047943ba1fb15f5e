"""A message sequence (Lamport) diagram: each participant is a vertical line, and each message an arrow between two.

Time runs downwards in events, not in seconds. Each send and each arrival has a row of its own, so that the causal order
stays visible however short the delays were. A message's body is shown as a tooltip.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from html import escape

import msgspec

from splitbrain.harness.store.events import Message

ROW, COLUMN, LEFT, TOP = 15, 104, 64, 34  # in pixels: a row's height, a column's width, and the margins
SHOWN_MAX = 160  # messages in a diagram
LABEL_CHARS = 30
_UNLABELLED_FIELDS = frozenset({"type", "msg_id", "in_reply_to", "text"})
_ARRIVAL, _SEND = 0, 1  # at equal times an arrival sorts first, since it may be the cause of the send


def draw(messages: Sequence[Message], nodes: Sequence[str]) -> str:
    """Return the diagram as SVG, or "" if there are no messages.

    >>> draw([(0, 5, "c1", "n1", "echo", "{}", False)], ["n1"]).count("<line")
    3
    """
    if not messages:
        return ""
    participants = _participants(messages, nodes)
    x_of = {name: LEFT + COLUMN * (column + 0.5) for column, name in enumerate(participants)}
    rows = _rows(messages)
    height, width = TOP + ROW * (len(rows) + 1), LEFT + COLUMN * len(participants)
    parts = []
    parts.append(
        f'<svg class="lamport" viewBox="0 0 {width} {height}" width="{width}" height="{height}" role="img" '
        'aria-label="Messages between clients, nodes and services">'
    )
    for name in participants:
        parts.append(f'<text class="who" x="{x_of[name]}" y="16">{escape(name)}</text>')
        parts.append(f'<line class="life" x1="{x_of[name]}" y1="24" x2="{x_of[name]}" y2="{height - 6}"/>')
    last_label_us = None
    for (at_us, _, _), row in rows.items():
        if at_us != last_label_us:
            parts.append(f'<text class="at" x="2" y="{TOP + ROW * row + 4}">{at_us / 1e6:.4f}</text>')
            last_label_us = at_us
    for number, message in enumerate(messages):
        parts.append(_arrow(message, number, rows, x_of))
    return "".join([*parts, "</svg>"])


def _label(kind: str, text: str) -> str:
    """Return the label of an arrow: the message's type and the values of its fields, truncated.

    >>> _label("write", '{"type": "write", "key": 1, "value": 3, "msg_id": 7}')
    'write 1 3'
    """
    try:
        body = msgspec.json.decode(text)
    except msgspec.DecodeError:  # the text was truncated
        body = {}
    values = [json.dumps(value) for name, value in body.items() if name not in _UNLABELLED_FIELDS]
    label = " ".join([kind, *values])
    return label if len(label) <= LABEL_CHARS else label[: LABEL_CHARS - 1] + "\N{HORIZONTAL ELLIPSIS}"


def _participants(messages: Sequence[Message], nodes: Sequence[str]) -> list[str]:
    """Return the names that send or receive a message: clients, then nodes, then Maelstrom's services."""
    names = {name for _, _, src, dst, *_ in messages for name in (src, dst)}
    clients = sorted((name for name in names if re.fullmatch(r"c\d+", name)), key=lambda name: int(name[1:]))
    return [*clients, *(node for node in nodes if node in names), *sorted(names - {*clients, *nodes})]


def _rows(messages: Sequence[Message]) -> dict[tuple[int, int, int], int]:
    """Return the row of each event, by its time, `_ARRIVAL` or `_SEND`, and the number of its message.

    A message without delay has only a send event.
    """
    events = []
    for number, (sent_us, arrived_us, *_) in enumerate(messages):
        events.append((sent_us, _SEND, number))
        if arrived_us != sent_us:
            events.append((arrived_us, _ARRIVAL, number))
    return {event: row for row, event in enumerate(sorted(events))}


def _arrow(
    message: Message, number: int, rows: dict[tuple[int, int, int], int], x_of: dict[str, float]
) -> str:
    sent_us, arrived_us, src, dst, kind, text, lost = message
    send_row = rows[sent_us, _SEND, number]
    arrival_row = rows.get((arrived_us, _ARRIVAL, number), send_row)
    x1, y1, x2, y2 = x_of[src], float(TOP + ROW * send_row), x_of[dst], float(TOP + ROW * arrival_row)
    if lost:  # the arrow stops short of its destination
        x2, y2 = x1 + (x2 - x1) * 0.6, y1 + (y2 - y1) * 0.6
    css_class = (
        "lost" if lost else "error" if kind == "error" else "answer" if '"in_reply_to"' in text else "asked"
    )
    if src == dst:
        x2 = x1 + 8
    end = (
        f'<text class="cross" x="{x2:.0f}" y="{y2 + 4:.0f}">\N{MULTIPLICATION X}</text>'
        if lost
        else f'<circle cx="{x2:.0f}" cy="{y2:.0f}" r="2.6"/>'
    )
    label = _label(kind, text)
    return (
        f'<g class="{css_class}"><title>{escape(f"{src} to {dst}: {text}")}</title>'
        f'<line x1="{x1:.0f}" y1="{y1:.0f}" x2="{x2:.0f}" y2="{y2:.0f}"/>{end}'
        f'<text x="{(x1 + x2) / 2:.0f}" y="{(y1 + y2) / 2 - 2:.0f}">{escape(label)}</text></g>'
    )
