"""Turns *spans*, operations recorded as a client, a call time and a return time, into processes and ordered events.

In a history, each operation of a process precedes the next one, even at equal times (`checkers.history.ties`). So a
client becomes a single process only as far as the file supports that:

1. A client whose operations overlap, or that has no name, stands for several threads. Each of its operations goes to a
   process that became free at an earlier time.
2. An operation that outlasts every call in the file, and several of its own client's, is a timeout as Porcupine's users
   record it. It gets a process of its own, and does not count as an overlap.
3. Operations that begin and end at the same times keep the order of the file, reversed if it lists the newest first.
   If the file lists the client's operations in neither order, they get processes of their own.

An operation is identified by its *place*, its position in the file.
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import (
    Column,
    Ints,
    Vector,
    column_of,
    full,
    group_order,
    group_starts,
    is_rising,
    sort_order,
    take,
)

#: The return time of an operation that never returned. It is later than all other times.
NO_RETURN = (1 << 63) - 1
#: The kinds of clients. Only a numbered one can keep its name as its process number.
NUMBERED_CLIENT, NAMED_CLIENT, NAMELESS_CLIENT = 0, 1, 2
#: A record of a whole operation has three variants of events: an invocation, a completion, and one without a return.
SPAN_ROWS = 3


class Schedule:
    """The events of operations, which are given as columns in the order of the file.

    Attributes:
        events: the events in time order, each as twice its operation's place, plus 1 for a completion.
        times: the time of each event.
        process: the process of each operation. A `NUMBERED_CLIENT` keeps its index; new ones follow the last client.
        process_count: an upper bound on the process numbers.
    """

    events: Column
    times: Column
    process: Column
    process_count: int
    _call: Ints
    _ret: Ints
    _end: Ints  # the return, or the call if the outcome is unknown
    _is_indeterminate: Ints  # whether the outcome is unknown
    _process: Ints  # a typed view of `process`
    _last_call: int  # the latest call time in the file
    _assigned: Vector  # the operations that have a process, client by client
    _unassigned: Vector  # the current client's operations that are left for `_add_threads`

    def __init__(self, call: Ints, ret: Ints, is_indeterminate: Ints) -> None:
        self._call, self._ret, self._last_call = call, ret, call[0]
        self._end, self._is_indeterminate, self.process = (
            full(len(call), 0),
            full(len(call), 0),
            full(len(call), 0),
        )
        self._process = self.process
        self._assigned, self._unassigned = Vector(), Vector()
        self._assigned.allocate(len(call))
        for place in range(len(call)):
            self._is_indeterminate[place] = 1 if is_indeterminate[place] or ret[place] == NO_RETURN else 0
            self._end[place] = call[place] if self._is_indeterminate[place] else ret[place]
            self._last_call = max(self._last_call, call[place])

    def assign(self, client: Column, kinds: Ints) -> None:
        """Fill the attributes, from the index of each operation's client and the kind of each client."""
        bounds: Column = group_starts(client, len(kinds))
        starts: Ints = bounds
        by_client: Column = group_order(client, bounds)
        # If the file lists the newest operations first, reverse it.
        if not self._is_each_sorted(by_client, client) and self._is_each_sorted(by_client[::-1], client):
            by_client = _sort_by_client(by_client[::-1], client, bounds)
        file_order: Ints = by_client
        time_order: Ints = by_client
        if not self._is_each_sorted(by_client, client):
            time_order = _sort_by_client(self._sort_by_times(by_client), client, bounds)
        self.process_count = len(kinds)
        for n in range(len(kinds)):
            process = n if kinds[n] == NUMBERED_CLIENT else self._new_process()
            first, end, assigned_before = starts[n], starts[n + 1], self._assigned.size
            is_in_order: bool = self._is_listed_in_order(file_order, first, end)
            if kinds[n] == NAMELESS_CLIENT or not self._add_sequence(
                time_order, first, end, process, is_in_order
            ):
                # Rule 1: undo any assignments of this client, and treat all its operations as those of threads.
                self._assigned.size, self._unassigned.size = assigned_before, 0
                for at in range(first, end):
                    self._unassigned.append(time_order[at])
            self._add_threads(process if self._assigned.size == assigned_before else -1)
        self._order_events(self._sort_by_times(self._assigned.column()))

    def _new_process(self) -> int:
        self.process_count += 1
        return self.process_count - 1

    def _is_earlier(self, one: int, other: int) -> bool:
        if self._call[one] == self._call[other]:
            return self._end[one] < self._end[other]
        return self._call[one] < self._call[other]

    def _sort_by_times(self, places: Column) -> Column:
        """Sort all operations stably by their calls, and then by their ends."""
        # Without ties the given order is irrelevant, and that of the file is usually close to the result.
        by_call: Column = sort_order(self._call)
        if is_rising(take(self._call, by_call), 1):
            return by_call
        places = take(places, sort_order(take(self._end, places)))
        return take(places, sort_order(take(self._call, places)))

    def _is_each_sorted(self, places: Ints, client: Ints) -> bool:
        """Whether each client's operations are in time order in `places`, which is grouped by client."""
        for n in range(1, len(places)):
            if client[places[n]] == client[places[n - 1]] and self._is_earlier(places[n], places[n - 1]):
                return False
        return True

    def _is_listed_in_order(self, places: Ints, first: int, end: int) -> bool:
        """Whether ``places[first:end]`` is in time order, ignoring unknown outcomes and possible timeouts."""
        previous = -1
        for at in range(first, end):
            place = places[at]
            if not self._is_indeterminate[place] and self._end[place] <= self._last_call:
                if previous >= 0 and self._is_earlier(place, previous):
                    return False
                previous = place
        return True

    def _add_sequence(self, places: Ints, first: int, end: int, process: int, is_in_order: bool) -> bool:
        """Assign one client's operations, ``places[first:end]``, to `process`; return False if some overlap."""
        previous = -1
        for at in range(first, end):
            place = places[at]
            # Rule 2: a timeout, which outlasts the last call and at least two later operations of its client.
            if self._end[place] > self._last_call and end - at > 2:
                self._unassigned.append(place)
                continue
            if previous >= 0 and self._call[place] < self._end[previous]:
                return False
            # Rule 3: an operation that ties with the previous one stays in the process only if the file is ordered.
            if is_in_order or previous < 0 or self._is_earlier(previous, place):
                self._process[place] = process
                self._assigned.append(place)
            else:
                self._unassigned.append(place)
            previous = place
        return True

    def _add_threads(self, spare: int) -> None:
        """Give each of `_unassigned` a process that is free at its call, creating processes as needed.

        `spare` is the client's own process if that is still unused, else -1.
        """
        busy: Any = []  # a heap of the time at which a process becomes free, and its number
        for n in range(self._unassigned.size):
            place = self._unassigned.items[n]
            if busy and busy[0][0] < self._call[place]:
                process = heappop(busy)[1]
            else:
                process = spare if n == 0 and spare >= 0 else self._new_process()
            if not self._is_indeterminate[place]:
                heappush(busy, (self._end[place], process))
            self._process[place] = process
            self._assigned.append(place)
        self._unassigned.size = 0

    def _order_events(self, places: Ints) -> None:
        """Set `events` and `times`, given all operations in time order."""
        next_call: Ints = full(self.process_count, NO_RETURN)
        completion: Ints = full(len(places), 0)
        for n in range(len(places) - 1, -1, -1):
            place = places[n]
            # An indeterminate operation completes no later than its process's next call.
            completion[n] = min(self._ret[place], next_call[self._process[place]])
            next_call[self._process[place]] = self._call[place]
        events: Vector = Vector()
        times: Vector = Vector()
        events.allocate(2 * len(places))
        times.allocate(2 * len(places))
        for n in range(len(places)):
            events.append(2 * places[n])
            times.append(self._call[places[n]])
            if completion[n] != NO_RETURN:
                events.append(2 * places[n] + 1)
                times.append(completion[n])
        order: Column = sort_order(times.column())
        self.events, self.times = take(events.column(), order), take(times.column(), order)


def _sort_by_client(places: Column, client: Column, starts: Column) -> Column:
    """Sort operations stably by their clients."""
    return take(places, group_order(take(client, places), starts))


def span_rows(events: Ints, layout: Ints, ret: Ints) -> Column:
    """Replace each event of a `Schedule` with its record, and return the events' rows.

    An event is given as twice its record's number, plus 1 for a completion. Its *row* is `SPAN_ROWS` times the
    record's layout, plus 0 for an invocation, 1 for a completion, or 2 for a completion without a return time.
    """
    rows: Ints = full(len(events), 0)
    for n in range(len(events)):
        record = events[n] >> 1
        rows[n] = SPAN_ROWS * layout[record] + (
            0 if events[n] & 1 == 0 else 2 if ret[record] == NO_RETURN else 1
        )
        events[n] = record
    return column_of(rows)


use_compiled(globals())
