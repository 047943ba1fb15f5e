"""Schedules for the fault kind `failpoint` and its variants, which inject faults just before a call of the program.

Such a call is a *site* (`nemesis.sites`), and a *visit* is a thread's arrival at one. These faults are reactive: while
a fault is *armed*, a visit that matches its `Trigger` injects it. The trigger's `delay_ms` is how long the thread is
held (suspended) before the injection, and its `hold_ms` is how long the fault then lasts. A trigger samples visits at
`rate_hz`, and fires at most `times` times. `effects` restricts it to some kinds of call, such as file changes, and
`recovering` to visits during (True) or outside (False) a node's restart.

A run is divided into consecutive *windows*, and the faults of a window are armed together. In a typical window, threads
are held briefly at random sites, and one visit triggers a kill or a pause.

`failpoint-new` begins with the sites that truncate, rename, remove or sync a file, or that follow such a change. With
fewer than three nodes it takes only those.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from functools import partial
from random import Random

from msgspec.structs import replace

from splitbrain.nemesis.draws import chance, deck, integer, log_uniform
from splitbrain.nemesis.plan.faults import Disk, Fault, Hold, Kill, Pause, PowerLoss
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.sites import Effect

#: The faults of one window, each with its trigger. A fault without a trigger is injected when the window begins.
Window = list[tuple[Fault, Trigger | None]]

HOLDS_MS = (2.0, 150.0)  # the range of times for which a thread is held
HOLDS_BEFORE_KILL_MS = (30.0, 450.0)  # long enough for clients to see what the kill will undo
HOLDS_HZ = 3.0  # how many threads are held per second
DOWN_MS = (5.0, 100.0)  # the range of times for which a killed node stays down
ERRORS_MS = (20.0, 400.0)  # the range of times for which a disk returns errors
CRASH_EFFECTS: tuple[Effect, ...] = ("file", "sync", "send")
#: The expected number of visits per window that are chosen for a kill. In a short window, only the first one kills.
KILLS_PER_WINDOW = 5.0
#: A system with slow failovers gets long windows. But most kills of a single node cause no failover, so a long window
#: may kill once in each interval of this length.
KILL_INTERVAL_MS = 2500
PAUSE_SHARE = 0.6  # the length of a pause or a long hold, as a fraction of its window
#: The probability that a window also kills a node during its restart. More would keep servers from ever serving.
RECOVERY_CRASH_CHANCE = 0.5
#: The main action of each window is dealt from one of these decks; repeating an entry makes it more frequent.
#: "hold and kill" holds the thread for a while before the kill. The second deck needs several nodes.
ACTIONS = ("kill", "kill", "hold and kill", "hold and kill", "hold and kill")
CLUSTER_ACTIONS = (*ACTIONS, "kill all", "pause", "long hold", *["failover"] * 4)
#: An election changes few files, so the site for a "failover" is one of this many first file changes.
FAILOVER_SITES = 5
#: The thread is held there long enough for the harness to poll the nodes twice, and so to notice the new leader.
FAILOVER_HOLDS_MS = (250.0, 400.0)


def draw_holds(nodes: Sequence[str], _random: Random) -> Iterator[Fault]:
    """Yield `Hold` faults, of which every window has one. The triggering node replaces `nodes[0]` at injection."""
    while True:
        yield Hold(aim="trigger", nodes=(nodes[0],))


def draw_windows(
    nodes: Sequence[str], random: Random, length_ms: float, *, rare: bool = False
) -> Iterator[Window]:
    """Yield the faults that are armed together, for one window after another.

    Frequent kills prevent rare work such as snapshots. With `rare`, nodes are killed or paused only at rare calls.
    """
    # Two templates for triggers: `at_site` for all, and `outage_trigger` for those that kill or pause a node.
    at_site = partial(Trigger, on="site", seed=integer(random, 0, 1 << 30), recovering=False, guided=True)
    outage_trigger = partial(at_site, rare=rare, rate_hz=round(1000 * KILLS_PER_WINDOW / length_ms, 3))
    kill, holds = Kill(aim="trigger", nodes=(nodes[0],)), draw_holds(nodes, random)

    def draw_ms(limits: tuple[float, float]) -> float:
        return round(log_uniform(random, *limits))

    for action in deck(random, CLUSTER_ACTIONS if len(nodes) > 1 and not rare else ACTIONS):
        if action == "failover":
            yield _draw_failover(nodes, random, length_ms)
            continue
        # A window has brief holds throughout, then its main action, and sometimes a kill during the restart.
        hold_count = 1 + round(HOLDS_HZ * length_ms / 1000)
        window: Window = [
            (next(holds), at_site(hold_ms=draw_ms(HOLDS_MS), rate_hz=HOLDS_HZ, times=hold_count))
        ]
        if action in ("pause", "long hold"):
            stall = Pause(aim="trigger", nodes=(nodes[0],)) if action == "pause" else next(holds)
            window.append((stall, outage_trigger(hold_ms=PAUSE_SHARE * length_ms)))
        else:
            fault = Kill(aim="all", nodes=tuple(nodes)) if action == "kill all" else kill
            delay_ms = 0.0 if action == "kill" else draw_ms(HOLDS_BEFORE_KILL_MS)
            keeps_majority = fault is kill and len(nodes) > 2  # only such kills may repeat
            kill_count = max(1, int(length_ms // KILL_INTERVAL_MS)) if keeps_majority else 1
            trigger = outage_trigger(
                hold_ms=draw_ms(DOWN_MS),
                delay_ms=delay_ms,
                effects=("file",) if rare or delay_ms else CRASH_EFFECTS,
                times=kill_count,
            )
            window.append((fault, trigger))
            if len(nodes) == 1 and not rare:  # the first kill may be spent before a compaction comes
                window.append((kill, replace(trigger, rare=True, effects=("file",))))
        if chance(random, RECOVERY_CRASH_CHANCE):
            in_recovery = partial(
                outage_trigger, seed=integer(random, 0, 1 << 30), effects=CRASH_EFFECTS, recovering=True
            )
            window.append((kill, in_recovery(hold_ms=draw_ms(DOWN_MS))))
        yield window


def draw_new_site_windows(nodes: Sequence[str], random: Random, _length_ms: float) -> Iterator[Window]:
    """Kill a node at the first visit of each site that has had no kill, and structural sites first.

    A checkpoint may come once in a run, and all replicas make it at about the same time. So a window has two kills if
    there are replicas. They can spare a node for the other sites too, in every second window.
    """
    kill, has_replicas = Kill(aim="trigger", nodes=(nodes[0],)), len(nodes) > 2
    for number in itertools.count():
        at_site = partial(Trigger, on="site", guided=True, hold_ms=round(log_uniform(random, *DOWN_MS)))
        window: Window = [(kill, at_site(new_sites="structural", recovering=False, times=1 + has_replicas))]
        if has_replicas and number % 2:
            window.append((kill, at_site(new_sites="all")))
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


def draw_disk_windows(
    nodes: Sequence[str], random: Random, length_ms: float, *, power_losses: bool = True, errors: bool = True
) -> Iterator[Window]:
    """Yield one power loss or disk error at a site for each window. The power may fail again during the restart."""
    placeholder = (nodes[0],)  # the triggering node replaces it at injection
    at_site = partial(
        Trigger,
        on="site",
        recovering=False,
        guided=True,
        rate_hz=round(1000 * KILLS_PER_WINDOW / length_ms, 3),
    )
    one_power_loss = PowerLoss(aim="trigger", nodes=placeholder)
    faults: list[Fault] = []
    if power_losses:
        faults += [PowerLoss(aim="all", nodes=tuple(nodes), torn_write=torn) for torn in (0.0, 1.0)]
        faults.append(one_power_loss)
    if errors:  # with 0.5, the retry of a failed sync may succeed
        faults += [Disk(aim="trigger", nodes=placeholder, sync_error=share) for share in (0.5, 1.0)]
        faults += [Disk(aim="trigger", nodes=placeholder, write_error=1.0)] * 2
    for fault in deck(random, faults):
        trigger = partial(at_site, seed=integer(random, 0, 1 << 30))
        if isinstance(fault, Disk):
            hold_ms = round(log_uniform(random, *ERRORS_MS))
            yield [(fault, trigger(hold_ms=hold_ms, effects=("sync",) if fault.sync_error else ("file",)))]
            continue
        window: Window = [(fault, trigger(hold_ms=DOWN_MS[1], effects=CRASH_EFFECTS))]
        if chance(random, RECOVERY_CRASH_CHANCE):
            window.append(
                (one_power_loss, trigger(hold_ms=DOWN_MS[1], effects=("file", "sync"), recovering=True))
            )
        yield window
