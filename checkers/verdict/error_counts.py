"""Counts error messages, to quote the commonest."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable

from splitbrain.checkers.verdict.words import counted

KINDS_MAX = 1_000  # messages of further kinds are not counted
KINDS_SHOWN = 3
MESSAGE_CHARS = 200
#: What varies between occurrences of one error: paths, and words with digits.
_VARIABLE = re.compile(r"/\S*|\b\w*\d\w*")


class ErrorCounts:
    """Error messages, grouped by their text without numbers and paths.

    >>> str(ErrorCounts(["timeout", "no entry 7", "no entry 12"]))
    '"no entry 7" or similar (2 times), "timeout" (1 time)'
    """

    def __init__(self, messages: Iterable[str] = ()) -> None:
        self._counts: Counter[str] = Counter()
        self._first: dict[str, tuple[str, str]] = {}
        self._varied: set[str] = set()
        for message in messages:
            self.add(message)

    def add(self, message: str, source: str = "") -> None:
        """Count a message; `source` says where to find it."""
        message = " ".join(message.split())[:MESSAGE_CHARS]
        kind = _VARIABLE.sub("#", message)
        if kind in self._counts or len(self._counts) < KINDS_MAX:
            self._counts[kind] += 1
            first, _ = self._first.setdefault(kind, (message, source))
            if message != first:
                self._varied.add(kind)

    def __str__(self) -> str:
        quotes = []
        for kind, count in self._counts.most_common(KINDS_SHOWN):
            message, source = self._first[kind]
            similar = " or similar" if kind in self._varied else ""
            quotes.append(f'"{message}"{similar} ({counted(count, "time")}{source and f", see {source}"})')
        if others := len(self._counts) - len(quotes):
            quotes.append(f"and {counted(others, 'other kind')}")
        return ", ".join(quotes)
