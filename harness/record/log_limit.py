"""The size limit of a stored log. A longer one keeps its start, its end, and the lines around each panic.

A remark stands for each gap, with the number that the next line had. Reports and `log-times.json` use those numbers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO

LOG_BYTES_MAX = 32 << 20
START_BYTES, END_BYTES = 4 << 20, 16 << 20
PANIC_BYTES = 128 << 10  # before and after each
GAP = re.compile(rb"\[splitbrain removed \d+ bytes; the log continues with line (\d{1,18})\]\n")
_GAP_TEXT = b"[splitbrain removed %d bytes; the log continues with line %d]\n"
_CHUNK_BYTES = 64 << 10  # also the shortest gap, and the longest line that is never cut


def shorten(log: Path, panic_offsets: Iterable[int]) -> None:
    """Apply the limit in place, which also works on a full disk; or raise `OSError`."""
    size = log.lstat().st_size
    if size <= LOG_BYTES_MAX:
        return
    spans = [(0, START_BYTES), (size - END_BYTES, size)]
    spans += [(max(0, offset - PANIC_BYTES), min(size, offset + PANIC_BYTES)) for offset in panic_offsets]
    with log.open("rb") as source, log.open("r+b") as target:
        number, kept = 1, b""
        for start, end in sorted(spans):
            if start - (position := source.tell()) >= _CHUNK_BYTES:
                number += _skip_lines(source, start)
                target.write(b"" if kept.endswith(b"\n") else b"\n")
                target.write(_GAP_TEXT % (source.tell() - position, number))
            if end > source.tell():
                kept = source.read(end - source.tell()) + source.readline(_CHUNK_BYTES)
                number += kept.count(b"\n")
                target.write(kept)
        target.truncate()


def _skip_lines(file: BinaryIO, offset: int) -> int:
    """Advance to the first line after an offset, and return how many lines were passed."""
    count = 0
    while chunk := file.read(min(_CHUNK_BYTES, offset - file.tell())):
        count += chunk.count(b"\n")
    return count + file.readline(_CHUNK_BYTES).count(b"\n")
