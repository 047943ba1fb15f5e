"""Finds the exceptions that the runtimes of Python, Java, Go, Rust and Node print to a node's log, and its errors.

A server may survive them, or log one that it has handled. So only one that ends its process can change a verdict.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from splitbrain.checkers.verdict.error_counts import ErrorCounts
from splitbrain.harness.definition.config.credentials.masking import mask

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
ERROR_LINES_MAX, ERROR_LINE_CHARS = 20, 400
_ERROR_LINE = re.compile(
    r"(?i)error|exception|fatal|panic|\bcrit|caused by|\bfail|cannot|can't|could not|unable|invalid|unknown|"
    r"unrecognized|not defined|not found|no such|denied|already in use"
)
_NUMBERED_WORD = re.compile(r"\b\w*\d\w*")
_FRAME = re.compile(r"\s+(?:at |File \"|\.\.\. \d|raise |/\S+:\d)")
_USAGE = re.compile(r"(?i)\s*(?:usage\b|options:|flags:)")


def ends_with_mistake(output: Sequence[str]) -> bool:
    """Return whether the last line of an output is an exception of Python that only wrong code raises.

    >>> ends_with_mistake(["OSError: No space left", "TypeError: no operand", ""]), ends_with_mistake(["OSError: x"])
    (True, False)
    """
    last = next(filter(str.strip, reversed(output)), "")
    return last.startswith(("AttributeError:", "NameError:", "TypeError:", "UnboundLocalError:"))


def error_lines(output: Sequence[str]) -> list[str]:
    """Return the lines that report errors, each with its indented continuation, but without stack frames.

    A line that differs from an earlier one only in its numbers is left out.
    Of too many, the first and the last are kept: a cause comes first in most logs, and last in a stack trace of Java.

    >>> error_lines(["up", "Error: no start", "  at Main", "Caused by: a file", "  /a.go:7", "  is bad", "bye"])
    ['Error: no start', 'Caused by: a file', 'is bad']
    >>> error_lines(["12:01 failed: request 7F", "12:02 failed: request 80", "Usage:", "  -x  exit on error"])
    ['12:01 failed: request 7F']
    """
    lines, is_in_error, is_in_usage = [], False, False
    for line in output:
        # A list of flags has many of the words of errors.
        is_in_usage = bool(_USAGE.match(line)) or (
            is_in_usage and (not line[:1].strip() or line.endswith(":"))
        )
        if is_in_usage or _FRAME.match(line):
            continue
        is_in_error = bool(_ERROR_LINE.search(line)) or (is_in_error and line[:1].isspace())
        if is_in_error and line.strip():
            lines.append(line.strip()[:ERROR_LINE_CHARS])
    kinds: dict[str, str] = {}
    for line in lines:
        kinds.setdefault(_NUMBERED_WORD.sub("#", line), line)
    lines, half = list(kinds.values()), ERROR_LINES_MAX // 2
    return lines if len(lines) <= ERROR_LINES_MAX else [*lines[:half], "...", *lines[-half:]]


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
