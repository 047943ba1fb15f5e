"""Searches the output of the nodes for panics and failed assertions.

A node is right to stop if its disk fails or has lost synced data. So a match is *excused*, and not reported as a bug,
if such a fault had affected the process that logged it (`nemesis.node_exits`).
"""

from __future__ import annotations

import contextlib
import io
import os
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import BinaryIO

from splitbrain.harness.clusters.logged_exceptions import commonest_exceptions
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.definition.config.credentials.masking import declare_public, mask
from splitbrain.harness.store.backtraces import source_of_panic
from splitbrain.harness.store.facts import LogMatch
from splitbrain.nemesis.node_exits import excuse_of

LINE_BYTES_MAX = 64 << 10  # a longer line is searched in pieces
POLL_BYTES_MAX = 128 << 10  # `search_new` reads at most this much of each log, so as not to stall the clients
SHOWN_CHARS = 300  # reported lines are cut to this length
LINES_BEFORE = LINES_AFTER = 8  # the lines of context that are reported with a match
CONTEXT_BYTES = 8 << 10  # on each side of a match, in which its backtrace is looked for
REPEATS_MAX = 200  # of one message in a search; later ones are not examined for another source
#: For each node: the matches with one message, and the messages. Excused matches are counted separately.
MATCHES_MAX = 10
_NUMBER = re.compile(r"\b[a-f]*\d\w*|\d+")  # decimal or hexadecimal; messages may differ in these


