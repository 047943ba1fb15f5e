"""What the time axis and the charts of a page show of a history, read line by line.

Rules of this module
    1. Memory is bounded whatever the history's length: of more than `OPERATIONS_MAX` operations those around one moment
       are kept, as many as fit; counts and latencies of all go into at most `SLOTS_MAX` stretches of time.
    2. A line that cannot be read ends the reading: a run may have been killed while it wrote it.
"""

from __future__ import annotations

import contextlib
import math
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Literal

import msgspec

from splitbrain.checkers.formats.unpack import open_lines

OPERATIONS_MAX = 100_000
SLOTS_MAX = 240
SLOT_US = 50_000  # at first; doubled whenever there would be too many
TEXT_CHARS = 160
CHUNK_BYTES = 1 << 20
OUTCOMES = ("ok", "refused", "failed", "unknown")
OK, REFUSED, FAILED, UNKNOWN = range(4)
#: Places in `Operations.rows`.
CALL, TOOK, PROCESS, F, KEY, ASKED, ANSWER, NODE, ERROR, OUTCOME, FROM, TO = range(12)
COLUMNS = ("call", "took", "process", "f", "key", "asked", "answer", "node", "error", "outcome", "from", "to")
BUCKETS_PER_DECADE = 8
BUCKETS = 8 * BUCKETS_PER_DECADE  # from a microsecond to a hundred seconds


class _Short(msgspec.Struct, gc=False):
    """What is counted of a line of `harness.record`."""

    type: Literal["invoke", "ok", "fail", "info"]
    process: int | str
    time_ns: int = 0
    error: str | None = None


class _Line(_Short, gc=False, kw_only=True):
    """What is shown of it, with values as they are written."""

    f: str
    index: int = -1
    key: msgspec.Raw = msgspec.Raw(b"")
    value: msgspec.Raw = msgspec.Raw(b"")
    node: str | None = None


class _Words(dict[str, int]):
    """Numbers of texts, in the order of their first use."""

    def __missing__(self, text: str) -> int:
        number = self[text] = len(self)
        return number


