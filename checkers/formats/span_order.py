"""The processes and the order of operations that are recorded with a client, a call time and a return time.

A process promises that each of its operations precedes the next, even at equal times (`checkers.ties`). A client gets
that promise only as far as the file supports it:

1. If its operations overlap, or it has no name, it stands for several threads. Each operation then goes to a process
   that became free at an earlier time.
2. An operation that outlasts every call of the file, and several of its client's, is a timeout as Porcupine's users
   record it. It gets a process of its own, and does not count as an overlap.
3. Operations that begin and end at one time are in the order of the file, or in its reverse if it lists the newest
   first. If the file lists the client's operations in neither order, they get processes of their own.
"""

from __future__ import annotations

import heapq
from collections.abc import Hashable, Iterator, Sequence
from itertools import chain, count, pairwise
from typing import NamedTuple


class Interval(NamedTuple):
    """The operation at a place in the file; `ret` is None if its outcome is unknown."""

    place: int
    client: Hashable
    call: int
    ret: int | None


def schedule(intervals: Sequence[Interval]) -> list[tuple[int, int, int | None]]:
    """Return each operation's place, its process, and that process's next call time, in the order of calls."""
    by_client: dict[Hashable, list[Interval]] = {}
    for interval in intervals:
        by_client.setdefault(interval.client, []).append(interval)
    if not all(map(_is_sorted, by_client.values())) and all(
        _is_sorted(own[::-1]) for own in by_client.values()
    ):
        by_client = {client: own[::-1] for client, own in by_client.items()}
    unused = count(max((0, *(client + 1 for client in by_client if type(client) is int))))
    last_call = max(interval.call for interval in intervals)
    assigned: list[tuple[Interval, int]] = []
    for client, own in by_client.items():
        process = client if type(client) is int and client >= 0 else next(unused)
        sequence, others = ([], own) if client is None else _sequence(own, last_call)
        assigned += ((interval, process) for interval in sequence)
        assigned += _threads(others, unused if sequence else chain([process], unused))
    assigned.sort(key=lambda pair: _times(pair[0]))
    next_calls: dict[int, int] = {}
    scheduled = []
    for interval, process in reversed(assigned):
        scheduled.append((interval.place, process, next_calls.get(process)))
        next_calls[process] = interval.call
    return scheduled[::-1]


def _times(interval: Interval) -> tuple[int, int]:
    return interval.call, interval.call if interval.ret is None else interval.ret


def _is_sorted(intervals: Sequence[Interval]) -> bool:
    return all(a <= b for a, b in pairwise(map(_times, intervals)))


def _sequence(own: Sequence[Interval], last_call: int) -> tuple[list[Interval], list[Interval]]:
    """Split a client's operations into those that it performed one after another, and the others."""
    is_listed_in_order = _is_sorted([one for one in own if one.ret is not None and one.ret <= last_call])
    ordered = sorted(own, key=_times)
    sequence: list[Interval] = []
    others: list[Interval] = []
    previous = None
    for later, interval in zip(reversed(range(len(ordered))), ordered, strict=True):
        call, end = _times(interval)
        if end > last_call and later > 1:
            others.append(interval)
        elif previous is not None and call < previous[1]:
            return [], ordered
        else:
            (others if (call, end) == previous and not is_listed_in_order else sequence).append(interval)
            previous = call, end
    return sequence, others


def _threads(intervals: Sequence[Interval], unused: Iterator[int]) -> Iterator[tuple[Interval, int]]:
    busy: list[tuple[int, int]] = []  # a heap of the time at which a process becomes free, and its number
    for interval in sorted(intervals, key=_times):
        process = heapq.heappop(busy)[1] if busy and busy[0][0] < interval.call else next(unused)
        if interval.ret is not None:
            heapq.heappush(busy, (interval.ret, process))
        yield interval, process
