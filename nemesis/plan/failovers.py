"""Scripts that change the leader throughout a run, scaled to the failover time of a system.

All times here are in *failovers*: multiples of that time. As in `nemesis.plan.succession`, each election starts a turn,
which deposes its winner. But real servers talk over TCP, and are watched by polls. So a deposed leader usually stays
alive, and returns just when its successor is deposed: consecutive majorities then barely overlap. A delay on all links
leaves time to react to an election before the winner's first messages arrive.

A run is divided into windows, each with its own chain of turns, so a missed election ends only one chain. The first
leader of a window, and most others, have time to commit writes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, islice, pairwise
from random import Random
from typing import NamedTuple

from splitbrain.nemesis.draws import chance, deck, log_uniform, pick, shuffled, uniform
from splitbrain.nemesis.plan.faults import (
    Direction,
    Fault,
    Hearing,
    Hold,
    Kill,
    Latency,
    Loss,
    Partition,
    Pause,
)
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.plan.variants import Nodes
from splitbrain.nemesis.target import CLIENTS

FAILOVER_MS_MIN = 500.0  # injections and polls are too slow for shorter turns
WINDOW, WINDOW_GAP = 18.0, 0.3
TURNS = 20  # more than fit into a window
CUT_MAX = 3.0  # a partition ends after this time if no node is elected
LINK_DELAY = (0.02, 0.05)
#: A failover may wait for a lease of 30 s, while the system's calls time out within a second. They must still succeed.
LINK_DELAY_MS_MAX = 120.0
#: A leader is deposed when it has committed writes, after a few round trips, or before any follower has heard of it.
COMMITS, ROUND_TRIPS, UNHEARD = "commits", "round trips", "unheard"
COMMIT_TENURE = (0.6, 1.4)
#: A leader that returns early in its successor's tenure repairs its log entry by entry, and can be compared with the
#: others. Later it may get a snapshot, which hides a divergence.
EARLY_RETURN_PROBABILITY = 0.75
#: The sequences of such moments that are dealt. A brief leadership matters most right after another one.
SEQUENCES = (
    *[(COMMITS,)] * 4,
    (COMMITS, UNHEARD),
    (COMMITS, ROUND_TRIPS),
    *[(COMMITS, UNHEARD, ROUND_TRIPS)] * 4,
)
#: A lease is somewhat shorter than a failover. Responses that come much later than this no longer renew it.
RENEWAL_DELAY = (0.2, 0.55)
RENEWALS = 0.3  # a leader asks for a renewal at least once in this time
#: Only the moments around an election test a lease, so these turns are short.
LEASE_TENURE, LEASE_LINGER = 0.7, 0.3
#: After its election, a node's thread waits so long at each different sync, such as that of its successor's term.
SYNC_HOLD, SYNC_HOLDS = (0.15, 0.35), 30


class Step(NamedTuple):
    """A fault, with the period in which it is active or, if it has a trigger, armed."""

    start_ms: float
    stop_ms: float
    fault: Fault
    when: Trigger | None = None
    episode: int = 0  # see `FaultEvent`


#: Draws the steps for a span of time and a failover time, both in milliseconds.
DrawSteps = Callable[[Nodes, Random, float, float], Iterator[Step]]


@dataclass(frozen=True, slots=True)
class Turn:
    """The time from one election to the next.

    Attributes:
        order: all nodes in random order; at injection the leader replaces the first.
        tenure: how long after its election the leader is deposed.
        linger: how long it stays cut off after the next election.
    """

    number: int
    order: tuple[str, ...]
    failover_ms: float
    tenure: float
    linger: float

    def ms(self, failovers: float) -> float:
        return round(failovers * self.failover_ms, 1)

    def lasting(self, length: float, *, earlier: float = 0.0) -> Trigger:
        """Return a trigger for a fault of this length, which begins so much `earlier` than the tenure ends."""
        delay_ms = self.ms(max(0.0, self.tenure - earlier))
        return Trigger(on="leader", skip=self.number, delay_ms=delay_ms, hold_ms=self.ms(length))

    def until_replaced(self) -> Trigger:
        """Return a trigger for a fault from the end of the tenure until `linger` after the next election."""
        return Trigger(
            on="leader",
            skip=self.number,
            delay_ms=self.ms(self.tenure),
            hold_ms=self.ms(CUT_MAX),
            until_next=True,
            linger_ms=self.ms(self.linger),
        )

    def cut(self, hearing: Hearing = "none") -> Partition:
        """Return a partition that puts the leader into the largest possible minority."""
        size = len(self.order) - majority(len(self.order))
        return Partition(topology="trigger", nodes=self.order[:size], hearing=hearing)

    def delay(self, group: tuple[str, ...], direction: Direction, length: float) -> Latency:
        """Return a delay of the messages between the leader's group and all other nodes."""
        return Latency(
            aim="trigger", nodes=group, is_between=True, direction=direction, delay_ms=self.ms(length)
        )

    def response_loss(self) -> Loss:
        """Return a fault that drops all that the leader sends to clients."""
        return Loss(aim="trigger", nodes=self.order[:1], probability=1.0, direction="out", peers=(CLIENTS,))