@dataclass(slots=True)
class Slots:
    """Stretches of equal length: how many operations ended in each, by outcome, and how long they took."""

    width_us: int = SLOT_US
    ended: list[list[int]] = field(default_factory=list)
    took: list[list[int]] = field(default_factory=list)

    def add(self, at_us: int, outcome: int, took_us: int) -> None:
        """An operation that ended."""
        slot = self.of(at_us)
        self.ended[slot][outcome] += 1
        self.took[slot][bucket_of(took_us)] += 1

    def of(self, at_us: int) -> int:
        """Which of them that moment is in; there is one then."""
        while (slot := at_us // self.width_us) >= SLOTS_MAX:
            self._halve()
        while len(self.ended) <= slot:
            self.ended.append([0] * len(OUTCOMES))
            self.took.append([0] * BUCKETS)
        return slot

    def _halve(self) -> None:
        self.width_us *= 2
        for table in (self.ended, self.took):
            pairs = [table[at : at + 2] for at in range(0, len(table), 2)]
            table[:] = [[sum(column) for column in zip(*pair, strict=True)] for pair in pairs]


_BOUNDS_NS = [math.ceil(1000 * 10 ** (bucket / BUCKETS_PER_DECADE)) for bucket in range(1, BUCKETS)]


def bucket_of(took_us: int) -> int:
    """The number of a length of time, by its logarithm."""
    return bisect_right(_BOUNDS_NS, took_us * 1000)


def ms_of(bucket: int) -> float:
    """The middle of a bucket in milliseconds."""
    return float(10 ** ((bucket + 0.5) / BUCKETS_PER_DECADE)) / 1000


@dataclass(slots=True)
class Operations:
    """Operations of clients as columns, in the order in which they ended, and what all of them add up to.

    Attributes:
        rows: of those that are kept, as `COLUMNS` says: call and length in microseconds (-1: it never ended), process,
            numbers of texts, outcome, index of its call and of its end.
        total: how many there were.
        end_us: the time of the last line.
        cut: whether the last line is not whole.
    """

    rows: list[tuple[int, ...]] = field(default_factory=list)
    words: _Words = field(default_factory=_Words)
    keys: _Words = field(default_factory=_Words)
    slots: Slots = field(default_factory=Slots)
    total: int = 0
    end_us: int = 0
    cut: bool = False


def read(history: Path, about: int, *, middle_us: int | None, length_us: int) -> Operations:
    """Read the history of a run.

    Args:
        history: its file, compressed or not.
        about: how many operations it has, as far as that is known.
        middle_us: of a long history operations around this time are kept; None for those at its begin.
        length_us: of the run.
    """
    with open_lines(history) as file:
        return read_lines(file, about, middle_us=middle_us, length_us=length_us)


def read_lines(file: IO[bytes], about: int, *, middle_us: int | None, length_us: int) -> Operations:
    """Read a history in JSON lines from an open file; see `read`. A line without a name has its text as its value."""
    from_us, to_us = 0, 1 << 62
    if about > OPERATIONS_MAX:
        span_us = length_us * OPERATIONS_MAX // about
        from_us = max(0, (middle_us or 0) - span_us // 2)
        to_us = from_us + span_us
    found = Operations()
    begun: dict[int | str, _Short] = {}
    for lines, is_far in _lines(file, found, from_us, to_us):
        if is_far:
            _count(found, begun, lines)
            continue
        for line in lines:
            if line.type == "invoke":
                begun[line.process] = line
            elif (call := begun.pop(line.process, None)) is not None and type(line.process) is int:
                _ended(found, call, line, from_us, to_us)
    for process, call in begun.items():
        if type(process) is int:
            _ended(found, call, None, from_us, to_us)
    return found


def _lines(
    file: IO[bytes], found: Operations, from_us: int, to_us: int
) -> Iterator[tuple[Sequence[_Short], bool]]:
    """All lines up to the first that is none, many at a time, and whether these are far from the moment."""
    whole, short = msgspec.json.Decoder(_Line), msgspec.json.Decoder(_Short)
    is_first = True
    while block := file.read(CHUNK_BYTES):
        block += file.readline()
        if is_first and block.startswith(b'{"splitbrain"'):
            block = block.partition(b"\n")[2]
        is_first = False
        try:
            is_far = bool(block) and (
                short.decode(block[block.rfind(b"\n", 0, -1) + 1 :]).time_ns // 1000 < from_us
                or short.decode(block[: block.find(b"\n") + 1] or block).time_ns // 1000 > to_us
            )
            yield (short if is_far else whole).decode_lines(block), is_far
        except (msgspec.DecodeError, UnicodeDecodeError):
            lines: list[_Short] = []
            for line in block.splitlines():
                try:
                    lines.append(whole.decode(line))
                except (msgspec.DecodeError, UnicodeDecodeError):
                    found.cut = True
                    break
            yield lines, False
            if found.cut:
                return


def _count(found: Operations, begun: dict[int | str, _Short], lines: Sequence[_Short]) -> None:
    """What `_ended` does with operations that are not drawn: most of a long history, so that each step here counts."""
    slots = found.slots
    from_ns = to_ns = 0  # the slot of the line before
    for line in lines:
        if line.type == "invoke":
            begun[line.process] = line
            continue
        process, at_ns = line.process, line.time_ns
        call = begun.pop(process, None)
        if call is None or process.__class__ is str:
            continue
        if not from_ns <= at_ns < to_ns:
            slot, width_ns = slots.of(at_ns // 1000), slots.width_us * 1000
            from_ns, to_ns = slot * width_ns, (slot + 1) * width_ns
            ended, took = slots.ended[slot], slots.took[slot]
        ended[OK if line.type == "ok" else _outcome(line)] += 1
        took[bisect_right(_BOUNDS_NS, at_ns - call.time_ns)] += 1
        found.total += 1
    if lines:
        found.end_us = max(found.end_us, lines[-1].time_ns // 1000)


def _ended(found: Operations, call: _Short, line: _Short | None, from_us: int, to_us: int) -> None:
    found.total += 1
    call_us = call.time_ns // 1000
    ended_us = call_us if line is None else line.time_ns // 1000
    found.end_us = max(found.end_us, ended_us)
    outcome = UNKNOWN if line is None else OK if line.type == "ok" else _outcome(line)
    if line is not None:
        found.slots.add(ended_us, outcome, ended_us - call_us)
    if ended_us < from_us or call_us > to_us or len(found.rows) >= OPERATIONS_MAX:
        return
    if isinstance(call, _Line) and (line is None or isinstance(line, _Line)):
        found.rows.append(_row(found, call, line, ended_us - call_us, outcome))


def _row(found: Operations, call: _Line, line: _Line | None, took_us: int, outcome: int) -> tuple[int, ...]:
    words = found.words
    asked = _text(call.value)
    answer = _text(line.value) or "null" if line is not None and outcome == OK else ""
    f = call.f
    if not f and asked.startswith('"'):
        f, asked, answer = msgspec.json.decode(call.value, type=str), "", ""
    return (
        call.time_ns // 1000,
        -1 if line is None else took_us,
        int(call.process),
        words[f],
        found.keys[_text(call.key)],
        words[asked],
        words["" if answer == asked else answer],
        words[(line.node if line is not None else None) or ""],
        words[(line.error if line is not None else None) or ""],
        outcome,
        call.index,
        -1 if line is None else line.index,
    )


def _outcome(line: _Short) -> int:
    if line.type == "info":
        return UNKNOWN
    return REFUSED if line.error == "mismatch" else FAILED


def _text(value: msgspec.Raw) -> str:
    text = bytes(value).decode(errors="replace")
    if text == "null":
        return ""
    return text if len(text) <= TEXT_CHARS else text[: TEXT_CHARS - 1] + "\u2026"


def called(f: str, asked: str, answer: str) -> str:
    """An operation in a few words, as what checks say has it; `text` of `static/page.js` does the same.

    >>> called("read", "", "7"), called("cas", "[12,6]", ""), called("write", "[12,6]", "")
    ('read -> 7', 'cas 12 to 6', 'write [12,6]')
    """
    if f == "cas" and not answer:
        with contextlib.suppress(msgspec.DecodeError, ValueError):  # one that was cut short
            old, new = msgspec.json.decode(asked, type=tuple[msgspec.Raw, msgspec.Raw])
            return f"cas {bytes(old).decode()} to {bytes(new).decode()}"
    return " ".join(filter(None, (f, asked, answer and f"-> {answer}")))
