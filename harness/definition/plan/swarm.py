"""Swarm testing (Groce et al. 2012): give each seed its own mix of faults and its own load.

A run with every kind of fault rarely shows what one kind does alone: kills, for example, reset the state that a long
partition would build up. So each kind is omitted with probability one half.

>>> from splitbrain.harness.definition.config import Config
>>> swarmed(Config(), 1) == swarmed(Config(), 1)
True
>>> len({swarmed(Config(), seed).faults for seed in range(40)}) > 10
True
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from splitbrain.harness.definition.config import DEFAULT_FAULTS, Config
from splitbrain.harness.definition.config.table import OPERATIONS_MAX, SETTINGS
from splitbrain.harness.seeds import Streams, pick

MIX = ("partition", "latency", "kill", "pause", "loss", "duplicate")
RATE_FACTORS = (0.25, 0.5, 1.0, 1.0, 2.0)
CONCURRENCY_FACTORS = (0.5, 1.0, 1.0, 2.0)
KEYS = (1, 2, 5, 10)


def swarmed(config: Config, seed: int, explicit: Collection[str] = ()) -> Config:
    """Return the configuration for one seed. The faults are a subset of the user's, or by default of `MIX`."""
    rng = Streams(seed).stream("swarm")
    mix = config.faults if config.faults != DEFAULT_FAULTS or "faults" in explicit else MIX
    faults = tuple(kind for kind in mix if rng.random() < 0.5)
    if mix and not faults:
        faults = (pick(rng, mix),)
    rate_max_hz = max(config.rate_hz, OPERATIONS_MAX // config.time_limit_s)
    return msgspec.structs.replace(
        config,
        faults=faults,
        rate_hz=min(SETTINGS["rate_hz"].capped(config.rate_hz * pick(rng, RATE_FACTORS)), rate_max_hz),
        concurrency=SETTINGS["concurrency"].capped(
            max(1, int(config.concurrency * pick(rng, CONCURRENCY_FACTORS)))
        ),
        keys=pick(rng, KEYS),
    )
