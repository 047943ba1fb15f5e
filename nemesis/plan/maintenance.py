"""Kinds of fault that run an adapter's harmless faults, such as a compaction, together. Each of those is a *task*.

`maintenance` runs all tasks on one node after another, throughout the run and beside any other faults.

`maintenance-crash` has cycles of visits to a few nodes:

    1. All tasks run on each node. A failpoint kills it before a rename, when a rewrite is complete but not yet in
       effect. In some visits, any other file change may trigger the kill too.
    2. When clients have changed the data, each task runs there again, and may meet the files of its first attempt.
       The node restarts after each, so that it serves what its files hold before another task can repair them.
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
        name: kind(name, summary, draw_steps=partial(draw, tasks), is_mild=name == NAME)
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
    tasks_ms, visits_per_node = len(tasks) * TASK_MS, 1 + len(tasks)
    node_ms = visits_per_node * (max(RECOVERY_MS_MIN, restart_ms) + tasks_ms)
    node_count = max(1, min(len(nodes), int(span_ms // node_ms)))
    cycles = max(1, int(span_ms // (node_count * node_ms)))
    period_ms = span_ms / (cycles * node_count * visits_per_node)
    starts_ms = itertools.count(max(0.0, period_ms - tasks_ms - DOWN_MS), period_ms)
    victims, shuffled = deck(random, nodes), deck(random, sources)
    for _ in range(cycles):
        kills = [(node, Kill(aim="named", nodes=(node,))) for node in itertools.islice(victims, node_count)]
        for node, kill in kills:
            start_ms = next(starts_ms)
            yield from (Step(start_ms, start_ms + tasks_ms, kill, when) for when in _draw_triggers(random))
            yield from _visit(node, [next(shuffled) for _ in tasks], start_ms)
        for (node, kill), _task in itertools.product(kills, tasks):
            start_ms = next(starts_ms)
            yield from _visit(node, [next(shuffled)], start_ms)
            yield Step(start_ms + TASK_MS, start_ms + TASK_MS + DOWN_MS, kill)


def _draw_triggers(random: Random) -> Iterator[Trigger]:
    at_site = partial(Trigger, on="site", hold_ms=DOWN_MS, recovering=False)
    yield at_site(site="rename(*")
    if chance(random, ANY_SITE_CHANCE):
        yield at_site(effects=("file",), rate_hz=KILLS_HZ, seed=integer(random, 0, 1 << 30))


def _aimed_at(node: str, task: Fault) -> Custom:
    """Name the node of a task that any one node can do."""
    assert isinstance(task, Custom), "an adapter defines only such faults"
    return replace(task, aim="named", nodes=(node,)) if task.aim == "one" else task
