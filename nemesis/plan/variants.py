"""The generators that draw the faults of each kind in `nemesis.plan.kinds`.

A *kind* is a name that `--fault` accepts, such as `kill`. A `DrawFaults` takes the nodes and a seeded random number
generator, and yields faults endlessly. Functions that take options instead return a `DrawFaults`. An *aim* says which
nodes a fault hits, such as `leader` or `minority`. A partition's *hearing* makes it one-way: `deaf` nodes receive
nothing from the others, and `mute` nodes cannot send to them.

1. A kind deals its variants from a shuffled `deck`, so that a run of a few minutes visits all of them. A variant that
   is listed twice is dealt twice as often.
2. Node names are drawn here. Only the leader, and the node whose event triggers a reactive fault, are resolved at
   injection (see `nemesis.plan.faults`). Such a fault still gets a random node here, which is replaced then.
3. A kind that destroys synced data always hits the same minority; `nemesis.plan.victims` makes all such kinds of a run
   share one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import cycle
from random import Random
from typing import Any, get_args

from splitbrain.nemesis.draws import chance, deck, integer, log_uniform, pick, shuffled, uniform
from splitbrain.nemesis.plan.fault_base import Aim
from splitbrain.nemesis.plan.faults import (
    Change,
    ClockDrift,
    ClockSkew,
    ClockStrobe,
    Corrupt,
    Crash,
    Custom,
    Direction,
    Disk,
    DiskDamage,
    Duplicate,
    Fault,
    Hearing,
    Kill,
    Latency,
    Loss,
    LyingDisk,
    Membership,
    Partition,
    Pause,
    PowerLoss,
    Rate,
    Reorder,
    Reset,
    Slow,
    Stop,
    Topology,
    Upgrade,
)
from splitbrain.nemesis.plan.grudges import bisect, majority, minority_third
from splitbrain.nemesis.target import CLIENTS, CrashPoint, Distribution, Version

Nodes = Sequence[str]
DrawFaults = Callable[[Nodes, Random], Iterator[Fault]]

ONE_WAY_PROBABILITY = 0.4
TOPOLOGIES: tuple[Topology, ...] = ("halves", "one", "minority-third", "majorities-ring", "bridge", "leader")
# `leader` appears twice, because most data that can be lost was acknowledged by a leader.
KILL_AIMS: tuple[Aim, ...] = ("leader", "one", "leader", "minority", "majority", "all")
STORM_AIMS: tuple[Aim, ...] = ("majority", "all", "minority", "majority")  # for a rapid series of kills
# `PAUSE_AIMS` also serves the other faults that leave a node alive: those of clocks, disks and speed.
PAUSE_AIMS: tuple[Aim, ...] = ("leader", "one", "leader", "minority", "majority")
LINK_AIMS: tuple[Aim, ...] = ("all", "one", "leader", "minority")  # for delays, losses and the like


CRASH_POINTS: tuple[CrashPoint, ...] = get_args(CrashPoint)
JITTER_DISTRIBUTIONS: tuple[Distribution, ...] = ("normal", "pareto", "paretonormal", "uniform")  # for jitter
#: The size of the group that a topology cuts off, given the size of the cluster.
GROUP_SIZES: Mapping[Topology, Callable[[int], int]] = {
    "minority-third": minority_third,
    "leader-in-minority": lambda count: max(1, majority(count) - 1),
    "leader-in-majority": majority,
}
REMOVAL_AIMS: tuple[Aim, ...] = ("one", "leader", "minority")
CHANGES: tuple[Change, ...] = ("remove", "transfer", "replace", "remove", "transfer")


def draw_partitions(topologies: Sequence[Topology], *, one_way: bool = True) -> DrawFaults:
    """Draw partitions of these topologies. With `one_way`, some block only one direction."""

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        for topology in deck(random, topologies):
            order = shuffled(random, nodes)
            hearing: Hearing = "none"
            if topology in {"halves", "one", "leader"} and one_way and chance(random, ONE_WAY_PROBABILITY):
                hearing = pick(random, ("deaf", "mute"))
            cuts_nothing = topology in {"majorities-ring", "bridge"} and len(nodes) < 3
            drawn = "one" if cuts_nothing else topology
            yield Partition(topology=drawn, nodes=_group(drawn, order, random), hearing=hearing)

    return draw


def _group(topology: Topology, order: tuple[str, ...], random: Random) -> tuple[str, ...]:
    """Choose `Partition.nodes` for a topology from the shuffled nodes."""
    if topology in GROUP_SIZES:
        return order[: GROUP_SIZES[topology](len(order))]
    match topology:
        case "halves":
            return bisect(order)[0]
        case "majorities-ring":
            return order
        case "bridge":
            return (order[0], *bisect(order[1:])[0])  # the bridge node, followed by one of the two sides
        case "leader":
            # Sometimes add a follower, if the two remain a minority, so that the leader's entries reach another node.
            with_follower = len(order) >= 5 and chance(random, 0.5)
            return order[:2] if with_follower else order[:1]
        case _:
            return order[:1]


def _draw_aim(aim: Aim, nodes: Nodes, random: Random) -> tuple[str, ...]:
    """Draw as many random nodes as the aim selects: one, unless it names a share of the cluster."""
    count = len(nodes)
    sizes = {
        "minority-third": minority_third(count),
        "minority": max(1, majority(count) - 1),
        "majority": majority(count),
        "all": count,
    }
    return shuffled(random, nodes)[: sizes.get(aim, 1)]


def draw_kills(aims: Sequence[Aim]) -> DrawFaults:

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        for aim in deck(random, aims):
            yield Kill(aim=aim, nodes=_draw_aim(aim, nodes, random))

    return draw


def draw_quorum_restarts(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Alternate kills of all nodes with kills of a minority. The minorities come in disjoint pairs."""
    size = len(nodes) - majority(len(nodes))
    while True:
        order = shuffled(random, nodes)
        for minority in (order[:size], order[size : 2 * size]):
            yield Kill(aim="all", nodes=order)
            yield Kill(aim="minority", nodes=minority)


