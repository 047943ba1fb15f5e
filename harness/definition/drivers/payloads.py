"""Payloads: large strings that a client sends in place of a workload's small integers.

They make a store reach its checkpoints, compactions and snapshots. A payload is a function of its number, so the
history keeps only the number. A damaged payload is recorded as text, which checkers report as never written.

>>> payloads = Payloads("register", 1000)
>>> payload = payloads.expand("write", 7)
>>> payloads.reduce("read", payload), payloads.reduce("read", payload[:12])[:34]
(7, 'payload 7, damaged from byte 12 on')
"""

from __future__ import annotations

import hashlib
import os
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from splitbrain.harness.definition.drivers import damaged_values

BYTES_MIN = 32
#: The workloads that replace the value of a key, and those that collect many values under it.
_REPLACING = ("register", "causal", "wr", "multi-register")
_COLLECTING = ("set", "set-full", "session", "append", "queue", "total-queue", "log")
WORKLOADS = (*_REPLACING, *_COLLECTING)
_NUMBER = re.compile(r"p(-?\d{1,20})x")

Convert = Callable[[Any], Any]


class Payloads:
    """The conversion between the values of a workload and payloads of up to `bytes_max` bytes; with 0, none."""

    def __init__(self, workload: str, bytes_max: int) -> None:
        self._map = _map_log if workload == "log" else _map_operation
        self._bytes_max = bytes_max

    def expand(self, f: str, value: Any) -> Any:
        """Return the value of an invocation, with a payload for each number that is stored."""
        return self._map(f, value, self._payload_of) if self._bytes_max else value

    def reduce(self, f: str, value: Any) -> Any:
        """Return the value of a completion, with a number for each intact payload."""
        return self._map(f, value, self._number_in) if self._bytes_max else value

    def _payload_of(self, number: Any) -> str:
        """Half of the payloads are large, which adds up to much data. The others have any order of magnitude."""
        prefix = f"p{number}x"
        source = hashlib.shake_128(prefix.encode())
        draw = int.from_bytes(source.digest(4)) / 2**32
        if draw >= 0.5:
            size = round(self._bytes_max * draw)
        else:
            size = round(BYTES_MIN * (self._bytes_max / BYTES_MIN) ** (2 * draw))
        return (prefix + source.hexdigest(size // 2))[: max(size, len(prefix))]

    def _number_in(self, payload: Any) -> int | str:
        if isinstance(payload, bytes | bytearray | memoryview):
            payload = bytes(payload).decode("latin-1")
        if isinstance(payload, str) and payload.startswith(damaged_values.PREFIX):
            return payload
        if not isinstance(payload, str) or (match := _NUMBER.match(payload)) is None:
            return f"a damaged payload: {payload!r:.40}"
        expected = self._payload_of(int(match[1]))
        if payload == expected:
            return int(match[1])
        intact = len(os.path.commonprefix([payload, expected]))  # noqa: RUF071 - of characters, not of paths
        return f"payload {match[1]}, damaged from byte {intact} on ({len(payload)} bytes of {len(expected)})"


def _map_values(value: Any, convert: Convert) -> Any:
    if isinstance(value, list | tuple):
        return [_map_values(item, convert) for item in value]
    return value if value is None or isinstance(value, bool) else convert(value)


def _map_operation(f: str, value: Any, convert: Convert) -> Any:
    if f == "scan" and isinstance(value, Mapping):
        return {key: _map_values(item, convert) for key, item in value.items()}
    if f == "txn" and value is not None:
        return [[step, key, _map_values(item, convert)] for step, key, item in value]
    return _map_values(value, convert)


def _map_log(f: str, value: Any, convert: Convert) -> Any:
    """A message is a value, or once it is in the log, `[offset, value]`."""
    if f == "send":
        return (
            [value[0], convert(value[1])] if isinstance(value, list | tuple) else _map_values(value, convert)
        )
    if f == "poll" and isinstance(value, Mapping):
        return {key: [_map_log("send", item, convert) for item in items] for key, items in value.items()}
    if f == "txn" and value is not None:
        return [[*step[:-1], _map_log(step[0], step[-1], convert)] for step in value]
    return value


def values_per_key(workload: str, operations: Iterable[tuple[str, Any, Any]]) -> int:
    """Return the most values that one key can hold after these operations, each given as `(f, key, value)`."""
    counts: Counter[str] = Counter()
    for f, key, value in operations if workload in _COLLECTING else ():
        steps = value if f == "txn" else [(f, key, value)]
        counts.update(str(step[1]) for step in steps if isinstance(step[-1], int))
    return max(counts.values(), default=1)
