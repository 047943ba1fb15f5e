"""The released location of `importing`."""

from splitbrain.harness.sim.patches.install import importing

__all__ = ["importing"]
