"""Generators, which decide the next operation, its time and its thread; see docs/own-workload.md."""

from splitbrain.harness.generators import *  # noqa: F403 - the same names
from splitbrain.harness.generators import __all__  # noqa: F401
