"""Schedules for `failpoint` and its variants, whose faults are injected just before a call of the program.

Such a call is a site (`nemesis.sites`). A run is divided into windows, and the faults of a window are armed together.
In each, threads are held at random sites, and a visit of a site may trigger a kill or a pause.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from random import Random

from splitbrain.nemesis.draws import chance, deck, integer, log_uniform
from splitbrain.nemesis.plan.faults import Disk, Fault, Hold, Kill, Pause, PowerLoss
from splitbrain.nemesis.plan.trigger import Trigger

Window = list[tuple[Fault, Trigger | None]]

HOLDS_MS = (2.0, 150.0)  # the range of times for which a thread is held
HOLDS_HZ = 3.0
DOWN_MS = (5.0, 100.0)  # the range of times for which a killed node stays down
ERROR_MS = 200.0  # how long a disk returns errors
KILLS_PER_WINDOW = 3.0  # the rate at which visits are chosen; a short window uses only the first
#: Slow failovers make windows long. Most kills of one node cause no failover, so a window has one kill per interval.
KILL_INTERVAL_MS = 2500
PAUSE_SHARE = 0.6  # the length of a pause, as a fraction of its window
RECOVERY_CRASH_CHANCE = 0.5  # more would keep a server in its start-up
ACTIONS = ("kill", "kill", "hold and kill", "hold and kill", "hold and kill")
CLUSTER_ACTIONS = (*ACTIONS, "kill all", "pause", "failover", "failover", "failover")
#: An election makes few file changes, so one of the first few is chosen. The hold lets two polls see the new leader.
FAILOVER_SITES, FAILOVER_HOLDS_MS = 5, (250.0, 400.0)


def draw_holds(nodes: Sequence[str], _random: Random) -> Iterator[Fault]:
    """Yield `Hold` faults, of which every window has one."""
    while True:
        yield Hold(aim="trigger", nodes=(nodes[0],))


def draw_windows(
    nodes: Sequence[str], random: Random, length_ms: float, *, rare: bool = False
) -> Iterator[Window]:
    """Yield the faults that are armed together, for one window after another.

    Frequent kills prevent rare work such as snapshots. With `rare`, nodes are killed or paused only at rare calls.
    """
    at_site = partial(Trigger, on="site", seed=integer(random, 0, 1 << 30), recovering=False)
    ending = partial(at_site, rare=rare, rate_hz=round(1000 * KILLS_PER_WINDOW / length_ms, 3))
    kill, holds = Kill(aim="trigger", nodes=(nodes[0],)), draw_holds(nodes, random)

    def draw_ms(limits: tuple[float, float]) -> float:
        return round(log_uniform(random, *limits))

    for action in deck(random, CLUSTER_ACTIONS if len(nodes) > 1 and not rare else ACTIONS):
        if action == "failover":
            yield _draw_failover(nodes, random, length_ms)
            continue
        times = 1 + round(HOLDS_HZ * length_ms / 1000)
        window: Window = [(next(holds), at_site(hold_ms=draw_ms(HOLDS_MS), rate_hz=HOLDS_HZ, times=times))]
        if action == "pause":
            window.append((Pause(aim="trigger", nodes=(nodes[0],)), ending(hold_ms=PAUSE_SHARE * length_ms)))
        else:
            fault = Kill(aim="all", nodes=tuple(nodes)) if action == "kill all" else kill
            delay_ms = 0.0 if action == "kill" else draw_ms(HOLDS_MS)
            kills = max(1, int(length_ms // KILL_INTERVAL_MS)) if fault is kill and len(nodes) > 2 else 1
            when = ending(hold_ms=draw_ms(DOWN_MS), delay_ms=delay_ms, effects=("file",), times=kills)
            window.append((fault, when))
        if chance(random, RECOVERY_CRASH_CHANCE):
            in_recovery = partial(
                ending, seed=integer(random, 0, 1 << 30), effects=("file",), recovering=True
            )
            window.append((kill, in_recovery(hold_ms=draw_ms(DOWN_MS))))
        yield window


def _draw_failover(nodes: Sequence[str], random: Random, length_ms: float) -> Window:
    """Kill the leader, and then all nodes at a site of the election. They restart together when the window ends.

    The old leader has then missed the election, and may ask for a vote that a node has given but not saved.
    """
    site = Trigger(
        on="site",
        effects=("file",),
        recovering=False,
        skip=integer(random, 0, FAILOVER_SITES - 1),
        delay_ms=round(log_uniform(random, *FAILOVER_HOLDS_MS)),
        hold_ms=length_ms,
    )
    return [
        (Kill(aim="leader", nodes=(nodes[0],)), None),
        (Kill(aim="all", nodes=tuple(nodes)), site),
    ]


def draw_disk_windows(nodes: Sequence[str], random: Random, length_ms: float) -> Iterator[Window]:
    """Yield one power loss or disk error at a site for each window."""
    here, rate_hz = (nodes[0],), round(1000 * KILLS_PER_WINDOW / length_ms, 3)
    at_site = partial(Trigger, on="site", seed=integer(random, 0, 1 << 30), recovering=False, rate_hz=rate_hz)
    outage, error = at_site(hold_ms=DOWN_MS[1], effects=("file", "sync")), partial(at_site, hold_ms=ERROR_MS)
    choices: Window = [
        (PowerLoss(aim="all", nodes=tuple(nodes)), outage),
        (PowerLoss(aim="all", nodes=tuple(nodes), torn_write=1.0), outage),
        (PowerLoss(aim="trigger", nodes=here), outage),
        (Disk(aim="trigger", nodes=here, sync_error=0.5), error(effects=("sync",))),
        (Disk(aim="trigger", nodes=here, write_error=1.0), error(effects=("file",))),
    ]
    return ([choice] for choice in deck(random, choices))