Faults = Iterator[tuple[Fault, Trigger]]
Action = Callable[[Turn, Random], Faults]


def swap(turn: Turn, _random: Random) -> Faults:
    """Cut off the leader."""
    yield turn.cut(), turn.until_replaced()


def drop_acknowledgements(turn: Turn, random: Random) -> Faults:
    """Let the leader replicate entries of whose commit it never learns, and then cut it off."""
    if turn.tenure >= COMMIT_TENURE[0]:
        length = turn.tenure * uniform(random, 0.2, 0.5)
        yield turn.cut("deaf"), turn.lasting(length + 0.1, earlier=length)
    yield from swap(turn, random)


def hold_leader_traffic(turn: Turn, random: Random) -> Faults:
    """Delay all that the leader receives and sends until after the next election."""
    for direction, earlier in zip(_DIRECTIONS, (uniform(random, 0.1, 0.5), 0.0), strict=True):
        delay = turn.delay(turn.cut().nodes, direction, uniform(random, 1.3, 2.2))
        yield delay, turn.lasting(earlier + 1.3, earlier=earlier)


def hold_voter_traffic(turn: Turn, random: Random) -> Faults:
    """Cut off the leader, and delay the messages of one node in the election until a later term."""
    delay = Latency(
        aim="named",
        nodes=turn.order[-1:],
        direction=pick(random, _DIRECTIONS),
        delay_ms=turn.ms(uniform(random, 0.4, 1.2)),
    )
    yield delay, turn.lasting(1.0)
    yield from swap(turn, random)


def hold_votes(turn: Turn, random: Random, *, may_pause: bool) -> Faults:
    """Start an election in which one node gets its responses only after the others have elected a leader without it.

    The others are paused until that node has asked for their votes. Where nodes may not be paused, a brief cut of
    the leader starts the election. If no election follows, the leader is cut off.
    """
    turn = replace(turn, tenure=turn.tenure + 1)  # the previous turn's responses are still on their way
    asking, length = uniform(random, 0.9, 1.2), uniform(random, 2.0, 2.6)
    if may_pause:
        yield Pause(aim="trigger", nodes=turn.order[:-1]), turn.lasting(asking)
    else:
        yield turn.cut(), turn.lasting(asking)
    yield turn.delay(turn.order[:-1], "out", length), turn.lasting(length)
    yield turn.delay(turn.order[:-1], "in", length - asking), turn.lasting(length - asking, earlier=-asking)
    yield from swap(replace(turn, tenure=turn.tenure + length + 1), random)


def pause(turn: Turn, _random: Random) -> Faults:
    """Suspend the leader, so that it wakes with old requests and an old term."""
    yield Pause(aim="trigger", nodes=turn.order[:1]), turn.until_replaced()


def restart_voters(turn: Turn, random: Random) -> Faults:
    """Cut off the leader, and restart all other nodes, which must remember their votes and entries."""
    yield from swap(turn, random)
    yield Kill(aim="others", nodes=turn.order[1:]), turn.lasting(0.01)


def delay_renewals(turn: Turn, random: Random) -> Faults:
    """Let the leader renew its lease with late responses, and then silence it. It hears late of its successor too."""
    delay, turn = uniform(random, *RENEWAL_DELAY), replace(turn, tenure=LEASE_TENURE, linger=LEASE_LINGER)
    yield (
        turn.delay(turn.cut().nodes, "in", delay),
        replace(turn, tenure=turn.tenure - RENEWALS).until_replaced(),
    )
    yield turn.cut("mute"), replace(turn, tenure=turn.tenure + delay).until_replaced()


