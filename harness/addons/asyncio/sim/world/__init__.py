"""Full-stack simulation: hosts that run unmodified asyncio programs."""

from splitbrain.harness.addons.asyncio.sim.world.world import TEST as TEST
from splitbrain.harness.addons.asyncio.sim.world.world import World as World
