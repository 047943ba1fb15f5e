"""Faults for one leader after another, timed by the elections themselves.

Theory of operation
    A bug of consensus seldom loses data at once. A vote that is forgotten, or an entry that is acknowledged too soon,
    shows only if the next two or three leaders are the right ones, and each goes at the right moment. Faults that
    follow the clock seldom bring that about. Here each election begins a turn: its winner is cut off, at once or after
    a while, and comes back in the moment in which the next one is elected. So every majority is a bare one, and has a
    member with an old term and entries that nobody else has. Twins (Bano and others 2021) draws a partition for each
    round of a protocol in the same spirit.

Rules of this module
    1. A script is a list of ordinary reactive faults. Each waits for its own election (`Trigger.skip`), so one can be
       left out of a plan and the others stay as they are.
    2. A cut leaves a majority of all nodes connected. It ends without an election, too, after a share of the episode.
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
DrawScript = Callable[[Nodes, Random, float], Script]  # for an episode of so many milliseconds

TURNS = 12
CUT_SHARE_MAX = 0.3
RESTART_MS = 1.0
FIRST_MS = 250.0  # the first leader has so much longer, so that there are writes to be lost
#: When the leaders of an episode are cut off: the chance that it is at once, or else after how many milliseconds.
#: A leader has then sent nothing, its first messages, or some writes.
PACES = ((0.5, (10.0, 150.0)), (0.5, (10.0, 150.0)), (0.3, (0.3, 8.0)), (0.0, (30.0, 200.0)))


class _Turn:
    """The time from one election to the next.

    Attributes:
        order: all nodes, in a drawn order; the leader takes the place of the first.
    """

    def __init__(self, number: int, order: tuple[str, ...], episode_ms: float) -> None:
        self.order = order
        self._number = number
        self._most_ms = max(1, round(CUT_SHARE_MAX * episode_ms))

    def after(self, delay_ms: float, hold_ms: float | None = None) -> Trigger:
        """So long after the election; without `hold_ms`, until the next one."""
        return Trigger(
            on="leader",
            skip=self._number,
            delay_ms=round(delay_ms + (0.0 if self._number else FIRST_MS), 1),
            hold_ms=self._most_ms if hold_ms is None else round(hold_ms, 1),
            until_next=hold_ms is None,
        )

    def cut(self, random: Random) -> Partition:
        """The leader alone, or more often with as many others as the rest can do without."""
        spare = max(1, len(self.order) - majority(len(self.order)))
        return Partition(topology="trigger", nodes=self.order[: pick(random, (1, spare, spare))])


def _turns(nodes: Nodes, random: Random, episode_ms: float) -> Iterator[_Turn]:
    return (_Turn(number, shuffled(random, nodes), episode_ms) for number in range(TURNS))


def _delay_ms(random: Random, at_once: float, later_ms: tuple[float, float]) -> float:
    return 0.0 if chance(random, at_once) else log_uniform(random, *later_ms)


def cuts(nodes: Nodes, random: Random, episode_ms: float) -> Script:
    """Logs part again and again, as in Figure 8 of the Raft paper."""
    pace = pick(random, PACES)
    for turn in _turns(nodes, random, episode_ms):
        yield turn.cut(random), turn.after(_delay_ms(random, *pace))


def restarts(nodes: Nodes, random: Random, episode_ms: float) -> Script:
    """Those who have just voted restart, and the last leader asks them for their votes of the same term."""
    for turn in _turns(nodes, random, episode_ms):
        delay_ms = _delay_ms(random, 0.65, (20.0, 150.0))
        yield turn.cut(random), turn.after(delay_ms)
        if chance(random, 0.75):
            yield Kill(aim="others", nodes=turn.order[1:]), turn.after(delay_ms, RESTART_MS)


def unsynced(nodes: Nodes, random: Random, episode_ms: float) -> Script:
    """The followers' disks are slow, and lose power as the leader goes: an early acknowledgement is a lost write."""
    for turn in _turns(nodes, random, episode_ms):
        delay_ms, others = uniform(random, 60, 180), turn.order[1:]
        sync_ms = round(log_uniform(random, 20, 150), 1)
        yield Disk(aim="others", nodes=others, sync_delay_ms=sync_ms), turn.after(0.0, delay_ms)
        yield PowerLoss(aim="others", nodes=others), turn.after(delay_ms, RESTART_MS)
        yield Partition(topology="trigger", nodes=turn.order[:1]), turn.after(delay_ms)


def unnoticed(nodes: Nodes, random: Random, episode_ms: float) -> Script:
    """A leader learns late of its successor: it is paused, or hears late while some or all do not hear it."""
    for turn in _turns(nodes, random, episode_ms):
        delay_ms, leader = uniform(random, 30, 150), turn.order[:1]
        manner = pick(random, ("paused", "paused", "mute", "unheard", "unheard", "unheard"))
        if manner == "paused":
            yield Pause(aim="trigger", nodes=leader), turn.after(delay_ms, uniform(random, 200, 400))
            continue
        late_ms = round(uniform(random, *((100, 240) if manner == "mute" else (30, 70))), 1)
        yield (
            Latency(aim="trigger", nodes=leader, delay_ms=late_ms, direction="in"),
            turn.after(delay_ms, 450.0),
        )
        if manner == "mute":  # once answers are on their way to it
            mute = Partition(topology="trigger", nodes=leader, hearing="mute")
            yield mute, turn.after(delay_ms + uniform(random, 30, 120))
        else:
            unheard = Partition(topology="leader-unheard", nodes=turn.order[: majority(len(nodes))])
            yield unheard, turn.after(delay_ms, 450.0)
            # A correct system keeps this leader, and the next turn needs an election.
            yield turn.cut(random), turn.after(delay_ms + 450.0)


def faults_of(draw_script: DrawScript) -> DrawFaults:
    """The faults of such scripts, without their times."""

    def draw(nodes: Nodes, random: Random) -> Iterator[Fault]:
        while True:
            yield from (fault for fault, _ in draw_script(nodes, random, 0.0))

    return draw
