"""Searches the output of the nodes for panics and failed assertions.

To stop is the right response to a disk that fails or has lost synced data. So a match is not a finding if such a
fault had reached the incarnation that wrote it (`nemesis.node_exits`).
"""

from __future__ import annotations

import itertools
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import BinaryIO

from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.record.facts import LogMatch
from splitbrain.nemesis.node_exits import excuse_of

LINE_BYTES_MAX = 64 << 10  # a longer line is searched in pieces
SHOWN_CHARS = 300
LINES_AFTER = 8
MATCHES_MAX = 10  # for each node; as many that are excused


class LogPatterns:
    """The search of one run, for these regular expressions in the log of each node."""

    def __init__(self, patterns: Sequence[str], nodes: Mapping[str, RealNode]) -> None:
        self._patterns = [re.compile(pattern) for pattern in patterns]
        self._nodes = nodes

    def search(self) -> list[LogMatch] | None:
        """Return the first matches of each node, or None without patterns; raise `OSError` if a log is unreadable."""
        if not self._patterns:
            return None
        found: list[LogMatch] = []
        for name, node in self._nodes.items():
            with node.log.open("rb") as file:
                found += self._matches(name, file)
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
                yield LogMatch(
                    node, number, message, (shown, *_peek(file)), is_excused, file.tell() - len(raw)
                )
            number += raw.endswith(b"\n")

    def _is_excused(self, node: str, offset: int) -> bool:
        return excuse_of("panic", self._nodes[node].faults_at(offset)) is not None


def _peek(file: BinaryIO) -> list[str]:
    """Return the next lines without consuming them."""
    offset = file.tell()
    lines = list(itertools.islice(iter(lambda: file.readline(LINE_BYTES_MAX), b""), LINES_AFTER))
    file.seek(offset)
    return [mask(line.decode(errors="replace")).rstrip()[:SHOWN_CHARS] for line in lines]