def restart_grantors(turn: Turn, random: Random) -> Faults:
    """Restart all other nodes while the leader, which is cut off, may still hold the lease that they have granted."""
    yield from restart_voters(replace(turn, tenure=LEASE_TENURE, linger=LEASE_LINGER), random)


def lose_responses(turn: Turn, random: Random) -> Faults:
    """Let the leader commit writes whose responses are lost, and restart a majority before the clients can retry."""
    length = uniform(random, 0.7, 1.2)
    yield turn.response_loss(), turn.lasting(length + 0.5)
    victims = turn.order[: majority(len(turn.order))]
    yield Kill(aim="trigger", nodes=victims), turn.lasting(0.01, earlier=-length)


_DIRECTIONS: tuple[Direction, ...] = ("in", "out")


def _tenure(moment: str, random: Random, link_delay: float) -> float:
    if moment == UNHEARD:
        return 0.0
    if moment == ROUND_TRIPS:
        return 2 * link_delay * uniform(random, 1.8, 3.8)
    return uniform(random, *COMMIT_TENURE)


def capped_link_delay(delay: float, failover_ms: float) -> float:
    """Return a lasting delay of all links, in failovers, under which a system can still work.

    >>> capped_link_delay(0.05, 1_000), capped_link_delay(0.05, 30_000)
    (0.05, 0.004)
    """
    return min(delay, LINK_DELAY_MS_MAX / failover_ms)


def windows(span_ms: float, failover_ms: float) -> Iterator[tuple[float, float]]:
    """Yield the start and the end of each window."""
    count = max(1, round(span_ms / (WINDOW * failover_ms)))
    length_ms = span_ms / count
    for window in range(count):
        yield window * length_ms + min(WINDOW_GAP * failover_ms, length_ms / 10), (window + 1) * length_ms


def held_syncs(nodes: Nodes, random: Random, failover_ms: float) -> tuple[Hold, Trigger]:
    """Let the threads of each node that has led wait at their syncs, while its other threads go on."""
    hold_ms = round(failover_ms * uniform(random, *SYNC_HOLD), 1)
    when = Trigger(on="site", after="leader", effects=("sync",), times=SYNC_HOLDS, hold_ms=hold_ms)
    return Hold(aim="trigger", nodes=(nodes[0],)), when


def _script(
    actions: Sequence[Action],
    sequences: Sequence[Sequence[str]] = SEQUENCES,
    *,
    has_slow_links: bool = True,
    holds_leaders: bool = False,
) -> DrawSteps:
    """Return a script whose turns are dealt these actions."""

    def draw(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
        dealt = deck(random, actions)
        for start_ms, stop_ms in windows(span_ms, failover_ms):
            link_delay = capped_link_delay(log_uniform(random, *LINK_DELAY), failover_ms)
            distance = Latency(aim="all", nodes=tuple(nodes), delay_ms=round(link_delay * failover_ms, 1))
            if has_slow_links:
                yield Step(start_ms, stop_ms, distance)
            moments = islice(chain.from_iterable(deck(random, sequences)), TURNS + 1)
            tenures = [_tenure(moment, random, link_delay) for moment in moments]
            for number, (tenure, next_tenure) in enumerate(pairwise(tenures)):
                returns_early = next_tenure >= COMMIT_TENURE[0] and chance(random, EARLY_RETURN_PROBABILITY)
                linger = next_tenure * (uniform(random, 0.05, 0.35) if returns_early else 1.0)
                turn = Turn(number, shuffled(random, nodes), failover_ms, tenure, linger)
                for fault, when in next(dealt)(turn, random):
                    yield Step(start_ms, stop_ms, fault, when)
            if holds_leaders:
                yield Step(start_ms, stop_ms, *held_syncs(nodes, random, failover_ms))

    return draw


cuts = _script((swap, swap, drop_acknowledgements))
slow_leaders = _script((swap, pause, drop_acknowledgements), holds_leaders=True)
restarts = _script((restart_voters, swap, hold_voter_traffic))
late_votes = _script((partial(hold_votes, may_pause=True),), [[COMMITS]])
late_votes_without_pause = _script((partial(hold_votes, may_pause=False),), [[COMMITS]])
# A successor must commit before the old lease ends, for which slow links would leave no time.
leases = _script((delay_renewals, delay_renewals, restart_grantors), [[COMMITS]], has_slow_links=False)
retries = _script((lose_responses,), [[COMMITS]])
unnoticed = _script((pause, hold_leader_traffic, hold_leader_traffic, drop_acknowledgements), [[COMMITS]])
