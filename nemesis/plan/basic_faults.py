"""The faults of a sweep's basic checks, each of which forces one textbook situation of replication.

Times are multiples of the failover time, as in `nemesis.plan.failovers`.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from splitbrain.nemesis.draws import log_uniform, shuffled
from splitbrain.nemesis.plan.failovers import Step, Turn
from splitbrain.nemesis.plan.faults import ClockSkew, Disk, Kill, Membership, Partition, Pause
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.variants import Nodes

TURNS = 3  # if the run has time for them
SERVING = 1.0  # the time without a fault before each turn
CLOCK_STEP = (3.0, 100.0)  # far enough to extend a lease beyond the next election
#: The start of a long partition, as a fraction of the time for faults. It lasts for all the rest.
LONG_PARTITION_START = 0.1
QUORUM_LOSS = 6.0  # long enough for a leader to step down
SYNC_DELAY = (0.02, 0.15)  # longer than a round trip, and up to the usual time between heartbeats
SYNC_FAILOVER_MS_MAX = 3_000.0  # a slower failover does not mean that calls may take longer
SYNC_PHASES = 4
TRANSFERS, TRANSFER_GAP = 4, 2.5


def _turns(nodes: Nodes, random: Random, failover_ms: float, linger: float) -> Iterator[Turn]:
    """Yield turns that do not overlap."""
    for number in range(TURNS):
        tenure = SERVING + (linger if number else 0.0)
        yield Turn(number, shuffled(random, nodes), failover_ms, tenure, linger)


def isolated_leader(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Keep the leader cut off while its successor commits writes."""
    for turn in _turns(nodes, random, failover_ms, linger=2.5):
        yield Step(0, span_ms, turn.cut(), turn.until_replaced())


def leader_clock(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Cut off the leader, and set its wall clock back meanwhile."""
    for turn in _turns(nodes, random, failover_ms, linger=1.5):
        step = ClockSkew(
            aim="trigger", nodes=turn.order[:1], offset_ms=-turn.ms(log_uniform(random, *CLOCK_STEP))
        )
        yield Step(0, span_ms, turn.cut(), turn.until_replaced())
        yield Step(0, span_ms, step, turn.until_replaced())


def long_partition(nodes: Nodes, random: Random, span_ms: float, _failover_ms: float) -> Iterator[Step]:
    """Cut off half of the nodes, rounded down, for most of the run. If there is a leader, it is among them."""
    side = shuffled(random, nodes)[: len(nodes) // 2]
    yield Step(LONG_PARTITION_START * span_ms, span_ms, Partition(topology="leader", nodes=side))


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


def slow_disks(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Slow down the syncs of the leader, and then those of all nodes: equally, and each by its own amounts."""
    phase_ms = span_ms / SYNC_PHASES
    least_ms, most_ms = (min(failover_ms, SYNC_FAILOVER_MS_MAX) * delay for delay in SYNC_DELAY)
    yield Step(0, phase_ms, Disk(aim="leader", nodes=shuffled(random, nodes)[:1], sync_delay_ms=2 * least_ms))
    yield Step(phase_ms, 2 * phase_ms, Disk(aim="all", nodes=tuple(nodes), sync_delay_ms=most_ms))
    for phase in range(2, SYNC_PHASES):
        for node in nodes:
            fault = Disk(
                aim="named", nodes=(node,), sync_delay_ms=round(log_uniform(random, least_ms, most_ms), 1)
            )
            yield Step(phase * phase_ms, (phase + 1) * phase_ms, fault)


def lagging_follower(nodes: Nodes, random: Random, span_ms: float, _failover_ms: float) -> Iterator[Step]:
    """Cut off a minority of followers for long. Once they could catch up, cut off the leader instead."""
    order, size = shuffled(random, nodes), majority(len(nodes))
    yield Step(0.05 * span_ms, 0.55 * span_ms, Partition(topology="leader-in-majority", nodes=order[:size]))
    minority = order[: len(nodes) - size]
    yield Step(0.75 * span_ms, span_ms, Partition(topology="leader-in-minority", nodes=minority))


def elections(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Reconnect a deposed leader as its successor is cut off for good. Halfway, the next one loses its quorum."""
    first = Turn(0, shuffled(random, nodes), failover_ms, tenure=SERVING, linger=QUORUM_LOSS + 0.1)
    second = Turn(1, shuffled(random, nodes), failover_ms, tenure=QUORUM_LOSS, linger=0.0)
    yield Step(0, span_ms, first.cut(), first.until_replaced())
    yield Step(0, span_ms, second.cut(), second.lasting(span_ms / failover_ms))
    stop_ms = min(span_ms, span_ms / 2 + first.ms(QUORUM_LOSS))
    yield Step(span_ms / 2, stop_ms, Partition(topology="primaries", nodes=first.order[:1]))


def transfers(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Transfer the leadership in a healthy cluster, and then twice to a node that stays paused.

    The second time, the leader has lost its quorum for a while, so that it has two reasons to step down.
    """
    gap_ms = min(TRANSFER_GAP * failover_ms, span_ms / (TRANSFERS + 8))

    def transfer(start_ms: float, successor: tuple[str, ...]) -> Step:
        return Step(
            start_ms, start_ms + gap_ms / 2, Membership(aim="follower", nodes=successor, change="transfer")
        )

    # The absent node must not lead when it is paused. The aim "follower" never falls back on the last of the nodes.
    present, absent = nodes[:-1], (nodes[-1],)
    for number in range(TRANSFERS):
        yield transfer((number + 0.5) * gap_ms, shuffled(random, present)[:1])
    start_ms = (TRANSFERS + 0.5) * gap_ms
    yield Step(start_ms - gap_ms / 20, span_ms, Pause(aim="follower", nodes=absent))
    yield transfer(start_ms, absent)
    cut_ms = (start_ms + span_ms) / 2 - 1.5 * gap_ms  # each half then has time for a stall
    # Outside an episode, the request would wait for the end of the outage.
    yield Step(cut_ms, cut_ms + 1.2 * gap_ms, Partition(topology="leader", nodes=absent), episode=1)
    yield transfer(cut_ms + 0.6 * gap_ms, absent)._replace(episode=1)
