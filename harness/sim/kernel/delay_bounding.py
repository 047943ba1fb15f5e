"""Events that are late: chosen, for a search through the orders in which a small test can run.

Theory of operation
    On a real machine computing takes time and networks vary. A timer or the arrival of bytes may be late, and what was
    due soon after it comes first. Here the events of a run are numbered as they come up, and those whose numbers are
    given are put off by `LATE_US`. The same numbers give the same run.

    Callbacks that are ready at one moment keep their order: asyncio itself is first in, first out.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Collection, Sequence
from heapq import heappop, heappush
from typing import Any

LATE_US = 5_000

Event = tuple[int, int, Callable[..., Any], tuple[Any, ...]]


class DelaySchedule:
    """What is late in one run, and what could be.

    Attributes:
        host_of: the host that an event concerns; None if that is unknown, and "" for what is nobody's.
        tell: is told when an event is due that is late, and the host.
    """

    def __init__(self, late: Collection[int] = ()) -> None:
        self._late = frozenset(late)
        self._last = max(late, default=-1)
        self._times = array("q")
        self._hosts: list[str | None] = []
        self.host_of: Callable[[Event], str | None] = lambda _: None
        self.tell: Callable[[int, str | None], None] = lambda _when_us, _host: None

    def forget(self) -> None:
        """The run begins again."""
        self._times, self._hosts = array("q"), []

    def pop(self, heap: list[Event]) -> Event:
        """The next event that is on time; in the place of `heappop`."""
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
            self.tell(event[0], host)
            heappush(heap, (event[0] + LATE_US, *event[1:]))

    def choices(self) -> Sequence[int]:
        """The events after the last late one that would let something else happen to a host first."""
        found = array("q")
        for number in range(self._last + 1, len(self._times)):
            host, until_us = self._hosts[number], self._times[number] + LATE_US
            for other in range(number + 1, len(self._times)):
                if self._times[other] > until_us:
                    break
                if host is None or self._hosts[other] in (None, host):
                    found.append(number)
                    break
        return found
