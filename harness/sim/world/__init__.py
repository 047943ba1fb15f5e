"""Full-stack simulation: hosts that run unmodified asyncio programs."""

from splitbrain.harness.sim.world.world import CLOCK_READS_MAX, TEST, UNCAUGHT_MAX, Crash, World, silenced

__all__ = ["CLOCK_READS_MAX", "TEST", "UNCAUGHT_MAX", "Crash", "World", "silenced"]
