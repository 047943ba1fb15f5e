"""Draws faults without knowing who leads: one network cut moves to whichever node has just done something.

A *cut* is a partition around a minority of the nodes. Times are given in *failovers*: multiples of the time that the
system needs to replace a leader.

    n1 acknowledges a write    a moment later, n1 is cut off
    n2 logs a line             a moment later, n2 is cut off, and n1 returns
    nothing happens            after `CUT_MAX` failovers, n2 returns

A node that acknowledges a write or logs a line has probably changed its state, and others have yet to hear of it. All
links get the same delay, a *hop*, and the node is cut off a few hops after its event. The node that was cut off before
returns then. Its connections resume late, so its old messages reach nodes whose state has moved on.

A run is divided into periods, the *windows*. Each window draws its own style, such as how many cuts are one-way.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from splitbrain.nemesis.draws import chance, integer, log_uniform, pick, shuffled, uniform
from splitbrain.nemesis.plan.failovers import CUT_MAX, Step, capped_link_delay, windows
from splitbrain.nemesis.plan.faults import Hearing, Latency, Partition
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.plan.variants import Nodes
from splitbrain.nemesis.target import EventKind

TURNS = 40  # the cuts that are planned for a window; more than usually fit
LINK_DELAY = (0.03, 0.08)  # the range of a hop, in failovers
# The style of a window has one value of each of these.
RESUME_DELAYS = (1.0, 4.0)  # the longest that a connection takes to resume after a cut
LOG_SHARES = (0.3, 0.7)  # of the cuts that a log line can trigger too
SKIPS_MAX = (1, 4)  # acknowledgements that pass before a cut
HOPS_MAX = (1, 3, 7)  # between an event and its cut
ONE_WAY_SHARES = (0.0, 0.3, 0.7)  # of the cuts that block only one direction

AT_ONCE_SHARE = 0.25  # of the cuts that follow their event without any delay
ONE_WAY: tuple[Hearing, ...] = ("deaf", "mute")  # the minority cannot receive, or cannot send


def draw(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Yield the faults of one window after another, for a run that lasts `span_ms`.

    A `Step` is a fault with its period, and perhaps a `Trigger`: the event that it waits for in that period.
    """
    for start_ms, stop_ms in windows(span_ms, failover_ms):
        yield from _window(nodes, random, start_ms, stop_ms, failover_ms)


def _window(
    nodes: Nodes, random: Random, start_ms: float, stop_ms: float, failover_ms: float
) -> Iterator[Step]:
    """Yield a delay on all links, and then `TURNS` cuts.

    Each cut has the whole window as its period, but waits for its event only after the cut before it, by `turn`.
    A seed must keep its plan, so the order of the random draws must not change.
    """
    hop_ms = round(capped_link_delay(log_uniform(random, *LINK_DELAY), failover_ms) * failover_ms, 1)
    resume_ms = round(pick(random, RESUME_DELAYS) * failover_ms)
    delay = Latency(aim="all", nodes=tuple(nodes), delay_ms=hop_ms, resume_ms=resume_ms)
    yield Step(start_ms, stop_ms, delay)

    log_share = pick(random, LOG_SHARES)
    skips_max = pick(random, SKIPS_MAX)
    hops_max = pick(random, HOPS_MAX)
    one_way_share = pick(random, ONE_WAY_SHARES)

    for turn in range(1, TURNS + 1):
        # The largest minority. When the cut is injected, it is made to include the node that triggered it.
        order = shuffled(random, nodes)
        minority = order[: len(order) - majority(len(order))]

        trigger_event: EventKind
        if chance(random, log_share):
            trigger_event = "activity"  # a log line or an acknowledgement
            skip = integer(random, 0, 1)
        else:
            trigger_event = "acknowledged"
            skip = integer(random, 0, skips_max)

        if chance(random, AT_ONCE_SHARE):
            hops = 0.0
        else:
            hops = uniform(random, 0, hops_max)

        hearing: Hearing = "none"  # both directions are blocked
        if chance(random, one_way_share):
            hearing = pick(random, ONE_WAY)

        when = Trigger(
            on=trigger_event,
            turn=turn,
            skip=skip,  # so many such events pass first
            delay_ms=round(hops * hop_ms, 1),
            hold_ms=round(CUT_MAX * failover_ms, 1),  # the longest that it lasts
            until_next=True,  # it heals when the next cut is injected
        )
        cut = Partition(topology="trigger", nodes=minority, hearing=hearing)
        yield Step(start_ms, stop_ms, cut, when)
