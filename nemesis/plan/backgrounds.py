"""Backgrounds: lasting conditions under which a script of faults runs, such as one slow disk.

Many bugs need two ordinary conditions at once: an election, say, while a write still waits for its sync. A background
knows nothing of the script. It leaves a majority able to work, and is gone for a part of each window, so that the
script also meets a healthy cluster. Times are multiples of the failover time, as in `nemesis.plan.failovers`.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from splitbrain.nemesis.draws import deck, log_uniform, pick, shuffled, uniform
from splitbrain.nemesis.plan.basic_faults import SYNC_FAILOVER_MS_MAX
from splitbrain.nemesis.plan.failovers import Step, held_syncs, windows
from splitbrain.nemesis.plan.fault_base import Aim
from splitbrain.nemesis.plan.faults import Change, ClockSkew, Disk, Membership, Partition
from splitbrain.nemesis.plan.variants import Nodes

#: A condition of one node lasts for a turn, and moves to another node after a gap.
TURN, GAP = (1.2, 2.8), (0.3, 1.5)
SYNC_DELAY = (0.6, 2.0)  # a sync that begins before an election often ends after it
#: A slow leader falls behind its own commits, and the others can still replace it.
SLOW_AIMS: tuple[Aim, ...] = ("leader", "leader", "named")
HANDOVER_SHARE = 0.4  # of its turn; by then, writes wait for its disk
CLOCK_OFFSET = (0.3, 30.0)
#: The share of each window that a lasting partition takes.
LASTING_SHARE = (0.5, 0.7)
#: A cluster of this size keeps a majority without its leader and one further node. A smaller one has half the absence.
ROOMY_NODES = 5
#: The parts of an absence after which the node is removed, and asked to join again.
REMOVAL_SHARE, RETURN_SHARE = (0.1, 0.4), (0.8, 1.3)
_CHANGES: tuple[Change, ...] = ("remove", "remove", "replace")


def _turns(
    nodes: Nodes, random: Random, span_ms: float, failover_ms: float
) -> Iterator[tuple[float, float, str]]:
    """Yield the start, the end and the node of each turn."""
    stop_ms = 0.0
    for node in deck(random, nodes):
        start_ms = stop_ms + failover_ms * uniform(random, *GAP)
        stop_ms = start_ms + failover_ms * uniform(random, *TURN)
        if start_ms >= span_ms:
            return
        yield start_ms, min(stop_ms, span_ms), node


def slow_syncs(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Slow down the disk of one node after another. A leader's threads also wait at single syncs.

    A slow leader is asked to hand over. The cuts of a script outlast most writes, but this election does not.
    """
    aims = deck(random, SLOW_AIMS)
    for start_ms, stop_ms, node in _turns(nodes, random, span_ms, failover_ms):
        delay_ms = min(failover_ms, SYNC_FAILOVER_MS_MAX) * log_uniform(random, *SYNC_DELAY)
        aim = next(aims)
        yield Step(start_ms, stop_ms, Disk(aim=aim, nodes=(node,), sync_delay_ms=round(delay_ms, 1)))
        if aim == "leader" and len(nodes) > 1:
            request_ms = start_ms + (stop_ms - start_ms) * HANDOVER_SHARE
            yield Step(request_ms, stop_ms, Membership(aim="follower", nodes=(node,), change="transfer"))
    for start_ms, stop_ms in windows(span_ms, failover_ms):
        yield Step(start_ms, stop_ms, *held_syncs(nodes, random, failover_ms))


def skewed_clocks(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Set the wall clock of one node after another forward or back."""
    for start_ms, stop_ms, node in _turns(nodes, random, span_ms, failover_ms):
        offset_ms = pick(random, (-1, 1)) * failover_ms * log_uniform(random, *CLOCK_OFFSET)
        yield Step(start_ms, stop_ms, ClockSkew(aim="named", nodes=(node,), offset_ms=round(offset_ms, 1)))


def absence(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Cut off the first node for long. It returns with an old log, and perhaps with a high term."""
    for start_ms, stop_ms in windows(span_ms, failover_ms):
        length_ms = (stop_ms - start_ms) * uniform(random, *LASTING_SHARE)
        if len(nodes) < ROOMY_NODES:
            length_ms /= 2
        yield Step(start_ms, start_ms + length_ms, Partition(topology="one", nodes=(nodes[0],)))


def removal(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Remove the node of an `absence` while it is away. It often returns before it has heard of that."""
    for cut in absence(nodes, random, span_ms, failover_ms):
        yield cut
        length_ms = cut.stop_ms - cut.start_ms
        yield Step(
            cut.start_ms + length_ms * uniform(random, *REMOVAL_SHARE),
            cut.start_ms + length_ms * uniform(random, *RETURN_SHARE),
            Membership(aim="named", nodes=(nodes[0],), change=pick(random, _CHANGES)),
        )


def partial_partition(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Cut some links for long, so that each node still reaches another one, and some reach a majority."""
    shapes = [_cut_link, _one_way_link, _bridge]
    if len(nodes) >= ROOMY_NODES:  # in a smaller ring, no two nodes hear each other
        shapes += [_bridge, _ring, _ring]
    dealt = deck(random, shapes)
    for start_ms, stop_ms in windows(span_ms, failover_ms):
        length_ms = (stop_ms - start_ms) * uniform(random, *LASTING_SHARE)
        start_ms += uniform(random, 0, stop_ms - start_ms - length_ms)  # noqa: PLW2901 - somewhere in the window
        yield Step(start_ms, start_ms + length_ms, next(dealt)(shuffled(random, nodes)))


def _cut_link(order: tuple[str, ...]) -> Partition:
    one, other = order[:2]
    return Partition(topology="custom", grudge={one: (other,), other: (one,)})


def _one_way_link(order: tuple[str, ...]) -> Partition:
    receiver, sender = order[:2]
    return Partition(topology="custom", grudge={receiver: (sender,)})


def _bridge(order: tuple[str, ...]) -> Partition:
    return Partition(topology="bridge", nodes=order[: (len(order) + 1) // 2])


def _ring(order: tuple[str, ...]) -> Partition:
    return Partition(topology="majorities-ring", nodes=order)
