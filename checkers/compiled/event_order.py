"""Tests on the order of a history's events, from which `checkers.interpret.order` infers how the file is sorted.

The arguments are columns of a `checkers.compiled.events.EventTable`.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Numbering, Vector, column_of, full
from splitbrain.checkers.compiled.events import INVOKE, NOTE, TYPE_MASK


def alternates(order: Ints, process: Ints, label: Ints) -> bool:
    """Whether in this order each client completes an operation before it invokes the next."""
    clients: Numbering = Numbering()
    is_pending: Vector = Vector()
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
    out: Ints = full(len(time), 0)
    clients: Numbering = Numbering()
    latest: Vector = Vector()  # for each client, 1 + the position of its last event
    for position in range(len(time)):
        out[position] = process[position]
        if label[position] & NOTE != 0:
            continue
        client = clients.number(process[position], 0)
        latest.reserve(client + 1)
        before = latest.items[client] - 1
        if before >= 0 and time[position] < time[before] and label[position] & TYPE_MASK == INVOKE:
            out[position] = unused
            unused += 1
        elif before >= 0:
            out[position] = out[before]
        latest.items[client] = position + 1
    return column_of(out)


def is_grouped(time: Ints, values: Ints, mask: int) -> bool:
    """Whether each value, under the mask, occurs within only one run of non-decreasing times."""
    distinct: Numbering = Numbering()
    earlier = 0  # the number of values in the runs before this one
    for position in range(len(time)):
        if position > 0 and time[position] < time[position - 1]:
            earlier = distinct.first.size
        if distinct.number(values[position] & mask & 3, values[position] & mask) < earlier:
            return False
    return True


def first_fall(values: Ints) -> int:
    """Return the first index whose value is below the one before it, or -1."""
    for n in range(1, len(values)):
        if values[n] < values[n - 1]:
            return n
    return -1


def first_tie(time: Ints, process: Ints, label: Ints) -> int:
    """Return the first invocation that follows a completion by another client at the same time, or -1."""
    completion, is_shared = -1, False
    for position in range(len(time)):
        if label[position] & NOTE != 0:
            continue
        is_tied = completion >= 0 and time[completion] == time[position]
        meets_another = is_tied and (is_shared or process[completion] != process[position])
        if label[position] & TYPE_MASK != INVOKE:
            completion, is_shared = position, meets_another
        elif meets_another:
            return position
    return -1


use_compiled(globals())
