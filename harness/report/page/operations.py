"""Reads a history into the data for the page: a table of operations to draw, and statistics for the charts.

Memory is bounded whatever the history's length. If it has more than `OPERATIONS_MAX` operations, the table keeps only
those in a window of time around the failure. The statistics cover all operations, in at most `SLOTS_MAX` intervals.

Reading stops at the first malformed line, since a run may have been killed while writing it.

As in Jepsen, `f` is the kind of an operation. The process of a client is an int; that of the nemesis is a string, and
its lines are skipped.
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
SLOT_US = 50_000  # the initial width of a slot; doubled whenever there would be too many
TEXT_CHARS = 160
CHUNK_BYTES = 1 << 20
#: "refused" means that a condition, as of a `cas`, did not hold; the history calls that error "mismatch".
OUTCOMES = ("ok", "refused", "failed", "unknown")
OK, REFUSED, FAILED, UNKNOWN = range(4)
#: The columns of `Operations.rows`, and their names in `static/page.js`.
START_US, LATENCY_US, PROCESS, F, KEY, ARGUMENT, RESULT, NODE, ERROR, OUTCOME = range(10)
INVOKE_INDEX, COMPLETE_INDEX = 10, 11
COLUMNS = ("call", "took", "process", "f", "key", "asked", "answer", "node", "error", "outcome", "from", "to")
BUCKETS_PER_DECADE = 8  # of the logarithmic histogram of latencies
BUCKETS = 8 * BUCKETS_PER_DECADE  # from a microsecond to a hundred seconds


class _BriefLine(msgspec.Struct, gc=False):
    """The fields of a history line that the statistics need. Decoding only these is faster."""

    type: Literal["invoke", "ok", "fail", "info"]
    process: int | str
    time_ns: int = 0
    error: str | None = None


class _FullLine(_BriefLine, gc=False, kw_only=True):
    """All fields of a history line that the table needs; keys and values stay raw JSON."""

    f: str
    index: int = -1
    key: msgspec.Raw = msgspec.Raw(b"")
    value: msgspec.Raw = msgspec.Raw(b"")
    node: str | None = None


class _StringTable(dict[str, int]):
    """A string table: it numbers texts in the order of their first use."""

    def __missing__(self, text: str) -> int:
        number = self[text] = len(self)
        return number


@dataclass(slots=True)
class Slots:
    """Statistics for consecutive time intervals (slots) of equal width.

    Attributes:
        outcome_counts: for each slot, the number of operations that completed in it, by outcome.
        histograms: for each slot, the number of these operations in each latency bucket.
    """

    width_us: int = SLOT_US
    outcome_counts: list[list[int]] = field(default_factory=list)
    histograms: list[list[int]] = field(default_factory=list)

    def add(self, at_us: int, outcome: int, latency_us: int) -> None:
        """Count an operation that completed at `at_us`."""
        slot = self.of(at_us)
        self.outcome_counts[slot][outcome] += 1
        self.histograms[slot][bucket_of(latency_us)] += 1

    def of(self, at_us: int) -> int:
        """Return the index of the slot for this time, adding or merging slots as needed."""
        while (slot := at_us // self.width_us) >= SLOTS_MAX:
            self._merge_pairs()
        while len(self.outcome_counts) <= slot:
            self.outcome_counts.append([0] * len(OUTCOMES))
            self.histograms.append([0] * BUCKETS)
        return slot

    def _merge_pairs(self) -> None:
        self.width_us *= 2
        for per_slot in (self.outcome_counts, self.histograms):
            pairs = [per_slot[at : at + 2] for at in range(0, len(per_slot), 2)]
            per_slot[:] = [[sum(column) for column in zip(*pair, strict=True)] for pair in pairs]


#: The latency at which each bucket ends.
_BOUNDS_NS = [math.ceil(1000 * 10 ** (bucket / BUCKETS_PER_DECADE)) for bucket in range(1, BUCKETS)]


def bucket_of(latency_us: int) -> int:
    """Return the histogram bucket of a latency."""
    return bisect_right(_BOUNDS_NS, latency_us * 1000)


def ms_of(bucket: int) -> float:
    """Return the middle of a bucket in milliseconds."""
    return float(10 ** ((bucket + 0.5) / BUCKETS_PER_DECADE)) / 1000


@dataclass(slots=True)
class Operations:
    """The clients' operations: a table of those to draw, in order of completion, and statistics of all.

    Attributes:
        rows: one tuple for each operation. `KEY` is a number in `keys`; `F`, `ARGUMENT`, `RESULT`, `NODE` and
            `ERROR` are numbers in `strings`. `LATENCY_US` and `COMPLETE_INDEX` are -1 if it never completed.
        total: the number of all operations.
        end_us: the time of the last line.
        is_truncated: reading stopped at a malformed line.
    """

    rows: list[tuple[int, ...]] = field(default_factory=list)
    strings: _StringTable = field(default_factory=_StringTable)
    keys: _StringTable = field(default_factory=_StringTable)
    slots: Slots = field(default_factory=Slots)
    total: int = 0
    end_us: int = 0
    is_truncated: bool = False


def read(history: Path, estimated_ops: int, *, middle_us: int | None, length_us: int) -> Operations:
    """Read the history of a run.

    Args:
        history: its file, compressed or not.
        estimated_ops: roughly how many operations it has.
        middle_us: the centre of the window for a long history; None puts the window at the start.
        length_us: the duration of the run.
    """
    with open_lines(history) as file:
        return read_lines(file, estimated_ops, middle_us=middle_us, length_us=length_us)


def read_lines(file: IO[bytes], estimated_ops: int, *, middle_us: int | None, length_us: int) -> Operations:
    """Like `read`, from an open file.

    A line with an empty `f` carries a ready-made description of its operation as its value, which is shown as it is.
    """
    from_us, to_us = 0, 1 << 62  # the window is unbounded, unless there are too many operations
    if estimated_ops > OPERATIONS_MAX:
        span_us = length_us * OPERATIONS_MAX // estimated_ops
        from_us = max(0, (middle_us or 0) - span_us // 2)
        to_us = from_us + span_us
    table = Operations()
    pending: dict[int | str, _BriefLine] = {}
    for lines, is_outside in _lines(file, table, from_us, to_us):
        if is_outside:
            _count_only(table, pending, lines)
            continue
        for line in lines:
            if line.type == "invoke":
                pending[line.process] = line
            elif (invocation := pending.pop(line.process, None)) is not None and type(line.process) is int:
                _add_operation(table, invocation, line, from_us, to_us)
    for process, invocation in pending.items():  # operations that never completed
        if type(process) is int:
            _add_operation(table, invocation, None, from_us, to_us)
    return table


def _lines(
    file: IO[bytes], table: Operations, from_us: int, to_us: int
) -> Iterator[tuple[Sequence[_BriefLine], bool]]:
    """Yield the decoded lines in blocks, each with whether the whole block lies outside the window."""
    full_decoder, brief_decoder = msgspec.json.Decoder(_FullLine), msgspec.json.Decoder(_BriefLine)
    is_first = True
    while block := file.read(CHUNK_BYTES):
        block += file.readline()
        if is_first and block.startswith(b'{"splitbrain"'):  # the header
            block = block.partition(b"\n")[2]
        is_first = False
        try:
            # Lines are in order of time, so the first and the last tell whether the block misses the window.
            last_line = block[block.rfind(b"\n", 0, -1) + 1 :]
            first_line = block[: block.find(b"\n") + 1] or block
            is_outside = bool(block) and (
                brief_decoder.decode(last_line).time_ns // 1000 < from_us
                or brief_decoder.decode(first_line).time_ns // 1000 > to_us
            )
            yield (brief_decoder if is_outside else full_decoder).decode_lines(block), is_outside
        except (msgspec.DecodeError, UnicodeDecodeError):
            # Decode the block line by line, to keep what precedes the malformed one.
            lines: list[_BriefLine] = []
            for line in block.splitlines():
                try:
                    lines.append(full_decoder.decode(line))
                except (msgspec.DecodeError, UnicodeDecodeError):
                    table.is_truncated = True
                    break
            yield lines, False
            if table.is_truncated:
                return


def _count_only(table: Operations, pending: dict[int | str, _BriefLine], lines: Sequence[_BriefLine]) -> None:
    """Add lines outside the window to the statistics. This is the hot loop, so `Slots.add` is inlined."""
    slots = table.slots
    from_ns = to_ns = 0  # the bounds of the previous line's slot
    for line in lines:
        if line.type == "invoke":
            pending[line.process] = line
            continue
        process, at_ns = line.process, line.time_ns
        invocation = pending.pop(process, None)
        if invocation is None or process.__class__ is str:
            continue
        if not from_ns <= at_ns < to_ns:
            slot, width_ns = slots.of(at_ns // 1000), slots.width_us * 1000
            from_ns, to_ns = slot * width_ns, (slot + 1) * width_ns
            outcome_counts, histogram = slots.outcome_counts[slot], slots.histograms[slot]
        outcome_counts[OK if line.type == "ok" else _outcome(line)] += 1
        histogram[bisect_right(_BOUNDS_NS, at_ns - invocation.time_ns)] += 1
        table.total += 1
    if lines:
        table.end_us = max(table.end_us, lines[-1].time_ns // 1000)


def _add_operation(
    table: Operations, invocation: _BriefLine, completion: _BriefLine | None, from_us: int, to_us: int
) -> None:
    """Add an operation to the statistics, and to the table if it is in the window."""
    table.total += 1
    start_us = invocation.time_ns // 1000
    ended_us = start_us if completion is None else completion.time_ns // 1000
    table.end_us = max(table.end_us, ended_us)
    outcome = UNKNOWN if completion is None else OK if completion.type == "ok" else _outcome(completion)
    if completion is not None:
        table.slots.add(ended_us, outcome, ended_us - start_us)
    if ended_us < from_us or start_us > to_us or len(table.rows) >= OPERATIONS_MAX:
        return
    if isinstance(invocation, _FullLine) and (completion is None or isinstance(completion, _FullLine)):
        table.rows.append(_row(table, invocation, completion, ended_us - start_us, outcome))


def _row(
    table: Operations, invocation: _FullLine, completion: _FullLine | None, latency_us: int, outcome: int
) -> tuple[int, ...]:
    strings = table.strings
    argument = _text(invocation.value)
    result = (_text(completion.value) or "null") if completion is not None and outcome == OK else ""
    f = invocation.f
    if not f and argument.startswith('"'):  # a ready-made description; see `read_lines`
        f, argument, result = msgspec.json.decode(invocation.value, type=str), "", ""
    return (
        invocation.time_ns // 1000,
        -1 if completion is None else latency_us,
        int(invocation.process),
        strings[f],
        table.keys[_text(invocation.key)],
        strings[argument],
        strings["" if result == argument else result],  # a write's completion only repeats its argument
        strings[(completion.node if completion is not None else None) or ""],
        strings[(completion.error if completion is not None else None) or ""],
        outcome,
        invocation.index,
        -1 if completion is None else completion.index,
    )


def _outcome(line: _BriefLine) -> int:
    """Return the outcome of a completion that is not `ok`."""
    if line.type == "info":
        return UNKNOWN
    return REFUSED if line.error == "mismatch" else FAILED


def _text(value: msgspec.Raw) -> str:
    """Return a JSON value as text of at most `TEXT_CHARS` characters; null becomes the empty text."""
    text = bytes(value).decode(errors="replace")
    if text == "null":
        return ""
    return text if len(text) <= TEXT_CHARS else text[: TEXT_CHARS - 1] + "\u2026"


def describe_operation(f: str, argument: str, result: str) -> str:
    """Describe an operation as the checkers do; `operationText` in `static/page.js` is the counterpart.

    >>> describe_operation("read", "", "7"), describe_operation("cas", "[12,6]", "")
    ('read -> 7', 'cas 12 to 6')
    >>> describe_operation("write", "[12,6]", "")
    'write [12,6]'
    """
    if f == "cas" and not result:
        with contextlib.suppress(msgspec.DecodeError, ValueError):  # the argument may be truncated
            old, new = msgspec.json.decode(argument, type=tuple[msgspec.Raw, msgspec.Raw])
            return f"cas {bytes(old).decode()} to {bytes(new).decode()}"
    return " ".join(filter(None, (f, argument, result and f"-> {result}")))
