"""Confirms that a fault in a scenario had an effect: that it affected a message, a disk call or a process.

A run whose faults affected nothing proves little. On a real cluster, the harness sends probes to find out. In a
scenario, probes would add callbacks and so change the run's schedule, so the simulator's counters are read instead.

An `Impact` lists what a fault does: the links it breaks, the nodes it kills or pauses, and so on. `Evidence` is
"proved" or "unproved", with reasons. A `PendingProof` keeps what is known from the injection until the heal.
"""

from __future__ import annotations

from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.nemesis.live.proof import Evidence, PendingProof, merge, meters_of
from splitbrain.nemesis.plan.impacts import Impact

NO_EFFECT = Evidence("unproved", ("it met no message, disk call or process",))


class CountingProver:
    """A `injector.FaultProver` that compares counters before and after a fault, without ever yielding."""

    def __init__(self, world: World) -> None:
        self._world = world

    def begin(self, impact: Impact) -> PendingProof:
        """Record which processes a newly injected fault has affected, and the current counters."""
        hosts, now_us = self._world.hosts, self._world.loop.now_us
        # A kill counts only if it ended a process just now, and not if it merely serves to damage the node's disk.
        killed = (node for node in impact.killed if node not in impact.damages)
        affected = [node for node in killed if hosts[node].incarnation.killed_us == now_us]
        affected += [node for node in (*impact.paused, *impact.clocks) if hosts[node].process is not None]
        evidence = [Evidence("proved", (f"it reached the process of {node}",)) for node in affected]
        return PendingProof(impact, now_us / 1000, evidence, fault_counts={"before": self._counts(impact)})

    async def before_heal(self, begun: PendingProof) -> None:
        """Do nothing: a heal resets no counter."""

    async def after_heal(self, begun: PendingProof) -> Evidence:
        """Return the evidence that the fault had an effect, or `NO_EFFECT`."""
        before = begun.fault_counts["before"]
        increases = {
            counter: count - before[counter] for counter, count in self._counts(begun.impact).items()
        }
        evidence = [
            Evidence("proved", (f"{counter} that met it: {count}",))
            for counter, count in increases.items()
            if count
        ]
        all_evidence = [*begun.evidence, *evidence]
        return merge(all_evidence or [NO_EFFECT])

    def _counts(self, impact: Impact) -> dict[str, int]:
        """Count the messages, disk calls, callbacks and processes that faults have affected at this fault's targets."""
        hosts = self._world.hosts
        met = self._world.network.met
        return {
            "messages": sum(met.get(meter, 0) for meter in meters_of(impact.rules)),
            # `troubles` counts the calls that a disk fault affected, and `waited` the callbacks that slowness delayed.
            "disk calls": sum(hosts[node].files.troubles.total() for node in impact.disks),
            "callbacks": sum(hosts[node].waited for node in impact.slowed),
            "processes": sum(hosts[node].crash_points_reached for node in impact.crash_points),
        }
