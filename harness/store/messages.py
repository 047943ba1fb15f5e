"""The log of all messages of a run, which is stored as ``messages.jsonl`` in the run directory.

Each line is a JSON list: the times of sending and arrival in microseconds since the start of the run, the source, the
destination, the type, the body as JSON text, and whether the message was lost. Lines are in order of arrival.
The names of clients begin with "c".
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

_ENVELOPE_FIELDS = frozenset({"type", "msg_id", "in_reply_to"})


def summarize(body: Mapping[str, Any]) -> str:
    """Summarize a body as its type and its payload fields."""
    payload = {name: value for name, value in body.items() if name not in _ENVELOPE_FIELDS}
    return f"{body['type']} {msgspec.json.encode(payload).decode()}" if payload else str(body["type"])


def between_nodes(path: Path) -> Iterator[tuple[int, int, str, str, str, bool]]:
    """Yield the arguments of a `MessageListener` for each stored message without a client, if the file exists."""
    try:
        with path.open("rb") as lines:
            for line in lines:
                sent_us, ended_us, src, dst, _, body, lost = msgspec.json.decode(line)
                if src[:1] != "c" and dst[:1] != "c":
                    yield (
                        sent_us * 1000,
                        ended_us * 1000,
                        src,
                        dst,
                        summarize(msgspec.json.decode(body)),
                        lost,
                    )
    except (OSError, msgspec.DecodeError):
        return
