"""All orders in which a small test can run, up to a number of late events.

Theory of operation
    The run without late events comes first, then every run with one, with two and so on. So the first failure that is
    found has the fewest. An event is made late only where that changes the order of what happens to a host.
    `harness.sim.kernel.delay_bounding` says what late means.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from splitbrain.harness.scenario.execute import Ran
from splitbrain.harness.sim.kernel.delay_bounding import DelaySchedule


@dataclass(frozen=True, slots=True)
class Searched:
    """What a search came to.

    Attributes:
        ran: the first run that failed, else the one without late events.
        late: the numbers of the events that were late in it.
        runs: how many there were.
        is_whole: all orders were run, or one failed.
    """

    ran: Ran
    late: tuple[int, ...]
    runs: int
    is_whole: bool


def search(
    run: Callable[[DelaySchedule], Ran], late_max: int, seconds: float, show: Callable[[int], None]
) -> Searched:
    """Run every order with at most so many late events.

    Args:
        run: runs the test once.
        late_max: how many events are late at most.
        seconds: of processor time, after which the search ends.
        show: is told how many runs there were.
    """
    until_s = time.process_time() + seconds
    lateness = DelaySchedule()
    first = run(lateness)
    if first.valid != "valid":
        return Searched(first, (), 1, is_whole=True)
    runs = 1
    todo: deque[tuple[tuple[int, ...], Sequence[int]]] = deque([((), lateness.choices())])
    while todo:
        before, choices = todo.popleft()
        if len(before) == late_max:
            continue
        for choice in choices:
            if time.process_time() > until_s:
                return Searched(first, (), runs, is_whole=False)
            late = (*before, choice)
            lateness = DelaySchedule(late)
            ran = run(lateness)
            runs += 1
            show(runs)
            if ran.valid != "valid":
                return Searched(ran, late, runs, is_whole=True)
            if len(late) < late_max:
                todo.append((late, lateness.choices()))
    return Searched(first, (), runs, is_whole=True)