class LogPatterns:
    """The search of one run, for these regular expressions in the log of each node."""

    def __init__(self, patterns: Sequence[str], nodes: Mapping[str, RealNode]) -> None:
        self._patterns = [re.compile(pattern) for pattern in patterns]
        self._nodes = nodes
        declare_public([*patterns, *nodes])  # signatures and reports quote these
        self._searched = dict.fromkeys(nodes, 0)  # the byte offset up to which `search_new` has read

    def search_new(self) -> list[LogMatch]:
        """Return the matches in the lines that were completed since the last call; line numbers count from there."""
        matches: list[LogMatch] = []
        if not self._patterns:
            return matches
        for name, node in self._nodes.items():
            with contextlib.suppress(OSError), node.log.open("rb") as file:  # `search` reports the error
                base = file.seek(self._searched[name])
                data = file.read(POLL_BYTES_MAX)
                # Leave an incomplete last line for the next call, unless it alone fills the buffer.
                if b"\n" in data or len(data) < POLL_BYTES_MAX:
                    data = data[: data.rfind(b"\n") + 1]
                self._searched[name] += len(data)
                matches += self._matches(name, io.BytesIO(data), base)
        return matches

    def search(self) -> list[LogMatch] | str | None:
        """Search the whole logs, and return the first matches of each node; None if there are no patterns.

        If a log is incomplete or unreadable and no unexcused match was found, return that error message instead, since
        the missing part may hold a panic.
        """
        if not self._patterns:
            return None
        matches: list[LogMatch] = []
        log_errors = [
            f"the log of {name} is incomplete: {node.log_error}"
            for name, node in self._nodes.items()
            if node.log_error
        ]
        for name, node in self._nodes.items():
            try:
                with node.log.open("rb") as file:
                    size = os.fstat(file.fileno()).st_size
                    matches += self._matches(name, file)
                    if file.tell() < size:
                        log_errors.append(
                            f"the search in the log of {name} ended after {MATCHES_MAX} kinds of panic"
                        )
            except OSError as error:
                log_errors.append(f"{node.log} cannot be searched: {error.strerror}")
        if log_errors and all(match.is_excused for match in matches):
            return log_errors[0]
        return [match._replace(why_partial=log_errors[0]) for match in matches] if log_errors else matches

    def other_exceptions(self) -> str:
        """Quote the commonest exceptions that match no pattern."""
        return commonest_exceptions((node.log for node in self._nodes.values()), self._patterns)

    def _matches(self, node: str, file: BinaryIO, base: int = 0) -> Iterator[LogMatch]:
        """Yield the matches in `file`, which holds the node's log from the byte offset `base` on."""
        # By whether they are excused. Repeats of a panic that the user accepts must not hide another.
        counts: dict[bool, Counter[str]] = {True: Counter(), False: Counter()}
        repeats: Counter[tuple[bool, str]] = Counter()
        for line_number, raw_line in self._candidates(file):
            line = raw_line.decode(errors="replace").rstrip("\r\n")
            match = next(filter(None, (pattern.search(line) for pattern in self._patterns)), None)
            offset = base + file.tell() - len(raw_line)
            excuse = self.excuse_at(node, offset) if match else None
            is_excused = excuse is not None
            if match and len(counts[is_excused]) < MATCHES_MAX:
                masked = mask(line)
                # Masking secrets can change the line's length, so find where the match begins in the masked line.
                start = len(os.path.commonprefix([masked, mask(line[: match.start()])]))  # noqa: RUF071 - no paths
                # `shown` is the line around the match, and `message` is the line from the match on.
                shown = masked[max(0, start - SHOWN_CHARS // 2) :][:SHOWN_CHARS]
                message = masked[start:][:SHOWN_CHARS]
                repeats[repeat := (is_excused, _NUMBER.sub("", message))] += 1
                if repeats[repeat] > REPEATS_MAX:
                    continue
                before, after = _context(self._nodes[node], offset, offset + len(raw_line))
                if message.rstrip().endswith(":"):  # as in Rust, the message is on the next line
                    message = f"{message.rstrip()} {next(filter(None, after), '').strip()}".rstrip()
                source = source_of_panic(before, masked[:start], after)
                counts[is_excused][kind := _NUMBER.sub("", message) + source] += 1
                if counts[is_excused][kind] <= MATCHES_MAX:
                    lines, preceding = (shown, *after[:LINES_AFTER]), tuple(before[-LINES_BEFORE:])
                    yield LogMatch(node, line_number, message, lines, excuse, offset, preceding, source)
            if len(counts[False]) == MATCHES_MAX:  # enough unexcused matches
                return

    def _candidates(self, file: BinaryIO) -> Iterator[tuple[int, bytes]]:
        """Yield the lines that may match, each with its number, leaving the file positioned just after that line.

        The file is read in blocks. A block without any match is skipped, which is much faster than yielding its lines.
        """
        line_number = 1
        while block := file.read(LINE_BYTES_MAX) + file.readline(LINE_BYTES_MAX):
            lines = [line.rstrip("\r") for line in set(block.decode(errors="replace").split("\n"))]
            if not any(any(map(pattern.search, lines)) for pattern in self._patterns):
                line_number += block.count(b"\n")
                continue
            end = file.tell()
            file.seek(end - len(block))
            while file.tell() < end and (raw_line := file.readline(LINE_BYTES_MAX)):
                yield line_number, raw_line
                line_number += raw_line.endswith(b"\n")  # the pieces of an overlong line share one number

    def excuse_at(self, node: str, offset: int) -> str | None:
        """Return the excuse for a panic at this offset of a node's log, if it has one."""
        return excuse_of("panic", self._nodes[node].faults_at(offset))


def _context(node: RealNode, start: int, end: int) -> tuple[list[str], list[str]]:
    """Return the lines that the same incarnation logged before and after the one between these offsets."""
    begins = [incarnation.log_offset for incarnation in node.incarnations]
    first = max([0, start - CONTEXT_BYTES, *(begin for begin in begins if begin <= start)])
    last = min([end + CONTEXT_BYTES, *(begin for begin in begins if begin >= end)])
    with node.log.open("rb") as file:
        file.seek(first)
        before = file.read(start - first)
        file.seek(end)
        after = file.read(last - end)
        if last not in begins:  # a line that is cut could hold a part of a secret, which masking would miss
            after += file.readline(LINE_BYTES_MAX)
    if first not in (0, *begins):
        before = before.partition(b"\n")[2]
    return _masked_lines(before), _masked_lines(after)


def _masked_lines(data: bytes) -> list[str]:
    return [mask(line.decode(errors="replace")).rstrip()[:SHOWN_CHARS] for line in data.splitlines()]
