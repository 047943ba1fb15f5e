"""The log in memory (section 5.3). The storage is responsible for its durability.

Entries up to `offset` are compacted, and only the term of the last of them is known. Index 0 with term 0 is an
imaginary entry before the first, which matches every log.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from splitbrain.raft.core.types import Entry, Index, Term


def _term_of(entry: Entry) -> Term:
    return entry.term


class Log:
    """Entries without gaps, in the order of their indexes; terms never fall along it."""

    __slots__ = ("changes", "entries", "last_index", "last_term", "offset", "offset_term")

    def __init__(self, entries: Sequence[Entry] = (), offset: Index = 0, offset_term: Term = 0) -> None:
        self.entries: list[Entry] = list(entries)
        self.offset: Index = offset
        self.offset_term: Term = offset_term
        self.last_index: Index = 0
        self.last_term: Term = 0
        self.changes = 0  # counts modifications, so that monitors can detect them cheaply
        self._note_last()

    def term(self, index: Index) -> Term | None:
        """Return the term of the entry at `index`, or None if that is beyond the log or compacted."""
        if index == self.last_index:
            return self.last_term
        if self.offset < index < self.last_index:
            return self.entries[index - self.offset - 1].term
        return self.offset_term if index == self.offset else None

    def slice(self, first: Index, last: Index) -> tuple[Entry, ...]:
        """Return the entries from `first` to `last`, inclusive."""
        return tuple(self.entries[first - self.offset - 1 : last - self.offset])

    def batch(self, first: Index, count_max: int, bytes_max: int) -> tuple[tuple[Entry, ...], int]:
        """Return the entries from `first` on that fit the limits, at least one, and their size."""
        if first == self.last_index:
            last = self.entries[-1]
            return (last,), len(last.data)
        entries = self.slice(first, min(first + count_max - 1, self.last_index))
        size = 0
        for count, entry in enumerate(entries):
            size += len(entry.data)
            if size > bytes_max and count:
                return entries[:count], size - len(entry.data)
        return entries, size

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries; the first must follow the log's last."""
        assert entries[0].index == self.last_index + 1, (
            "a log has no gaps, so what is appended follows the last"
        )
        self.entries.extend(entries)
        self._note_last()

    def truncate_from(self, index: Index) -> None:
        """Remove the entry at `index` and all that follow it."""
        del self.entries[index - self.offset - 1 :]
        self._note_last()

    def compact(self, index: Index) -> None:
        """Discard the entries up to `index` (section 7)."""
        term = self.term(index)
        assert term is not None, "only what the log has can be compacted"
        del self.entries[: index - self.offset]
        self.offset, self.offset_term = index, term
        self.changes += 1

    def restart_at(self, index: Index, term: Term) -> None:
        """Discard all entries, because a snapshot up to `index` replaces them."""
        self.entries = []
        self.offset, self.offset_term = index, term
        self._note_last()

    def last_not_above(self, index: Index, term: Term) -> tuple[Index, Term]:
        """Return the index and term of this log's last entry with an index <= `index` and a term <= `term`.

        That is the last point where this log may agree with another log that has `term` at `index`: terms never
        decrease along a log, so the other log has no higher term up to there. One rejection thus skips all entries of
        higher terms (section 5.3). Compacted entries are unknown, so the logs may agree anywhere among them.
        """
        within = min(index, self.last_index)
        if within < self.offset:
            return within, term
        count = bisect_right(self.entries, term, hi=within - self.offset, key=_term_of)
        if count:
            return self.offset + count, self.entries[count - 1].term
        # No entry in memory qualifies: try the last compacted one, and otherwise the index before it.
        return (self.offset, self.offset_term) if self.offset_term <= term else (self.offset - 1, term)

    def _note_last(self) -> None:
        self.changes += 1
        if self.entries:
            self.last_index, self.last_term = self.entries[-1].index, self.entries[-1].term
        else:
            self.last_index, self.last_term = self.offset, self.offset_term
