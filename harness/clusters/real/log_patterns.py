"""Searches the output of the nodes for panics and failed assertions.

To stop is the right response to a disk that fails or has lost synced data. So a match is not a finding if the node
wrote it between a disk error and its next start on a healthy disk, or at any time after its data was damaged.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO

from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.record.facts import LogMatch

LINE_BYTES_MAX = 64 << 10  # a longer line is searched in pieces
SHOWN_CHARS = 300
LINES_AFTER = 8
MATCHES_MAX = 10  # for each node; as many that are excused


class LogPatterns:
    """The search of one run, for these regular expressions in the log of each node."""

    def __init__(self, patterns: Sequence[str], logs: Mapping[str, Path]) -> None:
        self._patterns = [re.compile(pattern) for pattern in patterns]
        self._logs = logs
        self._excused: dict[str, list[tuple[int, int]]] = {node: [] for node in logs}  # ranges of offsets
        self._failing_from: dict[str, int] = {}
        self._damaged_from: dict[str, int] = {}

    def disk_fails(self, node: str) -> None:
        """Excuse what the node writes from now until `starts_healthy`."""
        self._failing_from.setdefault(node, self._size(node))

    def starts_healthy(self, node: str) -> None:
        """Note that the node starts on a disk without errors."""
        if node in self._failing_from:
            self._excused[node].append((self._failing_from.pop(node), self._size(node)))

    def damaged(self, node: str) -> None:
        """Excuse all that the node writes from now on."""
        self._damaged_from.setdefault(node, self._size(node))

    def _size(self, node: str) -> int:
        with contextlib.suppress(OSError):
            return self._logs[node].stat().st_size
        return 0

    def search(self) -> list[LogMatch] | None:
        """Return the first matches of each node, or None without patterns; raise `OSError` if a log is unreadable."""
        if not self._patterns:
            return None
        found: list[LogMatch] = []
        for node, log in self._logs.items():
            with log.open("rb") as file:
                found += self._matches(node, file)
        return found

    def _matches(self, node: str, file: BinaryIO) -> Iterator[LogMatch]:
        counts = {True: 0, False: 0}
        number = 1
        while counts[False] < MATCHES_MAX and (raw := file.readline(LINE_BYTES_MAX)):
            line = raw.decode(errors="replace").rstrip("\r\n")
            match = next(filter(None, (pattern.search(line) for pattern in self._patterns)), None)
            if match and counts[is_excused := self._is_excused(node, file.tell() - len(raw))] < MATCHES_MAX:
                counts[is_excused] += 1
                masked = mask(line)
                start = len(os.path.commonprefix([masked, mask(line[: match.start()])]))  # noqa: RUF071 - no paths
                shown = masked[max(0, start - SHOWN_CHARS // 2) :][:SHOWN_CHARS]
                message = masked[start:][:SHOWN_CHARS]
                yield LogMatch(node, number, message, (shown, *_peek(file)), is_excused)
            number += raw.endswith(b"\n")

    def _is_excused(self, node: str, offset: int) -> bool:
        since = min(self._failing_from.get(node, math.inf), self._damaged_from.get(node, math.inf))
        return offset >= since or any(start <= offset < end for start, end in self._excused[node])


def _peek(file: BinaryIO) -> list[str]:
    """Return the next lines without consuming them."""
    offset = file.tell()
    lines = list(itertools.islice(iter(lambda: file.readline(LINE_BYTES_MAX), b""), LINES_AFTER))
    file.seek(offset)
    return [mask(line.decode(errors="replace")).rstrip()[:SHOWN_CHARS] for line in lines]
