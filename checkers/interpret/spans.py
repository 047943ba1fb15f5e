"""Turns *spans*, the records of whole operations, into ordered events.

    {"ClientId": 0, "Input": {"Op": "put", "Key": "x", "Value": "a"}, "Call": 10, "Output": {}, "Return": 20}

becomes two events of process 0: the invocation of a put of "a" to x at time 10, and its ``ok`` at time 20.

Rules of this module
    1. Equal times are concurrent, as in Porcupine. An operation that has no return may have happened or not.
    2. A client is a process, unless its operations overlap (`checkers.compiled.span_order`).
    3. Both events of an operation have its place in the file as their index, counted from 0.
"""

from __future__ import annotations

from array import array
from collections.abc import Hashable, Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.compiled.arrays import Column, number_in_place, take
from splitbrain.checkers.compiled.span_order import (
    NAMED_CLIENT,
    NAMELESS_CLIENT,
    NO_RETURN,
    NUMBERED_CLIENT,
    SPAN_ROWS,
    Schedule,
    span_rows,
)
from splitbrain.checkers.history import Op
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.interpret.clients import process_of
from splitbrain.checkers.interpret.records import Placement, Records


def span_events(
    records: Records,
    spans: Sequence[tuple[Op, Op]],
    times: tuple[Column, Column],
    clients: tuple[Column, Sequence[Hashable]],
) -> Sequence[Op]:
    """Return the events of all records in the order of their times.

    Args:
        records: the records.
        spans: the invocation and the completion of each shape.
        times: the call and the return of each record.
        clients: the index of each record's client, and the distinct clients.
    """
    are_indeterminate = array("q", (completion.type == "info" for _, completion in spans))
    schedule = Schedule(*times, take(are_indeterminate, records.shape_of))
    processes = take(array("q", _assign_processes(schedule, *clients)), schedule.process)
    # Each shape has up to three templates: the invocation, the completion, and a completion that never came.
    places = schedule.events
    template_of = span_rows(places, records.shape_of, times[1])
    templates = []
    for row in number_in_place(template_of):
        shape, event = divmod(row, SPAN_ROWS)
        templates.append(spans[shape][event] if event < 2 else replace(spans[shape][1], type="info"))
    return records.events(
        templates, Placement(places, template_of, places, schedule.times, take(processes, places))
    )


def scheduled_events(
    clients: Iterable[Hashable],
    calls: Sequence[int],
    returns: Sequence[int | None],
    are_indeterminate: Sequence[bool],
) -> tuple[Column, Sequence[int], list[int]]:
    """Return the events in order, their times, and the process of each operation.

    An event is encoded as twice its operation's position, plus 1 for a completion.
    """
    known = [ret for ret in returns if ret is not None]
    known += calls
    # The kernel gets indexes of the clients, and ranks of the times if those do not fit into 64 bits.
    times = sorted(set(known)) if min(known) <= -NO_RETURN or max(known) >= NO_RETURN else None
    if times is not None:
        ranks: dict[int | None, int] = {time: rank for rank, time in enumerate(times)}
        calls, returns = list(map(ranks.__getitem__, calls)), list(map(ranks.get, returns))
    schedule = Schedule(
        array("q", calls),
        array("q", [NO_RETURN if ret is None else ret for ret in returns]),
        array("q", are_indeterminate),
    )
    processes = _assign_processes(schedule, *index_clients(clients))
    return (
        schedule.events,
        schedule.times if times is None else list(map(times.__getitem__, schedule.times)),
        list(map(processes.__getitem__, schedule.process)),
    )


def index_clients(clients: Iterable[Hashable]) -> tuple[Column, list[Hashable]]:
    """Return the index of each client among the distinct ones, and those."""
    indexes: dict[Hashable, int] = {}
    return array("q", [indexes.setdefault(client, len(indexes)) for client in clients]), list(indexes)


def _assign_processes(schedule: Schedule, indexes: Column, clients: Sequence[Any]) -> list[int]:
    """Run the schedule, and return the number that each of its processes has in the history."""
    numbers = [client if type(client) is int and client < NO_RETURN // 2 else -1 for client in clients]
    kinds = (
        NAMELESS_CLIENT if client is None else NUMBERED_CLIENT if number >= 0 else NAMED_CLIENT
        for client, number in zip(clients, numbers, strict=True)
    )
    schedule.assign(indexes, array("q", kinds))
    # The further processes get numbers above those of all clients.
    first_free = max(-1, *numbers) + 1
    return [*numbers, *range(first_free, first_free + schedule.process_count - len(clients))]


def client_of(value: Any) -> Hashable:
    """Return the canonical form of a client's name."""
    if type(value) is int:
        return value
    return process_of(value) if isinstance(value, float | str) else freeze(value)
