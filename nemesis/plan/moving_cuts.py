"""A script that knows no roles or terms: one cut moves to whichever node has just done something.

A node that acknowledges a write or logs a line has probably changed its state, and others have yet to hear of it. So it
is cut off a few hops later, and the node that was cut off before returns. Its connections resume late, so old messages
meet new states. A cut that nothing replaces heals by itself.

Times are in failovers, as in `nemesis.plan.failovers`. Each window of a run has its own style.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from splitbrain.nemesis.draws import chance, integer, log_uniform, pick, shuffled, uniform
from splitbrain.nemesis.plan.failovers import CUT_MAX, Step, windows
from splitbrain.nemesis.plan.faults import Hearing, Latency, Partition
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.plan.variants import Nodes

TURNS = 40  # in a window; more than usually fit
LINK_DELAY = (0.03, 0.08)
#: A style has one value of each of these.
RESUME_DELAYS = (1.0, 4.0)
LOG_SHARES = (0.3, 0.7)  # of the cuts that a log line can trigger too
SKIPS_MAX = (1, 4)  # acknowledgements that pass before a cut
HOPS_MAX = (1, 3, 7)  # between an event and its cut
ONE_WAY_SHARES = (0.0, 0.3, 0.7)
AT_ONCE_SHARE = 0.25
ONE_WAY: tuple[Hearing, ...] = ("deaf", "mute")


def draw(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
    """Yield the steps of one window after another."""
    for start_ms, stop_ms in windows(span_ms, failover_ms):
        yield from _window(nodes, random, start_ms, stop_ms, failover_ms)


def _window(
    nodes: Nodes, random: Random, start_ms: float, stop_ms: float, failover_ms: float
) -> Iterator[Step]:
    hop_ms = round(log_uniform(random, *LINK_DELAY) * failover_ms, 1)
    resume_ms = round(pick(random, RESUME_DELAYS) * failover_ms)
    yield Step(
        start_ms, stop_ms, Latency(aim="all", nodes=tuple(nodes), delay_ms=hop_ms, resume_ms=resume_ms)
    )
    log_share, skips_max = pick(random, LOG_SHARES), pick(random, SKIPS_MAX)
    hops_max, one_way_share = pick(random, HOPS_MAX), pick(random, ONE_WAY_SHARES)
    for turn in range(1, TURNS + 1):
        order, follows_logs = shuffled(random, nodes), chance(random, log_share)
        skip = integer(random, 0, 1 if follows_logs else skips_max)
        hops = 0.0 if chance(random, AT_ONCE_SHARE) else uniform(random, 0, hops_max)
        when = Trigger(
            on="activity" if follows_logs else "acknowledged",
            turn=turn,
            skip=skip,
            delay_ms=round(hops * hop_ms, 1),
            hold_ms=round(CUT_MAX * failover_ms, 1),
            until_next=True,
        )
        hearing = pick(random, ONE_WAY) if chance(random, one_way_share) else "none"
        minority = order[: len(order) - majority(len(order))]
        yield Step(start_ms, stop_ms, Partition(topology="trigger", nodes=minority, hearing=hearing), when)
