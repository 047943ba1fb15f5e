"""Formats the operations of a counterexample, and the proof of a stale read.

`table` gives one row to each operation: the indexes of its two events, its process, its `call_text` and its status.
The proof of a *stale read* has up to three operations, one after the other:

    [0..1]  process 0  write 1    ok      the *writer* of the value that was read
    [2..3]  process 0  write 2    ok      the *intervening* operation, which shows that the value was gone
    [4..5]  process 1  read -> 1  ok      the *reader*

The status is ``ok``, ``info`` if the outcome is unknown, or ``mismatch`` for a compare-and-set (cas) that failed.

An `Operation` joins two events, its invocation (call) and its completion (return). Its ``f`` is its name. `call` and
`ret` are the positions of the events in real-time order, and `call_ns` and `ret_ns` their recorded times, if any.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import cast

from msgspec import structs

from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.history.values import TRUE, show
from splitbrain.checkers.models.versioned import PUT as VERSIONED_PUT
from splitbrain.checkers.verdict.figures import Arrow, Box

LINES_MAX = 20  # of a whole counterexample
# These have no result, so "-> null" is not printed.
_LOCKS = frozenset({"acquire", "release", "lock", "unlock"})
#: The table of operations gets the lines that the reasons leave, but at least this many.
_OPERATIONS_MIN = 5
#: Other modules of the explanation list at most this many of the operations that lead to a state.
STEPS_SHOWN = 5
#: If all times of a table span less than this, they are probably not nanoseconds, and are shown as recorded.
SPAN_NS_MIN = 100_000
VALUE_CHARS = 48  # `show` formats a value, and abbreviates it to this length


def seen_value(operation: Operation) -> Hashable:
    """Return the value that a read returned, or that a compare-and-set expected."""
    if is_cas(operation):
        expected, _ = cast("tuple[Hashable, Hashable]", operation.argument)
        return expected
    return cast("Hashable", operation.result)


def unwritten_summary(reader: Operation, value: Hashable) -> str:
    """Say in one sentence that `reader` observed a value that was never written."""
    return f"process {reader.process} saw {show(value, VALUE_CHARS)}, which no client had written"


def stale_summary(reader: Operation, intervening: Operation | None) -> str:
    """Say in one sentence that `reader` observed a stale value.

    `intervening` wrote or read a newer value before `reader` began. If it is None, the value was never written at all.
    """
    if intervening is None:
        return unwritten_summary(reader, seen_value(reader))

    value = show(seen_value(reader), VALUE_CHARS)
    if intervening.f in REMOVALS:
        deed = "deleted the key"
    elif intervening.f in READS:
        deed = f"seen {_value_after(intervening)}"
    else:
        deed = f"written {_value_after(intervening)}"
    if seen_value(reader) is None:
        observation = f"process {reader.process} found no value"
        undoing = "deleted it"
    else:
        observation = f"process {reader.process} saw {value}"
        undoing = f"wrote {value} again"
    return f"{observation}, although process {intervening.process} had already {deed} and no client {undoing}"


def _value_after(operation: Operation) -> str:
    """Format the value that a register holds right after the operation."""
    if operation.f in READS:
        return show(operation.result, VALUE_CHARS)
    if is_cas(operation):
        _, new = operation.argument
        return show(new, VALUE_CHARS)
    return show(operation.argument, VALUE_CHARS)


def stale_arrows(
    reader: Operation, writer: Operation | None, intervening: Operation | None
) -> tuple[Arrow, ...]:
    """Return the arrows for the figure of a stale read; `stale_lines` describes the three operations.

    An `Arrow` has the invocation indexes of two operations, the kind of reason why the first must precede the second,
    and a text. Two arrows form the cycle (`in_circle`): real time puts `intervening` before `reader`, and the value
    that `reader` saw forces the opposite. The arrows from `writer` only justify that.
    """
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
    """Return the box that stands for an operation in a figure."""
    return Box(
        operation.invoke_index,
        str(operation.process),
        call_text(operation),
        operation.status,
        operation.call,
        operation.ret,
    )


def with_revision_text(operation: Operation, object_key: Hashable) -> Operation:
    """Add the key and the store's revision to the description, as in ``key "a": write 3, revision 7``.

    The key is left out if it is `object_key`, the key that the whole counterexample is about.
    """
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
    if intervening.f in REMOVALS:
        deed = "deleted the key"
    elif intervening.f in READS:
        deed = f"saw {_value_after(intervening)}"
    else:
        deed = f"wrote {_value_after(intervening)}"
    lines.append(f"  {intervening_id} {deed}, and returned before {reader_id} was called")
    return lines


def table(shown: Sequence[Operation], other_lines: int) -> list[str]:
    """Format operations as aligned rows. Those in the middle are elided if there are too many.

    `other_lines` is how many of the `LINES_MAX` lines the rest of the counterexample takes.
    """
    times = []
    for operation in shown:
        times += [time for time in (operation.call_ns, operation.ret_ns) if time]
    has_unit = bool(times) and max(times) - min(times) >= SPAN_NS_MIN

    rows = []
    for operation in shown:
        interval = _times(operation, has_unit=has_unit) if times else ""
        rows.append((*_table_cells(operation), interval))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for row in rows:
        padded = [cell.ljust(width) for cell, width in zip(row, widths, strict=True)]
        line = "  " + "  ".join(padded)
        lines.append(line.rstrip())

    rows_max = max(_OPERATIONS_MIN, LINES_MAX - other_lines)
    if len(lines) <= rows_max:
        return lines
    half = rows_max // 2
    hidden = len(lines) - rows_max + 1  # the line that says so takes a row too
    return [*lines[:half], f"  ... and {hidden} more operations", *lines[half + hidden :]]


def is_cas(operation: Operation) -> bool:
    """Whether the operation is a compare-and-set whose argument is the pair (expected, new)."""
    return operation.f == "cas" and isinstance(operation.argument, tuple) and len(operation.argument) == 2


def _table_cells(operation: Operation) -> tuple[str, ...]:
    """Return the cells of an operation's table row: its indexes, process, description and status."""
    # An operation has one index if it has no completion, or if one record of the file gives both events.
    if operation.complete_index in (None, operation.invoke_index):
        indexes = f"[{operation.invoke_index}]"
    else:
        indexes = f"[{operation.invoke_index}..{operation.complete_index}]"
    return indexes, f"process {operation.process}", call_text(operation), operation.status


