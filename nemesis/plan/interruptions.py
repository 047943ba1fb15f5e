"""Scripts that aim a fault into a change of members, a transfer of leadership, or the transfer of a snapshot.

A script is a series of *episodes*, each with one such action and the faults that interrupt it. An episode begins only
when the cluster has recovered from the previous one (`FaultEvent.episode`). Times are multiples of the failover time,
as in `nemesis.plan.failovers`. A delay on all links makes an action last long enough to be interrupted.

On `virtual`, failpoints also reach inside the receiver of a snapshot. It is killed before it changes a file with `snap`
in its name, or one step later in each attempt, or one of its threads is held. Some lagging followers restart while they
are cut off. Otherwise TCP could deliver the missed entries late, and no snapshot would be needed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain
from random import Random
from typing import Literal

from splitbrain.nemesis.draws import chance, deck, integer, log_uniform, pick, shuffled, uniform
from splitbrain.nemesis.plan.failovers import DrawSteps, Step, capped_link_delay
from splitbrain.nemesis.plan.fault_base import Aim
from splitbrain.nemesis.plan.faults import Change, Fault, Hold, Kill, Latency, Membership, Partition, Pause
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.plan.variants import Nodes
from splitbrain.nemesis.target import EventKind

LINK_DELAY = 0.025
WARM_UP = 1.5  # before the first episode, so that the nodes have data
MOMENT = 0.05  # between two steps that only need an order
RESTART = 0.1  # too short for an election
ELECTION = 1.6  # long enough for one
SPLIT = 3.0  # long enough for both sides to serve clients after an election
ABSENCE, LONG_ABSENCE = 0.4, 2.0  # of a removed node; the long one gives the others time for a snapshot
LAG = 3.0
#: How far into each action a fault may come, in link delays.
DEPTHS: dict[EventKind, tuple[float, float]] = {
    "member-removing": (0.0, 2.0),
    "member-adding": (0.0, 10.0),
    "leader-transferring": (0.0, 2.0),
    "snapshot-receiving": (0.0, 7.0),
}
#: Responses that are this late still renew a lease, and the news of a successor comes as late.
LATE_NEWS = (0.1, 0.3)
HASTY_PROBABILITY = 0.3
#: A second kill comes this far into the repeated transfer of a snapshot, which may take many round trips.
RETRY_DEPTH = (6.0, 13.0)
#: The calls on files that are named like snapshots, and how many of each may pass before the node is killed.
SNAPSHOT_CALLS = (
    ("create(*snap*", (0, 1)),
    ("rename(*snap*", (0, 1)),
    ("write(*snap*", (0, 1)),
    ("write(*snap*", (3, 6)),
)
#: The thread waits there, so that the node's other threads get ahead of it.
SITE_DELAY = 0.05
#: The first fault inside the receiver of a snapshot comes after up to so many different calls. So many kills follow.
INSTALL_STEPS, INSTALL_KILLS = 7, 4
#: A thread is held there while more messages arrive, or until the sender gives up.
INSTALL_HOLD = (0.1, ELECTION)

Outage = Literal["kill", "pause", "cut"]
Party = Literal["trigger", "leader"]  # the node that an action is about, or the one that performs it
OUTAGES: tuple[Outage, ...] = ("kill", "kill", "cut", "cut", "pause")


@dataclass(frozen=True, slots=True)
class _Episode:
    """Builds the steps of an episode, whose times count from its start. `order` has all nodes, shuffled."""

    order: tuple[str, ...]
    random: Random
    failover_ms: float

    @property
    def link_delay(self) -> float:
        return capped_link_delay(LINK_DELAY, self.failover_ms)

    def ms(self, failovers: float) -> float:
        return round(failovers * self.failover_ms, 1)

    def at(self, start: float, length: float, fault: Fault, when: Trigger | None = None) -> Step:
        return Step(self.ms(start), self.ms(start + length), fault, when)

    def on(self, event: EventKind, length: float, fault: Fault, delay: float = 0.0) -> Step:
        return self.at(0, MOMENT, fault, Trigger(on=event, delay_ms=self.ms(delay), hold_ms=self.ms(length)))

    def interrupt(self, event: EventKind, party: Party, outage: Outage | None = None) -> Step:
        """Return a kill, pause or partition of one party, soon after the event."""
        outage, nodes = outage or pick(self.random, OUTAGES), self.order[:1]
        delay = self.link_delay * uniform(self.random, *DEPTHS[event])
        if outage == "kill":
            return self.on(event, RESTART, Kill(aim=party, nodes=nodes), delay)
        fault = Pause(aim=party, nodes=nodes) if outage == "pause" else Partition(topology=party, nodes=nodes)
        return self.on(event, ELECTION, fault, delay)

    def interrupt_snapshot(self, party: Party, outage: Outage | None) -> Iterator[Step]:
        """A receiver that is certain to be killed is killed again, deeper into the next attempt."""
        yield self.interrupt("snapshot-receiving", party, outage)
        if (party, outage) == ("trigger", "kill"):
            delay_ms = self.ms(self.link_delay * uniform(self.random, *RETRY_DEPTH))
            when = Trigger(on="snapshot-receiving", skip=1, delay_ms=delay_ms, hold_ms=self.ms(RESTART))
            yield self.at(0, MOMENT, Kill(aim=party, nodes=self.order[:1]), when)

    def leave(self, aim: Aim | None = None, change: Change | None = None, absence: float = ABSENCE) -> Step:
        """Return the removal of a node, which is added again afterwards."""
        aims: tuple[Aim, ...] = ("follower", "follower", "leader")
        changes: tuple[Change, ...] = ("remove", "replace")
        fault = Membership(
            aim=aim or pick(self.random, aims),
            nodes=self.order[:1],
            change=change or pick(self.random, changes),
            is_hasty=change is None and chance(self.random, HASTY_PROBABILITY),
        )
        return self.at(MOMENT, absence, fault)

    def transfer(self, start: float, position: int = 0) -> Step:
        return self.at(
            start, ABSENCE, Membership(aim="follower", nodes=(self.order[position],), change="transfer")
        )

    def kills_at_snapshot_files(self, start: float) -> Iterator[Step]:
        for site, skips in SNAPSHOT_CALLS:
            skip = integer(self.random, *skips)
            when = Trigger(
                on="site", site=site, skip=skip, delay_ms=self.ms(SITE_DELAY), hold_ms=self.ms(RESTART)
            )
            yield self.at(start, MOMENT, Kill(aim="named", nodes=self.order[:1]), when)

    def inside_receiver(self, fault: type[Kill | Hold]) -> Step:
        """Return faults at successive calls of a node that receives a snapshot, whatever its files are named."""
        at_step = partial(
            Trigger, on="site", after="snapshot-receiving", skip=integer(self.random, 0, INSTALL_STEPS)
        )
        if fault is Kill:
            when = at_step(effects=("file",), recovering=False, times=INSTALL_KILLS, hold_ms=self.ms(RESTART))
        else:
            when = at_step(times=2, hold_ms=self.ms(log_uniform(self.random, *INSTALL_HOLD)))
        return self.at(0, MOMENT, fault(aim="trigger", nodes=self.order[:1]), when)


_Action = Callable[[_Episode], Iterator[Step]]

# -- changes of members


def _evict_through_isolated_leader(episode: _Episode) -> Iterator[Step]:
    """A leader that accepts overlapping removals becomes a majority by itself. Any other must undo the first."""
    nodes = episode.order[:1]
    yield episode.at(0, SPLIT, Partition(topology="leader", nodes=nodes))
    yield episode.at(MOMENT, SPLIT, Membership(aim="leader", nodes=nodes, change="evict"))


def _interrupt_change(event: EventKind, party: Party, episode: _Episode) -> Iterator[Step]:
    yield episode.interrupt(event, party)
    yield episode.leave()


def _remove_leader(episode: _Episode) -> Iterator[Step]:
    """Its clients stay with it while the others elect a successor."""
    yield episode.leave("leader", absence=LONG_ABSENCE)


def _isolate_with_non_voters(event: EventKind, episode: _Episode) -> Iterator[Step]:
    """A leader must count neither a removed node nor a learner."""
    yield episode.on(event, SPLIT, Partition(topology="leader-with-strangers", nodes=episode.order[:1]))
    yield episode.leave("follower", absence=SPLIT if event == "member-removed" else ABSENCE)


def _restart_after_removal(episode: _Episode) -> Iterator[Step]:
    """All nodes, or one, must find the new members on their disks."""
    victims = pick(episode.random, (episode.order, episode.order[1:2]))
    yield episode.leave("named", "replace", LONG_ABSENCE + 2 * RESTART)
    yield episode.at(LONG_ABSENCE, RESTART, Kill(aim="named", nodes=victims))


def _replace(episode: _Episode) -> Iterator[Step]:
    yield episode.leave("follower", "replace")


def _restart_all(episode: _Episode) -> Iterator[Step]:
    yield episode.at(LONG_ABSENCE, RESTART, Kill(aim="all", nodes=episode.order))


# -- transfers of leadership


def _transfer_unnoticed(episode: _Episode) -> Iterator[Step]:
    """The old leader hears late of its successor, and must not rely on its lease meanwhile."""
    delay = uniform(episode.random, *LATE_NEWS)
    late = Latency(aim="leader", nodes=episode.order[:1], direction="in", delay_ms=episode.ms(delay))
    yield episode.at(0, 2 * delay + ABSENCE, late)
    yield episode.transfer(MOMENT)


def _transfer_to_absent_node(episode: _Episode) -> Iterator[Step]:
    """The leader must give up, and accept writes again. A paused successor gets the request late, with a stale log."""
    outage = Kill if chance(episode.random, 0.5) else Pause
    yield episode.at(0, ELECTION, outage(aim="follower", nodes=episode.order[:1]))
    yield episode.transfer(pick(episode.random, (0.0, ABSENCE)))


def _transfer_through_isolated_leader(episode: _Episode) -> Iterator[Step]:
    yield episode.at(
        0, pick(episode.random, (ABSENCE, ELECTION)), Partition(topology="leader", nodes=episode.order[:1])
    )
    yield episode.transfer(MOMENT)


def _interrupt_transfer(party: Party, episode: _Episode) -> Iterator[Step]:
    yield episode.at(0, ABSENCE, _slow_links(episode.order, episode.failover_ms))
    yield episode.interrupt("leader-transferring", party)
    yield episode.transfer(MOMENT)


def _transfer_twice(episode: _Episode) -> Iterator[Step]:
    yield episode.at(0, ABSENCE, _slow_links(episode.order, episode.failover_ms))
    yield episode.transfer(MOMENT)
    yield episode.transfer(MOMENT + LINK_DELAY, position=1)


# -- transfers of snapshots


def _lag(party: Party, outage: Outage | None, episode: _Episode) -> Iterator[Step]:
    side = episode.order[: majority(len(episode.order))]
    yield from episode.interrupt_snapshot(party, outage)
    yield episode.at(0, LAG, Partition(topology="leader-in-majority", nodes=side))


def _miss_entries(episode: _Episode) -> Iterator[Step]:
    """After a partition alone, TCP may deliver all that a leader has pipelined. A restart ends those connections."""
    yield episode.at(0, LAG, Partition(topology="one", nodes=episode.order[:1]))
    yield episode.at(MOMENT, RESTART, Kill(aim="named", nodes=episode.order[:1]))


def _lag_after_restart(party: Party, outage: Outage | None, episode: _Episode) -> Iterator[Step]:
    yield from episode.interrupt_snapshot(party, outage)
    yield from _miss_entries(episode)


def _lag_and_crash_at_files(episode: _Episode) -> Iterator[Step]:
    yield from _miss_entries(episode)
    yield from episode.kills_at_snapshot_files(LAG)


def _lag_and_interrupt_inside(fault: type[Kill | Hold], episode: _Episode) -> Iterator[Step]:
    yield episode.inside_receiver(fault)
    yield from _miss_entries(episode)


def _lag_with_held_thread(episode: _Episode) -> Iterator[Step]:
    """One thread still works on old entries, or on the node's own snapshot, when the leader's snapshot arrives."""
    nodes = episode.order[:1]
    when = Trigger(
        on="site",
        effects=("file",),
        guided=True,
        new_sites="all",  # the frequent calls come first, and later episodes get the rare ones
        hold_ms=episode.ms(2 * LAG),
        until="snapshot-receiving",
        linger_ms=episode.ms(LINK_DELAY * uniform(episode.random, *DEPTHS["snapshot-receiving"])),
    )
    yield episode.at(0, MOMENT, Hold(aim="named", nodes=nodes), when)
    yield episode.at(2 * ABSENCE, LAG, Partition(topology="one", nodes=nodes))


def _join(party: Party, outage: Outage | None, episode: _Episode) -> Iterator[Step]:
    yield from episode.interrupt_snapshot(party, outage)
    yield episode.leave("follower", "replace")


def _join_and_crash_at_files(episode: _Episode) -> Iterator[Step]:
    yield episode.leave("named", "replace")
    yield from episode.kills_at_snapshot_files(ABSENCE)


def _join_and_interrupt_inside(fault: type[Kill | Hold], episode: _Episode) -> Iterator[Step]:
    yield episode.inside_receiver(fault)
    yield episode.leave("follower", "replace")


def _slow_links(nodes: Nodes, failover_ms: float) -> Latency:
    return Latency(
        aim="all",
        nodes=tuple(nodes),
        delay_ms=round(capped_link_delay(LINK_DELAY, failover_ms) * failover_ms, 1),
    )


def _script(
    first: Sequence[_Action], others: Sequence[_Action] = (), *, has_slow_links: bool = True
) -> DrawSteps:
    """Return a script that begins with some actions, and then deals the others for as long as they may fit."""

    def draw(nodes: Nodes, random: Random, span_ms: float, failover_ms: float) -> Iterator[Step]:
        if has_slow_links:
            yield Step(0, span_ms, _slow_links(nodes, failover_ms))
        # A short run compresses the times, so that it has room for any one episode.
        unit_ms = min(failover_ms, span_ms / (WARM_UP + SPLIT + ABSENCE))
        start_ms = WARM_UP * unit_ms
        for number, action in enumerate(chain(first, deck(random, others) if others else ()), start=1):
            steps = list(action(_Episode(shuffled(random, nodes), random, unit_ms)))
            stop_ms = start_ms + max(step.stop_ms for step in steps)
            if stop_ms > span_ms:
                return
            for step in steps:
                yield Step(start_ms + step.start_ms, start_ms + step.stop_ms, step.fault, step.when, number)
            start_ms = stop_ms + ABSENCE * unit_ms

    return draw


replacement = _script((_replace, _restart_all), has_slow_links=False)
member_changes = _script(
    (_evict_through_isolated_leader,),
    (
        partial(_interrupt_change, "member-removing", "leader"),
        partial(_interrupt_change, "member-removing", "trigger"),
        partial(_interrupt_change, "member-adding", "leader"),
        partial(_interrupt_change, "member-adding", "trigger"),
        partial(_isolate_with_non_voters, "member-removed"),
        partial(_isolate_with_non_voters, "member-adding"),
        _remove_leader,
        _evict_through_isolated_leader,
        _restart_after_removal,
    ),
)
# A successor must commit before the old lease ends, for which slow links would leave no time.
transfers = _script(
    (_transfer_unnoticed,),
    (
        *[_transfer_unnoticed] * 5,
        _transfer_to_absent_node,
        _transfer_through_isolated_leader,
        partial(_interrupt_transfer, "leader"),
        partial(_interrupt_transfer, "trigger"),
        _transfer_twice,
    ),
    has_slow_links=False,
)
snapshots = _script(
    (partial(_lag, "trigger", "kill"), partial(_lag_and_interrupt_inside, Kill)),
    (
        _lag_and_crash_at_files,
        *[_lag_with_held_thread] * 3,
        partial(_lag_and_interrupt_inside, Hold),
        partial(_lag_after_restart, "trigger", None),
        partial(_lag_after_restart, "leader", None),
        partial(_lag, "leader", None),
    ),
)
joins = _script(
    (_join_and_crash_at_files, partial(_join, "trigger", "kill")),
    (
        *[partial(_join_and_interrupt_inside, Kill)] * 2,
        partial(_join_and_interrupt_inside, Hold),
        partial(_join, "trigger", None),
        partial(_join, "leader", None),
        _restart_all,
    ),
)
