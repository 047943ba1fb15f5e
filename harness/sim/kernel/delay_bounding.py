"""Delay-bounded schedule exploration: run a test with a few chosen events delayed.

On a real machine a timer or a packet may be late, so that a later event overtakes it. The events of a run are numbered
in the order in which they become due. A schedule is a set of such numbers, and those events are delayed by `LATE_US`.
The same schedule always gives the same run. After a run, `choices` suggests which event to add to the schedule next.
Callbacks that are ready at one instant keep their order, as in asyncio.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Collection, Sequence
from heapq import heappop, heappush

from splitbrain.harness.sim.kernel.loop import Event

LATE_US = 5_000


class DelaySchedule:
    """The events to delay in one run, and a record of those that could be delayed in the next.

    Attributes:
        host_of: returns the host of an event; None if it is unknown, and "" if the event must not be delayed.
        on_delay: is called with the due time and the host of each delayed event.
    """

    def __init__(self, late: Collection[int] = ()) -> None:
        self._delayed_numbers = frozenset(late)
        self._last_delayed = max(late, default=-1)
        # The due time and the host of each event so far, indexed by its number.
        self._times = array("q")
        self._hosts: list[str | None] = []
        self.host_of: Callable[[Event], str | None] = lambda _: None
        self.on_delay: Callable[[int, str | None], None] = lambda _when_us, _host: None

    def forget(self) -> None:
        """Clear the record, because the run starts again."""
        self._times, self._hosts = array("q"), []

    def pop(self, heap: list[Event]) -> Event:
        """Replace `heappop`: return the next event that is not delayed."""
        while True:
            event = heappop(heap)
            host = self.host_of(event)
            if host == "":  # it must not be delayed, and gets no number
                return event
            number, due_us = len(self._times), event[0]
            self._times.append(due_us)
            self._hosts.append(host)
            if number not in self._delayed_numbers:
                return event
            self.on_delay(due_us, host)
            heappush(heap, (due_us + LATE_US, *event[1:]))

    def choices(self) -> Sequence[int]:
        """Return the numbers of the events that are worth delaying next.

        An event qualifies if it comes after the last delayed one, and if delaying it changes the order: another event
        of the same host is due within `LATE_US`. An event of an unknown host may belong to any host.
        """
        candidates = array("q")
        for number in range(self._last_delayed + 1, len(self._times)):
            host, until_us = self._hosts[number], self._times[number] + LATE_US
            for other in range(number + 1, len(self._times)):
                if self._times[other] > until_us:
                    break
                if host is None or self._hosts[other] in (None, host):
                    candidates.append(number)
                    break
        return candidates