def call_text(operation: Operation) -> str:
    """Describe an operation briefly, as in ``write 3``, ``read -> 3`` or ``cas 1 to 2``."""
    if operation.description is not None:
        return operation.description

    if is_cas(operation):
        old, new = operation.argument
        text = f"cas {show(old, VALUE_CHARS)} to {show(new, VALUE_CHARS)}"
        acknowledgments = (None, operation.argument, TRUE)  # `TRUE` is how a history holds true
        if operation.result not in acknowledgments:
            return f"{text} -> {show(operation.result, VALUE_CHARS)}"
        if operation.status == "mismatch":
            return f"{text} (comparison failed)"
        return text

    argument = operation.argument
    if argument is None:
        text = operation.f
    elif operation.f == VERSIONED_PUT and isinstance(argument, tuple) and len(argument) == 2:
        value, version = argument  # a put that takes effect only if the key has this version
        text = f"{operation.f} {show(value, VALUE_CHARS)} if version is {show(version, VALUE_CHARS)}"
    else:
        text = f"{operation.f} {show(argument, VALUE_CHARS)}"

    if operation.status != "ok":  # the result is unknown
        return text
    if operation.result != argument:
        return f"{text} -> {show(operation.result, VALUE_CHARS)}"
    # A result that only repeats the argument is omitted. But if both are null, this was a read of null.
    if argument is None and operation.f not in _LOCKS:
        return f"{text} -> null"
    return text


def _times(operation: Operation, *, has_unit: bool) -> str:
    """Format the times of an operation's call and return: in seconds with `has_unit`, and otherwise as recorded."""
    if operation.call_ns is None:
        return ""
    texts = []
    for time in (operation.call_ns, operation.ret_ns):
        if time is None:
            texts.append("outcome unknown")
        elif has_unit:
            texts.append(f"{time / 1e9:.6f} s")
        else:
            texts.append(str(time))
    return " .. ".join(texts)
