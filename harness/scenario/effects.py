"""Whether a fault in a scenario met anything: a message, a disk call or a process.

Probes would add callbacks to the run and change its schedule, so the simulator's counters are read instead.
"""

from __future__ import annotations

from splitbrain.harness.sim.world import World
from splitbrain.nemesis.live.proof import Begun, Evidence, merge
from splitbrain.nemesis.plan.impacts import Impact

MET_NOTHING = Evidence("unproved", ("it met no message, disk call or process",))


class CountingProver:
    """A `harness.run.injector.FaultProver` that never yields to the event loop."""

    def __init__(self, world: World) -> None:
        self._world = world

    def begin(self, impact: Impact) -> Begun:
        """Note the processes that the fault has reached, and the counters before it."""
        hosts, now_us = self._world.hosts, self._world.loop.now_us
        killed = (node for node in impact.killed if node not in impact.damages)
        reached = [node for node in killed if hosts[node].incarnation.killed_us == now_us]
        reached += [node for node in (*impact.paused, *impact.clocks) if hosts[node].process is not None]
        found = [Evidence("proved", (f"it reached the process of {node}",)) for node in reached]
        return Begun(impact, now_us / 1000, found, troubles={"before": self._counts(impact)})

    async def before_heal(self, begun: Begun) -> None:
        """Do nothing: a heal resets no counter."""

    async def after_heal(self, begun: Begun) -> Evidence:
        """Return what the fault has met."""
        before = begun.troubles["before"]
        met = {what: count - before[what] for what, count in self._counts(begun.impact).items()}
        found = [
            Evidence("proved", (f"{what} that met it: {count}",)) for what, count in met.items() if count
        ]
        return merge([*begun.found, *found] or [MET_NOTHING])

    def _counts(self, impact: Impact) -> dict[str, int]:
        hosts, met = self._world.hosts, self._world.network.met
        return {
            "messages": sum(met.get(link, 0) for link in impact.rules.links),
            "disk calls": sum(hosts[node].files.troubles.total() for node in impact.disks),
            "callbacks": sum(hosts[node].waited for node in impact.slowed),
            "processes": sum(hosts[node].crash_points_reached for node in impact.crash_points),
        }
