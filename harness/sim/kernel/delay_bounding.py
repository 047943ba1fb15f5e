"""Delay-bounded schedule exploration: run a test with a few chosen events delayed.

On a real machine a timer or a packet may be late, so that a later event overtakes it. The events of a run are numbered
as they become due, and the chosen numbers are delayed by `LATE_US`. The same numbers give the same run. Callbacks that
are ready at one instant keep their order, as in asyncio.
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
        self._late = frozenset(late)
        self._last = max(late, default=-1)
        self._times = array("q")  # by event number: its due time, and in `_hosts` its host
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
            if host == "":
                return event
            number = len(self._times)
            self._times.append(event[0])
            self._hosts.append(host)
            if number not in self._late:
                return event
            self.on_delay(event[0], host)
            heappush(heap, (event[0] + LATE_US, *event[1:]))

    def choices(self) -> Sequence[int]:
        """Return the numbers of the events that are worth delaying next.

        These follow the last delayed event, and another event of the same host is due soon enough to overtake them.
        """
        candidates = array("q")
        for number in range(self._last + 1, len(self._times)):
            host, until_us = self._hosts[number], self._times[number] + LATE_US
            for other in range(number + 1, len(self._times)):
                if self._times[other] > until_us:
                    break
                if host is None or self._hosts[other] in (None, host):
                    candidates.append(number)
                    break
        return candidates
