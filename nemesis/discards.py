"""The record of what a disk fault has discarded, for the report of a failure.

>>> (one,) = summarize([Discard("wal", 1_500_000_000, 0, 512), Discard("wal", 1_750_000_000, 512, 600)])
>>> print(one)
bytes 0 to 599 of wal, written from 1.500 s to 1.750 s
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

import msgspec
from msgspec.structs import replace

DISCARDS_MAX = 20  # the most that are recorded for one power loss or restart
STRICT_ONLY = "only --crash-model strict loses this, ext4 does not"
Kind = Literal["write", "dropped write", "truncation", "creation", "rename", "removal"]


class Discard(msgspec.Struct, frozen=True):
    """A change that never reached the disk.

    Attributes:
        at_ns: when the program made it.
        start, end: for a write, the byte range [start, end). For a truncation, `start` is the new size. For
            anything but a write, `end` is 0.
        kind: a `dropped write` is one whose sync failed.
        span_ns: if adjacent writes were merged, the time from the first to the last.
        is_strict_only: whether the crash model `ext4` would have kept it, because of a sync or because a later
            change has survived.
    """

    file: str
    at_ns: int
    start: int = 0
    end: int = 0
    kind: Kind = "write"
    span_ns: int = 0
    is_strict_only: bool = False

    def __str__(self) -> str:
        first, last = (f"{ns / 1e9:.3f} s" for ns in (self.at_ns, self.at_ns + self.span_ns))
        when = f"at {first}" if first == last else f"from {first} to {last}"
        if not self.end:
            size = f" to {self.start} bytes" if self.kind == "truncation" else ""
            return f"the {self.kind} of {self.file}{size}, made {when}"
        cause = " and dropped by a failed sync" if self.kind == "dropped write" else ""
        return f"bytes {self.start} to {self.end - 1} of {self.file}, written {when}{cause}"


def summarize(discards: Iterable[Discard]) -> tuple[Discard, ...]:
    """Merge adjacent writes, and sort by time. Of more than `DISCARDS_MAX`, keep the earliest and the latest."""
    merged: list[Discard] = []
    for item in sorted(discards, key=lambda item: (item.file, item.kind, item.start)):
        last = merged[-1] if merged else None
        # Only writes have an `end`. Merge one that touches or overlaps the previous one of its file and kind.
        if last and item.end and (last.file, last.kind) == (item.file, item.kind) and item.start <= last.end:
            at_ns = min(last.at_ns, item.at_ns)
            until_ns = max(last.at_ns + last.span_ns, item.at_ns + item.span_ns)
            merged[-1] = replace(last, end=max(last.end, item.end), at_ns=at_ns, span_ns=until_ns - at_ns)
        else:
            merged.append(item)
    merged.sort(key=lambda item: item.at_ns)
    if len(merged) > DISCARDS_MAX:  # keep one of the middle, preferably one that depends on the crash model
        middle = slice(DISCARDS_MAX // 2 - 1, -DISCARDS_MAX // 2)
        merged[middle] = [max(merged[middle], key=lambda item: item.is_strict_only)]
    # A file name need not be valid UTF-8, but JSON must be.
    return tuple(replace(item, file=item.file.encode(errors="backslashreplace").decode()) for item in merged)
