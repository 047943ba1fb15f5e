"""Read one page of a history, or the tail of one that is still being written, without loading the whole file."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO, NamedTuple

import msgspec

from splitbrain.checkers.formats import unpack
from splitbrain.checkers.history import Op
from splitbrain.harness.store import files

LINES_PER_PAGE = 200
TAIL_BYTES = 65_536
BLOCK_BYTES = 1 << 18
VALUE_CHARS_MAX = 200
_decode = msgspec.json.Decoder(Op).decode
_encode = msgspec.json.Encoder().encode


class Line(NamedTuple):
    """One event of a history, formatted as a table row."""

    number: int
    time: str
    process: str
    type: str
    f: str
    key: str
    value: str
    error: str


class Page(NamedTuple):
    """A page of history lines.

    Attributes:
        next: the number of the first line of the next page; None on the last page.
    """

    lines: list[Line]
    next: int | None


def page(run_dir: Path, start: int, key: str, process: str) -> Page:
    """Return up to `LINES_PER_PAGE` lines from line `start` on, filtered by key and process unless those are empty.

    Raises:
        OSError, HistoryError: the history cannot be read.
    """
    lines: list[Line] = []
    # Byte strings that a matching line must contain, so that most other lines are skipped without being parsed.
    needles = [_encode(key)[1:-1]] if key else []  # without JSON's quotes, since the key may be a number
    if process:
        needles.append(b'"process":' + (process.encode() if process.isdecimal() else _encode(process)))
    with unpack.open_lines(run_dir / files.HISTORY) as file:
        for number, line in _candidates(file, start, needles):
            parsed = _parse_line(number, line)
            if parsed is None or (key and parsed.key != key) or (process and parsed.process != process):
                continue
            if len(lines) == LINES_PER_PAGE:
                return Page(lines, number)
            lines.append(parsed)
    return Page(lines, None)


def _candidates(file: IO[bytes], start: int, needles: Sequence[bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the numbered lines that contain all needles. Skipping blocks that lack one is ten times as fast."""
    number, partial_line = 0, b""
    while chunk := file.read(BLOCK_BYTES):
        block, newline, partial_line = (partial_line + chunk).rpartition(b"\n")
        if not newline:
            continue
        line_count = block.count(b"\n") + 1
        if number + line_count > start and all(needle in block for needle in needles):
            for line_number, line in enumerate(block.split(b"\n"), number):
                if line_number >= start and all(needle in line for needle in needles):
                    yield line_number, line
        number += line_count


def tail(run_dir: Path) -> list[Line]:
    """Return the last lines of a history that is still being written. Their numbers are unknown, and given as 0."""
    try:
        with (run_dir / files.HISTORY).open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - TAIL_BYTES))
            # The text after the last newline is a line that is still being written.
            last = deque(file.read(TAIL_BYTES).split(b"\n")[:-1], maxlen=20)
    except OSError:
        return []
    return [line for raw in last if (line := _parse_line(0, raw)) is not None]


def _parse_line(number: int, raw: bytes) -> Line | None:
    try:
        op = _decode(raw)
    except (msgspec.MsgspecError, UnicodeDecodeError):  # the header, or a line that is being written
        return None
    value = "" if op.value is None else _encode(op.value).decode("utf-8", "replace")
    if len(value) > VALUE_CHARS_MAX:
        value = f"{value[:VALUE_CHARS_MAX]}... ({len(value)} characters)"
    key = ""
    if op.key is not None:
        key = op.key if isinstance(op.key, str) else _encode(op.key).decode()
    return Line(number, f"{op.time_ns / 1e9:.6f}", str(op.process), op.type, op.f, key, value, op.error or "")
