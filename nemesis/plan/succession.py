"""Leader churn ("succession"): scripts of faults that hit one leader after another, timed by the elections themselves.

A consensus bug seldom loses data at once. A forgotten vote or an early acknowledgement shows only if the next two or
three leaders are the right ones, and each fails at the right moment. Faults on a fixed timetable seldom achieve that.
Here each election starts a turn: its winner is cut off, at once or after a delay, and reconnected when the next leader
is elected. So every majority is minimal, and includes a node with an old term and entries that no other node has. Twins
(Bano and others 2021) similarly draws a partition for each round of a protocol.

A script is a list of *reactive* faults: faults that wait for an event, as their `Trigger` specifies. In them, "trigger"
stands for the node that won the election, and "others" for all other nodes. Each fault waits for its own election
(`Trigger.skip`), so removing one from a plan does not affect the others. Each partition leaves a majority of all nodes
connected. If no election follows, it ends after `CUT_SHARE_MAX` of the *episode*, the period in which the script is
armed.

Scenarios and Maelstrom nodes report no elections, so there a plain fault takes the place of a script, and a note names
it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from random import Random

from splitbrain.nemesis.draws import chance, log_uniform, pick, shuffled, uniform
from splitbrain.nemesis.plan.faults import Disk, Fault, Kill, Latency, Partition, Pause, PowerLoss
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.plan.variants import DrawFaults, Nodes

Script = Iterator[tuple[Fault, Trigger]]
DrawScript = Callable[[Nodes, Random, float], Script]  # the float is the episode's length in milliseconds

TURNS = 12  # the elections that one script covers
CUT_SHARE_MAX = 0.3  # the longest partition, as a fraction of the episode
RESTART_MS = 1.0  # how long a node stays down if it is only to restart
FIRST_LEADER_EXTRA_MS = 250.0  # extra time for the first leader, so that there are writes to lose
#: How soon after its election a leader is cut off; each episode picks one entry. An entry is the probability of no
#: delay, and the range of delays in ms otherwise. Depending on the delay, the leader has sent nothing yet, only its
#: first messages, or some writes.
PACES = ((0.5, (10.0, 150.0)), (0.5, (10.0, 150.0)), (0.3, (0.3, 8.0)), (0.0, (30.0, 200.0)))


class _Turn:
    """The time from one election to the next.

    Attributes:
        order: all nodes in random order; at injection the leader replaces the first.
    """

    def __init__(self, number: int, order: tuple[str, ...], episode_ms: float) -> None:
        self.order = order
        self._number = number
        self._hold_ms_max = max(1, round(CUT_SHARE_MAX * episode_ms))

    def after(self, delay_ms: float, hold_ms: float | None = None) -> Trigger:
        """Return a trigger that injects a fault `delay_ms` after this turn's election.

        The fault lasts for `hold_ms`, or by default until the next election.
        """
        return Trigger(
            on="leader",
            skip=self._number,
            delay_ms=round(delay_ms + (0.0 if self._number else FIRST_LEADER_EXTRA_MS), 1),
            hold_ms=self._hold_ms_max if hold_ms is None else round(hold_ms, 1),
            until_next=hold_ms is None,
        )

    def cut(self, random: Random) -> Partition:
        """Draw a partition that cuts off the leader: alone, or more often within the largest possible minority."""
        minority_size = max(1, len(self.order) - majority(len(self.order)))
        return Partition(
            topology="trigger", nodes=self.order[: pick(random, (1, minority_size, minority_size))]
        )


def _turns(nodes: Nodes, random: Random, episode_ms: float) -> Iterator[_Turn]:
    return (_Turn(number, shuffled(random, nodes), episode_ms) for number in range(TURNS))


def _delay_ms(random: Random, no_delay_probability: float, range_ms: tuple[float, float]) -> float:
    return 0.0 if chance(random, no_delay_probability) else log_uniform(random, *range_ms)


def cuts(nodes: Nodes, random: Random, episode_ms: float) -> Script:
    """Cut off each new leader, so that logs diverge repeatedly, as in Figure 8 of the Raft paper."""
    no_delay_probability, range_ms = pick(random, PACES)
    for turn in _turns(nodes, random, episode_ms):
        yield turn.cut(random), turn.after(_delay_ms(random, no_delay_probability, range_ms))


def restarts(nodes: Nodes, random: Random, episode_ms: float) -> Script:
    """Cut off each new leader and usually restart its voters, so that the previous leader can exploit a lost vote."""
    for turn in _turns(nodes, random, episode_ms):
        delay_ms = _delay_ms(random, 0.65, (20.0, 150.0))
        yield turn.cut(random), turn.after(delay_ms)
        if chance(random, 0.75):
            yield Kill(aim="others", nodes=turn.order[1:]), turn.after(delay_ms, RESTART_MS)


def unsynced(nodes: Nodes, random: Random, episode_ms: float) -> Script:
    """Slow the followers' syncs, then cut their power and isolate the leader.

    This loses committed writes if followers acknowledge entries before they have synced them.
    """
    for turn in _turns(nodes, random, episode_ms):
        delay_ms, others = uniform(random, 60, 180), turn.order[1:]
        sync_ms = round(log_uniform(random, 20, 150), 1)
        yield Disk(aim="others", nodes=others, sync_delay_ms=sync_ms), turn.after(0.0, delay_ms)
        yield PowerLoss(aim="others", nodes=others), turn.after(delay_ms, RESTART_MS)
        yield Partition(topology="trigger", nodes=turn.order[:1]), turn.after(delay_ms)


def unnoticed(nodes: Nodes, random: Random, episode_ms: float) -> Script:
    """Keep each leader unaware of its successor, in one of three ways.

    `paused` suspends the leader. `mute` delays what it receives, and drops all that it sends. `unheard` delays what it
    receives, and drops only what it sends to some followers.
    """
    for turn in _turns(nodes, random, episode_ms):
        delay_ms, leader = uniform(random, 30, 150), turn.order[:1]
        variant = pick(random, ("paused", "paused", "mute", "unheard", "unheard", "unheard"))
        if variant == "paused":
            yield Pause(aim="trigger", nodes=leader), turn.after(delay_ms, uniform(random, 200, 400))
            continue
        latency_ms = round(uniform(random, *((100, 240) if variant == "mute" else (30, 70))), 1)
        # The delay lasts for 450 ms. The partition of `unheard` lasts as long, and is followed at once by a full cut.
        yield (
            Latency(aim="trigger", nodes=leader, delay_ms=latency_ms, direction="in"),
            turn.after(delay_ms, 450.0),
        )
        if variant == "mute":  # starts later, when responses to the leader are in flight
            mute = Partition(topology="trigger", nodes=leader, hearing="mute")
            yield mute, turn.after(delay_ms + uniform(random, 30, 120))
        else:
            unheard = Partition(topology="leader-unheard", nodes=turn.order[: majority(len(nodes))])
            yield unheard, turn.after(delay_ms, 450.0)
            # A correct system keeps this leader, and the next turn needs an election.
            yield turn.cut(random), turn.after(delay_ms + 450.0)


def faults_of(draw_script: DrawScript) -> DrawFaults:
    """Adapt a script to `DrawFaults`, which yields its faults without their triggers."""

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        while True:
            yield from (fault for fault, _ in draw_script(nodes, random, 0.0))

    return draw
