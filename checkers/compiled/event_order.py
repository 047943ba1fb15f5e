"""Tests on the order of a history's events, for `checkers.interpret.order`.

The arguments are columns of a `checkers.compiled.events.EventTable`.

`time`, `process` and `label` have one entry for each event, in the order of the file. A *label* packs the event's type
(under `TYPE_MASK`) and flags; the flag `NOTE` marks an event that belongs to no client, such as a fault.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Numbering, Vector, column_of, full
from splitbrain.checkers.compiled.events import INVOKE, NOTE, TYPE_MASK


def alternates(order: Ints, process: Ints, label: Ints) -> bool:
    """Whether each client alternates invocations and completions when the events are taken in this `order`."""
    clients: Numbering = Numbering()
    is_pending: Vector = Vector()  # for each client, 1 while it has an operation in progress
    for n in range(len(order)):
        if label[order[n]] & NOTE != 0:
            continue
        client = clients.number(process[order[n]], 0)
        is_pending.reserve(client + 1)
        if (label[order[n]] & TYPE_MASK == INVOKE) == (is_pending.items[client] == 1):
            return False
        is_pending.items[client] ^= 1
    return True


def split_processes(time: Ints, process: Ints, label: Ints, unused: int) -> Column:
    """Return the process column with a fresh number, from `unused` on, wherever a client's clock restarts."""
    new_process: Ints = full(len(time), 0)
    clients: Numbering = Numbering()
    last_event: Vector = Vector()  # for each client, 1 + the position of its last event
    for position in range(len(time)):
        new_process[position] = process[position]
        if label[position] & NOTE != 0:
            continue
        client = clients.number(process[position], 0)
        last_event.reserve(client + 1)
        previous = last_event.items[client] - 1
        if previous >= 0 and time[position] < time[previous] and label[position] & TYPE_MASK == INVOKE:
            new_process[position] = unused
            unused += 1
        elif previous >= 0:
            new_process[position] = new_process[previous]
        last_event.items[client] = position + 1
    return column_of(new_process)


def first_fall(values: Ints) -> int:
    """Return the first index whose value is below the one before it, or -1."""
    for n in range(1, len(values)):
        if values[n] < values[n - 1]:
            return n
    return -1


def first_tie(time: Ints, process: Ints, label: Ints) -> int:
    """Return the first invocation that follows a completion by another client at the same time, or -1."""
    # The position of the latest completion, and whether another client completed an operation at that same time.
    last_completion, has_tied_completions = -1, False
    for position in range(len(time)):
        if label[position] & NOTE != 0:
            continue
        is_tied = last_completion >= 0 and time[last_completion] == time[position]
        ties_with_other_client = is_tied and (
            has_tied_completions or process[last_completion] != process[position]
        )
        if label[position] & TYPE_MASK != INVOKE:
            last_completion, has_tied_completions = position, ties_with_other_client
        elif ties_with_other_client:
            return position
    return -1


use_compiled(globals())
