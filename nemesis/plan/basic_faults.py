"""The faults of a sweep's basic checks, each of which forces one textbook situation of replication.

Times are multiples of the failover time, as in `nemesis.plan.failovers`.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from splitbrain.nemesis.draws import shuffled
from splitbrain.nemesis.plan.failovers import Step, Turn
from splitbrain.nemesis.plan.faults import Kill, Partition
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.variants import Nodes

TURNS = 3  # if the run has time for them
SERVING = 1.0  # the time without a fault before each turn


def _turns(nodes: Nodes, random: Random, failover_ms: float, linger: float) -> Iterator[Turn]:
    """Yield turns that do not overlap."""
    for number in range(TURNS):
        tenure = SERVING + (linger if number else 0.0)
        yield Turn(number, shuffled(random, nodes), failover_ms, tenure, linger)


def isolated_leader(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Keep the leader cut off while its successor commits writes."""
    for turn in _turns(nodes, random, failover_ms, linger=2.5):
        yield Step(0, span_ms, turn.cut(), turn.until_replaced())


def pending_writes(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Reconnect the leader as soon as it has a successor, while its clients are still waiting."""
    for turn in _turns(nodes, random, failover_ms, linger=0.05):
        yield Step(0, span_ms, turn.cut(), turn.until_replaced())


def lost_response(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Drop the leader's responses to clients while it still commits, and then cut it off."""
    turn = Turn(0, shuffled(random, nodes), failover_ms, tenure=3.5, linger=0.5)
    yield Step(0, span_ms, turn.response_loss(), turn.lasting(4.2, earlier=1.5))
    yield Step(0, span_ms, turn.cut(), turn.until_replaced())


def restart(nodes: Nodes, _random: Random, span_ms: float, _failover_ms: float) -> Iterator[Step]:
    """Kill all nodes, whatever they are doing."""
    yield Step(0.4 * span_ms, 0.42 * span_ms, Kill(aim="all", nodes=tuple(nodes)))


def lagging_follower(nodes: Nodes, random: Random, span_ms: float, _failover_ms: float) -> Iterator[Step]:
    """Cut off a minority of followers for long. Once they could catch up, cut off the leader instead."""
    order, size = shuffled(random, nodes), majority(len(nodes))
    yield Step(0.05 * span_ms, 0.55 * span_ms, Partition(topology="leader-in-majority", nodes=order[:size]))
    minority = order[: len(nodes) - size]
    yield Step(0.75 * span_ms, span_ms, Partition(topology="leader-in-minority", nodes=minority))
