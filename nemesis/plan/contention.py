"""A script for quorums without a leader, in which any two nodes may compete for a key.

One node is the bridge between two sides, so the quorums of both sides have only that node in common. Its messages are
slow, which leaves time to restart it between the phases of a request. It must then remember what it has promised.
Times are multiples of the system's restart time.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from splitbrain.nemesis.draws import deck, shuffled, uniform
from splitbrain.nemesis.plan.failovers import Step
from splitbrain.nemesis.plan.faults import Kill, Latency, Partition
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.variants import Nodes

WINDOW = 10.0  # the time for which one node is the bridge
CALM = 1.0  # at the start of each window, without a fault
DELAY, DELAY_MS_MAX = (0.6, 1.2), 700.0
#: The times between two kills. After the longer one, even a node that starts slowly serves for a while.
UPTIMES = (0.8, 0.9, 1.0, 1.6)
DOWN_MS = 10.0


def restarting_bridge(nodes: Nodes, random: Random, span_ms: float, restart_ms: float) -> Iterator[Step]:
    """Yield the steps of one window after another."""
    count = max(1, round(span_ms / (WINDOW * restart_ms)))
    length_ms, uptimes = span_ms / count, deck(random, UPTIMES)
    for window in range(count):
        start_ms, stop_ms = (window + CALM / WINDOW) * length_ms, (window + 1) * length_ms
        side = shuffled(random, nodes)[: majority(len(nodes))]
        bridge, delay_ms = side[:1], round(min(restart_ms * uniform(random, *DELAY), DELAY_MS_MAX))
        yield Step(start_ms, stop_ms, Partition(topology="bridge", nodes=side))
        yield Step(start_ms, stop_ms, Latency(aim="named", nodes=bridge, direction="out", delay_ms=delay_ms))
        at_ms = start_ms
        while (at_ms := at_ms + next(uptimes) * restart_ms) + DOWN_MS < stop_ms:
            yield Step(at_ms, at_ms + DOWN_MS, Kill(aim="named", nodes=bridge))
