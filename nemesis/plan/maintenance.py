"""Kinds of fault that run an adapter's harmless faults, such as a compaction, together. Each of those is a *task*.

`maintenance` runs all tasks on one node after another, throughout the run and beside any other faults.

`maintenance-crash` has cycles. Each visits a few nodes twice, and runs all tasks at each visit:

    1. At the first visit, a failpoint kills the node before a rename, when a rewrite is complete but not yet in effect.
       In some visits, any other file change may trigger the kill too.
    2. At the second visit, clients have changed the data, and a task may meet the files of its interrupted attempt.
       The node then restarts, so that it serves what its files hold.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from functools import partial
from random import Random

from msgspec.structs import replace

from splitbrain.nemesis.draws import chance, deck, integer
from splitbrain.nemesis.plan.failovers import Step
from splitbrain.nemesis.plan.faults import Custom, Fault, Kill
from splitbrain.nemesis.plan.kinds import FaultKind
from splitbrain.nemesis.plan.trigger import Trigger

NAME, WITH_CRASHES = "maintenance", "maintenance-crash"
ROUNDS_MAX = 20  # of `maintenance`, in one run
BUSY_SHARE_MAX = 0.4  # the tasks of `maintenance` take at most this fraction of the run
TASK_MS = 250.0  # the time for one task
ARMED_AHEAD_MS = 2.0
DOWN_MS = 50.0
RECOVERY_MS_MIN = 1000.0
ANY_SITE_CHANCE = 0.4
KILLS_HZ = 4.0  # all sites share this rate, so a kill is likely only at those that are seldom visited


def kinds_of(tasks: Sequence[FaultKind]) -> dict[str, FaultKind]:
    """Return the kinds for an adapter with these harmless faults, by name."""
    if not tasks:
        return {}
    kind = partial(FaultKind, draw=tasks[0].draw, category="process", scales_with_restarts=True)
    return {
        name: kind(name, summary, draw_steps=partial(draw, tasks))
        for name, summary, draw in (
            (NAME, "the adapter's harmless faults run together, again and again", _draw_rounds),
            (
                WITH_CRASHES,
                "failpoints interrupt the adapter's harmless faults, which then run again",
                _draw_cycles,
            ),
        )
    }


def _draw_rounds(
    tasks: Sequence[FaultKind], nodes: Sequence[str], random: Random, span_ms: float, _restart_ms: float
) -> Iterator[Step]:
    sources = [task.draw(nodes, random) for task in tasks]
    rounds = max(1, min(ROUNDS_MAX, int(BUSY_SHARE_MAX * span_ms // (len(tasks) * TASK_MS))))
    for number, node in enumerate(itertools.islice(deck(random, nodes), rounds)):
        yield from _visit(node, sources, (number + 0.5) * span_ms / rounds)


def _visit(node: str, sources: Sequence[Iterator[Fault]], start_ms: float) -> Iterator[Step]:
    for number, source in enumerate(sources):
        at_ms = start_ms + number * TASK_MS
        yield Step(at_ms + ARMED_AHEAD_MS, at_ms + TASK_MS, _aimed_at(node, next(source)))


def _draw_cycles(
    tasks: Sequence[FaultKind], nodes: Sequence[str], random: Random, span_ms: float, restart_ms: float
) -> Iterator[Step]:
    sources = [task.draw(nodes, random) for task in tasks]
    recovery_ms = max(RECOVERY_MS_MIN, restart_ms)
    tasks_ms = len(tasks) * TASK_MS
    visit_ms = recovery_ms + tasks_ms + DOWN_MS
    node_count = max(1, min(len(nodes), int(span_ms // (2 * visit_ms))))
    cycles = max(1, int(span_ms // (2 * node_count * visit_ms)))
    period_ms = span_ms / (2 * node_count * cycles)
    ends_ms = (max(number * period_ms, visit_ms - recovery_ms) - DOWN_MS for number in itertools.count(1))
    victims, last_sources = deck(random, nodes), deck(random, sources)
    for _ in range(cycles):
        visited = list(itertools.islice(victims, node_count))
        for is_first_visit, node in itertools.product((True, False), visited):
            end_ms, last = next(ends_ms), next(last_sources)
            start_ms, kill = end_ms - tasks_ms, Kill(aim="named", nodes=(node,))
            for trigger in _draw_triggers(random) if is_first_visit else ():
                yield Step(start_ms, end_ms, kill, trigger)
            yield from _visit(node, [*(other for other in sources if other is not last), last], start_ms)
            if not is_first_visit:
                yield Step(end_ms, end_ms + DOWN_MS, kill)


def _draw_triggers(random: Random) -> Iterator[Trigger]:
    at_site = partial(Trigger, on="site", hold_ms=DOWN_MS, recovering=False)
    yield at_site(site="rename(*")
    if chance(random, ANY_SITE_CHANCE):
        yield at_site(effects=("file",), rate_hz=KILLS_HZ, seed=integer(random, 0, 1 << 30))


def _aimed_at(node: str, task: Fault) -> Custom:
    """Name the node of a task that any one node can do."""
    assert isinstance(task, Custom), "an adapter defines only such faults"
    return replace(task, aim="named", nodes=(node,)) if task.aim == "one" else task
