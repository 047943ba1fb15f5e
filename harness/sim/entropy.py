"""An alias that keeps an import path of earlier releases working; `importing` is defined in `patches.install`."""

from splitbrain.harness.sim.patches.install import importing

__all__ = ["importing"]
