"""Numbers the clients whose process is a name, such as ``"c1"``, since checkers skip all but integer processes.

If the processes are 0, "alice", "bob" and "nemesis", then "alice" becomes 1 and "bob" 2. A process that is no client,
such as the nemesis, keeps its name.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from operator import attrgetter
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import Op
from splitbrain.checkers.history.assumptions import Assumption
from splitbrain.checkers.interpret.words import OPERATIONS, is_nemesis

_LISTED_MAX = 4  # clients in the note


class Numbered(NamedTuple):
    """Events whose clients all have numbers, a note on those, and an assumption for each process that is none."""

    lines: Sequence[Op]
    notes: tuple[str, ...] = ()
    assumptions: tuple[Assumption, ...] = ()


def process_of(value: Any) -> int | str:
    """Return a process as an integer if it spells one, as ``1.0`` and ``"1"`` do, and else as a name."""
    if type(value) is int:
        return value
    if isinstance(value, float) and value.is_integer():
        return int(value)
    name = str(value).strip(" \t").removeprefix(":")
    return int(name) if name.isdecimal() and name.isascii() else name


def may_be_client(op: Op) -> bool:
    """Whether an event of a named process looks like a client's: the nemesis and other notes are ``info``."""
    return (
        type(op.process) is not int and op.type != "info" and op.process != "" and not is_nemesis(op.process)
    )


def number_clients(lines: Sequence[Op], ignored: Collection[str], first_free: int | None = None) -> Numbered:
    """Give a number to each named process that performs operations of clients, by default above all that occur."""
    if set(map(type, map(attrgetter("process"), lines))) <= {int}:
        return Numbered(lines)
    named = [op for op in lines if may_be_client(op) and str(op.process).lower() not in ignored]
    if not named:
        return Numbered(lines)

    # Beside numbered clients, a name is a client only if it performs one of their operations, or a well-known one.
    numbered = [op for op in lines if type(op.process) is int]
    known_fs = OPERATIONS | {op.f for op in numbered}
    if first_free is None:
        first_free = max((int(op.process) for op in numbered), default=-1) + 1
    numbers: dict[int | str, int] = {}
    for op in named:
        if op.process not in numbers and (op.f in known_fs or not numbered):
            numbers[op.process] = first_free + len(numbers)

    others = dict.fromkeys(op.process for op in named if op.process not in numbers)
    unused = tuple(Assumption(f"the lines of the non-client process {name}") for name in others)
    if not numbers:
        return Numbered(lines, assumptions=unused)

    listed = [f'client "{name}" is process {number}' for name, number in list(numbers.items())[:_LISTED_MAX]]
    if len(numbers) > _LISTED_MAX:
        listed.append("...")
    note = f"named clients were assigned process numbers: {', '.join(listed)}"
    renumbered = [replace(op, process=numbers[op.process]) if op.process in numbers else op for op in lines]
    return Numbered(renumbered, (note,), unused)
