"""Tells `harness.nightly.schedule` which seeds are full runs."""

from collections.abc import Collection

from splitbrain.harness.config import Config
from splitbrain.harness.plan.focus import FULL_RUN
from splitbrain.harness.plan.run_kinds import kinds_of
from splitbrain.harness.plan.sweep import Sweep


def focus_of(config: Config, seed: int, explicit: Collection[str]) -> str:
    """Return `FULL_RUN` if the seed is one."""
    is_full = any(kind.name == FULL_RUN and kind.has(seed) for kind in kinds_of(Sweep(config, explicit)))
    return FULL_RUN if is_full else ""
