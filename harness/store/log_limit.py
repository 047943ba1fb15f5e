"""The size limit of a node's stored log. A longer log keeps its start, its end, and the lines around each panic.

Each removed part is replaced by a marker line (`GAP`) that gives the original number of the next line. So the line
numbers in reports and in `log-times.json`, which refer to the original log, remain usable.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO

LOG_BYTES_MAX = 32 << 20
START_BYTES, END_BYTES = 4 << 20, 16 << 20
PANIC_BYTES = 128 << 10  # kept before and after each panic
GAP = re.compile(rb"\[splitbrain removed \d+ bytes; the log continues with line (\d{1,18})\]\n")
_GAP_TEXT = b"[splitbrain removed %d bytes; the log continues with line %d]\n"
_CHUNK_BYTES = 64 << 10  # also the shortest gap, and the longest line that is never cut


def shorten(log: Path, panic_offsets: Iterable[int]) -> None:
    """Apply the limit in place, which also works on a full disk; or raise `OSError`."""
    size = log.lstat().st_size
    if size <= LOG_BYTES_MAX:
        return
    kept_spans = [(0, START_BYTES), (size - END_BYTES, size)]
    kept_spans += [
        (max(0, offset - PANIC_BYTES), min(size, offset + PANIC_BYTES)) for offset in panic_offsets
    ]
    with log.open("rb") as source, log.open("r+b") as target:
        line_number, last_copied = 1, b""
        for start, end in sorted(kept_spans):
            if start - (position := source.tell()) >= _CHUNK_BYTES:
                line_number += _skip_lines(source, start)
                target.write(b"" if last_copied.endswith(b"\n") else b"\n")
                target.write(_GAP_TEXT % (source.tell() - position, line_number))
            if end > source.tell():
                last_copied = source.read(end - source.tell()) + source.readline(_CHUNK_BYTES)
                line_number += last_copied.count(b"\n")
                target.write(last_copied)
        target.truncate()


def _skip_lines(file: BinaryIO, offset: int) -> int:
    """Advance to the first line after an offset, and return how many lines were passed."""
    count = 0
    while chunk := file.read(min(_CHUNK_BYTES, offset - file.tell())):
        count += chunk.count(b"\n")
    return count + file.readline(_CHUNK_BYTES).count(b"\n")
