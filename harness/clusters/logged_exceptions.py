"""Finds the exceptions that the runtimes of Python, Java, Go, Rust and Node print to a node's log.

A server may survive them, or log one that it has handled. So they are evidence for a report, and change no verdict.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from splitbrain.checkers.verdict.error_counts import ErrorCounts
from splitbrain.harness.config.credentials.masking import mask

BLOCK_CHARS = 4 << 20  # an exception that spans two blocks may be missed
#: The group of each pattern is the message. A pattern is tried only on a block that has its key, which is much faster.
_FORMS = {
    # Python. In an exception group, each line begins with a bar.
    "Traceback": r"Traceback \(most recent call last\):\n(?: .*\n){1,2000}?(?: +\| )?(\w.*)",
    # Java: a dead thread, and any stack trace.
    "in thread": r'Exception in thread "[^"\n]*" (\S.*)',
    "\n\tat ": r"^((?:[\w$]+\.)+[\w$]+(?:: .*)?)\n(?:\S.*\n){0,3}\tat ",
    # Node.
    "\n    at ": r"\b(\w*(?:Error|Exception)(?: \[\w+\])?(?:: .*)?)\n(?:(?!.*Error).*\n){0,5}?    at ",
    # Go, whose HTTP server survives the panic of a handler.
    "goroutine ": r"((?:^panic: |^fatal error: |\bpanic serving ).*)",
    # Rust.
    "panicked at": r"(thread '.*' .*panicked at (?:.*:\n)?.*)",
}


def commonest_exceptions(logs: Iterable[Path], ignored: Sequence[re.Pattern[str]] = ()) -> str:
    """Quote the commonest exceptions in these logs, except those that match a pattern; "" if there are none."""
    counts = ErrorCounts()
    for log in logs:
        with contextlib.suppress(OSError):  # the search for panics reports it
            for line_number, message in _exceptions(log):
                if not any(pattern.search(message) for pattern in ignored):
                    counts.add(mask(message), f"line {line_number} of nodes/{log.name}")
    return str(counts)


def _exceptions(log: Path) -> Iterator[tuple[int, str]]:
    line_number = 1
    with log.open(encoding="utf-8", errors="replace") as file:
        while block := file.read(BLOCK_CHARS) + file.readline(BLOCK_CHARS):
            messages = {
                match.start(1): match[1]
                for key, pattern in _FORMS.items()
                if key in block
                for match in re.finditer(pattern, block, re.MULTILINE)
            }
            position = 0
            for start, message in sorted(messages.items()):
                line_number += block.count("\n", position, start)
                position = start
                yield line_number, message
            line_number += block.count("\n", position)
