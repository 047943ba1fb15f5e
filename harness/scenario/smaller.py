"""A failing seed with as few faults as the failure needs.

Theory of operation
    Faults are data, so the same seed can be run with some of them left out (`harness.shrink.ddmin`), then with shorter
    ones. A smaller run counts if it fails in the same way: the same exception at the same line of the test, or the same
    kind of verdict.
"""

from __future__ import annotations

import time
from collections.abc import Callable

import msgspec

from splitbrain.harness.scenario.conduct import Events
from splitbrain.harness.scenario.execute import Ran
from splitbrain.harness.shrink.ddmin import ddmin
from splitbrain.harness.verdict.signature import signature

RUNS_MAX = 300
SHORTEST_MS = 10

Rerun = Callable[[Events], Ran]


class _Enough(Exception):
    """The time is over, or there were enough runs."""


def smaller(failed: Ran, rerun: Rerun, *, budget_s: float) -> Ran:
    """The run with the fewest and shortest faults that was found to fail in the same way.

    Args:
        failed: a run that is not valid.
        rerun: runs the same seed with these faults.
        budget_s: processor time for it.
    """
    search = _Search(failed, rerun, time.process_time() + budget_s)
    try:
        ddmin(failed.events, lambda events: search.fails(tuple(events)))
        for place in range(len(search.best.events)):
            search.shorten(place)
    except _Enough:
        pass
    return search.best


class _Search:
    def __init__(self, failed: Ran, rerun: Rerun, until_s: float) -> None:
        self.best = failed
        self._mark = _mark(failed)
        self._rerun = rerun
        self._until_s = until_s
        self._runs = 0

    def fails(self, events: Events) -> bool:
        """Whether the seed fails with these faults as it did; if so, that is the best so far."""
        if events == self.best.events:
            return True
        self._runs += 1
        if self._runs > RUNS_MAX or time.process_time() > self._until_s:
            raise _Enough
        ran = self._rerun(events)
        if _mark(ran) != self._mark:
            return False
        self.best = ran
        return True

    def shorten(self, place: int) -> None:
        """Halve the time that a fault is in force for as long as the failure stays."""
        while True:
            events = self.best.events
            event = events[place]
            length_ms = (event.stop_ms - event.start_ms) // 2
            if length_ms < SHORTEST_MS:
                return
            shorter = msgspec.structs.replace(event, stop_ms=event.start_ms + length_ms)
            if not self.fails((*events[:place], shorter, *events[place + 1 :])):
                return


def _mark(ran: Ran) -> tuple[str, str]:
    return ran.valid, signature(ran.checks, "")