def draw_pauses(aims: Sequence[Aim]) -> DrawFaults:

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        for aim in deck(random, aims):
            yield Pause(aim=aim, nodes=_draw_aim(aim, nodes, random))

    return draw


def draw_clocks(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw jumps of the wall clock."""
    for aim in deck(random, PAUSE_AIMS):
        offset_ms = round(log_uniform(random, 10, 300_000))
        sign = 1 if chance(random, 0.5) else -1
        yield ClockSkew(aim=aim, nodes=_draw_aim(aim, nodes, random), offset_ms=sign * offset_ms)


def draw_disks(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw disks that are slow, fail to sync or are full."""
    variants = deck(random, ("slow", "failing", "full"))
    for aim in deck(random, PAUSE_AIMS):
        targets, variant = _draw_aim(aim, nodes, random), next(variants)
        severity = uniform(random, 0, 1)
        if variant == "slow":
            # From 5 ms to 500 ms, on a logarithmic scale.
            yield Disk(aim=aim, nodes=targets, sync_delay_ms=round(5 * 100**severity, 1))
        elif variant == "failing":
            yield Disk(aim=aim, nodes=targets, sync_error=round(0.05 + 0.95 * severity, 2))
        else:
            yield Disk(aim=aim, nodes=targets, write_error=1.0)


def draw_reorderings(nodes: Nodes, random: Random) -> Iterator[Fault]:
    for aim in deck(random, LINK_AIMS):
        probability = round(uniform(random, 0.1, 0.5), 2)
        delay_ms = round(log_uniform(random, 5, 100), 1)
        yield Reorder(
            aim=aim, nodes=_draw_aim(aim, nodes, random), probability=probability, delay_ms=delay_ms
        )


def draw_stragglers(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Delay a few messages so much that they arrive in a later term or after a snapshot, while the rest are on time."""
    while True:
        on_time_share = round(uniform(random, 0.5, 0.9), 2)  # `Reorder` lets this fraction skip the delay
        delay_ms = round(log_uniform(random, 60, 600), 1)
        yield Reorder(aim="all", nodes=tuple(nodes), probability=on_time_share, delay_ms=delay_ms)


def draw_corruptions(nodes: Nodes, random: Random) -> Iterator[Fault]:
    for aim in deck(random, LINK_AIMS):
        probability = round(uniform(random, 0.01, 0.2), 2)
        yield Corrupt(aim=aim, nodes=_draw_aim(aim, nodes, random), probability=probability)


def draw_rates(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw bandwidth limits."""
    for aim in deck(random, LINK_AIMS):
        rate_kbit = round(log_uniform(random, 32, 4_000))
        yield Rate(aim=aim, nodes=_draw_aim(aim, nodes, random), rate_kbit=rate_kbit)


def draw_latencies(nodes: Nodes, random: Random) -> Iterator[Fault]:
    for aim in deck(random, LINK_AIMS):
        delay_ms = round(log_uniform(random, 5, 300), 1)
        jitter_ms = round(delay_ms * uniform(random, 0, 1), 1)
        yield Latency(aim=aim, nodes=_draw_aim(aim, nodes, random), delay_ms=delay_ms, jitter_ms=jitter_ms)


def draw_losses(nodes: Nodes, random: Random) -> Iterator[Fault]:
    for aim in deck(random, LINK_AIMS):
        probability = round(uniform(random, 0.05, 0.4), 2)
        yield Loss(aim=aim, nodes=_draw_aim(aim, nodes, random), probability=probability)


def draw_duplicates(nodes: Nodes, random: Random) -> Iterator[Fault]:
    for aim in deck(random, LINK_AIMS):
        probability = round(uniform(random, 0.1, 0.5), 2)
        yield Duplicate(aim=aim, nodes=_draw_aim(aim, nodes, random), probability=probability)


cut_leader = draw_partitions(("leader",), one_way=False)


def draw_jitters(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw delays with jitter of every distribution, half of them correlated."""
    distributions = deck(random, JITTER_DISTRIBUTIONS)
    for aim in deck(random, LINK_AIMS):
        delay_ms = round(log_uniform(random, 1, 50), 1)
        yield Latency(
            aim=aim,
            nodes=_draw_aim(aim, nodes, random),
            delay_ms=delay_ms,
            jitter_ms=round(delay_ms * uniform(random, 1, 4), 1),
            distribution=next(distributions),
            correlation=round(uniform(random, 0.1, 0.9), 2) if chance(random, 0.5) else 0.0,
        )


def draw_loss_bursts(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw message losses that come in bursts."""
    for aim in deck(random, LINK_AIMS):
        yield Loss(
            aim=aim,
            nodes=_draw_aim(aim, nodes, random),
            probability=round(uniform(random, 0.05, 0.4), 2),
            correlation=round(uniform(random, 0.5, 0.9), 2),
        )


def draw_resets(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw connection resets, from rare to frequent."""
    for aim in deck(random, LINK_AIMS):
        probability = round(log_uniform(random, 0.005, 0.5), 3)
        yield Reset(aim=aim, nodes=_draw_aim(aim, nodes, random), probability=probability)


def draw_slow(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw slowdowns of processes by a factor of 2 to 50."""
    for aim in deck(random, PAUSE_AIMS):
        factor = round(log_uniform(random, 2, 50), 1)
        yield Slow(aim=aim, nodes=_draw_aim(aim, nodes, random), factor=factor)


def draw_crashes(
    nodes: Nodes, random: Random, allowed: Sequence[CrashPoint] = CRASH_POINTS
) -> Iterator[Fault]:
    """Draw crashes at the allowed crash points."""
    points = (point for point in deck(random, CRASH_POINTS) if point in allowed)
    aims: tuple[Aim, ...] = ("leader", "one", "minority")
    for aim in deck(random, aims):
        yield Crash(aim=aim, nodes=_draw_aim(aim, nodes, random), point=next(points))


def draw_strobes(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw wall clocks that jump back and forth."""
    for aim in deck(random, PAUSE_AIMS):
        delta_ms = round(log_uniform(random, 4, 262_144))
        sign = 1 if chance(random, 0.5) else -1
        period_ms = round(log_uniform(random, 1, 1_000), 1)
        targets = _draw_aim(aim, nodes, random)
        yield ClockStrobe(aim=aim, nodes=targets, delta_ms=sign * delta_ms, period_ms=period_ms)


def draw_drifts(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw wall clocks that run fast or slow, by 0.01 % to 20 %."""
    for aim in deck(random, PAUSE_AIMS):
        drift_ppm = round(log_uniform(random, 100, 200_000))
        sign = 1 if chance(random, 0.5) else -1
        yield ClockDrift(aim=aim, nodes=_draw_aim(aim, nodes, random), drift_ppm=sign * drift_ppm)


def draw_timer_drifts(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw clock drifts that also affect timeouts."""
    for fault in draw_drifts(nodes, random):
        assert isinstance(fault, ClockDrift), "drifts are what it draws"
        yield ClockDrift(aim=fault.aim, nodes=fault.nodes, drift_ppm=fault.drift_ppm, timers=True)


def draw_stalls(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw disks whose writes and syncs hang."""
    for aim in deck(random, PAUSE_AIMS):
        yield Disk(aim=aim, nodes=_draw_aim(aim, nodes, random), stalled=True)


def draw_misdirections(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw misdirected writes, always within the same minority."""
    victims = _draw_aim("minority", nodes, random)
    while True:
        probability = round(log_uniform(random, 0.01, 0.5), 3)
        yield Disk(aim="one", nodes=(pick(random, victims),), misdirect=probability)


def draw_power_losses(aims: Sequence[Aim], *, torn: bool) -> DrawFaults:
    """Draw power losses. With `torn`, the beginning of the first unsynced write survives."""

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        for aim in deck(random, aims):
            yield PowerLoss(aim=aim, nodes=_draw_aim(aim, nodes, random), torn_write=1.0 if torn else 0.0)

    return draw


def draw_lying_disks(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw disks that skip syncs and then lose power, always within the same minority."""
    victims = _draw_aim("minority", nodes, random)
    while True:
        probability = 1.0 if chance(random, 0.5) else round(uniform(random, 0.1, 1), 2)
        yield LyingDisk(aim="one", nodes=(pick(random, victims),), probability=probability)


def draw_bit_flips(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw bit flips on disk, always within the same minority."""
    victims = _draw_aim("minority", nodes, random)
    while True:
        places = tuple(round(random.random(), 6) for _ in range(integer(random, 1, 16)))
        targets = (pick(random, victims),)
        yield DiskDamage(aim="one", nodes=targets, damage="bit-flip", amount=len(places), places=places)


def draw_truncations(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw truncations of a log, always within the same minority."""
    victims = _draw_aim("minority", nodes, random)
    while True:
        amount = round(log_uniform(random, 1, 16_384))
        yield DiskDamage(aim="one", nodes=(pick(random, victims),), damage="truncate", amount=amount)


def draw_changes(changes: Sequence[Change]) -> DrawFaults:
    """Draw membership changes, each of which keeps a majority of the old members.

    Some remove several nodes at once. If only one node leaves or joins, every old majority overlaps every new one, so
    it takes two to test whether a joint configuration consults both.
    """

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        for change in deck(random, changes):
            aim: Aim = pick(random, REMOVAL_AIMS) if change != "transfer" else "one"
            yield Membership(aim=aim, nodes=_draw_aim(aim, nodes, random), change=change)

    return draw


def draw_hasty_changes(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw membership changes, mostly of several nodes and mostly overlapped by a second change."""
    changes: tuple[Change, ...] = ("remove", "remove", "replace")
    for change in deck(random, changes):
        aim: Aim = pick(random, ("minority", "minority", "minority", "one"))
        targets = _draw_aim(aim, nodes, random)
        yield Membership(aim=aim, nodes=targets, change=change, is_hasty=chance(random, 0.7))


def draw_distances(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw wide-area delays, between all nodes or between two regions.

    The delays are comparable to the differences between the nodes' election timeouts. So several candidates run at
    once, votes are split, and responses arrive too late.
    """
    while True:
        # With `is_between` there are two regions, and only the links between `targets` and the rest are slow.
        is_between = chance(random, 0.7)
        targets = bisect(shuffled(random, nodes))[0] if is_between else tuple(nodes)
        # Longer delays are allowed if the other region has a majority, and so can elect a leader by itself.
        has_majority_region = is_between and len(nodes) - len(targets) >= majority(len(nodes))
        delay_ms = round(log_uniform(random, 8, 90 if has_majority_region else 35), 1)
        jitter_ms = round(delay_ms * uniform(random, 0, 1), 1)
        aim: Aim = "named" if is_between else "all"
        yield Latency(aim=aim, nodes=targets, delay_ms=delay_ms, jitter_ms=jitter_ms, is_between=is_between)


def draw_delays_then_cuts(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw pairs of faults: a one-way delay on the leader's links, then a partition, mostly in the other direction.

    A deposed leader then learns of it late, and responses that were sent earlier still confirm its leadership. Cutting
    off only some followers may be enough: they elect a new leader while the rest still follow the old one.
    """
    while True:
        order = shuffled(random, nodes)
        direction: Direction = pick(random, ("in", "in", "in", "out"))
        is_partial = direction == "in" and len(order) >= 3 and chance(random, 0.5)
        # A partial cut aims at leader leases. The old leader keeps its lease only if its heartbeats are answered
        # before the lease expires, so the delay is shorter then.
        delay_ms = round(log_uniform(random, *((10, 80) if is_partial else (50, 250))), 1)
        yield Latency(aim="leader", nodes=order[:1], delay_ms=delay_ms, direction=direction)
        if is_partial:
            # The group is the leader and some, but not all, of its followers. These no longer receive its messages.
            yield Partition(topology="leader-unheard", nodes=order[: integer(random, 2, len(order) - 1)])
            continue
        other_direction: Hearing = "mute" if direction == "in" else "deaf"
        hearing: Hearing = "none" if chance(random, 0.2) else other_direction
        yield Partition(topology="leader", nodes=order[:1], hearing=hearing)


def draw_moving_majorities(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw pairs of faults: a partition around a majority, then a kill of the nodes that are also in the next one.

    A quorum's promises depend on the nodes that it shares with the next quorum. Here that overlap is minimal, and its
    nodes restart, so they remember only what is on their disks.
    """
    group = shuffled(random, nodes)[: majority(len(nodes))]
    while True:
        outsiders = shuffled(random, [node for node in nodes if node not in group])
        # The next majority is one node of this one and all outsiders, filled up from this one if that is too few.
        next_group = (group[-1], *outsiders, *group[:-1])[: len(group)]
        overlap = tuple(node for node in group if node in next_group)
        yield Partition(topology="halves", nodes=group)
        # Usually kill just the overlap; sometimes the whole majority, or all nodes.
        yield Kill(aim="named", nodes=pick(random, (overlap, overlap, overlap, group, tuple(nodes))))
        group = next_group


def draw_disturbed_transfers(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw pairs of simultaneous faults: a disturbance, and a leadership transfer.

    Either the successor misses the request to take over, or it is elected and the old leader learns of that late.
    """
    for disturbance in deck(random, ("late", "deaf", "late", "dead")):
        successor = _draw_aim("one", nodes, random)
        if disturbance == "late":
            delay_ms = round(log_uniform(random, 30, 250), 1)
            yield Latency(
                aim="leader", nodes=_draw_aim("one", nodes, random), delay_ms=delay_ms, direction="in"
            )
        elif disturbance == "deaf":
            yield Partition(topology="one", nodes=successor, hearing="deaf")
        else:
            yield Kill(aim="one", nodes=successor)
        yield Membership(aim="one", nodes=successor, change="transfer")


def cut_off_trigger(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw partitions that isolate the node that triggers them."""
    while True:
        yield Partition(topology="trigger", nodes=_draw_aim("one", nodes, random))


def kill_trigger(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw kills of the node that triggers them."""
    while True:
        yield Kill(aim="trigger", nodes=_draw_aim("one", nodes, random))


def draw_upgrades(versions: Sequence[Version]) -> DrawFaults:
    """Move all nodes, one at a time, to each of these versions in turn."""

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        for version in cycle(versions):
            for node in shuffled(random, nodes):
                yield Upgrade(aim="named", nodes=(node,), to=version)

    return draw


def draw_stops(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Draw graceful stops."""
    for aim in deck(random, KILL_AIMS):
        yield Stop(aim=aim, nodes=_draw_aim(aim, nodes, random))


def draw_rolling_restarts(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Stop all nodes gracefully, one at a time."""
    for node in deck(random, nodes):
        yield Stop(aim="named", nodes=(node,))


def draw_lost_responses(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Let requests reach a node, but replace its output with resets, so that TCP cannot deliver it later."""
    for node in deck(random, nodes):
        probability = round(uniform(random, 0.1, 0.4), 2)
        yield Reset(
            aim="one", nodes=(node,), probability=probability, direction="out", peers=(*nodes, CLIENTS)
        )


def draw_late_responses(nodes: Nodes, random: Random) -> Iterator[Fault]:
    """Let requests reach a node at once, but delay its output by seconds."""
    for node in deck(random, nodes):
        delay_ms = round(log_uniform(random, 1_000, 8_000))
        yield Latency(aim="one", nodes=(node,), delay_ms=delay_ms, direction="out", peers=(*nodes, CLIENTS))


def draw_custom(name: str, aims: Sequence[Aim], choices: Mapping[str, Sequence[Any]]) -> DrawFaults:
    """Draw a user-defined fault, with one of the choices for each of its arguments."""

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        for aim in deck(random, aims):
            arguments = {argument: pick(random, values) for argument, values in choices.items()}
            yield Custom(aim=aim, nodes=_draw_aim(aim, nodes, random), name=name, arguments=arguments or None)

    return draw
