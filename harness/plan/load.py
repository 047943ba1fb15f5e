"""The load profiles that sweeps and nightly runs on real clusters take in turn.

At the default rate a real database finishes most operations before the next one starts, so a bug that needs two of
them on one key stays hidden. Each profile provokes another kind of conflict. Settings that the user set stay.

>>> from splitbrain.harness.config import Config
>>> config = Config(cluster="local", workload="append")
>>> len({(one.keys, one.key_skew, one.ops_per_key) for one in (varied_load(config, n, ()) for n in range(5))})
5
>>> {varied_load(config, seed, ["rate_hz"]).rate_hz for seed in range(5)}
{100.0}
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from msgspec.structs import replace

from splitbrain.harness import workloads
from splitbrain.harness.config import Config
from splitbrain.harness.seeds import Streams, pick

SATURATING_HZ = 1_500.0
OPERATIONS_MAX = 100_000  # of a saturated run: its history must still be checked in seconds
TXN_LENGTHS = (4, 4, 2, 8)

#: Settings of `Config`. A rate stands for "more than the system can serve".
PROFILES: Mapping[str, Mapping[str, Any]] = {
    "fresh keys, saturated": {"keys": 3, "ops_per_key": 8, "rate_hz": SATURATING_HZ},
    "steady": {},
    "skewed keys, saturated": {"keys": 10, "key_skew": 2.0, "ops_per_key": 32, "rate_hz": SATURATING_HZ},
    "hot key": {"keys": 2, "key_skew": 4.0, "rate_hz": 300.0},
    "many long-lived keys": {"keys": 50},
}


def varied_load(config: Config, seed: int, stated: Collection[str]) -> Config:
    """Return the configuration with the load profile of this seed."""
    if config.scenario is not None or not workloads.has_interchangeable_clients(config):
        return config
    drawn = dict(list(PROFILES.values())[seed % len(PROFILES)])
    if "rate_hz" in drawn:
        drawn["rate_hz"] = max(config.rate_hz, min(drawn["rate_hz"], OPERATIONS_MAX // config.time_limit_s))
        if config.workload == "register":  # with many timeouts, repeated values could explain any read
            drawn["unique_values"] = True
    config = replace(config, **{name: value for name, value in drawn.items() if name not in stated})
    options = workloads.by_name(config.workload).options
    if "txn_length" in options and "txn_length" not in config.workload_options:
        length = pick(Streams(seed).stream("search/txn_length"), TXN_LENGTHS)
        if length != options["txn_length"].default:
            config = replace(config, workload_options=config.workload_options | {"txn_length": length})
    return config
