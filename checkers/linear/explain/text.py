"""Formats the operations of a counterexample, and the proof of a stale read."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import cast

from msgspec import structs

from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.history.values import TRUE, show
from splitbrain.checkers.models.versioned import PUT as VERSIONED_PUT
from splitbrain.checkers.verdict.figures import Arrow, Box

LINES_MAX = 20
# These have no result, so "-> null" is not printed.
_LOCKS = frozenset({"acquire", "release", "lock", "unlock"})
#: The table of operations gets the lines that the reasons leave, but at least this many.
_OPERATIONS_MIN = 5
STEPS_SHOWN = 5  # of the operations that lead to a dead end
#: Times that lie closer together are shown as the file has them, since they are probably not nanoseconds.
SPAN_NS_MIN = 100_000
VALUE_CHARS = 48  # longer values are abbreviated


def seen_value(operation: Operation) -> Hashable:
    """Return the value that a read returned, or that a compare-and-set expected."""
    if is_cas(operation):
        return cast("tuple[Hashable, Hashable]", operation.argument)[0]
    return cast("Hashable", operation.result)


def stale_summary(reader: Operation, intervening: Operation | None) -> str:
    """Say in one sentence that `reader` observed a stale value.

    `intervening` wrote or read a newer value before `reader` began. If it is None, the value was never written at all.
    """
    value = show(seen_value(reader), VALUE_CHARS)
    observation = f"process {reader.process} saw {value}"
    if intervening is None:
        return f"{observation}, which no client had written"
    verb = "seen" if intervening.f in READS else "written"
    deed = "deleted the key" if intervening.f in REMOVALS else f"{verb} {_value_after(intervening)}"
    undoing = f"wrote {value} again"
    if seen_value(reader) is None:
        observation, undoing = f"process {reader.process} found no value", "deleted it"
    return f"{observation}, although process {intervening.process} had already {deed} and no client {undoing}"


def _value_after(operation: Operation) -> str:
    """Format the value that a register holds right after the operation."""
    if operation.f in READS:
        return show(operation.result, VALUE_CHARS)
    argument = operation.argument
    return show(
        cast("tuple[Hashable, Hashable]", argument)[1] if is_cas(operation) else argument, VALUE_CHARS
    )


def stale_arrows(
    reader: Operation, writer: Operation | None, intervening: Operation | None
) -> tuple[Arrow, ...]:
    """Return the arrows for the figure of a stale read; `stale_lines` describes the three operations."""
    arrows = []
    if writer is not None:
        text = f"[{reader.invoke_index}] saw what [{writer.invoke_index}] wrote"
        arrows.append(Arrow(writer.invoke_index, reader.invoke_index, "saw", text, in_circle=False))
    for first, second in ((writer, intervening), (intervening, reader)):
        if first is not None and second is not None:
            text = f"[{first.invoke_index}] returned before [{second.invoke_index}] was called"
            in_cycle = second is reader
            arrows.append(
                Arrow(first.invoke_index, second.invoke_index, "real time", text, in_circle=in_cycle)
            )
    if intervening is not None:
        text = f"[{reader.invoke_index}] saw a value that was gone once [{intervening.invoke_index}] had taken effect"
        arrows.append(Arrow(reader.invoke_index, intervening.invoke_index, "forced", text, in_circle=True))
    return tuple(arrows)


def box_of(operation: Operation) -> Box:
    return Box(
        operation.invoke_index,
        str(operation.process),
        call_text(operation),
        operation.status,
        operation.call,
        operation.ret,
    )


def with_revision_text(operation: Operation, object_key: Hashable) -> Operation:
    """Describe an operation with its revision, and with its key if the object has several."""
    key = "" if operation.key == object_key else f"key {show(operation.key, VALUE_CHARS)}: "
    revision = "" if operation.revision is None else f", revision {operation.revision}"
    return structs.replace(operation, description=f"{key}{call_text(operation)}{revision}")


def stale_lines(reader: Operation, writer: Operation | None, intervening: Operation | None) -> list[str]:
    """Explain why the register cannot have held the value that `reader` observed; see `checkers.linear.intervals`.

    Args:
        reader: the read or cas that observed the value.
        writer: the most recent write of the value; None if there is none.
        intervening: a later operation that wrote or read another value; None if the value had not been written yet.
    """
    reader_id, value = f"[{reader.invoke_index}]", show(seen_value(reader), VALUE_CHARS)
    lines = [f"operation {reader_id} cannot have seen {value}, because"]
    if intervening is None:
        return [
            *lines,
            (
                f"  no write of {value} had been called by the time {reader_id} returned, and {value} is not the "
                "initial value"
            ),
        ]
    intervening_id = f"[{intervening.invoke_index}]"
    if writer is None:
        lines.append(
            f"  {value} is the initial value, and no client had begun to write it again when {reader_id} returned"
        )
    else:
        writer_id = f"[{writer.invoke_index}]"
        kind = "delete" if writer.f in REMOVALS else f"write of {value}"
        lines.append(
            f"  {writer_id} was the most recent {kind}, and returned before {intervening_id} was called"
        )
    verb = "saw" if intervening.f in READS else "wrote"
    deed = "deleted the key" if intervening.f in REMOVALS else f"{verb} {_value_after(intervening)}"
    return [
        *lines,
        f"  {intervening_id} {deed}, and returned before {reader_id} was called",
    ]


def table(shown: Sequence[Operation], other_lines: int) -> list[str]:
    """Format operations as aligned rows. If `other_lines` leave too little room, those in the middle are elided."""
    rows_max = max(_OPERATIONS_MIN, LINES_MAX - other_lines)
    times = [time for operation in shown for time in (operation.call_ns, operation.ret_ns) if time]
    has_unit = bool(times) and max(times) - min(times) >= SPAN_NS_MIN
    cells = [
        (*_table_cells(operation), _times(operation, has_unit=has_unit) if times else "")
        for operation in shown
    ]
    widths = [max(len(row[column]) for row in cells) for column in range(len(cells[0]))] if cells else []
    rows = [
        "  " + "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) for row in cells
    ]
    lines = [row.rstrip() for row in rows]
    if len(lines) <= rows_max:
        return lines
    half = rows_max // 2
    hidden = len(lines) - rows_max + 1
    return [*lines[:half], f"  ... and {hidden} more operations", *lines[half + hidden :]]


def is_cas(operation: Operation) -> bool:
    return operation.f == "cas" and isinstance(operation.argument, tuple) and len(operation.argument) == 2


def _table_cells(operation: Operation) -> tuple[str, ...]:
    """Return the cells of an operation's table row: its indexes, process, description and status."""
    indices = f"[{operation.invoke_index}"
    indices += (
        "]"
        if operation.complete_index in (None, operation.invoke_index)
        else f"..{operation.complete_index}]"
    )
    return indices, f"process {operation.process}", call_text(operation), operation.status


