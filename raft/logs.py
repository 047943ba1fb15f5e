"""A server's diagnostic log: one line for each event, as text with fields or as JSON.

2026-01-02T03:04:05.678Z info  n1 leader term=3 last_index=17
{"ts": "2026-01-02T03:04:05.678Z", "mono_ns": 812345678, "level": "info", "node": "n1", "event": "leader", ...}

`mono_ns` is the machine's monotonic clock. It orders the events of several servers on one machine, even while their
wall clocks are wrong.
"""

from __future__ import annotations

import datetime as dt
import json
import logging
import time
from typing import Any

import msgspec

log = logging.getLogger("raft")
_encode = msgspec.json.Encoder(enc_hook=str).encode


def set_up(node: str, style: str, level: str) -> None:
    """Send this process's log to stderr, in the style `text` or `json`."""
    handler = logging.StreamHandler()
    handler.setFormatter(_JsonFormatter(node) if style == "json" else _TextFormatter(node))
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())


def event(name: str, /, *, level: int = logging.INFO, **fields: Any) -> None:
    """Log an event with its fields."""
    log.log(level, name, extra={"fields": fields})


def _timestamp(record: logging.LogRecord) -> str:
    at = dt.datetime.fromtimestamp(record.created, dt.UTC)
    return at.isoformat(timespec="milliseconds").replace("+00:00", "Z")


class _JsonFormatter(logging.Formatter):
    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        line = {
            "ts": _timestamp(record),
            "mono_ns": time.monotonic_ns(),
            "level": record.levelname.lower(),
            "node": self._node,
            "event": record.getMessage(),
            **getattr(record, "fields", {}),
        }
        if record.exc_info:
            line["exception"] = self.formatException(record.exc_info)
        return _encode(line).decode()


class _TextFormatter(logging.Formatter):
    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        fields = "".join(
            f" {name}={_format_value(value)}" for name, value in getattr(record, "fields", {}).items()
        )
        line = (
            f"{_timestamp(record)} {record.levelname.lower():<8} {self._node} {record.getMessage()}{fields}"
        )
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


def _format_value(value: Any) -> str:
    """Format a field's value, in JSON quotes unless it is a single printable word."""
    text = str(value)
    is_word = text.isprintable() and not any(c in ' ="' for c in text)
    return text if text and is_word else json.dumps(text, ensure_ascii=not text.isprintable())
