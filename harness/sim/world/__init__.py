"""Full-stack simulation: hosts that run unmodified asyncio programs."""

from splitbrain.harness.sim.world.host import Host, Program
from splitbrain.harness.sim.world.world import TEST, UNCAUGHT_MAX, Crash, World, silenced

__all__ = ["TEST", "UNCAUGHT_MAX", "Crash", "Host", "Program", "World", "silenced"]