def call_text(operation: Operation) -> str:
    """Describe an operation briefly, as in ``write 3``, ``read -> 3`` or ``cas 1 to 2``."""
    if operation.description is not None:
        return operation.description
    if is_cas(operation):
        old, new = cast("tuple[Hashable, Hashable]", operation.argument)
        outcome_text = " (comparison failed)" if operation.status == "mismatch" else ""
        if operation.result not in (None, operation.argument, TRUE):
            outcome_text = f" -> {show(operation.result, VALUE_CHARS)}"
        return f"cas {show(old, VALUE_CHARS)} to {show(new, VALUE_CHARS)}{outcome_text}"
    argument = "" if operation.argument is None else f" {show(operation.argument, VALUE_CHARS)}"
    if (
        operation.f == VERSIONED_PUT
        and isinstance(operation.argument, tuple)
        and len(operation.argument) == 2
    ):
        value, version = (show(part, VALUE_CHARS) for part in operation.argument)
        argument = f" {value} if version is {version}"
    # Omit a result that is unknown or only repeats the argument. If both are null, this was a read of null.
    if operation.status != "ok" or operation.result == operation.argument:
        return operation.f + (
            argument or (" -> null" if operation.status == "ok" and operation.f not in _LOCKS else "")
        )
    return f"{operation.f}{argument} -> {show(operation.result, VALUE_CHARS)}"


def _times(operation: Operation, *, has_unit: bool) -> str:
    if operation.call_ns is None:
        return ""
    start, end = (
        "never returned" if time is None else f"{time / 1e9:.6f} s" if has_unit else str(time)
        for time in (operation.call_ns, operation.ret_ns)
    )
    return f"{start} .. {end}"
